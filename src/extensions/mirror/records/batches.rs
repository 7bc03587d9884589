//! Reads, hashes and trims record batches for a mirror. Records are hashed one by one, so that two
//! clusters' logs can be compared even if they are batched differently. This module does no I/O.

use bytes::Bytes;
use purlin_base::limits::DECOMPRESSED_BYTES_MAX;
use purlin_base::protocol::records::{
    BatchBuilder, BatchError, BatchHeader, BatchIter, TimestampKind, decode_records,
};
use purlin_base::types::Offset;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// A record, reduced to the hashes by which two logs are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Digest {
    pub(crate) offset: Offset,
    /// The hash of the key, if the record has one.
    pub(crate) key: Option<u64>,
    pub(crate) is_tombstone: bool,
    /// The hash of the timestamp, value and headers.
    contents: u64,
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

pub(crate) fn digests(batch: &Bytes) -> Result<Vec<Digest>, BatchError> {
    let header = BatchHeader::parse_checked(batch)?;
    let mut all = Vec::new();
    for record in decode_records(batch, DECOMPRESSED_BYTES_MAX)? {
        let record = record?;
        let headers: Vec<_> =
            record.headers.iter().map(|header| (&header.key, &header.value)).collect();
        all.push(Digest {
            offset: header.base_offset.plus(record.offset_delta.into()),
            key: record.key.as_ref().map(hash),
            is_tombstone: record.value.is_none(),
            contents: hash((
                header.record_timestamp(record.timestamp_delta),
                &record.value,
                headers,
            )),
        });
    }
    Ok(all)
}

/// The batch without its records below `start`, which the source has deleted. `None` if none
/// remain.
pub(crate) fn trimmed(batch: &Bytes, start: Offset) -> Result<Option<Vec<u8>>, BatchError> {
    let header = BatchHeader::parse(batch)?;
    let mut builder = BatchBuilder::new(header.compression()?);
    let dropped = start.since(header.base_offset) as i32;
    builder.set_position(start, header.leader_epoch);
    builder.set_producer(header.producer_id, header.producer_epoch, header.base_sequence);
    builder.set_transactional(header.is_transactional());
    let mut next = dropped;
    for record in decode_records(batch, DECOMPRESSED_BYTES_MAX)? {
        let record = record?;
        if (next..=header.last_offset_delta).contains(&record.offset_delta) {
            builder.append_at(
                record.offset_delta - dropped,
                header.record_timestamp(record.timestamp_delta),
                record.key.as_deref(),
                record.value.as_deref(),
                &record.headers,
            );
            next = record.offset_delta.saturating_add(1);
        }
    }
    let mut rest = (!builder.is_empty()).then(|| builder.build().to_vec());
    if let Some(rest) =
        rest.as_mut().filter(|_| header.timestamp_kind() == TimestampKind::LogAppendTime)
    {
        BatchHeader::stamp_append_time(rest, header.max_timestamp);
    }
    Ok(rest)
}

/// The first batch of `bytes`, or `None` if that batch is incomplete.
pub(crate) fn first(bytes: &Bytes) -> Result<Option<(BatchHeader, Bytes)>, BatchError> {
    const MAGIC_AT: usize = 16;
    // The magic byte is checked first, because a message in format 0 or 1 can be shorter than a
    // batch's header, and would look like an incomplete batch.
    if let Some(&magic @ (0 | 1)) = bytes.get(MAGIC_AT) {
        return Err(BatchError::Magic(magic.cast_signed()));
    }
    match BatchIter::new(bytes).next() {
        None | Some(Err(BatchError::Truncated { .. })) => Ok(None),
        Some(batch) => batch.map(|(header, batch)| Some((header, bytes.slice_ref(batch)))),
    }
}
