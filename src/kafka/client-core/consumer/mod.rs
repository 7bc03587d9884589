//! Reading records of assigned partitions. The caller or the `group` module assigns them.
//!
//! One fetch per leader is in flight while earlier records are read. Fetching pauses when too much
//! is unread, so a slow reader holds a bounded number of bytes. Checksums are checked, control
//! batches and (with read committed) aborted transactions are left out.

mod fetch;
mod history;
pub(super) mod offsets;
mod partition;
mod reset;
mod slice;
pub(super) mod tail;

pub use offsets::Lookup;
pub use offsets::{OffsetQuery, list_offsets};
pub use slice::Slice;
pub use tail::{Count, Search};

use super::cluster::Cluster;
use super::reader::{Failure, is_transient};
use super::{Error, cluster::Backoff};
use bytes::Bytes;
use fetch::FetchedBatches;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use partition::Position;
use purlin_base::protocol::records::{BatchHeader, Header, Record, Records, TimestampKind};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, TimestampMs, TopicId};
use reset::{Reset, ResetOutcome};
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Fetched bytes that wait to be read, per consumer, before fetching pauses.
const CLIENT_FETCHED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A partition that a consumer reads: its topic's name and its index.
pub type AssignedPartition = (Arc<str>, i32);

/// Where to begin in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StartAt {
    /// The log start offset.
    Earliest,
    /// After the last record that can be read now.
    Latest,
    /// This offset.
    Offset(Offset),
    /// This many records before the end, or the start if there are fewer. Counting them reads them.
    Tail(i64),
    /// The first record at or after this time; the end if there is none.
    Timestamp(TimestampMs),
}

/// Which records may be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Isolation {
    /// Up to the high watermark.
    ReadUncommitted,
    /// Up to the last stable offset, without aborted transactions.
    #[default]
    ReadCommitted,
}

impl Isolation {
    /// The number on the wire.
    #[must_use]
    pub fn to_i8(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

/// Settings of a consumer.
#[derive(Debug, Clone)]
pub struct ConsumerOptions {
    /// Which records may be read.
    pub isolation: Isolation,
    /// The most bytes in one fetch.
    pub fetch_bytes_max: usize,
    /// The most bytes of one partition in one fetch.
    pub partition_bytes_max: usize,
    /// The bytes that a broker waits for before it responds.
    pub fetch_bytes_min: usize,
    /// How long a broker waits for `fetch_bytes_min`.
    pub fetch_wait_ms_max: u64,
    /// How long a partition's transient errors are retried before they are returned.
    pub patience_ms: u64,
    /// Where to continue in a partition whose next offset is out of range. `None` makes that an
    /// error.
    pub reset: Option<StartAt>,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            isolation: Isolation::ReadCommitted,
            fetch_bytes_max: 8 * 1024 * 1024,
            partition_bytes_max: 1024 * 1024,
            fetch_bytes_min: 1,
            fetch_wait_ms_max: 500,
            patience_ms: 60_000,
            reset: None,
        }
    }
}

/// A record that was read. Key, value and headers share the bytes of what was fetched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: Offset,
    /// Milliseconds since 1970, or -1.
    pub timestamp: TimestampMs,
    /// Whether the producer or the broker set the timestamp.
    pub timestamp_kind: TimestampKind,
    /// Epoch of the leader that took the record.
    pub leader_epoch: LeaderEpoch,
    /// The key.
    pub key: Option<Bytes>,
    /// The value; none is a tombstone.
    pub value: Option<Bytes>,
    /// Headers in their order.
    pub headers: Vec<Header>,
}

/// The records of one batch, to be taken one by one.
#[derive(Debug)]
pub struct Batch {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    pub(super) header: BatchHeader,
    /// Records before this offset were not asked for.
    pub(super) from: Offset,
    /// Records at or after this offset were not asked for.
    pub(super) upto: Option<Offset>,
    pub(super) records: Records,
}

impl Batch {
    /// The topic and the partition.
    #[must_use]
    pub fn place(&self) -> AssignedPartition {
        (self.topic.clone(), self.partition)
    }

