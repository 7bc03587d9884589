//! The layout of a write-ahead log file: its name and its entries. Numbers are little-endian.
//!
//! ```text
//! salt u64 | header CRC u32 | number u32 | synced u32 | length u32 | batches CRC u32
//! | generation u64 | topic id | leader epoch i32 | from i64 | upto i64 | segment i64
//! | position u64 | name length u8 | name | batches
//! ```
//!
//! The salt is random and part of the file's name. Neither a record's value nor what is left in a
//! reused file can therefore pass for an entry.
//!
//! An entry holds the batches of one flush of one partition's log. A log begins a new generation to
//! cancel its earlier entries, for example before a truncation.

use super::member::WalMember;
use crate::state::tail::Batches;
use bytes::{Buf as _, BufMut as _};
use purlin_base::env::rng;
use purlin_base::types::{LeaderEpoch, Offset, TopicId};
use std::sync::Arc;

/// Bytes of a header without the name.
const FIXED_HEADER_BYTES: usize = 89;
pub(super) const HEADER_BYTES_MAX: usize = FIXED_HEADER_BYTES + u8::MAX as usize;
/// The position in a header from which its CRC covers it: after the salt and the CRC itself.
const CRC_COVERAGE_START: usize = 12;

/// Identifies a write-ahead log file. A file that is reused gets a new id, and so a new name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId {
    /// The number by which the files are ordered.
    pub(super) sequence: u64,
    pub(super) salt: u64,
}

impl FileId {
    pub(super) fn new(sequence: u64) -> Self {
        // The salt is the second half of a random id, which is never zero.
        Self { sequence, salt: (&rng::id_bytes()[8..]).get_u64_le() }
    }

    pub(super) fn name(self) -> String {
        format!("{:020}-{:016x}.wal", self.sequence, self.salt)
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let (sequence, salt) = name.strip_suffix(".wal")?.split_once('-')?;
        let sequence = sequence.parse::<i64>().ok()?.try_into().ok()?;
        let id = Self { sequence, salt: u64::from_str_radix(salt, 16).ok()? };
        (id.name() == name).then_some(id)
    }
}

/// Where an entry's batches belong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryLocation {
    /// The offsets that the entry makes durable.
    pub(crate) from: Offset,
    pub(crate) upto: Offset,
    /// The base offset of the segment, and the position in it.
    pub(crate) segment: Offset,
    pub(crate) position: u64,
    /// The leader epoch of the last batch.
    pub(crate) epoch: LeaderEpoch,
}

impl EntryLocation {
    /// The location of an entry without batches.
    pub(super) const NONE: Self = Self {
        from: Offset::NONE,
        upto: Offset::NONE,
        segment: Offset::NONE,
        position: 0,
        epoch: LeaderEpoch::NONE,
    };
}

/// One flush of one log, to be written.
#[derive(Debug)]
pub(crate) struct Entry {
    /// The write-ahead log's state for the log that was flushed.
    pub(crate) wal_member: Arc<WalMember>,
    pub(super) generation: u64,
    pub(super) location: EntryLocation,
    pub(super) batches: Batches,
    /// The unsynced bytes of the entry's segment, including these batches.
    pub(super) unsynced_bytes: u64,
}

/// An entry's header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Header<'a> {
    /// Counts the file's entries from zero.
    pub(super) number: u32,
    /// How many of the file's entries were durable when this one was written.
    pub(super) synced: u32,
    /// Bytes of the batches. An entry without batches is a cancellation: it only begins a
    /// generation.
    pub(super) length: u32,
    /// The CRC of the batches.
    pub(super) crc: u32,
    /// An entry cancels all of its log's entries of earlier generations.
    pub(super) generation: u64,
    pub(super) topic_id: TopicId,
    pub(super) location: EntryLocation,
    /// The name of the log's directory.
    pub(super) name: &'a str,
}

