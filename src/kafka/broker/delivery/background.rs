//! Background work: loads the share-partitions that this node has come to lead, so that their dead
//! letters get written, and keeps their metrics and health reports current.
//!
//! A *queue* is a loaded share-partition, and takes one of the node's limited *slots*. A *job* is a
//! record to deliver. The *store* is the share coordinator.

use super::inspection::Inspection;
use super::queue::{Queue, is_read_only};
use super::risks::Backlog;
use super::state::Totals;
use super::{Delivery, Error, has_ended};
use crate::limits::delivery::{DISCOVERY_MS, REFRESH_MS, SHARE_PARTITIONS_MAX};
use futures::future::BoxFuture;
use futures::future::join_all;
use purlin_admin_api::queues::{QueueFigures, Waits};
use purlin_base::env::coalesced_timer;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{NodeId, TimestampMs};
use purlin_replication::partition::Isolation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The shortest time between two downloads from the bucket whose only purpose is to learn the age
/// of a queue's oldest record.
const AGE_DOWNLOAD_INTERVAL_MS: i64 = 300_000;
/// The most share-partitions that `discover` loads at once.
const DISCOVERY_LOADS_MAX: usize = 64;
/// Share-partitions without a free slot take turns being loaded. `discover` loads the next ones
/// only once in this many rounds, because each load writes to the store.
const DISCOVERY_ROUNDS_PER_ROTATION: usize = 60;
/// How long the health report shows that the store was full.
const STORE_FULL_REPORT_MS: i64 = 60_000;

impl Delivery {
    /// Discovers share-partitions, refreshes the queues and reports backlogs, until the node stops.
    pub fn run_background_tasks(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(self.run_background_tasks_unboxed())
    }

    async fn run_background_tasks_unboxed(self: Arc<Self>) {
        let mut stop = self.handles.stop.clone();
        let discovering = async {
            for round in 0..=usize::MAX {
                self.discover(round).await;
                sleep(Duration::from_millis(DISCOVERY_MS)).await;
            }
        };
        let refreshing = async {
            let mut first = 0_usize;
            loop {
                coalesced_timer::sleep(Duration::from_millis(REFRESH_MS)).await;
                self.queues.lock().retain(|_, slot| !has_ended(slot));
                self.prune_closed_totals();
                let mut queues = self.loaded_queues();
                let mut inspection = Inspection::new(&self.waiting_memory);
                // One round of inspections may read only so many bytes from the logs. Each round
                // starts at the first queue for which the previous one had none left, so that all
                // get a turn.
                first = first.checked_rem(queues.len()).unwrap_or(0);
                queues.rotate_left(first);
                for queue in queues {
                    first += usize::from(!inspection.is_exhausted());
                    // The error is ignored. If this node no longer leads the partition,
                    // `refresh_oldest` has closed the queue.
                    let _ = queue.refresh_oldest().await;
                    self.inspect_and_assess_retention(&queue, &mut inspection).await;
                    if let Ok(mut reader) = queue.reader.try_lock() {
                        reader.recent.expire(self.handles.clock.monotonic_ms());
                    }
                    tokio::task::coop::consume_budget().await;
                }
                self.unload_idle();
            }
        };
        let reporting = async {
            loop {
                let mut queues = self.loaded_queues();
                queues.retain(|queue| self.sessions.lock().has_group(&queue.key.group));
                let keys = queues
                    .into_iter()
                    .filter(|queue| queue.has_backlog())
                    .map(|queue| queue.key.clone())
                    .collect();
                let interval = Duration::from_millis(REFRESH_MS);
                let _ = tokio::join!(
                    sleep(interval),
                    tokio::time::timeout(
                        interval,
                        self.handles.coordinators.shares().report_backlogs(keys)
                    )
                );
            }
        };
        tokio::select! {
            () = reporting => {}
            () = stop.wait() => {}
            () = discovering => {}
            () = refreshing => {}
            () = self.update_holds_periodically() => {}
        }
    }

