//! Walks a batch's records without keeping their contents, so that a broker can validate it.

use super::codec::{Unpacker, unpack_error};
use super::varint::{ByteSource, ENDS_EARLY, read_int, read_length, read_long};
use super::{BatchError, BatchHeader, Compression};
use crate::types::delays::{DELIVER_AT, Due};
use std::io::{self, Read};

/// The size of the buffer into which records are decompressed, piece by piece.
const UNPACK_BUFFER_BYTES: usize = 16 * 1024;

/// What the scan of one record found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordMeta {
    /// The record's index in the batch, from 0.
    pub index: usize,
    /// Offset, less the batch's base offset.
    pub offset_delta: i32,
    /// Timestamp, less the batch's base timestamp.
    pub timestamp_delta: i64,
    /// Bytes of the key, or `None` for null.
    pub key_bytes: Option<usize>,
    /// Bytes of the value, or `None` for null (a tombstone).
    pub value_bytes: Option<usize>,
    /// How many headers it has.
    pub header_count: usize,
    /// When a share group may deliver the record, according to its `purlin-deliver-at` header.
    pub due: Due,
    /// Whether a length, a count or the offset is a varint of more than five bytes, which Java's
    /// clients cannot read.
    pub has_overlong_number: bool,
}

impl RecordMeta {
    /// Whether the key is there (an empty key counts).
    #[must_use]
    pub fn has_key(&self) -> bool {
        self.key_bytes.is_some()
    }

    /// Whether the value is there (an empty value counts).
    #[must_use]
    pub fn has_value(&self) -> bool {
        self.value_bytes.is_some()
    }
}

/// Walks over the records of one whole batch, front to back. Compressed records are unpacked piece
/// by piece (snappy a block at a time), and the scan fails at more than `bytes_max` unpacked bytes.
/// Every length is checked; the checksum, the offsets and the times are the caller's to check.
///
/// If the record count is 0, as compaction may leave it, the bytes after the header are ignored.
///
/// # Errors
/// Those of [`BatchHeader::parse`], [`BatchError::Codec`], [`BatchError::TooLarge`] and
/// [`BatchError::Malformed`]; records before the corruption have been given to `on_record` by then.
pub fn scan_records(
    batch: &[u8],
    bytes_max: usize,
    mut on_record: impl FnMut(RecordMeta),
) -> Result<(), BatchError> {
    let header = BatchHeader::parse(batch)?;
    let (count, body) = records_of(&header, batch)?;
    if count == 0 {
        return Ok(());
    }
    match header.compression()? {
        Compression::None => {
            scan(&mut SliceSource { rest: body, has_overlong_number: false }, count, &mut on_record)
        }
        codec => {
            let unpacker = Unpacker::new(codec, body, bytes_max)?;
            scan(&mut StreamSource::new(unpacker, bytes_max), count, &mut on_record)
        }
    }
}

/// The record count and the bytes after the header of one whole batch.
pub(super) fn records_of<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
) -> Result<(usize, &'a [u8]), BatchError> {
    let need = header.total_bytes();
    let have = batch.len();
    let body = batch
        .get(BatchHeader::SIZE..need)
        .ok_or(BatchError::Truncated { need: need.max(BatchHeader::SIZE), have })?;
    let count = usize::try_from(header.record_count)
        .map_err(|_| BatchError::Malformed("the record count is negative"))?;
    Ok((count, body))
}

/// A source of encoded records.
trait Source: ByteSource {
    /// Skips `count` bytes.
    fn skip(&mut self, count: usize) -> Result<(), BatchError>;
    /// Bytes taken so far.
    fn position(&self) -> usize;
    /// Fails unless nothing is left.
    fn finish(&mut self) -> Result<(), BatchError>;
    /// Whether a 32-bit varint of more than five bytes was read since the last call.
    fn take_overlong_number(&mut self) -> bool;
}

