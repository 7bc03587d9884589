//! A leader's part in restore points: the pause of compaction, and the snapshot that
//! repairs may read.

use purlin_base::env::sync::Mutex;
use purlin_base::types::point::Snapshot;
use purlin_base::types::{ClusterId, LeaderEpoch};
use std::sync::{Arc, Weak};

/// While this exists, no round of compaction begins, so no record after the restore point
/// replaces one before it. A partition has one pause at a time.
#[derive(Debug)]
pub struct CompactionPause {
    _alive: Arc<()>,
}

/// A partition's compaction pause and snapshot for restore points.
#[derive(Debug, Default)]
pub struct RestorePoint(Mutex<RestorePointState>);

#[derive(Debug, Default)]
struct RestorePointState {
    pause: Weak<()>,
    /// The snapshot that repairs may read, with the leader epoch in which it matched the log, and
    /// the cluster id under which it is stored.
    snapshot: Option<Box<(LeaderEpoch, ClusterId, Snapshot)>>,
}

impl RestorePoint {
    /// Offers a snapshot for repairs.
    pub fn set_snapshot(&self, epoch: LeaderEpoch, prefix: ClusterId, snapshot: Option<Snapshot>) {
        self.0.lock().snapshot = snapshot.map(|snapshot| Box::new((epoch, prefix, snapshot)));
    }

    pub(super) fn snapshot(&self) -> Option<(LeaderEpoch, ClusterId, Snapshot)> {
        self.0.lock().snapshot.as_deref().copied()
    }

    pub(super) fn pauses_compaction(&self) -> bool {
        self.0.lock().pause.strong_count() > 0
    }

    pub(super) fn pause_compaction(&self) -> CompactionPause {
        let alive = Arc::new(());
        self.0.lock().pause = Arc::downgrade(&alive);
        CompactionPause { _alive: alive }
    }
}