    /// The consumer's position before this batch.
    #[must_use]
    pub fn from(&self) -> Offset {
        self.from
    }
}

impl Iterator for Batch {
    type Item = Result<ConsumerRecord, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let record: Record = match self.records.next()? {
                Ok(record) => record,
                Err(cause) => {
                    return Some(Err(Error::Corrupt {
                        topic: self.topic.to_string(),
                        partition: self.partition,
                        offset: self.header.base_offset,
                        cause,
                    }));
                }
            };
            let base = self.header.base_offset;
            let offset = Offset(base.0.wrapping_add(i64::from(record.offset_delta)));
            if offset < self.from {
                continue;
            }
            if self.upto.is_some_and(|end| offset >= end) {
                return None;
            }
            return Some(Ok(ConsumerRecord {
                topic: self.topic.clone(),
                partition: self.partition,
                offset,
                timestamp: self.header.record_timestamp(record.timestamp_delta),
                timestamp_kind: self.header.timestamp_kind(),
                leader_epoch: self.header.leader_epoch,
                key: record.key,
                value: record.value,
                headers: record.headers,
            }));
        }
    }
}

/// The consumer's position in one partition, and that partition's end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// Offset of the next record to be handed out.
    pub position: Offset,
    /// The high watermark (or last stable offset) that the last fetch reported, if there was one.
    pub end: Option<Offset>,
}

/// Reads assigned partitions.
pub struct Consumer {
    cluster: Arc<Cluster>,
    options: ConsumerOptions,
    positions: BTreeMap<AssignedPartition, Position>,
    /// The data that was fetched and is not read yet.
    ready: VecDeque<FetchedBatches>,
    /// The total size of `ready`.
    ready_bytes: usize,
    /// The fetches and the metadata refresh that are in flight.
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    /// An event that completed when the new fetches were first polled. It is handled next.
    early_event: Option<Event>,
    /// The pending offset resets, one for each partition whose fetch was out of range. A partition
    /// never has two, because no fetch begins until all of them have ended.
    resets: VecDeque<Reset>,
    /// The brokers with a fetch in flight.
    fetching: HashSet<NodeId>,
    /// Whether a metadata refresh is in flight.
    refreshing: bool,
    /// Whether a failure has suggested that the metadata is outdated, so that a refresh is due.
    refresh_wanted: bool,
    backoff: Backoff,
    /// No fetch begins before this time, because of a backoff or a broker's throttling.
    not_before: Instant,
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer").field("positions", &self.positions).finish_non_exhaustive()
    }
}

/// The completion of a fetch or of a metadata refresh.
enum Event {
    Fetched {
        node: NodeId,
        requested: Vec<PartitionRequest>,
        response: Result<fetch::FetchResult, Error>,
    },
    Refreshed(Result<(), Error>),
}

/// What a fetch asked of one partition.
#[derive(Debug, Clone)]
pub(super) struct PartitionRequest {
    topic: Arc<str>,
    topic_id: TopicId,
    partition: i32,
    offset: Offset,
    /// The position's `fetched_epoch`, by which the leader detects a diverged log.
    last_epoch: LeaderEpoch,
    /// The current leader epoch, as far as the client knows it.
    leader_epoch: LeaderEpoch,
    /// Whether a read-only replica stands in for the leader, so that the epoch may be outdated.
    is_read_only: bool,
}

impl Consumer {
    /// A consumer without partitions.
    #[must_use]
    pub fn new(cluster: Arc<Cluster>, options: ConsumerOptions) -> Self {
        let backoff = cluster.backoff();
        Self {
            cluster,
            options,
            positions: BTreeMap::new(),
            ready: VecDeque::new(),
            ready_bytes: 0,
            events: FuturesUnordered::new(),
            early_event: None,
            resets: VecDeque::new(),
            fetching: HashSet::new(),
            refreshing: false,
            refresh_wanted: false,
            backoff,
            not_before: Instant::now(),
        }
    }

