//! Builds the fetch requests for one leader node, and applies its responses to the partitions.
//!
//! The code is synchronous and takes the time as an argument, so that the simulator can drive it.

use super::Throttle;
use super::backlog::Backlog;
use super::flow::{Flow, is_regular_response};
use super::pairing::Pairing;
use crate::limits::{REPLICA_FETCH_BYTES_MAX, REPLICA_FETCH_WAIT_MS, REPLICA_PIPELINE_DEPTH};
use crate::partition::key::Key;
use crate::partition::position::FollowerStatus;
use crate::partition::{Applied, FollowError, LeaderResponse, Partition, pipeline};
use crate::replica::FlushReport;
use bytes::Bytes;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use purlin_rpc::replica::{
    FetchPartition, FetchRequest, FetchResponse, Fetched, FetchedPartition, ReplicaError, Report,
    ReportPartition, ReportResponse,
};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

/// The most partitions that one fetch names. The rest go into the next fetch.
const REPLICA_PARTITIONS_PER_REQUEST_MAX: usize = 10_000;
/// Milliseconds that a follower backs off after the first refusal.
pub(crate) const REPLICA_BACKOFF_MS_MIN: i64 = 10;
/// The longest back-off after repeated refusals (Kafka's `replica.fetch.backoff.ms`).
const REPLICA_BACKOFF_MS_MAX: i64 = 1_000;
/// Milliseconds before a follower whose disk is full tries again.
const REPLICA_DISK_FULL_RETRY_MS: i64 = 1_000;

/// Milliseconds that a throttled follower waits before it checks the rate again.
const THROTTLE_CHECK_MS: i64 = 1_000;

/// What a fetcher is made with.
#[derive(Debug, Clone)]
pub struct Options {
    /// This node.
    pub replica: NodeId,
    /// The broker epoch of this node's registration.
    pub broker_epoch: BrokerEpoch,
    /// The leader node.
    pub leader: NodeId,
    /// The size limit of one response, in bytes.
    pub bytes_max: u32,
    /// Milliseconds that the leader may wait for news.
    pub wait_ms_max: u32,
    /// How fast partitions that are behind may catch up, shared by all fetchers of the node.
    pub throttle: Arc<Mutex<Throttle>>,
}

impl Options {
    /// The usual settings.
    #[must_use]
    pub fn new(
        replica: NodeId,
        broker_epoch: BrokerEpoch,
        leader: NodeId,
        throttle: Arc<Mutex<Throttle>>,
    ) -> Self {
        let bytes_max = REPLICA_FETCH_BYTES_MAX;
        let wait_ms_max = REPLICA_FETCH_WAIT_MS;
        Self { replica, broker_epoch, leader, bytes_max, wait_ms_max, throttle }
    }
}

/// A request in flight. Its outcome goes to [`Core::on_response`] or [`Core::on_failure`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    /// Identifies the request among those of the same fetcher.
    pub id: u64,
    /// What to send.
    pub request: FetchRequest,
}

/// One partition's state in the fetch session with the leader.
#[derive(Debug)]
struct Slot {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    /// The position that was last sent, if the partition is in the session.
    requested: Option<FetchPartition>,
    /// The request that last named the partition. Responses to older ones are about another
    /// position.
    requested_in: u64,
    flow: Flow,
    /// The partition is not fetched before this time.
    rest_until_ms: i64,
    backoff_ms: i64,
    /// Whether the leader has committed more than is here.
    behind: bool,
    backlog: Backlog,
    /// When the throttle last made it wait.
    throttled_at_ms: Option<i64>,
}

/// The partitions that this node copies from one leader node, and the session they are fetched in.
#[derive(Debug)]
pub struct Core {
    options: Options,
    slots: FxHashMap<Key, Slot>,
    /// Partitions that the next request has to look at, because something about them changed.
    changed: BTreeSet<Key>,
    /// The partitions that are backing off, with the time at which each is fetched again.
    resting: BTreeSet<(i64, Key)>,
    /// Partitions that the session knows and that are not wanted any more.
    forgotten: BTreeSet<Key>,
    session_id: i32,
    session_epoch: i32,
    /// The ids of the requests in flight, each with the `generation` in which it was sent.
    open: BTreeMap<u64, u64>,
    /// Counts the sessions, so that a response from an older session is recognised.
    generation: u64,
    next_id: u64,
    rest_until_ms: i64,
    backoff_ms: i64,
    reports: BTreeMap<Key, FlushReport>,
    pairing: Pairing,
}

