//! The background tasks of a consumer group member, which send heartbeats and commits while the
//! application is busy.

use super::commits::{Commits, ProcessedOffset};
use super::member::Member;
use super::offsets::{self, TopicIdPartition};
use crate::Error;
use crate::coordinator::Coordinator;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::PartitionId;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long the coordinator may take for one heartbeat: the member must abandon a hung coordinator
/// well before the group's session ends.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(6);

/// How long the coordinator may take for one commit, before the member looks up its coordinator
/// again.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// What the application and the tasks of a member share.
#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    /// When the member was created, from which `now_ms` counts.
    started: Instant,
    /// Wakes the task that sends heartbeats.
    pub(super) wake_heartbeats: Notify,
    /// Wakes the task that sends commits.
    pub(super) wake_commits: Notify,
    /// Wakes the application when it waits for records.
    pub(super) changed: Notify,
    /// How often processed offsets are committed automatically. `None` means only on request.
    pub(super) commit_interval_ms: Option<u64>,
}

/// The member's state, behind the lock of `Shared`.
#[derive(Debug)]
pub(super) struct State {
    /// The state machine of the heartbeat protocol.
    pub(super) member: Member,
    /// The offsets that wait to be committed, and the commit in flight.
    pub(super) commits: Commits,
}

impl Shared {
    pub(super) fn new(member: Member, commit_interval_ms: Option<u64>) -> Self {
        Self {
            state: Mutex::new(State { member, commits: Commits::default() }),
            started: Instant::now(),
            wake_heartbeats: Notify::new(),
            wake_commits: Notify::new(),
            changed: Notify::new(),
            commit_interval_ms,
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("invariant: nothing panics under this lock")
    }

    /// Milliseconds since the member was made.
    pub(super) fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    async fn sleep_until(&self, due_ms: Option<u64>) {
        match due_ms {
            // The extra millisecond makes up for `now_ms` rounding down.
            Some(due_ms) => {
                tokio::time::sleep_until(self.started + Duration::from_millis(due_ms + 1)).await;
            }
            None => std::future::pending().await,
        }
    }
}

/// Sends heartbeats in time, whatever the application does, until the member has left or failed.
pub(super) async fn heartbeats(
    shared: Arc<Shared>,
    coordinator: Arc<Coordinator>,
    mut stopped: Shutdown,
) {
    loop {
        let (request, due_ms) = {
            let mut state = shared.lock();
            let request = state.member.heartbeat(shared.now_ms());
            if request.is_none() && state.member.has_stopped() {
                drop(state);
                shared.changed.notify_one();
                return;
            }
            (request, state.member.due_ms())
        };
        let Some(request) = request else {
            tokio::select! {
                () = shared.sleep_until(due_ms) => {}
                () = shared.wake_heartbeats.notified() => {}
                () = stopped.wait() => return,
            }
            continue;
        };
        let response = tokio::select! {
            response = coordinator.send_request(&request, 0..=i16::MAX, HEARTBEAT_TIMEOUT, |response| {
                response.error_code
            }) => response,
            () = stopped.wait() => return,
        };
        let now_ms = shared.now_ms();
        let mut state = shared.lock();
        match response {
            Ok(response) => state.member.on_response(now_ms, &response),
            Err(error) if error.is_retriable() => state.member.on_heartbeat_failed(now_ms, error),
            Err(error) => state.member.refused(error),
        }
        drop(state);
        shared.changed.notify_one();
    }
}

/// Commits the offsets that the application has processed, periodically and on request.
pub(super) async fn commits(
    shared: Arc<Shared>,
    coordinator: Arc<Coordinator>,
    mut stopped: Shutdown,
) {
    loop {
        let interval_ms = shared.commit_interval_ms;
        let (has_begun, due_ms) = {
            let mut state = shared.lock();
            let has_begun = state.commits.begin(shared.now_ms(), interval_ms);
            (has_begun, state.commits.due_ms(interval_ms))
        };
        if !has_begun {
            tokio::select! {
                () = shared.sleep_until(due_ms) => {}
                () = shared.wake_commits.notified() => {}
                () = stopped.wait() => return,
            }
            continue;
        }
        let outcome = tokio::select! {
            outcome = commit_with_retries(&shared, &coordinator) => outcome,
            () = stopped.wait() => return,
        };
        if let Err(error) = &outcome {
            purlin_base::debug!("{error}");
        }
        shared.lock().commits.end(outcome);
        shared.changed.notify_one();
    }
}

/// Sends the commit, and retries until the coordinator has accepted every partition. It gives up if
/// a partition is refused permanently, or the request timeout has passed.
async fn commit_with_retries(shared: &Shared, coordinator: &Coordinator) -> Result<(), Error> {
    let what = || format!("committing offsets of group '{}'", coordinator.group);
    let reassigned_error = || {
        let message = Some("the group has given the partitions to others meanwhile");
        Err(Error::refused(what(), ErrorCode::UnknownMemberId, message))
    };
    let mut retry = coordinator.cluster.retry();
    loop {
        let (member, offsets, is_partial) = {
            let state = shared.lock();
            let in_flight = state.commits.in_flight().iter();
            let offsets: Vec<_> =
                in_flight.map(|(partition, mark)| to_wire(*partition, mark)).collect();
            (state.member.identity(), offsets, state.commits.is_partial())
        };
        // A commit is partial if the member lost some of its partitions before they were committed.
        if offsets.is_empty() {
            return if is_partial { reassigned_error() } else { Ok(()) };
        }
        let Some(member) = member else { return reassigned_error() };
        let error = match offsets::commit(coordinator, Some(member), &offsets, COMMIT_TIMEOUT).await
        {
            Ok(responses) => match handle_commit_results(shared, coordinator, responses).await {
                None => continue,
                Some(code) => {
                    let error = Error::refused(what(), code, None);
                    // A stale member epoch is retried too, because the next heartbeat brings the
                    // current epoch.
                    if !code.is_retriable() && code != ErrorCode::StaleMemberEpoch {
                        return Err(error);
                    }
                    error
                }
            },
            Err(error) if error.is_retriable() => error,
            Err(error) => return Err(error),
        };
        if !retry.wait().await {
            return Err(error);
        }
    }
}

fn to_wire(
    id: PartitionId,
    mark: &ProcessedOffset,
) -> (TopicIdPartition, purlin_base::types::Offset, purlin_base::types::LeaderEpoch) {
    let topic_partition = TopicIdPartition {
        topic: mark.topic.clone(),
        topic_id: id.topic_id,
        partition: id.partition.0,
    };
    (topic_partition, mark.offset, mark.leader_epoch)
}

/// Removes from the commit in flight the partitions that were accepted, or whose topic is gone.
/// Returns an error code if any partition remains.
async fn handle_commit_results(
    shared: &Shared,
    coordinator: &Coordinator,
    responses: Vec<(TopicIdPartition, ErrorCode)>,
) -> Option<ErrorCode> {
    let mut last_error = None;
    for (topic_partition, code) in responses {
        let is_deleted =
            matches!(code, ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)
                && is_topic_deleted(coordinator, &topic_partition).await;
        if code.is_ok() || is_deleted {
            shared.lock().commits.on_accepted(topic_partition.id());
        } else {
            last_error = Some(code);
        }
    }
    // Partitions that the response omitted count as timed out, so the caller retries them.
    let is_done = shared.lock().commits.in_flight().is_empty();
    last_error.or_else(|| (!is_done).then_some(ErrorCode::RequestTimedOut))
}

/// Whether a topic was deleted, perhaps to be created anew.
async fn is_topic_deleted(coordinator: &Coordinator, topic_partition: &TopicIdPartition) -> bool {
    let cluster = &coordinator.cluster;
    cluster.refresh(Some(&[&*topic_partition.topic])).await.is_ok()
        && cluster
            .topic(&topic_partition.topic)
            .is_none_or(|info| info.id != topic_partition.topic_id)
}