impl<'a> Header<'a> {
    pub(super) fn bytes(&self) -> usize {
        FIXED_HEADER_BYTES + self.name.len()
    }

    pub(super) fn encode(&self, salt: u64, out: &mut Vec<u8>) {
        // The fields go into an array first, which avoids a vector's capacity check for each field.
        let mut fixed = [0; FIXED_HEADER_BYTES];
        let mut rest = &mut fixed[..];
        rest.put_u64_le(salt);
        for number in [0, self.number, self.synced, self.length, self.crc] {
            rest.put_u32_le(number);
        }
        rest.put_u64_le(self.generation);
        rest.put_slice(&self.topic_id.0);
        rest.put_i32_le(self.location.epoch.0);
        for offset in [self.location.from, self.location.upto, self.location.segment] {
            rest.put_i64_le(offset.0);
        }
        rest.put_u64_le(self.location.position);
        rest.put_u8(self.name.len().try_into().expect("invariant: a file name fits 255 bytes"));
        let start = out.len();
        out.put_slice(&fixed);
        out.put_slice(self.name.as_bytes());
        let crc = crc32c::crc32c(&out[start + CRC_COVERAGE_START..]);
        out[start + 8..start + CRC_COVERAGE_START].copy_from_slice(&crc.to_le_bytes());
    }

    /// The intact header at the start of `bytes`.
    pub(super) fn decode(salt: u64, bytes: &'a [u8]) -> Option<Self> {
        let end = FIXED_HEADER_BYTES + usize::from(*bytes.get(FIXED_HEADER_BYTES - 1)?);
        let mut rest = bytes.get(..end)?;
        if rest.get_u64_le() != salt || rest.get_u32_le() != crc32c::crc32c(rest) {
            return None;
        }
        let [number, synced, length, crc] = [(); 4].map(|()| rest.get_u32_le());
        let generation = rest.get_u64_le();
        let topic_id = TopicId(rest.get_u128().to_be_bytes());
        let epoch = LeaderEpoch(rest.get_i32_le());
        let [from, upto, segment] = [(); 3].map(|()| Offset(rest.get_i64_le()));
        let location = EntryLocation { from, upto, segment, position: rest.get_u64_le(), epoch };
        let name = std::str::from_utf8(&rest[1..]).ok()?;
        Some(Self { number, synced, length, crc, generation, topic_id, location, name })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable_and_every_flip_or_truncation_is_detected() {
        let from = Offset(7);
        let upto = Offset(8);
        let segment = Offset(9);
        let header = Header {
            number: 1,
            synced: 2,
            length: 3,
            crc: 4,
            generation: 5,
            topic_id: TopicId(*b"0123456789abcdef"),
            location: EntryLocation { from, upto, segment, position: 10, epoch: LeaderEpoch(6) },
            name: "t-0",
        };
        let mut bytes = Vec::new();
        header.encode(11, &mut bytes);
        let narrow = |n: u32| n.to_le_bytes();
        let wide = |n: u64| n.to_le_bytes();
        let expected = [
            &[1, 2, 3, 4].map(narrow).concat()[..],
            &wide(5),
            b"0123456789abcdef",
            &narrow(6),
            &[7, 8, 9, 10].map(wide).concat(),
            b"\x03t-0",
        ];
        assert_eq!(
            (&bytes[..8], &bytes[CRC_COVERAGE_START..]),
            (&wide(11)[..], &expected.concat()[..])
        );
        assert_eq!(Header::decode(12, &bytes), None, "another use of the file");
        assert_eq!(Header::decode(11, &bytes), Some(header));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Header::decode(11, &flipped), None, "bit {bit}");
            assert_eq!(Header::decode(11, &bytes[..bit / 8]), None);
        }
        let id = FileId::new(3);
        assert_eq!(FileId::parse(&id.name()), Some(id));
        assert_eq!(FileId::parse("3-ff.wal"), None);
    }
}
