//! Keeps a dead letter in its topic until the original record is stored as finished (decision 070).
//! A *dead letter* is the copy, in a dead-letter topic, of a record that a share group has given up
//! on.
//!
//! Until then, the writer of the letter may search the topic for it, to avoid writing it twice.
//! Each writer keeps a *mark*, the offset at which that search starts, in the *store* (the share
//! coordinator). A *hold* protects the records at and above the lowest mark against deletion and
//! compaction.
//!
//! A replica notes its high watermark, and then asks every shard of the store for its marks. A
//! writer stores its mark before it writes a letter, so the response has the mark of every writer
//! that may still search for a letter below that watermark. Such a letter is *settled* (free to be
//! deleted) unless a mark is still at or below its offset. A settled letter stays settled, which
//! makes a late response of the store as safe as a fresh one.

use super::{Delivery, Error};
use crate::limits::delivery::RETRY_MS;
use purlin_base::types::{NodeId, Offset, PartitionId};
use purlin_coordinator::SHARE_STATE_TOPIC;
use purlin_metadata::Image;
use purlin_metadata::state::bounds::AdvanceBounds;
use purlin_metadata::state::configs::StaticConfigs;
use purlin_metadata::state::configs::share::dead_letter_flag;
use purlin_replication::partition::Partition;
use purlin_settings::broker::DEAD_LETTER_PREFIX;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How often a node finds out which dead letters may be deleted.
const HOLDS_MS: u64 = 5_000;
/// How long the node waits for the store, or for the current metadata.
const HOLDS_CALL_MS: u64 = 4_000;

/// The topics that may have dead letters. No other topic's deletions depend on the store.
pub struct DeadLetterTopics<'a> {
    image: &'a Image,
    /// The configured name prefix of dead-letter topics. It also matches a topic whose dead-letter
    /// config flag was removed. It is `None` until a share group has existed.
    prefix: Option<String>,
}

impl<'a> DeadLetterTopics<'a> {
    pub fn of(image: &'a Image, node: NodeId, statics: &StaticConfigs) -> Self {
        let prefix = |_| DEAD_LETTER_PREFIX.get(&image.config_layers(None, node, statics));
        Self { image, prefix: image.topic_by_name(SHARE_STATE_TOPIC).map(prefix) }
    }

    fn contains(&self, partition: &Partition) -> bool {
        let state = self.image.state();
        let topic = &partition.topic_partition().topic;
        let has_prefix =
            self.prefix.as_ref().is_some_and(|prefix| topic.as_str().starts_with(prefix));
        !topic.as_str().starts_with("__")
            && (has_prefix || dead_letter_flag(state, topic).is_some())
    }

    /// The offset from which no record may be deleted or compacted, if there is one.
    pub fn held_from(&self, partition: &Partition) -> Option<Offset> {
        self.contains(partition).then(|| partition.dead_letter_bound.offset())
    }
}

impl Delivery {
    /// Periodically updates the offsets below which dead letters may be deleted. Never returns.
    pub(super) async fn update_holds_periodically(&self) {
        let interval_ms =
            self.handles.config.retention_check_interval_ms().clamp(RETRY_MS, HOLDS_MS);
        loop {
            sleep(Duration::from_millis(interval_ms)).await;
            let limit = Duration::from_millis(HOLDS_CALL_MS);
            let _ = timeout(limit, self.update_holds(self.handles.table.all())).await;
        }
    }

    /// Whether the records below `upto` may be deleted. Waits for that until the deadline.
    pub(crate) async fn may_delete(
        &self,
        partition: &Arc<Partition>,
        upto: Offset,
        deadline: Instant,
    ) -> bool {
        let is_held = || {
            let image = self.handles.metadata.image();
            self.dead_letter_topics(&image).held_from(partition).is_some_and(|from| from < upto)
        };
        let released = async {
            let mut pause_ms = 0;
            while is_held() {
                sleep(Duration::from_millis(pause_ms)).await;
                self.update_holds(vec![Arc::clone(partition)]).await;
                pause_ms = (2 * pause_ms).clamp(RETRY_MS, HOLDS_MS);
            }
        };
        timeout_at(deadline, released).await.is_ok()
    }

    fn dead_letter_topics<'a>(&self, image: &'a Image) -> DeadLetterTopics<'a> {
        DeadLetterTopics::of(image, self.handles.node, &self.handles.statics)
    }

    /// Updates the settled offsets of `partitions`. After a failure, the offsets stay where they
    /// are.
    async fn update_holds(&self, partitions: Vec<Arc<Partition>>) -> Option<()> {
        let image = self.handles.metadata.image();
        let topics = self.dead_letter_topics(&image);
        let unsettled = |partition: Arc<Partition>| {
            let settled = topics.held_from(&partition)?;
            let end = partition.offsets().ok()?.high_watermark;
            (settled != end).then_some((partition, end))
        };
        let ends: Vec<_> = partitions.into_iter().filter_map(unsettled).collect();
        if ends.is_empty() {
            return Some(());
        }
        if image.topic_by_name(SHARE_STATE_TOPIC).is_none() {
            // The local metadata may lag, and the share state topic may exist by now.
            self.current_image().await.ok()?;
        }
        let shards = self.handles.coordinators.shares().holds().await?;
        for (partition, end) in ends {
            let partition_id =
                PartitionId::new(partition.topic_id(), partition.topic_partition().partition);
            let marks = shards.iter().filter_map(|holds| holds.get(&partition_id).copied());
            partition.dead_letter_bound.set_offset(marks.fold(end, Offset::min));
        }
        Some(())
    }

    /// The metadata, with all that was committed before this call.
    pub(super) async fn current_image(&self) -> Result<Arc<Image>, Error> {
        let deadline = Instant::now() + Duration::from_millis(HOLDS_CALL_MS);
        // An empty proposal changes nothing, and serves only to wait for all earlier entries.
        let barrier =
            self.handles.metadata.advance_bounds(vec![AdvanceBounds::from_iter([])], deadline);
        barrier.await.map_err(|_| Error::Unavailable)?;
        Ok(self.handles.metadata.image())
    }
}
