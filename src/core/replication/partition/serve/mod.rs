//! The leader's side of replication: serves followers' fetch sessions (KIP-227).
//!
//! [`ReplicaServer::begin`] and [`ReplicaServer::poll`] are synchronous, for the simulator;
//! [`ReplicaServer::fetch`] waits for changes in between.
//!
//! Sessions are pipelined: several requests of one follower wait at once, and the oldest gets the
//! next changes. A request is *displaced* when newer ones push it out of the session's queue, and
//! then responds at once. A follower *lists* a partition by naming it in a request. A response's
//! records are *cold* if they still have to be read from disk.
//!
//! Invariants:
//! - After a response for a partition, the next one either continues its records, or waits until
//!   the follower has listed the partition again. So nothing is sent twice.
//! - A request that is not the next of its session ends that session: the follower then lists
//!   every partition (KIP-227), and none is silently left out.
//! - Sessions, their partitions, and the bytes of one response are bounded.
//!
//! No lock is held across an await, and no bytes are served whose checksum was not verified.

mod cold;
pub(crate) mod ready;
mod session;
mod update;

pub(crate) use ready::{Index, ReadyQueue};
pub(crate) use update::{Batch, Update};

use crate::limits::{
    REPLICA_CALL_MS_MAX, REPLICA_FETCH_BYTES_MAX, REPLICA_FETCH_WAIT_MS_MAX,
    REPLICA_SESSION_PARTITIONS_MAX,
};
use crate::partition::Table;
use crate::partition::followers::{PartitionResponse, ResponseRecords};
use bytes::Bytes;
use cold::ColdReads;
use futures::future::{BoxFuture, OptionFuture};
use purlin_base::env::clock::Clock;
use purlin_base::env::{repoll, spawn, wakeups};
use purlin_base::limits::METADATA_BROKERS_MAX;
use purlin_base::types::memory::MemoryBudget;
use purlin_base::types::{LeaderEpoch, NodeId, PartitionId};
use purlin_rpc::replica::{
    FetchRequest, FetchResponse, Fetched, FetchedPartition, RangeRequest, ReplicaError, Report,
    ReportPartition, ReportResponse,
};
use session::{Part, Session};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// The most fetch sessions that a leader keeps: one per node of the largest cluster.
const REPLICA_SESSIONS_MAX: usize = METADATA_BROKERS_MAX;

/// Serves the followers of this node's partitions.
#[derive(Debug)]
pub struct ReplicaServer {
    /// This node's partitions.
    table: Arc<Table>,
    clock: Arc<dyn Clock>,
    sessions: Mutex<Sessions>,
    /// Wakes the requests that arrived out of order, whenever a session has accepted one.
    request_accepted: Notify,
    /// Reads the cold records of responses from disk.
    cold: ColdReads,
}

#[derive(Debug, Default)]
struct Sessions {
    by_replica: BTreeMap<NodeId, Arc<Mutex<Session>>>,
    /// The counter from which the newest session's id was made.
    last_id: i32,
}

/// A fetch that has begun and awaits its response.
#[derive(Debug)]
pub struct PendingFetch {
    session: Arc<Mutex<Session>>,
    /// Lists the session's partitions that may have something to send, and wakes its requests.
    ready: Arc<ReadyQueue>,
    session_epoch: i32,
    bytes_max: usize,
    deadline_ms: i64,
}

/// A response whose cold records have yet to be read.
#[derive(Debug)]
struct UnsentResponse {
    session_id: i32,
    session_epoch: i32,
    parts: Vec<Part>,
}

impl PendingFetch {
    /// The latest time for the response, on the server's monotonic clock.
    #[must_use]
    pub fn deadline_ms(&self) -> i64 {
        self.deadline_ms
    }

    /// The time at which a response may be due without any other event.
    #[must_use]
    pub fn wakes_at_ms(&self) -> i64 {
        self.ready.due_at_ms().unwrap_or(i64::MAX).min(self.deadline_ms)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A poisoned lock is safe to use: the session is still a set of partitions, and the follower's
    // next request that does not fit ends it.
    spawn::lock_in_place(mutex).unwrap_or_else(PoisonError::into_inner)
}

impl ReplicaServer {
    /// A server without sessions, for the partitions of `table`.
    #[must_use]
    pub fn new(table: Arc<Table>, clock: Arc<dyn Clock>) -> Arc<Self> {
        Self::with_memory_budget(table, clock, MemoryBudget::default())
    }

