//! Records in their encoded form, for compaction, which reads the keys and copies the rest.

use super::codec::{compress, decompress};
use super::scan::records_of;
use super::varint::{ENDS_EARLY, long_bytes, read_int, read_length, read_long, write_long};
use super::{BatchError, BatchHeader, Compression};
use std::borrow::Cow;

/// One encoded record, with the fields that compaction needs.
#[derive(Debug, Clone, Copy)]
pub struct RawRecord<'a> {
    /// The whole encoded record, including its length prefix.
    pub bytes: &'a [u8],
    /// Offset, less the batch's base offset.
    pub offset_delta: i32,
    /// Timestamp, less the batch's base timestamp.
    pub timestamp_delta: i64,
    /// The key, which may be null.
    pub key: Option<&'a [u8]>,
    /// Whether there is a value; without one the record is a tombstone.
    pub has_value: bool,
    attributes: u8,
    /// The record's encoded bytes after its timestamp delta.
    rest: &'a [u8],
}

impl RawRecord<'_> {
    /// Writes the record with another timestamp delta, for a batch with another base timestamp.
    pub fn write_with_delta(&self, timestamp_delta: i64, out: &mut Vec<u8>) {
        let length = 1 + long_bytes(timestamp_delta) + self.rest.len();
        write_long(out, i64::try_from(length).expect("invariant: a record is shorter than 2 GiB"));
        out.push(self.attributes);
        write_long(out, timestamp_delta);
        out.extend_from_slice(self.rest);
    }
}

/// An iterator over the encoded records in a batch's decompressed bytes. It ends after the first
/// error.
#[derive(Debug, Clone)]
pub struct RawRecords<'a> {
    rest: &'a [u8],
    /// The number of records that have not been read yet.
    left: usize,
}

impl<'a> RawRecords<'a> {
    /// Iterates over the first `count` records.
    #[must_use]
    pub fn new(records: &'a [u8], count: usize) -> Self {
        Self { rest: records, left: count }
    }

    fn take(&mut self) -> Result<RawRecord<'a>, BatchError> {
        let all = self.rest;
        let mut at = all;
        let length =
            read_length(&mut at)?.ok_or(BatchError::Malformed("a record has no length"))?;
        let (mut fields, after) = at.split_at_checked(length).ok_or(ENDS_EARLY)?;
        self.rest = after;
        let bytes = &all[..all.len() - after.len()];
        let (attributes, body) = fields.split_first().ok_or(ENDS_EARLY)?;
        fields = body;
        let timestamp_delta = read_long(&mut fields)?;
        let rest = fields;
        let offset_delta = read_int(&mut fields)?;
        let key = match read_length(&mut fields)? {
            None => None,
            Some(length) => {
                let (key, after) = fields.split_at_checked(length).ok_or(ENDS_EARLY)?;
                fields = after;
                Some(key)
            }
        };
        let value_bytes = read_length(&mut fields)?;
        if value_bytes.is_some_and(|length| length > fields.len()) {
            return Err(ENDS_EARLY);
        }
        let attributes = *attributes;
        let has_value = value_bytes.is_some();
        Ok(RawRecord { bytes, offset_delta, timestamp_delta, key, has_value, attributes, rest })
    }
}

impl<'a> Iterator for RawRecords<'a> {
    type Item = Result<RawRecord<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let record = self.take();
        if record.is_err() {
            self.left = 0;
        }
        Some(record)
    }
}

/// Returns a batch's encoded records, decompressed to at most `bytes_max` bytes, and the number of
/// records.
///
/// # Errors
/// As [`super::decode_records`].
pub fn unpack_records(
    batch: &[u8],
    bytes_max: usize,
) -> Result<(Cow<'_, [u8]>, usize), BatchError> {
    let header = BatchHeader::parse(batch)?;
    let (count, body) = records_of(&header, batch)?;
    Ok(match header.compression()? {
        _ if count == 0 => (Cow::Borrowed(&[]), 0),
        Compression::None => (Cow::Borrowed(body), count),
        codec => (Cow::Owned(decompress(codec, body, bytes_max)?), count),
    })
}

/// Builds a batch of these records, compressed as the header's attributes say. The length and the
/// checksum are computed, and the other fields are copied from `header`.
///
/// # Errors
/// [`BatchError::Codec`], and [`BatchError::Malformed`] for 2 GiB and more.
pub fn pack_records(header: &BatchHeader, records: &[u8]) -> Result<Vec<u8>, BatchError> {
    let packed = match header.compression()? {
        Compression::None => Cow::Borrowed(records),
        codec => Cow::Owned(compress(codec, records)),
    };
    let batch_length = BatchHeader::SIZE - BatchHeader::LENGTH_PREFIX + packed.len();
    let batch_length = i32::try_from(batch_length)
        .map_err(|_| BatchError::Malformed("a batch has to be shorter than 2 GiB"))?;
    let mut bytes = Vec::with_capacity(BatchHeader::SIZE + packed.len());
    bytes.extend_from_slice(&BatchHeader { batch_length, ..header.clone() }.encode());
    bytes.extend_from_slice(&packed);
    let crc = super::checksum::of(&bytes[BatchHeader::CRC_COVERS_FROM..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::records::{BatchBuilder, Header, Record, decode_records};
    use crate::types::TimestampMs;
    use bytes::Bytes;

    fn records(batch: &Bytes) -> Vec<Record> {
        decode_records(batch, 1 << 20).and_then(Iterator::collect).expect("whole records")
    }

    #[test]
    fn records_are_copied_and_moved_in_time_whatever_the_codec() {
        for codec in [Compression::None, Compression::Gzip, Compression::Lz4, Compression::Zstd] {
            let mut builder = BatchBuilder::new(codec);
            let headers = [Header { key: Bytes::from("h"), value: None }];
            builder.append(TimestampMs(5_000), Some(b"a"), Some(b"1"), &headers);
            builder.append(TimestampMs(4_000), None, Some(b""), &[]);
            builder.append(TimestampMs(9_000), Some(b"b"), None, &[]);
            let batch = builder.build();
            let header = BatchHeader::parse_checked(&batch).expect("built well");
            let (unpacked, count) = unpack_records(&batch, 1 << 20).expect("unpacks");
            let raw: Vec<RawRecord<'_>> =
                RawRecords::new(&unpacked, count).collect::<Result<_, _>>().expect("whole");
            let seen: Vec<_> = raw.iter().map(|raw| (raw.key, raw.has_value)).collect();
            let a = b"a".as_slice();
            let b = b"b".as_slice();
            assert_eq!(seen, [(Some(a), true), (None, true), (Some(b), false)]);
            let copied: Vec<u8> = raw.iter().flat_map(|raw| raw.bytes).copied().collect();
            assert_eq!(copied, *unpacked);

            let base_timestamp = TimestampMs(1 << 40);
            let mut moved = Vec::new();
            for raw in &raw {
                let time = header.record_timestamp(raw.timestamp_delta);
                raw.write_with_delta(time.0 - base_timestamp.0, &mut moved);
            }
            let later = BatchHeader { base_timestamp, ..header.clone() };
            let again = Bytes::from(pack_records(&later, &moved).expect("small"));
            let later = BatchHeader::parse_checked(&again).expect("packed well");
            for (before, after) in records(&batch).iter().zip(records(&again)) {
                let time = header.record_timestamp(before.timestamp_delta);
                assert_eq!(later.record_timestamp(after.timestamp_delta), time);
                let timestamp_delta = before.timestamp_delta;
                assert_eq!(Record { timestamp_delta, ..after }, *before);
            }
        }
    }
}
