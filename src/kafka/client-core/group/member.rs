//! The member's side of the consumer protocol (KIP-848), as a state machine: time and responses go
//! in, heartbeats come out. The application holds a partition from when it starts reading it until
//! it has given it up.
//!
//! Invariants:
//! - One heartbeat is in flight at a time. If its response is lost, the next heartbeat sends all
//!   fields again.
//! - What the application holds is reported to the coordinator only after the application has
//!   applied it: a partition counts as given up when [`Member::set_held`] leaves it out, never
//!   before.
//! - A member that was fenced joins again only when its application has dropped all it held.
//!
//! The state machine never reads a clock or does I/O.

use crate::Error;
use purlin_base::env::backoff::Backoff;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    AssignedTopicPartitions, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{PartitionId, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// Partitions of topics by id.
pub(super) type Assignment = BTreeSet<PartitionId>;

/// The time between heartbeats, until the coordinator sets its own.
const INTERVAL_MS_DEFAULT: u64 = 3_000;

/// The first wait after a failed heartbeat. It doubles up to `RETRY_MS_MAX`.
const RETRY_MS: u64 = 50;
const RETRY_MS_MAX: u64 = 1_000;

/// The special member epochs with which a heartbeat asks to join or to leave.
const EPOCH_JOIN: i32 = 0;
const EPOCH_LEAVE: i32 = -1;

/// A member's subscription and timeouts.
#[derive(Debug, Clone)]
pub(super) struct MemberConfig {
    pub(super) group: Str,
    /// Topics by name.
    pub(super) topics: Vec<String>,
    /// Topics by a pattern.
    pub(super) pattern: Option<String>,
    /// How long the application may go without polling before the member leaves. It is also the
    /// rebalance timeout.
    pub(super) poll_interval_ms_max: u64,
    /// How long the coordinator may be unavailable before that is an error.
    pub(super) retry_timeout_ms: u64,
}

/// What the application has to do about its assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum MemberStatus {
    /// The application has nothing to change.
    Waiting,
    /// These partitions are to be held, and no others.
    Wanted(Assignment),
    /// The member has lost all its partitions, and the application must drop them.
    Lost,
    /// The member has failed permanently, with this error.
    Refused(Error),
}

/// How far the member has come in joining or leaving the group.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Stage {
    Joining,
    Joined,
    /// The member is leaving. Unless `is_permanent`, its application only polled too late, and it
    /// joins again.
    Leaving {
        is_permanent: bool,
    },
    Left,
    /// The member has failed permanently, with this error.
    Refused(Error),
}

/// A heartbeat that waits for its response.
#[derive(Debug)]
struct InFlightHeartbeat {
    /// The partitions that it reports as held.
    reported_partitions: Assignment,
    /// Whether it asks to leave the group.
    is_leave: bool,
}

/// One consumer's membership in its group.
#[derive(Debug)]
pub(super) struct Member {
    config: MemberConfig,
    id: Str,
    epoch: i32,
    stage: Stage,
    /// What the coordinator wants the member to hold, once it has said so.
    target: Option<Assignment>,
    /// What the application holds.
    held: Assignment,
    /// Whether the application has to drop all its partitions.
    must_drop_all: bool,
    /// The last `held` that the coordinator accepted. If it is `None`, the next heartbeat sends all
    /// fields.
    reported: Option<Assignment>,
    in_flight: Option<InFlightHeartbeat>,
    /// The time between two regular heartbeats.
    interval_ms: u64,
    /// When the next regular heartbeat is due.
    next_ms: u64,
    /// No heartbeat is sent before this time, because of a backoff or throttling.
    not_before_ms: u64,
    backoff: Backoff,
    /// Since when heartbeats fail.
    failing_since_ms: Option<u64>,
    /// Since when the application has not asked for records.
    busy_since_ms: Option<u64>,
}

