//! A producer in few bytes, for memory only. Each field is a zigzag varint of its difference from a
//! value that is usually near.

use super::{Producer, Seen};
use purlin_base::types::{Offset, ProducerEpoch, Sequence, TimestampMs};

/// Appends one field.
pub(super) fn put_near(out: &mut Vec<u8>, value: i64, near: i64) {
    let difference = value.wrapping_sub(near);
    let mut rest = ((difference << 1) ^ (difference >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Reads what [`put_near`] wrote.
pub(super) fn take_near(bytes: &mut std::slice::Iter<'_, u8>, near: i64) -> i64 {
    let mut value = 0;
    for (index, byte) in bytes.enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            break;
        }
    }
    near.wrapping_add((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
}

/// Appends the producer to `out`.
pub(super) fn pack(producer: &Producer, out: &mut Vec<u8>) {
    let mut put = |value: i64, near: i64| put_near(out, value, near);
    let Producer {
        epoch,
        coordinator_epoch,
        timestamp,
        transaction_start,
        batches,
        saw_epoch_begin,
        aborted_upto,
        heard,
        opened,
        ended_at,
    } = producer;
    put(heard.0, 0);
    put(timestamp.0, heard.0);
    put(opened.0, heard.0);
    put(epoch.0.into(), 0);
    put((*coordinator_epoch).into(), 0);
    put(transaction_start.unwrap_or(Offset::NONE).0, 0);
    put(aborted_upto.0, 0);
    put(ended_at.0, 0);
    put((*saw_epoch_begin).into(), 0);
    put(batches.len() as i64, 0);
    let mut sequence = 0;
    let mut offset = 0;
    for seen in batches {
        put(seen.first_sequence.0.into(), sequence);
        put(seen.first_offset.0, offset);
        (sequence, offset) = (seen.last_sequence.0.into(), seen.last_offset.0);
        put(sequence, seen.first_sequence.0.into());
        put(offset, seen.first_offset.0);
        put(seen.timestamp.0, timestamp.0);
    }
}

/// Reads what [`pack`] wrote.
pub(super) fn unpack(bytes: &[u8]) -> Producer {
    let mut bytes = bytes.iter();
    let mut take = |near: i64| take_near(&mut bytes, near);
    let heard = take(0);
    let timestamp = take(heard);
    let mut sequence = 0;
    let mut offset = 0;
    Producer {
        heard: TimestampMs(heard),
        timestamp: TimestampMs(timestamp),
        opened: TimestampMs(take(heard)),
        epoch: ProducerEpoch(take(0) as i16),
        coordinator_epoch: take(0) as i32,
        transaction_start: Some(Offset(take(0))).filter(|offset| *offset != Offset::NONE),
        aborted_upto: Offset(take(0)),
        ended_at: Offset(take(0)),
        saw_epoch_begin: take(0) != 0,
        batches: (0..take(0))
            .map(|_| {
                let first_sequence = take(sequence);
                let first_offset = take(offset);
                (sequence, offset) = (take(first_sequence), take(first_offset));
                Seen {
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
