//! The unfinished records of each key, in an ordered share-partition.
//!
//! Keys are hashes. A collision only orders two keys among each other.

use super::blocks::{Blocks, Entry};
use super::runs::Turn;
use crate::types::Offset;
use crate::types::mutant::Planted;
use std::num::NonZeroU64;

pub(crate) type KeyHash = NonZeroU64;

impl Entry for (KeyHash, Offset) {
    type Key = Self;
    type Summary = ();

    fn sort_key(&self) -> Self {
        *self
    }
}

#[derive(Debug, Default)]
pub(super) struct Keys(Blocks<(KeyHash, Offset)>);

impl Keys {
    /// Adds the next record of the log.
    pub(super) fn push(&mut self, key: KeyHash, offset: Offset) -> Turn {
        let is_first = self.first_of(key).is_none() || Planted::ShareKeyOrderIgnored.is_active();
        self.0.insert((key, offset));
        if is_first { Turn::Free } else { Turn::Behind }
    }

    /// Forgets a record, and returns the first that its key has left.
    pub(super) fn remove(&mut self, key: KeyHash, offset: Offset) -> Option<Offset> {
        self.0.remove((key, offset));
        self.first_of(key)
    }

    pub(super) fn has_later(&self, key: KeyHash, offset: Offset) -> bool {
        self.0.from((key, offset.next())).next().is_some_and(|it| it.0 == key)
    }

    fn first_of(&self, key: KeyHash) -> Option<Offset> {
        self.0.from((key, Offset::ZERO)).next().filter(|it| it.0 == key).map(|it| it.1)
    }
}
