//! Encodes one message as a list of chunks, so that large record batches are sent without a copy.
//!
//! A `flexible` parameter says that the message version uses compact lengths (KIP-482).

use super::TaggedFields;
use crate::protocol::ErrorCode;
use bytes::{BufMut, Bytes, BytesMut};

/// A contiguous part of the message. `into_chunks` returns each piece as one chunk.
#[derive(Debug, Clone)]
enum Piece {
    /// Bytes that the writer copied into its own buffer.
    Owned(BytesMut),
    /// Bytes that the writer shares with its caller.
    Shared(Bytes),
}

/// The longest start of `text` that the protocol can carry.
fn truncate_to_protocol(text: &str) -> &str {
    let mut end = text.len().min(i16::MAX as usize);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// Payloads of at least this many bytes are shared; smaller ones are cheaper to copy.
const SHARE_BYTES_MIN: usize = 1024;

/// The initial capacity of a frame's buffer. It is at least 1 KiB, because only then does
/// `BytesMut` allocate that capacity again when the buffer has been split and must grow.
const FRAME_CAPACITY_INITIAL: usize = 1024;

/// Collects one message: small values are copied into buffers of its own, large [`Bytes`] (record
/// batches) are kept as they are and never copied.
#[derive(Debug, Clone, Default)]
pub struct Writer {
    pieces: Vec<Piece>,
    /// The buffer that is being filled. Its bytes follow those of `pieces`.
    current: BytesMut,
    /// The size of `pieces`, plus the deferred bytes between them.
    bytes_in_pieces: usize,
    /// Whether the first four bytes are reserved for the frame's length.
    framed: bool,
    /// The distinct error codes that were written into the message.
    errors: Vec<ErrorCode>,
    /// It is set once `defer` has announced bytes that the sender inserts later.
    deferred: Option<Box<Deferred>>,
}

/// Bytes that the message's lengths include, but that the sender inserts later, while it writes the
/// message to the connection.
#[derive(Debug, Clone)]
struct Deferred {
    /// The number of deferred bytes for each bytes field that is still to be written.
    lengths: std::vec::IntoIter<usize>,
    /// For each written field with deferred bytes, the number of pieces before those bytes.
    positions: Vec<usize>,
}

impl Writer {
    /// Creates a writer without a length prefix.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A writer whose result begins with the four bytes of its length, as every request and
    /// response does on a connection.
    #[must_use]
    pub fn framed() -> Self {
        let mut writer =
            Self { current: BytesMut::with_capacity(FRAME_CAPACITY_INITIAL), ..Self::default() };
        writer.put(&[0; 4]);
        writer.framed = true;
        writer
    }

    /// Announces bytes that the sender will insert while it writes the message to the connection.
    /// Each later `put_bytes` takes the next of `lengths`, and adds it to the length that it
    /// encodes. The sender inserts the missing bytes at [`Self::deferred_positions`].
    pub fn defer(&mut self, lengths: Vec<usize>) {
        self.deferred =
            Some(Box::new(Deferred { lengths: lengths.into_iter(), positions: Vec::new() }));
    }

    /// For each field with deferred bytes, the number of chunks from [`Self::into_chunks`] that
    /// must be sent before those bytes.
    pub fn deferred_positions(&self) -> &[usize] {
        self.deferred.as_ref().map_or(&[], |deferred| &deferred.positions)
    }

    /// Notes an error code that is being written.
    pub(crate) fn note_error(&mut self, code: ErrorCode) {
        if code.is_err() && !self.errors.contains(&code) {
            self.errors.push(code);
        }
    }

    /// The distinct errors of the message so far, outside of tagged fields.
    pub fn errors(&self) -> &[ErrorCode] {
        &self.errors
    }

    /// Bytes written so far, the frame's length included.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes_in_pieces + self.current.len()
    }

    /// Whether nothing was written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Copies bytes in.
    #[inline]
    pub fn put(&mut self, bytes: &[u8]) {
        self.current.put_slice(bytes);
    }

    /// Appends bytes without a copy, unless they are so few that copying is cheaper.
    pub fn put_shared(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARE_BYTES_MIN {
            self.put(bytes);
            return;
        }
        // The next piece continues in the same allocation.
        let owned = self.current.split();
        self.push_owned(owned);
        self.bytes_in_pieces += bytes.len();
        self.pieces.push(Piece::Shared(bytes.clone()));
    }

    /// Appends all that another writer collected.
    pub fn append(&mut self, other: Self) {
        for piece in other.pieces {
            match piece {
                Piece::Owned(bytes) => self.put(&bytes),
                Piece::Shared(bytes) => self.put_shared(&bytes),
            }
        }
        self.put(&other.current);
    }

    /// Writes an unsigned variable-length number.
    #[inline]
    pub fn put_unsigned_varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.current.put_u8((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.current.put_u8(value as u8);
    }

    /// Writes the count in front of an array, or null.
    ///
    /// # Panics
    /// With more than `i32::MAX` entries, which no caller can have.
    pub fn put_count(&mut self, count: Option<usize>, flexible: bool) {
        let count =
            count.map(|count| i32::try_from(count).expect("invariant: no array has 2^31 entries"));
        match (count, flexible) {
            (Some(count), true) => self.put_unsigned_varint(count as u32 + 1),
            (None, true) => self.put_unsigned_varint(0),
            (count, false) => self.put(&count.unwrap_or(-1).to_be_bytes()),
        }
    }

    /// Writes a string, or null. It is truncated at a character boundary to 32,767 bytes, the most
    /// that the protocol can carry.
    pub fn put_string(&mut self, text: Option<&str>, flexible: bool) {
        let text = text.map(truncate_to_protocol);
        match (text, flexible) {
            (Some(text), true) => self.put_unsigned_varint(text.len() as u32 + 1),
            (Some(text), false) => self.put(&(text.len() as i16).to_be_bytes()),
            (None, true) => self.put_unsigned_varint(0),
            (None, false) => self.put(&(-1i16).to_be_bytes()),
        }
        self.put(text.unwrap_or_default().as_bytes());
    }

    /// Writes bytes (or record batches), or null.
    pub fn put_bytes(&mut self, bytes: Option<&Bytes>, flexible: bool) {
        let deferred_bytes =
            self.deferred.as_mut().and_then(|deferred| deferred.lengths.next()).unwrap_or(0);
        self.put_count(bytes.map(|bytes| bytes.len() + deferred_bytes), flexible);
        let Some(bytes) = bytes else { return };
        self.put_shared(bytes);
        if deferred_bytes > 0 {
            let owned = self.current.split();
            self.push_owned(owned);
            self.bytes_in_pieces += deferred_bytes;
            self.deferred
                .iter_mut()
                .for_each(|deferred| deferred.positions.push(self.pieces.len()));
        }
    }

    /// Writes the tagged fields at the end of a structure, sorted by tag (KIP-482). `known` must be
    /// sorted already.
    pub fn put_tagged_fields(&mut self, known: Vec<(u32, Self)>, unknown: &TaggedFields) {
        let unknown = unknown.as_slice();
        self.put_unsigned_varint((known.len() + unknown.len()) as u32);
        if unknown.is_empty() {
            for (tag, content) in known {
                self.put_tagged_field(tag, content);
            }
            return;
        }
        let mut all = known;
        for (tag, content) in unknown {
            let mut writer = Self::new();
            writer.put_shared(content);
            all.push((*tag, writer));
        }
        all.sort_by_key(|(tag, _)| *tag);
        for (tag, content) in all {
            self.put_tagged_field(tag, content);
        }
    }

    fn put_tagged_field(&mut self, tag: u32, content: Self) {
        self.put_unsigned_varint(tag);
        self.put_unsigned_varint(content.len() as u32);
        self.append(content);
    }

    /// Returns the pieces in order. None of them is empty.
    #[must_use]
    pub fn into_chunks(mut self) -> Vec<Bytes> {
        if self.framed {
            let length = u32::try_from(self.len() - 4).unwrap_or(u32::MAX);
            let first = match self.pieces.first_mut() {
                Some(Piece::Owned(first)) => first,
                _ => &mut self.current,
            };
            first[..4].copy_from_slice(&length.to_be_bytes());
        }
        let last = (!self.current.is_empty()).then_some(Piece::Owned(self.current));
        let freeze = |piece| match piece {
            Piece::Owned(bytes) => BytesMut::freeze(bytes),
            Piece::Shared(bytes) => bytes,
        };
        self.pieces.into_iter().chain(last).map(freeze).collect()
    }

    /// Returns the message as one buffer. It copies if there are several pieces.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        let total = self.len();
        let mut chunks = self.into_chunks();
        if chunks.len() <= 1 {
            return chunks.pop().unwrap_or_default();
        }
        let mut whole = BytesMut::with_capacity(total);
        for chunk in chunks {
            whole.put_slice(&chunk);
        }
        whole.freeze()
    }

    fn push_owned(&mut self, piece: BytesMut) {
        if !piece.is_empty() {
            self.bytes_in_pieces += piece.len();
            self.pieces.push(Piece::Owned(piece));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_bytes_are_handed_over_and_small_ones_copied() {
        let large = Bytes::from(vec![1; 5000]);
        let small = Bytes::from(vec![2; 10]);
        let mut writer = Writer::framed();
        writer.put_bytes(Some(&small), true);
        writer.put_bytes(Some(&large), true);
        writer.put(&[9]);
        assert_eq!(writer.len(), 4 + 1 + 10 + 2 + 5000 + 1);
        let chunks = writer.into_chunks();
        assert_eq!(chunks.len(), 3);
        assert_eq!(chunks[0][..6], [0, 0, 0x13, 0x96, 11, 2], "the length, then the small ones");
        assert_eq!(chunks[1].as_ptr(), large.as_ptr());
        assert_eq!(chunks[2], [9].as_slice());
    }

    #[test]
    fn deferred_bytes_complete_the_message_at_their_places() {
        let fields = [(10, 5), (0, 0), (5000, 300), (3, 0), (0, 7)];
        for flexible in [false, true] {
            let mut whole = Writer::framed();
            let mut partial = Writer::framed();
            partial.defer(fields.iter().map(|(_, deferred_bytes)| *deferred_bytes).collect());
            for (now, deferred_bytes) in fields {
                let value = Bytes::from([vec![1; now], vec![2; deferred_bytes]].concat());
                whole.put_bytes(Some(&value), flexible);
                partial.put_bytes(Some(&value.slice(..now)), flexible);
            }
            let positions = partial.deferred_positions().to_vec();
            let mut chunks = partial.into_chunks();
            for (position, deferred_bytes) in positions.into_iter().zip([5, 300, 7]).rev() {
                chunks.insert(position, Bytes::from(vec![2; deferred_bytes]));
            }
            assert_eq!(chunks.concat(), whole.into_bytes());
        }
    }

    #[test]
    fn long_texts_end_at_a_character() {
        let mut writer = Writer::new();
        writer.put_string(Some(&"ä".repeat(20_000)), false);
        let bytes = writer.into_bytes();
        assert_eq!(bytes[..2], 32_766u16.to_be_bytes());
        assert_eq!(bytes.len(), 2 + 32_766);
        assert!(std::str::from_utf8(&bytes[2..]).is_ok());
    }

    #[test]
    fn tagged_fields_ascend_whoever_knows_them() {
        let mut unknown = TaggedFields::default();
        unknown.push(5, Bytes::from_static(b"five"));
        unknown.push(0, Bytes::from_static(b"nil"));
        let mut known = Writer::new();
        known.put(b"three");
        let mut writer = Writer::new();
        writer.put_tagged_fields(vec![(3, known)], &unknown);
        assert_eq!(writer.into_bytes(), b"\x03\x00\x03nil\x03\x05three\x05\x04five".as_slice());
    }
}
