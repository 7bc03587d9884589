//! Reading topics together with the other members of a group (KIP-848): the coordinator assigns the
//! partitions, and stores their committed offsets.
//!
//! Heartbeats and commits go on in tasks of their own while the application works with what it read.
//!
//! Invariants:
//! - An offset is committed only once the application has said that it is [`done`](GroupConsumer::done)
//!   with all before it.
//! - A partition is given up in this order: its records are no longer handed out, the processed
//!   offset is committed, and the coordinator is told.
//!
//! No lock is held across an await.

mod assignee;
mod commits;
mod end_tracker;
mod member;
pub(super) mod offsets;
mod start;
mod tasks;

pub use assignee::Assignee;
pub use offsets::{Committed, commit_request, first_error};

use super::cluster::Cluster;
use super::consumer::{Batch, Consumer, ConsumerOptions};
use super::{Error, GroupOffsets, StartAt};
use crate::consumer::AssignedPartition;
use crate::coordinator::Coordinator;
use crate::limits;
use crate::partition::TopicPartition;
use commits::ProcessedOffset;
use end_tracker::EndTracker;
use futures::future::BoxFuture;
use member::{Assignment, Member, MemberConfig, MemberStatus};
use purlin_base::env::shutdown::{self, Trigger};
use purlin_base::env::{rng, spawn};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use start::{PartitionCounts, StartOffset, StartPolicy};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tasks::Shared;
use tokio::time::Instant;

/// The pause between two attempts to find the start offsets of new partitions.
const START_LOOKUP_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Settings of a member.
#[derive(Debug, Clone)]
pub struct GroupOptions {
    /// The group's name.
    pub group: String,
    /// The topics to read, by name.
    pub topics: Vec<String>,
    /// More topics: all whose whole name matches this pattern, in RE2's syntax.
    pub pattern: Option<String>,
    /// How often to commit processed offsets. They are then also committed when partitions are
    /// revoked, and on closing. `None` leaves commits to [`GroupConsumer::commit`].
    pub commit_interval_ms: Option<u64>,
    /// How long the application may take between two calls of [`GroupConsumer::next`] before its
    /// partitions go to others (Kafka's `max.poll.interval.ms`).
    pub poll_interval_ms_max: u64,
    /// Whether to stop at the end of each partition, as it is when the member joins.
    pub exit_at_end: bool,
    /// How records are read. `reset` also says where to begin where nothing was committed (Kafka's
    /// `auto.offset.reset`).
    pub consumer: ConsumerOptions,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            group: String::new(),
            topics: Vec::new(),
            pattern: None,
            commit_interval_ms: Some(5_000),
            poll_interval_ms_max: 300_000,
            exit_at_end: false,
            consumer: ConsumerOptions {
                reset: Some(StartAt::Earliest),
                ..ConsumerOptions::default()
            },
        }
    }
}

/// What a member is to do next.
#[derive(Debug)]
pub enum Next {
    /// Read these records.
    Records(Batch),
    /// Some partitions with unfinished records are about to go to other members. This is the last
    /// chance to finish those records and call `done`. The next call of `next` gives the partitions
    /// up.
    Revoking,
    /// The group has read everything up to the ends that the partitions had when this member
    /// joined.
    End,
}

/// A member's current identity and positions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// The member's id.
    pub member: String,
    /// Its epoch.
    pub epoch: i32,
    /// The next offset to be handed out of each partition, by topic and number.
    pub positions: BTreeMap<TopicPartition, Offset>,
}