    /// As [`Self::new`], but `budget` limits the memory for reading large batches.
    pub fn with_memory_budget(
        table: Arc<Table>,
        clock: Arc<dyn Clock>,
        budget: MemoryBudget,
    ) -> Arc<Self> {
        let sessions = Mutex::default();
        let request_accepted = Notify::new();
        Arc::new(Self { table, clock, sessions, request_accepted, cold: ColdReads::new(budget) })
    }

    /// Applies a request to its session. `caller` is the authenticated sender.
    ///
    /// # Errors
    /// Why the whole request is refused.
    pub fn begin(
        &self,
        caller: NodeId,
        request: FetchRequest,
    ) -> Result<PendingFetch, ReplicaError> {
        if request.replica != caller {
            return Err(ReplicaError::NotReplica);
        }
        let now_ms = self.clock.monotonic_ms();
        let session = self.find_or_start_session(&request, now_ms)?;
        let mut locked = lock(&session);
        locked.used_ms = now_ms;

        locked.next_epoch = request.session_epoch.checked_add(1).unwrap_or(1);
        for key in request.forgotten {
            locked.forget(key);
        }
        // The flushed offsets in this request may commit writes in many partitions. The wake-ups
        // are batched, so that a task that waits for several of those commits is woken only once.
        let was_response_small = locked.was_response_small();
        let list_all = || {
            request.partitions.into_iter().all(|requested| {
                locked.list_partition(requested, request.session_id == 0, &self.table, now_ms);
                locked.len() <= REPLICA_SESSION_PARTITIONS_MAX
            })
        };
        if !repoll::wake_in_sequence(was_response_small, || wakeups::batched(list_all)) {
            locked.closed = true;
            return Err(ReplicaError::Busy);
        }
        locked.enqueue(request.session_epoch);
        let ready = Arc::clone(&locked.ready);
        drop(locked);
        // The session's waiting requests are woken, because this one may have displaced them from
        // the queue, and they must then respond at once.
        ready.notify.notify_waiters();
        self.request_accepted.notify_waiters();
        let wait_ms = request.wait_ms_max.min(REPLICA_FETCH_WAIT_MS_MAX);
        Ok(PendingFetch {
            session,
            ready,
            session_epoch: request.session_epoch,
            bytes_max: request.bytes_max.min(REPLICA_FETCH_BYTES_MAX) as usize,
            deadline_ms: now_ms.saturating_add(i64::from(wait_ms)),
        })
    }

    /// The session that a request continues, or a new one.
    fn find_or_start_session(
        &self,
        request: &FetchRequest,
        now_ms: i64,
    ) -> Result<Arc<Mutex<Session>>, ReplicaError> {
        let mut sessions = lock(&self.sessions);
        if request.session_id == 0 {
            // A follower has one fetcher for this node, so its older session is over.
            if let Some(old) = sessions.by_replica.remove(&request.replica) {
                close(&old);
            }
            sessions.evict_oldest_if_full(now_ms);
            sessions.last_id = sessions.last_id.checked_add(1).unwrap_or(1);
            let id = super::pipeline::session_id(sessions.last_id);
            let session = Session::new(id, request.replica, request.broker_epoch);
            let session = Arc::new(Mutex::new(session));
            sessions.by_replica.insert(request.replica, Arc::clone(&session));
            return Ok(session);
        }
        let Some(session) = sessions.by_replica.get(&request.replica).cloned() else {
            return Err(ReplicaError::SessionNotFound);
        };
        let locked = lock(&session);
        if locked.id != request.session_id
            || locked.broker_epoch != request.broker_epoch
            || locked.closed
        {
            return Err(ReplicaError::SessionNotFound);
        }
        if locked.next_epoch != request.session_epoch {
            drop(locked);
            sessions.by_replica.remove(&request.replica);
            close(&session);
            return Err(ReplicaError::SessionEpoch);
        }
        drop(locked);
        Ok(session)
    }

    /// The response, if a partition has changed, the wait is over, or a later request has displaced
    /// this one. May wait for the disk.
    pub fn poll(&self, fetching: &PendingFetch) -> Option<FetchResponse> {
        match self.gather(fetching)? {
            Ok(mut unsent) => {
                for part in &mut unsent.parts {
                    let _ = part.load(usize::MAX, std::convert::identity);
                }
                Some(unsent.finish())
            }
            Err(error) => Some(FetchResponse::refused(error)),
        }
    }

