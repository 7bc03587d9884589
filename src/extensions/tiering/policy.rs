//! Decides when a leader uploads and which blocks expire. It does no I/O.
//!
//! Tiered storage uploads records as *objects*, which consist of *blocks*, the unit of expiry. A
//! *restore point* is a state of the cluster that is saved in the bucket. One node, the *keeper*,
//! periodically asks the leaders to upload their records for a new restore point.

use crate::limits::{BLOCK_BYTES, OBJECT_BYTES};
use purlin_base::env::clock::Clock;
use purlin_base::types::pauses::PartitionPauses;
use purlin_base::types::tier::Retention;
use purlin_base::types::{Offset, TimestampMs};
use purlin_remote::Entry;
use purlin_replication::partition::LocalLog;
use std::ops::Range;

/// One round of uploads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Upload {
    pub(super) offsets: Range<Offset>,
    /// An upper bound on the size of the records at those offsets.
    pub(super) bytes: u64,
    /// A remainder below this size is not uploaded, and waits for more records.
    pub(super) remainder_bytes_min: u64,
    pub(super) block_bytes: u64,
}

impl Upload {
    /// An upload of all of `offsets`, which leaves no remainder for later.
    pub(super) fn whole(offsets: Range<Offset>, bytes: u64, local: &LocalLog) -> Self {
        // Retention deletes whole blocks, and should be no coarser than with segments.
        let block_bytes = BLOCK_BYTES.min(local.segment_bytes).max(1);
        Self { offsets, bytes, remainder_bytes_min: 0, block_bytes }
    }
}

/// Returns the leader's own upload interval in a cluster with restore points. Each point already
/// makes the leader upload, once per `interval_ms`. The result is longer, so that the leader
/// uploads by itself only if a point is overdue.
pub(super) fn interval_with_restore_points(interval_ms: u64) -> u64 {
    /// The keeper checks every 5 s whether a point is due, or more often with a shorter interval.
    const POINT_DELAY_MS_MAX: u64 = 10_000;
    let delay_ms = interval_ms.saturating_mul(2).min(POINT_DELAY_MS_MAX);
    interval_ms.saturating_add(interval_ms / 4 + delay_ms)
}

/// Decides when a partition uploads. Records are due as soon as they fill an object, or else once
/// they have waited for the upload interval.
#[derive(Debug)]
pub(super) struct Schedule {
    /// Since when records have been waiting.
    waiting_since_ms: Option<i64>,
    /// The time that was left, at the last call of `due`, until the waiting records are due.
    wait_ms: Option<u64>,
}

impl Default for Schedule {
    /// Treats waiting records as overdue, because a new leader cannot tell their age.
    fn default() -> Self {
        Self { waiting_since_ms: Some(i64::MIN), wait_ms: None }
    }
}

impl Schedule {
    /// Returns the upload that should start now, if any. The bucket has the records below
    /// `uploaded`.
    pub(super) fn due(
        &mut self,
        local: &LocalLog,
        uploaded: Offset,
        interval_ms: u64,
        now_ms: i64,
    ) -> Option<Upload> {
        let offsets = uploaded.max(local.start)..local.copy_upto;
        if offsets.is_empty() {
            self.wait_ms = None;
            if local.pending_bytes == 0 {
                self.waiting_since_ms = None;
            }
            return None;
        }
        let waited_ms = now_ms.abs_diff(*self.waiting_since_ms.get_or_insert(now_ms));
        self.wait_ms = interval_ms.checked_sub(waited_ms);
        // Records that local retention wants to delete (below `evict_upto`) are uploaded at once.
        let is_urgent = waited_ms >= interval_ms || local.evict_upto > offsets.start;
        let remainder_bytes_min = if is_urgent { 0 } else { OBJECT_BYTES.min(local.segment_bytes) };

        let bytes = local.pending_bytes;
        (bytes >= remainder_bytes_min)
            .then_some(Upload { remainder_bytes_min, ..Upload::whole(offsets, bytes, local) })
    }

    /// Notes that all records of the last [`Upload`] are in the bucket.
    pub(super) fn caught_up(&mut self) {
        self.waiting_since_ms = None;
    }

    /// The time from the last call of `due` until the records that were waiting then are due.
    pub(super) fn wait_ms(&self) -> Option<u64> {
        self.wait_ms
    }
}

/// Retention over a partition's local and remote records together.
#[derive(Debug, Clone)]
pub(super) struct ExpiryPolicy {
    pub(super) log_start: Offset,
    /// The topic's retention limits, by time and by size.
    pub(super) limit: Retention,
    /// The pauses of retention, which postpone the time from which a record's age counts.
    pub(super) pauses: PartitionPauses,
    /// Retention must keep the records from this offset on. Either they are dead letters that a
    /// share group still needs, or the topic is mirrored and the source cluster still has those
    /// records.
    pub(super) held_from: Offset,
    /// The time, or `None` while this node's clock disagrees with the others.
    pub(super) now: Option<TimestampMs>,
    /// The local bytes that are not uploaded. Uploaded bytes count only once, as remote.
    pub(super) pending_bytes: u64,
}

impl ExpiryPolicy {
    /// Whether `first`, the oldest block of a partition with `remote_bytes` in the bucket, has
    /// expired.
    pub(super) fn has_expired_block(&self, first: &Entry, remote_bytes: u64) -> bool {
        let aged_from = self.pauses.aged_from(first.start.max(self.log_start), first.newest);
        let age_ms = self.now.map(|now| now.since(aged_from).0);
        let is_old = self.limit.ms >= 0 && age_ms.is_some_and(|age| age > self.limit.ms);
        let rest = (remote_bytes + self.pending_bytes).saturating_sub(first.bytes);
        let is_surplus = u64::try_from(self.limit.bytes).is_ok_and(|bytes| rest >= bytes);
        first.end <= self.log_start || ((is_old || is_surplus) && first.end <= self.held_from)
    }
}

/// How long deleted records stay in the bucket.
#[derive(Debug, Clone, Copy)]
pub(super) struct GracePeriod {
    pub(super) ms: u64,
    /// The time, or `None` while this node's clock disagrees with the others.
    now: Option<TimestampMs>,
}

impl GracePeriod {
    pub(super) fn new(ms: u64, clock: &dyn Clock) -> Self {
        Self { ms, now: clock.expiry_time(clock.now()) }
    }

    pub(super) fn is_over(self, since: TimestampMs) -> bool {
        self.ms == 0
            || self.now.is_some_and(|now| now.0 >= since.0.saturating_add_unsigned(self.ms))
    }
}
