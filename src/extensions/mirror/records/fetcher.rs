//! Fetches a mirror's partitions from one broker of the source cluster, and appends the records.
//!
//! A round is one fetch and its appends. Each partition has a `Slot` with the state of its copy,
//! and the slot's `Follower` decides what to fetch and append. A row is one partition's entry in a
//! request or response.

use super::fetch_session::{FetchSession, FetchTarget};
use super::follower::{Effect, FetchedBatches, Follower};
use super::rate_limit;
use super::slot::Slots;
use crate::error::{Result, fail};
use crate::limits::{FETCH_WAIT_MS, PARTITION_BYTES_MAX};
use crate::node::{Task, logs};
use crate::source::Source;
use bytes::Bytes;
use purlin_admin_api::tags::KNOWN_PARTITIONS_TAG;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::fetch::PartitionData;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::{NodeId, Offset, PartitionId, TimestampMs, TopicId};
use purlin_client_core::bulk::{Bound, Offsets};
use purlin_client_core::connection::Connection;
use purlin_client_core::reader::{self, PartitionStatus, THROTTLED_MAX, TopicNaming};
use purlin_client_core::requests::{check, metadata};
use purlin_replication::partition::{Appended, Isolation, Partition};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a round waits for this cluster's replicas to commit the previous round's appends. The
/// wait delays all of the fetcher's partitions.
const COMMIT_WAIT: Duration = Duration::from_millis(50);
/// The least time between small fetches, so that a trickle of records is appended in batches.
const LINGER: Duration = Duration::from_millis(20);
/// The most times that the size of a fetch is halved because the source's quota withheld records.
const SIZE_HALVINGS_MAX: u32 = 16;

/// What the fetchers of a mirror share on one node.
pub(crate) struct FetcherContext {
    /// The handle through which the mirror uses this node.
    pub(crate) task: Task,
    pub(crate) slots: Slots,
    /// The most bytes that one fetch asks for, before any halving.
    pub(crate) fetch_bytes: Cell<usize>,
}

struct Fetcher<'a> {
    shared: &'a FetcherContext,
    source: &'a Source,
    broker: NodeId,
    connection: Connection,
    session: FetchSession,
    /// How many times the size of a fetch is halved. If a response would exceed what is left of the
    /// mirror's fetch quota, Kafka sends it without records. A smaller fetch therefore gets records
    /// sooner.
    size_halvings: u32,
    /// The time until which the source broker throttles this connection. A request that is sent
    /// before then could time out.
    muted_until: Option<Instant>,
    /// The appends from the last response, whose commit the next round waits for.
    uncommitted: Vec<(Arc<Partition>, Appended)>,
}

/// Fetches from `broker` until no partition is routed to it any more, or a request fails.
pub(crate) async fn run(shared: &FetcherContext, source: &Source, broker: NodeId) {
    let fetch = async {
        let Some(info) = source.cluster.snapshot().brokers.remove(&broker) else {
            return fail(format!("broker {broker} of the source is down"));
        };
        let connection = source.cluster.open(&info.address).await?;
        let mut fetcher = Fetcher {
            shared,
            source,
            broker,
            connection,
            session: FetchSession::default(),
            size_halvings: 0,
            muted_until: None,
            uncommitted: Vec::new(),
        };
        fetcher.check_source_ids([].into_iter()).await?;
        while fetcher.run_round().await? {}
        Ok(())
    };
    if let Err(error) = Box::pin(fetch).await {
        shared
            .slots
            .borrow_mut()
            .values_mut()
            .filter(|slot| slot.broker() == Some(broker))
            .for_each(|slot| slot.fail(&error));
    }
}

