//! One replica of a partition: its log, its replication state, and the requests that wait for it.
//!
//! [`crate::replica`] holds the rules of replication and does no I/O. This module feeds it inputs,
//! and carries out its effects. A write with `acks=all` takes this path:
//!
//! ```text
//!                    leader                                    follower
//! produce --> group --> append --> serve --- records ---> fetcher --> follow
//!               ^         |          ^                       |  ^       |
//!               |         v          +--- flushed offset ----+  |       v
//!               |       flush        |                          +---- flush
//!               |         |          v
//!               |         +------> inbox
//!               |                    |
//!               +-- high watermark --+
//! ```
//!
//! The diagram names submodules. The inbox buffers flush results and followers' acknowledgements,
//! so that they need not take the partition's lock. A *step* is one transition of the replication
//! rules. Work outside that path goes through accessors that each group related methods, such as
//! [`Partition::handover`].
//!
//! Invariants:
//! - Leadership is checked under the same lock as the append or read that it allows.
//! - The lock is never held across an await, and every change of the high watermark happens
//!   under it.
//! - A produce with `acks=all` is acknowledged only after the high watermark passed it; a duplicate
//!   only after it passed the original (`DurableAcknowledgement`).
//! - After a failed write, sync or assertion the replica is stopped: nothing it holds is
//!   acknowledged.
//!
//! A partition never elects a leader or reads the metadata: the node calls [`Partition::assign`].

mod activity;
mod append;
mod assertions;
mod changes;
mod checkpoints;
mod commits;
mod compact;
mod condition;
mod contact;
mod corruption;
mod dead_letters;
mod error;
pub mod fetcher;
mod flush;
mod follow;
mod followers;
mod group;
mod handover;
mod health;
mod history;
mod inbox;
pub mod inspect;
pub mod late;
mod lifecycle;
mod log_trust;
mod lookups;
mod offsets;
mod pipeline;
mod position;
mod progress;
mod read;
mod read_ahead;
mod reclaim;
mod recovery_point;
pub mod rejected;
mod remote;
mod repair;
mod replicas;
mod restore_point;
pub mod serve;
mod shared_history;
mod table;
mod tiers;
mod timeline;
mod transactions;
mod upload;
mod upstream_start;
mod visible;
mod waiters;
mod watch;

pub use append::{Acks, Appended};
pub use changes::ChangeCount;
pub use changes::ChangeGuard;
pub use changes::Watcher;
pub use checkpoints::{Checkpoint, Watermark};
pub use corruption::LogSummary;
pub use error::Error;
pub use follow::{Applied, FollowError, LeaderResponse};
pub use followers::{ReplicaFetch, ReplicaFetchResult, ReplicaRecords};
pub use group::{CommitWatch, Group, Written, watch_commits};
pub use lifecycle::{Assignment, OpenOptions};
pub use offsets::{ListedOffset, OffsetSpec, Offsets};
pub use position::FetchPosition;
pub use read::next_offset;
pub use read::{Isolation, ReadRequest, ReadResult, Reads, Records};
pub use restore_point::CompactionPause;
pub use table::{Sweep, Table};
pub use timeline::{CommitWait, ReplicaTime};
pub use transactions::Marker;
pub use transactions::TxnGuard;
pub use upload::LocalLog;
pub use watch::WatchGuard;

use crate::replica::{self, Effect, FlushReport, Input, IsrProposal};
use purlin_base::env::clock::Clock;
use purlin_base::env::spawn;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, TopicId, TopicPartition};
use purlin_storage::flush::Flusher;
use purlin_storage::{ActiveProducer, Log};
use serve::{Batch, Update};
use std::fmt;
use std::sync::{Arc, LockResult, Mutex, MutexGuard, Weak};
use waiters::{Outcome, Sessions, Waiters, Watchers};