impl Core {
    /// A fetcher without partitions. It briefly delays the fetch after a small response, so that
    /// the fetch can carry the flush report. Call [`Self::next_request`] before
    /// [`Self::flush_report`].
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self {
            options,
            slots: FxHashMap::default(),
            changed: BTreeSet::new(),
            resting: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            session_id: 0,
            session_epoch: 0,
            open: BTreeMap::new(),
            generation: 0,
            next_id: 0,
            rest_until_ms: 0,
            backoff_ms: 0,
            reports: BTreeMap::new(),
            pairing: Pairing::default(),
        }
    }

    /// Fetches a partition from now on, in `leader_epoch`. A repeated call with a newer epoch
    /// starts over. One with the same epoch means that the ISR has changed, which may change the
    /// fetch position.
    pub fn add(&mut self, partition: Arc<Partition>, leader_epoch: LeaderEpoch) {
        let key = key_of(&partition);
        // New metadata may end the cause of a back-off, such as this node being fenced.
        (self.rest_until_ms, self.backoff_ms) = (0, 0);
        if let Some(slot) = self.slots.get_mut(&key)
            && slot.leader_epoch >= leader_epoch
            && Arc::ptr_eq(&slot.partition, &partition)
        {
            if std::mem::take(&mut slot.backoff_ms) > 0 {
                self.resting.remove(&(slot.rest_until_ms, key));
                slot.rest_until_ms = i64::MIN;
                self.changed.insert(key);
            }
            // Once the leader can spare a corrupt replica, its position drops and must be sent
            // again.
            let falls_back = |requested: &FetchPartition| {
                partition
                    .following()
                    .fetch_position()
                    .is_some_and(|position| position.end < requested.end)
            };
            if slot.requested.as_ref().is_some_and(falls_back) {
                self.changed.insert(key);
            }
            return;
        }
        let requested = self.slots.get_mut(&key).and_then(|slot| slot.requested.take());
        if requested.is_some() {
            // The session must not go on with what the old epoch asked for.
            self.forgotten.insert(key);
        }
        self.reports.remove(&key);
        self.slots.insert(
            key,
            Slot {
                partition,
                leader_epoch,
                requested: None,
                requested_in: 0,
                flow: Flow::Requested,
                rest_until_ms: i64::MIN,
                backoff_ms: 0,
                behind: false,
                backlog: Backlog::default(),
                throttled_at_ms: None,
            },
        );
        self.changed.insert(key);
    }

    /// Stops copying a partition. A response that is under way changes nothing any more.
    pub fn remove(&mut self, topic_id: TopicId, partition: PartitionIndex) {
        let key = (topic_id, partition);
        if let Some(slot) = self.slots.remove(&key)
            && slot.requested.is_some()
        {
            self.forgotten.insert(key);
        }
        self.changed.remove(&key);
        self.reports.remove(&key);
    }

    /// How many partitions are copied.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether this fetcher has no partitions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Adopts a new broker epoch, which voids everything that was sent with the old one.
    pub fn set_broker_epoch(&mut self, broker_epoch: BrokerEpoch) {
        if self.options.broker_epoch != broker_epoch {
            self.options.broker_epoch = broker_epoch;
            self.restart_session();
        }
    }

    /// How many of the partitions are known to be behind what the leader has committed.
    #[must_use]
    pub fn behind_count(&self) -> usize {
        self.slots.values().filter(|slot| slot.behind).count()
    }

    /// The partitions that are behind, and have just waited for the throttle.
    pub(super) fn throttled(&self, now_ms: i64) -> impl Iterator<Item = Key> {
        // A partition that waits is looked at again within one check; the rest is slack for a
        // fetch.
        let since_ms = Some(now_ms - 3 * THROTTLE_CHECK_MS);
        let slots = self.slots.iter();
        slots
            .filter(move |(_, slot)| slot.behind && slot.throttled_at_ms >= since_ms)
            .map(|(key, _)| *key)
    }

    /// The next request, if one is due: the pipeline has capacity, or there is news that the
    /// requests in flight do not carry.
    pub fn next_request(&mut self, now_ms: i64) -> Option<Sent> {
        if !self.changed.is_empty() {
            self.pairing.shorten_delay();
        }
        self.pairing.advance(now_ms);
        if now_ms < self.rest_until_ms {
            return None;
        }
        // The back-off is over, so only the partitions' own deadlines need a wake-up now.
        self.rest_until_ms = 0;
        self.end_back_offs(now_ms);
        let (has_capacity, may_report) = self.permissions();
        if !has_capacity && (!may_report || self.changed.is_empty()) {
            return None;
        }
        let partitions = self.changed_positions(now_ms);
        if partitions.is_empty()
            && !(has_capacity && self.slots.values().any(|slot| slot.requested.is_some()))
        {
            return None;
        }
        self.pairing.sent();
        if !self.has_session() {
            self.session_epoch = pipeline::FIRST_EPOCH;
        }
        let forgotten = std::mem::take(&mut self.forgotten).into_iter().collect();
        let session_id = self.session_id;
        let session_epoch = self.session_epoch;
        self.session_epoch = session_epoch.checked_add(1).unwrap_or(1);
        let id = self.next_id;
        self.next_id += 1;
        self.open.insert(id, self.generation);
        let request = FetchRequest {
            replica: self.options.replica,
            broker_epoch: self.options.broker_epoch,
            session_id,
            session_epoch,
            bytes_max: self.options.bytes_max,
            wait_ms_max: self.wait_ms(now_ms),
            partitions,
            forgotten,
        };
        Some(Sent { id, request })
    }

    /// When [`Self::next_request`] may have something although nothing else happens; `None` when
    /// only a response or a new partition brings something.
    #[must_use]
    pub fn wakes_at_ms(&self) -> Option<i64> {
        if let Some(until_ms) = self.pairing.pending() {
            return Some(until_ms);
        }
        if self.open.is_empty() && self.rest_until_ms > 0 && !self.slots.is_empty() {
            return Some(self.rest_until_ms);
        }
        self.resting.first().map(|(at_ms, _)| *at_ms)
    }

    /// Applies the response to request `id`.
    pub fn on_response(&mut self, now_ms: i64, id: u64, response: FetchResponse) {
        let Some(generation) = self.open.remove(&id) else { return };
        if generation != self.generation {
            return;
        }
        if let Some(error) = response.error {
            purlin_base::debug!(leader = %self.options.leader, %error, "a fetch was refused");
            self.restart_session();
            // A lost session is restarted at once, but repeated losses must not cause a busy loop.
            let gone = matches!(error, ReplicaError::SessionNotFound | ReplicaError::SessionEpoch);
            if !gone || self.backoff_ms > 0 {
                self.back_off_from_leader(now_ms);
            } else {
                self.backoff_ms = REPLICA_BACKOFF_MS_MIN;
            }
            return;
        }
        self.session_id = response.session_id;
        if self.session_id == 0 {
            // The leader keeps no session: every request names everything.
            self.restart_session();
        }
        match response.into_partitions() {
            Ok(partitions) => {
                self.backoff_ms = 0;
                let bytes = partitions.iter().map(|partition| partition.1.len()).sum();
                let mut awaited = self.pairing.awaited();
                let is_small = Pairing::delays(bytes);
                for (partition, records) in partitions {
                    let target = self.take(now_ms, id, &partition, records, is_small);
                    if let Some(end) = target {
                        awaited.insert((partition.topic_id, partition.partition), end);
                    }
                }
                self.pairing.begin(now_ms, bytes, awaited);
            }
            Err(error) => {
                purlin_base::warn!(leader = %self.options.leader, %error, "malformed fetch response");
                self.restart_session();
                self.back_off_from_leader(now_ms);
            }
        }
    }

    /// Handles a request that got no response. The leader may or may not have seen it.
    pub fn on_failure(&mut self, now_ms: i64, id: u64) {
        if self.open.remove(&id) == Some(self.generation) {
            self.restart_session();
            self.back_off_from_leader(now_ms);
        }
    }

    /// Notes that a partition has flushed more, for the next [`Self::flush_report`].
    pub fn flushed(&mut self, topic_id: TopicId, partition: PartitionIndex, report: FlushReport) {
        let key = (topic_id, partition);
        self.pairing.flushed(key, report.flushed);
        let Some(slot) = self.slots.get(&key) else { return };
        if slot.leader_epoch != report.leader_epoch || report.leader != self.options.leader {
            return;
        }
        match (slot.flow, &slot.requested) {
            _ if !report.agreed => _ = self.changed.insert(key),
            (Flow::Streaming(_), Some(requested)) => {
                self.changed.extend((requested.flushed < report.flushed).then_some(key))
            }
            // A fetch that named the partition would discard the records in flight, so a report is
            // sent.
            _ => _ = self.reports.insert(key, report),
        }
    }

    /// The report of what was flushed since the last one, with at most one entry for each
    /// partition. Send it at once, and pass its outcome to [`Self::on_report`].
    pub fn flush_report(&mut self) -> Option<Report> {
        // The report waits for the delayed fetch only without a session. Within one, some group may
        // always be pending, so it could wait forever.
        let is_delayed = !self.has_session() && self.pairing.pending().is_some();
        if self.reports.is_empty() || is_delayed {
            return None;
        }
        let partitions = std::mem::take(&mut self.reports).into_iter().map(|(key, report)| {
            let (topic_id, partition) = key;
            let FlushReport { leader_epoch, end, flushed, .. } = report;
            ReportPartition { topic_id, partition, leader_epoch, end, flushed }
        });
        Some(Report {
            replica: self.options.replica,
            broker_epoch: self.options.broker_epoch,
            partitions: partitions.collect(),
        })
    }

    /// Handles the response to a report, or its absence. The next fetch repeats what the leader did
    /// not accept, or the high watermark would wait for the next record.
    pub fn on_report(&mut self, report: &Report, response: Option<&ReportResponse>) {
        let all = || report.partitions.iter().map(|p| (p.topic_id, p.partition)).collect();
        let again: Vec<Key> = match response {
            Some(ReportResponse { error: None, failed }) => {
                failed.iter().map(|(topic_id, partition, _)| (*topic_id, *partition)).collect()
            }
            _ => all(),
        };
        let known = again.into_iter().filter(|key| self.slots.contains_key(key));
        self.changed.extend(known);
    }
}

