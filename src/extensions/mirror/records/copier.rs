//! Copies records from a mirror's source cluster, for the partitions that this node leads.
//!
//! A slot is the state of copying one partition, and a checkpoint is its progress as stored in the
//! metadata. To copy a partition afresh is to discard its log and start again.

use super::compare::{self, Difference};
use super::fetcher::{self, FetcherContext};
use super::rate_limit;
use super::slot::Slot;
use crate::error::Result;
use crate::limits::{
    CHECKPOINT_INTERVAL, FETCH_BYTES_MAX, IDLE_CHECKPOINT_INTERVAL, RETRY_TIMEOUT,
};
use crate::node::{Task, on_thread};
use crate::source::Source;
use futures::channel::mpsc;
use futures::{FutureExt, SinkExt, StreamExt};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::memory::Pool;
use purlin_base::types::{NodeId, PartitionId, TimestampMs, TopicId};
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_metadata::state::bounds::AdvanceBounds;
use purlin_metadata::state::mirror::{Checkpoint, Step};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The unit of the pauses in the copier's loops.
const TICK: Duration = Duration::from_millis(100);

/// Copies the records of one mirror on this node.
struct Copier {
    /// The slots and the settings, which the copier shares with its fetchers.
    shared: FetcherContext,
    /// The source's brokers that have a fetcher, a task that fetches from that one broker.
    brokers_with_fetcher: RefCell<BTreeSet<NodeId>>,
}

pub(crate) async fn run(task: Task) {
    let shared = FetcherContext { task, slots: RefCell::default(), fetch_bytes: Cell::new(1) };
    let copier = &Copier { shared, brokers_with_fetcher: RefCell::default() };
    let (starts, started) = mpsc::channel(1);
    let fetchers =
        started.for_each_concurrent(None, async |(source, broker): (Rc<Source>, NodeId)| {
            fetcher::run(&copier.shared, &source, broker).await;
            copier.brokers_with_fetcher.borrow_mut().remove(&broker);
        });
    tokio::join!(
        copier.follow_metadata(),
        copier.route_to_fetchers(starts),
        fetchers,
        copier.save_periodically(),
        copier.verify_gaps()
    );
}

/// Whether copying a partition afresh would lose protected records. A topic that is protected from
/// deletion keeps records here after the source has deleted them.
fn would_lose_protected(image: &Image, topic: &Topic, slot: &Slot) -> bool {
    let start = topic.bounds(slot.partition.topic_partition().partition).start();
    // An uncompacted topic always counts as having such records, because it is copied afresh only
    // if the source's log start has passed the copy's end.
    let is_behind =
        start < slot.follower.source_start() || compare::tombstone_ms(image, topic).is_none();
    is_behind && !image.follows_source_start(topic)
}

impl Copier {
    /// Keeps the slots, the size of fetches and the reported progress up to date.
    async fn follow_metadata(&self) {
        let FetcherContext { task, slots, fetch_bytes } = &self.shared;
        let mut slots_applied_count = None;
        for tick in 0..=u64::MAX {
            let image = task.node.image();
            // The slots are also updated every 50 ticks, because a replica can be reopened without
            // a change of the metadata.
            if slots_applied_count != Some(image.applied_count()) || tick % 50 == 0 {
                slots_applied_count = self.update_slots(&image).then_some(image.applied_count());
            }
            // Each fetcher needs memory for `2 * fetch_bytes`: for the source's response, and for
            // the batches that are copied out of it to be appended.
            let fetchers = 2
                * (image.state().mirrors().all().count()
                    * self.brokers_with_fetcher.borrow().len())
                .max(1);
            let bytes =
                task.node.host.config.memory_budget().share(Pool::SOURCE_FETCHES) / fetchers;
            fetch_bytes.set(bytes.min(rate_limit::rate(task) / 4).clamp(1, FETCH_BYTES_MAX));
            let progress = slots
                .borrow()
                .iter()
                .map(|(partition_id, slot)| (*partition_id, slot.progress()))
                .collect_tree();
            task.with_progress(|mirror_progress| mirror_progress.partitions = progress);
            sleep(TICK).await;
        }
    }

    /// Gives each partition that this node leads a slot, which starts from the topic's link: its
    /// mirroring state in the metadata. Returns whether all have one.
    fn update_slots(&self, image: &Image) -> bool {
        let task = &self.shared.task;
        let host = &self.shared.task.node.host;
        let mut before = self.shared.slots.take();
        let mut is_complete = true;
        for (topic, link) in
            image.state().mirrored(&task.name).filter(|mirrored| mirrored.1.phase.copies())
        {
            let tombstone_ms = compare::tombstone_ms(image, topic);
            for (index, partition_state) in
                topic.partitions().filter(|partition| partition.1.leader == Some(host.node))
            {
                let slot = host.table.by_id(topic.id, index).and_then(|partition| {
                    let kept = before.remove(&PartitionId::new(topic.id, index)).filter(|slot| {
                        slot.epoch == partition_state.leader_epoch
                            && Arc::ptr_eq(&slot.partition, &partition)
                    });
                    kept.or_else(|| Slot::new(partition, link, tombstone_ms, task.now()).ok())
                });
                let Some(mut slot) = slot.filter(|slot| slot.epoch == partition_state.leader_epoch)
                else {
                    is_complete = false;
                    continue;
                };
                slot.follower.set_tombstone_ms(tombstone_ms);
                self.shared.slots.borrow_mut().insert(PartitionId::new(topic.id, index), slot);
            }
        }
        is_complete
    }

