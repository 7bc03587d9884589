//! Encodes the state of one idempotent or transactional producer in few bytes, to save memory. The
//! encoding is never written to disk. Each field is a zigzag varint of its difference from a
//! reference value that is usually close to it.

use super::{BatchMetadata, Producer};
use purlin_base::types::{Offset, ProducerEpoch, Sequence, TimestampMs};

/// Appends one field.
pub(super) fn put_delta(out: &mut Vec<u8>, value: i64, reference: i64) {
    let difference = value.wrapping_sub(reference);
    let mut rest = ((difference << 1) ^ (difference >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Reads what [`put_delta`] wrote.
pub(super) fn take_delta(bytes: &mut std::slice::Iter<'_, u8>, reference: i64) -> i64 {
    let mut value = 0;
    for (index, byte) in bytes.enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            break;
        }
    }
    reference.wrapping_add((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

/// Appends the producer to `out`.
pub(super) fn pack(producer: &Producer, out: &mut Vec<u8>) {
    let mut put = |value: i64, reference: i64| put_delta(out, value, reference);
    let Producer {
        epoch,
        coordinator_epoch,
        timestamp,
        transaction_start,
        batches,
        saw_epoch_begin,
        aborted_upto,
        last_seen,
        transaction_opened_at,
        last_unbumped_marker,
    } = producer;
    put(last_seen.0, 0);
    put(timestamp.0, last_seen.0);
    put(transaction_opened_at.0, last_seen.0);
    put(epoch.0.into(), 0);
    put((*coordinator_epoch).into(), 0);
    put(transaction_start.unwrap_or(Offset::NONE).0, 0);
    put(aborted_upto.0, 0);
    put(last_unbumped_marker.0, 0);
    put((*saw_epoch_begin).into(), 0);
    put(batches.len() as i64, 0);
    let mut sequence = 0;
    let mut offset = 0;
    for batch in batches {
        put(batch.first_sequence.0.into(), sequence);
        put(batch.first_offset.0, offset);
        (sequence, offset) = (batch.last_sequence.0.into(), batch.last_offset.0);
        put(sequence, batch.first_sequence.0.into());
        put(offset, batch.first_offset.0);
        put(batch.timestamp.0, timestamp.0);
    }
}

/// Reads what [`pack`] wrote.
pub(super) fn unpack(bytes: &[u8]) -> Producer {
    let mut bytes = bytes.iter();
    let mut take = |reference: i64| take_delta(&mut bytes, reference);
    let last_seen = take(0);
    let timestamp = take(last_seen);
    let mut sequence = 0;
    let mut offset = 0;
    Producer {
        last_seen: TimestampMs(last_seen),
        timestamp: TimestampMs(timestamp),
        transaction_opened_at: TimestampMs(take(last_seen)),
        epoch: ProducerEpoch(take(0) as i16),
        coordinator_epoch: take(0) as i32,
        transaction_start: Some(Offset(take(0))).filter(|offset| *offset != Offset::NONE),
        aborted_upto: Offset(take(0)),
        last_unbumped_marker: Offset(take(0)),
        saw_epoch_begin: take(0) != 0,
        batches: (0..take(0))
            .map(|_| {
                let first_sequence = take(sequence);
                let first_offset = take(offset);
                (sequence, offset) = (take(first_sequence), take(first_offset));
                BatchMetadata {
                    first_sequence: Sequence(first_sequence as i32),
                    last_sequence: Sequence(sequence as i32),
                    first_offset: Offset(first_offset),
                    last_offset: Offset(offset),
                    timestamp: TimestampMs(take(timestamp)),
                }
            })
            .collect(),
    }
}