impl Core {
    /// Whether the leader has confirmed the session.
    fn has_session(&self) -> bool {
        self.session_id != 0
    }

    /// Returns two flags: whether a request may be sent just to wait for records, and whether one
    /// may be sent to name changed partitions.
    fn permissions(&self) -> (bool, bool) {
        let open = self.open.len();
        // Only a session that the leader has confirmed takes a second request.
        if !self.has_session() {
            return (open == 0 && self.pairing.pending().is_none(), false);
        }
        (
            self.pairing.has_capacity(open),
            open <= REPLICA_PIPELINE_DEPTH && !self.pairing.holds_news(),
        )
    }

    /// Names every partition again, in a new session.
    fn restart_session(&mut self) {
        self.generation += 1;
        // The fetches that wait at the leader must not delay the next session, which ends them.
        if self.has_session() {
            self.open.clear();
        }
        self.session_id = 0;
        self.session_epoch = 0;
        self.forgotten.clear();
        for (key, slot) in &mut self.slots {
            slot.requested = None;
            slot.backlog.interrupt();
            if slot.rest_until_ms == i64::MIN {
                self.changed.insert(*key);
            }
        }
    }

    /// Backs off from the leader, for longer after each failure.
    fn back_off_from_leader(&mut self, now_ms: i64) {
        self.backoff_ms = doubled_backoff(self.backoff_ms);
        self.rest_until_ms = now_ms + self.backoff_ms;
    }