/// The error for a record whose fields need more bytes than its length field gives.
const DECLARED_LENGTH_TOO_SHORT: BatchError =
    BatchError::Malformed("a record is longer than its length says");
const DECLARED_LENGTH_TOO_LONG: BatchError =
    BatchError::Malformed("a record is shorter than its length says");
const TRAILING_BYTES: BatchError = BatchError::Malformed("bytes follow the last record");

/// Checks `count` records and passes each to `on_record`. Fails if bytes follow the last one.
fn scan(
    source: &mut impl Source,
    count: usize,
    on_record: &mut impl FnMut(RecordMeta),
) -> Result<(), BatchError> {
    for index in 0..count {
        let length = read_length(source)?.ok_or(BatchError::Malformed("a record has no length"))?;
        let end = source.position().checked_add(length).ok_or(DECLARED_LENGTH_TOO_SHORT)?;
        source.skip(1)?; // attributes, unused
        let timestamp_delta = read_long(source)?;
        let offset_delta = read_int(source)?;
        let key_bytes = skip_field(source, end)?;
        let value_bytes = skip_field(source, end)?;
        let header_count = read_length(source)?.ok_or(NEGATIVE_HEADERS)?;
        let mut due = Due::AtOnce;
        // Each header takes two bytes at least, so a count that is too large fails at the record's
        // end.
        for _ in 0..header_count {
            if is_deliver_at_header(source, end)? {
                due = read_due(source, end)?;
            } else {
                skip_field(source, end)?;
            }
        }
        match source.position() {
            position if position < end => return Err(DECLARED_LENGTH_TOO_LONG),
            position if position > end => return Err(DECLARED_LENGTH_TOO_SHORT),
            _ => {}
        }
        on_record(RecordMeta {
            index,
            offset_delta,
            timestamp_delta,
            key_bytes,
            value_bytes,
            header_count,
            due,
            has_overlong_number: source.take_overlong_number(),
        });
    }
    source.finish()
}

pub(super) const NEGATIVE_HEADERS: BatchError =
    BatchError::Malformed("the header count is negative");
pub(super) const NULL_HEADER: BatchError = BatchError::Malformed("a header has no key");

/// The longest value of a delivery time header. No valid time is longer, even with the name of its
/// time zone.
const DELIVER_AT_BYTES_MAX: usize = 128;

/// Reads the length of a field, which must end within its record.
fn field_length(source: &mut impl Source, end: usize) -> Result<Option<usize>, BatchError> {
    let Some(length) = read_length(source)? else { return Ok(None) };
    if end.checked_sub(source.position()).is_none_or(|remaining| length > remaining) {
        return Err(DECLARED_LENGTH_TOO_SHORT);
    }
    Ok(Some(length))
}

/// Skips a key or a value in a record that ends at `end`. Returns its length, or `None` for null.
fn skip_field(source: &mut impl Source, end: usize) -> Result<Option<usize>, BatchError> {
    let Some(length) = field_length(source, end)? else { return Ok(None) };
    source.skip(length)?;
    Ok(Some(length))
}

/// Takes a header's name, and reads only as much of it as matches [`DELIVER_AT`].
fn is_deliver_at_header(source: &mut impl Source, end: usize) -> Result<bool, BatchError> {
    let length = field_length(source, end)?.ok_or(NULL_HEADER)?;
    if length != DELIVER_AT.len() {
        return source.skip(length).map(|()| false);
    }
    for (taken, expected) in (1..).zip(DELIVER_AT.bytes()) {
        if source.byte()? != expected {
            return source.skip(length - taken).map(|()| false);
        }
    }
    Ok(true)
}

/// Reads the value of a `purlin-deliver-at` header, in a record that ends at position `end`.
fn read_due(source: &mut impl Source, end: usize) -> Result<Due, BatchError> {
    let Some(length) = field_length(source, end)? else { return Ok(Due::AtOnce) };
    let mut buffer = [0; DELIVER_AT_BYTES_MAX];
    let Some(value) = buffer.get_mut(..length) else {
        return source.skip(length).map(|()| Due::Malformed);
    };
    for byte in &mut *value {
        *byte = source.byte()?;
    }
    Ok(Due::of(Some(value)))
}