impl Fetcher<'_> {
    /// Checks the ids of the cluster and of these topics, with the broker that serves the records.
    async fn check_source_ids(&self, topics: impl Iterator<Item = &FetchTarget>) -> Result<()> {
        let ids: BTreeMap<_, _> = topics
            .map(|partition| (Some(partition.topic.clone()), partition.topic_id))
            .collect_tree();
        let names = Vec::from_iter(ids.keys().filter_map(|name| name.as_deref()));
        let response = self.connection.call(&metadata(Some(&names), false)).await?;
        // A topic that is listed without an id and without an error is accepted. While the source's
        // `inter.broker.protocol.version` is being raised, this broker may not know ids yet.
        let mut reporting = response
            .topics
            .iter()
            .filter(|topic| !topic.topic_id.is_zero() || !topic.error_code.is_ok());
        if reporting.any(|topic| ids.get(&topic.name) != Some(&topic.topic_id)) {
            return fail("a topic of the source was deleted, or has got an id");
        }
        self.source.check_id(response.cluster_id.as_deref())
    }

    /// Fetches and appends once. Returns whether partitions are still routed to this broker.
    async fn run_round(&mut self) -> Result<bool> {
        let FetcherContext { task, slots, fetch_bytes } = self.shared;
        if let Some(until) = self.muted_until.take() {
            tokio::time::sleep_until(until).await;
        }
        rate_limit::wait(task).await;
        let began = Instant::now();
        let mut wanted = BTreeMap::new();
        let mut max_wait_ms = FETCH_WAIT_MS;
        let mut epochs = BTreeMap::new();
        for (partition_id, slot) in
            slots.borrow_mut().iter_mut().filter(|entry| entry.1.broker() == Some(self.broker))
        {
            epochs.insert(*partition_id, slot.epoch);
            match slot.wanted() {
                Some(row) => drop(wanted.insert(*partition_id, row)),
                None => max_wait_ms = COMMIT_WAIT.as_millis() as i32,
            }
        }
        if wanted.is_empty() {
            sleep(LINGER).await;
            return Ok(!epochs.is_empty());
        }
        let Some(mut rows) = self.fetch(wanted, max_wait_ms).await? else { return Ok(true) };
        let bytes = rows.values().filter_map(|row| row.records.as_ref()).map(Bytes::len).sum();
        rate_limit::spend(task, bytes);
        task.with_progress(|mirror_progress| mirror_progress.bytes += bytes as u64);
        if task.mirror(&task.node.image())?.is_paused {
            return fail("the mirror is paused");
        }
        let now = task.now();
        let starts = self.look_up_log_starts(&rows).await?;
        let earlier = std::mem::take(&mut self.uncommitted);
        for (partition_id, wanted) in self.session.sent() {
            let row = rows.remove(partition_id);
            let last = match &row {
                Some(_) => self.local_batch_to_compare(partition_id, wanted).await,
                None => Ok(Bytes::new()),
            };
            let mut slots = slots.borrow_mut();
            // The row is dropped if its slot has changed its epoch, broker or offset since the
            // request.
            let Some(slot) = slots.get_mut(partition_id).filter(|slot| {
                slot.epoch == epochs[partition_id]
                    && slot.broker() == Some(self.broker)
                    && slot
                        .follower
                        .wanted()
                        .is_some_and(|position| position.0 == wanted.row.fetch_offset)
            }) else {
                continue;
            };
            let start =
                || starts.get(&(wanted.topic.to_string(), partition_id.partition.0)).copied();
            let appended = slot.step(now, |follower| {
                if let Some(row) = row
                    .as_ref()
                    .filter(|row| has_keys_for_missing_partitions(task, partition_id.topic_id, row))
                {
                    follower.note_unappended_up_to(row.high_watermark);
                    return fail(
                        "the copy is waiting for the partitions that were added at the source",
                    );
                }
                apply_response(follower, row, &last?, start, now)
            });
            self.uncommitted.extend(appended.map(|end| (Arc::clone(&slot.partition), end)));
        }
        let deadline = Instant::now() + COMMIT_WAIT;
        for (partition, appended) in earlier {
            // A timeout is ignored, because the partition is then left out of the next fetches
            // until its replicas catch up.
            let _ = partition.committed(&appended, deadline).await;
        }
        if bytes < fetch_bytes.get().min(PARTITION_BYTES_MAX) / 2 {
            tokio::time::sleep_until(began + LINGER).await;
        }
        Ok(true)
    }

    /// Sends one fetch. Returns `None` if it was throttled, or the broker has lost the session.
    async fn fetch(
        &mut self,
        wanted: BTreeMap<PartitionId, FetchTarget>,
        max_wait_ms: i32,
    ) -> Result<Option<BTreeMap<PartitionId, PartitionData>>> {
        let naming = TopicNaming::for_topics(wanted.values().map(|partition| partition.topic_id));
        let bytes_max = (self.shared.fetch_bytes.get() >> self.size_halvings).max(1);
        let request = self.session.request(wanted, max_wait_ms, bytes_max);
        let cluster = &self.source.cluster;
        let timeout = Duration::from_millis(cluster.options().request_timeout_ms);
        let response =
            reader::send(cluster, &self.connection, &request, naming, timeout, Vec::new).await?;
        self.note_quota(response.throttle(), response.is_withheld());
        if response.is_withheld() || response.is_session_lost() {
            self.session = FetchSession::default();
            sleep(LINGER).await;
            return Ok(None);
        }
        check(response.error_code(), "fetching from the source")?;
        self.session.responded(response.session_id());
        let sent = self.session.sent();
        let is_by_name = response.naming() == TopicNaming::ByName;
        let rows = response.into_partitions(sent.iter().map(|(partition_id, partition)| {
            (&*partition.topic, partition.topic_id, partition_id.partition.0, *partition_id)
        }));
        let rows: BTreeMap<_, _> = rows.into_iter().collect_tree();
        if is_by_name && !rows.is_empty() {
            self.check_source_ids(rows.keys().map(|partition_id| &sent[partition_id])).await?;
        }
        Ok(Some(rows))
    }

    /// Adapts the size of the next fetch to the source's quota, and notes the delay that it
    /// demands.
    fn note_quota(&mut self, delay: Duration, is_withheld: bool) {
        self.size_halvings = match is_withheld {
            true => (self.size_halvings + 2).min(SIZE_HALVINGS_MAX),
            false => self.size_halvings.saturating_sub(1),
        };
        if !delay.is_zero() {
            let delay = delay.min(THROTTLED_MAX);
            rate_limit::note_delay(&self.shared.task, delay);
            self.muted_until = Some(Instant::now() + delay);
        }
    }

    /// Looks up the source's log start for each partition that got OFFSET_OUT_OF_RANGE, because
    /// Kafka's fetch response does not include it then.
    async fn look_up_log_starts(
        &self,
        rows: &BTreeMap<PartitionId, PartitionData>,
    ) -> Result<Offsets> {
        let requested: Vec<_> = rows
            .iter()
            .filter(|(_, row)| PartitionStatus::of(row) == PartitionStatus::OutOfRange)
            .map(|(partition_id, _)| &self.session.sent()[partition_id])
            .collect();
        if requested.is_empty() {
            return Ok(Offsets::new());
        }
        let partitions = Vec::from_iter(
            requested.iter().map(|partition| (&*partition.topic, partition.row.partition.0)),
        );
        let starts = self.source.session().retry_offsets(&partitions, Bound::Start).await?;
        self.check_source_ids(requested.into_iter()).await.map(|()| starts)
    }

    /// The local batch at the fetch offset, if it has to be compared with the source's. Otherwise
    /// empty.
    async fn local_batch_to_compare(
        &self,
        partition_id: &PartitionId,
        wanted: &FetchTarget,
    ) -> Result<Bytes> {
        let partition = self
            .shared
            .slots
            .borrow()
            .get(partition_id)
            .filter(|slot| slot.follower.needs_last_local_batch())
            .map(|slot| Arc::clone(&slot.partition));
        let offset = wanted.row.fetch_offset;
        match partition {
            Some(partition) if partition.offsets()?.log_start <= offset => {
                Ok(logs::read(&partition, offset, 1, Isolation::ReadUncommitted).await?.0)
            }
            _ => Ok(Bytes::new()),
        }
    }
}