    /// Loads the share-partitions that this node leads and has not loaded, first those with dead
    /// letters to write. `round` counts the calls.
    async fn discover(self: &Arc<Self>, round: usize) {
        let mut listed = self.handles.coordinators.shares().list_led_here().await;
        {
            let queues = self.queues.lock();
            listed.retain(|entry| queues.get(&entry.key).is_none_or(has_ended));
        }
        // `has_archiving` means that the share-partition has dead letters to write.
        listed.sort_dyn_by_key(|entry| !entry.has_archiving);
        let free_slots = self.idle_unload_threshold().saturating_sub(self.queues.lock().len());
        // Share-partitions beyond the free slots are loaded in turns, so that one with a backlog
        // can displace one without.
        let always_loaded =
            free_slots.max(listed.partition_point(|entry| entry.has_archiving)).min(listed.len());
        let already_rotated = round / DISCOVERY_ROUNDS_PER_ROTATION * DISCOVERY_LOADS_MAX;
        let turn = already_rotated.checked_rem(listed.len() - always_loaded).unwrap_or(0);
        listed[always_loaded..].rotate_left(turn);
        let is_turn = round.is_multiple_of(DISCOVERY_ROUNDS_PER_ROTATION);
        listed.truncate(if is_turn { always_loaded + DISCOVERY_LOADS_MAX } else { always_loaded });
        for chunk in listed.chunks(DISCOVERY_LOADS_MAX) {
            let loads: Vec<_> = chunk.iter().map(|entry| self.queue(&entry.key, "")).collect();
            // The next round tries the failed ones again.
            join_all(loads).await;
        }
    }

    /// Inspects a queue's log, and finds out which unfinished records retention has deleted, or is
    /// about to delete.
    async fn inspect_and_assess_retention(&self, queue: &Queue, inspection: &mut Inspection<'_>) {
        let handles = &self.handles;
        let image = self.handles.metadata.image();
        let Some(topic) = image.topic_by_id(queue.key.topic) else { return };
        let has_jobs = queue.lock().oldest.is_some();
        let config = has_jobs.then(|| image.topic_config(topic, handles.node, &handles.statics()));
        if !is_read_only(&image, &queue.partition) {
            inspection.inspect(queue, config.as_ref().is_some_and(|config| config.compact)).await;
        }
        let (oldest, offsets, records) = {
            let mut inner = queue.lock();

            (inner.oldest, inner.offsets, inner.risks.take_unlogged())
        };
        if records > 0 {
            let group = &*queue.key.group;
            let partition = queue.partition.topic_partition();
            purlin_base::warn!(?group, %partition, records, below = offsets.log_start.0, "unfinished records were deleted");
        }
        let (Some((oldest, time)), Some(config)) = (oldest, config) else {
            return queue.lock().risks.clear_risk();
        };
        let remote_bytes =
            topic.bounds(queue.key.partition).pointer().map_or(0, |pointer| pointer.bytes);
        // The backlog's bytes are estimated from its share of the offsets.
        let part = offsets.log_end.since(oldest) as f64
            / offsets.log_end.since(offsets.log_start).max(1) as f64;
        let bytes = (part * queue.partition.size_bytes().max(remote_bytes) as f64) as u64;
        let aged_from = image.retention_pauses(topic, queue.key.partition).aged_from(oldest, time);
        let age_ms = if time.0 < 0 { 0 } else { handles.clock.now().since(aged_from).0 };
        queue.lock().risks.assess(&config, &Backlog { oldest, age_ms, bytes });
    }

    /// Forgets the counters of closed queues, once no queue of the same group and topic is loaded.
    fn prune_closed_totals(&self) {
        if !self.closed_totals.lock().is_empty() {
            let open: BTreeSet<_> =
                self.loaded_queues().iter().map(|queue| queue.labels()).collect_tree();
            self.closed_totals.lock().retain(|labels, _| open.contains(labels));
        }
    }

    /// The delivery counters by group and topic, including those of partitions that have moved
    /// away.
    pub fn totals(&self) -> BTreeMap<[String; 2], Totals> {
        let closed_totals = self.closed_totals.lock().clone();
        let mut all = BTreeMap::new();
        for queue in self.loaded_queues() {
            let before =
                |labels: &[String; 2]| closed_totals.get(labels).copied().unwrap_or_default();
            all.entry(queue.labels()).or_insert_with_key(before).add(queue.lock().state.totals());
        }
        all
    }

    /// The metrics of the share-partitions that this node leads. Takes no partition's lock.
    pub fn figures(&self) -> Vec<QueueFigures> {
        let now = self.handles.clock.now();
        self.loaded_queues().iter().map(|queue| queue.figures(self.handles.node, now)).collect()
    }

