//! One shard: a coordinator's state machine and its partition, for as long as this node leads the
//! partition in one epoch. Each step of the machine yields records, responses and effects. An
//! effect is work outside the shard, such as writing transaction markers.
//!
//! Invariants:
//! - The state, the log and the set of waiting requests change together, under one lock; nobody
//!   awaits under it.
//! - Every waiting request gets its response, or an error when the shard ends.
//! - While the partition can't commit, nothing is decided that would have to be stored.
//! - An effect starts after its records are committed, and reports only to the shard that started
//!   it.

use super::batch::pack;
use super::source::Source;
use super::topics::ImageTopics;
use super::{Driver, LocalNode, loader};
use crate::Error;
use crate::limits::GROUP_STALLED_CHECK_MS;
use crate::machine::{Entry, Machine, Now, Output, Ticket, TopicsChange};
use purlin_base::env::clock::Clock;
use purlin_base::env::spawn;
use purlin_base::types::LeaderEpoch;
use purlin_base::types::mutant::Mutant;
use purlin_replication::partition::{self, Appended, Marker, Partition, TxnGuard};
use purlin_storage::AppendError;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

/// Milliseconds that a response waits for its records to commit (Kafka's
/// `offsets.commit.timeout.ms`).
const GROUP_COMMIT_MS_MAX: u64 = 5_000;
/// Milliseconds before a shard that failed is loaded again.
const RELOAD_DELAY_MS: i64 = 500;
/// Milliseconds before a shard with a malformed record is read again.
const MALFORMED_RELOAD_DELAY_MS: i64 = 10_000;

/// The longest sleep of a shard's task. For a later timer, it wakes and sleeps again.
const SLEEP_MS_MAX: i64 = 3_600_000;

/// Delay before the next attempt on a partition that cannot commit.
const STALLED_CHECK_INTERVAL: Duration = Duration::from_millis(GROUP_STALLED_CHECK_MS);

/// One shard.
#[derive(Debug)]
pub struct Shard<M: Machine> {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    metadata: Source,
    clock: Arc<dyn Clock>,
    /// Creates the state machine, and performs its effects.
    driver: Arc<dyn Driver<M>>,
    state: Mutex<State<M>>,
    phase: watch::Sender<Phase>,
    /// Notified when the next timer may have become due earlier, and when the shard ends.
    timer_changed: Notify,
    /// Notified when an effect has completed, and when the shard ends.
    effect_done: Notify,
}

/// The variant of [`State`], for tasks that wait for it to change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Loading,
    Serving,
    Ended,
}

#[derive(Debug)]
enum State<M: Machine> {
    Loading {
        /// The malformed record that failed the previous load.
        failure: Option<String>,
    },
    Serving(Box<ServingState<M>>),
    /// The shard has ended. It may be loaded again from `reload_at_ms`, if this node still leads.
    Ended {
        reload_at_ms: i64,
        failure: Option<String>,
    },
}

#[derive(Debug)]
struct ServingState<M: Machine> {
    machine: M,
    /// The requests that await a response, by the ticket that identifies each to the machine.
    waiting: BTreeMap<Ticket, oneshot::Sender<Reply<M>>>,
    /// The ticket of the latest request. Tickets count up from 1.
    last_ticket: u64,
    /// The last append, which must be committed before the next response is sent.
    append_to_await: Option<Appended>,
    /// Since when the partition cannot commit.
    stalled_since_ms: Option<i64>,
    /// When the shard's task wakes up.
    wakes_at_ms: i64,
}

/// A response, and the append that must be committed before it is sent.
#[derive(Debug)]
struct Reply<M: Machine> {
    response: M::Response,
    append_to_await: Option<Appended>,
    /// Whether the step that made the response also made that append.
    has_written: bool,
}

/// Why a request that writes as part of a transaction failed.
#[derive(Debug)]
pub(crate) enum TxnWriteError {
    /// The shard could not serve the request, as may happen outside a transaction too.
    Shard(Error),
    /// The producer was fenced, or its transaction has ended.
    Rejected(AppendError),
}

impl<M: Machine> Shard<M> {
    pub(crate) fn new(
        partition: Arc<Partition>,
        epoch: LeaderEpoch,
        local: &LocalNode,
        driver: Arc<dyn Driver<M>>,
        failure: Option<String>,
    ) -> Arc<Self> {
        Arc::new(Self {
            partition,
            epoch,
            metadata: local.metadata.clone(),
            clock: Arc::clone(&local.clock),
            driver,
            state: Mutex::new(State::Loading { failure }),
            phase: watch::Sender::new(Phase::Loading),
            timer_changed: Notify::new(),
            effect_done: Notify::new(),
        })
    }

