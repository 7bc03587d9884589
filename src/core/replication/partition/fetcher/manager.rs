//! The follower's replica fetchers: one task for each leader node, which makes the RPC calls that
//! the fetcher's `Core` asks for. These are fetches, and reports of how far the logs are flushed.

use super::{Core, InFlightFetch, ListedReplicas, Options, Throttle};
use crate::limits::REPLICA_CALL_MS_MAX;
use crate::partition::Partition;
use crate::partition::contact::LastResponse;
use crate::replica::FlushReport;
use futures::future::BoxFuture;
use purlin_base::env::alarm::Alarm;
use purlin_base::env::clock::Clock;
use purlin_base::env::repoll::repolled;
use purlin_base::env::{spawn, wakeups};
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, PartitionId, PartitionIndex, TopicId};
use purlin_rpc::Pool;
use purlin_rpc::replica::{FetchResponse, RangeRequest, Report, ReportResponse};
use purlin_storage::batch_flushes;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The options of a `Manager`.
#[derive(Debug, Clone)]
pub struct ManagerOptions {
    /// This node.
    pub node: NodeId,
    /// The broker epoch of this node's registration.
    pub broker_epoch: BrokerEpoch,
    /// Connections to the other nodes.
    pub pool: Pool,
    /// The clock for back-offs and throttling.
    pub clock: Arc<dyn Clock>,
    /// `follower.replication.throttled.rate`: the bytes per second that all lagging partitions may
    /// copy together.
    pub throttled_rate: u64,
}

/// All fetchers of a node. Calls do not block; they may be made from any thread.
#[derive(Debug)]
pub struct Manager {
    pool: Pool,
    clock: Arc<dyn Clock>,
    node: NodeId,
    /// Limits the rate at which lagging partitions catch up. All fetchers share it.
    throttle: Arc<Mutex<Throttle>>,
    runtime: tokio::runtime::Handle,
    inner: Mutex<Inner>,
}

/// The part of the manager that changes.
#[derive(Debug)]
struct Inner {
    broker_epoch: BrokerEpoch,
    /// The fetchers, by leader node. Idle ones are kept, since there is at most one for each node.
    workers: BTreeMap<NodeId, Arc<Worker>>,
    /// The leader node from which each partition is fetched.
    leader_by_partition: BTreeMap<PartitionId, NodeId>,
    stopped: bool,
}

/// The fetcher for one leader node. Its task and the manager share it.
#[derive(Debug)]
struct Worker {
    leader: NodeId,
    pool: Pool,
    clock: Arc<dyn Clock>,
    state: Mutex<WorkerState>,
    /// What each partition has flushed since the last report. It has its own lock, so that the
    /// flusher never waits while a response is being applied.
    flushed: Mutex<FxHashMap<PartitionId, FlushReport>>,
    /// When the leader last responded to a fetch.
    last_response: Arc<LastResponse>,
    /// Wakes the task when there may be something new to send, or it must stop.
    wake: Notify,
    /// Runs the appends of fetched records. An append may block, so the thread first hands its
    /// other tasks over to another thread. This helper keeps those handovers rare.
    append_handover: spawn::Handover,
}

#[derive(Debug)]
struct WorkerState {
    /// The fetcher's state machine, which decides which calls to make.
    core: Core,
    /// The leader's RPC address.
    address: String,
    stopped: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic in a fetcher may leave its session half updated. That is safe, because the leader
    // refuses a request that does not fit, and the session then restarts.
    spawn::lock_in_place(mutex).unwrap_or_else(PoisonError::into_inner)
}

impl Manager {
    /// Creates a manager without partitions. Its fetchers run on the current Tokio runtime.
    ///
    /// # Panics
    /// Outside of a runtime.
    #[must_use]
    pub fn new(options: ManagerOptions) -> Arc<Self> {
        let ManagerOptions { node, broker_epoch, pool, clock, throttled_rate } = options;
        let throttle = Throttle::new(throttled_rate, clock.monotonic_ms());
        let workers = BTreeMap::new();
        let leader_by_partition = BTreeMap::new();
        Arc::new(Self {
            pool,
            clock,
            node,
            throttle: Arc::new(Mutex::new(throttle)),
            runtime: tokio::runtime::Handle::current(),
            inner: Mutex::new(Inner { broker_epoch, workers, leader_by_partition, stopped: false }),
        })
    }