    /// Looks up the source's leaders, and starts a fetcher for each.
    async fn route_to_fetchers(&self, mut starts: mpsc::Sender<(Rc<Source>, NodeId)>) {
        let slots = &self.shared.slots;
        let mut connected = None;
        loop {
            let now = Instant::now();
            let names: BTreeSet<_> = slots
                .borrow()
                .values()
                .filter_map(|slot| slot.topic_to_look_up(now))
                .collect_tree();
            if !names.is_empty() {
                let lookup: Result<_> = async {
                    let source = match connected.take() {
                        Some(source) => source,
                        None => Rc::new(Source::of(&self.shared.task).await?),
                    };
                    source.cluster.forget_topics();
                    let topics = source
                        .topics(Some(&Vec::from_iter(names.iter().map(|name| &**name))))
                        .await?;
                    connected = Some(source);
                    Ok(topics)
                }
                .await;
                for slot in slots
                    .borrow_mut()
                    .values_mut()
                    .filter(|slot| slot.topic_to_look_up(now).is_some())
                {
                    match &lookup {
                        Ok(topics) => slot.route(topics),
                        Err(error) => slot.fail(error),
                    }
                }
            }
            let brokers: BTreeSet<_> =
                slots.borrow().values().filter_map(Slot::broker).collect_tree();
            for (source, broker) in connected.iter().cycle().zip(brokers) {
                if self.brokers_with_fetcher.borrow_mut().insert(broker)
                    && starts.send((Rc::clone(source), broker)).await.is_err()
                {
                    return;
                }
            }
            sleep(TICK).await;
        }
    }

    /// Keeps committing checkpoints, log starts and the source's topic ids to the metadata.
    async fn save_periodically(&self) {
        let mut saved = Instant::now();
        loop {
            sleep(3 * TICK).await;
            let is_due = saved.elapsed() >= CHECKPOINT_INTERVAL;
            let outcome = self.save_checkpoints(is_due).await.and(self.raise_log_starts().await);
            match outcome.and(self.save_source_ids().await) {
                Ok(()) if is_due => saved = Instant::now(),
                Ok(()) => {}
                Err(error) => {
                    purlin_base::debug!(cause = error.0, "a mirror waits for the controller")
                }
            }
        }
    }

    /// Commits the checkpoints with urgent changes and, if `is_due`, also those with ordinary
    /// progress. It also carries out the requests to copy a partition afresh.
    async fn save_checkpoints(&self, is_due: bool) -> Result<()> {
        let task = &self.shared.task;
        let image = self.shared.task.node.image();
        let mut rows = Vec::new();
        let mut steps = Vec::new();
        let no_checkpoint = Checkpoint::default();
        for (partition_id, slot) in self.shared.slots.borrow_mut().iter_mut() {
            let Some((topic, link)) = image
                .topic_by_id(partition_id.topic_id)
                .zip(image.state().mirrors().link(partition_id.topic_id))
            else {
                continue;
            };
            if slot.must_copy_afresh && topic.bounds(partition_id.partition).pointer().is_some() {
                slot.follower.stop(
                    "the source has removed transaction markers that the uploaded copy lacks"
                        .to_owned(),
                );
            } else if slot.must_copy_afresh && would_lose_protected(&image, topic, slot) {
                slot.follower.stop(
                    "the copy has to be replaced, which would delete protected records that the \
                     source no longer has; fail the topic over, or lift its protection and resume"
                        .to_owned(),
                );
            } else if slot.must_copy_afresh {
                steps.push(Step::CopyAfresh(*partition_id, slot.epoch));
            }
            let old = link.checkpoints.get(&partition_id.partition).unwrap_or(&no_checkpoint);
            let new = slot.follower.checkpoint();
            // `skipped` has the offsets that the source deleted before they were copied.
            // `is_doubted` means that the copy must be compared with the source. `tail.0` is the
            // source's epoch of the last copied batch.
            let is_urgent = old.stopped != new.stopped
                || old.skipped != new.skipped
                || old.is_doubted != new.is_doubted
                || old.tail.map(|tail| tail.0) != new.tail.map(|tail| tail.0);
            let is_checkpoint_stale = new.synced_at
                > old
                    .synced_at
                    .map(|at| TimestampMs(at.0 + IDLE_CHECKPOINT_INTERVAL.as_millis() as i64));
            if let Some(cause) = new.stopped.as_ref().filter(|_| old.stopped.is_none()) {
                purlin_base::error!(mirror = task.name, partition = %slot.partition.topic_partition(), cause, "the copy is stopped");
            }
            if is_urgent
                || (is_due
                    && (is_checkpoint_stale
                        || (old.copied, old.source_end) != (new.copied, new.source_end)))
            {
                rows.push((*partition_id, slot.epoch, new.clone()));
            }
        }
        for step in (!rows.is_empty()).then_some(Step::Checkpoint(rows)).into_iter().chain(steps) {
            task.commit(step).await?;
        }
        Ok(())
    }