impl Member {
    pub(super) fn new(config: MemberConfig, id: Str, now_ms: u64) -> Self {
        Self {
            config,
            id,
            epoch: EPOCH_JOIN,
            stage: Stage::Joining,
            target: None,
            held: Assignment::new(),
            must_drop_all: false,
            reported: None,
            in_flight: None,
            interval_ms: INTERVAL_MS_DEFAULT,
            next_ms: now_ms,
            not_before_ms: now_ms,
            backoff: Backoff::between(RETRY_MS, RETRY_MS_MAX),
            failing_since_ms: None,
            busy_since_ms: Some(now_ms),
        }
    }

    /// The member's id and epoch, while it is in the group.
    pub(super) fn identity(&self) -> Option<(Str, i32)> {
        (self.stage == Stage::Joined).then(|| (self.id.clone(), self.epoch))
    }

    pub(super) fn status(&self) -> MemberStatus {
        match (&self.stage, &self.target) {
            (Stage::Refused(error), _) => MemberStatus::Refused(error.clone()),
            _ if self.must_drop_all => MemberStatus::Lost,
            (Stage::Joined, Some(target)) => MemberStatus::Wanted(target.clone()),
            _ => MemberStatus::Waiting,
        }
    }

    /// Whether the member has left or was refused, and sends no more heartbeats.
    pub(super) fn has_stopped(&self) -> bool {
        matches!(self.stage, Stage::Left | Stage::Refused(_)) && self.in_flight.is_none()
    }

    /// Whether a heartbeat is in flight. The coordinator may give away any partition that this
    /// heartbeat does not list, so the application must not start reading new partitions meanwhile.
    pub(super) fn has_heartbeat_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Sets the partitions that the application holds now.
    pub(super) fn set_held(&mut self, held: Assignment) {
        self.held = held;
    }

    /// Notes that the application has dropped all its partitions.
    pub(super) fn on_all_dropped(&mut self) {
        self.held.clear();
        self.must_drop_all = false;
    }

    /// Notes when the application last returned from a poll. `None` means that it is waiting for
    /// records now.
    pub(super) fn set_busy_since(&mut self, since_ms: Option<u64>) {
        self.busy_since_ms = since_ms;
    }

    /// Leaves the group permanently.
    pub(super) fn leave(&mut self, now_ms: u64) {
        if !matches!(self.stage, Stage::Left | Stage::Refused(_)) {
            self.stage = Stage::Leaving { is_permanent: true };
            self.not_before_ms = now_ms;
        }
    }

    /// When [`Self::heartbeat`] should be asked again; none while a response is awaited.
    pub(super) fn due_ms(&self) -> Option<u64> {
        if self.in_flight.is_some() {
            return None;
        }
        let poll_deadline = self.poll_deadline_ms();
        match self.stage {
            Stage::Left | Stage::Refused(_) => None,
            Stage::Leaving { .. } => Some(self.not_before_ms),
            Stage::Joining if self.must_drop_all => None,
            Stage::Joining => Some(self.not_before_ms.min(poll_deadline)),
            Stage::Joined if self.has_unreported_assignment() => {
                Some(self.not_before_ms.min(poll_deadline))
            }
            Stage::Joined => Some(self.next_ms.max(self.not_before_ms).min(poll_deadline)),
        }
    }

    /// The time by which the application must poll again, or lose its partitions.
    fn poll_deadline_ms(&self) -> u64 {
        let since = self.busy_since_ms;
        since.map_or(u64::MAX, |since| since.saturating_add(self.config.poll_interval_ms_max))
    }

    fn has_unreported_assignment(&self) -> bool {
        self.reported.as_ref() != Some(&self.held)
    }

    /// Returns the heartbeat that is due, if any. The caller must then report its response or
    /// failure.
    pub(super) fn heartbeat(&mut self, now_ms: u64) -> Option<ConsumerGroupHeartbeatRequest> {
        if matches!(self.stage, Stage::Joining | Stage::Joined) && now_ms >= self.poll_deadline_ms()
        {
            // The application has not polled in time, so its partitions go to other members.
            self.must_drop_all = true;
            self.busy_since_ms = None;
            self.stage = match self.stage {
                Stage::Joined => Stage::Leaving { is_permanent: false },
                _ => Stage::Joining,
            };
        }
        if self.due_ms().is_none_or(|due| now_ms < due) {
            return None;
        }
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: self.config.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let is_leave = matches!(self.stage, Stage::Leaving { .. });
        if is_leave {
            request.member_epoch = EPOCH_LEAVE;
        } else {
            if self.reported.is_none() {
                self.fill_subscription(&mut request);
            }
            if self.has_unreported_assignment() {
                request.topic_partitions = Some(to_wire(&self.held));
            }
        }
        self.in_flight =
            Some(InFlightHeartbeat { reported_partitions: self.held.clone(), is_leave });
        Some(request)
    }