/// Records that are not compressed.
struct SliceSource<'a> {
    /// The bytes that have not been read yet.
    rest: &'a [u8],
    has_overlong_number: bool,
}

impl ByteSource for SliceSource<'_> {
    #[inline]
    fn byte(&mut self) -> Result<u8, BatchError> {
        self.rest.byte()
    }

    fn note_overlong_number(&mut self) {
        self.has_overlong_number = true;
    }
}

impl Source for SliceSource<'_> {
    fn skip(&mut self, count: usize) -> Result<(), BatchError> {
        self.rest = self.rest.get(count..).ok_or(ENDS_EARLY)?;
        Ok(())
    }

    fn position(&self) -> usize {
        // The source does not store its start, so the position is an arbitrary constant minus the
        // remaining bytes. That is enough, because callers use only differences between positions.
        usize::MAX / 2 - self.rest.len()
    }

    fn finish(&mut self) -> Result<(), BatchError> {
        if self.rest.is_empty() { Ok(()) } else { Err(TRAILING_BYTES) }
    }

    fn take_overlong_number(&mut self) -> bool {
        std::mem::take(&mut self.has_overlong_number)
    }
}

/// Records that are decompressed as they are read.
struct StreamSource<'a> {
    unpacker: Unpacker<'a>,
    buffer: Box<[u8]>,
    /// The position of the next unread byte in `buffer`.
    at: usize,
    /// How many bytes at the start of `buffer` are valid.
    filled: usize,
    /// The number of decompressed bytes before the buffer's current content.
    buffer_start: usize,
    bytes_max: usize,
    has_overlong_number: bool,
}

impl<'a> StreamSource<'a> {
    fn new(unpacker: Unpacker<'a>, bytes_max: usize) -> Self {
        let buffer = vec![0; UNPACK_BUFFER_BYTES].into_boxed_slice();
        Self {
            unpacker,
            buffer,
            at: 0,
            filled: 0,
            buffer_start: 0,
            bytes_max,
            has_overlong_number: false,
        }
    }

    /// Refills the used-up buffer. Returns `false` at the end of the records.
    #[cold]
    fn fill(&mut self) -> Result<bool, BatchError> {
        self.buffer_start += self.filled;
        self.at = 0;
        self.filled = 0;
        loop {
            match self.unpacker.read(&mut self.buffer) {
                Ok(count) => {
                    self.filled = count;
                    return Ok(count > 0);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(unpack_error(&error, self.bytes_max)),
            }
        }
    }
}

impl ByteSource for StreamSource<'_> {
    #[inline]
    fn byte(&mut self) -> Result<u8, BatchError> {
        if self.at == self.filled && !self.fill()? {
            return Err(ENDS_EARLY);
        }
        let byte = self.buffer[self.at];
        self.at += 1;
        Ok(byte)
    }

    fn note_overlong_number(&mut self) {
        self.has_overlong_number = true;
    }
}

impl Source for StreamSource<'_> {
    fn skip(&mut self, mut count: usize) -> Result<(), BatchError> {
        while count > self.filled - self.at {
            count -= self.filled - self.at;
            self.at = self.filled;
            if !self.fill()? {
                return Err(ENDS_EARLY);
            }
        }
        self.at += count;
        Ok(())
    }

    fn position(&self) -> usize {
        self.buffer_start + self.at
    }

    fn finish(&mut self) -> Result<(), BatchError> {
        if self.at < self.filled || self.fill()? { Err(TRAILING_BYTES) } else { Ok(()) }
    }

    fn take_overlong_number(&mut self) -> bool {
        std::mem::take(&mut self.has_overlong_number)
    }
}