    /// Starts to copy a partition from `leader` at `address` in `leader_epoch`, and stops copying
    /// it from any other node. The partition must already have been told to follow
    /// ([`Partition::assign`]).
    pub fn assign(
        &self,
        partition: &Arc<Partition>,
        leader: NodeId,
        address: &str,
        leader_epoch: LeaderEpoch,
    ) {
        let key = PartitionId::new(partition.topic_id(), partition.topic_partition().partition);
        let mut inner = lock(&self.inner);
        if inner.stopped {
            return;
        }
        if let Some(before) =
            inner.leader_by_partition.insert(key, leader).filter(|node| *node != leader)
            && let Some(worker) = inner.workers.get(&before)
        {
            lock(&worker.state).core.remove(key.topic_id, key.partition);
        }
        let broker_epoch = inner.broker_epoch;
        let worker = inner
            .workers
            .entry(leader)
            .or_insert_with(|| self.start_worker(leader, address, broker_epoch));
        {
            let mut state = lock(&worker.state);
            if state.address != address {
                address.clone_into(&mut state.address);
            }
            if state.core.is_empty() {
                // A fetcher without partitions sends no requests, so its last response may be old.
                // The time is reset, or the new partition would count its leader as silent.
                worker.last_response.renew(self.clock.monotonic_ms());
            }
            partition.leader_contact.set(&worker.last_response);
            state.core.add(Arc::clone(partition), leader_epoch);
        }
        worker.wake.notify_one();
    }

    /// Stops copying a partition.
    pub fn remove(&self, topic_id: TopicId, partition: PartitionIndex) {
        let mut inner = lock(&self.inner);
        if let Some(leader) =
            inner.leader_by_partition.remove(&PartitionId::new(topic_id, partition))
            && let Some(worker) = inner.workers.get(&leader)
        {
            lock(&worker.state).core.remove(topic_id, partition);
        }
    }

    /// Gives all fetchers the broker epoch of this node's new registration.
    pub fn set_broker_epoch(&self, broker_epoch: BrokerEpoch) {
        let mut inner = lock(&self.inner);
        inner.broker_epoch = broker_epoch;
        for worker in inner.workers.values() {
            lock(&worker.state).core.set_broker_epoch(broker_epoch);
            worker.wake.notify_one();
        }
    }

    /// Changes the address at which `leader` is reached.
    pub fn set_address(&self, leader: NodeId, address: &str) {
        if let Some(worker) = lock(&self.inner).workers.get(&leader) {
            address.clone_into(&mut lock(&worker.state).address);
        }
    }

    /// Changes the rate at which lagging partitions may catch up.
    pub fn set_throttled_rate(&self, bytes_per_second: u64) {
        lock(&self.throttle).set_rate(bytes_per_second, self.clock.monotonic_ms());
    }

    /// Limits the catch-up of the replicas in `listed` to the rate that `listed` gives. The node's
    /// general rate then does not apply to them.
    pub fn set_listed_replicas(&self, listed: Option<ListedReplicas>) {
        lock(&self.throttle).set_listed(listed, self.clock.monotonic_ms());
    }

    /// Sets additional limits for the new replicas of throttled reassignments, with one entry for
    /// each rate.
    pub fn set_throttled_moves(&self, moves: Vec<ListedReplicas>) {
        lock(&self.throttle).set_moves(moves, self.clock.monotonic_ms());
    }

    /// The partitions that a throttle holds back now.
    pub fn throttled(&self) -> Vec<PartitionId> {
        let workers: Vec<_> = lock(&self.inner).workers.values().cloned().collect();
        let now_ms = self.clock.monotonic_ms();
        let throttled_by =
            |worker: &Arc<Worker>| Vec::from_iter(lock(&worker.state).core.throttled(now_ms));
        workers.iter().flat_map(throttled_by).collect()
    }

    /// Passes on what a partition flushed; called by
    /// [`Notices::flushed_as_follower`](crate::partition::Notices::flushed_as_follower).
    pub fn flushed(&self, topic_id: TopicId, partition: PartitionIndex, report: FlushReport) {
        let worker = lock(&self.inner).workers.get(&report.leader).cloned();
        if let Some(worker) = worker {
            lock(&worker.flushed).insert(PartitionId::new(topic_id, partition), report);
            wakeups::wake(worker.into());
        }
    }

    /// How many partitions are known to be behind what their leaders have committed.
    #[must_use]
    pub fn behind_count(&self) -> usize {
        let workers: Vec<_> = lock(&self.inner).workers.values().cloned().collect();
        workers.iter().map(|worker| lock(&worker.state).core.behind_count()).sum()
    }

    /// Asks any replica for the batches of a range that is being repaired.
    pub async fn read_range(
        &self,
        peer: NodeId,
        address: &str,
        request: &RangeRequest,
    ) -> Result<bytes::Bytes, purlin_rpc::Error> {
        let timeout = Duration::from_millis(REPLICA_CALL_MS_MAX);
        self.pool.bulk(peer, address).read_range(request, timeout).await
    }

    /// Ends all tasks. Nothing is copied any more.
    pub fn stop(&self) {
        let mut inner = lock(&self.inner);
        inner.stopped = true;
        inner.leader_by_partition.clear();
        for worker in std::mem::take(&mut inner.workers).into_values() {
            lock(&worker.state).stopped = true;
            worker.wake.notify_one();
        }
    }

