//! Tells a node that wants to delete records whether the bucket has them yet. A *restore point* is
//! a state of the cluster that is saved in the bucket, and the answer is the end offsets of the
//! latest one. If that point ends before the records to be deleted, a new point is taken first.

use purlin_backup::tier::point::Point;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{Offset, PartitionIndex, TopicId};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The pause after a restore point that a deletion has requested. It limits the rate of such
/// points, because every point pauses commits and uploads every partition.
const POINT_PAUSE: Duration = Duration::from_secs(1);

/// Partitions, each with an offset that the point should reach.
pub(super) type RequiredOffsets = Vec<(TopicId, PartitionIndex, Offset)>;

/// The last point that this node knew to be in the bucket.
#[derive(Debug, Default)]
pub(super) struct StoredPoint {
    point: Mutex<Option<Point>>,
    /// The earliest time at which a deletion may cause the next point. The lock is held while a
    /// point is being taken, so that concurrent deletions share it.
    next_point_at: tokio::sync::Mutex<Option<Instant>>,
}

impl StoredPoint {
    pub(super) fn set(&self, point: &Point) {
        let mut stored = self.point.lock();
        if stored.as_ref().is_none_or(|stored| stored.id != point.id) {
            *stored = Some(point.clone());
        }
    }

    /// Forgets the point when this node stops writing the cluster's restore points. By the time the
    /// node writes them again, the cluster may use another prefix in the bucket, which lacks this
    /// point.
    pub(super) fn clear(&self) {
        *self.point.lock() = None;
    }

    /// Returns each partition's end offset in the stored point, or 0 if the point lacks it.
    fn ends(&self, required: &RequiredOffsets) -> Vec<Offset> {
        let stored = self.point.lock();
        let end = |topic, index| Some(stored.as_ref()?.saved(topic, index)?.cut.end);
        required.iter().map(|&(topic, index, _)| end(topic, index).unwrap_or_default()).collect()
    }

    /// Returns each partition's end offset in the point. If one is below its required offset, this
    /// awaits `take_point` first.
    pub(super) async fn extend_to(
        &self,
        required: &RequiredOffsets,
        take_point: impl Future<Output = bool>,
    ) -> Vec<Offset> {
        let falls_short =
            || self.ends(required).iter().zip(required).any(|(end, (.., required))| end < required);
        if falls_short() {
            let mut next_point_at = self.next_point_at.lock().await;
            if falls_short() {
                sleep_until(next_point_at.unwrap_or_else(Instant::now)).await;
                take_point.await;
                *next_point_at = Some(Instant::now() + POINT_PAUSE);
            }
        }
        self.ends(required)
    }
}
