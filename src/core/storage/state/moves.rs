//! Tells work that runs without a log's lock whether the segments are still as it saw them.
//!
//! Invariant: a *move*, which truncates, overwrites or replaces stored batches, is announced before
//! it begins. Dropping the log counts as one. Appends and removals at the front do not.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts one log's truncations, repairs and replaced segments.
#[derive(Debug, Default)]
pub(crate) struct Moves(Arc<AtomicU64>);

/// The count at one moment.
#[derive(Debug, Clone)]
pub(crate) struct MoveWatch {
    count: Arc<AtomicU64>,
    seen: u64,
}

impl Moves {
    pub(crate) fn announce(&self) {
        self.0.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn watch(&self) -> MoveWatch {
        MoveWatch { count: Arc::clone(&self.0), seen: self.0.load(Ordering::Acquire) }
    }
}

impl MoveWatch {
    pub(crate) fn has_moved(&self) -> bool {
        self.count.load(Ordering::Acquire) != self.seen
    }

    pub(crate) fn seen(&self) -> u64 {
        self.seen
    }

    /// Whether both watches are of the same log, with no move between them.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.count, &other.count) && self.seen == other.seen
    }
}
