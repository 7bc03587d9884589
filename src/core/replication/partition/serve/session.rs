//! The leader's state of one follower's fetch session: the position that the follower requested for
//! each partition, and what was sent. Requests and responses can therefore omit what is unchanged.
//!
//! Sessions are pipelined: several requests wait at once. A follower *lists* a partition by
//! including its position in a request, which acknowledges the records that have arrived. A `Part`
//! is one partition's share of a response. Its records are *cold* if they must be read from disk. A
//! position is *counted* once the leader has used it to advance the high watermark. A change is
//! *deferred* if it may wait to travel with later records.

use super::ready::DuePartition;
use super::{Index, ReadyQueue, Update};
use crate::limits::{
    REPLICA_CATCH_UP_BYTES_MAX, REPLICA_PARTITION_BYTES_MAX, REPLICA_PIPELINE_DEPTH,
};
use crate::partition::followers::{PartitionResponse, ResponseRecords};
use crate::partition::watch::WatchGuard;
use crate::partition::{Partition, ReplicaFetch, Table, next_offset};
use crate::replica::FetchClaim;
use crate::replica::fast_path::CommitInput;
use purlin_base::env::wakeups;
use purlin_base::types::{BrokerEpoch, NodeId, Offset, PartitionId};
use purlin_rpc::limits::SMALL_GROUP_BYTES_MAX;
use purlin_rpc::replica::{FetchPartition, ReplicaError};
use rustc_hash::FxHashMap;
use slab::Slab;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::Arc;

/// The most parts for which a response allocates capacity in advance.
const PREALLOCATED_PARTS_MAX: usize = 256;

/// One partition of a session.
#[derive(Debug)]
struct SessionPartition {
    /// The position that the follower last listed.
    requested: FetchPartition,
    partition: Arc<Partition>,
    /// The high watermark and log start that were last sent to the follower.
    reported: (Offset, Offset),
    /// Whether the position in `requested` has been counted towards the partition's high watermark.
    counted: bool,
    /// Whether a response was sent. The follower must then list the partition again to get more.
    responded: bool,
    /// Where the next records begin, or `None` until the follower lists the partition a second
    /// time. From then on, the follower takes only records that continue its log, so they can be
    /// sent before earlier ones are acknowledged.
    cursor: Option<Offset>,
    /// Whether this follower could be elected when the session last read the partition. If so,
    /// commits depend on its log.
    is_follower_electable: bool,
    /// While it lives, the partition reports its changes to the session's `ready` queue.
    _guard: WatchGuard,
}

impl SessionPartition {
    /// Takes the position that the follower has listed again, and moves the cursor up to it.
    fn acknowledge(&mut self, requested: FetchPartition) {
        let cursor = self.cursor.unwrap_or(self.requested.end);
        self.responded &= requested.end <= cursor;
        self.cursor = Some(cursor.max(requested.end));
        // The higher value is kept, because a response with a newer high watermark may still be on
        // its way to the follower.
        self.reported = (self.reported.0.max(requested.high_watermark), requested.log_start);
        (self.requested, self.counted) = (requested, false);
    }

    /// Where the next records begin, if the follower is in sync, its position is counted, and no
    /// response awaits its acknowledgement.
    fn streaming_cursor(&self) -> Option<Offset> {
        self.cursor.filter(|_| self.is_follower_electable && self.counted && !self.responded)
    }

    /// Whether `requested` only acknowledges that sent records have arrived or are flushed. The
    /// leader epoch and the log start are then unchanged.
    fn is_pure_acknowledgement(&self, requested: &FetchPartition) -> bool {
        self.streaming_cursor().is_some_and(|cursor| requested.end <= cursor)
            && requested.leader_epoch == self.requested.leader_epoch
            && requested.log_start == self.requested.log_start
            && requested.log_start == self.reported.1
    }

