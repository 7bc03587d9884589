//! Decodes the records inside a batch, for look-ups by timestamp and for transaction markers.

use bytes::Bytes;
use purlin_base::protocol::records::{
    BatchError, BatchHeader, ControlRecord, decode_records, scan_records,
};
use purlin_base::types::{Offset, TimestampMs};
use std::ops::Range;

/// The first record whose offset lies in `from..upto` and whose timestamp satisfies `predicate`.
pub(crate) fn find(
    header: &BatchHeader,
    batch: &[u8],
    from: Offset,
    upto: Offset,
    predicate: impl Fn(TimestampMs) -> bool,
) -> Result<Option<(Offset, TimestampMs)>, BatchError> {
    let mut first_match = None;
    for_each_record(header, batch, from..upto, |offset, timestamp| {
        if first_match.is_none() && predicate(timestamp) {
            first_match = Some((offset, timestamp));
        }
    })?;
    Ok(first_match)
}

/// Calls `visit` with the offset and timestamp of each record whose offset lies in `offsets`.
pub(crate) fn for_each_record(
    header: &BatchHeader,
    batch: &[u8],
    offsets: Range<Offset>,
    mut visit: impl FnMut(Offset, TimestampMs),
) -> Result<(), BatchError> {
    scan_records(batch, purlin_base::limits::DECOMPRESSED_BYTES_MAX, |record| {
        let offset = Offset(header.base_offset.0.saturating_add(i64::from(record.offset_delta)));
        if offsets.contains(&offset) {
            visit(offset, header.record_timestamp(record.timestamp_delta));
        }
    })?;
    Ok(())
}

/// The marker in a control batch, with its timestamp.
pub(crate) fn marker(
    header: &BatchHeader,
    batch: &[u8],
) -> Result<Option<(ControlRecord, TimestampMs)>, BatchError> {
    let batch = Bytes::copy_from_slice(&batch[..header.total_bytes().min(batch.len())]);
    let Some(record) = decode_records(&batch, purlin_base::limits::DECOMPRESSED_BYTES_MAX)?.next()
    else {
        return Ok(None);
    };
    let record = record?;
    let control = ControlRecord::parse(record.key.as_deref(), record.value.as_deref())?;
    Ok(Some((control, header.record_timestamp(record.timestamp_delta))))
}
