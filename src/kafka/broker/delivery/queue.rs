//! One loaded share-partition: its state machine behind a lock, and the requests that wait for it.
//!
//! The *store* is the share coordinator, which persists the state. A *job* is a record to deliver.
//!
//! A *load* is one leader's reading of the state from the store. The *bucket* is the object store
//! of tiered topics.

use super::batches::KeySeed;
use super::delay_watch::DelayWatch;
use super::memory::MemoryAccount;
use super::read_ahead::ReadAhead;
use super::risks::RiskTracker;
use super::state::{Ack, Owner, Policy, ReceiptAck, ReceiptAckResult, SharePartition, Stored};
use super::unpacked::UnpackedCache;
use super::waiters::{Waiters, Waiting};
use super::{ClosedTotals, Delivery, Error, pages, read, stored};
use purlin_admin_api::receipts::MEMBER_SESSION_MS;
use purlin_base::env::clock::Clock;
use purlin_base::env::sync::Mutex;
use purlin_base::env::{rng, spawn};
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use purlin_coordinator::share::{Key, Shares, Token};
use purlin_metadata::state::configs::share::{OffsetReset, ShareSettings};
use purlin_replication::partition::{Isolation, OffsetSpec, Offsets, Partition};
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore, oneshot};

/// Pause after the bucket failed a search for a group's first offset.
const SEARCH_RETRY_MS: u64 = 2_000;

/// A channel through which a request learns the outcome of the next call to the store.
pub(super) type Ticket = oneshot::Sender<Result<(), Error>>;

/// A share-partition, which delivers one partition's records to one group. It closes when this
/// node's leadership is interrupted.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(super) key: Key,
    /// The fencing token that the store issued for this load. A later load invalidates it.
    pub(super) token: Token,
    /// The secret with which record keys are hashed.
    pub(super) seed: KeySeed,
    pub(super) partition: Arc<Partition>,
    leader_epoch: AtomicI32,
    /// The client of the store, which also gives the group's settings.
    pub(super) shares: Arc<Shares>,
    pub(super) clock: Arc<dyn Clock>,
    /// The node's permits for decoding batches, which bound the memory of decompressed ones.
    pub(super) decoders: Arc<Semaphore>,
    metadata: purlin_metadata::Handle,
    /// The node's metric counters of closed queues. This queue adds its own when it closes.
    closed_totals: Arc<Mutex<ClosedTotals>>,
    /// The state. If this mutex is poisoned, the queue is fenced, because a change may be half
    /// done.
    inner: std::sync::Mutex<Inner>,
    is_closed: AtomicBool,
    /// Whether the queue had no ready record at some time since the last report of backlogs.
    pub(super) was_idle: AtomicBool,
    /// Held while a fetch reads, so that members do not all read the same batches.
    pub(super) reader: tokio::sync::Mutex<read::Reader>,
    /// The fetches that wait for records.
    pub(super) waiters: Arc<Waiters>,
    /// Wakes the task that talks to the store.
    pub(super) store_wakeup: Notify,
    /// Wakes the task that writes dead letters.
    pub(super) dead_letters_wakeup: Notify,
    /// Wakes the task that watches downloads.
    pub(super) downloads_wakeup: Notify,
}

/// The mutable state of a queue.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) state: SharePartition,
    pub(super) settings: ShareSettings,
    /// The number of applied metadata entries when `settings` was read. `None` forces a new read.
    pub(super) applied_count: Option<u64>,
    /// The partition's offsets as of the last [`Queue::lock_refreshed`].
    pub(super) offsets: Offsets,
    /// The requests that wait for the next call to the store, at most one per client connection.
    pub(super) tickets: Vec<Ticket>,
    /// When the latest successful call to the store began.
    pub(super) last_store_call_began_at: Instant,
    /// When a reader without a session last fetched.
    pub(super) sessionless_fetch_at: Option<Instant>,
    /// Why the queue was closed, if it was.
    pub(super) closed: Option<Error>,
    /// The offset of the oldest unfinished record, and the timestamp of its batch. It is a cached
    /// value, which may be out of date.
    pub(super) oldest: Option<(Offset, TimestampMs)>,
    /// When `oldest` was last read from the bucket, unless a fetch has read since.
    pub(super) oldest_downloaded_at_ms: Option<i64>,
    /// Why dead letters cannot be written, for the health report.
    pub(super) problem: Option<String>,
    /// The threats to this share-partition's records, for the health report.
    pub(super) risks: RiskTracker,
    /// Tracks whether any record has a header that delays its delivery.
    pub(super) delay_watch: DelayWatch,
    /// This queue's part of the node's memory for waiting jobs.
    memory: MemoryAccount,
}

