//! Puts what a deletion or retention removes into the bucket first, so that it can be undone.
//!
//! Leaders upload tiered records themselves. Other records are saved by a *restore point*, which
//! one node, the *keeper*, takes for the whole cluster. A *receipt* is a metadata record of a
//! deletion, which says whether the deleted records were saved first.
//!
//! The *bucket* is the cluster's object store.

use super::peers::{prepare_removals, saved_ends};
use super::service::CatalogService;
use futures::future::{BoxFuture, join_all};
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_base::types::{NodeId, Offset, PartitionId, PartitionIndex, TopicId};
use purlin_broker::kafka::tiered_storage::{Removal, Saver};
use purlin_metadata::Image;
use purlin_metadata::state::receipts::{Coverage, Receipt, Receipts, UnsavedCause};
use purlin_tiering::SaveProgress;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The pause between two rounds of asking the leaders for their progress starts at this value, and
/// doubles up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// How long a deleted topic's partitions go on refusing writes after the deadline for their
/// uploads, so that the deletion can be committed.
const COMMIT_TIME: Duration = Duration::from_secs(2);

/// Where partitions end in the stored restore point.
pub type SavedEnds = BTreeMap<PartitionId, Offset>;

impl Saver for CatalogService {
    fn save(
        self: Arc<Self>,
        mut removals: Vec<Removal>,
        time_limit: Duration,
    ) -> BoxFuture<'static, Receipts> {
        let image = self.metadata.image();
        let deadline = Instant::now() + time_limit;
        let is_enabled = self.tiering.saves_deletions(&image);
        let deleted = if self.tiering.keeps_receipts(&image) {
            topics_known_to_bucket(&image, &removals)
        } else {
            BTreeSet::new()
        };
        removals.retain(|removal| is_enabled && removal.is_undoable(&image));
        Box::pin(async move {
            let states = removals
                .into_iter()
                .map(|removal| (removal, SaveProgress::Blocked(UnsavedCause::NoLeader)));
            let mut job = SaveJob {
                service: self,
                deadline,
                states: states.collect_tree(),
                ends: SavedEnds::new(),
            };
            if timeout_at(deadline, job.run()).await.is_err() {
                // The leaders are asked once more, because uploads may have finished during the
                // wait for the keeper.
                let _ = timeout(PAUSE_MAX, job.query_leaders()).await;
            }
            job.receipts(&deleted)
        })
    }
}

/// The topics to be deleted whose name a restore may find in the bucket. They get a receipt.
///
/// A snapshot is an upload of an untiered partition's records for a restore point. This function
/// misses a topic whose snapshots have been turned off, although its old snapshots may still be in
/// the bucket. A restore therefore treats the snapshots of a deleted topic as complete only if the
/// topic has a receipt.
fn topics_known_to_bucket(image: &Image, removals: &[Removal]) -> BTreeSet<TopicId> {
    let names =
        BTreeSet::of(image.state().receipts().values().map(|receipt| receipt.name.as_str()));
    let in_bucket = removals.iter().filter(|removal| removal.upto.is_none()).filter(|removal| {
        image.topic_by_id(removal.topic).is_some_and(|topic| {
            image.uses_bucket(topic)
                || topic.bounds(removal.index).generation() > 0
                || names.contains(topic.name.as_str())
        })
    });
    in_bucket.map(|removal| removal.topic).collect_tree()
}

/// The saving of the records that one request removes.
struct SaveJob {
    service: Arc<CatalogService>,
    deadline: Instant,
    /// The last reported progress of each removal, which is what a deletion takes from one
    /// partition.
    states: BTreeMap<Removal, SaveProgress>,
    /// The end offsets in the stored restore point, as the keeper last reported them.
    ends: SavedEnds,
}

