//! The keys of the unfinished records of an ordered share-partition.
//!
//! Keys are hashes. A collision only orders two keys among each other. Nothing here is stored: a
//! new leader reads the keys again, from the start offset.

use crate::types::Offset;
use crate::types::mutant::Planted;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

#[derive(Debug)]
pub(super) struct Keys {
    /// Every unsettled record below this offset is in `by_offset`.
    scanned: Offset,
    by_offset: BTreeMap<Offset, Option<u64>>,
    by_key: BTreeSet<(u64, Offset)>,
    /// The records without an earlier one of their key.
    heads: BTreeSet<Offset>,
}

impl Keys {
    pub(super) fn new(start: Offset) -> Self {
        Self {
            scanned: start,
            by_offset: BTreeMap::new(),
            by_key: BTreeSet::new(),
            heads: BTreeSet::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_offset.len()
    }

    pub(super) fn scanned(&self) -> Offset {
        self.scanned
    }

    /// Notes that no unknown record lies below `offset`.
    pub(super) fn skip_to(&mut self, offset: Offset) {
        self.scanned = self.scanned.max(offset);
    }

    /// Adds the next record of the log.
    pub(super) fn push(&mut self, offset: Offset, key: Option<u64>) {
        assert!(offset >= self.scanned, "keys are read in log order");
        if key.and_then(|key| self.first_of(key)).is_none()
            || Planted::ShareKeyOrderIgnored.is_active()
        {
            self.heads.insert(offset);
        }
        self.by_key.extend(key.map(|key| (key, offset)));
        self.by_offset.insert(offset, key);
        self.scanned = offset.next();
    }

    /// Forgets settled records, which lets their successors go.
    pub(super) fn remove(&mut self, offsets: &Range<Offset>) {
        while let Some((&offset, &key)) = self.by_offset.range(offsets.clone()).next() {
            self.by_offset.remove(&offset);
            self.heads.remove(&offset);
            if let Some(key) = key {
                self.by_key.remove(&(key, offset));
                self.heads.extend(self.first_of(key));
            }
        }
    }

    /// `offsets` is not reversed.
    pub(super) fn heads(&self, offsets: Range<Offset>) -> impl Iterator<Item = Offset> {
        self.heads.range(offsets).copied()
    }

    fn first_of(&self, key: u64) -> Option<Offset> {
        let all = (key, Offset(i64::MIN))..=(key, Offset(i64::MAX));
        self.by_key.range(all).next().map(|(_, offset)| *offset)
    }
}