    /// Collects the response to a fetch without reading cold records. `None` means that the fetch
    /// must keep waiting.
    fn gather(&self, fetching: &PendingFetch) -> Option<Result<UnsentResponse, ReplicaError>> {
        let now_ms = self.clock.monotonic_ms();
        let mut session = lock(&fetching.session);
        if session.closed {
            return Some(Err(ReplicaError::SessionNotFound));
        }
        let session_id = session.id;
        let session_epoch = fetching.session_epoch;
        let index = session.index_of(fetching.session_epoch);
        let is_expired = now_ms >= fetching.deadline_ms;
        let parts = match index {
            Some(0) => session.gather(now_ms, fetching.bytes_max, is_expired),
            _ => Vec::new(),
        };
        if index.is_some() && !is_expired && parts.is_empty() {
            return None;
        }
        session.dequeue(fetching.session_epoch);
        Some(Ok(UnsentResponse { session_id, session_epoch, parts }))
    }

    /// Serves a request, once a partition has changed or the wait is over.
    pub async fn fetch(&self, caller: NodeId, request: FetchRequest) -> FetchResponse {
        if self.is_out_of_order(&request) {
            Box::pin(self.wait_for_turn(&request)).await;
        }
        let fetching = match self.begin(caller, request) {
            Ok(fetching) => fetching,
            Err(error) => return FetchResponse::refused(error),
        };
        let mut timer = std::pin::pin!(None);
        let mut wakes_at_ms = None;
        loop {
            let notified = fetching.ready.notify.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            match self.gather(&fetching) {
                Some(Ok(unsent)) if unsent.parts.iter().any(Part::is_cold) => {
                    let UnsentResponse { session_id, session_epoch, parts } = unsent;
                    let next_turn = || lock(&fetching.session).next_turn();
                    return match Box::pin(self.cold.load(parts, next_turn)).await {
                        Some(parts) => UnsentResponse { session_id, session_epoch, parts }.finish(),
                        None => FetchResponse::refused(ReplicaError::Busy),
                    };
                }
                Some(Ok(unsent)) => return unsent.finish(),
                Some(Err(error)) => return FetchResponse::refused(error),
                None => {}
            }
            let is_first = lock(&fetching.session).index_of(fetching.session_epoch) == Some(0);
            let at_ms = if is_first { fetching.wakes_at_ms() } else { fetching.deadline_ms };
            if wakes_at_ms.is_none_or(|set_ms| at_ms < set_ms) {
                let wait_ms = at_ms.saturating_sub(self.clock.monotonic_ms()).max(1);
                timer.set(Some(tokio::time::sleep(Duration::from_millis(wait_ms.unsigned_abs()))));
                wakes_at_ms = Some(at_ms);
            }
            tokio::select! {
                biased;
                () = notified => {}
                _ = OptionFuture::from(timer.as_mut().as_pin_mut()) => wakes_at_ms = None,
            }
        }
    }

    /// As [`Self::fetch`], compiled in this crate instead of the caller's.
    pub fn fetch_boxed(
        &self,
        caller: NodeId,
        request: FetchRequest,
    ) -> BoxFuture<'_, FetchResponse> {
        Box::pin(self.fetch(caller, request))
    }

    /// Waits briefly for the previous request of the session, which this one may have overtaken
    /// inside this node.
    async fn wait_for_turn(&self, request: &FetchRequest) {
        let timeout = Duration::from_millis(REPLICA_CALL_MS_MAX / 10);
        let in_turn = async {
            loop {
                let request_accepted = self.request_accepted.notified();
                tokio::pin!(request_accepted);
                request_accepted.as_mut().enable();
                if !self.is_out_of_order(request) {
                    return;
                }
                request_accepted.await;
            }
        };
        // If the previous request was lost, this one has the wrong epoch, which ends the session.
        let _ = tokio::time::timeout(timeout, in_turn).await;
    }

    /// Whether the request has arrived just ahead of the one that its session expects next.
    fn is_out_of_order(&self, request: &FetchRequest) -> bool {
        let session = lock(&self.sessions).by_replica.get(&request.replica).cloned();
        request.session_id != 0
            && session.is_some_and(|session| {
                let session = lock(&session);
                session.id == request.session_id
                    && session.next_epoch.checked_add(1) == Some(request.session_epoch)
            })
    }

    /// Applies a follower's report of what it has flushed.
    pub fn report(&self, caller: NodeId, report: &Report) -> ReportResponse {
        if report.replica != caller {
            let error = Some(ReplicaError::NotReplica);
            return ReportResponse { error, failed: Vec::new() };
        }
        let apply_entry = |entry: &ReportPartition| {
            let result = match self.table.by_id(entry.topic_id, entry.partition) {
                Some(partition) => partition.followers().report_from_replica(
                    report.replica,
                    report.broker_epoch,
                    entry,
                ),
                None => Err(ReplicaError::UnknownPartition),
            };
            Some((entry.topic_id, entry.partition, result.err()?))
        };
        let failed =
            wakeups::batched(|| report.partitions.iter().filter_map(apply_entry).collect());
        ReportResponse { error: None, failed }
    }

