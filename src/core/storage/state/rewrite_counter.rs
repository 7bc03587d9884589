//! Tells work that runs without a log's lock whether the segments are still as it saw them.
//!
//! Invariant: a *rewrite*, which truncates, overwrites or replaces stored batches, is counted
//! before it begins. Dropping the log counts as one. Appends and removals at the front do not.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts one log's truncations, repairs and replaced segments.
#[derive(Debug, Default)]
pub(crate) struct RewriteCounter(Arc<AtomicU64>);

/// A snapshot of the counter, which detects later rewrites.
#[derive(Debug, Clone)]
pub(crate) struct RewriteWatch {
    /// The log's live counter.
    count: Arc<AtomicU64>,
    /// The counter's value when this watch was made.
    seen: u64,
}

impl RewriteCounter {
    /// Counts a rewrite. The borrow is exclusive, so that a view that only watches cannot do so.
    pub(crate) fn increment(&mut self) {
        self.0.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn watch(&self) -> RewriteWatch {
        RewriteWatch { count: Arc::clone(&self.0), seen: self.0.load(Ordering::Acquire) }
    }
}

impl RewriteWatch {
    pub(crate) fn has_changed(&self) -> bool {
        self.count.load(Ordering::Acquire) != self.seen
    }

    pub(crate) fn seen(&self) -> u64 {
        self.seen
    }

    /// Whether both watches are of the same log, with no rewrite between them.
    pub(crate) fn is_same_version(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.count, &other.count) && self.seen == other.seen
    }
}