impl Inner {
    /// Whether each record's delivery time is read before it is delivered.
    pub(super) fn reads_delivery_times(&self) -> bool {
        self.delay_watch.reads_delivery_times(&self.settings)
    }

    pub(super) fn isolation(&self) -> Isolation {
        isolation(&self.settings)
    }

    /// The end of what the group may read.
    pub(super) fn readable_end(&self) -> Offset {
        if self.settings.read_committed {
            self.offsets.last_stable
        } else {
            self.offsets.high_watermark
        }
    }

    /// Returns a receiver for the outcome of the next call to the store.
    pub(super) fn ticket(&mut self) -> oneshot::Receiver<Result<(), Error>> {
        // Drop the tickets of clients that left while the store was down.
        if self.tickets.len() == self.tickets.capacity() {
            self.tickets.retain(|ticket| !ticket.is_closed());
        }
        let (sender, receiver) = oneshot::channel();
        if self.closed.is_none() {
            self.tickets.push(sender);
        }
        receiver
    }
}

fn isolation(settings: &ShareSettings) -> Isolation {
    if settings.read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}

/// The rules for the state machine, from the group's settings and the available memory.
fn policy(settings: &ShareSettings, has_delays: bool, memory: &MemoryAccount) -> Policy {
    Policy {
        lock_ms: settings.lock_duration_ms,
        delivery_limit: settings.delivery_limit,
        locks_max: i64::try_from(settings.record_locks_max).unwrap_or(i64::MAX),
        may_renew: settings.may_renew,
        backoff_ms: settings.backoff_ms,
        backoff_ms_max: settings.backoff_ms_max,
        is_ordered: settings.key_order,
        has_delays,
        tracked_max: memory.records_max(),
        has_dead_letters: settings.dead_letters.is_some(),
    }
}

/// Whether the topic is read-only, as while it is mirrored or restored. Its log may then lack jobs
/// that are still to be copied. So a load ignores the stored pages of waiting jobs, and no
/// background read gives up a job for being absent from the log.
pub(super) fn is_read_only(image: &purlin_metadata::Image, partition: &Partition) -> bool {
    let topic = &partition.topic_partition().topic;
    image.state().read_only_reason(topic.as_str()).is_some()
        || image.running_restore(topic).is_some()
}

/// Returns the offset at which leader epoch `epoch` ends. Below it, this log matches the log of
/// that epoch's leader.
fn end_offset_of_epoch(partition: &Partition, epoch: LeaderEpoch) -> Offset {
    match partition.lookups().epoch_end_offset(LeaderEpoch::NONE, epoch) {
        // No later epoch has begun.
        Ok((_, end)) if end == Offset::NONE => Offset(i64::MAX),
        Ok((_, end)) => end,
        Err(_) => Offset::ZERO,
    }
}

/// Resolves `share.auto.offset.reset`. `initial` is the leader epoch in which the group subscribed,
/// and `epoch` is the current one. `on_download` is called before a search that may have to wait
/// for the bucket.
async fn first_offset(
    partition: &Arc<Partition>,
    settings: &ShareSettings,
    (initial, epoch): (Option<LeaderEpoch>, LeaderEpoch),
    now: TimestampMs,
    on_download: impl FnOnce(),
) -> Result<Offset, Error> {
    let isolation = isolation(settings);
    let spec = match settings.offset_reset {
        OffsetReset::Earliest => OffsetSpec::Earliest,
        OffsetReset::Latest => OffsetSpec::Latest,
        OffsetReset::ByDuration { ms } => {
            OffsetSpec::Timestamp(TimestampMs(now.0.saturating_sub(ms).max(0)))
        }
    };
    // Read the end first, so that a record that arrives during the search is not skipped.
    let end = partition.lookups().list_offset(OffsetSpec::Latest, isolation, epoch).await?.offset;
    let may_download = matches!(spec, OffsetSpec::Timestamp(_))
        && partition.tiered().is_remote(partition.in_epoch(epoch).offsets()?.log_start);
    if may_download {
        on_download();
    }
    let resolved = partition.lookups().list_offset(spec, isolation, epoch).await;
    if may_download && resolved.is_err() {
        // The failure is delayed, because the next fetch starts another load, and each load costs a
        // write to the store.
        tokio::time::sleep(Duration::from_millis(SEARCH_RETRY_MS)).await;
    }
    let mut resolved = resolved?.offset;
    // The leader epoch has changed since the group subscribed. Jobs of later epochs are newer than
    // the group, so they must not be skipped.
    if let Some(initial) = initial.filter(|initial| *initial < epoch && spec == OffsetSpec::Latest)
    {
        resolved = resolved.min(partition.lookups().epoch_end_offset(epoch, initial)?.1);
    }
    Ok(if resolved == Offset::NONE { end } else { resolved })
}