/// The events that a partition reports to its node. The methods are called without the partition's
/// lock, and must not block.
pub trait Notices: Send + Sync + fmt::Debug {
    /// The leader wants another ISR from the controller.
    fn isr_wanted(&self, partition: &TopicPartition, topic_id: TopicId, proposal: IsrProposal);
    /// The local storage failed: the replica is stopped and cannot lead.
    fn storage_failed(&self, partition: &TopicPartition, topic_id: TopicId, reason: &str);
    /// The log start offset moved, and should soon be checkpointed.
    fn log_start_moved(&self, partition: &TopicPartition);
    /// A follower has flushed more. The node must pass that to the leader at once, through
    /// [`fetcher::Manager::flushed`].
    fn flushed_as_follower(
        &self,
        _partition: &TopicPartition,
        _topic_id: TopicId,
        _report: FlushReport,
    ) {
    }
    /// A log was truncated, or is about to be, below what its recovery point checkpoint says. The
    /// checkpoint must be written again before this returns. After a crash, the old one would not
    /// reflect the truncation, and could claim that newly appended bytes are durable.
    fn recovery_point_lowered(&self, _partition: &TopicPartition) {}

    /// The leader holds back its high watermark until the metadata has recorded the new value,
    /// because no log would show a later election that these records were committed. That is so,
    /// for example, if they are of an older leader epoch: see [`Partition::commits`].
    fn commit_withheld(&self, _partition: &TopicPartition, _topic_id: TopicId) {}
}

/// One replica of one partition, on this node.
#[derive(Debug)]
pub struct Partition {
    name: TopicPartition,
    topic_id: TopicId,
    node: NodeId,
    inner: Mutex<Inner>,
    /// The flush results and followers' acknowledgements that have yet to be applied to `inner`.
    inbox: inbox::Inbox,
    /// The tasks that are woken at every change of the high watermark, log start or leadership.
    watchers: Watchers,
    /// The watches of consumers' fetches, each of which fires once.
    pub changes: Arc<changes::Changes>,
    /// The followers' fetch sessions that include this partition.
    sessions: Sessions,
    /// Reads the log from disk ahead of consumers that read old records in order.
    read_ahead: read_ahead::ReadAhead,
    /// Whether this replica, as a follower, still hears from its leader.
    leader_contact: contact::LeaderContact,
    /// The reader of the records in object storage.
    pub tiers: remote::RemoteTierAccess,
    /// The state that a restore point (a snapshot in object storage) needs of this partition.
    pub restore_point: restore_point::RestorePoint,
    /// The offset from which share groups still need this partition's dead letters.
    pub dead_letter_bound: dead_letters::DeadLetterBound,
    /// If this partition mirrors one in another cluster, the log start of that partition.
    pub upstream_start: upstream_start::UpstreamStart,
    /// The number of compaction rounds that have ended since the replica was opened.
    compaction_rounds: compact::CompactionRounds,
    flusher: Flusher,
    clock: Arc<dyn Clock>,
    notices: Arc<dyn Notices>,
    weak_self: Weak<Partition>,
}

/// The state that the partition's lock protects.
#[derive(Debug)]
struct Inner {
    /// `None` once the partition was closed or deleted.
    log: Option<Log>,
    /// The state machine of the replication rules.
    replica: replica::State,
    /// The state of a planned transfer of the leadership to another replica.
    handover: replica::HandoverState,
    /// The effects of the current step. They are kept here so that a step does not allocate.
    effects: Vec<Effect>,
    /// The actions to run after the lock is released. [`Partition::release`] takes them, so there
    /// are none while the lock is free.
    deferred: DeferredActions,
    /// The requests that wait for the high watermark to reach an offset.
    waiters: Waiters,
    /// The same watches as in `Partition::changes`.
    changes: Arc<changes::Changes>,
    /// Tracks where the local log cannot be trusted to show what was committed.
    log_trust: log_trust::LogTrust,
    /// Whether commits are recorded in the metadata, and whether this replica missed an election.
    commit_policy: commits::CommitPolicy,
    /// The leader epoch in which the records above the high watermark were last verified.
    tail_verification: corruption::TailVerification,
    /// The state that detects delayed writes of transactional producers.
    writers: late::TxnWriters,
    /// The log start and the compaction horizon that the metadata has decided. The horizon is the
    /// offset below which compaction may drop tombstones.
    history: history::History,
    /// The leader epoch in which this follower copied its whole log, if there is one.
    full_copy: history::FullCopy,
    /// Whether the replica has failed, is closing, or must fetch its log again.
    condition: condition::ReplicaCondition,
    /// Whether the partition has had input lately, and so needs ticks.
    activity: activity::Activity,
    /// The ISR, the eligible leader replicas and the number of replicas, as last assigned.
    replicas: replicas::Replicas,
    /// The checkpointed recovery point, and any truncation that waits for it to be lowered.
    stored_recovery_point: recovery_point::StoredRecoveryPoint,
    /// The log start offset that each follower has reported.
    follower_starts: followers::FollowerStarts,
    /// Times how long writes wait for their commit.
    progress: progress::CommitTimer,
    /// When the leader last changed.
    leader_change: lifecycle::LeaderChange,
    clock: Arc<dyn Clock>,
}

