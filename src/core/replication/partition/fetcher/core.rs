//! Builds the fetch requests for one leader node, and applies its responses to the partitions.
//!
//! The code is synchronous and takes the time as an argument, so that the simulator can drive it.
//!
//! A partition's *position* is its log end, last epoch and flushed offset. As in KIP-227, a request
//! in a fetch session *lists* only the partitions whose position changed. A fetch normally tells
//! the leader how far the follower has flushed. If no fetch is due, a separate call does that, the
//! *flush report*. A partition is *streaming* while it is in sync and each response continues its
//! log where the previous one ended.

use super::Throttle;
use super::backlog::Backlog;
use super::fetch_delay::FetchDelay;
use super::flow::{Flow, is_regular_response};
use crate::limits::{REPLICA_FETCH_BYTES_MAX, REPLICA_FETCH_WAIT_MS, REPLICA_PIPELINE_DEPTH};
use crate::partition::position::FollowerStatus;
use crate::partition::{Applied, FollowError, LeaderResponse, Partition, pipeline};
use crate::replica::FlushReport;
use bytes::Bytes;
use purlin_base::types::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, TopicId,
};
use purlin_rpc::replica::{
    FetchPartition, FetchRequest, FetchResponse, Fetched, FetchedPartition, ReplicaError, Report,
    ReportPartition, ReportResponse,
};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

/// The most partitions that one fetch lists. The rest go into the next fetch.
const REPLICA_PARTITIONS_PER_REQUEST_MAX: usize = 10_000;
/// Milliseconds that a follower backs off after the first refusal.
pub(crate) const REPLICA_BACKOFF_MS_MIN: i64 = 10;
/// The longest back-off after repeated refusals (Kafka's `replica.fetch.backoff.ms`).
const REPLICA_BACKOFF_MS_MAX: i64 = 1_000;
/// Milliseconds before a follower whose disk is full tries again.
const REPLICA_DISK_FULL_RETRY_MS: i64 = 1_000;

/// Milliseconds that a throttled follower waits before it checks the rate again.
const THROTTLE_CHECK_MS: i64 = 1_000;

/// The options of a fetcher.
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
    /// Milliseconds that the leader may wait for changes.
    pub wait_ms_max: u32,
    /// How fast partitions that are behind may catch up, shared by all fetchers of the node.
    pub throttle: Arc<Mutex<Throttle>>,
}

impl Options {
    /// The default options.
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
pub struct InFlightFetch {
    /// Identifies the request among those of the same fetcher.
    pub id: u64,
    /// What to send.
    pub request: FetchRequest,
}

/// One partition's state in the fetch session with the leader.
#[derive(Debug)]
struct PartitionFetchState {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    /// The position that was last sent, if the partition is in the session.
    requested: Option<FetchPartition>,
    /// The id of the request that last listed the partition. Responses to older requests are about
    /// another position.
    listed_in_request: u64,
    /// Which position the next response has to refer to in order to be applied.
    flow: Flow,
    /// The partition is not fetched before this time. It is `i64::MIN` if there is no back-off.
    backoff_until_ms: i64,
    /// The length of the partition's last back-off, which the next failure doubles.
    backoff_ms: i64,
    /// Whether the leader has committed records that this replica lacks.
    behind: bool,
    /// The catch-up progress, which decides how many fetched bytes count against the throttle.
    backlog: Backlog,
    /// When the throttle last made the partition wait.
    throttled_at_ms: Option<i64>,
}

/// The partitions that this node copies from one leader node, and the session they are fetched in.
#[derive(Debug)]
pub struct Core {
    options: Options,
    states: FxHashMap<PartitionId, PartitionFetchState>,
    /// Partitions that the next request has to look at, because something about them changed.
    changed: BTreeSet<PartitionId>,
    /// The partitions that are backing off, with the time at which each is fetched again.
    backing_off: BTreeSet<(i64, PartitionId)>,
    /// Partitions that the session knows and that are not wanted any more.
    forgotten: BTreeSet<PartitionId>,
    session_id: i32,
    session_epoch: i32,
    /// The ids of the requests in flight, each with the `generation` in which it was sent.
    in_flight: BTreeMap<u64, u64>,
    /// Counts the sessions, so that a response from an older session is recognised.
    generation: u64,
    /// The id of the next request.
    next_id: u64,
    /// After a failure, no request is sent to the leader before this time.
    backoff_until_ms: i64,
    /// The length of the last back-off from the leader, which the next failure doubles.
    backoff_ms: i64,
    /// The entries of the next flush report.
    reports: BTreeMap<PartitionId, FlushReport>,
    /// Delays the fetch after a small response until its records are flushed, so that the fetch can
    /// report the flush.
    fetch_delay: FetchDelay,
}

impl Core {
    /// A fetcher without partitions. It briefly delays the fetch after a small response, so that
    /// the fetch can carry the flush report. Call [`Self::next_request`] before
    /// [`Self::flush_report`].
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self {
            options,
            states: FxHashMap::default(),
            changed: BTreeSet::new(),
            backing_off: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            session_id: 0,
            session_epoch: 0,
            in_flight: BTreeMap::new(),
            generation: 0,
            next_id: 0,
            backoff_until_ms: 0,
            backoff_ms: 0,
            reports: BTreeMap::new(),
            fetch_delay: FetchDelay::default(),
        }
    }

