//! A record's key, value and headers, borrowed from its batch.

use super::BatchError;
use super::scan::{NEGATIVE_HEADERS, NULL_HEADER};
use super::varint::{ENDS_EARLY, read_length, read_long};

/// One record. Unlike [`super::Record`], it costs no allocation and no reference count.
#[derive(Debug, Clone, Copy)]
pub struct RecordView<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    header_count: usize,
    /// The headers, still encoded.
    headers: &'a [u8],
}

/// Takes one length-prefixed field off the front of `rest`. Returns `None` for null.
#[inline]
fn field<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, BatchError> {
    let Some(length) = read_length(rest)? else { return Ok(None) };
    let (field, after) = rest.split_at_checked(length).ok_or(ENDS_EARLY)?;
    *rest = after;
    Ok(Some(field))
}

impl<'a> RecordView<'a> {
    /// Takes the first record off the result of [`super::unpack_records`].
    #[inline]
    pub fn take(records: &mut &'a [u8]) -> Result<Self, BatchError> {
        let record = field(records)?.ok_or(BatchError::Malformed("a record has no length"))?;
        // The view skips the attributes, the timestamp and the offset.
        let mut rest = record.get(1..).ok_or(ENDS_EARLY)?;
        read_long(&mut rest)?;
        read_long(&mut rest)?;
        let key = field(&mut rest)?;
        let value = field(&mut rest)?;
        let header_count = read_length(&mut rest)?.ok_or(NEGATIVE_HEADERS)?;
        Ok(Self { key, value, header_count, headers: rest })
    }

    #[inline]
    pub fn has_headers(&self) -> bool {
        self.header_count > 0
    }

    /// The value of the last header of this name.
    pub fn last_header(&self, name: &str) -> Result<Option<&'a [u8]>, BatchError> {
        let mut rest = self.headers;
        let mut last_value = None;
        for _ in 0..self.header_count {
            let key = field(&mut rest)?.ok_or(NULL_HEADER)?;
            let value = field(&mut rest)?;
            if key == name.as_bytes() {
                last_value = value;
            }
        }
        Ok(last_value)
    }
}