impl Queue {
    /// Claims the stored state, which fences earlier leaders, and builds the queue from it.
    pub(super) async fn load(
        delivery: &Delivery,
        key: Key,
        partition: Arc<Partition>,
        on_download: impl FnOnce(),
    ) -> Result<Arc<Self>, Error> {
        let handles = &delivery.handles;
        let began = Instant::now();
        let epoch = partition.in_epoch(LeaderEpoch::NONE).offsets()?.leader_epoch;
        let not_leader = |error| if error == Error::Fenced { Error::NotLeader } else { error };
        let claimed = handles.coordinators.shares().claim(key.clone(), epoch).await;
        let (claimed, expired) = claimed.map_err(Error::from).map_err(not_leader)?;
        let settings = handles.coordinators.shares().settings(&key.group);
        let start = match claimed.start {
            Some(start) => start,
            None => {
                let initial = handles.coordinators.shares().initial_epoch(&key).await?;
                first_offset(
                    &partition,
                    &settings,
                    (initial, epoch),
                    handles.clock.earliest(),
                    on_download,
                )
                .await?
            }
        };
        let token = claimed.token;
        if claimed.start.is_none() {
            let stored = Stored { start, ranges: Vec::new(), mark: None };
            handles
                .coordinators
                .shares()
                .write(stored::to_write(&stored, key.clone(), token, 1), expired, Vec::new())
                .await?;
        }
        let offsets = partition.in_epoch(epoch).offsets()?;
        let index = handles.coordinators.shares().read_index(&key, token).await?;
        let mut memory = delivery.waiting_memory.account();
        let delay_watch = DelayWatch::new(start, index.iter().any(pages::has_times));
        let policy = policy(&settings, delay_watch.reads_delivery_times(&settings), &memory);
        // The memory is reserved before the pages are decoded. Otherwise the loads of other
        // share-partitions could compute their `tracked_max` from the same free memory.
        memory.set(policy.tracked_max.min(index.iter().map(pages::jobs_max).sum()));
        let all_page_metadata = || index.iter().filter_map(pages::metadata_of);
        let seed = all_page_metadata()
            .next()
            .map_or_else(rng::id_bytes, |page_metadata| page_metadata.seed);
        let delays = all_page_metadata().filter_map(|page_metadata| page_metadata.longest_delay);
        let longest_delay = delays.filter(|(_, offset)| settings.delays && *offset >= start).max();
        let is_copy = is_read_only(&handles.metadata.image(), &partition);
        let log = Arc::clone(&partition);
        let now_ms = handles.clock.monotonic_ms();
        let load = move || {
            let end = |epoch| if is_copy { Offset::ZERO } else { end_offset_of_epoch(&log, epoch) };
            let pages = index.into_iter().map(|page| pages::decode(&page, seed, end));
            let stored = stored::from_claim(&claimed, start);
            SharePartition::load(stored, pages, policy, offsets.log_end, now_ms)
        };
        let state = spawn::blocking("load share state", load).await.ok_or(Error::Unavailable)?;
        memory.set(state.waiting_records());
        let inner = Inner {
            state,
            memory,
            risks: RiskTracker::new(expired, longest_delay),
            delay_watch,
            settings,
            applied_count: None,
            offsets,
            tickets: Vec::new(),
            last_store_call_began_at: began,
            sessionless_fetch_at: None,
            closed: None,
            oldest: None,
            oldest_downloaded_at_ms: None,
            problem: None,
        };
        Ok(Arc::new(Self {
            key,
            token,
            seed,
            partition,
            leader_epoch: AtomicI32::new(epoch.0),
            shares: Arc::clone(handles.coordinators.shares()),
            clock: Arc::clone(&handles.clock),
            decoders: Arc::clone(&delivery.decoders),
            metadata: handles.metadata.clone(),
            closed_totals: Arc::clone(&delivery.closed_totals),
            inner: std::sync::Mutex::new(inner),
            is_closed: AtomicBool::new(false),
            was_idle: AtomicBool::new(true),
            reader: tokio::sync::Mutex::new(read::Reader {
                sizes: read::SizeEstimates::default(),
                ahead: ReadAhead::default(),
                recent: UnpackedCache::new(Arc::clone(&delivery.batch_memory)),
            }),
            waiters: Arc::default(),
            store_wakeup: Notify::new(),
            dead_letters_wakeup: Notify::new(),
            downloads_wakeup: Notify::new(),
        }))
    }