    /// Stores the source's id for each topic that had none when its copying began, as with a Kafka
    /// from before topic ids.
    async fn save_source_ids(&self) -> Result<()> {
        let task = &self.shared.task;
        let image = self.shared.task.node.image();
        let lacks_id = |topic| {
            image
                .state()
                .mirrors()
                .link(topic)
                .is_some_and(|link| link.source_id == Some(TopicId::ZERO))
        };
        let source_ids: BTreeMap<_, _> = (self.shared.slots.borrow().iter())
            .filter(|(id, _)| lacks_id(id.topic_id))
            .filter_map(|(id, slot)| Some((id.topic_id, slot.confirmed_id()?)))
            .collect_tree();
        if source_ids.is_empty() {
            return Ok(());
        }
        task.commit(Step::Identify(source_ids.into_iter().collect())).await
    }

    /// Raises the copies' log starts towards the source's, for the topics that follow its
    /// deletions.
    async fn raise_log_starts(&self) -> Result<()> {
        let node = &self.shared.task.node;
        let bounds = |PartitionId { topic_id: topic, partition: index }: PartitionId| {
            node.image().topic_by_id(topic).map(|topic| topic.bounds(index)).unwrap_or_default()
        };
        let image = node.image();
        let mut advances = Vec::new();
        let mut raised = Vec::new();
        for (partition_id, slot) in self.shared.slots.borrow().iter() {
            slot.partition.upstream_start.set_offset(slot.follower.source_start());
            if image
                .topic_by_id(partition_id.topic_id)
                .is_some_and(|topic| image.follows_source_start(topic))
                && let Some(more) = slot.advances(*partition_id, bounds(*partition_id).start())
            {
                advances.extend(more);
                raised.push((*partition_id, Arc::clone(&slot.partition)));
            }
        }
        if raised.is_empty() {
            return Ok(());
        }
        node.call_controller(async |controller| {
            controller
                .advance_bounds(AdvanceBounds::batches(advances), Instant::now() + RETRY_TIMEOUT)
                .await
        })
        .await?;
        for (partition_id, partition) in raised {
            partition.history().set_bounds(bounds(partition_id));
            partition.history().adopt_log_start();
        }
        Ok(())
    }

    /// Compares a compacted partition with its source if the fetched offsets had a gap. In such a
    /// gap, the source may have removed a tombstone or transaction marker before it was copied. The
    /// partition is copied afresh only if it differs.
    async fn verify_gaps(&self) {
        let FetcherContext { task, slots, .. } = &self.shared;
        loop {
            sleep(5 * TICK).await;
            let unverified: Vec<_> = slots
                .borrow()
                .iter()
                .filter(|entry| !entry.1.must_copy_afresh)
                .filter_map(|(partition_id, slot)| {
                    Some((*partition_id, slot.epoch, slot.follower.unverified_gap()?))
                })
                .collect();
            for (partition_id, epoch, unverified_gap) in unverified {
                let thread_task = task.clone();
                let compared = on_thread(move || {
                    async move {
                        compare::partition(
                            &thread_task,
                            &Source::of(&thread_task).await?,
                            partition_id,
                            &|_| (),
                        )
                        .await
                    }
                    .boxed_local()
                })
                .await;
                let mut slots = slots.borrow_mut();
                let Some(slot) = slots
                    .get_mut(&partition_id)
                    .filter(|slot| slot.epoch == epoch && slot.follower.is_current())
                else {
                    continue;
                };
                match compared {
                    Ok(Ok(None)) => slot.follower.mark_verified(unverified_gap),
                    Ok(Ok(Some(found @ Difference::Record(_)))) => {
                        slot.follower.stop(found.to_string())
                    }
                    Ok(Ok(Some(
                        found @ (Difference::OnlyInCopy(_)
                        | Difference::OnlyInSource(_)
                        | Difference::OpenTransaction(_)),
                    ))) => {
                        purlin_base::warn!(mirror = task.name, partition = %slot.partition.topic_partition(), %found, "the source's compaction has overtaken the copy; copying afresh");
                        slot.must_copy_afresh = true;
                    }
                    other => purlin_base::debug!(?other, "the comparison will be repeated"),
                }
            }
        }
    }
}
