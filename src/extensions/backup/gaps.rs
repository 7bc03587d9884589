//! Decides whether compaction has made a backup's copy of a partition inconsistent while the log
//! was being read.
//!
//! Compaction leaves gaps in the offsets, and a gap can make the copy wrong in two ways:
//! - The record that superseded a removed one may lie beyond the copy's end, so that the copy has
//!   neither. The copier therefore reads on to a high watermark from after it met its last gap.
//! - The gap may have held the tombstone or abort marker of a record that is saved already, so that
//!   a restore would bring that record back. [`Gaps`] decides whether this can be ruled out.

use purlin_base::types::Offset;

/// A summary of the offset gaps that the copier met after it had already saved batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gaps {
    /// Where the first fetch with a gap began.
    pub(super) first: Offset,
    /// Where the last fetch with a gap began.
    pub(super) last: Offset,
    /// The number of records that were saved before `last`.
    pub(super) records_before_last: u64,
    /// The time between the last moment at which the saved batches were known to be consistent (the
    /// saved partition's `read_ms`) and the last gap.
    pub(super) age_ms: i64,
    /// Where the batches that were saved before the gaps came from.
    pub(super) origin: BatchOrigin,
}

/// Where the batches before a gap came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchOrigin {
    /// They are from an earlier, completed backup. Every tombstone and marker that this backup
    /// lacks was written after the backup was taken.
    EarlierCopy,
    /// They are from the same leader that served the gap. A replica removes a record before it
    /// removes the record's tombstone.
    SameLeader,
    /// They are from an earlier leader, which may have compacted less.
    OtherLeader,
}

impl Gaps {
    /// Adds the gaps of a later fetch.
    pub(super) fn and(self, later: Self) -> Self {
        let origin =
            if self.origin == BatchOrigin::OtherLeader { self.origin } else { later.origin };
        Self { first: self.first, origin, ..later }
    }

    /// Whether the gaps held no tombstone or marker of a saved record. `horizon` is the offset
    /// below which compaction may have removed tombstones and markers, as read after the last gap,
    /// if the cluster reports one.
    pub(super) fn are_harmless(&self, delete_retention_ms: i64, horizon: Option<Offset>) -> bool {
        let is_above_horizon = horizon.map(|horizon| horizon <= self.first);
        match self.origin {
            // Both tests are needed. The horizon does not cover tombstones that were removed before
            // an upgrade, and the age test does not notice tombstones that a wrong clock made
            // expire early.
            BatchOrigin::EarlierCopy => {
                self.age_ms < delete_retention_ms && is_above_horizon != Some(false)
            }
            // Only half of `delete.retention.ms` is relied on. That retention counts from the start
            // of a compaction round, so the other half allows for the duration of that round.
            BatchOrigin::SameLeader => {
                self.age_ms < delete_retention_ms / 2 || is_above_horizon == Some(true)
            }
            BatchOrigin::OtherLeader => is_above_horizon == Some(true),
        }
    }
}
