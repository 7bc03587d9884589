//! Incremental fetches (KIP-227): what a consumer fetches is remembered, so that its requests and
//! the responses only carry what changed.
//!
//! Invariants:
//! - Sessions and the partitions in them are bounded; when the cache is full, a fetch is answered
//!   without a session (id 0), which every client understands.
//! - Session ids are random, so that a client with a session of an earlier process never hits one
//!   of this process by chance.
//! - A partition that was answered with an error is answered again next time, whether or not it
//!   changed.
//!
//! This module never reads a partition or builds a response: `handlers::fetch` does both.
//!
//! A partition is *due* if it has to be read for a fetch, because it may have changed since its
//! last response. A session's `Watch` tracks that.

use purlin_base::env::sync::Mutex;
use std::sync::Arc;
use std::time::Duration;

use ahash::{HashMap, HashMapExt as _};
use smallvec::SmallVec;
use tokio::time::Instant;

use super::fetch_watch::{DuePartitions, Watch};
use purlin_base::env::rng;
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use purlin_security::access::Principal;

/// Fetch sessions that a node remembers (Kafka's `max.incremental.fetch.session.cache.slots`).
const FETCH_SESSIONS_MAX: usize = 1_000;
/// Partitions over all remembered fetch sessions of a node.
const FETCH_SESSION_PARTITIONS_MAX: usize = 1_000_000;
/// Milliseconds without use after which a fetch session may be evicted for any new one. A session
/// that is in use may be evicted at this age too, for one with at least as many partitions.
const FETCH_SESSION_IDLE_MS: u64 = 120_000;

/// The id that means "no session".
const NO_SESSION: i32 = 0;
/// The epoch of a request that opens a session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of a request that closes its session, or wants none.
const FINAL_EPOCH: i32 = -1;

/// A topic as the client named it. A session uses either ids or names, never both.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum TopicRef {
    /// By id: Fetch 13 and later.
    Id(TopicId),
    /// By name. The name is not validated, so it may be illegal or unknown.
    Name(Arc<str>),
}

/// A partition as the client named it.
pub(super) type PartitionKey = (TopicRef, PartitionIndex);

/// What the client wants of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PartitionRequest {
    /// Where to read from.
    pub(super) fetch_offset: Offset,
    /// The most bytes to return for this partition.
    pub(super) bytes_max: i32,
    /// The leader epoch that the client believes in, or none.
    pub(super) current_leader_epoch: LeaderEpoch,
    /// The epoch of the last record that the client has, or none.
    pub(super) last_fetched_epoch: LeaderEpoch,
}

/// The parts of one partition's response that its session keeps track of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ResponseSummary {
    /// High watermark in the response.
    pub(super) high_watermark: Offset,
    /// Log start offset in the response.
    pub(super) log_start_offset: Offset,
    /// Whether there are records.
    pub(super) has_records: bool,
    /// Whether there is an error.
    pub(super) has_error: bool,
    /// Whether there is something else that the client must see: a diverging epoch or a
    /// preferred replica.
    pub(super) has_divergence_or_redirect: bool,
}

/// The session part of a fetch request.
#[derive(Debug)]
pub(super) struct SessionRequest {
    /// Only the principal that opened a session can continue or close it.
    pub(super) principal: Principal,
    /// Session id, 0 for none.
    pub(super) session_id: i32,
    /// Session epoch.
    pub(super) session_epoch: i32,
    /// Whether topics are named by id.
    pub(super) uses_topic_ids: bool,
    /// Partitions to fetch: all, or those that were added or changed.
    pub(super) wanted: Vec<(PartitionKey, PartitionRequest)>,
    /// Partitions to fetch no longer.
    pub(super) forgotten: Vec<PartitionKey>,
}

/// Why a session cannot be continued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum SessionError {
    /// There is no such session (any more): the client opens a new one.
    #[error("no such fetch session")]
    NotFound,
    /// The request is not the next one of the session.
    #[error("not the next epoch of the fetch session")]
    Epoch,
    /// The session names topics by id and the request by name, or the other way round.
    #[error("topic names and topic ids are mixed in one fetch session")]
    MixedIds,
}

/// A fetch that may go ahead.
#[derive(Debug)]
pub(super) struct FetchPlan {
    /// What to fetch, in order. It is empty for an incremental fetch, whose partitions come from
    /// [`SessionCache::select`].
    pub(super) wanted: Vec<(PartitionKey, PartitionRequest)>,
    /// The number of partitions that the fetch covers, including those that are not due.
    pub(super) partition_count: usize,
    pub(super) watch: Arc<Watch>,
    kind: FetchPlanKind,
}