    /// Notes the time if `error` says that the store is full, so that the health report can show
    /// it.
    pub(super) fn record_store_error(&self, error: Option<&Error>) {
        if error == Some(&Error::StoreFull) {
            *self.store_full_at_ms.lock() = Some(self.handles.clock.monotonic_ms());
        }
    }

    /// Whether the store has recently refused something for lack of space.
    pub fn is_store_full(&self) -> bool {
        let now_ms = self.handles.clock.monotonic_ms();
        self.store_full_at_ms.lock().is_some_and(|at_ms| now_ms - at_ms < STORE_FULL_REPORT_MS)
    }

    /// Whether the store recently had no space for pages of a job index. That index holds the keys
    /// and delivery times of waiting jobs.
    pub fn is_index_full(&self) -> bool {
        let now_ms = self.handles.clock.monotonic_ms();
        self.index_full_at_ms.lock().is_some_and(|at_ms| now_ms - at_ms < STORE_FULL_REPORT_MS)
    }

    /// Whether all slots are taken, so that further share-partitions are refused.
    pub fn is_full(&self) -> bool {
        self.queues.lock().len() >= SHARE_PARTITIONS_MAX
    }
}

impl Queue {
    /// The queue's group and topic, which label its metrics.
    pub(super) fn labels(&self) -> [String; 2] {
        [self.key.group.to_string(), self.partition.topic_partition().topic.to_string()]
    }

    /// Reads the timestamp of the oldest unfinished record, if that has changed.
    async fn refresh_oldest(&self) -> Result<(), Error> {
        let offset = {
            let mut inner = self.lock_refreshed()?;
            let offset = inner.state.oldest().max(inner.offsets.log_start);
            if offset >= inner.offsets.high_watermark {
                inner.oldest = None;
                return Ok(());
            }
            if inner.oldest.is_some_and(|(known, _)| known == offset) {
                return Ok(());
            }
            offset
        };
        let is_remote = self.partition.tiered().is_remote(offset);
        let now_ms = self.clock.monotonic_ms();
        // An idle group's oldest record changes whenever retention deletes a block. Without this
        // pause between downloads, every remote block would be downloaded just before its deletion.
        let is_recent = self
            .lock()
            .oldest_downloaded_at_ms
            .is_some_and(|at| now_ms - at < AGE_DOWNLOAD_INTERVAL_MS);
        if is_remote && is_recent {
            return Ok(());
        }
        let read = self.read(offset, 0, true, Isolation::ReadUncommitted, None).await;
        if read.as_ref().is_ok_and(|read| read.bytes.is_empty()) {
            return Err(Error::Downloading);
        }
        self.lock().oldest_downloaded_at_ms = is_remote.then_some(now_ms);
        let read = read?;
        let header = BatchHeader::parse(&read.bytes)?;
        let first = if header.has_delete_horizon() {
            header.max_timestamp
        } else {
            header.record_timestamp(0)
        };
        let mut inner = self.lock();
        // A transaction marker at the end of the log is not a job.
        inner.oldest = (!header.is_control() || offset.next() < inner.offsets.high_watermark)
            .then_some((offset, first));
        Ok(())
    }

    fn figures(&self, leader: NodeId, now: TimestampMs) -> QueueFigures {
        let inner = self.lock();
        let counts = inner.state.counts(inner.offsets.high_watermark);
        let totals = inner.state.totals();
        let oldest = inner.oldest.filter(|(_, time)| counts.backlog > 0 && time.0 >= 0);
        QueueFigures {
            group: self.key.group.to_string(),
            topic: self.partition.topic_partition().topic.to_string(),
            partition: self.key.partition.0,
            leader,
            start_offset: inner.state.start().0,
            backlog: counts.backlog,
            in_flight: counts.acquired,
            backing_off: counts.backing_off,
            dead_letters_waiting: counts.archiving,
            oldest_age_ms: oldest.map(|(_, time)| now.since(time).0.max(0).unsigned_abs()),
            accepted: totals.accepted,
            redeliveries: totals.redelivered,
            dead_letters: totals.dead_lettered,
            problem: inner.problem.clone(),
            waits: Waits {
                delayed: counts.delayed,
                behind_key: counts.behind_key,
                is_full: inner.state.is_full(inner.readable_end()),
                ..inner.risks.figures(self.clock.monotonic_ms(), now)
            },
        }
    }
}
