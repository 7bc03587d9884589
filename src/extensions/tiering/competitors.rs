//! What a node knows of other copies of its cluster that need the same bucket, such as a clone that
//! was started from copied disks. If a copy finds that another copy has taken the bucket over, it
//! writes a *dispute* to the bucket. The dispute is an object that stops the other copy from
//! deleting data.

use purlin_base::env::sync::Mutex;
use purlin_base::types::ClusterId;
use std::time::Duration;
use tokio::time::Instant;

/// The longest *notice*, which is the time for which a starting node delays deletions, so that
/// another copy of the cluster can object. The notice is at most half of the grace period for which
/// a deleted topic's objects are kept.
pub(crate) const NOTICE_MS_MAX: u64 = 240_000;

/// What this node knows of other copies that need the bucket.
#[derive(Debug, Default)]
pub(super) struct CompetingClusters(pub(crate) Mutex<DisputeState>);

#[derive(Debug, Default)]
pub(crate) struct DisputeState {
    /// Until when this node delays deletions.
    pub(crate) notice_ends_at: Option<Instant>,
    /// Whether the bucket had another copy's dispute when this node last read it.
    pub(crate) is_disputed: bool,
    /// When this node last read the bucket's dispute object.
    pub(crate) read_at: Option<Instant>,
    /// The duration in the bucket's `notice` object, as this node last read or wrote it.
    pub(crate) stored_notice_ms: u64,
    /// The random number by which this cluster recognises its own dispute, as this node last wrote
    /// or saw it.
    pub(crate) dispute_number: Option<u64>,
}

impl CompetingClusters {
    /// Holds back deletions for at least `ms` from now, up to `NOTICE_MS_MAX`.
    pub(super) fn delay_deletions(&self, ms: u64) {
        let mut dispute_state = self.0.lock();
        let ends = Instant::now() + Duration::from_millis(ms.min(NOTICE_MS_MAX));
        dispute_state.notice_ends_at = dispute_state.notice_ends_at.max(Some(ends));
    }

    pub(crate) fn notice_left_ms(&self) -> u64 {
        let left = |ends: Instant| ends.saturating_duration_since(Instant::now()).as_millis();
        self.0.lock().notice_ends_at.map_or(0, left) as u64
    }

    pub(super) fn is_disputed(&self) -> bool {
        self.0.lock().is_disputed
    }

    /// Whether deletions have to wait, as far as is known without a request.
    pub(super) fn blocks_deletions(&self) -> bool {
        self.is_disputed() || self.notice_left_ms() > 0
    }

    /// Resets the state when the cluster moves to a new prefix, which no other copy uses.
    pub(super) fn forget(&self) {
        *self.0.lock() = DisputeState::default();
    }
}

/// The name of the object in which another copy of the cluster disputes the bucket.
pub(super) fn dispute_name(prefix: ClusterId) -> String {
    format!("{prefix}/dispute")
}