    /// The follower's epochs and log end, in the form that the leader validates.
    fn claim(&self, follower: NodeId, broker_epoch: BrokerEpoch) -> FetchClaim {
        let FetchPartition { leader_epoch, end, last_epoch, .. } = self.requested;
        FetchClaim { follower, broker_epoch, leader_epoch, end, last_epoch }
    }

    /// The fast path: builds the partition's response from `update` alone, if that continues what
    /// was sent and fits in `bytes_max`.
    fn partition_response(&self, update: Update, bytes_max: usize) -> Option<PartitionResponse> {
        let cursor =
            self.streaming_cursor().filter(|_| update.epoch == self.requested.leader_epoch)?;
        let (log_end, chunks) = match update.batch {
            None => (cursor, SmallVec::new()),
            Some(batch) if batch.base == cursor && batch.bytes.len() <= bytes_max => {
                (batch.end, [batch.bytes].into())
            }
            Some(_) => return None,
        };
        Some(PartitionResponse::Records {
            // The high watermark must not go back, although updates may arrive out of order.
            high_watermark: update.high_watermark.max(self.reported.0),
            log_start: update.log_start,
            log_end,
            unneeded_above: None,
            records: ResponseRecords::Ready(chunks),
        })
    }
}

/// What a partition has for the follower; cold records are still to be read.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) key: PartitionId,
    /// The partition's index in the session, or `None` if it was refused.
    index: Option<Index>,
    /// The partition to read from. It is set only if the records are cold.
    pub(super) partition: Option<Arc<Partition>>,
    pub(super) outcome: Result<PartitionResponse, ReplicaError>,
    /// The snapshot of producer state, for a follower that may have to restart its log at the
    /// leader's local start.
    pub(super) producer_snapshot: Option<bytes::Bytes>,
}

impl Part {
    pub(super) fn is_cold(&self) -> bool {
        is_cold(&self.outcome)
    }
}

fn is_cold(outcome: &Result<PartitionResponse, ReplicaError>) -> bool {
    matches!(outcome, Ok(PartitionResponse::Records { records: ResponseRecords::Cold(_), .. }))
}

/// One follower's session.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) id: i32,
    /// The follower's node.
    pub(super) replica: NodeId,
    pub(super) broker_epoch: BrokerEpoch,
    /// The session epoch that the next request must have.
    pub(super) next_epoch: i32,
    /// The session epochs of the waiting requests. The oldest request gets the next records. A
    /// request that was dropped from this queue gets an empty response at once.
    waiting: VecDeque<i32>,
    /// Whether the session has ended, so that it serves no more requests.
    pub(super) closed: bool,
    /// When a request last used the session. The least recently used session is evicted first.
    pub(super) used_ms: i64,
    /// The partitions that have something to send to the follower.
    pub(super) ready: Arc<ReadyQueue>,
    partitions: Slab<SessionPartition>,
    /// Each partition's index in `partitions`. It is used only for those that a request names.
    indexes: FxHashMap<PartitionId, Index>,
    /// The changed partitions that `gather` is working through. It is a field only so that its
    /// memory is reused.
    due: Vec<DuePartition>,
    /// The partitions that the follower listed and that were refused.
    refused_parts: Vec<Part>,
    /// The counter of `next_turn`.
    turns: usize,
    /// The size of the last response that had records.
    sent_bytes: usize,
}

impl Session {
    pub(super) fn new(id: i32, replica: NodeId, broker_epoch: BrokerEpoch) -> Self {
        Self {
            id,
            replica,
            broker_epoch,
            next_epoch: 0,
            waiting: VecDeque::new(),
            due: Vec::new(),
            closed: false,
            used_ms: 0,
            ready: Arc::default(),
            partitions: Slab::new(),
            indexes: FxHashMap::default(),
            refused_parts: Vec::new(),
            turns: 0,
            sent_bytes: 0,
        }
    }

    /// Advances and returns a counter that picks which partition's large batch a response carries,
    /// so that the partitions take turns.
    pub(super) fn next_turn(&mut self) -> usize {
        self.turns = self.turns.wrapping_add(1);
        self.turns
    }