/// What is left to do once the lock is released. A later proposal or report replaces an earlier
/// one.
#[derive(Debug, Default, PartialEq)]
#[must_use]
struct DeferredActions {
    /// Whether to request a flush of the log.
    flush: bool,
    /// The size of that flush, if it is known.
    flush_bytes: u64,
    /// The commit needs the followers' flushes too, so this one is not urgent.
    flush_can_wait: bool,
    /// The bytes that were appended under this hold of the lock.
    appended_bytes: u64,
    /// Whether to wake the fetches that wait for a change of the partition.
    wake: bool,
    /// Whether the watches in `Partition::changes` were already notified under the lock. `wake`
    /// then skips them.
    are_watchers_notified: bool,
    /// The last batch that a leader appended while it held the lock. If it appended several,
    /// `followers` is set too.
    batch: Option<Batch>,
    /// Whether to tell the followers' fetch sessions of a change besides `batch`: more records, a
    /// new leadership or a new ISR.
    followers: bool,
    /// The ISR change request. It is boxed, because every release of the lock moves this struct.
    isr: Option<Box<IsrProposal>>,
    /// The storage failure to report to the node.
    failed: Option<String>,
    /// A follower's flushed offset, to be sent to its leader.
    report: Option<FlushReport>,
    /// The log was truncated, or is about to be, below what the last checkpoint says is on disk.
    recovery_point_lowered: bool,
    /// Whether to call `Notices::commit_withheld`.
    commit_withheld: bool,
    /// What a follower has to do to its log. The caller that gave the input carries these out.
    log_actions: smallvec::SmallVec<LogAction, 1>,
}

impl DeferredActions {
    /// Passes a leader's new batch on to its followers.
    fn push_batch(&mut self, batch: Batch) {
        self.appended_bytes += batch.bytes.len() as u64;
        self.followers |= self.batch.replace(batch).is_some();
    }
}

/// A change that the state machine requires a follower to make to its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LogAction {
    /// Appends the fetched records.
    Append,
    /// Truncates the log so that it ends at `to`. `unclean` says that this removes committed
    /// records, which only an unclean election causes.
    Truncate { to: Offset, unclean: bool },
    /// Drops the log, and starts an empty one at `at`. `unclean` is as for `Truncate`.
    Restart { at: Offset, unclean: bool },
    /// Moves the log start offset up, to follow the leader's.
    RaiseStart(Offset),
    /// Restarts the log at `at`, because it ends below the compaction horizon. Unlike `Restart`, it
    /// never saves a copy of the dropped records.
    CopyFromScratch { at: Offset },
}

impl Partition {
    /// Topic and partition by name.
    #[must_use]
    pub fn topic_partition(&self) -> &TopicPartition {
        &self.name
    }