/// Whether the row has idempotency keys of HTTP writes, while the topic has fewer partitions here
/// than at the source. Such batches must not be copied yet. A key is recognised only in the
/// partition that has its batch. If a client retried its write here after a failover, its records
/// would be spread over fewer partitions than at the source. They could then reach a partition that
/// does not know the key, and be stored twice.
fn has_keys_for_missing_partitions(task: &Task, topic: TopicId, row: &PartitionData) -> bool {
    let lacks = |count| {
        task.node.image().topic_by_id(topic).is_some_and(|topic| topic.partition_count() < count)
    };
    let mut batches =
        BatchIter::new(row.records.as_deref().unwrap_or_default()).map_while(|batch| batch.ok());
    row.unknown_tagged_fields.count(KNOWN_PARTITIONS_TAG).is_some_and(lacks)
        && batches.any(|(header, _)| header.has_idempotency_key())
}

/// Gives a partition's row to its follower, and returns what to do to the local log. `last` is the
/// result of `local_batch_to_compare`, and `start` gives the source's log start.
fn apply_response(
    follower: &mut Follower,
    row: Option<PartitionData>,
    last: &Bytes,
    start: impl Fn() -> Option<Offset>,
    now: TimestampMs,
) -> Result<Effect> {
    let Some(row) = row else {
        follower.handle_unchanged(now);
        return Ok(Effect::None);
    };
    let status = PartitionStatus::of(&row);
    if status == PartitionStatus::OutOfRange
        && let Some(start) = start()
    {
        return Ok(follower.handle_out_of_range(start, now));
    }
    check(row.error_code, "fetching from the source")?;
    if matches!(status, PartitionStatus::Diverged(_)) {
        follower.stop_as_diverged();
        return Ok(Effect::None);
    }
    let fetched = FetchedBatches {
        batches: row.records.unwrap_or_default(),
        start: row.log_start_offset,
        end: row.high_watermark,
    };
    Ok(follower.fetched(&fetched, last, now)?)
}
