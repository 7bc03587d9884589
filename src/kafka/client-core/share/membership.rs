//! A share consumer's heartbeats to its group's coordinator, which responds with the partitions to
//! fetch from.
//!
//! Partitions are shared, so nothing is revoked: an assignment applies as soon as it arrives.

use super::ShareOptions;
use crate::cluster::Retry;
use crate::coordinator::Coordinator;
use crate::{Cluster, Error, bulk};
use purlin_base::env::backoff::Backoff;
use purlin_base::env::shutdown::{self, Shutdown, Trigger};
use purlin_base::env::{rng, spawn};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{PartitionId, TopicId};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The timeout of one heartbeat request. It is short enough that the member gives up on a hung
/// coordinator before its session in the group expires.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(6);

/// The first wait between heartbeats while the member has no partitions. It is short, because the
/// coordinator often assigns them a moment after the join.
const UNASSIGNED_BACKOFF_MS: u64 = 50;

/// The special member epochs with which a heartbeat asks to join or to leave.
const EPOCH_JOIN: i32 = 0;
const EPOCH_LEAVE: i32 = -1;

type Assignment = Arc<BTreeSet<PartitionId>>;

#[derive(Debug, Default)]
struct ShareMemberStatus {
    assignment: Assignment,
    /// The last heartbeat's error, which the next poll returns.
    error: Option<Error>,
}

/// What the consumer and its heartbeat task share.
#[derive(Debug)]
struct Shared {
    coordinator: Coordinator,
    status: Mutex<ShareMemberStatus>,
}

impl Shared {
    fn status(&self) -> MutexGuard<'_, ShareMemberStatus> {
        self.status.lock().expect("invariant: nothing panics under this lock")
    }
}

/// A consumer's membership in its share group. Dropping it ends the heartbeats.
#[derive(Debug)]
pub(super) struct Membership {
    pub(super) id: Str,
    shared: Arc<Shared>,
    /// Ends the heartbeat task.
    stop: Trigger,
}

impl Membership {
    /// Returns once the coordinator has accepted the member.
    pub(super) async fn join(cluster: Arc<Cluster>, options: &ShareOptions) -> Result<Self, Error> {
        let id = Str::from(TopicId(rng::id_bytes()).to_string().as_str());
        let coordinator = Coordinator::new(cluster, &options.group);
        let shared = Arc::new(Shared { coordinator, status: Mutex::default() });
        let mut heartbeats = Heartbeats {
            shared: shared.clone(),
            id: id.clone(),
            topics: options.topics.iter().map(Str::from).collect(),
            timeout: Duration::from_millis(options.patience_ms),
            epoch: EPOCH_JOIN,
            last_heartbeat_succeeded: false,
            interval: Duration::from_secs(5),
        };
        heartbeats.heartbeat().await?;
        let (stop, stopped) = shutdown::channel();
        drop(spawn::spawn("client-share-heartbeats", heartbeats.run(stopped)));
        Ok(Self { id, shared, stop })
    }

    pub(super) fn assignment(&self) -> Assignment {
        self.shared.status().assignment.clone()
    }

    pub(super) fn take_error(&self) -> Option<Error> {
        self.shared.status().error.take()
    }

    pub(super) async fn leave(&self) -> Result<(), Error> {
        self.stop.begin();
        let coordinator = &self.shared.coordinator;
        let request = ShareGroupHeartbeatRequest {
            group_id: coordinator.group.clone(),
            member_id: self.id.clone(),
            member_epoch: EPOCH_LEAVE,
            ..ShareGroupHeartbeatRequest::default()
        };
        let leaving =
            coordinator.call("leaving", &request, 1..=i16::MAX, |response| response.error_code);
        leaving.await.map(drop)
    }
}

/// The state of the task that sends the heartbeats.
struct Heartbeats {
    shared: Arc<Shared>,
    id: Str,
    topics: Vec<Str>,
    /// How long a failing heartbeat is retried before that is an error.
    timeout: Duration,
    epoch: i32,
    /// While this is false, heartbeats list the subscribed topics, which makes the coordinator send
    /// the assignment again.
    last_heartbeat_succeeded: bool,
    /// The time between heartbeats, which the coordinator sets.
    interval: Duration,
}

impl Heartbeats {
    async fn run(mut self, mut stopped: Shutdown) {
        let beating = async {
            let mut unassigned_backoff = Backoff::between(UNASSIGNED_BACKOFF_MS, u64::MAX);
            loop {
                let is_assigned = !self.shared.status().assignment.is_empty();
                let short_wait = unassigned_backoff.step().min(self.interval);
                tokio::time::sleep(if is_assigned { self.interval } else { short_wait }).await;
                // Heartbeats continue after a refusal, because its cause may go away, as when an
                // ACL is added.
                let error = self.heartbeat().await.err();
                self.shared.status().error = error;
            }
        };
        tokio::select! {
            biased;
            () = stopped.wait() => {}
            () = beating => {}
        }
    }

    /// One heartbeat, retried through failovers and fencing.
    async fn heartbeat(&mut self) -> Result<(), Error> {
        use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
        let mut retry = Retry::new(self.shared.coordinator.cluster.backoff(), self.timeout);
        loop {
            let Err(error) = self.send().await else { return Ok(()) };
            self.last_heartbeat_succeeded = false;
            let is_removed =
                matches!(error.code(), Some(FencedMemberEpoch | UnknownMemberId | GroupIdNotFound));
            if is_removed && self.epoch != EPOCH_JOIN {
                self.epoch = EPOCH_JOIN;
                self.shared.status().assignment = Assignment::default();
            } else if !error.is_retriable() {
                return Err(error);
            } else if !retry.has_time() {
                let waited_ms = retry.elapsed().as_millis() as u64;
                return Err(Error::Stalled { waited_ms, last: error.to_string() });
            }
            retry.pause().await;
        }
    }

    async fn send(&mut self) -> Result<(), Error> {
        let coordinator = &self.shared.coordinator;
        let request = ShareGroupHeartbeatRequest {
            group_id: coordinator.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            subscribed_topic_names: (!self.last_heartbeat_succeeded).then(|| self.topics.clone()),
            ..ShareGroupHeartbeatRequest::default()
        };
        let response = coordinator
            .send_request(&request, 1..=i16::MAX, HEARTBEAT_TIMEOUT, |response| response.error_code)
            .await?;
        let what = || format!("joining share {}", coordinator.subject());
        bulk::check(response.error_code, response.error_message.as_deref(), what)?;
        (self.epoch, self.last_heartbeat_succeeded) = (response.member_epoch, true);
        let interval_ms = response.heartbeat_interval_ms.max(response.throttle_time_ms);
        if let Ok(interval_ms @ 1..) = u64::try_from(interval_ms) {
            self.interval = Duration::from_millis(interval_ms);
        }
        if let Some(assignment) = &response.assignment {
            let all = assignment.topic_partitions.iter().flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|partition| PartitionId::new(topic.topic_id, *partition))
            });
            self.shared.status().assignment = Arc::new(all.collect_tree());
        }
        Ok(())
    }
}