    /// The topic's id.
    #[must_use]
    pub fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// The newest leader epoch that this replica knows.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.lock().replica.leader_epoch()
    }

    /// Whether this node leads the partition.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.lock().replica.leader().is_some()
    }

    /// Whether this node leads, and has committed everything from before its election.
    pub fn knows_high_watermark(&self) -> bool {
        self.lock().replica.knows_high_watermark()
    }

    /// Why this replica is stopped, if its storage failed.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.lock().condition.failure().map(str::to_owned)
    }

    /// Calls `inspect` under the lock. Returns the default value if the log is closed.
    pub fn inspect_log<T: Default>(&self, inspect: impl FnOnce(&Log) -> T) -> T {
        self.lock().log.as_ref().map(inspect).unwrap_or_default()
    }

    /// Bytes of the log's segment files.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.inspect_log(Log::size_bytes)
    }

    /// The producers that the log remembers. As in Kafka, only the leader lists them.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::Storage`].
    pub fn producers(&self) -> Result<Vec<ActiveProducer>, Error> {
        let inner = self.lock();
        Ok(inner.leader_log(LeaderEpoch::NONE)?.producers())
    }

    /// Takes the lock and empties the inbox, so that the caller sees every flush and
    /// acknowledgement. It can block, because the current holder may be waiting for the disk.
    fn lock(&self) -> MutexGuard<'_, Inner> {
        loop {
            let mut inner = self.lock_without_delivery();
            if !self.inbox.has_pending() {
                return inner;
            }
            self.inbox.deliver(&mut inner, None);
            // Delivery defers actions only if the log has failed meanwhile. They are run here,
            // because a caller that only reads would not run them.
            if inner.deferred == DeferredActions::default() {
                return inner;
            }
            self.release(inner);
        }
    }

    /// Takes the lock, but does not deliver the inbox's pending inputs to the state machine. The
    /// caller must deliver them along with its own step.
    fn lock_without_delivery(&self) -> MutexGuard<'_, Inner> {
        self.halt_if_poisoned(spawn::lock_in_place(&self.inner))
    }

    /// As [`Self::lock_without_delivery`], unless that would wait.
    fn try_lock_without_delivery(&self) -> Option<MutexGuard<'_, Inner>> {
        spawn::try_lock_spinning(&self.inner).map(|locked| self.halt_if_poisoned(locked))
    }

    /// Completes taking the lock. If it is poisoned, the state may be half changed, so the replica
    /// is stopped.
    fn halt_if_poisoned<'a>(
        &self,
        locked: LockResult<MutexGuard<'a, Inner>>,
    ) -> MutexGuard<'a, Inner> {
        #[cfg(test)]
        tests::touches::note_lock();
        match locked {
            Ok(inner) => {
                purlin_base::dev_assert!(
                    inner.deferred == DeferredActions::default(),
                    "not released"
                );
                inner
            }
            Err(poisoned) => {
                self.inner.clear_poison();
                let mut inner = poisoned.into_inner();
                inner.halt("a panic left the partition's state unknown; restart the node");
                self.inbox.refresh(&mut inner, self.node);
                inner.deferred = DeferredActions::default();
                inner.condition.defer_report();
                inner
            }
        }
    }

    /// Releases the lock after a change, and then runs the deferred actions.
    fn release(&self, mut inner: MutexGuard<'_, Inner>) {
        let is_fast_path = self.inbox.refresh(&mut inner, self.node);
        let mut deferred = std::mem::take(&mut inner.deferred);
        let batch = deferred.batch.take();
        let has_batch = batch.is_some();
        let update =
            (is_fast_path && !deferred.followers).then(|| Update::of(&inner.replica, batch));
        drop(inner);
        deferred.followers |= has_batch;
        self.run_deferred_with(deferred, update.as_ref());
    }

    /// Runs `change` under the lock, and then the actions that it deferred.
    fn change<T>(&self, change: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.lock();
        let result = change(&mut inner);
        self.release(inner);
        result
    }

    /// Runs deferred actions. The caller must not hold the lock.
    fn run_deferred(&self, deferred: DeferredActions) {
        self.run_deferred_with(deferred, None);
    }

    /// As [`Self::run_deferred`]. With an `update`, fetch sessions can respond without taking the
    /// lock.
    fn run_deferred_with(&self, deferred: DeferredActions, update: Option<&Update>) {
        if deferred.recovery_point_lowered {
            spawn::in_place(|| self.notices.recovery_point_lowered(&self.name));
        }
        if deferred.flush
            && let Some(weak_self) = self.weak_self.upgrade()
        {
            self.flusher.schedule(weak_self, deferred.flush_bytes, deferred.flush_can_wait);
        }
        if deferred.wake {
            if !deferred.are_watchers_notified {
                self.changes.notify_watchers();
            }
            self.watchers.wake_all();
        }
        if deferred.wake || deferred.followers {
            self.sessions.notify(deferred.followers, update, &*self.clock);
        }
        if let Some(report) = deferred.report {
            self.notices.flushed_as_follower(&self.name, self.topic_id, report);
        }
        if deferred.commit_withheld {
            self.notices.commit_withheld(&self.name, self.topic_id);
        }
        if let Some(proposal) = deferred.isr {
            self.notices.isr_wanted(&self.name, self.topic_id, *proposal);
        }
        if let Some(reason) = deferred.failed {
            purlin_base::error!(partition = %self.name, reason, "storage failed; the replica is stopped");
            self.notices.storage_failed(&self.name, self.topic_id, &reason);
        }
    }
}

