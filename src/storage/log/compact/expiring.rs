//! When the tombstones and markers that compaction has kept become removable.

use crate::limits::storage::EXPIRY_TIMES_MAX;
use crate::types::{Offset, TimestampMs};
use std::collections::BTreeMap;

/// For each delete horizon (KIP-534), the offset after the last batch that carries it.
#[derive(Debug, Default)]
pub(in crate::log) struct Expiring(BTreeMap<TimestampMs, Offset>);

impl Expiring {
    pub(super) fn note(&mut self, at: TimestampMs, upto: Offset) {
        let known = self.0.entry(at).or_insert(upto);
        *known = upto.max(*known);
        if self.0.len() > EXPIRY_TIMES_MAX {
            // Each round finds the later ones again.
            self.0.pop_last();
        }
    }

    /// The offset after the last batch whose delete horizon has passed.
    pub(super) fn due(&self, now: TimestampMs) -> Option<Offset> {
        self.0.range(..=now).map(|(_, upto)| *upto).max()
    }
}