    fn end_back_offs(&mut self, now_ms: i64) {
        while let Some((at_ms, key)) = self.resting.first().copied()
            && at_ms <= now_ms
        {
            self.resting.pop_first();
            if let Some(slot) = self.slots.get_mut(&key)
                && slot.rest_until_ms == at_ms
            {
                slot.rest_until_ms = i64::MIN;
                self.changed.insert(key);
            }
        }
    }

    /// The fetch positions of the changed partitions. Those that cannot be fetched leave the
    /// session.
    fn changed_positions(&mut self, now_ms: i64) -> Vec<FetchPartition> {
        let mut named =
            Vec::with_capacity(self.changed.len().min(REPLICA_PARTITIONS_PER_REQUEST_MAX));
        let throttle = Arc::clone(&self.options.throttle);
        let mut throttle = throttle.lock().unwrap_or_else(PoisonError::into_inner);
        while named.len() < REPLICA_PARTITIONS_PER_REQUEST_MAX
            && let Some(key) = self.changed.pop_first()
        {
            let Some(slot) = self.slots.get_mut(&key) else { continue };
            if slot.rest_until_ms != i64::MIN {
                continue;
            }
            if slot.behind
                && !slot.backlog.is_free()
                && let Some(opens_ms) = throttle.closed_until_ms(key, now_ms)
            {
                slot.throttled_at_ms = Some(now_ms);
                // The rate may be raised meanwhile.
                let until_ms = opens_ms.min(now_ms + THROTTLE_CHECK_MS);
                self.back_off_until(key, until_ms);
                continue;
            }
            match slot.position(key) {
                Some((position, is_verified)) => {
                    let is_reported = |report: &FlushReport| report.flushed <= position.flushed;
                    if self.reports.get(&key).is_some_and(is_reported) {
                        self.reports.remove(&key);
                    }
                    let was_requested = slot.requested.replace(position.clone()).is_some();
                    if !(was_requested && is_verified && slot.flow == Flow::Streaming(position.end))
                    {
                        (slot.requested_in, slot.flow) = (self.next_id, Flow::Requested);
                        // The partition is also listed as forgotten, or the leader would continue
                        // after what it has already sent.
                        if self.session_id != 0 {
                            self.forgotten.insert(key);
                        } else {
                            self.forgotten.remove(&key);
                        }
                    }
                    named.push(position);
                }
                // The replica is stopped, or does not follow in this epoch yet. New metadata
                // settles that.
                None => self.back_off(key, now_ms),
            }
        }
        named
    }