impl Inner {
    /// Feeds one input to the state machine and carries out its effects.
    fn step(&mut self, input: Input) {
        if matches!(input, Input::Appended { .. }) {
            self.note_markers();
        }
        let is_tick = matches!(input, Input::Tick { .. });
        let rule = |state: &mut _, effects: &mut _| replica::step_into(state, input, effects);
        if is_tick { self.run_transition(rule) } else { self.step_with_rule(rule) }
    }

    /// As [`Self::step`], for any transition of the state machine. It also marks the partition as
    /// active.
    fn step_with_rule(&mut self, rule: impl FnOnce(&mut replica::State, &mut Vec<Effect>)) {
        self.activity.wake(&mut self.replica, &*self.clock);
        self.run_transition(rule);
    }

    /// Reports new transaction markers to the state machine, before the step that reports their
    /// append.
    fn note_markers(&mut self) {
        if let Some(log) = &self.log
            && let Some(end) =
                log.producer_state().marker_end().filter(|end| *end > self.replica.log().end)
        {
            self.replica.note_markers(end);
        }
    }

    /// Runs one transition of the state machine, checks the assertions, and applies its effects.
    fn run_transition(&mut self, rule: impl FnOnce(&mut replica::State, &mut Vec<Effect>)) {
        #[cfg(test)]
        tests::touches::note_step();
        // A failed assertion or a panic leaves effects that must not be carried out.
        self.effects.clear();
        rule(&mut self.replica, &mut self.effects);
        self.progress.mark(&self.replica, &*self.clock);
        let noted_at = self.waiters.note_progress(&self.replica);
        match self.check_step(&self.effects) {
            Ok(()) => self.apply_effects(noted_at),
            Err(violation) => self.halt(&format!("assertion failed: {violation}")),
        }
    }

