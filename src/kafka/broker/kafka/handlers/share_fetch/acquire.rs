//! Acquires records for a ShareFetch from its partitions, at once or as soon as there are some.
//!
//! A *queue* is a share partition: one group's delivery state for one partition. A Kafka client
//! fetches in a share session. A fetch for an HTTP worker has none. The worker's records are called
//! *jobs*, and the lock of each belongs to a *receipt*, a token that the worker gets with it.

use purlin_storage::BatchLimit;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::request::{Refusal, ShareRequest};
use crate::delivery::{Error, FetchedRecords, Limits, Queue, Waiting};
use crate::limits::delivery::{RETRY_MS, STORE_WAIT_MS};
use purlin_admin_api::receipts::FetchMode;
use purlin_base::env::budget::Lease;
use purlin_base::env::spawn;
use purlin_base::limits::BATCH_BYTES_MAX_DEFAULT;
use purlin_base::types::PartitionId;

/// How long a fetch waits for memory, if it asked for no longer wait itself.
const MEMORY_WAIT_MS: u64 = 1_000;
/// After a `FetchKind::Watch` fetch has found records, the next waiting fetch is woken only after
/// this time. This gives the watching client time to acquire the records, which other members would
/// otherwise always take first.
const WATCH_HEAD_START_MS: u64 = 20;

/// Whether a fetch acquires the records that it finds, and what holds their locks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FetchKind {
    /// The fetch acquires records, and a share session holds their locks.
    Session,
    /// The fetch acquires records, and receipts hold their locks.
    Receipts,
    /// The fetch acquires nothing, and only asks which partitions have records.
    Watch,
}

impl FetchKind {
    pub(super) fn of(mode: Option<FetchMode>) -> Self {
        match mode {
            None => Self::Session,
            Some(FetchMode::Take { .. }) => Self::Receipts,
            Some(FetchMode::Watch) => Self::Watch,
        }
    }

    /// Whether the fetch retries `error` itself, because Kafka's clients treat a coordinator's
    /// error in a fetch as fatal. A fetch with receipts never retries. If its retries ran until the
    /// deadline, the response would be empty, and the HTTP worker would conclude that there are no
    /// jobs.
    fn retries(self, error: &Error) -> bool {
        matches!(
            (self, error),
            (Self::Session, Error::Unavailable) | (Self::Session | Self::Watch, Error::Downloading)
        )
    }
}

/// What a fetch asks for.
pub(super) struct AcquireParams {
    pub(super) records_max: i64,
    /// Whether `records_max` is a strict limit, instead of one that may be exceeded to finish a
    /// batch.
    pub(super) is_exact: bool,
    pub(super) bytes_min: usize,
    pub(super) bytes_max: usize,
    pub(super) deadline: Instant,
    /// Whether the worker has no records from another fetch yet. Only then may it get a record that
    /// is on its last delivery attempt. Such a record is sent alone, so that a failure on another
    /// record cannot use up that attempt.
    pub(super) is_first: bool,
    pub(super) kind: FetchKind,
}

/// One partition of a fetch.
pub(super) struct PartitionFetch {
    pub(super) id: PartitionId,
    /// The acquired records or the error, or `None` while there is nothing to report.
    pub(super) outcome: Option<Result<FetchedRecords, Refusal>>,
    kind: FetchKind,
    /// Whether the partition is new to the session. The group's offsets may have been reset while
    /// the member was away, so the fetch must check that the queue is still current, even if it has
    /// no records.
    is_new: bool,
    /// The partition's queue once it is loaded, and this fetch's place among its waiters.
    queue: Option<(Arc<Queue>, Waiting)>,
    /// Whether the last call of `refresh_has_records` found records to deliver.
    has_records: bool,
    /// Whether the fetch must poll, because nothing will wake it for this partition.
    needs_poll: bool,
    /// Why the last attempt acquired no records although there may be some. This error does not end
    /// the fetch early. Clients would otherwise retry in a tight loop while the object store with
    /// tiered records is down.
    deferred_error: Option<Error>,
}

