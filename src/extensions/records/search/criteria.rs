//! The text, key and header that a search looks for.

use crate::typed::NumberFormat;
use crate::typed::text::unescaped;
use purlin_client_core::consumer::ConsumerRecord;
use serde_json::Value;

/// The most bytes of the text to find, which bounds the work per byte searched.
const SEARCH_TEXT_BYTES_MAX: usize = 256;

/// The conditions of a search, as the user wrote them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Terms<'a> {
    pub text: Option<&'a str>,
    pub key: Option<&'a str>,
    /// `NAME` or `NAME=VALUE`.
    pub header: Option<&'a str>,
}

/// A condition that the user must correct. Each message starts with the condition's name.
#[derive(Debug, thiserror::Error)]
pub enum InvalidCriterion {
    #[error("text must be at most {SEARCH_TEXT_BYTES_MAX} bytes")]
    LongText,
    /// The key is no number of the format that keys have.
    #[error("key: {0}")]
    Key(String),
}

/// The conditions of a search. A record must satisfy all that are given.
#[derive(Debug)]
pub struct Criteria {
    /// Text that must occur in the key, the value or a header's value, in any ASCII case.
    text: Option<String>,
    /// Text that the whole key must equal.
    key: Option<String>,
    /// `key`, parsed, if it is a JSON object. It is compared as JSON, because a record's decoded
    /// key may differ from it in spacing and in the order of its members.
    key_object: Option<Value>,
    /// The name of a header that the record must have and, if given, the value that it must equal.
    header: Option<(String, Option<String>)>,
}

impl Criteria {
    /// Prepares the conditions. If keys are binary numbers in `key_format`, the wanted key is
    /// normalised to the way in which that format prints it.
    ///
    /// # Errors
    /// If the text is too long, or the key is no such number.
    pub fn new(
        terms: Terms<'_>,
        key_format: Option<NumberFormat>,
    ) -> Result<Self, InvalidCriterion> {
        let text = terms.text;
        if text.is_some_and(|text| text.len() > SEARCH_TEXT_BYTES_MAX) {
            return Err(InvalidCriterion::LongText);
        }
        let header = terms.header.map(|header| match header.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (header.to_owned(), None),
        });
        let key = match (terms.key, key_format) {
            (Some(key), Some(format)) => {
                let printed = format.encode(key.as_bytes()).and_then(|bytes| format.decode(&bytes));
                Some(printed.map_err(InvalidCriterion::Key)?.text)
            }
            (key, _) => key.map(str::to_owned),
        };
        let key_object =
            key.as_ref().and_then(|key| serde_json::from_str(key).ok()).filter(Value::is_object);
        Ok(Self { text: text.map(str::to_owned), key, key_object, header })
    }

    /// Whether there is no condition, so that every record matches.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.text.is_none() && self.key.is_none() && self.header.is_none()
    }

    /// Whether the record satisfies all conditions. `has_json_key` says that its key was decoded to
    /// JSON. Such a key, if it is a JSON string, also matches without its quotes.
    pub fn matches(&self, record: &ConsumerRecord, has_json_key: bool) -> bool {
        let equals = |wanted: &Option<String>, field: Option<&[u8]>| {
            wanted.as_ref().is_none_or(|wanted| field == Some(wanted.as_bytes()))
        };
        let has_header = |(name, value): &(String, Option<String>)| {
            let mut headers = record.headers.iter();
            headers.any(|header| {
                header.key == name.as_bytes() && equals(value, header.value.as_deref())
            })
        };
        let has_text = |text: &String| {
            let has = |field: Option<&[u8]>| {
                field.is_some_and(|bytes| {
                    contains(bytes, text.as_bytes())
                        || unescaped(bytes, text).any(|decoded| contains(&decoded, text.as_bytes()))
                })
            };
            has(record.value.as_deref())
                || has(record.key.as_deref())
                || record.headers.iter().any(|header| has(header.value.as_deref()))
        };
        let has_key = |json: &[u8]| match &self.key_object {
            Some(wanted) if json.starts_with(b"{") => {
                serde_json::from_slice(json).is_ok_and(|key| is_same(&key, wanted))
            }
            _ => json.starts_with(b"\"") && serde_json::from_slice(json).ok() == self.key,
        };
        (equals(&self.key, record.key.as_deref())
            || (has_json_key && record.key.as_deref().is_some_and(has_key)))
            && self.header.as_ref().is_none_or(has_header)
            && self.text.as_ref().is_none_or(has_text)
    }
}

/// Compares two JSON values. A 64-bit Protobuf integer is decoded as a string, and may be asked for
/// as a number.
fn is_same(decoded: &Value, wanted: &Value) -> bool {
    match (decoded, wanted) {
        (Value::String(digits), Value::Number(number)) => {
            digits.parse::<serde_json::Number>().is_ok_and(|parsed| parsed == *number)
        }
        (Value::Object(decoded_members), Value::Object(other)) => {
            decoded_members.len() == other.len()
                && decoded_members
                    .iter()
                    .all(|(name, value)| other.get(name).is_some_and(|other| is_same(value, other)))
        }
        _ => decoded == wanted,
    }
}

/// Whether `haystack` contains `needle`, in any ASCII case. Tests the needle's first and last byte
/// at eight positions at once, and compares the rest only where both fit.
fn contains(haystack: &[u8], needle: &[u8]) -> bool {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    const LOWER_CASE: u64 = ONES * 0x20;
    let (Some(first), Some(last)) = (needle.first(), needle.last()) else { return true };
    let Some(last_start) = haystack.len().checked_sub(needle.len()) else { return false };
    let is_at = |at: usize| haystack[at..at + needle.len()].eq_ignore_ascii_case(needle);
    let firsts = ONES * u64::from(*first);
    let lasts = ONES * u64::from(*last);
    let word = |at: usize| haystack[at..].first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
    let mut at = 0;
    while let Some((starts, ends)) = word(at).zip(word(at + needle.len() - 1)) {
        let differences = ((starts ^ firsts) | (ends ^ lasts)) & !LOWER_CASE;
        // A zero byte in `differences` marks a possible match. This sets the top bit of each zero
        // byte, and perhaps of some other bytes, which `is_at` then rejects.
        let mut candidates = differences.wrapping_sub(ONES) & !differences & (ONES << 7);
        while candidates != 0 {
            if is_at(at + candidates.trailing_zeros() as usize / 8) {
                return true;
            }
            candidates &= candidates - 1;
        }
        at += 8;
    }
    (at..=last_start).any(is_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_found_at_every_position_and_in_any_ascii_case() {
        for needle in ["n", "Ne", "needle-É", "a needle that is longer than a word"] {
            for (before, after) in
                (0..20).flat_map(|before| (0..20).map(move |after| (before, after)))
            {
                let around =
                    |middle: &str| format!("{}{middle}{}", "x".repeat(before), "y".repeat(after));
                let found = |middle: &str| contains(around(middle).as_bytes(), needle.as_bytes());
                assert!(found(&needle.to_ascii_uppercase()), "{needle} {before} {after}");
                assert!(!found(&needle[1..]), "{needle} {before} {after}");
            }
        }
        assert!(!contains(b"{{{{{{{{{{{{", b"["), "only letters have a case");
    }
}