    /// Reads batches for a peer that replaces corrupt records in its log: see `Repair::read_range`.
    ///
    /// # Errors
    /// Why this node cannot supply the range.
    pub async fn read_range(&self, request: RangeRequest) -> Result<Bytes, ReplicaError> {
        let local = self.table.by_id(request.topic_id, request.partition);
        let partition = local.ok_or(ReplicaError::UnknownPartition)?;
        let read = spawn::blocking("range read", move || partition.repairs().read_range(&request));
        read.await.unwrap_or(Err(ReplicaError::Busy))
    }

    /// Forgets the session of a follower, for instance when its connection was lost.
    pub fn forget(&self, replica: NodeId) {
        if let Some(session) = lock(&self.sessions).by_replica.remove(&replica) {
            close(&session);
        }
    }

    /// How many sessions there are.
    #[must_use]
    pub fn session_count(&self) -> usize {
        lock(&self.sessions).by_replica.len()
    }
}

/// Ends a session, and wakes its waiting requests so that they fail.
fn close(session: &Mutex<Session>) {
    let mut session = lock(session);
    session.closed = true;
    session.ready.notify.notify_waiters();
}

impl Sessions {
    /// Evicts the session that was not used for the longest time, if there are too many.
    fn evict_oldest_if_full(&mut self, now_ms: i64) {
        while self.by_replica.len() >= REPLICA_SESSIONS_MAX {
            let used = |session: &Mutex<Session>| lock(session).used_ms;
            let oldest = self.by_replica.iter().min_by_key(|(_, session)| used(session));
            let Some(replica) = oldest.map(|(replica, _)| *replica) else { return };
            if let Some(session) = self.by_replica.remove(&replica) {
                purlin_base::warn!(%replica, now_ms, "too many fetch sessions; the oldest was closed");
                close(&session);
            }
        }
    }
}

impl UnsentResponse {
    /// Puts the response together, once cold records are read.
    fn finish(mut self) -> FetchResponse {
        let mut records = Vec::with_capacity(self.parts.len());
        let mut partitions = Vec::with_capacity(self.parts.len());
        for part in &mut self.parts {
            let PartitionId { topic_id, partition } = part.key;
            let outcome = part.finish(&mut records);
            partitions.push(FetchedPartition { topic_id, partition, outcome });
        }
        let session_id = self.session_id;
        let session_epoch = self.session_epoch;
        FetchResponse { error: None, session_id, session_epoch, partitions, records }
    }
}

impl Part {
    /// Builds the response's entry from this `Part`, which is one partition's share of the
    /// response, and moves its bytes to the end of `raw`.
    fn finish(&mut self, raw: &mut Vec<Bytes>) -> Result<Fetched, ReplicaError> {
        let producer_snapshot = self.producer_snapshot.as_mut_slice();
        let (high_watermark, log_start, diverging, unneeded_above, chunks) = match self.outcome {
            Ok(PartitionResponse::Records {
                high_watermark,
                log_start,
                unneeded_above,
                ref mut records,
                ..
            }) => {
                let ResponseRecords::Ready(chunks) = records else {
                    return Err(ReplicaError::Busy);
                };
                (high_watermark, log_start, None, unneeded_above, chunks.as_mut_slice())
            }
            Ok(PartitionResponse::Diverging { high_watermark, log_start, epoch, end }) => {
                (high_watermark, log_start, Some((epoch, end)), None, producer_snapshot)
            }
            // A follower that must restart its log needs the leader's snapshot of producer state.
            // An error cannot carry that, so the out-of-range result is sent as a divergence
            // without an epoch.
            Err(ReplicaError::OffsetOutOfRange { start, end }) if !producer_snapshot.is_empty() => {
                (start, start, Some((LeaderEpoch::NONE, end)), None, producer_snapshot)
            }
            Err(error) => return Err(error),
        };
        let bytes: usize = chunks.iter().map(Bytes::len).sum();
        let record_bytes = u32::try_from(bytes).map_err(|_| ReplicaError::Busy)?;
        raw.extend(chunks.iter_mut().map(std::mem::take));
        Ok(Fetched { high_watermark, log_start, record_bytes, diverging, unneeded_above })
    }
}
