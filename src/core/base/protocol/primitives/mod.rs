//! The primitive types of the Kafka protocol: a reader over one frame, and a writer that collects
//! the pieces of one.

mod reader;
mod writer;

pub use reader::Reader;
pub use writer::Writer;

use bytes::Bytes;

/// The reason that a message cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The frame ends before the value does.
    #[error("frame ends {missing} bytes too early, at byte {at}")]
    Truncated {
        /// Where the value begins.
        at: usize,
        /// The number of missing bytes.
        missing: usize,
    },
    /// A length or count that is negative (other than -1) or has no meaning.
    #[error("length {0} is not possible here")]
    Length(i64),
    /// More entries than the bytes that are left could hold, or than [`crate::limits`] allows.
    #[error("{count} entries cannot fit in the {left} bytes that are left")]
    Count {
        /// The count in the frame.
        count: usize,
        /// The bytes that follow the count.
        left: usize,
    },
    /// The values would take far more memory than the frame.
    #[error("frame of {0} bytes decodes to too much memory")]
    Memory(usize),
    /// The frame's arrays have more entries of a few bytes each than
    /// [`Reader::limit_small_entries`] allows.
    #[error(
        "it names too many items for the memory budget; split it, or raise purlin.memory.bytes"
    )]
    Entries,
    /// More tagged fields in one structure than
    /// `TAGGED_FIELDS_MAX`.
    #[error("{0} tagged fields in one structure")]
    TaggedFields(usize),
    /// A field is null, which this version of the message does not allow.
    #[error("null where a value must be")]
    Null,
    /// Text that is not UTF-8.
    #[error("text is not UTF-8")]
    Utf8,
    /// A variable-length number of more than five (or ten) bytes.
    #[error("variable-length number does not end")]
    Varint,
    /// A tagged field that is shorter or longer than it says.
    #[error("tagged field {0} does not fill its length")]
    TaggedField(u32),
    /// The message ended, and bytes are left.
    #[error("{0} bytes after the end of the message")]
    Trailing(usize),
    /// An API that does not exist.
    #[error("API key {0} does not exist")]
    UnknownApi(i16),
    /// A version that is not served (or, on our client's side, not known).
    #[error("version {version} of API {api} is not supported")]
    UnsupportedVersion {
        /// The API.
        api: i16,
        /// The API's version.
        version: i16,
    },
}

/// Tagged fields that this version of the schema does not know. They are kept when a message is
/// decoded, and written back when it is encoded.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(clippy::box_collection, reason = "8 bytes instead of 24 in every entry of every array")]
pub struct TaggedFields(Option<Box<Vec<(u32, Bytes)>>>);

impl TaggedFields {
    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    /// Tags and contents, in the order in which they came.
    #[must_use]
    pub fn as_slice(&self) -> &[(u32, Bytes)] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// The content of the first field with this tag.
    pub fn get(&self, tag: u32) -> Option<&Bytes> {
        self.as_slice().iter().find(|field| field.0 == tag).map(|(_, content)| content)
    }

    /// Adds a field.
    pub fn push(&mut self, tag: u32, content: Bytes) {
        self.0.get_or_insert_default().push((tag, content));
    }

    /// Adds a field that is a count, as a u32.
    pub fn push_count(&mut self, tag: u32, count: usize) {
        self.push(tag, (count as u32).to_be_bytes().to_vec().into());
    }

    /// Reads a field that [`Self::push_count`] wrote.
    pub fn count(&self, tag: u32) -> Option<usize> {
        Some(u32::from_be_bytes(*self.get(tag)?.first_chunk()?) as usize)
    }
}