impl FetchPlan {
    fn with_all_partitions(
        wanted: Vec<(PartitionKey, PartitionRequest)>,
        kind: FetchPlanKind,
    ) -> Self {
        let wanted = deduplicate_keeping_last(wanted);
        Self { partition_count: wanted.len(), wanted, watch: Arc::default(), kind }
    }

    /// Whether a later request can continue this one.
    pub(super) fn has_session(&self) -> bool {
        self.kind != FetchPlanKind::Sessionless
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum FetchPlanKind {
    /// The fetch has no session, and opens none.
    Sessionless,
    /// The fetch lists all of its partitions, and opens a session if the cache has room.
    Full { principal: Principal, uses_topic_ids: bool },
    /// The fetch continues the session `id`, whose next request must have `epoch`.
    Incremental { id: i32, epoch: i32 },
}

/// What goes into the response.
#[derive(Debug)]
pub(super) struct SessionResponse<T> {
    /// Session id for the response.
    pub(super) session_id: i32,
    /// An error of the whole response.
    pub(super) error: Option<SessionError>,
    /// The partitions to list.
    pub(super) partitions: Vec<(PartitionKey, T)>,
}

/// All sessions of a node.
#[derive(Debug)]
pub(super) struct SessionCache {
    inner: Mutex<Inner>,
    sessions_max: usize,
    partitions_max: usize,
}

#[derive(Debug, Default)]
struct Inner {
    sessions: HashMap<i32, Session>,
    /// The number of partitions over all sessions.
    partitions: usize,
}

#[derive(Debug)]
struct Session {
    principal: Principal,
    uses_topic_ids: bool,
    /// The epoch that the next request must have.
    epoch: i32,
    created: Instant,
    last_used: Instant,
    partitions: SessionPartitions,
    watch: Arc<Watch>,
}

/// Partitions in the order in which they are to be served: one that got data goes to the end.
#[derive(Debug, Default)]
struct SessionPartitions {
    /// Each partition with its rank. Lower ranks are served first, and a partition moves to the end
    /// by taking `next_rank`.
    by_key: HashMap<PartitionKey, (u64, CachedPartition)>,
    next_rank: u64,
}

/// What a session remembers of one partition.
#[derive(Debug, Clone, Copy)]
struct CachedPartition {
    wanted: PartitionRequest,
    /// The high watermark that the client was last sent. `NONE` forces a response.
    high_watermark: Offset,
    log_start_offset: Offset,
}

impl SessionPartitions {
    fn len(&self) -> usize {
        self.by_key.len()
    }

    fn get_mut(&mut self, key: &PartitionKey) -> Option<&mut CachedPartition> {
        self.by_key.get_mut(key).map(|(_, cached)| cached)
    }

    fn push(&mut self, key: PartitionKey, cached: CachedPartition) {
        self.by_key.insert(key, (self.next_rank, cached));
        self.next_rank += 1;
    }

    fn remove(&mut self, key: &PartitionKey) {
        self.by_key.remove(key);
    }

    /// As [`CachedPartition::record_response`]. A partition with records is served last next time.
    fn record_response(&mut self, key: &PartitionKey, summary: &ResponseSummary) -> bool {
        let Some((rank, cached)) = self.by_key.get_mut(key) else { return true };
        if summary.has_records {
            *rank = self.next_rank;
            self.next_rank += 1;
        }
        cached.record_response(summary)
    }

    /// The due partitions, in serving order.
    fn wanted(&self, due: &DuePartitions) -> Vec<(PartitionKey, PartitionRequest)> {
        let mut due_entries: SmallVec<_, 16> = match due {
            DuePartitions::All => self.by_key.iter().collect(),
            DuePartitions::Only(keys) => {
                keys.iter().filter_map(|key| self.by_key.get_key_value(key)).collect()
            }
        };
        due_entries.sort_unstable_by_key(|(_, (rank, _))| *rank);
        due_entries.iter().map(|&(key, (_, cached))| (key.clone(), cached.wanted)).collect()
    }
}

impl CachedPartition {
    /// Records a response. Returns whether the client must be sent it.
    fn record_response(&mut self, summary: &ResponseSummary) -> bool {
        let changed = self.high_watermark != summary.high_watermark
            || self.log_start_offset != summary.log_start_offset;
        // After an error the next response counts as changed, so that the client sees the recovery.
        self.high_watermark = if summary.has_error { Offset::NONE } else { summary.high_watermark };
        self.log_start_offset = summary.log_start_offset;
        changed || summary.has_records || summary.has_error || summary.has_divergence_or_redirect
    }
}

fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

impl Default for SessionCache {
    fn default() -> Self {
        Self::new(FETCH_SESSIONS_MAX, FETCH_SESSION_PARTITIONS_MAX)
    }
}

impl SessionCache {
    /// A cache for at most `sessions_max` sessions, with `partitions_max` partitions in total.
    pub(super) fn new(sessions_max: usize, partitions_max: usize) -> Self {
        Self { inner: Mutex::default(), sessions_max, partitions_max }
    }

    /// Sessions that are open.
    pub(super) fn len(&self) -> usize {
        self.inner.lock().sessions.len()
    }

    /// Begins a fetch: finds out what is to be fetched.
    pub(super) fn begin(&self, request: SessionRequest) -> Result<FetchPlan, SessionError> {
        let mut inner = self.inner.lock();
        if matches!(request.session_epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            let existing = inner.sessions.get(&request.session_id);
            if existing.is_some_and(|existing| existing.principal == request.principal) {
                inner.remove(request.session_id);
            }
            let kind = if request.session_epoch == FINAL_EPOCH {
                FetchPlanKind::Sessionless
            } else {
                FetchPlanKind::Full {
                    principal: request.principal,
                    uses_topic_ids: request.uses_topic_ids,
                }
            };
            return Ok(FetchPlan::with_all_partitions(request.wanted, kind));
        }
        inner.resume(request, self.partitions_max)
    }

    /// The due partitions of an incremental fetch. It is empty for other fetches, whose plan lists
    /// all.
    pub(super) fn select(
        &self,
        plan: &FetchPlan,
        due: &DuePartitions,
    ) -> Vec<(PartitionKey, PartitionRequest)> {
        let FetchPlanKind::Incremental { id, .. } = plan.kind else { return Vec::new() };
        self.inner
            .lock()
            .sessions
            .get(&id)
            .map(|existing| existing.partitions.wanted(due))
            .unwrap_or_default()
    }

    /// Ends a fetch: remembers what is answered, and leaves out what the client knows already.
    pub(super) fn finish<T>(
        &self,
        plan: FetchPlan,
        mut responses: Vec<(PartitionKey, T)>,
        summary: impl Fn(&T) -> ResponseSummary,
    ) -> SessionResponse<T> {
        match plan.kind {
            FetchPlanKind::Sessionless => {
                SessionResponse { session_id: NO_SESSION, error: None, partitions: responses }
            }
            FetchPlanKind::Full { principal, uses_topic_ids } => {
                let wanted: HashMap<PartitionKey, PartitionRequest> =
                    plan.wanted.into_iter().collect();
                let mut partitions = SessionPartitions::default();
                for (key, response) in &responses {
                    let Some(wanted) = wanted.get(key) else { continue };
                    let mut cached = CachedPartition {
                        wanted: *wanted,
                        high_watermark: Offset::NONE,
                        log_start_offset: Offset::NONE,
                    };
                    cached.record_response(&summary(response));
                    partitions.push(key.clone(), cached);
                }
                let session_id = self.create(principal, uses_topic_ids, partitions, plan.watch);
                SessionResponse { session_id, error: None, partitions: responses }
            }
            FetchPlanKind::Incremental { id, epoch } => {
                let mut inner = self.inner.lock();
                let session =
                    inner.sessions.get_mut(&id).filter(|existing| existing.epoch == epoch);
                let Some(session) = session else {
                    // The session was closed, or used by another request, in the meantime.
                    let error = Some(SessionError::Epoch);
                    return SessionResponse { session_id: id, error, partitions: Vec::new() };
                };
                responses.retain(|(key, response)| {
                    session.partitions.record_response(key, &summary(response))
                });
                SessionResponse { session_id: id, error: None, partitions: responses }
            }
        }
    }

    /// Opens a session and returns its id, or `NO_SESSION` if no room can be made for it.
    fn create(
        &self,
        principal: Principal,
        uses_topic_ids: bool,
        partitions: SessionPartitions,
        watch: Arc<Watch>,
    ) -> i32 {
        let mut inner = self.inner.lock();
        let now = Instant::now();
        while inner.sessions.len() >= self.sessions_max
            || inner.partitions + partitions.len() > self.partitions_max
        {
            if !inner.evict_to_fit(partitions.len(), now) {
                return NO_SESSION;
            }
        }
        let id = loop {
            let id = rng::positive_i32();
            if id != NO_SESSION && !inner.sessions.contains_key(&id) {
                break id;
            }
        };
        inner.partitions += partitions.len();
        let epoch = next_epoch(INITIAL_EPOCH);
        let session = Session {
            principal,
            uses_topic_ids,
            epoch,
            created: now,
            last_used: now,
            partitions,
            watch,
        };
        inner.sessions.insert(id, session);
        id
    }
}

impl Inner {
    fn remove(&mut self, id: i32) {
        if let Some(session) = self.sessions.remove(&id) {
            self.partitions -= session.partitions.len();
        }
    }

    /// Applies an incremental request to its session, and plans the fetch.
    fn resume(
        &mut self,
        request: SessionRequest,
        partitions_max: usize,
    ) -> Result<FetchPlan, SessionError> {
        let id = request.session_id;
        let session =
            self.sessions.get_mut(&id).filter(|existing| existing.principal == request.principal);
        let session = session.ok_or(SessionError::NotFound)?;
        if session.epoch != request.session_epoch {
            return Err(SessionError::Epoch);
        }
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(SessionError::MixedIds);
        }
        let before = session.partitions.len();
        for (key, wanted) in &request.wanted {
            session.watch.mark(key);
            match session.partitions.get_mut(key) {
                Some(cached) => cached.wanted = *wanted,
                None => session.partitions.push(
                    key.clone(),
                    CachedPartition {
                        wanted: *wanted,
                        high_watermark: Offset::NONE,
                        log_start_offset: Offset::NONE,
                    },
                ),
            }
        }
        for key in &request.forgotten {
            session.partitions.remove(key);
            session.watch.forget(key);
        }
        let after = session.partitions.len();
        let watch = Arc::clone(&session.watch);
        session.epoch = next_epoch(session.epoch);
        session.last_used = Instant::now();
        let kind = FetchPlanKind::Incremental { id, epoch: session.epoch };
        self.partitions = self.partitions - before + after;
        if after == 0 {
            // Nothing is left to fetch: the session is over.
            self.remove(id);
            return Ok(FetchPlan::with_all_partitions(request.wanted, FetchPlanKind::Sessionless));
        }
        if self.partitions > partitions_max {
            // The session exceeds the bound, so the client has to start again with a full fetch.
            self.remove(id);
            return Err(SessionError::NotFound);
        }
        Ok(FetchPlan { wanted: Vec::new(), partition_count: after, watch, kind })
    }

    /// Evicts a session to free capacity for one of `size` partitions: one that was not used for
    /// `FETCH_SESSION_IDLE_MS`, or else the smallest one that was created longer ago than that, if
    /// it has at most `size` partitions. Returns whether it found one.
    fn evict_to_fit(&mut self, size: usize, now: Instant) -> bool {
        let age_min = Duration::from_millis(FETCH_SESSION_IDLE_MS);
        let oldest = self.sessions.iter().min_by_key(|(id, session)| (session.last_used, **id));
        let stale = oldest
            .filter(|(_, session)| now.duration_since(session.last_used) > age_min)
            .map(|(id, _)| *id);
        let smaller = || {
            self.sessions
                .iter()
                .filter(|(_, session)| now.duration_since(session.created) > age_min)
                .map(|(id, session)| (session.partitions.len(), *id))
                .min()
                .filter(|(partitions, _)| *partitions <= size)
                .map(|(_, id)| id)
        };
        let Some(id) = stale.or_else(smaller) else { return false };
        self.remove(id);
        true
    }
}

/// Removes duplicates. If a client names a partition twice, its last entry counts.
fn deduplicate_keeping_last(
    wanted: Vec<(PartitionKey, PartitionRequest)>,
) -> Vec<(PartitionKey, PartitionRequest)> {
    let mut indexes: HashMap<PartitionKey, usize> = HashMap::with_capacity(wanted.len());
    let mut out: Vec<(PartitionKey, PartitionRequest)> = Vec::with_capacity(wanted.len());
    for (key, wanted) in wanted {
        match indexes.get(&key) {
            Some(index) => out[*index].1 = wanted,
            None => {
                indexes.insert(key.clone(), out.len());
                out.push((key, wanted));
            }
        }
    }
    out
}

#[cfg(test)]
mod tests;
