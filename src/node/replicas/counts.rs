//! Counts of what happened to this node's partitions, for `/metrics`.

use std::sync::atomic::{AtomicU64, Ordering};

/// The counters of ISR changes, leaderships and compaction.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// ISRs that this node, as leader, made smaller.
    pub(crate) isr_shrinks: Count,
    /// ISRs that this node, as leader, made larger.
    pub(crate) isr_expands: Count,
    /// ISR changes that the controller refused.
    pub(crate) isr_refused: Count,
    /// Leaderships that began here.
    pub(crate) leaderships: Count,
    /// Rounds of compaction that came to their end.
    pub(crate) cleaner_rounds: Count,
    /// Rounds of compaction that failed.
    pub(crate) cleaner_failures: Count,
    /// Bytes that compaction read or wrote.
    pub(crate) cleaner_bytes: Count,
    /// Records that compaction removed.
    pub(crate) cleaner_records_removed: Count,
}

/// A counter that only grows.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add_one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