    fn fill_subscription(&self, request: &mut ConsumerGroupHeartbeatRequest) {
        let ms = self.config.poll_interval_ms_max;
        request.rebalance_timeout_ms = i32::try_from(ms).unwrap_or(i32::MAX);
        let topics = self.config.topics.iter().map(Str::from).collect();
        request.subscribed_topic_names = Some(topics);
        request.subscribed_topic_regex = self.config.pattern.as_ref().map(Str::from);
    }

    /// Takes the coordinator's response to the heartbeat in flight.
    pub(super) fn on_response(&mut self, now_ms: u64, response: &ConsumerGroupHeartbeatResponse) {
        let Some(in_flight) = self.in_flight.take() else { return };
        let code = response.error_code;
        let what = format!("joining group '{}'", self.config.group);
        let error = Error::refused(what, code, response.error_message.as_deref());
        match (&self.stage, code) {
            (Stage::Left | Stage::Refused(_), _) => {}
            // The response to a heartbeat from before the leave is ignored.
            (Stage::Leaving { .. }, _) if !in_flight.is_leave => {}
            (_, code) if code.is_retriable() => self.on_heartbeat_failed(now_ms, error),
            (Stage::Leaving { is_permanent: true }, _) => self.stage = Stage::Left,
            (Stage::Leaving { is_permanent: false }, _) => self.join_again(),
            // A join creates a missing group, so this error means that the name belongs to a group
            // of another type. That is permanent.
            (Stage::Joining, ErrorCode::GroupIdNotFound) => self.stage = Stage::Refused(error),
            (_, ErrorCode::None) => {
                self.on_accepted(now_ms, in_flight.reported_partitions, response)
            }
            (
                _,
                ErrorCode::FencedMemberEpoch
                | ErrorCode::UnknownMemberId
                | ErrorCode::GroupIdNotFound
                | ErrorCode::StaleMemberEpoch,
            ) => {
                self.on_heartbeat_failed(now_ms, error);
                self.must_drop_all = !self.held.is_empty();
                self.join_again();
            }
            _ => self.stage = Stage::Refused(error),
        }
    }

    /// Notes that the heartbeat in flight failed, and schedules a retry. The member stops for good
    /// once heartbeats have failed for `retry_timeout_ms`.
    pub(super) fn on_heartbeat_failed(&mut self, now_ms: u64, error: Error) {
        self.in_flight = None;
        // The coordinator may not have received this heartbeat, so the next one sends all fields.
        self.reported = None;
        self.not_before_ms = now_ms + self.backoff.step().as_millis() as u64;
        let since = *self.failing_since_ms.get_or_insert(now_ms);
        if now_ms >= since.saturating_add(self.config.retry_timeout_ms) {
            self.stage = Stage::Refused(error);
        }
    }

    /// Stops the member, because the heartbeat in flight failed with an error that no retry can
    /// cure.
    pub(super) fn refused(&mut self, error: Error) {
        self.in_flight = None;
        self.stage = Stage::Refused(error);
    }

    fn join_again(&mut self) {
        if matches!(self.stage, Stage::Refused(_)) {
            return;
        }
        self.stage = Stage::Joining;
        self.epoch = EPOCH_JOIN;
        self.target = None;
        self.reported = None;
    }