impl SaveJob {
    /// Polls until each removal is saved or has failed for good. Each round asks about all
    /// partitions, even saved ones. The reason is that the query also makes a leader refuse writes
    /// to a topic that is being deleted. A newly elected leader accepts writes until it gets the
    /// query.
    async fn run(&mut self) {
        let mut pause = PAUSE_MIN;
        loop {
            self.query_leaders().await;
            if self.unsaved_removals().all(|(_, cause)| cause.is_lasting()) {
                return;
            }
            self.query_keeper().await;
            sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    /// Asks each partition's leader to save its removal, and records the progress that it reports.
    async fn query_leaders(&mut self) {
        let service = &self.service;
        let image = self.service.metadata.image();
        let mut by_leader = BTreeMap::<NodeId, Vec<Removal>>::new();
        self.states.retain(|removal, _| image.topic_by_id(removal.topic).is_some());
        for removal in self.states.keys() {
            let topic = image.topic_by_id(removal.topic);
            if let Some(leader) = topic.and_then(|topic| topic.partition(removal.index)?.leader) {
                by_leader.entry(leader).or_default().push(*removal);
            }
        }
        let write_block = self.deadline.saturating_duration_since(Instant::now()) + COMMIT_TIME;
        let calls = by_leader.into_iter().map(|(leader, removals)| async move {
            let states = prepare_removals(service, leader, removals.clone(), write_block).await;
            let no_response =
                || vec![SaveProgress::Blocked(UnsavedCause::NoLeader); removals.len()];
            let states = states.unwrap_or_else(|_| no_response());
            removals.into_iter().zip(states)
        });
        let responses = join_all(calls).await;
        self.states.extend(responses.into_iter().flatten());
    }

    /// Asks the keeper for a restore point that covers the removals which need one.
    async fn query_keeper(&mut self) {
        let required =
            Vec::from_iter(self.states.iter().filter_map(|(removal, state)| match *state {
                SaveProgress::NeedsPoint(end) if !self.is_in_point(removal, end) => {
                    Some((removal.topic, removal.index, end))
                }
                _ => None,
            }));
        let ends = ends_in_point(&self.service, required).await;
        self.ends.extend(ends);
    }

    /// Whether the stored restore point has the removal's partition up to `end`.
    fn is_in_point(&self, removal: &Removal, end: Offset) -> bool {
        self.ends
            .get(&PartitionId::new(removal.topic, removal.index))
            .is_some_and(|saved| *saved >= end)
    }

    fn unsaved_removals(&self) -> impl Iterator<Item = (Removal, UnsavedCause)> {
        self.states.iter().filter_map(|(removal, state)| match *state {
            SaveProgress::Done => None,
            SaveProgress::NeedsPoint(end) if self.is_in_point(removal, end) => None,
            SaveProgress::NeedsPoint(_) => Some((*removal, UnsavedCause::RestorePoint)),
            SaveProgress::Blocked(cause) => Some((*removal, cause)),
        })
    }

    /// Returns receipts for the `deleted` topics, and for all topics whose records were not saved.
    fn receipts(&self, deleted: &BTreeSet<TopicId>) -> Receipts {
        let image = self.service.metadata.image();
        let at = self.service.clock.now();
        let awaited = BTreeSet::of(self.states.keys().map(|removal| removal.topic));
        let unsaved = self
            .unsaved_removals()
            .map(|(removal, cause)| (removal.topic, Coverage::Unsaved(removal.index, cause)));
        let others = deleted.iter().map(|id| {
            (*id, if awaited.contains(id) { Coverage::Saved } else { Coverage::Skipped })
        });
        let mut receipts = Receipts::new();
        for (id, coverage) in unsaved.chain(others) {
            let Some(topic) = image.topic_by_id(id) else { continue };
            let name = topic.name.clone();
            let created = topic.created_at;
            let deletes_topic = deleted.contains(&id);
            receipts.entry(id).or_insert(Receipt { name, created, coverage, deletes_topic, at });
        }
        receipts
    }
}

/// Returns these partitions' end offsets in the stored point. The keeper first takes a new point if
/// an end is below its required offset. The result is empty if the keeper cannot respond, which the
/// health check reports separately.
async fn ends_in_point(
    service: &Arc<CatalogService>,
    required: Vec<(TopicId, PartitionIndex, Offset)>,
) -> SavedEnds {
    if required.is_empty() {
        return SavedEnds::new();
    }
    let ends = saved_ends(service, required.clone()).await.unwrap_or_default();
    required
        .into_iter()
        .zip(ends)
        .map(|((topic, index, _), end)| (PartitionId::new(topic, index), end))
        .collect_tree()
}

impl CatalogService {
    /// Returns the offset up to which retention may delete, for each partition with snapshots that
    /// this node leads. `None` means that there is no limit. It does not ask the keeper for a new
    /// restore point, so the limits advance only when the keeper takes its next regular point.
    pub async fn retention_limits(self: &Arc<Self>, is_disk_full: bool) -> Option<SavedEnds> {
        let image = self.metadata.image();
        let mut required = Vec::new();
        self.tiering.saves_deletions(&image).then_some(())?;
        for topic in image.topics().filter(|topic| image.has_snapshots(topic)) {
            let led = topic.partitions().filter(|(_, state)| state.leader == Some(self.node));
            required.extend(led.map(|(index, _)| (topic.id, index, Offset::ZERO)));
        }
        if !required.is_empty() && is_disk_full {
            purlin_base::warn!("the disk is full, so retention does not wait for restore points");
            return None;
        }
        Some(ends_in_point(self, required).await)
    }
}
