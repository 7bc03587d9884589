//! Tracks the unfinished records of each key, in a share-partition that delivers the records of a
//! key one at a time and in order.
//!
//! Keys are represented by their hashes. If two keys collide, their records merely wait for each
//! other as if they had one key.
//!
//! A new leader must add all waiting records before it can deliver a later one, so adding has to be
//! fast. It costs a single probe of a hash table, and no search.

use super::blocks::{Blocks, Entry};
use super::runs::Readiness;
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use std::num::NonZeroU64;

pub(crate) type KeyHash = NonZeroU64;

/// How many records `Keys::unsorted` collects before they are inserted into `Keys::later`. They are
/// inserted in sorted order, so that each block of `later` is loaded into the CPU cache once for
/// many records.
const UNSORTED_MAX: usize = 65_536;

/// A table with so few slots does not shrink.
const SLOTS_MIN: usize = 32;

/// The slots in one page, the unit in which `KeySet` allocates its hash table.
const PAGE_SLOTS: usize = 1024;

type Page = Vec<Option<KeyHash>>;

impl Entry for (KeyHash, Offset) {
    type Key = Self;
    type Summary = ();

    fn sort_key(&self) -> Self {
        *self
    }
}

#[derive(Debug, Default)]
pub(super) struct Keys {
    /// The keys that have an unfinished record.
    present: KeySet,
    /// The records that wait behind the first record of their key, except those in `unsorted`.
    later: Blocks<(KeyHash, Offset)>,
    /// Records that were added recently, and are not yet inserted into `later`.
    unsorted: Vec<(KeyHash, Offset)>,
}

impl Keys {
    /// Reserves space for `keys` keys. [`Self::shrink`] gives unused space back.
    pub(super) fn with_capacity(keys: usize) -> Self {
        let mut this = Self::default();
        this.present.resize(keys);
        this
    }

    pub(super) fn shrink(&mut self) {
        self.present.shrink();
    }

    /// Reads the slots of keys that are about to be added, so that their cache misses overlap.
    pub(super) fn prefetch(&self, keys: impl Iterator<Item = KeyHash>) {
        let slots = keys.map(|key| self.present.first_slot(key));
        let loaded_slots =
            slots.filter_map(|at| self.present.pages.get(at / PAGE_SLOTS)?.get(at % PAGE_SLOTS));
        std::hint::black_box(loaded_slots.fold(0, |all, slot| all ^ slot.map_or(0, KeyHash::get)));
    }

    /// Adds the next record of the log. Returns `Free` if it is the only unfinished record of its
    /// key, and otherwise `Behind`.
    pub(super) fn push(&mut self, key: KeyHash, offset: Offset) -> Readiness {
        if self.present.insert(key) {
            return Readiness::Free;
        }
        self.unsorted.push((key, offset));
        if self.unsorted.len() >= UNSORTED_MAX {
            self.flush_unsorted();
        }
        if Mutant::ShareKeyOrderIgnored.is_active() { Readiness::Free } else { Readiness::Behind }
    }

    /// Forgets a record, which must have been added and not yet removed. If it was the first of its
    /// key, returns the next.
    pub(super) fn remove(&mut self, key: KeyHash, offset: Offset) -> Option<Offset> {
        self.flush_unsorted();
        if self.later.remove((key, offset)).is_some() {
            return None;
        }
        let next = self.after(key, offset);
        match next {
            Some(next) => drop(self.later.remove((key, next))),
            None => self.present.remove(key),
        }
        next
    }

    /// The record of `key` that follows its record at `offset`.
    pub(super) fn after(&mut self, key: KeyHash, offset: Offset) -> Option<Offset> {
        self.flush_unsorted();
        self.later
            .from((key, offset.next()))
            .next()
            .filter(|entry| entry.0 == key)
            .map(|entry| entry.1)
    }

    /// Moves the records in `unsorted` into `later`.
    fn flush_unsorted(&mut self) {
        self.unsorted.sort_unstable();
        for record in std::mem::take(&mut self.unsorted) {
            self.later.insert(record);
        }
    }
}

/// A hash set with linear probing. It takes 11 to 16 bytes a key while it grows, and at most 22
/// while it shrinks. A table whose size is a power of two would take more memory than the node's
/// budget assumes for each waiting record.
#[derive(Debug, Default)]
struct KeySet {
    /// The slots, in pages that are allocated on use.
    pages: Vec<Page>,
    /// Pages that a resize has emptied. The resize reuses them for the new table, because the
    /// allocator would keep freed pages in memory.
    spare: Vec<Page>,
    /// The number of slots, of which at least a quarter are free.
    slots: usize,
    len: usize,
}