    /// Carries out the effects of the current step, and defers those that cannot run under the
    /// lock. `noted_at` is the time of the step, if the clock was read for it.
    fn apply_effects(&mut self, noted_at: Option<tokio::time::Instant>) {
        let deferred = &mut self.deferred;
        deferred.commit_withheld |= self.replica.withheld().is_some();
        for effect in self.effects.drain(..) {
            match effect {
                Effect::RecordEpoch { epoch, start } => {
                    if let Some(log) = &mut self.log {
                        log.epochs_mut().assign(epoch, start);
                    }
                    self.writers = late::TxnWriters::since(late::Moment::now());
                    deferred.wake = true;
                    deferred.followers = true;
                }
                Effect::RequestFlush => {
                    deferred.flush = true;
                    deferred.flush_bytes =
                        self.log.as_ref().map_or(0, |log| log.durability().unflushed_bytes());
                }
                Effect::AdvanceHighWatermark(high_watermark) => {
                    // Consumers are woken first, so that a fetch that follows the acknowledgement
                    // finds the records.
                    self.changes.notify_watchers();
                    let outcome = Outcome::of_commit(&self.replica);
                    self.waiters.finish_up_to(high_watermark, outcome, noted_at);
                    (deferred.wake, deferred.are_watchers_notified) = (true, true);
                }
                Effect::ProposeIsr(proposal) => deferred.isr = Some(Box::new(proposal)),
                Effect::LeadershipLost => {
                    self.writers = late::TxnWriters::default();
                    self.waiters.fail_all(Outcome::NotLeader);
                    deferred.wake = true;
                    deferred.followers = true;
                }
                Effect::LowerHighWatermark(_) => deferred.wake = true,
                Effect::ReportFlushed(report) | Effect::FetchAgain(report) => {
                    deferred.report = Some(report);
                }
                Effect::AppendFetched => deferred.log_actions.push(LogAction::Append),
                Effect::Truncate { to, unclean } => {
                    deferred.log_actions.push(LogAction::Truncate { to, unclean });
                }
                Effect::Restart { at, unclean } => {
                    deferred.log_actions.push(LogAction::Restart { at, unclean });
                }
                Effect::RaiseStart(start) => {
                    deferred.log_actions.push(LogAction::RaiseStart(start))
                }
                Effect::GiveUpLeadership => {
                    deferred.failed =
                        Some(self.condition.failure().map(str::to_owned).unwrap_or_default());
                }
            }
        }
    }

    /// Updates the replica after its log start has moved up to `start`.
    fn note_log_start_raised(&mut self, start: Offset) {
        self.end_refetch_if_intact();
        self.step(Input::StartRaised { start });
        self.deferred.wake = true;
    }

    /// Stops the replica after a storage error. The node reopens it unless the disk is at fault.
    fn fail_with(&mut self, error: &purlin_storage::Error) {
        let disk_works = matches!((&self.log, error), (Some(log), purlin_storage::Error::Io { source, .. }) if log.log_dir().reopening_fixes(source));
        if disk_works && self.condition.failure().is_none() {
            self.stop_for_reopening(&error.to_string())
        } else {
            self.fail(&error.to_string())
        }
    }

    /// Stops the replica although its disk works, so that the node reopens it.
    fn stop_for_reopening(&mut self, reason: &str) {
        self.fail(reason);
        self.condition.mark_disk_healthy();
    }

    /// Stops the replica if its log has failed.
    fn fail_if_log_failed(&mut self) {
        if let Some(reason) = self.log.as_ref().and_then(Log::failure).map(str::to_owned) {
            self.fail(&reason);
        }
    }

    /// Stops the replica because its storage cannot be trusted any more.
    fn fail(&mut self, reason: &str) {
        if !self.condition.fail(reason) {
            return;
        }
        self.waiters.fail_all(Outcome::Failed);
        self.step(Input::StorageFailed);
        self.deferred.wake = true;
        self.deferred.failed = Some(reason.to_owned());
    }

    /// The log, if this node leads and agrees with the caller about the epoch. An epoch of -1
    /// (and any other negative one) asks for no check.
    ///
    /// As in KIP-320, an epoch that is older than this replica's is fenced, and a newer one is
    /// unknown.
    fn leader_log(&self, current_leader_epoch: LeaderEpoch) -> Result<&Log, Error> {
        self.check_leader(current_leader_epoch)?;
        self.log.as_ref().ok_or(Error::NotLeader)
    }

    fn check_leader(&self, current_leader_epoch: LeaderEpoch) -> Result<(), Error> {
        if let Some(reason) = self.condition.failure() {
            return Err(Error::Storage(reason.to_owned()));
        }
        let local_epoch = self.replica.leader_epoch();
        if current_leader_epoch.is_known() && current_leader_epoch != local_epoch {
            return Err(if current_leader_epoch < local_epoch {
                Error::FencedEpoch
            } else {
                Error::UnknownEpoch
            });
        }
        if self.replica.leader().is_none() || self.log.is_none() || self.condition.is_closing() {
            return Err(Error::NotLeader);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