    fn start_worker(&self, leader: NodeId, address: &str, epoch: BrokerEpoch) -> Arc<Worker> {
        let options = Options::new(self.node, epoch, leader, Arc::clone(&self.throttle));
        let core = Core::new(options);
        let address = address.to_owned();
        let worker = Arc::new(Worker {
            leader,
            pool: self.pool.clone(),
            clock: Arc::clone(&self.clock),
            state: Mutex::new(WorkerState { core, address, stopped: false }),
            flushed: Mutex::default(),
            last_response: Arc::default(),
            wake: Notify::new(),
            append_handover: spawn::Handover::default(),
        });
        let _in_runtime = self.runtime.enter();
        let run = Arc::clone(&worker).run();
        spawn::spawn("replica fetcher", async { repolled(pin!(run)).await });
        worker
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A call that ended.
enum FinishedCall {
    /// A fetch's id, and its result.
    Fetch(u64, Result<FetchResponse, purlin_rpc::Error>),
    /// A flush report, and the result of sending it.
    Report(Report, Result<ReportResponse, purlin_rpc::Error>),
}

/// The calls in flight, oldest first. They are sent, and their responses applied, in that order.
type Calls = Vec<BoxFuture<'static, FinishedCall>>;

/// Removes and returns the oldest call that has finished.
fn poll_oldest_finished(calls: &mut Calls, cx: &mut Context<'_>) -> Poll<FinishedCall> {
    for (index, call) in calls.iter_mut().enumerate() {
        if let Poll::Ready(finished) = call.as_mut().poll(cx) {
            drop(calls.remove(index));
            return Poll::Ready(finished);
        }
    }
    Poll::Pending
}

impl std::task::Wake for Worker {
    fn wake(self: Arc<Self>) {
        self.wake.notify_one();
    }
}

impl Worker {
    async fn run(self: Arc<Self>) {
        let mut calls = Calls::new();
        let mut alarm = Alarm::default();
        let mut flushed = FxHashMap::default();
        // One report at a time: what is flushed meanwhile goes with the next.
        let mut reporting = false;
        loop {
            let wait_ms = {
                let mut state = lock(&self.state);
                if state.stopped {
                    return;
                }
                std::mem::swap(&mut flushed, &mut *lock(&self.flushed));
                for (&PartitionId { topic_id, partition }, &report) in &flushed {
                    state.core.flushed(topic_id, partition, report);
                }
                flushed.clear();
                let now_ms = self.clock.monotonic_ms();
                while let Some(sent) = state.core.next_request(now_ms) {
                    calls.push(self.fetch(&state.address, sent));
                }
                if !reporting && let Some(report) = state.core.flush_report() {
                    calls.push(self.report(&state.address, report));
                    reporting = true;
                }
                state.core.wakes_at_ms().map(|at_ms| at_ms.saturating_sub(now_ms).max(1))
            };
            let timer = async {
                match wait_ms {
                    Some(ms) => {
                        alarm.until(Instant::now() + Duration::from_millis(ms.unsigned_abs())).await
                    }
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                finished = poll_fn(|cx| poll_oldest_finished(&mut calls, cx)) => {
                    reporting &= !matches!(finished, FinishedCall::Report(..));
                    self.apply_finished_call(finished);
                }
                () = self.wake.notified() => {}
                () = timer => {}
            }
        }
    }

    fn apply_finished_call(&self, finished: FinishedCall) {
        let now_ms = self.clock.monotonic_ms();
        if matches!(&finished, FinishedCall::Fetch(_, Ok(response)) if response.error.is_none()) {
            self.last_response.renew(now_ms);
        }
        let mut state = lock(&self.state);
        match finished {
            FinishedCall::Fetch(id, Ok(response)) if !response.records.is_empty() => {
                let bytes = response.records.iter().map(bytes::Bytes::len).sum();
                let append = || state.core.on_response(now_ms, id, response);
                self.append_handover.run(|| batch_flushes(bytes, append));
            }
            FinishedCall::Fetch(id, Ok(response)) => state.core.on_response(now_ms, id, response),
            FinishedCall::Fetch(id, Err(error)) => {
                purlin_base::debug!(leader = %self.leader, %error, "a replica fetch failed");
                state.core.on_failure(now_ms, id);
            }
            FinishedCall::Report(report, Ok(response)) => {
                state.core.on_report(&report, Some(&response))
            }
            FinishedCall::Report(report, Err(error)) => {
                purlin_base::debug!(leader = %self.leader, %error, "a flush report failed");
                state.core.on_report(&report, None);
            }
        }
    }

    fn fetch(&self, address: &str, sent: InFlightFetch) -> BoxFuture<'static, FinishedCall> {
        let peer = self.pool.bulk(self.leader, address);
        let wait_ms = u64::from(sent.request.wait_ms_max) + REPLICA_CALL_MS_MAX;
        Box::pin(async move {
            let response = peer.fetch(&sent.request, Duration::from_millis(wait_ms)).await;
            FinishedCall::Fetch(sent.id, response)
        })
    }

    fn report(&self, address: &str, report: Report) -> BoxFuture<'static, FinishedCall> {
        let peer = self.pool.bulk(self.leader, address);
        Box::pin(async move {
            let timeout = Duration::from_millis(REPLICA_CALL_MS_MAX);
            let response = peer.report(&report, timeout).await;
            FinishedCall::Report(report, response)
        })
    }
}
