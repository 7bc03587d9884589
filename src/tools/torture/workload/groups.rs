//! The torture workload `groups`. Members of one consumer group read, commit what they read, stall,
//! leave, crash and come back. A key is the number of a partition in the run's history.
//!
//! The *history* is the record of operations that is checked after the run. A *process* is one
//! client in that history, and the `World` is the state that all workloads of the run share.

use super::applications::Role;
use super::options::RETRY_BACKOFF;
use super::queue::append_records;
use super::world::by_key;
use super::{Workload, World, zombie};
use crate::history::{Action, Key, Kind, LogOffset, Offsets, Ownership, Process, Step};
use purlin_base::env::shutdown::Shutdown;
use purlin_client_core::group::{Membership, Next};
use purlin_client_core::{Cluster, Error, GroupConsumer, GroupOptions, StartAt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The number of concurrent members.
pub(super) const MEMBERS: usize = 3;

/// A member that does not poll for longer than this loses its partitions.
const POLL_INTERVAL_MS_MAX: u64 = 5_000;

/// How long a member waits for records before it looks whether the run is over.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);

/// The commit interval of a well-behaved member.
const COMMIT_EVERY: Duration = Duration::from_millis(500);

/// Runs one member after another until the run is over.
pub(super) async fn run(world: Arc<World>) {
    while !world.is_over() {
        let process = world.new_process();
        let action = Action::Subscribe(world.keys());
        world.recorder.record_entry(process, Kind::Invoke, action.clone(), None);
        match join(&world).await {
            Ok(consumer) => {
                world.recorder.record_entry(process, Kind::Ok, action, None);
                let member = Member::new(world.clone(), process, consumer);
                if let Some(membership_state) = member.run().await {
                    zombie::commit(&world, process, membership_state).await;
                }
            }
            Err(error) => {
                world.recorder.record_entry(process, Kind::Info, action, Some(error.to_string()));
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    }
}

/// Runs a well-behaved member, which reads and commits until `stop` or an error, and then leaves.
pub(super) async fn serve(
    world: Arc<World>,
    cluster: Arc<Cluster>,
    stop: &Shutdown,
) -> Result<(), Error> {
    let group = world.group();
    let topics = world.topics();
    let options =
        GroupOptions { group, topics, commit_interval_ms: None, ..GroupOptions::default() };
    let consumer = GroupConsumer::join(cluster, options).await?;
    let process = world.new_process();
    let action = Action::Subscribe(world.keys());
    world.recorder.record_completed(process, action);
    let mut member = Member::new(world, process, consumer);
    let mut committed = Instant::now();
    while !stop.has_begun() && member.read().await {
        if committed.elapsed() >= COMMIT_EVERY {
            member.commit().await;
            committed = Instant::now();
        }
    }
    member.commit().await;
    member.record_entry(Kind::Invoke, Action::Crash, None);
    member.consumer.close().await
}

async fn join(world: &World) -> Result<GroupConsumer, Error> {
    let mut consumer = super::queue::consumer_options();
    consumer.reset = Some(StartAt::Earliest);
    let options = GroupOptions {
        group: world.group(),
        topics: world.topics(),
        // Automatic commits are off, because each commit must be recorded in the history.
        commit_interval_ms: None,
        poll_interval_ms_max: POLL_INTERVAL_MS_MAX,
        consumer,
        ..GroupOptions::default()
    };
    GroupConsumer::join(world.cluster("torture-group").await?, options).await
}

/// One member of the group, and what it has recorded in the history.
struct Member {
    world: Arc<World>,
    process: Process,
    consumer: GroupConsumer,
    /// The epoch and keys that were last recorded in the history.
    reported: Option<(i32, Vec<Key>)>,
    /// The position of each key at the last assignment or commit.
    committed: BTreeMap<Key, LogOffset>,
}

impl Member {
    fn new(world: Arc<World>, process: Process, consumer: GroupConsumer) -> Self {
        Self { world, process, consumer, reported: None, committed: BTreeMap::new() }
    }

    /// Reads and commits until the member ends. After some crashes it returns the membership, with
    /// which a *zombie* then tries to commit the member's old positions after its session has
    /// expired.
    async fn run(mut self) -> Option<Membership> {
        let mut rng = self.world.new_rng(self.process);
        while !self.world.is_over() {
            let succeeded = self.read().await;
            match rng.below(400) {
                _ if !succeeded => {
                    self.leave(false).await;
                    return None;
                }
                0 => {
                    let membership_state = self.consumer.membership().filter(|_| rng.chance(50));
                    if let Some(membership_state) = membership_state.clone() {
                        // The member may still own these keys when the zombie commits, so the
                        // commit may succeed. The history must therefore show the assignment.
                        self.report(membership_state, None);
                    }
                    self.leave(false).await;
                    return membership_state;
                }
                1 => {
                    self.leave(true).await;
                    return None;
                }
                // The member stalls, sometimes for longer than its poll interval.
                2 => {
                    let stall_ms = rng.below(2 * POLL_INTERVAL_MS_MAX);
                    tokio::time::sleep(Duration::from_millis(stall_ms)).await;
                }
                3..=200 => {
                    self.commit().await;
                }
                _ => {}
            }
        }
        self.commit().await;
        self.leave(true).await;
        None
    }

    fn record_entry(&self, kind: Kind, action: Action, error: Option<String>) {
        self.world.recorder.record_entry(self.process, kind, action, error);
    }

    /// Polls once. Returns whether the member can continue.
    async fn read(&mut self) -> bool {
        let empty = Action::Steps(vec![Step::Poll(BTreeMap::new())]);
        let next = match timeout(POLL_TIMEOUT, self.consumer.next()).await {
            Ok(Ok(next)) => next,
            Ok(Err(error)) => {
                self.record_entry(Kind::Invoke, empty.clone(), None);
                self.record_entry(
                    Kind::Info,
                    empty,
                    Some(Role::Member.record_error(&self.world, &error)),
                );
                return false;
            }
            Err(_) => return true,
        };
        match next {
            Next::Records(batch) => {
                let (topic, partition) = batch.place();
                let from = self.world.key(&topic, partition).map(|key| (key, batch.from().0));
                self.record_current_assignment(from);
                self.record_entry(Kind::Invoke, empty, None);
                let mut seen = BTreeMap::new();
                let taken = append_records(&self.world, batch, &mut seen);
                let error = taken.err().map(|error| Role::Member.record_error(&self.world, &error));
                let succeeded = error.is_none();
                self.world.recorder.end(self.process, Action::Steps(vec![Step::Poll(seen)]), error);
                succeeded
            }
            Next::Revoking => {
                self.commit().await;
                true
            }
            Next::End => true,
        }
    }

    /// Records the member's assignment if it has changed. `from` is a key's position before the
    /// batch that was just returned.
    fn record_current_assignment(&mut self, from: Option<(Key, LogOffset)>) {
        if let Some(membership_state) = self.consumer.membership() {
            self.report(membership_state, from);
        }
    }

    /// Records this assignment in the history, unless its epoch and keys are the last ones
    /// recorded.
    fn report(&mut self, membership_state: Membership, from: Option<(Key, LogOffset)>) {
        let partition_offsets = membership_state
            .positions
            .into_iter()
            .map(|(topic_partition, offset)| (topic_partition, offset.0));
        let mut positions = by_key(&self.world, partition_offsets);
        positions.extend(from);
        let now = (membership_state.epoch, positions.keys().copied().collect());
        if self.reported.as_ref() == Some(&now) {
            return;
        }
        self.reported = Some(now);
        self.committed.clone_from(&positions);
        let ownership = Ownership {
            group: self.world.group(),
            member: membership_state.member,
            epoch: membership_state.epoch,
            from: positions,
        };
        self.record_entry(Kind::Ok, Action::Ownership(ownership), None);
    }

    /// Commits all that was read.
    async fn commit(&mut self) {
        // The history must show the current owner before the commit.
        self.record_current_assignment(None);
        let Some(membership_state) = self.consumer.membership() else { return };
        let partition_offsets = membership_state
            .positions
            .into_iter()
            .map(|(topic_partition, offset)| (topic_partition, offset.0));
        let offsets = by_key(&self.world, partition_offsets);
        // A commit of unchanged offsets is skipped. The client would send no request, so its
        // success would prove nothing.
        if offsets == self.committed {
            return;
        }
        let action =
            Action::Commit(Offsets { group: self.world.group(), offsets: offsets.clone() });
        self.record_entry(Kind::Invoke, action.clone(), None);
        self.consumer.done();
        let result = timeout(Duration::from_secs(10), self.consumer.commit()).await;
        let error = match result {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(Role::Member.record_error(&self.world, &error)),
            Err(_) => Some("timed out".to_owned()),
        };
        if error.is_none() {
            self.committed = offsets;
            self.world.mark_succeeded(Workload::Groups);
        }
        self.world.recorder.end(self.process, action, error);
    }

    /// Ends the member. It leaves its group if `is_graceful` is set, and otherwise just vanishes.
    async fn leave(self, is_graceful: bool) {
        self.record_entry(Kind::Invoke, Action::Crash, None);
        if is_graceful {
            // If the request to leave fails, the session expires instead.
            let _ = timeout(Duration::from_secs(5), self.consumer.close()).await;
        }
    }
}