impl PartitionFetch {
    /// Finds out whether the partition has records that this node may deliver.
    async fn refresh_has_records(&mut self, scope: &ShareRequest<'_>, wake: &Arc<Notify>) {
        (self.has_records, self.needs_poll) = (false, false);
        self.deferred_error = None;
        // This is checked each time, so that a revoked ACL also reaches a fetch that waits.
        if let Err(refusal) = scope.resolve(self.id) {
            self.outcome = Some(Err(refusal));
            return;
        }
        let wait = Duration::from_millis(STORE_WAIT_MS);
        let attempt = async {
            match self.check_for_records(scope, wake).await {
                // The queue is out of date after an offset reset or a new leader epoch. This node
                // may still lead, so the queue is loaded once more.
                Err(Error::Fenced | Error::NotLeader | Error::NoState)
                    if self.queue.take().is_some() =>
                {
                    self.check_for_records(scope, wake).await
                }
                result => result,
            }
        };
        match timeout(wait, attempt).await.unwrap_or(Err(Error::Unavailable)) {
            Ok(has_records) => self.has_records = has_records,
            Err(error) => self.fail(scope, error),
        }
    }

    async fn check_for_records(
        &mut self,
        scope: &ShareRequest<'_>,
        wake: &Arc<Notify>,
    ) -> Result<bool, Error> {
        let queue = match &mut self.queue {
            Some((queue, waiting)) => {
                waiting.renew();
                Arc::clone(queue)
            }
            None => {
                let queue = scope.queue(self.id).await?;
                if self.kind != FetchKind::Session {
                    queue.record_poll();
                }
                self.queue = Some((Arc::clone(&queue), queue.register_waiter(wake)));
                queue
            }
        };
        let has_records = queue.has_records()?;
        if self.is_new || (has_records && self.kind != FetchKind::Watch) {
            queue.confirm(scope.call.received_at).await?;
            self.is_new = false;
        }
        Ok(has_records)
    }

    /// Makes `error` the partition's outcome, unless this kind of fetch retries it.
    fn fail(&mut self, scope: &ShareRequest<'_>, error: Error) {
        if self.kind.retries(&error) {
            self.needs_poll = true;
        } else {
            self.outcome = Some(Err(scope.refusal(self.id, error)));
        }
    }

    /// The partition's queue, if it has records to acquire.
    fn queue_with_records(&self) -> Option<Arc<Queue>> {
        self.queue.as_ref().filter(|_| self.has_records).map(|(queue, _)| Arc::clone(queue))
    }
}

/// Returns the partitions with their outcomes, and the lease that covers their records.
pub(super) async fn acquire(
    scope: &ShareRequest<'_>,
    params: &AcquireParams,
) -> (Vec<PartitionFetch>, Option<Lease>) {
    let slot = |&(id, is_new)| PartitionFetch {
        id,
        outcome: None,
        kind: params.kind,
        is_new,
        queue: None,
        has_records: false,
        needs_poll: false,
        deferred_error: None,
    };
    let mut slots: Vec<PartitionFetch> = scope.member.partitions.iter().map(slot).collect();
    let wake = Arc::new(Notify::new());
    let mut lease = None;
    while !slots.is_empty() {
        let mut preparations = Vec::with_capacity(slots.len());
        for slot in &mut slots {
            preparations.push(slot.refresh_has_records(scope, &wake));
        }
        join_all(preparations).await;
        // The fetch ends if its session was replaced, because records acquired now would stay
        // locked, unseen, until their locks expire.
        if !scope.delivery.is_current(&scope.member) {
            break;
        }
        let has_failed = slots.iter().any(|slot| slot.outcome.is_some());
        let is_last = has_failed || Instant::now() >= params.deadline;
        if params.kind == FetchKind::Watch {
            report_ready_partitions(&mut slots);
        } else if slots.iter().any(|slot| slot.has_records)
            && (is_last || has_min_bytes(&slots, params))
        {
            // A batch that is larger than all limits is returned alone, so memory for one batch is
            // reserved.
            let mut batch_bytes_min = BATCH_BYTES_MAX_DEFAULT as usize;
            lease = loop {
                match reserve_and_acquire(scope, params, &mut slots, &wake, batch_bytes_min).await {
                    Ok(lease) => break lease,
                    Err(larger) => batch_bytes_min = larger,
                }
            };
        }
        if is_last || slots.iter().any(|slot| slot.outcome.is_some()) {
            break;
        }
        let mut until = params.deadline;
        for slot in &slots {
            if slot.needs_poll || slot.queue.as_ref().is_none_or(|(_, queue)| !queue.watch_log()) {
                until = until.min(Instant::now() + Duration::from_millis(RETRY_MS));
            }
        }
        let _idle = scope.call.trace.idle();
        let _ = timeout_at(until, wake.notified()).await;
    }
    for slot in &mut slots {
        slot.queue = None;
        if let Some(error) = slot.deferred_error.take().filter(|_| slot.outcome.is_none()) {
            slot.fail(scope, error);
        }
    }
    (slots, lease)
}