    /// Begins to read the state, and serves once that is done.
    pub(crate) fn start(self: &Arc<Self>) {
        spawn::spawn("coordinator shard", Arc::clone(self).run());
    }

    pub(crate) fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub(crate) fn partition(&self) -> &Partition {
        &self.partition
    }

    /// Whether the shard belongs to this leadership of this very partition.
    pub(crate) fn belongs_to(&self, partition: &Arc<Partition>, epoch: LeaderEpoch) -> bool {
        Arc::ptr_eq(&self.partition, partition) && self.epoch == epoch
    }

    /// Whether the shard has failed, and it is time to load it again.
    pub(crate) fn is_reload_due(&self) -> bool {
        let now_ms = self.clock.monotonic_ms();
        matches!(*self.lock(), State::Ended { reload_at_ms, .. } if reload_at_ms <= now_ms)
    }

    /// The malformed record that keeps the shard from loading.
    pub fn load_failure(&self) -> Option<String> {
        match &*self.lock() {
            State::Loading { failure } | State::Ended { failure, .. } => failure.clone(),
            State::Serving(_) => None,
        }
    }

    /// Reads the state machine, if it is loaded. It may be ahead of the committed log.
    pub fn inspect<T>(&self, read: impl FnOnce(&M) -> T) -> Option<T> {
        match &*self.lock() {
            State::Serving(serving) => Some(read(&serving.machine)),
            State::Loading { .. } | State::Ended { .. } => None,
        }
    }

    /// Changes a part of the machine's state that no record has, if the shard is serving.
    pub(crate) fn annotate(&self, change: impl FnOnce(&mut M, Now, &ImageTopics<'_>)) {
        if let State::Serving(serving) = &mut *self.lock() {
            change(&mut serving.machine, self.now(), &ImageTopics(&self.metadata.image()));
        }
    }

    /// Waits until loading has succeeded or failed.
    pub(crate) async fn wait_until_loaded(&self) {
        // The sender lives as long as the shard.
        let _ = self.phase.subscribe().wait_for(|phase| *phase != Phase::Loading).await;
    }

    /// Resolves when an effect completes, or the shard ends, after this call.
    pub(crate) fn effect_done(&self) -> Notified<'_> {
        self.effect_done.notified()
    }

    /// Ends the shard. A client that waits for a response looks for the coordinator again.
    pub(crate) fn end(&self) {
        self.mark_ended(&mut self.lock(), None);
    }

    fn mark_ended(&self, state: &mut State<M>, failure: Option<String>) {
        let delay_ms = if failure.is_some() { MALFORMED_RELOAD_DELAY_MS } else { RELOAD_DELAY_MS };
        let reload_at_ms = self.clock.monotonic_ms().saturating_add(delay_ms);
        *state = State::Ended { reload_at_ms, failure };
        self.phase.send_replace(Phase::Ended);
        self.timer_changed.notify_one();
        self.effect_done.notify_waiters();
    }

