//! A record as the web console's API shows it. Its fields are copied and truncated, so that it does
//! not keep the fetched batch in memory.

use super::decode::{DecodedParts, Outcome, SchemaInfo};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use purlin_client_core::consumer::ConsumerRecord;
use serde::Serialize;

/// The most headers shown of one record.
const HEADERS_MAX: usize = 100;

#[derive(Serialize)]
pub(super) struct Record {
    partition: i32,
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    key: Option<Field>,
    value: Option<Field>,
    headers: Vec<Header>,
    /// The number of headers, including those that were left out.
    header_count: usize,
}

#[derive(Serialize)]
struct Header {
    key: Field,
    value: Option<Field>,
}

/// A record's key or value, or those of a header, as text.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Field {
    data: String,
    /// `utf8` or `base64`.
    encoding: &'static str,
    /// The size before truncation.
    bytes: usize,
    truncated: bool,
    /// The field as JSON, if it was written with a schema or is read as a binary number.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<Box<Field>>,
    /// The schema with which the field was decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<Box<SchemaInfo>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    decode_error: Option<String>,
}

impl Field {
    fn of(all: &[u8], bytes_max: usize) -> Self {
        let shown = all.get(..bytes_max).unwrap_or(all);
        let truncated = shown.len() < all.len();
        let text = match std::str::from_utf8(shown) {
            // The truncation has split a character, so the text ends before that character.
            Err(error) if truncated && error.error_len().is_none() => {
                Some(shown.utf8_chunks().next().map_or("", |chunk| chunk.valid()))
            }
            result => result.ok(),
        };
        let (data, encoding) = match text {
            Some(text) => (text.to_owned(), "utf8"),
            None => (STANDARD.encode(shown), "base64"),
        };
        let bytes = all.len();
        Self { data, encoding, bytes, truncated, decoded: None, schema: None, decode_error: None }
    }

    /// Adds the field's decoded form, or the reason why it could not be decoded.
    fn with(mut self, outcome: Outcome, bytes_max: usize) -> Self {
        match outcome {
            Some(Ok((decoded, schema_info))) => {
                self.decoded = Some(Box::new(Self::of(&decoded.json, bytes_max)));
                self.schema = schema_info.map(Box::new);
            }
            Some(Err(cause)) => self.decode_error = Some(cause),
            None => {}
        }
        self
    }

    /// Roughly how much memory the field takes.
    fn held_bytes(&self) -> usize {
        let decoded = self.decoded.as_deref().map_or(0, Self::held_bytes);
        let error = self.decode_error.as_ref().map_or(0, String::len);
        size_of::<Self>() + self.data.len() + decoded + error
    }
}

impl Record {
    /// Copies a record. The key, the value and their decoded forms are each truncated to
    /// `field_bytes`. All headers together get as many bytes.
    pub(super) fn of(record: &ConsumerRecord, parts: DecodedParts, field_bytes: usize) -> Self {
        let header_bytes = field_bytes / (2 * record.headers.len().clamp(1, HEADERS_MAX));
        let headers = record.headers.iter().take(HEADERS_MAX).map(|header| Header {
            key: Field::of(&header.key, header_bytes),
            value: header.value.as_ref().map(|value| Field::of(value, header_bytes)),
        });
        let field =
            |bytes: &[u8], outcome| Field::of(bytes, field_bytes).with(outcome, field_bytes);
        Self {
            partition: record.partition,
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            key: record.key.as_ref().map(|key| field(key, parts.key)),
            value: record.value.as_ref().map(|value| field(value, parts.value)),
            headers: headers.collect(),
            header_count: record.headers.len(),
        }
    }

    /// Roughly how much memory the record takes.
    pub(super) fn held_bytes(&self) -> usize {
        let of_headers =
            self.headers.iter().flat_map(|header| [Some(&header.key), header.value.as_ref()]);
        let fields = [self.key.as_ref(), self.value.as_ref()].into_iter().chain(of_headers);
        fields.flatten().map(Field::held_bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_keeps_text_as_text_and_binary_as_base64() {
        let shown = |bytes: &[u8], max| {
            let field = Field::of(bytes, max);
            (field.data, field.encoding, field.truncated)
        };
        assert_eq!(shown("aé".as_bytes(), 3), ("aé".into(), "utf8", false));
        assert_eq!(shown("aé".as_bytes(), 2), ("a".into(), "utf8", true));
        assert_eq!(shown(b"a\xc3", 2), ("YcM=".into(), "base64", false));
        assert_eq!(shown(b"\xff\xff\xff\xff", 3), ("////".into(), "base64", true));
    }
}
