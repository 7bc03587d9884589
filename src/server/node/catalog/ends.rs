//! Tells any node how far the stored restore point reaches. Needs `Feature::SavedDeletions`.

use super::super::running::Services;
use super::peers::{Call, call};
use crate::backup::tier::point::Point;
use crate::env::sync::Mutex;
use crate::types::{Offset, PartitionIndex, TopicId};
use std::sync::Arc;

/// Partitions, each with an offset that the point should reach.
pub(super) type Wanted = Vec<(TopicId, PartitionIndex, Offset)>;

/// The last point that this node knew to be in the bucket.
#[derive(Debug, Default)]
pub(super) struct StoredPoint(Mutex<Option<Point>>);

impl StoredPoint {
    pub(super) fn set(&self, point: &Point) {
        let mut stored = self.0.lock();
        if stored.as_ref().is_none_or(|it| it.id != point.id) {
            *stored = Some(point.clone());
        }
    }

    fn ends(&self, wanted: &Wanted) -> Vec<Offset> {
        let stored = self.0.lock();
        let end = |topic, index| Some(stored.as_ref()?.saved(topic, index)?.cut.end);
        wanted.iter().map(|&(topic, index, _)| end(topic, index).unwrap_or_default()).collect()
    }
}

/// Where each partition ends in the point. If one falls short, the keeper takes a point first.
pub(in crate::node) async fn saved_ends(
    services: &Arc<Services>,
    wanted: Wanted,
) -> Result<Vec<Offset>, String> {
    let keeper = services.metadata.image().bucket_keeper().ok_or("there is no controller")?;
    call(services, keeper, |reply| Call::SavedEnds(wanted, reply)).await
}

pub(super) async fn serve(services: &Services, wanted: &Wanted) -> Vec<Offset> {
    let stored = &services.catalog.stored;
    if stored.ends(wanted).iter().zip(wanted).any(|(end, (.., wanted))| end < wanted) {
        super::flush_here(services).await;
    }
    stored.ends(wanted)
}