    /// Whether the last response with records was small, which suggests that the follower's next
    /// acknowledgement commits only a few writes.
    pub(super) fn was_response_small(&self) -> bool {
        self.sent_bytes <= SMALL_GROUP_BYTES_MAX
    }

    pub(super) fn len(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn forget(&mut self, key: PartitionId) {
        if let Some(index) = self.indexes.remove(&key) {
            self.partitions.remove(index);
        }
    }

    /// Queues a request, after its partitions were listed.
    pub(super) fn enqueue(&mut self, epoch: i32) {
        if self.waiting.len() >= REPLICA_PIPELINE_DEPTH {
            self.waiting.pop_front();
        }
        self.waiting.push_back(epoch);
    }

    /// The place in the queue of the waiting request with this session epoch.
    pub(super) fn index_of(&self, epoch: i32) -> Option<usize> {
        self.waiting.iter().position(|waiting| *waiting == epoch)
    }

    /// Removes a request from the queue, and wakes the next one if changes are left.
    pub(super) fn dequeue(&mut self, epoch: i32) {
        self.waiting.retain(|waiting| *waiting != epoch);
        if !self.waiting.is_empty() && self.ready.has_changes() {
            self.ready.notify.notify_waiters();
        }
    }

    /// Applies the follower's position in one partition. `is_first` says whether the request is the
    /// first of its session.
    pub(super) fn list_partition(
        &mut self,
        requested: FetchPartition,
        is_first: bool,
        table: &Table,
        now_ms: i64,
    ) {
        let key = PartitionId::new(requested.topic_id, requested.partition);
        if let Some(&index) = self.indexes.get(&key) {
            let entry = &mut self.partitions[index];
            let is_acknowledgement = entry.is_pure_acknowledgement(&requested);
            let flushed = requested.flushed;
            entry.acknowledge(requested);
            let claim = entry.claim(self.replica, self.broker_epoch);
            entry.counted = is_acknowledgement
                && entry.partition.followers().count_acknowledgement(CommitInput::Fetched {
                    claim,
                    flushed,
                    now_ms,
                });
            if !entry.counted {
                self.ready.push_acknowledged(index);
            }
            return;
        }
        // The partition is new to the session, and the follower would ignore its records in a
        // response to an older request. The older requests are therefore ended.
        self.waiting.clear();
        let partition = match table.by_id(key.topic_id, key.partition) {
            None => Err(ReplicaError::UnknownPartition),
            // A session's first request may be a delayed old one, whose low position would look
            // like a loss of records. If the leader has already seen a higher position, it
            // therefore asks the follower to send its position again.
            Some(partition)
                if is_first
                    && partition.followers().has_seen_beyond(self.replica, requested.end) =>
            {
                Err(ReplicaError::ResendPosition)
            }
            Some(partition) => Ok(partition),
        };
        let partition = match partition {
            Ok(partition) => partition,
            Err(error) => {
                let outcome = Err(error);
                self.refused_parts.push(Part {
                    key,
                    index: None,
                    partition: None,
                    outcome,
                    producer_snapshot: None,
                });
                return;
            }
        };
        let index = self.partitions.vacant_key();
        let _guard = partition.join_session(Arc::clone(&self.ready), index);
        self.indexes.insert(key, index);
        self.partitions.insert(SessionPartition {
            reported: (requested.high_watermark, requested.log_start),
            requested,
            partition,
            counted: false,
            responded: false,
            cursor: None,
            is_follower_electable: false,
            _guard,
        });
        self.ready.push(index, true, None, || now_ms);
    }

    /// Collects the parts of a response of about `bytes_max`. Partitions whose producers may be
    /// waiting for this follower come first, and then those in which it lags.
    pub(super) fn gather(
        &mut self,
        now_ms: i64,
        bytes_max: usize,
        include_deferred: bool,
    ) -> Vec<Part> {
        let mut parts = std::mem::take(&mut self.refused_parts);
        self.ready.take(now_ms, include_deferred || !parts.is_empty(), &mut self.due);
        if !self.due.is_empty() {
            // The wake-ups of waiting requests are batched, because the follower's flushed offsets
            // may commit writes in many partitions.
            wakeups::batched(|| self.plan_due_parts(now_ms, bytes_max, &mut parts));
        }
        parts
    }

    /// Adds to `parts` what the partitions in `due` have to send, and queues again those that have
    /// more.
    fn plan_due_parts(&mut self, now_ms: i64, bytes_max: usize, parts: &mut Vec<Part>) {
        let mut due = std::mem::take(&mut self.due);
        let mut behind = Vec::new();
        let mut postponed = Vec::new();
        due.retain(|(index, _)| {
            let Some(entry) = self.partitions.get(*index) else { return false };
            // The follower is taken to be in sync in a partition that has a cursor. A partition
            // gets one only when the follower acknowledges records, and a follower that lags in it
            // stops acknowledging.
            let is_in_sync = entry.cursor.is_some()
                || entry.partition.followers().high_watermark_waits_for(self.replica);
            if !is_in_sync {
                behind.push(((*index, None), true));
            }
            is_in_sync
        });
        let mut budget = ReplicaFetchBudget::new(bytes_max);
        let count = due.len().min(PREALLOCATED_PARTS_MAX);
        for ((index, update), is_behind) in due.drain(..).map(|due| (due, false)).chain(behind) {
            match self.plan_part((index, update), is_behind, &mut budget, now_ms) {
                PartPlan::Nothing => {}
                PartPlan::Later => postponed.push(index),
                PartPlan::Part(part) => {
                    parts.reserve_exact(count.saturating_sub(parts.len()));
                    parts.push(part);
                }
            }
        }
        self.due = due;
        if budget.total < bytes_max {
            self.sent_bytes = bytes_max - budget.total;
        }
        // The cursors stay put if this response waits for the disk. If they moved, a later response
        // could carry the following records and overtake this one.
        if !parts.iter().any(Part::is_cold) {
            postponed.extend(parts.iter().filter_map(|part| self.move_cursor(part)));
        }
        self.ready.put_back(postponed);
    }

    /// Lets a partition continue after `part`. Returns its index if it has more records already.
    fn move_cursor(&mut self, part: &Part) -> Option<Index> {
        let Ok(PartitionResponse::Records {
            records: ResponseRecords::Ready(chunks), log_end, ..
        }) = &part.outcome
        else {
            return None;
        };
        let end = next_offset(chunks.last()?)?;
        let entry =
            self.partitions.get_mut(part.index?).filter(|partition| partition.cursor.is_some())?;
        (entry.cursor, entry.responded) = (Some(end), false);
        part.index.filter(|_| end < *log_end)
    }

    /// Decides what one partition adds to the response, and charges that to `budget`.
    fn plan_part(
        &mut self,
        (index, update): DuePartition,
        is_behind: bool,
        budget: &mut ReplicaFetchBudget,
        now_ms: i64,
    ) -> PartPlan {
        let replica = self.replica;
        let broker_epoch = self.broker_epoch;
        let entry = &mut self.partitions[index];
        let is_acknowledged = entry.cursor.is_some() && !entry.counted;
        if entry.responded && !is_acknowledged {
            return PartPlan::Nothing;
        }
        let partition_bytes_max = budget.remaining(is_behind).min(REPLICA_PARTITION_BYTES_MAX);
        let requested = &entry.requested;
        let fetch = ReplicaFetch {
            claim: entry.claim(replica, broker_epoch),
            flushed: requested.flushed,
            log_start: requested.log_start,
            bytes_max: partition_bytes_max,
            at_least_one: budget.allows_oversized_batch(is_behind),
            fresh: !entry.counted,
        };
        let from = (!entry.responded).then(|| entry.cursor.unwrap_or(requested.end));
        let outcome =
            match update.and_then(|update| entry.partition_response(update, partition_bytes_max)) {
                Some(partition_response) => Ok(partition_response),
                None => entry.partition.followers().fetch_from(&fetch, from, now_ms),
            };
        entry.is_follower_electable =
            matches!(outcome, Ok(PartitionResponse::Records { unneeded_above: None, .. }));
        if outcome.is_ok() {
            entry.counted = true;
        }
        let producer_snapshot = match outcome {
            Ok(PartitionResponse::Diverging { log_start, .. }) => {
                entry.partition.followers().producer_snapshot(log_start)
            }
            Err(ReplicaError::OffsetOutOfRange { start, .. }) if fetch.claim.end < start => {
                entry.partition.followers().producer_snapshot(start)
            }
            _ => None,
        };
        if let Some(producer_snapshot) = &producer_snapshot {
            if producer_snapshot.len() > partition_bytes_max && !fetch.at_least_one {
                return PartPlan::Later;
            }
            budget.take(producer_snapshot.len(), is_behind);
        }
        if let Ok(PartitionResponse::Records {
            high_watermark, log_start, log_end, records, ..
        }) = &outcome
        {
            let Some(from) = from else { return PartPlan::Nothing };
            let bytes = records.bytes_max(partition_bytes_max);
            let reported = (*high_watermark, *log_start);
            if bytes > 0 {
                budget.take(bytes, is_behind);
                entry.responded = true;
            } else if from < *log_end {
                return PartPlan::Later;
            } else if entry.reported == reported {
                return PartPlan::Nothing;
            } else if is_acknowledged {
                // Only the watermarks have changed since this follower's acknowledgement. Sending
                // them is deferred, so that they can travel with the next records.
                self.ready.push(index, false, None, || now_ms);
                return PartPlan::Nothing;
            }
            entry.reported = reported;
        } else {
            entry.responded = true;
        }
        let key = PartitionId::new(requested.topic_id, requested.partition);
        let partition = is_cold(&outcome).then(|| Arc::clone(&entry.partition));
        PartPlan::Part(Part { key, index: Some(index), partition, outcome, producer_snapshot })
    }
}

impl ResponseRecords {
    /// How many bytes these are at most, before they are read.
    fn bytes_max(&self, requested: usize) -> usize {
        match self {
            Self::Ready(chunks) => chunks.iter().map(bytes::Bytes::len).sum(),
            Self::Cold(_) => requested.max(1),
        }
    }
}

/// What one partition adds to a response.
enum PartPlan {
    Nothing,
    /// The partition has something to send, but this response has no capacity left for it.
    Later,
    Part(Part),
}

/// The bytes that a response may still take.
struct ReplicaFetchBudget {
    total: usize,
    /// The bytes that are left for partitions in which the follower lags.
    behind: usize,
    /// Whether the response already has data of a partition in which the follower is in sync.
    has_in_sync_batch: bool,
    /// Whether it already has data of a partition in which the follower lags.
    has_lagging_batch: bool,
}

impl ReplicaFetchBudget {
    fn new(total: usize) -> Self {
        let behind = REPLICA_CATCH_UP_BYTES_MAX;
        Self { total, behind, has_in_sync_batch: false, has_lagging_batch: false }
    }

    /// Whether the next batch may exceed the budget. In-sync and lagging partitions each get one
    /// such batch. If they shared one, a lagging partition with a large batch would starve while
    /// others are written to.
    fn allows_oversized_batch(&self, is_behind: bool) -> bool {
        if is_behind { !self.has_lagging_batch } else { !self.has_in_sync_batch }
    }

    fn remaining(&self, is_behind: bool) -> usize {
        if is_behind { self.total.min(self.behind) } else { self.total }
    }

    fn take(&mut self, bytes: usize, is_behind: bool) {
        if is_behind {
            self.has_lagging_batch = true;
        } else {
            self.has_in_sync_batch = true;
        }
        self.total = self.total.saturating_sub(bytes);
        if is_behind {
            self.behind = self.behind.saturating_sub(bytes);
        }
    }
}