/// A member of a group. If it is dropped without [`Self::close`], it keeps its partitions until its
/// session expires.
pub struct GroupConsumer {
    options: GroupOptions,
    coordinator: Arc<Coordinator>,
    consumer: Consumer,
    /// The state that is shared with the heartbeat and commit tasks.
    shared: Arc<Shared>,
    /// The partitions that this member holds, with their topics' names.
    held: BTreeMap<PartitionId, Arc<str>>,
    /// The revocation under way. The number identifies the commit that it waits for, or is 0 for
    /// none. The partitions are released once that commit has ended.
    revocation: Option<(u64, Assignment)>,
    /// Whether the application was told that partitions are about to be revoked.
    has_announced_revocation: bool,
    /// The running look-up of the start offsets of newly assigned partitions.
    start_lookup: Option<StartLookup>,
    /// Since when that look-up has been failing.
    lookup_failing_since: Option<Instant>,
    /// The first offset handed out since [`Self::done`], by partition.
    first_unfinished_offsets: BTreeMap<AssignedPartition, Offset>,
    /// Whether a partition in `first_unfinished_offsets` was given up, so that its records will be
    /// read again.
    has_lost_progress: bool,
    /// Tracks the group's progress if `exit_at_end` is set.
    end_tracker: Option<EndTracker>,
    /// How many partitions each topic had when this member joined.
    partition_counts: PartitionCounts,
    /// Dropping this ends the heartbeat and commit tasks.
    _stop: Trigger,
}

impl std::fmt::Debug for GroupConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupConsumer")
            .field("group", &self.options.group)
            .field("held", &self.held)
            .finish_non_exhaustive()
    }
}

type StartLookup = BoxFuture<'static, Result<Vec<StartOffset>, Error>>;

/// Waits for the result of `start_lookup`, or forever if no look-up runs.
async fn await_lookup(start_lookup: &mut Option<StartLookup>) -> Result<Vec<StartOffset>, Error> {
    let Some(lookup) = start_lookup else { return std::future::pending().await };
    let starts = lookup.await;
    *start_lookup = None;
    starts
}

/// Tells the heartbeat task that the application is waiting for records. Dropping it starts the
/// `poll_interval_ms_max` timer, because the application is busy from then on.
struct PollGuard(Arc<Shared>);

impl PollGuard {
    fn begin(shared: &Arc<Shared>) -> Self {
        shared.lock().member.set_busy_since(None);
        Self(shared.clone())
    }
}

impl Drop for PollGuard {
    fn drop(&mut self) {
        let now_ms = self.0.now_ms();
        self.0.lock().member.set_busy_since(Some(now_ms));
    }
}

impl GroupConsumer {
    /// Begins to join a group. The coordinator is asked in the background.
    ///
    /// # Errors
    /// [`Error::Settings`], [`Error::UnknownTopic`], and those of asking brokers.
    pub async fn join(cluster: Arc<Cluster>, options: GroupOptions) -> Result<Self, Error> {
        Self::join_as(cluster, options, &TopicId(rng::id_bytes()).to_string(), true).await
    }

    /// The next batch of the partitions that this member has, in order within each; waits until there
    /// is one. May be dropped and called again.
    ///
    /// # Errors
    /// [`Error::Refused`] by the group, [`Error::Unread`] when others hold the rest, and those of
    /// [`Consumer::next`].
    pub async fn next(&mut self) -> Result<Next, Error> {
        let _poll_guard = PollGuard::begin(&self.shared);
        loop {
            if self.reconcile()? {
                return Ok(Next::Revoking);
            }
            let is_reading = self.consumer.is_reading();
            let may_begin = !self.shared.lock().member.has_heartbeat_in_flight();
            if !is_reading && self.is_reconciled() {
                let held = &self.held;
                if let Some(tracker) = &mut self.end_tracker
                    && tracker.is_finished(&self.coordinator, held, &mut self.consumer).await?
                {
                    return Ok(Next::End);
                }
            }
            tokio::select! {
                biased;
                () = self.shared.changed.notified() => {}
                starts = await_lookup(&mut self.start_lookup), if may_begin => self.start_reading(starts)?,
                batch = self.consumer.next(), if is_reading => {
                    if let Some(batch) = batch? {
                        // A truncation may have moved the position below the earlier records, and
                        // `rewind` must then return that far.
                        let from = batch.from();
                        let entry = self.first_unfinished_offsets.entry(batch.place());
                        entry.and_modify(|first| *first = from.min(*first)).or_insert(from);
                        return Ok(Next::Records(batch));
                    }
                }
                () = tokio::time::sleep(end_tracker::CHECK_INTERVAL), if self.end_tracker.is_some() && !is_reading => {}
            }
        }
    }

    /// Whether records were fetched that have not been handed out, so that [`Self::next`] will have
    /// them at once.
    #[must_use]
    pub fn has_ready(&self) -> bool {
        self.consumer.has_ready()
    }

