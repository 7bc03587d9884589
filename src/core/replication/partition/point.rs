//! A leader's part in restore points: the offsets that it contributes, and the snapshot that
//! repairs may read.

use super::{Error, Partition};
use purlin_base::env::sync::Mutex;
use purlin_base::types::point::{OffsetSnapshot, Snapshot};
use purlin_base::types::{ClusterId, LeaderEpoch};
use std::sync::{Arc, Weak};

/// While a hold exists, no round of compaction begins, so no record after the restore point
/// replaces one before it. A partition has one hold at a time.
#[derive(Debug)]
pub struct Hold {
    _alive: Arc<()>,
}

#[derive(Debug, Default)]
pub struct Point(Mutex<PointState>);

#[derive(Debug, Default)]
struct PointState {
    hold: Weak<()>,
    /// The snapshot that repairs may read, with the leader epoch in which it matched the log, and
    /// the cluster id under which it is stored.
    snapshot: Option<Box<(LeaderEpoch, ClusterId, Snapshot)>>,
}

impl Partition {
    /// The leader's current offsets, for a restore point. With `holds`, it also pauses compaction.
    pub fn cut(
        &self,
        epoch: LeaderEpoch,
        holds: bool,
    ) -> Result<(OffsetSnapshot, Option<Hold>), Error> {
        let inner = self.lock();
        let log = inner.led_log(epoch)?;
        if !inner.replica.knows_high_watermark() {
            return Err(Error::OffsetNotAvailable);
        }
        let start = inner.log_start(log);
        let end = inner.replica.high_watermark();
        let cut = OffsetSnapshot { start, stable: log.last_stable_offset(end), end };
        // The hold is set under the log's lock, so a round that misses it has read an earlier
        // stable offset.
        let hold = holds.then(|| {
            let alive = Arc::new(());
            self.point.0.lock().hold = Arc::downgrade(&alive);
            Hold { _alive: alive }
        });
        Ok((cut, hold))
    }
}

impl Point {
    /// Offers a snapshot for repairs.
    pub fn set_snapshot(&self, epoch: LeaderEpoch, prefix: ClusterId, snapshot: Option<Snapshot>) {
        self.0.lock().snapshot = snapshot.map(|snapshot| Box::new((epoch, prefix, snapshot)));
    }

    pub(super) fn snapshot(&self) -> Option<(LeaderEpoch, ClusterId, Snapshot)> {
        self.0.lock().snapshot.as_deref().copied()
    }

    pub(super) fn is_held(&self) -> bool {
        self.0.lock().hold.strong_count() > 0
    }
}
