//! Converts between the records of a coordinator's state machine and record batches.

use crate::limits::GROUP_BATCH_BYTES_MAX;
use crate::machine::{EncodedRecord, Entry, ReplayError};
use bytes::Bytes;
use purlin_base::protocol::records::{
    BatchBuilder, BatchHeader, BatchIter, Compression, ControlKind, ControlRecord, decode_records,
};
use purlin_base::types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use std::fmt::Display;

/// The estimated bytes of a record besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 32;

/// One batch with all records, so that all are stored or none. With a producer, the batch is part
/// of that producer's transaction.
pub(crate) fn pack(
    records: &[EncodedRecord],
    time: TimestampMs,
    producer: Option<(ProducerId, ProducerEpoch)>,
) -> Bytes {
    let sizes = records.iter().map(|record| {
        record.key.len() + record.value.as_ref().map_or(0, Bytes::len) + RECORD_OVERHEAD_BYTES
    });
    let mut builder = BatchBuilder::with_capacity(Compression::None, sizes.sum());
    if let Some((id, epoch)) = producer {
        builder.set_producer(id, epoch, Sequence(0));
        builder.set_transactional(true);
    }
    for record in records {
        builder.append(time, Some(&record.key), record.value.as_deref(), &[]);
    }
    builder.build()
}

/// A stored record that cannot be decoded. Serving without it could lose offsets or transactions.
#[derive(Debug, thiserror::Error)]
#[error("malformed record at offset {offset}: {reason}")]
pub(crate) struct Malformed {
    offset: Offset,
    reason: String,
}

/// Passes the entries of `batches` to `each`, in order. Returns the offset after the last whole
/// batch.
pub(crate) fn unpack(
    batches: &Bytes,
    mut each: impl FnMut(Entry) -> Result<(), ReplayError>,
) -> Result<Option<Offset>, Malformed> {
    let malformed =
        |offset: Offset, reason: &dyn Display| Malformed { offset, reason: reason.to_string() };
    let mut next = None;
    for batch in BatchIter::new(batches) {
        let Ok((_, bytes)) = batch else { break };
        let Ok(header) = BatchHeader::parse(bytes) else { break };
        next = Some(header.next_offset());
        let records = decode_records(&batches.slice_ref(bytes), GROUP_BATCH_BYTES_MAX)
            .map_err(|error| malformed(header.base_offset, &error))?;
        for record in records {
            let record = record.map_err(|error| malformed(header.base_offset, &error))?;
            let offset = header.base_offset.plus(i64::from(record.offset_delta));
            let producer_id = header.producer_id;
            let entry = if header.is_control() {
                let control = ControlRecord::parse(record.key.as_deref(), record.value.as_deref());
                match control.map_err(|error| malformed(offset, &error))?.kind {
                    ControlKind::Other(_) => continue,
                    kind => Entry::Marker { producer_id, commit: kind == ControlKind::Commit },
                }
            } else {
                let key = record.key.ok_or_else(|| malformed(offset, &"it has no key"))?;
                Entry::Record {
                    transaction: header.is_transactional().then_some(producer_id),
                    // The bytes are copied, because a slice would keep the whole batch in memory.
                    key: Bytes::copy_from_slice(&key),
                    value: record.value.map(|value| Bytes::copy_from_slice(&value)),
                }
            };
            each(entry).map_err(|error| malformed(offset, &error))?;
        }
    }
    Ok(next)
}
