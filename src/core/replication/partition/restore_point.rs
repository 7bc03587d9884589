//! A leader's part in restore points: the pause of compaction, and the snapshot that repairs may
//! read.
//!
//! A restore point is a set of offsets to which topics can later be restored. A partition's
//! snapshot is the copy of its records in object storage. A repair of corrupt local records can
//! read them from there.

use purlin_base::env::sync::Mutex;
use purlin_base::types::point::Snapshot;
use purlin_base::types::{ClusterId, LeaderEpoch};
use std::sync::{Arc, Weak};

/// While this guard exists, no round of compaction begins. Compaction could otherwise remove a
/// record that the restore point includes, because the same key was written again after that point.
/// A partition has one pause at a time.
#[derive(Debug)]
pub struct CompactionPause {
    /// The pause lasts until this is dropped.
    _alive: Arc<()>,
}

/// A partition's compaction pause and snapshot for restore points.
#[derive(Debug, Default)]
pub struct RestorePoint(Mutex<RestorePointState>);

#[derive(Debug, Default)]
struct RestorePointState {
    /// Refers to the latest `CompactionPause`. Compaction is paused while that still exists.
    pause: Weak<()>,
    /// The snapshot that repairs may read, with the leader epoch in which it matched the log, and
    /// the cluster id under which it is stored.
    snapshot: Option<Box<(LeaderEpoch, ClusterId, Snapshot)>>,
}

impl RestorePoint {
    /// Sets or clears the snapshot that repairs may read. It matched the log in `epoch`, and is
    /// stored under the cluster id `prefix`.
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
