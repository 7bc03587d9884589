//! The map in which compaction notes the newest offset of every record key, within a memory limit.
//!
//! The map stores a 128-bit hash in place of each record key. The hash is keyed with a random
//! secret for each map, so nobody can construct a collision, and the chance of an accidental one is
//! negligible.

use purlin_base::types::Offset;
use std::collections::HashMap;
use std::collections::hash_map::{Entry, RandomState};
use std::hash::{BuildHasher as _, BuildHasherDefault, Hash, Hasher};

/// Two values of one keyed hash (SipHash), of the record key prefixed by 0 and by 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Digest(u64, u64);

impl Hash for Digest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0);
    }
}

/// An identity hasher, because a digest is already a hash.
#[derive(Debug, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = value;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Bytes of one slot in the table (digest, offset, control byte), plus half as much again, because
/// the old table is still there while a larger one is filled.
const SLOT_BYTES: usize = 38;

/// The newest offset of every key that was noted.
#[derive(Debug)]
pub(super) struct KeyMap {
    /// Computes the digests, with this map's random hash key.
    hasher: RandomState,
    newest: HashMap<Digest, Offset, BuildHasherDefault<IdentityHasher>>,
    /// The number of keys at which the map is full.
    keys_max: usize,
}

impl KeyMap {
    /// A map that never takes more than about `bytes_max`, and no more than it needs.
    pub(super) fn new(bytes_max: usize) -> Self {
        let slots = (bytes_max / SLOT_BYTES).max(1);
        // Tables have sizes of powers of two, of which seven eighths are used.
        let slots = 1 << slots.ilog2();
        let keys_max = (slots / 8 * 7).max(1);
        Self { hasher: RandomState::new(), newest: HashMap::default(), keys_max }
    }

    fn digest(&self, key: &[u8]) -> Digest {
        Digest(self.hasher.hash_one((0u8, key)), self.hasher.hash_one((1u8, key)))
    }

    /// Notes `offset` as the newest offset of `key`. Callers must note offsets in ascending order.
    /// Returns false if the key is new and the map is full.
    pub(super) fn note(&mut self, key: &[u8], offset: Offset) -> bool {
        let digest = self.digest(key);
        let is_full = self.newest.len() >= self.keys_max;
        match self.newest.entry(digest) {
            Entry::Occupied(mut occupied) => {
                occupied.insert(offset);
            }
            Entry::Vacant(_) if is_full => return false,
            Entry::Vacant(vacant) => {
                vacant.insert(offset);
            }
        }
        true
    }

    /// The newest offset that was noted for a key.
    pub(super) fn newest(&self, key: &[u8]) -> Option<Offset> {
        self.newest.get(&self.digest(key)).copied()
    }

    /// Lifts the memory bound, for a single batch whose keys alone do not fit. Its keys cannot be
    /// skipped, because its tombstones would later expire while the values that they delete remain.
    pub(super) fn remove_memory_limit(&mut self) {
        self.keys_max = usize::MAX;
    }

    pub(super) fn len(&self) -> usize {
        self.newest.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_offset_counts_and_a_full_map_still_takes_what_it_knows() {
        let mut keys = KeyMap::new(16 * SLOT_BYTES);
        for number in 0..14u8 {
            assert!(keys.note(&[number], Offset(i64::from(number))));
        }
        assert!(!keys.note(b"another", Offset(20)));
        assert!(keys.note(&[3], Offset(21)));
        assert_eq!(keys.newest(&[3]), Some(Offset(21)));
        assert_eq!(keys.newest(&[4]), Some(Offset(4)));
        assert_eq!(keys.newest(b"another"), None);
        assert_eq!(keys.len(), 14);
    }

    #[test]
    fn a_large_bound_costs_nothing_by_itself() {
        let keys = KeyMap::new(1 << 40);
        assert_eq!(keys.newest.capacity(), 0);
        assert!(KeyMap::new(0).keys_max > 0);
    }
}