    /// Adds partitions of one topic, each from where `start` says. An empty list means all
    /// partitions.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`], [`Error::UnknownPartition`], [`Error::OffsetOutOfRange`] for an
    /// offset that is not there, and those of asking brokers.
    pub async fn assign(
        &mut self,
        topic: &str,
        partitions: &[i32],
        start: StartAt,
    ) -> Result<(), Error> {
        let info = self.cluster.require_topic(topic).await?;
        let count = info.partitions.len();
        for partition in partitions {
            if info.partition(*partition).is_none() {
                let topic = topic.to_owned();
                return Err(Error::UnknownPartition { topic, partition: *partition, count });
            }
        }
        let chosen: Vec<i32> = match partitions {
            [] => (0..count as i32).collect(),
            some => some.to_vec(),
        };
        let cluster = &*self.cluster;
        let isolation = self.options.isolation;
        let lookup = Lookup { cluster, topic, isolation, accepts_read_only: true };
        let starts = lookup.resolve_with_epochs(&chosen, start).await?;
        let name: Arc<str> = Arc::from(topic);
        for (partition, (offset, epoch)) in starts {
            self.positions.insert((name.clone(), partition), Position::listed(offset, epoch));
        }
        Ok(())
    }

    /// Adds a partition of the topic with the id `topic_id`, from a known offset. While the name
    /// belongs to a topic with another id, the partition is not fetched. The epoch is the one that
    /// was committed with the offset if `is_committed`, and otherwise that of the leader that
    /// reported the offset.
    pub(super) fn assign_at(
        &mut self,
        topic: &Arc<str>,
        topic_id: TopicId,
        partition: i32,
        (offset, epoch): (Offset, LeaderEpoch),
        is_committed: bool,
    ) {
        let position = if is_committed {
            Position::committed(offset, epoch)
        } else {
            Position::listed(offset, epoch)
        };
        let position = position.limited_to(Some(topic_id), None);
        self.positions.insert((topic.clone(), partition), position);
    }

    /// Adds a partition, of which only `range` is read.
    fn assign_range(&mut self, topic: &Arc<str>, partition: i32, range: std::ops::Range<Offset>) {
        let position = Position::new(range.start).limited_to(None, Some(range.end));
        self.positions.insert((topic.clone(), partition), position);
    }

    /// Stops reading a partition, and drops what was fetched of it.
    pub(super) fn unassign(&mut self, topic: &Arc<str>, partition: i32) {
        self.positions.remove(&(topic.clone(), partition));
        self.drop_fetched(topic, partition);
    }

    /// Continues reading a partition at `offset`, and drops what was fetched of it.
    pub fn seek(&mut self, topic: &Arc<str>, partition: i32, offset: Offset) {
        self.drop_fetched(topic, partition);
        if let Some(position) = self.positions.get_mut(&(topic.clone(), partition)) {
            position.seek(offset);
        }
    }

    fn drop_fetched(&mut self, topic: &Arc<str>, partition: i32) {
        self.resets.retain(|reset| {
            reset.topic_partition.0 != *topic || reset.topic_partition.1 != partition
        });
        self.ready.retain(|fetched| fetched.topic != *topic || fetched.partition != partition);
        self.ready_bytes = self.ready.iter().map(|fetched| fetched.bytes).sum();
    }

    /// The next offset to hand out in a partition, and the leader epoch of the record before it.
    pub(super) fn position(
        &self,
        topic: &Arc<str>,
        partition: i32,
    ) -> Option<(Offset, LeaderEpoch)> {
        let position = self.positions.get(&(topic.clone(), partition))?;
        Some((position.next_to_deliver, position.leader_epoch))
    }

    /// Whether some partition has not reached its stop offset.
    pub(super) fn is_reading(&self) -> bool {
        !self.positions.values().all(Position::is_finished)
    }

    /// Stops reading a partition at `end`: nothing at or after it is handed out.
    pub fn stop_at(&mut self, topic: &str, partition: i32, end: Offset) {
        if let Some(position) = self.positions.get_mut(&(Arc::from(topic), partition)) {
            position.stop_at = Some(end);
        }
    }

