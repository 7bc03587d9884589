//! Tells work that runs without a log's lock whether the segments are still as it saw them.
//!
//! Invariant: every change other than an append or a removal at the front is announced before it
//! begins, and so is the end of the log.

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

    /// Whether both saw the same segments.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.count, &other.count) && self.seen == other.seen
    }
}