    /// The application is done with every record that was handed out: their offsets may be committed.
    pub fn done(&mut self) {
        self.done_except(&BTreeMap::new());
    }

    /// The offsets after the records handed out since [`Self::done`], for a transaction. Call
    /// [`Self::done`] once it has committed, or [`Self::rewind`] once it is aborted.
    ///
    /// # Errors
    /// [`Error::Refused`] if some of those partitions now belong to other members: abort the
    /// transaction. [`Error::Settings`] unless `commit_interval_ms` is `None`.
    pub fn offsets(&self) -> Result<GroupOffsets, Error> {
        if self.options.commit_interval_ms.is_some() {
            let what = "to commit offsets in transactions, set commit_interval_ms to None";
            return Err(Error::Settings(what.to_owned()));
        }
        let Some(membership) = self.membership().filter(|_| !self.has_lost_progress) else {
            let message = Some("partitions were reassigned during the transaction");
            let subject = self.coordinator.subject();
            return Err(Error::refused(subject, ErrorCode::RebalanceInProgress, message));
        };
        let mut offsets = GroupOffsets::new(&self.options.group);
        offsets.member = Some((membership.member, membership.epoch));
        for (topic, partition) in self.first_unfinished_offsets.keys() {
            if let Some(position) = self.consumer.position(topic, *partition) {
                offsets.set_with_epoch(topic, *partition, position);
            }
        }
        Ok(offsets)
    }

    /// Hands out again all records since the last [`Self::done`], after an aborted transaction.
    pub fn rewind(&mut self) {
        self.has_lost_progress = false;
        for ((topic, partition), offset) in std::mem::take(&mut self.first_unfinished_offsets) {
            self.consumer.seek(&topic, partition, offset);
        }
    }

    /// The member's identity and positions. `None` while it is not in the group, or has lost its
    /// partitions and not dropped them yet.
    #[must_use]
    pub fn membership(&self) -> Option<Membership> {
        let state = self.shared.lock();
        if matches!(state.member.status(), MemberStatus::Lost) {
            return None;
        }
        let (member, epoch) = state.member.identity()?;
        drop(state);
        let position = |(id, topic): (&PartitionId, &Arc<str>)| {
            let (offset, _) = self.consumer.position(topic, id.partition.0)?;
            Some(((topic.to_string(), id.partition.0), offset))
        };
        let positions = self.held.iter().filter_map(position).collect_tree();
        Some(Membership { member: member.to_string(), epoch, positions })
    }

    /// Continues at `offset` in a partition that this member holds.
    pub fn seek(&mut self, topic: &Arc<str>, partition: i32, offset: Offset) {
        self.consumer.seek(topic, partition, offset);
    }

    /// Commits all processed offsets, and waits until the coordinator has stored them.
    ///
    /// # Errors
    /// [`Error::Refused`] when the partitions belong to others by now, and those of reaching the
    /// coordinator, after `request_timeout_ms`.
    pub async fn commit(&mut self) -> Result<(), Error> {
        let number = self.shared.lock().commits.request();
        self.shared.wake_commits.notify_one();
        loop {
            if let Some(outcome) = self.shared.lock().commits.outcome(number) {
                return outcome;
            }
            self.shared.changed.notified().await;
        }
    }

    /// Leaves the group, so that others get the partitions at once; with a commit interval, it
    /// first commits all processed offsets. Ends after [`limits::CLIENT_LEAVE_MS_MAX`] at the
    /// latest.
    ///
    /// # Errors
    /// Those of [`Self::commit`]. A failure to notify the coordinator is not an error,
    /// since the session will expire.
    pub async fn close(mut self) -> Result<(), Error> {
        let deadline = Instant::now() + Duration::from_millis(limits::CLIENT_LEAVE_MS_MAX);
        let joined = self.shared.lock().member.identity().is_some();
        let committed = match self.options.commit_interval_ms {
            Some(_) if joined => {
                let committed = tokio::time::timeout_at(deadline, self.commit()).await;
                committed.unwrap_or_else(|_| {
                    let what = format!("committing offsets of group '{}'", self.options.group);
                    Err(Error::refused(what, ErrorCode::RequestTimedOut, None))
                })
            }
            _ => Ok(()),
        };
        let now_ms = self.shared.now_ms();
        self.shared.lock().member.leave(now_ms);
        self.shared.wake_heartbeats.notify_one();
        let leaving = async {
            while !self.shared.lock().member.has_stopped() {
                self.shared.changed.notified().await;
            }
        };
        if tokio::time::timeout_at(deadline, leaving).await.is_err() {
            purlin_base::warn!(
                "the coordinator of group '{}' was not notified",
                self.options.group
            );
        }
        committed
    }