    /// Serves until the leadership or the token ends, or the node stops.
    pub(super) async fn run(&self, delivery: &Delivery) {
        /// Closes the queue also after a panic.
        struct Closer<'a>(&'a Queue);
        impl Drop for Closer<'_> {
            fn drop(&mut self) {
                self.0.close(Error::NotLeader);
            }
        }
        let _closer = Closer(self);
        let mut stop = delivery.handles.stop.clone();
        tokio::select! {
            error = self.run_store_writer(delivery) => self.close(error),
            () = self.write_dead_letters(delivery) => {}
            () = self.watch_downloads() => {}
            () = stop.wait() => {}
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    pub(super) fn close(&self, error: Error) {
        let mut inner = self.lock();
        let error = inner.closed.get_or_insert(error).clone();
        if !self.is_closed.swap(true, Ordering::AcqRel) {
            self.closed_totals.lock().entry(self.labels()).or_default().add(inner.state.totals());
        }
        for ticket in inner.tickets.drain(..) {
            drop(ticket.send(Err(error.clone())));
        }
        self.store_wakeup.notify_one();
        self.waiters.wake_all();
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the partition's offsets, or closes the queue if this node's leadership has ended.
    pub(super) fn check_leader(&self) -> Result<Offsets, Error> {
        let known = self.leader_epoch.load(Ordering::Acquire);
        let offsets =
            self.partition.in_epoch(LeaderEpoch::NONE).offsets().map_err(Error::from).and_then(
                |offsets| {
                    match offsets.leader_epoch.0 - known {
                        0 => {}
                        // The epoch rose by one, as when a follower is removed. No other node can
                        // have led in between, so the locks stay valid.
                        1 => drop(self.leader_epoch.fetch_max(known + 1, Ordering::AcqRel)),
                        _ => return Err(Error::NotLeader),
                    }
                    Ok(offsets)
                },
            );
        offsets.inspect_err(|error| self.close(error.clone()))
    }

    /// Locks the state, after bringing it up to date with the time, the log and the settings.
    pub(super) fn lock_refreshed(&self) -> Result<MutexGuard<'_, Inner>, Error> {
        if self.inner.is_poisoned() {
            self.close(Error::Fenced);
        }
        let offsets = self.check_leader()?;
        let image = self.metadata.image();
        let applied_count = Some(image.applied_count());
        let mut inner = self.lock();
        if let Some(error) = &inner.closed {
            return Err(error.clone());
        }
        inner.offsets = offsets;
        let mut has_changed = false;
        if inner.applied_count != applied_count {
            let settings = self.shares.settings(&self.key.group);
            has_changed = settings != inner.settings;

            (inner.settings, inner.applied_count) = (settings, applied_count);
        }
        let has_delays = inner.reads_delivery_times();
        let Inner { state, settings, memory, .. } = &mut *inner;
        memory.set(state.waiting_records());
        state.set_policy(policy(settings, has_delays, memory));
        // If this node's clock may be ahead, `expiry_time` is the earliest of the cluster's clocks,
        // so that no delayed job is delivered too soon.
        if has_delays && let Some(time) = self.clock.expiry_time(self.clock.now()) {
            state.set_wall_time(time);
        }
        if inner.state.advance(self.clock.monotonic_ms(), offsets.log_start) || has_changed {
            self.store_wakeup.notify_one();
            self.waiters.wake_one();
        }
        Ok(inner)
    }

    /// Registers a waiting fetch, so that `wake` is notified when there may be records.
    pub(crate) fn register_waiter(&self, wake: &Arc<Notify>) -> Waiting {
        Waiting::new(Arc::clone(&self.waiters), Arc::clone(&self.partition), Arc::clone(wake))
    }

    /// Applies acknowledgements, and waits until they are stored. After an error they are undone.
    pub(crate) async fn acknowledge(&self, owner: Owner, acks: &[Ack]) -> Result<(), Error> {
        let ticket = {
            let mut inner = self.lock_refreshed()?;
            let needs_write = inner.state.acknowledge(owner, acks, self.clock.monotonic_ms())?;
            needs_write.then(|| inner.ticket())
        };
        match ticket {
            Some(ticket) => self.wait_for_store_call(ticket).await,
            None => Ok(()),
        }
    }

    /// Applies acknowledgements by receipt, and waits until each is stored or lost. A receipt lets
    /// an HTTP caller, which has no share session, acknowledge a job that it has locked. The store
    /// is called even if nothing changed, to confirm that this node still leads. A deposed leader
    /// would otherwise report the receipts that its successor issued as lost.
    pub(crate) async fn acknowledge_receipts(
        &self,
        acks: &[ReceiptAck],
    ) -> Result<Vec<ReceiptAckResult>, Error> {
        let mut results = vec![ReceiptAckResult::Undecided; acks.len()];
        while results.contains(&ReceiptAckResult::Undecided) {
            let ticket = {
                let all = acks.iter().cloned().zip(&mut results);
                let (open, slots): (Vec<_>, Vec<_>) =
                    all.filter(|(_, result)| **result == ReceiptAckResult::Undecided).unzip();
                let mut inner = self.lock_refreshed()?;
                let resolved =
                    inner.state.acknowledge_receipts(&open, self.clock.monotonic_ms())?;
                slots.into_iter().zip(resolved).for_each(|(slot, result)| *slot = result);
                inner.ticket()
            };
            self.wait_for_store_call(ticket).await?;
        }
        Ok(results)
    }

    /// Notes the time of a fetch without a share session, which keeps the queue from counting as
    /// idle.
    pub(crate) fn record_poll(&self) {
        self.lock().sessionless_fetch_at = Some(Instant::now());
    }

    /// Confirms that this node still owned the share-partition at `since` or later. A successful
    /// call to the store that began no earlier than `since` is the proof. If there has been no such
    /// call, this waits for the next one.
    pub(crate) async fn confirm(&self, since: Instant) -> Result<(), Error> {
        let ticket = {
            let mut inner = self.lock();
            match &inner.closed {
                Some(error) => return Err(error.clone()),
                None if inner.last_store_call_began_at >= since => return Ok(()),
                None => inner.ticket(),
            }
        };
        self.wait_for_store_call(ticket).await
    }

    /// Wakes the task that talks to the store, and waits for the outcome of its next call.
    pub(super) async fn wait_for_store_call(
        &self,
        ticket: oneshot::Receiver<Result<(), Error>>,
    ) -> Result<(), Error> {
        self.store_wakeup.notify_one();
        ticket.await.unwrap_or(Err(Error::NotLeader))
    }

    /// Releases all record locks that `owner` holds.
    pub(super) fn release_all(&self, owner: Owner) {
        if self.lock().state.release_all(owner) {
            self.store_wakeup.notify_one();
            self.waiters.wake_one();
        }
    }

    /// Returns an idle queue's priority for staying loaded: whether retention threatens its
    /// records, and then its backlog. The queue with the lowest priority is unloaded first. Returns
    /// `None` while the queue has readers, locks, dead letters, pending acknowledgements or
    /// unwritten state.
    pub(super) fn keep_priority_if_idle(&self) -> Option<(bool, u64)> {
        let inner = self.lock();
        if inner
            .sessionless_fetch_at
            .is_some_and(|at| at.elapsed().as_millis() < u128::from(MEMBER_SESSION_MS))
        {
            return None;
        }
        let counts = inner.state.counts(inner.offsets.high_watermark);
        let is_stored = inner.tickets.is_empty() && !inner.state.needs_write();
        (counts.acquired == 0 && counts.archiving == 0 && is_stored)
            .then_some((inner.risks.is_at_risk(), counts.backlog))
    }
}