impl KeySet {
    /// Returns whether the key is new.
    fn insert(&mut self, key: KeyHash) -> bool {
        if 4 * (self.len + 1) > 3 * self.slots {
            self.resize(self.len);
        }
        let is_new = self.put(key);
        self.len += usize::from(is_new);
        is_new
    }

    fn remove(&mut self, key: KeyHash) {
        let mut at = self.find_slot(key);
        assert!(self.slot_mut(at).take().is_some(), "a record is removed from its key once");
        self.len -= 1;
        // Reinsert the keys that follow, because their probes may have passed this slot.
        loop {
            at = self.next_slot(at);
            let Some(other) = self.slot_mut(at).take() else { break };
            self.put(other);
        }
        self.shrink();
    }

    fn shrink(&mut self) {
        if self.slots > SLOTS_MIN && 8 * self.len < 3 * self.slots {
            self.resize(self.len);
        }
    }

    /// Rebuilds the table with room for `keys` keys. Keys keep their order among the slots, so the
    /// old pages empty as the new ones fill, and can be reused.
    fn resize(&mut self, keys: usize) {
        self.slots = SLOTS_MIN.max(2 * keys);
        let pages = vec![Vec::new(); self.slots.div_ceil(PAGE_SLOTS)];
        for mut page in std::mem::replace(&mut self.pages, pages) {
            for key in page.drain(..).flatten() {
                self.put(key);
            }
            self.spare.push(page);
        }
        self.spare = Vec::new();
    }

    /// Stores the key without growing the table or updating `len`. Returns whether it is new.
    fn put(&mut self, key: KeyHash) -> bool {
        let at = self.find_slot(key);
        self.slot_mut(at).replace(key).is_none()
    }

    fn slot_mut(&mut self, at: usize) -> &mut Option<KeyHash> {
        let page = &mut self.pages[at / PAGE_SLOTS];
        let within = at % PAGE_SLOTS;
        if page.is_empty() {
            let slots = PAGE_SLOTS.min(self.slots - (at - within));
            *page = self.spare.pop().filter(|spare| spare.capacity() == slots).unwrap_or_default();
            page.resize(slots, None);
        }
        &mut page[within]
    }

    /// The slot at which a search for the key begins.
    fn first_slot(&self, key: KeyHash) -> usize {
        let mixed_hash = key.get().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((u128::from(mixed_hash) * self.slots as u128) >> 64) as usize
    }

    /// The slot that has the key, or else the free one for it.
    fn find_slot(&mut self, key: KeyHash) -> usize {
        let mut at = self.first_slot(key);
        while self.slot_mut(at).is_some_and(|other| other != key) {
            at = self.next_slot(at);
        }
        at
    }

    fn next_slot(&self, at: usize) -> usize {
        if at + 1 == self.slots { 0 } else { at + 1 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn space_for_keys_that_never_came_is_given_back() {
        let mut keys = Keys::with_capacity(100_000);
        let few = || (1..=100).filter_map(KeyHash::new);
        keys.prefetch(few());
        assert!(few().all(|key| keys.push(key, Offset(0)) == Readiness::Free));
        keys.shrink();
        assert_eq!(keys.present.slots, 200);
        assert!(few().all(|key| keys.push(key, Offset(1)) == Readiness::Behind));
    }

    #[test]
    fn it_matches_a_b_tree_while_it_grows_and_shrinks() {
        let mut keys = Keys::default();
        let mut model = BTreeSet::new();
        let of = |model: &BTreeSet<(KeyHash, Offset)>, key, from| {
            model.range((key, from)..).next().filter(|entry| entry.0 == key).map(|entry| entry.1)
        };
        let mut records = Vec::new();
        let mut chance = 1_u64;
        let mut below = |bound: usize| {
            chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (chance >> 33) as usize % bound
        };
        for step in 0..320_000 {
            if step < 100_000 || (step < 200_000 && step % 2 == 0) {
                let key = KeyHash::new((below(20_000) as u64 + 1).pow(4)).unwrap();
                let is_first = of(&model, key, Offset::ZERO).is_none();
                assert_eq!(keys.push(key, Offset(step)) == Readiness::Free, is_first);
                model.insert((key, Offset(step)));
                records.push((key, Offset(step)));
            } else if !records.is_empty() {
                let (key, offset) = records.swap_remove(below(records.len()));
                let next = of(&model, key, offset.next());
                assert_eq!(keys.after(key, offset), next);
                let is_first = of(&model, key, Offset::ZERO) == Some(offset);
                assert_eq!(keys.remove(key, offset), next.filter(|_| is_first));
                model.remove(&(key, offset));
            }
            let KeySet { pages, len, .. } = &keys.present;
            assert!(
                8 * pages.iter().map(Vec::capacity).sum::<usize>() <= (22 * len).max(8 * SLOTS_MIN)
            );
        }
        assert_eq!(keys.present.len, 0);
    }
}