    /// Whether this member holds exactly its target assignment, with no change under way.
    fn is_reconciled(&self) -> bool {
        self.revocation.is_none()
            && self.start_lookup.is_none()
            && match self.shared.lock().member.status() {
                MemberStatus::Wanted(wanted) => wanted.iter().eq(self.held.keys()),
                _ => false,
            }
    }

    /// Moves towards the target assignment, as far as that needs no waiting. Returns whether the
    /// application must first be told that partitions are being revoked.
    fn reconcile(&mut self) -> Result<bool, Error> {
        let status = self.shared.lock().member.status();
        let wanted = match status {
            MemberStatus::Refused(error) => return Err(error),
            MemberStatus::Waiting => return Ok(false),
            MemberStatus::Lost => {
                self.drop_all();
                return Ok(false);
            }
            MemberStatus::Wanted(wanted) => wanted,
        };
        self.finish_revocation();
        let revoked: Assignment =
            self.held.keys().filter(|held| !wanted.contains(held)).copied().collect_tree();
        if revoked.is_empty() {
            self.has_announced_revocation = false;
        } else if self.revocation.is_none() {
            if !self.has_announced_revocation
                && revoked.iter().any(|partition| self.has_unfinished_records(*partition))
            {
                self.has_announced_revocation = true;
                return Ok(true);
            }
            self.begin_revocation(revoked);
        }
        let added: Assignment =
            wanted.iter().filter(|wanted| !self.held.contains_key(wanted)).copied().collect_tree();
        if self.start_lookup.is_none() && !added.is_empty() {
            self.begin_start_lookup(added);
        }
        Ok(false)
    }

    /// Whether records of a partition were handed out that the application is not done with.
    fn has_unfinished_records(&self, id: PartitionId) -> bool {
        let Some(topic) = self.held.get(&id) else { return false };
        let position = self.consumer.position(topic, id.partition.0);
        let state = self.shared.lock();
        position.is_some_and(|(offset, _)| !state.commits.is_marked(id, offset))
    }

    /// Drops all partitions without a commit, because other members own them by now.
    fn drop_all(&mut self) {
        let all: Assignment = self.held.keys().copied().collect_tree();
        self.stop_reading(&all);
        self.held.clear();
        (self.revocation, self.start_lookup, self.has_announced_revocation) = (None, None, false);
        let mut state = self.shared.lock();
        state.commits.forget(&all);
        state.member.on_all_dropped();
        drop(state);
        self.shared.wake_heartbeats.notify_one();
    }

    fn stop_reading(&mut self, partitions: &Assignment) {
        for id in partitions {
            let Some(topic) = self.held.get(id) else { continue };
            if let (Some(tracker), Some((offset, _))) =
                (&mut self.end_tracker, self.consumer.position(topic, id.partition.0))
            {
                tracker.record_read(topic, id.partition.0, offset);
            }
            self.has_lost_progress |=
                self.first_unfinished_offsets.remove(&(topic.clone(), id.partition.0)).is_some();
            self.consumer.unassign(topic, id.partition.0);
        }
    }

    /// Begins to give partitions up. They are released once their processed offsets are committed.
    fn begin_revocation(&mut self, revoked: Assignment) {
        self.stop_reading(&revoked);
        self.has_announced_revocation = false;
        let number = match self.options.commit_interval_ms {
            Some(_) => self.shared.lock().commits.request(),
            None => 0,
        };
        self.shared.wake_commits.notify_one();
        self.revocation = Some((number, revoked));
        self.finish_revocation();
    }