    /// Locks the state. If the lock is poisoned, a panic may have left a step half applied, so the
    /// shard ends and is loaded again.
    fn lock(&self) -> MutexGuard<'_, State<M>> {
        match spawn::lock_in_place(&self.state) {
            Ok(state) => state,
            Err(poisoned) => {
                self.state.clear_poison();
                let mut state = poisoned.into_inner();
                self.mark_ended(&mut state, None);
                state
            }
        }
    }

    fn now(&self) -> Now {
        Now { monotonic_ms: self.clock.monotonic_ms(), time: self.clock.now() }
    }

    /// The shard's task: loads the state from the log, then handles timers until the shard ends.
    async fn run(self: Arc<Self>) {
        let machine = self.driver.create();
        let partition = self.partition.topic_partition();
        match loader::load(&self.partition, self.epoch, machine).await {
            Ok(machine) => self.start_serving(machine),
            Err(loader::Error::Malformed(error)) => {
                purlin_base::error!(%partition, %error, "the coordinator cannot load its state");
                self.mark_ended(&mut self.lock(), Some(format!("{partition} ({error})")));
            }
            Err(error) => {
                purlin_base::warn!(%partition, %error, "the coordinator cannot load its state yet");
                self.end();
            }
        }
        while let Some(wait) = self.tick() {
            if wait.is_zero() {
                tokio::task::yield_now().await;
                continue;
            }
            tokio::select! {
                () = self.timer_changed.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Starts to serve with the loaded machine, unless the shard has ended in the meantime.
    fn start_serving(self: &Arc<Self>, mut machine: M) {
        let mut state = self.lock();
        if !matches!(*state, State::Loading { .. }) {
            return;
        }
        let now = self.now();
        machine.limit_ages(self.clock.expiry_time(now.time));
        let output = machine.loaded(now, &ImageTopics(&self.metadata.image()));
        *state = State::Serving(Box::new(ServingState {
            machine,
            waiting: BTreeMap::new(),
            last_ticket: 0,
            append_to_await: None,
            stalled_since_ms: None,
            wakes_at_ms: i64::MAX,
        }));
        self.phase.send_replace(Phase::Serving);
        // A failure ends the shard, and needs no further handling.
        let _ = self.apply_output(&mut state, output, None);
    }

    /// Handles only some of the due timers, so that requests get the lock between calls. Returns
    /// how long to wait for the next timer, or `None` once the shard has ended.
    fn tick(self: &Arc<Self>) -> Option<Duration> {
        let mut state = self.lock();
        let State::Serving(serving) = &mut *state else { return None };
        let now = self.now();
        let due_at_ms = serving.machine.due_at_ms().unwrap_or(i64::MAX);
        if due_at_ms > now.monotonic_ms {
            serving.wakes_at_ms = due_at_ms;
            let wait_ms = due_at_ms.saturating_sub(now.monotonic_ms).min(SLEEP_MS_MAX);
            return Some(Duration::from_millis(wait_ms.unsigned_abs()));
        }
        match self.check_can_commit(serving) {
            Ok(()) => {}
            Err(Error::Unavailable) => return Some(STALLED_CHECK_INTERVAL),
            Err(_) => {
                self.mark_ended(&mut state, None);
                return None;
            }
        }
        let image = self.metadata.image();
        // The machine may expire data only if the wall time `now.time` is trusted. Asking whether
        // the clock is trusted now would not do: it may have been ahead when `now` was read, and
        // have been corrected since.
        let is_trusted = self.clock.expiry_time(now.time) == Some(now.time);
        serving.machine.limit_expiry(image.state(), is_trusted);
        let output = serving.machine.tick(now, &ImageTopics(&image));
        self.apply_output(&mut state, output, None).ok()?;
        Some(Duration::ZERO)
    }

    /// Checks that the partition can commit records now. When it can again after a stall, the
    /// machine's timers are postponed by the length of the stall, so that no member times out while
    /// the shard was refusing its requests.
    fn check_can_commit(&self, serving: &mut ServingState<M>) -> Result<(), Error> {
        let now_ms = self.clock.monotonic_ms();
        match self
            .partition
            .in_epoch(self.epoch)
            .check_coordinator_append()
            .map_err(|error| to_coordinator_error(&error))
        {
            Ok(()) => {
                if let Some(since_ms) = serving.stalled_since_ms.take() {
                    serving.machine.postpone(now_ms.saturating_sub(since_ms));
                }
                Ok(())
            }
            Err(error) => {
                serving.stalled_since_ms.get_or_insert(now_ms);
                Err(error)
            }
        }
    }

    /// Notifies the state machine of topics that changed.
    pub(crate) fn topics_changed(self: &Arc<Self>, change: &TopicsChange) {
        let mut state = self.lock();
        let State::Serving(serving) = &mut *state else { return };
        // The newest image is used, and not the one that brought `change`. The machine may already
        // hold an offset commit for a topic that was created since, and in the older image that
        // topic would seem deleted.
        let image = self.metadata.image();
        let output = serving.machine.topics_changed(self.now(), &ImageTopics(&image), change);
        // A failure ends the shard; loading it again looks at the topics anew.
        let _ = self.apply_output(&mut state, output, None);
    }

    /// Passes a request to the state machine, and returns its response once the records are
    /// committed.
    pub async fn call(self: &Arc<Self>, request: M::Request) -> Result<M::Response, Error> {
        let must_be_current = M::access(&request).must_be_current;
        let reply = self.begin(&mut self.lock(), request, None)?;
        self.finish(reply, must_be_current).await
    }

    /// As [`Self::call`], but the records become part of the transaction that `guard` names.
    pub(crate) async fn call_in_transaction(
        self: &Arc<Self>,
        request: M::Request,
        guard: &TxnGuard,
    ) -> Result<M::Response, TxnWriteError> {
        let reply = {
            // Markers take this lock too, so none can land between the check and the append.
            let mut state = self.lock();
            self.partition.transactions().check(guard).map_err(|error| match error {
                partition::Error::Append(error) => TxnWriteError::Rejected(error),
                other => TxnWriteError::Shard(to_coordinator_error(&other)),
            })?;
            self.begin(&mut state, request, Some(guard)).map_err(TxnWriteError::Shard)?
        };
        self.finish(reply, false).await.map_err(TxnWriteError::Shard)
    }

    /// Appends a transaction marker, and applies it to the state machine. `is_current` is given the
    /// leader epoch, and says whether the call that brought the marker is still valid.
    pub(crate) fn append_marker(
        &self,
        marker: &Marker,
        is_current: &dyn Fn(LeaderEpoch) -> bool,
    ) -> Result<Appended, partition::Error> {
        let mut state = self.lock();
        let State::Serving(serving) = &mut *state else { return Err(partition::Error::NotLeader) };
        let appended =
            self.partition.transactions().append_marker(marker, self.epoch, is_current)?;
        serving.append_to_await = Some(appended);
        let entry = Entry::Marker { producer_id: marker.producer_id, commit: marker.commit };
        serving.machine.replay(entry).expect("invariant: a marker has nothing to decode");
        Ok(appended)
    }

    /// Runs the step for a request, and returns the channel on which its response will arrive.
    fn begin(
        self: &Arc<Self>,
        state: &mut State<M>,
        request: M::Request,
        guard: Option<&TxnGuard>,
    ) -> Result<oneshot::Receiver<Reply<M>>, Error> {
        let serving = self.admit(state, M::access(&request).is_read)?;
        serving.last_ticket += 1;
        let ticket = Ticket(serving.last_ticket);
        let (sender, receiver) = oneshot::channel();
        serving.waiting.insert(ticket, sender);
        let image = self.metadata.image();
        let output = serving.machine.handle(self.now(), &ImageTopics(&image), ticket, request);
        self.apply_output(state, output, guard)?;
        Ok(receiver)
    }

    /// The serving state, if the shard can take a request now.
    fn admit<'a>(
        &self,
        state: &'a mut State<M>,
        is_read: bool,
    ) -> Result<&'a mut ServingState<M>, Error> {
        if let State::Serving(serving) = state {
            match self.check_can_commit(serving) {
                Ok(()) => {}
                Err(Error::Unavailable) if is_read => {}
                Err(Error::Unavailable) => return Err(Error::Unavailable),
                Err(error) => {
                    self.mark_ended(state, None);
                    return Err(error);
                }
            }
        }
        match state {
            State::Serving(serving) => Ok(serving),
            State::Loading { .. } | State::Ended { .. } => Err(Error::Loading),
        }
    }

    /// Waits for a response, and until its records are committed. With `must_be_current`, a
    /// response whose step wrote nothing fails unless this node is sure that it still leads.
    async fn finish(
        &self,
        reply: oneshot::Receiver<Reply<M>>,
        must_be_current: bool,
    ) -> Result<M::Response, Error> {
        // A dropped sender means that the shard has ended, and another node may coordinate by now.
        let reply = reply.await.map_err(|_| Error::NotCoordinator)?;
        self.wait_until_committed(reply.append_to_await).await?;
        if must_be_current && !reply.has_written && !self.is_sole_leader() {
            // Another node may have taken over while this one was paused or cut off.
            return Err(Error::NotCoordinator);
        }
        Ok(reply.response)
    }

    /// Whether the metadata still shows this shard's leader epoch, and this node is sure that it
    /// has not been fenced.
    fn is_sole_leader(&self) -> bool {
        let image = self.metadata.image();
        let state = image.partition(self.partition.topic_partition());
        let is_current = state.is_some_and(|state| state.leader_epoch == self.epoch);
        is_current && !self.metadata.may_be_fenced()
    }

    /// Appends a step's records, hands out its responses and starts its effects. If the append
    /// fails, the shard ends, because its memory is ahead of the log.
    fn apply_output(
        self: &Arc<Self>,
        state: &mut State<M>,
        output: Output<M>,
        guard: Option<&TxnGuard>,
    ) -> Result<(), Error> {
        let State::Serving(serving) = state else { return Err(Error::Loading) };
        let has_written = !output.records.is_empty();
        if has_written {
            let batch = pack(&output.records, self.clock.now(), guard.map(TxnGuard::producer));
            match self.partition.in_epoch(self.epoch).append_as_coordinator(batch) {
                Ok(appended) => serving.append_to_await = Some(appended),
                Err(error) => {
                    let partition = self.partition.topic_partition();
                    purlin_base::warn!(%partition, %error, "coordinator records were rejected; reloading the shard");
                    self.mark_ended(state, None);
                    return Err(to_coordinator_error(&error));
                }
            }
        }
        self.driver.appended(&output.records);
        let append_to_await = serving.append_to_await;
        for (ticket, response) in output.responses {
            if let Some(waiting) = serving.waiting.remove(&ticket) {
                // The caller may have gone.
                let _ = waiting.send(Reply { response, append_to_await, has_written });
            }
        }
        for effect in output.effects {
            self.start_effect(effect, append_to_await);
        }
        if serving.machine.due_at_ms().is_some_and(|due_at_ms| due_at_ms < serving.wakes_at_ms) {
            self.timer_changed.notify_one();
        }
        Ok(())
    }

    fn start_effect(self: &Arc<Self>, effect: M::Effect, append_to_await: Option<Appended>) {
        let shard = Arc::clone(self);
        spawn::spawn("coordinator effect", async move {
            let mut phase = shard.phase.subscribe();
            let ended = async { drop(phase.wait_for(|phase| *phase == Phase::Ended).await) };
            tokio::select! {
                biased;
                () = ended => {}
                () = shard.perform(effect, append_to_await) => {}
            }
        });
    }

    /// Performs an effect once `append_to_await` is committed, and reports its completion to the
    /// state machine. It retries without limit, because `start_effect` cancels it when the shard
    /// ends.
    async fn perform(self: &Arc<Self>, effect: M::Effect, append_to_await: Option<Appended>) {
        while self.wait_until_committed(append_to_await).await.is_err() {
            tokio::time::sleep(STALLED_CHECK_INTERVAL).await;
        }
        let report = self.driver.perform(effect, self.epoch).await;
        loop {
            {
                let mut state = self.lock();
                if let Ok(serving) = self.admit(&mut state, false) {
                    let topics = self.metadata.image();
                    // The report needs no response, so it uses ticket 0, which no request has.
                    let output = serving.machine.handle(
                        self.now(),
                        &ImageTopics(&topics),
                        Ticket(0),
                        report,
                    );
                    // A failure ends the shard, and the next load repeats the effect.
                    let _ = self.apply_output(&mut state, output, None);
                    break;
                }
            }
            tokio::time::sleep(STALLED_CHECK_INTERVAL).await;
        }
        self.effect_done.notify_waiters();
    }

    async fn wait_until_committed(&self, append_to_await: Option<Appended>) -> Result<(), Error> {
        let Some(append_to_await) = append_to_await else { return Ok(()) };
        // A mutant is a deliberate bug that a test can switch on.
        if Mutant::GroupAnswersNotAwaited.is_active() {
            return Ok(());
        }
        match self.partition.leadership() {
            Some((epoch, high_watermark)) if epoch == self.epoch => {
                if high_watermark > append_to_await.last_offset {
                    return Ok(());
                }
            }
            _ => return Err(Error::NotCoordinator),
        }
        let deadline = Instant::now() + Duration::from_millis(GROUP_COMMIT_MS_MAX);
        self.partition
            .committed(&append_to_await, deadline)
            .await
            .map_err(|error| to_coordinator_error(&error))
    }
}

/// What an error of the partition means for the coordinator's client (as in Kafka, too few
/// replicas and timeouts mean a retry, and everything else a new lookup of the coordinator).
pub(crate) fn to_coordinator_error(error: &partition::Error) -> Error {
    use partition::Error as E;
    match error {
        E::Timeout
        | E::NotEnoughReplicas
        | E::NotEnoughReplicasAfterAppend
        | E::Append(AppendError::DiskFull(_) | AppendError::TooManyProducers) => Error::Unavailable,
        _ => Error::NotCoordinator,
    }
}