    /// Takes a partition out of the session until `until_ms`.
    fn back_off_until(&mut self, key: Key, until_ms: i64) {
        let Some(slot) = self.slots.get_mut(&key) else { return };
        if slot.requested.take().is_some() {
            self.forgotten.insert(key);
        }
        slot.rest_until_ms = until_ms;
        self.resting.insert((until_ms, key));
    }

    /// Takes a partition out of the session for its next, doubled back-off.
    fn back_off(&mut self, key: Key, now_ms: i64) {
        let Some(slot) = self.slots.get_mut(&key) else { return };
        slot.backoff_ms = doubled_backoff(slot.backoff_ms);
        let until_ms = now_ms + slot.backoff_ms;
        self.back_off_until(key, until_ms);
    }

    fn wait_ms(&self, now_ms: i64) -> u32 {
        let next = self.resting.first().map_or(i64::MAX, |(at_ms, _)| at_ms.saturating_sub(now_ms));
        let next = u32::try_from(next.max(1)).unwrap_or(u32::MAX);
        self.options.wait_ms_max.min(next)
    }

    /// Applies one partition's part of the response to request `id`.
    ///
    /// Several requests may be open, and a response that waited for the disk arrives late. It does
    /// not say which position it refers to, so applying it to a later position could truncate
    /// records that were copied in between. Such a response is ignored. That loses nothing, because
    /// naming a partition again makes the leader forget what it has sent.
    ///
    /// Returns the offset whose flush the next fetch should wait for, if the response `is_small`.
    fn take(
        &mut self,
        now_ms: i64,
        id: u64,
        partition_response: &FetchedPartition,
        records: Bytes,
        is_small: bool,
    ) -> Option<Offset> {
        let key = (partition_response.topic_id, partition_response.partition);
        let slot = self.slots.get_mut(&key).filter(|slot| id >= slot.requested_in)?;
        let mut requested = slot.requested.clone()?;
        // The flow is interrupted, unless all goes well below.
        let flow = std::mem::replace(&mut slot.flow, Flow::Interrupted);
        let Some(end) = flow.admit(requested.end, partition_response, &records) else {
            self.changed.insert(key);
            return None;
        };
        requested.end = end;
        let is_seed = matches!(partition_response.outcome, Ok(Fetched { diverging: Some(_), .. }));
        let seed = if is_seed { records.clone() } else { Bytes::new() };
        let response = match partition_response.outcome {
            Ok(Fetched { diverging: Some((LeaderEpoch::NONE, end)), log_start, .. }) => {
                LeaderResponse::OutOfRange { start: log_start, end }
            }
            Ok(Fetched { diverging: Some((epoch, end)), log_start, .. }) => {
                LeaderResponse::Diverging { epoch, end, log_start }
            }
            Ok(Fetched { high_watermark, log_start, spared_above, .. }) => {
                if let Some(offset) = spared_above {
                    slot.partition.integrity().spared_above(requested.leader_epoch, offset);
                }
                LeaderResponse::Records { high_watermark, log_start, records }
            }
            Err(ReplicaError::OffsetOutOfRange { start, end }) => {
                LeaderResponse::OutOfRange { start, end }
            }
            Err(ReplicaError::NameAgain) => {
                self.changed.insert(key);
                return None;
            }
            Err(error) => {
                purlin_base::debug!(partition = %slot.partition.topic_partition(), %error, "not served");
                self.back_off(key, now_ms);
                return None;
            }
        };
        let applied = slot.partition.following().apply_response(
            requested.leader_epoch,
            requested.end,
            response,
            seed,
        );
        let follower_status = slot.partition.following().status();
        if let (Ok(Applied::Records { bytes, .. }), Ok(fetched)) =
            (&applied, &partition_response.outcome)
            && let Some(position) = follower_status.map(|status| status.position)
        {
            let due =
                slot.backlog.advance(requested.end, position.end, fetched.high_watermark, *bytes);
            if due > 0 {
                let throttle = &self.options.throttle;
                throttle.lock().unwrap_or_else(PoisonError::into_inner).charge(key, due, now_ms);
            }
        }
        match applied {
            Ok(Applied::Records { bytes, behind }) => {
                slot.backoff_ms = 0;
                let is_idle = bytes == 0 && !behind;
                if !is_idle {
                    slot.behind = behind;
                }
                let streams = follower_status.filter(|status| {
                    status.is_verified && !behind && is_regular_response(partition_response)
                });
                if let Some(follower_status) = streams {
                    slot.flow = Flow::Streaming(follower_status.position.end);
                } else if is_idle && flow == Flow::Requested {
                    slot.flow = flow;
                }
                let target = follower_status
                    .and_then(|status| status.flush_target)
                    .filter(|_| is_small && bytes > 0 && !behind);
                // The leader must learn the new log start, because DeleteRecords waits for it.
                let has_news = follower_status.map(|status| status.position.log_start)
                    != Some(requested.log_start);
                let is_named_by_flush = streams.is_some() && target.is_some();
                if has_news || slot.flow == Flow::Interrupted || !(is_idle || is_named_by_flush) {
                    self.changed.insert(key);
                }
                return target;
            }
            Ok(Applied::Truncated) => {
                self.changed.insert(key);
            }
            // Something else has changed the log, or its corruption is yet to be truncated.
            Ok(Applied::Stale) => self.back_off(key, now_ms),
            Err(FollowError::DiskFull(reason)) => {
                purlin_base::warn!(
                    partition = %slot.partition.topic_partition(), reason,
                    "not replicated until the disk has free space"
                );
                slot.backlog.interrupt();
                self.back_off_until(key, now_ms + REPLICA_DISK_FULL_RETRY_MS);
            }
            Err(FollowError::Refused(reason)) => {
                purlin_base::error!(
                    partition = %slot.partition.topic_partition(), leader = %self.options.leader,
                    reason, "fetching again"
                );
                self.back_off(key, now_ms);
            }
            // The partition reports its own failure to the node.
            Err(FollowError::Stopped(_)) => self.remove(key.0, key.1),
        }
        None
    }
}

impl Slot {
    /// The position to fetch from, and whether the log is confirmed and intact. `None` unless the
    /// replica follows in this slot's leader epoch.
    fn position(&self, (topic_id, partition): Key) -> Option<(FetchPartition, bool)> {
        let FollowerStatus { position, is_verified, .. } = self.partition.following().status()?;
        let named = FetchPartition {
            topic_id,
            partition,
            leader_epoch: position.leader_epoch,
            end: position.end,
            last_epoch: position.last_epoch,
            flushed: position.flushed,
            log_start: position.log_start,
            high_watermark: position.high_watermark,
        };
        (position.leader_epoch == self.leader_epoch).then_some((named, is_verified))
    }
}

fn key_of(partition: &Partition) -> Key {
    (partition.topic_id(), partition.topic_partition().partition)
}

fn doubled_backoff(backoff_ms: i64) -> i64 {
    backoff_ms.saturating_mul(2).clamp(REPLICA_BACKOFF_MS_MIN, REPLICA_BACKOFF_MS_MAX)
}
