//! Generates messages from a sequence of input bytes, the *tape*, for property tests and fuzzing.
//!
//! The schema knows every field, so it can also generate a value for each. The same tape gives the
//! same message; an empty tape gives the smallest one, so that a test runner can shrink a failure
//! by shortening the tape.

use super::schema::Layout;
use super::{Str, TaggedFields};
use bytes::Bytes;

/// The input bytes from which values are generated.
#[derive(Debug, Clone)]
pub struct Tape<'a> {
    /// The bytes that have not been used yet.
    rest: &'a [u8],
    vocabulary: Option<&'a Vocabulary>,
    /// The field that is being generated, as `Struct.field`.
    field: &'static str,
}

/// Values to use instead of random ones, such as the names of existing topics, so that a request
/// means something to a running cluster. A field takes its value from the first entry whose key is
/// a substring of the field's `Struct.field` name.
#[derive(Debug, Default)]
pub struct Vocabulary {
    pub numbers: Choices<i64>,
    pub texts: Choices<String>,
    pub bytes: Choices<Bytes>,
    pub ids: Choices<[u8; 16]>,
    /// Tagged fields to add to a structure, each as its tag and content.
    pub tags: Choices<(u32, Bytes)>,
}

/// Each entry has a key and values. A field whose name contains the key may take those values.
type Choices<T> = Vec<(&'static str, Vec<T>)>;

impl<'a> Tape<'a> {
    /// Creates a tape that yields `bytes`, and then zeros without end.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, vocabulary: None, field: "" }
    }

    /// A tape that takes its values from `vocabulary`, and keeps arrays short.
    #[must_use]
    pub fn with(self, vocabulary: &'a Vocabulary) -> Self {
        Self { vocabulary: Some(vocabulary), ..self }
    }

    /// Sets the field that the next values are generated for.
    pub fn enter(&mut self, field: &'static str) {
        self.field = field;
    }

    /// Chooses one of the vocabulary's values for the current field, if it has any.
    fn pick<T: Clone>(&mut self, kind: fn(&Vocabulary) -> &Choices<T>) -> Option<T> {
        let (_, values) =
            kind(self.vocabulary?).iter().find(|entry| self.field.contains(entry.0))?;
        Some(values[usize::from(self.byte()).checked_rem(values.len())?].clone())
    }

    pub(crate) fn id(&mut self) -> [u8; 16] {
        self.pick(|vocabulary| &vocabulary.ids)
            .unwrap_or_else(|| std::array::from_fn(|_| self.byte()))
    }

    /// The next byte.
    pub fn byte(&mut self) -> u8 {
        match self.rest.split_first() {
            Some((first, rest)) => {
                self.rest = rest;
                *first
            }
            None => 0,
        }
    }

    /// A number of up to 64 bits, often one at an edge of its type.
    pub fn number(&mut self) -> i64 {
        if let Some(number) = self.pick(|vocabulary| &vocabulary.numbers) {
            return number;
        }
        match self.byte() {
            0 => 0,
            1 => 1,
            2 => -1,
            3 => i64::MAX,
            4 => i64::MIN,
            5 => i64::from(i32::MAX),
            6 => i64::from(i32::MIN),
            7 => i64::from(i16::MIN),
            8..128 => i64::from(self.byte()),
            _ => i64::from_be_bytes(std::array::from_fn(|_| self.byte())),
        }
    }

    /// Decides whether a nullable field is null.
    pub fn is_null(&mut self) -> bool {
        self.byte() % 4 == 1
    }

    /// A number of entries or bytes. It is usually small, but sometimes needs a varint of two
    /// bytes.
    pub fn length(&mut self) -> usize {
        match self.byte() {
            0 => 0,
            byte if self.vocabulary.is_some() => [0, 1, 1, 1, 2][usize::from(byte % 5)],
            255 => 130 + usize::from(self.byte()),
            other => usize::from(other % 4),
        }
    }

    /// Generates bytes, sometimes so many that the encoder shares their buffer instead of copying
    /// it.
    pub fn bytes(&mut self) -> Bytes {
        if let Some(bytes) = self.pick(|vocabulary| &vocabulary.bytes) {
            return bytes;
        }
        let repeat = if self.byte() == 255 { 20 } else { 1 };
        let block: Vec<u8> = (0..self.length()).map(|_| self.byte()).collect();
        Bytes::from(block.repeat(repeat))
    }

    /// Text, not only ASCII.
    pub fn text(&mut self) -> Str {
        const CHARS: [char; 8] = ['a', 'b', '-', '.', '_', '0', 'ß', '語'];
        if let Some(text) = self.pick(|vocabulary| &vocabulary.texts) {
            return text.into();
        }
        let length = self.length();
        let text: String =
            (0..length).map(|_| CHARS[usize::from(self.byte()) % CHARS.len()]).collect();
        Str::from(text)
    }

    /// Sometimes generates tagged fields that the schema does not know, as a later version of the
    /// protocol might send.
    pub fn tagged_fields(&mut self, layout: Layout) -> TaggedFields {
        let mut fields = TaggedFields::default();
        if layout.flexible && self.byte() > 200 {
            for tag in 0..=u32::from(self.byte() % 2) {
                fields.push(1000 + tag, self.bytes());
            }
            if let Some((tag, bytes)) = self.pick(|vocabulary| &vocabulary.tags) {
                fields.push(tag, bytes);
            }
        }
        fields
    }
}