    /// Tells the coordinator of partitions that are given up, if their commit has ended.
    fn finish_revocation(&mut self) {
        let Some((number, revoked)) = self.revocation.take() else { return };
        let Some(outcome) = self.shared.lock().commits.outcome(number) else {
            self.revocation = Some((number, revoked));
            return;
        };
        if let (Err(error), 1..) = (outcome, number) {
            purlin_base::warn!("{error}; whoever gets the partitions reads some records again");
        }
        self.held.retain(|partition, _| !revoked.contains(partition));
        self.shared.lock().commits.forget(&revoked);
        self.report_held();
    }

    /// Has the next heartbeat tell the coordinator which partitions this member holds.
    fn report_held(&self) {
        self.shared.lock().member.set_held(self.held.keys().copied().collect_tree());
        self.shared.wake_heartbeats.notify_one();
    }

    /// Starts the look-up of the start offsets of newly assigned partitions.
    fn begin_start_lookup(&mut self, added: Assignment) {
        let Some(identity) = self.shared.lock().member.identity() else { return };
        let policy = StartPolicy {
            reset: self.options.consumer.reset,
            partition_counts: self.partition_counts.clone(),
            isolation: self.options.consumer.isolation,
            topics: self.options.pattern.is_none().then(|| self.options.topics.clone()),
        };
        let coordinator = self.coordinator.clone();
        let is_retry = self.lookup_failing_since.is_some();
        self.start_lookup = Some(Box::pin(async move {
            if is_retry {
                tokio::time::sleep(START_LOOKUP_RETRY_PAUSE).await;
            }
            start::find(coordinator, identity, added, policy).await
        }));
    }

    /// Begins to read those of the looked-up partitions that are still assigned to this member.
    fn start_reading(&mut self, starts: Result<Vec<StartOffset>, Error>) -> Result<(), Error> {
        let mut starts = match starts {
            Ok(starts) if !starts.is_empty() => starts,
            Err(error) if !start::is_retriable(&error) => return Err(error),
            other => {
                let since = *self.lookup_failing_since.get_or_insert_with(Instant::now);
                let timeout = Duration::from_millis(self.options.consumer.patience_ms);
                return match other {
                    Err(error) if since.elapsed() >= timeout => Err(error),
                    _ => Ok(()),
                };
            }
        };
        self.lookup_failing_since = None;
        let mut state = self.shared.lock();
        let MemberStatus::Wanted(wanted) = state.member.status() else { return Ok(()) };
        if state.member.has_heartbeat_in_flight() {
            drop(state);
            self.start_lookup = Some(Box::pin(std::future::ready(Ok(starts))));
            return Ok(());
        }
        let partition = |start: &StartOffset| start.topic_partition.id();
        starts.retain(|start| {
            wanted.contains(&partition(start)) && !self.held.contains_key(&partition(start))
        });
        // The new partitions are marked as held before the lock is released, because the heartbeat
        // task may send a heartbeat while the loop below starts to read them. If that heartbeat
        // left them out, the coordinator could take them for given up.
        let new = starts.iter().map(partition);
        state.member.set_held(self.held.keys().copied().chain(new).collect_tree());
        drop(state);
        for StartOffset { topic_partition, offset, epoch, committed } in starts {
            let partition = topic_partition.id();
            self.consumer.assign_at(
                &topic_partition.topic,
                topic_partition.topic_id,
                topic_partition.partition,
                (offset, epoch),
                committed,
            );
            if let Some(end) =
                self.end_tracker.as_ref().and_then(|tracker| tracker.end_of(&topic_partition))
            {
                self.consumer.stop_at(&topic_partition.topic, topic_partition.partition, end);
            }
            let mut state = self.shared.lock();
            state.commits.track(partition, committed.then_some(offset));
            if !committed && self.options.commit_interval_ms.is_some() {
                // The start offset is committed even before anything is read. Otherwise the next
                // owner could reset to a later log end, and skip the records in between.
                let leader_epoch = LeaderEpoch::NONE;
                state.commits.mark(
                    partition,
                    ProcessedOffset { topic: topic_partition.topic.clone(), offset, leader_epoch },
                );
            }
            drop(state);
            self.held.insert(partition, topic_partition.topic);
        }
        self.shared.wake_heartbeats.notify_one();
        self.shared.wake_commits.notify_one();
        Ok(())
    }
}

