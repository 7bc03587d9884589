//! Reports to any node how far the stored restore point reaches.

use super::CatalogService;
use super::peers::{Call, call};
use purlin_backup::tier::point::Point;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{Offset, PartitionIndex, TopicId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The pause after a point that a deletion has caused, since every point pauses commits and uploads
/// every partition.
const REST: Duration = Duration::from_secs(1);

/// Partitions, each with an offset that the point should reach.
pub(super) type Wanted = Vec<(TopicId, PartitionIndex, Offset)>;

/// The last point that this node knew to be in the bucket.
#[derive(Debug, Default)]
pub(super) struct StoredPoint {
    point: Mutex<Option<Point>>,
    /// The earliest time for the next point that a deletion causes. The lock is held while that is
    /// taken, so that concurrent deletions share a point.
    rests_until: tokio::sync::Mutex<Option<Instant>>,
}

impl StoredPoint {
    pub(super) fn set(&self, point: &Point) {
        let mut stored = self.point.lock();
        if stored.as_ref().is_none_or(|stored| stored.id != point.id) {
            *stored = Some(point.clone());
        }
    }

    /// Forgets the point, because this node's next term as keeper may be under another prefix.
    pub(super) fn clear(&self) {
        *self.point.lock() = None;
    }

    fn ends(&self, wanted: &Wanted) -> Vec<Offset> {
        let stored = self.point.lock();
        let end = |topic, index| Some(stored.as_ref()?.saved(topic, index)?.cut.end);
        wanted.iter().map(|&(topic, index, _)| end(topic, index).unwrap_or_default()).collect()
    }
}

/// Where each partition ends in the point. If one falls short, the keeper takes a point first.
pub(crate) async fn saved_ends(
    service: &Arc<CatalogService>,
    wanted: Wanted,
) -> Result<Vec<Offset>, String> {
    let keeper = service.metadata.image().bucket_keeper().ok_or("there is no controller")?;
    call(service, keeper, |reply| Call::SavedEnds(wanted, reply)).await
}

pub(super) async fn serve(service: &CatalogService, wanted: &Wanted) -> Vec<Offset> {
    let stored = &service.shared.stored;
    let falls_short =
        || stored.ends(wanted).iter().zip(wanted).any(|(end, (.., wanted))| end < wanted);
    if falls_short() {
        let mut rests_until = stored.rests_until.lock().await;
        if falls_short() {
            sleep_until(rests_until.unwrap_or_else(Instant::now)).await;
            super::flush_here(service).await;
            *rests_until = Some(Instant::now() + REST);
        }
    }
    stored.ends(wanted)
}