    /// Fetches a partition from now on, in `leader_epoch`. A repeated call with a newer epoch
    /// starts over. One with the same epoch means that the ISR has changed, which may change the
    /// fetch position.
    pub fn add(&mut self, partition: Arc<Partition>, leader_epoch: LeaderEpoch) {
        let key = key_of(&partition);
        // New metadata may end the cause of a back-off, such as this node being fenced.
        (self.backoff_until_ms, self.backoff_ms) = (0, 0);
        if let Some(state) = self.states.get_mut(&key)
            && state.leader_epoch >= leader_epoch
            && Arc::ptr_eq(&state.partition, &partition)
        {
            if std::mem::take(&mut state.backoff_ms) > 0 {
                self.backing_off.remove(&(state.backoff_until_ms, key));
                state.backoff_until_ms = i64::MIN;
                self.changed.insert(key);
            }
            // A corrupt replica truncates its log once the leader no longer depends on it. Its
            // position then moves back, and must be sent again.
            let has_moved_back = |requested: &FetchPartition| {
                partition
                    .following()
                    .fetch_position()
                    .is_some_and(|position| position.end < requested.end)
            };
            if state.requested.as_ref().is_some_and(has_moved_back) {
                self.changed.insert(key);
            }
            return;
        }
        let requested = self.states.get_mut(&key).and_then(|state| state.requested.take());
        if requested.is_some() {
            // The session must not go on with what the old epoch asked for.
            self.forgotten.insert(key);
        }
        self.reports.remove(&key);
        self.states.insert(
            key,
            PartitionFetchState {
                partition,
                leader_epoch,
                requested: None,
                listed_in_request: 0,
                flow: Flow::Requested,
                backoff_until_ms: i64::MIN,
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
        let key = PartitionId::new(topic_id, partition);
        if let Some(state) = self.states.remove(&key)
            && state.requested.is_some()
        {
            self.forgotten.insert(key);
        }
        self.changed.remove(&key);
        self.reports.remove(&key);
    }

    /// How many partitions are copied.
    #[must_use]
    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// Whether this fetcher has no partitions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.states.is_empty()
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
        self.states.values().filter(|state| state.behind).count()
    }

    /// The partitions that are behind, and have just waited for the throttle.
    pub(super) fn throttled(&self, now_ms: i64) -> impl Iterator<Item = PartitionId> {
        // A throttled partition is checked again within `THROTTLE_CHECK_MS`. A fetch may run
        // between two waits, so any wait in the last `3 * THROTTLE_CHECK_MS` counts.
        let since_ms = Some(now_ms - 3 * THROTTLE_CHECK_MS);
        let states = self.states.iter();
        states
            .filter(move |(_, state)| state.behind && state.throttled_at_ms >= since_ms)
            .map(|(key, _)| *key)
    }

    /// The next request, if one is due: there is room for another request in flight, or there are
    /// changes that the requests in flight do not carry.
    pub fn next_request(&mut self, now_ms: i64) -> Option<InFlightFetch> {
        if !self.changed.is_empty() {
            self.fetch_delay.shorten_delay();
        }
        self.fetch_delay.advance(now_ms);
        if now_ms < self.backoff_until_ms {
            return None;
        }
        // The back-off is over, so only the partitions' own deadlines need a wake-up now.
        self.backoff_until_ms = 0;
        self.end_expired_back_offs(now_ms);
        let (has_capacity, may_report) = self.send_permissions();
        if !has_capacity && (!may_report || self.changed.is_empty()) {
            return None;
        }
        let partitions = self.take_changed_positions(now_ms);
        if partitions.is_empty()
            && !(has_capacity && self.states.values().any(|state| state.requested.is_some()))
        {
            return None;
        }
        self.fetch_delay.sent();
        if !self.has_session() {
            self.session_epoch = pipeline::FIRST_EPOCH;
        }
        let forgotten = std::mem::take(&mut self.forgotten).into_iter().collect();
        let session_id = self.session_id;
        let session_epoch = self.session_epoch;
        self.session_epoch = session_epoch.checked_add(1).unwrap_or(1);
        let id = self.next_id;
        self.next_id += 1;
        self.in_flight.insert(id, self.generation);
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
        Some(InFlightFetch { id, request })
    }

    /// When [`Self::next_request`] may return a request without any other event; `None` if only a
    /// response or a new partition can cause one.
    #[must_use]
    pub fn wakes_at_ms(&self) -> Option<i64> {
        if let Some(until_ms) = self.fetch_delay.delayed_until_ms() {
            return Some(until_ms);
        }
        if self.in_flight.is_empty() && self.backoff_until_ms > 0 && !self.states.is_empty() {
            return Some(self.backoff_until_ms);
        }
        self.backing_off.first().map(|(at_ms, _)| *at_ms)
    }

    /// Applies the response to request `id`.
    pub fn on_response(&mut self, now_ms: i64, id: u64, response: FetchResponse) {
        let Some(generation) = self.in_flight.remove(&id) else { return };
        if generation != self.generation {
            return;
        }
        if let Some(error) = response.error {
            purlin_base::debug!(leader = %self.options.leader, %error, "a fetch was refused");
            self.restart_session();
            // A lost session is restarted at once, but repeated losses must not cause a busy loop.
            let is_session_lost =
                matches!(error, ReplicaError::SessionNotFound | ReplicaError::SessionEpoch);
            if !is_session_lost || self.backoff_ms > 0 {
                self.back_off_from_leader(now_ms);
            } else {
                self.backoff_ms = REPLICA_BACKOFF_MS_MIN;
            }
            return;
        }
        self.session_id = response.session_id;
        if self.session_id == 0 {
            // The leader keeps no session: every request lists everything.
            self.restart_session();
        }
        match response.into_partitions() {
            Ok(partitions) => {
                self.backoff_ms = 0;
                let bytes = partitions.iter().map(|partition| partition.1.len()).sum();
                let mut awaited = self.fetch_delay.awaited();
                let is_small = FetchDelay::delays(bytes);
                for (partition, records) in partitions {
                    let target =
                        self.apply_partition_response(now_ms, id, &partition, records, is_small);
                    if let Some(end) = target {
                        let key = PartitionId::new(partition.topic_id, partition.partition);
                        awaited.insert(key, end);
                    }
                }
                self.fetch_delay.begin(now_ms, bytes, awaited);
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
        if self.in_flight.remove(&id) == Some(self.generation) {
            self.restart_session();
            self.back_off_from_leader(now_ms);
        }
    }

    /// Notes that a partition has flushed more, for the next [`Self::flush_report`].
    pub fn flushed(&mut self, topic_id: TopicId, partition: PartitionIndex, report: FlushReport) {
        let key = PartitionId::new(topic_id, partition);
        self.fetch_delay.flushed(key, report.flushed);
        let Some(state) = self.states.get(&key) else { return };
        if state.leader_epoch != report.leader_epoch || report.leader != self.options.leader {
            return;
        }
        match (state.flow, &state.requested) {
            _ if !report.agreed => _ = self.changed.insert(key),
            (Flow::Streaming(_), Some(requested)) => {
                self.changed.extend((requested.flushed < report.flushed).then_some(key))
            }
            // The partition is not streaming. Listing it in a fetch would make this follower ignore
            // the response that may be on its way, so a flush report carries the offset.
            _ => _ = self.reports.insert(key, report),
        }
    }

    /// The report of what was flushed since the last one, with at most one entry for each
    /// partition. Send it at once, and pass its outcome to [`Self::on_report`].
    pub fn flush_report(&mut self) -> Option<Report> {
        // Without a session, the report is held back while a fetch is delayed, because that fetch
        // will carry it. Within a session it is not held back: each small response may begin a new
        // delay, so the report could wait forever.
        let is_delayed = !self.has_session() && self.fetch_delay.delayed_until_ms().is_some();
        if self.reports.is_empty() || is_delayed {
            return None;
        }
        let partitions = std::mem::take(&mut self.reports).into_iter().map(|(key, report)| {
            let PartitionId { topic_id, partition } = key;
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
    /// not accept, because the high watermark would otherwise wait for the next record.
    pub fn on_report(&mut self, report: &Report, response: Option<&ReportResponse>) {
        let all_reported = || {
            report
                .partitions
                .iter()
                .map(|entry| PartitionId::new(entry.topic_id, entry.partition))
                .collect()
        };
        let to_resend: Vec<PartitionId> = match response {
            Some(ReportResponse { error: None, failed }) => failed
                .iter()
                .map(|(topic_id, partition, _)| PartitionId::new(*topic_id, *partition))
                .collect(),
            _ => all_reported(),
        };
        let assigned = to_resend.into_iter().filter(|key| self.states.contains_key(key));
        self.changed.extend(assigned);
    }
}

impl Core {
    /// Whether the leader has confirmed the session.
    fn has_session(&self) -> bool {
        self.session_id != 0
    }

    /// Returns two flags: whether a request may be sent just to wait for records, and whether one
    /// may be sent to list changed partitions.
    fn send_permissions(&self) -> (bool, bool) {
        let in_flight = self.in_flight.len();
        // Only a session that the leader has confirmed takes a second request.
        if !self.has_session() {
            return (in_flight == 0 && self.fetch_delay.delayed_until_ms().is_none(), false);
        }
        (
            self.fetch_delay.has_capacity(in_flight),
            in_flight <= REPLICA_PIPELINE_DEPTH && !self.fetch_delay.delays_changes(),
        )
    }

    /// Lists every partition again, in a new session.
    fn restart_session(&mut self) {
        self.generation += 1;
        // The fetches that wait at the leader are forgotten, so that they do not delay the new
        // session. The leader ends them when that session begins.
        if self.has_session() {
            self.in_flight.clear();
        }
        self.session_id = 0;
        self.session_epoch = 0;
        self.forgotten.clear();
        for (key, state) in &mut self.states {
            state.requested = None;
            state.backlog.interrupt();
            if state.backoff_until_ms == i64::MIN {
                self.changed.insert(*key);
            }
        }
    }

    /// Backs off from the leader, for longer after each failure.
    fn back_off_from_leader(&mut self, now_ms: i64) {
        self.backoff_ms = doubled_backoff(self.backoff_ms);
        self.backoff_until_ms = now_ms + self.backoff_ms;
    }

    /// Marks the partitions whose back-off is over as changed, so that the next request lists them.
    fn end_expired_back_offs(&mut self, now_ms: i64) {
        while let Some((at_ms, key)) = self.backing_off.first().copied()
            && at_ms <= now_ms
        {
            self.backing_off.pop_first();
            if let Some(state) = self.states.get_mut(&key)
                && state.backoff_until_ms == at_ms
            {
                state.backoff_until_ms = i64::MIN;
                self.changed.insert(key);
            }
        }
    }

    /// The fetch positions of the changed partitions. Those that cannot be fetched leave the
    /// session.
    fn take_changed_positions(&mut self, now_ms: i64) -> Vec<FetchPartition> {
        let mut listed =
            Vec::with_capacity(self.changed.len().min(REPLICA_PARTITIONS_PER_REQUEST_MAX));
        let throttle = Arc::clone(&self.options.throttle);
        let mut throttle = throttle.lock().unwrap_or_else(PoisonError::into_inner);
        while listed.len() < REPLICA_PARTITIONS_PER_REQUEST_MAX
            && let Some(key) = self.changed.pop_first()
        {
            let Some(state) = self.states.get_mut(&key) else { continue };
            if state.backoff_until_ms != i64::MIN {
                continue;
            }
            if state.behind
                && !state.backlog.is_unthrottled()
                && let Some(opens_ms) = throttle.throttled_until_ms(key, now_ms)
            {
                state.throttled_at_ms = Some(now_ms);
                // The wait is capped, because the rate may be raised meanwhile.
                let until_ms = opens_ms.min(now_ms + THROTTLE_CHECK_MS);
                self.back_off_partition_until(key, until_ms);
                continue;
            }
            match state.position(key) {
                Some((position, is_verified)) => {
                    let is_reported = |report: &FlushReport| report.flushed <= position.flushed;
                    if self.reports.get(&key).is_some_and(is_reported) {
                        self.reports.remove(&key);
                    }
                    let was_requested = state.requested.replace(position.clone()).is_some();
                    if !(was_requested
                        && is_verified
                        && state.flow == Flow::Streaming(position.end))
                    {
                        (state.listed_in_request, state.flow) = (self.next_id, Flow::Requested);
                        // The partition is also listed as forgotten, or the leader would continue
                        // after what it has already sent.
                        if self.session_id != 0 {
                            self.forgotten.insert(key);
                        } else {
                            self.forgotten.remove(&key);
                        }
                    }
                    listed.push(position);
                }
                // The replica is stopped, or does not follow in this epoch yet. New metadata
                // settles that.
                None => self.back_off_partition(key, now_ms),
            }
        }
        listed
    }

    /// Takes a partition out of the session until `until_ms`.
    fn back_off_partition_until(&mut self, key: PartitionId, until_ms: i64) {
        let Some(state) = self.states.get_mut(&key) else { return };
        if state.requested.take().is_some() {
            self.forgotten.insert(key);
        }
        state.backoff_until_ms = until_ms;
        self.backing_off.insert((until_ms, key));
    }

    /// Takes a partition out of the session for its next, doubled back-off.
    fn back_off_partition(&mut self, key: PartitionId, now_ms: i64) {
        let Some(state) = self.states.get_mut(&key) else { return };
        state.backoff_ms = doubled_backoff(state.backoff_ms);
        let until_ms = now_ms + state.backoff_ms;
        self.back_off_partition_until(key, until_ms);
    }

    /// How long the leader may hold the next fetch: at most until the next back-off ends.
    fn wait_ms(&self, now_ms: i64) -> u32 {
        let next =
            self.backing_off.first().map_or(i64::MAX, |(at_ms, _)| at_ms.saturating_sub(now_ms));
        let next = u32::try_from(next.max(1)).unwrap_or(u32::MAX);
        self.options.wait_ms_max.min(next)
    }

    /// Applies one partition's part of the response to request `id`.
    ///
    /// Several requests may be open, and a response that waited for the disk arrives late. It does
    /// not say which position it refers to, so applying it to a later position could truncate
    /// records that were copied in between. Such a response is ignored. That loses nothing, because
    /// listing a partition again makes the leader forget what it has sent.
    ///
    /// Returns the offset whose flush the next fetch should wait for, if the response `is_small`.
    fn apply_partition_response(
        &mut self,
        now_ms: i64,
        id: u64,
        partition_response: &FetchedPartition,
        records: Bytes,
        is_small: bool,
    ) -> Option<Offset> {
        let key = PartitionId::new(partition_response.topic_id, partition_response.partition);
        let state = self.states.get_mut(&key).filter(|state| id >= state.listed_in_request)?;
        let mut requested = state.requested.clone()?;
        // Later responses are ignored until the partition is listed again, unless this one is
        // applied and the code below restores `flow`.
        let flow = std::mem::replace(&mut state.flow, Flow::Interrupted);
        let Some(end) = flow.admit(requested.end, partition_response, &records) else {
            self.changed.insert(key);
            return None;
        };
        requested.end = end;
        let has_producer_snapshot =
            matches!(partition_response.outcome, Ok(Fetched { diverging: Some(_), .. }));
        let producer_snapshot = if has_producer_snapshot { records.clone() } else { Bytes::new() };
        let response = match partition_response.outcome {
            Ok(Fetched { diverging: Some((LeaderEpoch::NONE, end)), log_start, .. }) => {
                LeaderResponse::OutOfRange { start: log_start, end }
            }
            Ok(Fetched { diverging: Some((epoch, end)), log_start, .. }) => {
                LeaderResponse::Diverging { epoch, end, log_start }
            }
            Ok(Fetched { high_watermark, log_start, unneeded_above, .. }) => {
                if let Some(offset) = unneeded_above {
                    state
                        .partition
                        .integrity()
                        .truncate_if_unneeded(requested.leader_epoch, offset);
                }
                LeaderResponse::Records { high_watermark, log_start, records }
            }
            Err(ReplicaError::OffsetOutOfRange { start, end }) => {
                LeaderResponse::OutOfRange { start, end }
            }
            Err(ReplicaError::ResendPosition) => {
                self.changed.insert(key);
                return None;
            }
            Err(error) => {
                purlin_base::debug!(partition = %state.partition.topic_partition(), %error, "not served");
                self.back_off_partition(key, now_ms);
                return None;
            }
        };
        let applied = state.partition.following().apply_response(
            requested.leader_epoch,
            requested.end,
            response,
            producer_snapshot,
        );
        let follower_status = state.partition.following().status();
        if let (Ok(Applied::Records { bytes, .. }), Ok(fetched)) =
            (&applied, &partition_response.outcome)
            && let Some(position) = follower_status.map(|status| status.position)
        {
            let charged_bytes =
                state.backlog.advance(requested.end, position.end, fetched.high_watermark, *bytes);
            if charged_bytes > 0 {
                let throttle = &self.options.throttle;
                throttle.lock().unwrap_or_else(PoisonError::into_inner).charge(
                    key,
                    charged_bytes,
                    now_ms,
                );
            }
        }
        match applied {
            Ok(Applied::Records { bytes, behind }) => {
                state.backoff_ms = 0;
                let is_idle = bytes == 0 && !behind;
                if !is_idle {
                    state.behind = behind;
                }
                let streaming_status = follower_status.filter(|status| {
                    status.is_verified && !behind && is_regular_response(partition_response)
                });
                if let Some(follower_status) = streaming_status {
                    state.flow = Flow::Streaming(follower_status.position.end);
                } else if is_idle && flow == Flow::Requested {
                    state.flow = flow;
                }
                let target = follower_status
                    .and_then(|status| status.flush_target)
                    .filter(|_| is_small && bytes > 0 && !behind);
                // The leader must learn the new log start, because DeleteRecords waits for it.
                let has_new_log_start = follower_status.map(|status| status.position.log_start)
                    != Some(requested.log_start);
                let is_listed_after_flush = streaming_status.is_some() && target.is_some();
                if has_new_log_start
                    || state.flow == Flow::Interrupted
                    || !(is_idle || is_listed_after_flush)
                {
                    self.changed.insert(key);
                }
                return target;
            }
            Ok(Applied::Truncated) => {
                self.changed.insert(key);
            }
            // Something else has changed the log, or its corruption is yet to be truncated.
            Ok(Applied::Stale) => self.back_off_partition(key, now_ms),
            Err(FollowError::DiskFull(reason)) => {
                purlin_base::warn!(
                    partition = %state.partition.topic_partition(), reason,
                    "not replicated until the disk has free space"
                );
                state.backlog.interrupt();
                self.back_off_partition_until(key, now_ms + REPLICA_DISK_FULL_RETRY_MS);
            }
            Err(FollowError::Refused(reason)) => {
                purlin_base::error!(
                    partition = %state.partition.topic_partition(), leader = %self.options.leader,
                    reason, "fetching again"
                );
                self.back_off_partition(key, now_ms);
            }
            // The partition reports its own failure to the node.
            Err(FollowError::Stopped(_)) => self.remove(key.topic_id, key.partition),
        }
        None
    }
}

impl PartitionFetchState {
    /// The position to fetch from, and whether the log is intact and known to be a prefix of the
    /// leader's. `None` unless the replica follows in `self.leader_epoch`.
    fn position(
        &self,
        PartitionId { topic_id, partition }: PartitionId,
    ) -> Option<(FetchPartition, bool)> {
        let FollowerStatus { position, is_verified, .. } = self.partition.following().status()?;
        let listed = FetchPartition {
            topic_id,
            partition,
            leader_epoch: position.leader_epoch,
            end: position.end,
            last_epoch: position.last_epoch,
            flushed: position.flushed,
            log_start: position.log_start,
            high_watermark: position.high_watermark,
        };
        (position.leader_epoch == self.leader_epoch).then_some((listed, is_verified))
    }
}

fn key_of(partition: &Partition) -> PartitionId {
    PartitionId::new(partition.topic_id(), partition.topic_partition().partition)
}

fn doubled_backoff(backoff_ms: i64) -> i64 {
    backoff_ms.saturating_mul(2).clamp(REPLICA_BACKOFF_MS_MIN, REPLICA_BACKOFF_MS_MAX)
}
