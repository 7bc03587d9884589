//! What a node knows of other copies of its cluster that need the same bucket.

use purlin_base::env::sync::Mutex;
use purlin_base::types::ClusterId;
use std::time::Duration;
use tokio::time::Instant;

/// The length of the notice, unless half of the grace period is shorter.
pub(crate) const NOTICE_MS_MAX: u64 = 240_000;

/// What this node knows of other copies that need the bucket.
#[derive(Debug, Default)]
pub(super) struct CompetingClusters(pub(crate) Mutex<DisputeState>);

#[derive(Debug, Default)]
pub(crate) struct DisputeState {
    pub(crate) notice_ends: Option<Instant>,
    pub(crate) is_disputed: bool,
    /// When the dispute was last looked for.
    pub(crate) read: Option<Instant>,
    /// The notice in the bucket, as this node last saw it.
    pub(crate) stated_ms: u64,
    /// The number in this history's dispute, as this node last wrote or saw it.
    pub(crate) own: Option<u64>,
}

impl CompetingClusters {
    /// Holds back deletions for at least `ms` from now, up to `NOTICE_MS_MAX`.
    pub(super) fn give_notice(&self, ms: u64) {
        let mut known = self.0.lock();
        let ends = Instant::now() + Duration::from_millis(ms.min(NOTICE_MS_MAX));
        known.notice_ends = known.notice_ends.max(Some(ends));
    }

    pub(crate) fn notice_left_ms(&self) -> u64 {
        let left = |ends: Instant| ends.saturating_duration_since(Instant::now()).as_millis();
        self.0.lock().notice_ends.map_or(0, left) as u64
    }

    pub(super) fn is_disputed(&self) -> bool {
        self.0.lock().is_disputed
    }

    /// Whether deletions have to wait, as far as is known without a request.
    pub(super) fn hold_deletions(&self) -> bool {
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
