//! What a node remembers of the restore point that is being taken, and of its latest snapshots.
//!
//! A *restore point* (or *point*) is a state of the cluster that is saved in the bucket. To take
//! one, a coordinating node polls the leaders' offsets, and then has them upload the records. A
//! partition without tiered storage is saved as a *snapshot*, an uploaded copy of its records.

use super::jobs::{Jobs, Outcome};
use crate::limits::{FLUSH_MS_MAX, POINT_ABANDONED_MS};
use purlin_base::env::sync::Mutex;
use purlin_base::types::point::{Saved, Snapshot};
use purlin_base::types::{LeaderEpoch, NodeId, PartitionIndex, TopicId};
use purlin_metadata::Image;
use purlin_replication::partition::CompactionPause;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Identifies a partition in one leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LedPartition {
    pub topic: TopicId,
    pub index: PartitionIndex,
    pub epoch: LeaderEpoch,
}

/// The restore point that is being taken, and this node's latest snapshots.
#[derive(Debug, Default)]
pub struct RestorePoints {
    /// The restore point that is being taken, if there is one.
    pub(crate) current: Mutex<Option<CurrentPoint>>,
    /// The upload tasks of restore points, one for each topic.
    pub(crate) jobs: Jobs,
    /// The latest snapshot of each partition that this node leads.
    pub(crate) snapshots: Mutex<BTreeMap<LedPartition, CheckedSnapshot>>,
    /// How many points were requested on this node.
    requested: watch::Sender<u64>,
    /// How many of those requests have been served, and whether the last point succeeded.
    served: watch::Sender<(u64, bool)>,
}

/// This node's part in the restore point that is being taken.
#[derive(Debug)]
pub(crate) struct CurrentPoint {
    pub(crate) id: u64,
    /// When the coordinating node last asked this node about the point.
    pub(crate) requested_at: Instant,
    /// The pauses that keep the cleaner from compacting the polled offsets. `None` once the uploads
    /// have begun.
    pub(crate) holds: Option<BTreeMap<LedPartition, CompactionPause>>,
}

/// A partition's latest snapshot, and the result of its last check.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CheckedSnapshot {
    /// The partition's entry in the restore point, which names the snapshot.
    pub(crate) saved: Saved,
    /// When the snapshot's objects were last known to exist in the bucket.
    pub(crate) checked: Instant,
    pub(crate) is_corrupt: bool,
}

impl RestorePoints {
    /// Parses the topic's name out of an error of [`Self::poll_offsets`] or [`Self::save`]. Their
    /// RPCs carry only the error's text, and cannot gain a field because released versions use
    /// them.
    pub fn topic_at_fault(error: &str) -> Option<&str> {
        let (topic, index) = error.split_once(": ")?.0.rsplit_once('-')?;
        index.parse::<u32>().is_ok().then_some(topic)
    }

    /// Has the cluster take a restore point. Returns whether that succeeded in time.
    pub async fn request_and_wait(&self) -> bool {
        self.requested.send_modify(|count| *count += 1);
        let request_count = *self.requested.borrow();
        let mut served = self.served.subscribe();
        let ended = served.wait_for(|(count, _)| *count >= request_count);
        matches!(
            timeout(Duration::from_millis(FLUSH_MS_MAX), ended).await,
            Ok(Ok(outcome)) if outcome.1
        )
    }

    /// Waits for a call of [`Self::request_and_wait`], and serves all calls so far with `take`.
    pub async fn serve_requests(&self, take: impl Future<Output = bool>) {
        let (served, _) = *self.served.borrow();
        drop(self.requested.subscribe().wait_for(|count| *count > served).await);
        let request_count = *self.requested.borrow();
        let is_taken = take.await;
        self.served.send_replace((request_count, is_taken));
    }

    /// Forgets the current point if its coordinator has stopped asking for it, and the snapshots of
    /// partitions that this node no longer leads in the same epoch.
    pub(super) fn maintain(&self, image: &Image, node: NodeId) {
        self.end_if(|current| {
            current.requested_at.elapsed() > Duration::from_millis(POINT_ABANDONED_MS)
        });
        self.snapshots.lock().retain(|led_partition, _| {
            let topic =
                image.topic_by_id(led_partition.topic).filter(|topic| image.has_snapshots(topic));
            topic.and_then(|topic| topic.partition(led_partition.index)).is_some_and(|state| {
                (state.leader, state.leader_epoch) == (Some(node), led_partition.epoch)
            })
        });
    }

    pub(super) fn snapshot(&self, led_partition: LedPartition) -> Option<Snapshot> {
        self.snapshots.lock().get(&led_partition)?.saved.snapshot
    }

    /// Makes the next point take a new snapshot.
    pub(super) fn note_corruption(&self, led_partition: LedPartition) {
        self.snapshots
            .lock()
            .entry(led_partition)
            .and_modify(|snapshot| snapshot.is_corrupt = true);
    }

    /// Returns the partition's latest snapshot, unless it is corrupt, or its objects were last
    /// checked at least `interval_ms` ago.
    pub(crate) fn checked(
        &self,
        led_partition: LedPartition,
        interval_ms: u64,
    ) -> Option<CheckedSnapshot> {
        let known = self.snapshots.lock().get(&led_partition).copied();
        known.filter(|snapshot| {
            !snapshot.is_corrupt && snapshot.checked.elapsed() < Duration::from_millis(interval_ms)
        })
    }

    /// Forgets the restore point with the id `point`, if it is the current one.
    pub fn abandon(&self, point: u64) {
        self.end_if(|current| current.id == point);
    }

    /// Forgets the current point if `is_over` says so, and drops the upload tasks that are no
    /// longer needed.
    fn end_if(&self, is_over: impl FnOnce(&mut CurrentPoint) -> bool) {
        let mut current = self.current.lock();
        current.take_if(is_over);
        self.jobs.retain(current.as_ref().map(|current| current.id));
    }

    /// The topics whose uploads for this point have begun, and not ended.
    pub fn uploading(&self, point: u64) -> Vec<TopicId> {
        self.jobs.running(point)
    }

    /// Returns the outcome of a topic's uploads for `point`, or `None` while they still run. The
    /// call also keeps those uploads running after the point has ended.
    pub fn follow(&self, point: u64, topic: TopicId) -> Option<Outcome> {
        self.jobs.follow(point, topic)
    }
}