// Only Purlin's own crates call these methods, so they are no part of the client's API.
#[doc(hidden)]
impl GroupConsumer {
    /// Joins under a chosen member id. A dead member with that id is replaced at once, without its
    /// session timeout. Unless `resets_gaps`, an offset that is out of range is an error, and
    /// `reset` applies only where nothing was committed.
    pub async fn join_as(
        cluster: Arc<Cluster>,
        options: GroupOptions,
        member_id: &str,
        resets_gaps: bool,
    ) -> Result<Self, Error> {
        if options.group.is_empty() || (options.topics.is_empty() && options.pattern.is_none()) {
            let what = "a group consumer needs the name of its group, and topics or a pattern";
            return Err(Error::Settings(what.to_owned()));
        }
        let mut partition_counts = BTreeMap::new();
        if options.pattern.is_some() {
            cluster.refresh(None).await?;
            let all = cluster.snapshot();
            partition_counts
                .extend(all.topics.values().map(|topic| (topic.id, topic.partitions.len())));
        }
        for topic in &options.topics {
            let info = cluster.require_topic(topic).await?;
            partition_counts.insert(info.id, info.partitions.len());
        }
        let end_tracker = match options.exit_at_end {
            true => Some(EndTracker::from_current_ends(&cluster, &options).await?),
            false => None,
        };
        let config = MemberConfig {
            group: Str::from(&options.group),
            topics: options.topics.clone(),
            pattern: options.pattern.clone(),
            poll_interval_ms_max: options.poll_interval_ms_max,
            retry_timeout_ms: options.consumer.patience_ms,
        };
        let id = Str::from(member_id);
        let shared = Arc::new(Shared::new(Member::new(config, id, 0), options.commit_interval_ms));
        let coordinator = Arc::new(Coordinator::new(cluster.clone(), &options.group));
        let (stop, stopped) = shutdown::channel();
        let heartbeats = tasks::heartbeats(shared.clone(), coordinator.clone(), stopped.clone());
        // The tasks end by themselves; nobody has to join them.
        drop(spawn::spawn("group-heartbeats", heartbeats));
        let commits = tasks::commits(shared.clone(), coordinator.clone(), stopped);
        drop(spawn::spawn("group-commits", commits));
        let reset = options.consumer.reset.filter(|_| resets_gaps);
        Ok(Self {
            consumer: Consumer::new(cluster, ConsumerOptions { reset, ..options.consumer.clone() }),
            coordinator,
            shared,
            held: BTreeMap::new(),
            revocation: None,
            has_announced_revocation: false,
            start_lookup: None,
            lookup_failing_since: None,
            first_unfinished_offsets: BTreeMap::new(),
            has_lost_progress: false,
            end_tracker,
            partition_counts: Arc::new(partition_counts),
            options,
            _stop: stop,
        })
    }

    /// As [`Self::done`], except for the partitions in `unfinished`. In those, only the records
    /// below the given offset are done.
    pub fn done_except(&mut self, unfinished: &BTreeMap<AssignedPartition, Offset>) {
        self.first_unfinished_offsets.clone_from(unfinished);
        self.has_lost_progress = false;
        let mut state = self.shared.lock();
        for (id, topic) in &self.held {
            if let Some((offset, leader_epoch)) = self.consumer.position(topic, id.partition.0) {
                let offset = *unfinished.get(&(topic.clone(), id.partition.0)).unwrap_or(&offset);
                let mark = ProcessedOffset { topic: topic.clone(), offset, leader_epoch };
                state.commits.mark(*id, mark);
            }
        }
        drop(state);
        self.shared.wake_commits.notify_one();
    }

    /// Applies changes of the assignment as [`Self::next`] does, for an application that can take
    /// no records now. Returns true in place of [`Next::Revoking`].
    pub fn idle(&mut self) -> Result<bool, Error> {
        let _poll_guard = PollGuard::begin(&self.shared);
        self.reconcile()
    }

    /// Whether a partition with unfinished records was given up.
    #[must_use]
    pub fn has_lost_progress(&self) -> bool {
        self.has_lost_progress
    }

    /// As [`Consumer::stop_at`], for as long as this member has the partition.
    pub fn stop_at(&mut self, topic: &str, partition: i32, end: Offset) {
        self.consumer.stop_at(topic, partition, end);
    }
}