/// Gives each partition that has records an empty outcome, so that the response lists it. The next
/// fetches that wait on those partitions are woken only after `WATCH_HEAD_START_MS`.
fn report_ready_partitions(slots: &mut [PartitionFetch]) {
    let mut turns = Vec::new();
    for slot in slots.iter_mut().filter(|slot| slot.has_records) {
        slot.outcome = Some(Ok(FetchedRecords::default()));
        turns.extend(slot.queue.take());
    }
    if !turns.is_empty() {
        drop(spawn::spawn("share watch", async move {
            sleep(Duration::from_millis(WATCH_HEAD_START_MS)).await;
            drop(turns);
        }));
    }
}

/// Whether the ready partitions have the fetch's minimum number of bytes.
fn has_min_bytes(slots: &[PartitionFetch], params: &AcquireParams) -> bool {
    let mut missing = params.bytes_min;
    params.bytes_min <= 1
        || slots.iter().filter_map(PartitionFetch::queue_with_records).any(|queue| {
            // An error counts as enough, so that taking the records reports it.
            missing = missing.saturating_sub(queue.bytes_ready(missing).unwrap_or(missing));
            missing == 0
        })
}

/// Reserves memory and acquires records from the partitions that have some. Fails with the size of
/// the first batch, if that exceeds both `batch_bytes_min` and the reservation.
async fn reserve_and_acquire(
    scope: &ShareRequest<'_>,
    params: &AcquireParams,
    slots: &mut [PartitionFetch],
    wake: &Notify,
    batch_bytes_min: usize,
) -> Result<Option<Lease>, usize> {
    let reserving = scope.broker.hooks.pools.responses.take(params.bytes_max, batch_bytes_min);
    let until = params.deadline.max(Instant::now() + Duration::from_millis(MEMORY_WAIT_MS));
    let Ok(mut lease) = scope.call.trace.memory(timeout_at(until, reserving)).await else {
        let ready = slots.iter_mut().filter(|slot| slot.has_records);
        ready.for_each(|slot| slot.deferred_error = Some(Error::Unavailable));
        return Ok(None);
    };
    let batch = &Arc::new(BatchLimit::default());
    batch.allow(lease.bytes().max(batch_bytes_min));
    let mut limits = Limits {
        batch,
        records_max: params.records_max,
        is_exact: params.is_exact,
        bytes_max: params.bytes_max.min(lease.bytes()),
        is_first: params.is_first,
    };
    let mut total = 0;
    for slot in &mut *slots {
        let Some(queue) = slot.queue_with_records() else { continue };
        match queue.acquire_records(scope.member.owner, limits).await {
            Ok(fetched) if fetched.records > 0 => {
                total += fetched.batches.len();
                limits.bytes_max = limits.bytes_max.saturating_sub(fetched.batches.len());
                limits.records_max -= fetched.records;
                limits.is_first = false;
                let is_full = fetched.is_alone || limits.records_max <= 0 || limits.bytes_max == 0;
                slot.queue.iter_mut().for_each(|(_, waiting)| waiting.got_records());
                slot.outcome = Some(Ok(fetched));
                if is_full {
                    break;
                }
            }
            Ok(fetched) if fetched.has_more => {
                slot.deferred_error = Some(Error::Unavailable);
                wake.notify_one();
            }
            Ok(fetched) if fetched.is_downloading => slot.deferred_error = Some(Error::Downloading),
            Ok(_) => {}
            Err(error @ Error::Storage(_)) => {
                (slot.deferred_error, slot.needs_poll) = (Some(error), true)
            }
            Err(error) => slot.fail(scope, error),
        }
        if let Some(larger) = batch.refused().filter(|_| total == 0) {
            return Err(larger);
        }
    }
    lease.shrink_to(total);
    for slot in slots {
        if let (Some(queue), Some(Ok(fetched))) = (slot.queue_with_records(), &mut slot.outcome)
            && let Err(error) = queue.wait_for_stored_locks(scope.member.owner, fetched).await
        {
            slot.outcome = None;
            slot.fail(scope, error);
        }
    }
    Ok(Some(lease))
}