    fn on_accepted(
        &mut self,
        now_ms: u64,
        reported: Assignment,
        response: &ConsumerGroupHeartbeatResponse,
    ) {
        self.stage = Stage::Joined;
        self.epoch = response.member_epoch;
        self.reported = Some(reported);
        self.failing_since_ms = None;
        self.backoff.reset();
        if let Ok(interval_ms @ 1..) = u64::try_from(response.heartbeat_interval_ms) {
            self.interval_ms = interval_ms;
        }
        let throttle_ms = u64::try_from(response.throttle_time_ms).unwrap_or(0);
        self.not_before_ms = now_ms + throttle_ms;
        self.next_ms = now_ms + self.interval_ms;
        if let Some(assignment) = &response.assignment {
            let all = assignment.topic_partitions.iter();
            let each = all.flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|partition| PartitionId::new(topic.topic_id, *partition))
            });
            self.target = Some(each.collect_tree());
        }
    }
}

fn to_wire(held: &Assignment) -> Vec<AssignedTopicPartitions> {
    let mut topics: BTreeMap<TopicId, Vec<PartitionIndex>> = BTreeMap::new();
    for id in held {
        topics.entry(id.topic_id).or_default().push(id.partition);
    }
    let topic = |(topic_id, partitions)| AssignedTopicPartitions {
        topic_id,
        partitions,
        ..AssignedTopicPartitions::default()
    };
    topics.into_iter().map(topic).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::messages::consumer_group_heartbeat::MemberAssignment;

    const T: TopicId = TopicId([1; 16]);
    const POLL_MAX: u64 = 300_000;

    fn member() -> Member {
        let config = MemberConfig {
            group: Str::from("g"),
            topics: vec!["t".to_owned()],
            pattern: None,
            poll_interval_ms_max: POLL_MAX,
            retry_timeout_ms: 60_000,
        };
        Member::new(config, Str::from("m"), 0)
    }

    fn some(partitions: &[i32]) -> Assignment {
        partitions.iter().map(|partition| PartitionId::new(T, PartitionIndex(*partition))).collect()
    }

    fn response(epoch: i32, partitions: Option<&[i32]>) -> ConsumerGroupHeartbeatResponse {
        let assignment = partitions.map(|partitions| MemberAssignment {
            topic_partitions: to_wire(&some(partitions)),
            ..MemberAssignment::default()
        });
        ConsumerGroupHeartbeatResponse {
            member_epoch: epoch,
            heartbeat_interval_ms: 5_000,
            assignment,
            ..ConsumerGroupHeartbeatResponse::default()
        }
    }

    fn refusal(error_code: ErrorCode) -> ConsumerGroupHeartbeatResponse {
        ConsumerGroupHeartbeatResponse { error_code, ..response(0, None) }
    }

    fn joined(partitions: &[i32]) -> Member {
        let mut member = member();
        let join = member.heartbeat(0).expect("joins at once");
        assert_eq!((join.member_epoch, join.topic_partitions), (0, Some(vec![])));
        assert!(join.rebalance_timeout_ms > 0 && join.subscribed_topic_names.is_some());
        assert_eq!(member.heartbeat(10_000), None, "one at a time");
        member.on_response(10, &response(1, Some(partitions)));
        assert_eq!(member.status(), MemberStatus::Wanted(some(partitions)));
        member.set_busy_since(None);
        member
    }

    #[test]
    fn a_member_tells_what_it_holds_once_it_holds_it_and_then_only_that_it_lives() {
        let mut member = joined(&[0, 1]);
        assert_eq!(member.heartbeat(20), None, "nothing to say yet");
        member.set_held(some(&[0, 1]));
        let reported = member.heartbeat(20).expect("news");
        assert_eq!(
            (reported.member_epoch, reported.topic_partitions),
            (1, Some(to_wire(&some(&[0, 1]))))
        );
        assert_eq!(reported.subscribed_topic_names, None, "said before");
        member.on_response(30, &response(2, None));
        assert_eq!(member.due_ms(), Some(5_030));
        let lives = member.heartbeat(5_030).expect("due");
        assert_eq!((lives.member_epoch, lives.topic_partitions), (2, None));
        member.on_response(5_040, &response(3, Some(&[1])));
        assert_eq!(member.status(), MemberStatus::Wanted(some(&[1])));
        assert_eq!(member.heartbeat(5_050), None, "partition 0 is still held");
        member.set_held(some(&[1]));
        assert!(member.heartbeat(5_050).is_some_and(|one| one.topic_partitions.is_some()));
    }

    #[test]
    fn after_a_lost_answer_everything_is_said_again() {
        let mut member = joined(&[0]);
        member.set_held(some(&[0]));
        assert!(member.heartbeat(20).is_some());
        member.on_heartbeat_failed(30, Error::Closed);
        assert_eq!(member.heartbeat(30), None, "not at once");
        let again = member.heartbeat(30 + RETRY_MS).expect("soon");
        assert_eq!((again.member_epoch, again.topic_partitions), (1, Some(to_wire(&some(&[0])))));
        assert!(again.rebalance_timeout_ms > 0 && again.subscribed_topic_names.is_some());
        member.on_response(100, &refusal(ErrorCode::NotCoordinator));
        assert_eq!(member.status(), MemberStatus::Wanted(some(&[0])), "it reads on meanwhile");
        for at in 1..=70 {
            if member.heartbeat(at * 1_000).is_some() {
                member.on_heartbeat_failed(at * 1_000, Error::Closed);
            }
        }
        assert_eq!(member.status(), MemberStatus::Refused(Error::Closed), "patience has an end");
    }

    #[test]
    fn who_is_fenced_drops_everything_before_it_joins_again() {
        for code in [ErrorCode::FencedMemberEpoch, ErrorCode::UnknownMemberId] {
            let mut member = joined(&[0]);
            member.set_held(some(&[0]));
            assert!(member.heartbeat(20).is_some());
            member.on_response(30, &refusal(code));
            assert_eq!(member.status(), MemberStatus::Lost);
            assert_eq!(member.identity(), None, "nothing can be committed");
            assert_eq!(member.heartbeat(60_000), None, "not before it was dropped");
            member.on_all_dropped();
            let join = member.heartbeat(60_000).expect("joins again");
            assert_eq!((join.member_epoch, join.topic_partitions), (0, Some(vec![])));
        }
    }

    #[test]
    fn who_asks_for_no_records_leaves_and_comes_back_when_it_asks() {
        let mut member = joined(&[0]);
        member.set_held(some(&[0]));
        assert!(member.heartbeat(20).is_some());
        member.on_response(30, &response(1, None));
        member.set_busy_since(Some(40));
        let last = 40 + POLL_MAX;
        assert!(member.heartbeat(last - 1).is_some_and(|one| one.member_epoch == 1));
        member.on_response(last - 1, &response(1, None));
        assert_eq!(member.due_ms(), Some(last));
        assert!(member.heartbeat(last).is_some_and(|one| one.member_epoch == EPOCH_LEAVE));
        member.on_response(last, &response(EPOCH_LEAVE, None));
        assert_eq!(member.due_ms(), None, "away until it is asked for");
        assert_eq!(member.status(), MemberStatus::Lost);
        member.on_all_dropped();
        assert!(member.heartbeat(last + 1).is_some_and(|one| one.member_epoch == EPOCH_JOIN));
    }

    #[test]
    fn a_good_bye_waits_for_the_open_heartbeat_and_is_said_until_heard() {
        let mut member = member();
        assert!(member.heartbeat(0).is_some());
        member.leave(5);
        assert_eq!(member.heartbeat(5), None);
        member.on_response(10, &response(1, Some(&[0])));
        assert!(member.heartbeat(10).is_some_and(|one| one.member_epoch == EPOCH_LEAVE));
        member.on_response(20, &refusal(ErrorCode::CoordinatorLoadInProgress));
        assert!(!member.has_stopped());
        assert!(member.heartbeat(200).is_some_and(|one| one.member_epoch == EPOCH_LEAVE));
        member.on_response(210, &refusal(ErrorCode::UnknownMemberId));
        assert!(member.has_stopped());
    }

    #[test]
    fn a_refusal_for_good_names_the_group() {
        let mut member = member();
        assert!(member.heartbeat(0).is_some());
        member.on_response(1, &refusal(ErrorCode::GroupMaxSizeReached));
        let MemberStatus::Refused(error) = member.status() else { panic!("refused") };
        assert!(error.to_string().contains("group 'g'"), "{error}");
        assert_eq!(member.due_ms(), None);
    }
}