    /// Whether every partition has reached the offset set by `stop_at`, and all earlier records
    /// were handed out.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        !self.has_ready() && self.positions.values().all(Position::is_finished)
    }

    /// Whether records were fetched that have not been handed out, so that [`Self::next`] will
    /// not have to wait for a broker.
    #[must_use]
    pub fn has_ready(&self) -> bool {
        self.ready.iter().any(|fetched| !fetched.is_read())
    }

    /// How long the busiest connection has spent reading from its socket. While this grows,
    /// [`Self::next`] may be waiting for this client rather than for a broker.
    #[must_use]
    pub fn taking_in_ns(&self) -> u64 {
        self.cluster.taking_in_ns()
    }

    /// The position and the last known end of each partition.
    #[must_use]
    pub fn progress(&self) -> Vec<Progress> {
        self.positions
            .iter()
            .map(|((topic, partition), position)| Progress {
                topic: topic.clone(),
                partition: *partition,
                position: position.next_to_deliver,
                end: position.known_end,
            })
            .collect()
    }

    /// The next batch with records, in order within each partition. Waits until there is one;
    /// nothing once every partition has reached its stop.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`] when records vanished before they were read,
    /// [`Error::Corrupt`], [`Error::Refused`], and those of the connection once they lasted for
    /// `patience_ms`.
    pub async fn next(&mut self) -> Result<Option<Batch>, Error> {
        loop {
            while let Some(fetched) = self.ready.front_mut() {
                let key = (fetched.topic.clone(), fetched.partition);
                let position = self.positions.get_mut(&key);
                let Some(position) = position.filter(|position| !position.is_finished()) else {
                    self.drop_oldest_ready();
                    continue;
                };
                let from = position.next_to_deliver;
                let batch = fetched.next_batch(position);
                if position.next_to_deliver > from {
                    position.history.note(position.leader_epoch, from..position.next_to_deliver);
                }
                match batch {
                    Some(batch) => return batch.map(Some),
                    None => self.drop_oldest_ready(),
                }
            }
            if self.positions.values().all(Position::is_finished) {
                return Ok(None);
            }
            if !self.resets.is_empty() {
                self.finish_reset().await?;
                continue;
            }
            if let Some(event) = self.early_event.take() {
                self.handle_event(event).await?;
                continue;
            }
            self.begin_fetches()?;
            let tick = tokio::time::sleep(Duration::from_millis(100));
            tokio::select! {
                Some(event) = self.events.next(), if !self.events.is_empty() => {
                    self.handle_event(event).await?;
                }
                () = tick => {}
            }
        }
    }

    /// Removes the oldest entry of `ready`.
    fn drop_oldest_ready(&mut self) {
        if let Some(done) = self.ready.pop_front() {
            self.ready_bytes = self.ready_bytes.saturating_sub(done.bytes);
        }
    }

    /// Opens a fetch to every leader that has none, unless enough is waiting to be read.
    fn begin_fetches(&mut self) -> Result<(), Error> {
        if !self.resets.is_empty() {
            return Ok(());
        }
        let now = Instant::now();
        if (self.refresh_wanted || self.cluster.is_stale()) && !self.refreshing {
            self.begin_refresh();
        }
        if self.ready_bytes >= CLIENT_FETCHED_BYTES_MAX || now < self.not_before {
            return Ok(());
        }
        let mut by_leader: BTreeMap<NodeId, Vec<PartitionRequest>> = BTreeMap::new();
        // Brokers fill a response in the order of the request, so the partitions that were served
        // most recently go last (KIP-74).
        let mut positions: Vec<_> = self.positions.iter_mut().collect();
        positions.retain(|(_, position)| !position.is_fetched() && !position.fetching);
        positions.sort_by_key(|(_, position)| position.last_served_at);
        for ((topic, partition), position) in positions {
            let info = self.cluster.topic(topic);
            let Some(info) = info.as_ref() else {
                position.note_failure(&"the topic is gone", self.options.patience_ms)?;
                self.refresh_wanted = true;
                continue;
            };
            if position.topic_id.is_some_and(|id| id != info.id) {
                // The name belongs to a topic with another id, so the partition is skipped for now.
                // Either the consumer group will revoke it, or this metadata is outdated.
                position.note_failure(&"the topic was recreated", self.options.patience_ms)?;
                self.refresh_wanted = true;
                continue;
            }
            let state = info.partition(*partition);
            let Some((state, leader)) = state.zip(state.and_then(|state| state.leader)) else {
                position.note_failure(&"the partition has no leader", self.options.patience_ms)?;
                self.refresh_wanted = true;
                continue;
            };
            if self.fetching.contains(&leader) {
                continue;
            }
            by_leader.entry(leader).or_default().push(PartitionRequest {
                topic: topic.clone(),
                topic_id: info.id,
                partition: *partition,
                offset: position.fetch_from,
                last_epoch: position.fetched_epoch,
                leader_epoch: state.leader_epoch,
                is_read_only: state.is_read_only(),
            });
        }
        for (node, requested) in by_leader {
            for request in &requested {
                if let Some(position) =
                    self.positions.get_mut(&(request.topic.clone(), request.partition))
                {
                    position.fetching = true;
                }
            }
            self.fetching.insert(node);
            let cluster = self.cluster.clone();
            let options = self.options.clone();
            self.events.push(Box::pin(async move {
                let response = fetch::fetch(&cluster, node, &requested, &options).await;
                Event::Fetched { node, requested, response }
            }));
        }
        Ok(())
    }

    fn begin_refresh(&mut self) {
        self.refreshing = true;
        self.refresh_wanted = false;
        let cluster = self.cluster.clone();
        let topics: HashSet<Arc<str>> =
            self.positions.keys().map(|(topic, _)| topic.clone()).collect();
        self.events.push(Box::pin(async move {
            let requested: Vec<&str> = topics.iter().map(|topic| &**topic).collect();
            Event::Refreshed(cluster.refresh(Some(&requested)).await)
        }));
    }

    async fn handle_event(&mut self, event: Event) -> Result<(), Error> {
        match event {
            Event::Refreshed(result) => {
                self.refreshing = false;
                if let Err(error) = result {
                    self.retry_or_fail(None, &error)?;
                }
                Ok(())
            }
            Event::Fetched { node, requested, response } => {
                self.fetching.remove(&node);
                for request in &requested {
                    if let Some(position) =
                        self.positions.get_mut(&(request.topic.clone(), request.partition))
                    {
                        position.fetching = false;
                    }
                }
                match response {
                    Ok(response) => self.handle_response(&requested, response)?,
                    Err(error) => self.retry_or_fail(Some(&requested), &error)?,
                }
                // The next fetch is sent before the response is read. Its future has to be polled
                // once for that, and the yield lets the connection's writer task run if it shares
                // this thread.
                self.begin_fetches()?;
                self.early_event = self.events.next().now_or_never().flatten();
                tokio::task::yield_now().await;
                Ok(())
            }
        }
    }

    /// Schedules a retry after a transient error. Fails on any other, or after `patience_ms`.
    fn retry_or_fail(
        &mut self,
        requested: Option<&[PartitionRequest]>,
        error: &Error,
    ) -> Result<(), Error> {
        if !is_transient(error) {
            return Err(error.clone());
        }
        let requested = requested.unwrap_or_default().iter();
        self.schedule_retry(
            requested.map(|request| (request.topic.clone(), request.partition)),
            error,
        )
    }

    /// Retries these partitions after a while, with fresh metadata. Fails once one has been failing
    /// for `patience_ms`.
    fn schedule_retry(
        &mut self,
        topic_partitions: impl IntoIterator<Item = AssignedPartition>,
        error: &Error,
    ) -> Result<(), Error> {
        self.refresh_wanted = true;
        self.not_before = Instant::now() + self.backoff.step();
        let patience_ms = self.options.patience_ms;
        for topic_partition in topic_partitions {
            if let Some(position) = self.positions.get_mut(&topic_partition) {
                position.note_failure(error, patience_ms)?;
            }
        }
        Ok(())
    }

    fn handle_response(
        &mut self,
        requested: &[PartitionRequest],
        response: fetch::FetchResult,
    ) -> Result<(), Error> {
        if !response.throttle.is_zero() {
            self.not_before = Instant::now() + response.throttle;
        }
        let mut has_no_errors = true;
        for part in response.parts {
            let key = (part.topic.clone(), part.partition);
            let Some(position) = self.positions.get_mut(&key) else { continue };
            if part.offset != position.fetch_from || part.last_epoch != position.fetched_epoch {
                // The consumer has moved to another position since the request.
                continue;
            }
            match part.outcome {
                Ok(FetchedBatches { diverging: Some((epoch, end)), .. }) => {
                    let is_exact = !position.history.begins_after(epoch);
                    if let Some(offset) = position.diverge((epoch, end), part.leader_epoch) {
                        let caveat = if is_exact || offset == Offset::ZERO {
                            ""
                        } else {
                            ", although earlier records may have been replaced too"
                        };
                        purlin_base::warn!(
                            "{}-{} has other records from offset {offset} on; reading goes on \
                             there{caveat}",
                            key.0,
                            key.1
                        );
                    }
                    self.drop_fetched(&key.0, key.1);
                }
                Ok(fetched) => {
                    position.note_success(fetched.end);
                    if !part.is_read_only {
                        position.note_leader(part.leader_epoch, fetched.high_watermark);
                    }
                    if let Some(next) = fetched.next_offset {
                        position.last_served_at = Some(Instant::now());
                        position.fetch_from = next;
                        position.fetched_epoch = fetched.last_epoch;
                        position.served_in = part.leader_epoch;
                        self.ready_bytes += fetched.bytes;
                        self.ready.push_back(fetched);
                    }
                }
                Err(error) if Failure::of(&error) == Failure::OutOfRange => {
                    let reset = Reset::new(self.cluster.clone(), &self.options, key, part.offset);
                    self.resets.push_back(reset);
                }
                Err(error) => {
                    has_no_errors = false;
                    if error.code() == Some(purlin_base::protocol::ErrorCode::KafkaStorageError)
                        && position.warned_offset.replace(part.offset) != Some(part.offset)
                    {
                        purlin_base::warn!(
                            "waiting for the bucket, or for a broker's disk, at offset {} of \
                             {}-{}; see `purlin cluster health`",
                            part.offset,
                            key.0,
                            key.1
                        );
                    }
                    let failed_request: Vec<PartitionRequest> =
                        requested.iter().filter(|request| request.is_for(&key)).cloned().collect();
                    self.retry_or_fail(Some(&failed_request), &error)?;
                }
            }
        }
        if has_no_errors {
            self.backoff = self.cluster.backoff();
        }
        Ok(())
    }

    /// Completes the offset look-up of the oldest entry in `resets`, and moves that partition to
    /// the offset found. If this future is dropped, the next call continues the look-up.
    async fn finish_reset(&mut self) -> Result<(), Error> {
        let Some(reset) = self.resets.front_mut() else { return Ok(()) };
        let outcome = reset.lookup.as_mut().await;
        let topic_partition = reset.topic_partition.clone();
        let refused_offset = reset.refused_offset;
        self.resets.pop_front();
        if self
            .positions
            .get(&topic_partition)
            .is_none_or(|position| position.fetch_from != refused_offset)
        {
            // The partition was assigned again meanwhile.
            return Ok(());
        }
        match outcome? {
            ResetOutcome::Retry(error) => self.schedule_retry([topic_partition], &error),
            ResetOutcome::Seek(offset, epoch, error) => {
                purlin_base::warn!("{error}; reading goes on at {offset}");
                self.drop_fetched(&topic_partition.0, topic_partition.1);
                if let Some(position) = self.positions.get_mut(&topic_partition) {
                    *position = Position::listed(offset, epoch)
                        .limited_to(position.topic_id, position.stop_at);
                }
                Ok(())
            }
        }
    }
}

impl PartitionRequest {
    fn is_for(&self, (topic, partition): &AssignedPartition) -> bool {
        self.topic == *topic && self.partition == *partition
    }
}
