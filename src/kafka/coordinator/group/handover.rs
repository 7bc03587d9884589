//! Hands a group over from the source, which is the cluster that this one mirrors. The group's
//! members joined it there, and have since been switched to this cluster.
//!
//! Those members fetch here before they learn that they are unknown. If they were fenced, their
//! last commit would fail, and records would be handled twice. So they are asked to revoke their
//! partitions, and nobody joins until they have. The handover waits for up to a session timeout
//! while a known member has yet to revoke, or while a partition is unclaimed.
//!
//! A partition is *unclaimed* until a member from the source reports it as its own. A `Step` is the
//! context in which the coordinator handles one request, with the time and the topics.

use super::api::{Request, Response};
use super::offsets::Offsets;
use super::step::Step;
use super::subscription::{Assignment, Partitions, Subscription};
use super::table::Group;
use super::{GroupConfig, Groups, Topics};
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, MemberAssignment,
};
use purlin_base::protocol::messages::heartbeat::HeartbeatResponse;
use purlin_base::protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use purlin_base::protocol::messages::sync_group::SyncGroupResponse;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::PartitionId;
use purlin_base::types::hash::fnv1a;
use std::collections::{BTreeMap, BTreeSet};

/// A handover ends this long after the last request of a member from the source cluster. It is the
/// default heartbeat interval.
const IDLE_TIMEOUT_MS: i64 = 5_000;
/// Requests of the source's members prolong a handover up to this age.
const PROLONGED_AGE_MS_MAX: i64 = 30_000;
/// A new coordinator resumes a handover whose last commit is younger than this.
pub(super) const RESUMABLE_AGE_MS_MAX: i64 = 60_000;
/// How long after its start a handover is remembered. The group gets no second handover in that
/// time, so that a stuck member of the source cannot keep new members from joining.
const REMEMBERED_MS: i64 = 300_000;
/// The most members that a handover tracks. It does not wait for any further member to revoke its
/// partitions, although that member's requests still prolong it.
const MEMBERS_MAX: usize = 1_000;
/// The heartbeat interval that members of the source are given during a handover.
const HEARTBEAT_MS: i32 = 500;
/// The name of the assignor whose members keep their partitions while they rejoin.
const COOPERATIVE_ASSIGNOR: &str = "cooperative-sticky";

/// Where an offset came from. A group's origin is the greatest among its offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// Committed in this cluster, or copied for a topic that is still mirrored.
    Local,
    /// Copied from the source or committed in a handover, for a topic that is no longer mirrored.
    /// The topic was switched to this cluster, either as planned or after the source failed.
    CutOver,
    /// Committed recently in a handover, which a change of coordinator may have interrupted.
    Handover,
}

/// The handover of one group.
#[derive(Debug)]
struct Handover {
    started_ms: i64,
    /// The handover stays open at least until this time, which the source's members push back with
    /// their requests.
    open_until_at_least_ms: i64,
    /// When the handover stops waiting for silent members and unclaimed partitions.
    expires_at_ms: i64,
    /// The partitions that no member from the source has reported as its own yet.
    unclaimed: BTreeSet<PartitionId>,
    /// Whether each member from the source has revoked its partitions, by the hash of its id.
    has_revoked: BTreeMap<u64, bool>,
}

impl Handover {
    fn is_open(&self, now_ms: i64) -> bool {
        let has_pending_members = || {
            !self.unclaimed.is_empty() || self.has_revoked.values().any(|has_revoked| !has_revoked)
        };
        now_ms < self.open_until_at_least_ms
            || (now_ms < self.expires_at_ms && has_pending_members())
    }

    fn record_member(&mut self, id: &str, has_revoked: bool) {
        let key = fnv1a(id.bytes());
        if let Some(known) = self.has_revoked.get_mut(&key) {
            *known |= has_revoked;
        } else if !has_revoked && !id.is_empty() && self.has_revoked.len() < MEMBERS_MAX {
            self.has_revoked.insert(key, false);
        }
    }

    /// Prolongs the handover for a request from a member of the source, and removes the partitions
    /// that the request names from `unclaimed`.
    fn record_source_request(&mut self, now_ms: i64, topics: &dyn Topics, request: &Request) {
        let latest_ms =
            (self.started_ms + PROLONGED_AGE_MS_MAX).max(self.expires_at_ms + IDLE_TIMEOUT_MS);
        self.open_until_at_least_ms = (now_ms + IDLE_TIMEOUT_MS).min(latest_ms);
        let id_of = |name: &str| topics.by_name(name).map(|topic| topic.id);
        let mut claim = |id, index| {
            self.unclaimed.remove(&PartitionId::new(id, index));
        };
        match request {
            Request::OffsetCommit(commit) => {
                for topic in &commit.topics {
                    let id = id_of(&topic.name).unwrap_or(topic.topic_id);
                    topic.partitions.iter().for_each(|row| claim(id, row.partition_index));
                }
            }
            Request::ConsumerGroupHeartbeat(heartbeat) => {
                for topic in heartbeat.topic_partitions.iter().flatten() {
                    topic.partitions.iter().for_each(|index| claim(topic.topic_id, *index));
                }
            }
            Request::JoinGroup(join) => {
                for topic in still_owned_partitions(join) {
                    let Some(id) = id_of(&topic.topic) else { continue };
                    topic.partitions.iter().for_each(|index| claim(id, *index));
                }
            }
            _ => {}
        }
    }
}

/// The open and recently ended handovers of a shard, by group.
#[derive(Debug, Default)]
pub(super) struct Handovers(BTreeMap<Str, Handover>);

/// The partitions that a cooperative member still owns as it rejoins. It revokes them only when it
/// gets an empty assignment.
fn still_owned_partitions(request: &JoinGroupRequest) -> Vec<Partitions> {
    let protocol =
        request.protocols.iter().find(|protocol| protocol.name.as_str() == COOPERATIVE_ASSIGNOR);
    protocol
        .and_then(|protocol| Subscription::parse(&protocol.metadata))
        .map_or_else(Vec::new, |(_, subscription)| subscription.owned)
}

/// Whether a member of a consumer group says that it has no partitions.
fn owns_nothing(request: &ConsumerGroupHeartbeatRequest) -> bool {
    let owned = request.topic_partitions.as_ref();
    owned.is_some_and(|owned| owned.iter().all(|topic| topic.partitions.is_empty()))
}

impl Groups {
    /// Whether the group has an open handover and no members of its own, so that members of the
    /// source may commit.
    pub(super) fn is_in_handover(&self, step: &Step<'_>, group: &Str) -> bool {
        self.handovers.0.get(group).is_some_and(|handover| handover.is_open(step.now.monotonic_ms))
            && self.table.groups.get(group).is_some_and(Group::is_empty_and_convertible)
    }
}

impl Handovers {
    fn record_revoked<'a>(&mut self, group: &Str, members: impl IntoIterator<Item = &'a Str>) {
        if let Some(handover) = self.0.get_mut(group) {
            members.into_iter().for_each(|id| handover.record_member(id, true));
        }
    }

    /// Starts or continues the handover of a group that has no members here, and answers the
    /// request in the group's place. Returns `None` if the request is to be handled as usual.
    pub(super) fn intercept(
        &mut self,
        step: &Step<'_>,
        config: &GroupConfig,
        offsets: &Offsets,
        request: &Request,
        is_empty: impl FnOnce(&Str) -> bool,
    ) -> Option<Response> {
        let now_ms = step.now.monotonic_ms;
        let (group, member, is_from_source_member) = match request {
            Request::JoinGroup(join) if join.member_id.is_empty() => {
                (&join.group_id, &join.member_id, false)
            }
            Request::JoinGroup(join)
                if still_owned_partitions(join)
                    .iter()
                    .any(|topic| !topic.partitions.is_empty()) =>
            {
                (&join.group_id, &join.member_id, true)
            }
            Request::SyncGroup(sync) => (&sync.group_id, &sync.member_id, true),
            Request::Heartbeat(heartbeat) => (&heartbeat.group_id, &heartbeat.member_id, true),
            Request::ConsumerGroupHeartbeat(heartbeat) if heartbeat.member_epoch >= 0 => {
                (&heartbeat.group_id, &heartbeat.member_id, heartbeat.member_epoch > 0)
            }
            Request::OffsetCommit(commit) if commit.generation_id_or_member_epoch > 0 => {
                (&commit.group_id, &commit.member_id, true)
            }
            Request::JoinGroup(JoinGroupRequest { group_id, member_id, .. })
            | Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest {
                group_id,
                member_id,
                ..
            }) => {
                self.record_revoked(group_id, [member_id]);
                return None;
            }
            Request::LeaveGroup(leave) => {
                let listed = leave.members.iter().map(|member| &member.member_id);
                self.record_revoked(&leave.group_id, listed.chain([&leave.member_id]));
                return None;
            }
            _ => return None,
        };
        if !is_empty(group) {
            return None;
        }
        if self.0.get(group).is_none_or(|handover| now_ms >= handover.started_ms + REMEMBERED_MS) {
            match (offsets.origin(step, group), is_from_source_member) {
                (Origin::Handover, _) | (Origin::CutOver, true) => {}
                _ => return None,
            }
            self.0.retain(|_, handover| now_ms < handover.started_ms + REMEMBERED_MS);
            let session_ms = i64::from(config.consumer_session_ms(step.topics, group));
            let handover = Handover {
                started_ms: now_ms,
                open_until_at_least_ms: now_ms + IDLE_TIMEOUT_MS,
                expires_at_ms: now_ms + session_ms.min(REMEMBERED_MS / 2),
                unclaimed: offsets.unclaimed(step.topics, group),
                has_revoked: BTreeMap::new(),
            };
            self.0.insert(group.detach(), handover);
        }
        let handover = self.0.get_mut(group)?;
        if !handover.is_open(now_ms) {
            handover.unclaimed.clear();
            handover.has_revoked.clear();
            return None;
        }
        let has_revoked = !is_from_source_member
            || matches!(request, Request::ConsumerGroupHeartbeat(heartbeat) if owns_nothing(heartbeat));
        handover.record_member(member, has_revoked);
        if is_from_source_member {
            handover.record_source_request(now_ms, step.topics, request);
        }
        let refuse = |error_code| {
            Response::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse {
                error_code,
                ..Default::default()
            })
        };
        Some(match request {
            Request::ConsumerGroupHeartbeat(_) if is_from_source_member && has_revoked => {
                refuse(ErrorCode::UnknownMemberId)
            }
            Request::ConsumerGroupHeartbeat(heartbeat) if is_from_source_member => {
                Response::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse {
                    member_id: Some(heartbeat.member_id.clone()),
                    member_epoch: heartbeat.member_epoch,
                    heartbeat_interval_ms: HEARTBEAT_MS,
                    assignment: Some(MemberAssignment::default()),
                    ..Default::default()
                })
            }
            Request::Heartbeat(_) => Response::Heartbeat(HeartbeatResponse {
                error_code: ErrorCode::RebalanceInProgress,
                ..Default::default()
            }),
            Request::JoinGroup(join) if is_from_source_member => {
                Response::JoinGroup(JoinGroupResponse {
                    generation_id: 1,
                    protocol_type: Some(join.protocol_type.clone()),
                    protocol_name: Some(COOPERATIVE_ASSIGNOR.into()),
                    leader: "handover".into(),
                    member_id: join.member_id.clone(),
                    ..Default::default()
                })
            }
            Request::SyncGroup(sync)
                if sync
                    .protocol_name
                    .as_deref()
                    .is_none_or(|name| name == COOPERATIVE_ASSIGNOR) =>
            {
                Response::SyncGroup(SyncGroupResponse {
                    protocol_type: sync.protocol_type.clone(),
                    protocol_name: sync.protocol_name.clone(),
                    assignment: Assignment::default().to_bytes(0),
                    ..Default::default()
                })
            }
            Request::SyncGroup(_) | Request::OffsetCommit(_) => return None,
            Request::JoinGroup(join) => {
                // A new member must wait, and gets NOT_COORDINATOR so that it retries. After
                // COORDINATOR_LOAD_IN_PROGRESS, kafkajs would stop joining, and go on reading its
                // old partitions. Its first commit after the handover would then be refused.
                super::classic::join_error_response(&join.member_id, ErrorCode::NotCoordinator)
            }
            _ => refuse(ErrorCode::CoordinatorLoadInProgress),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::CopyMode;
    use super::super::testing::Script;
    use super::*;
    use purlin_admin_api::positions::CommittedOffset;
    use purlin_base::protocol::messages::heartbeat::HeartbeatRequest;
    use purlin_base::protocol::messages::offset_commit::{
        OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
    };
    use purlin_base::types::Offset;
    use purlin_base::types::PartitionIndex;

    fn with_copied_topics(is_cut_over: bool) -> Script {
        let mut script = Script::default();
        let topic_id = script.create_topic("t", 2);
        script.create_topic("local", 1);
        script.topics.has_copied_topics = true;
        script.topics.is_cut_over = is_cut_over;
        let offset = |index| CommittedOffset {
            topic: "t".into(),
            topic_id,
            partition: PartitionIndex(index),
            offset: Offset(1),
            metadata: String::new(),
        };
        let (effects, _) = script.groups.copy_offsets(
            script.now(),
            &script.topics,
            &"g".into(),
            vec![offset(0), offset(1)],
            CopyMode::Follow,
            None,
        );
        script.log.extend(effects.records);
        script
    }

    fn commits(script: &mut Script, topic: &str, epoch: i32) -> bool {
        commits_at(script, topic, epoch, 0, 5)
    }

    fn commits_at(script: &mut Script, topic: &str, epoch: i32, index: i32, offset: i64) -> bool {
        let topics = vec![OffsetCommitTopic {
            name: topic.into(),
            partitions: vec![OffsetCommitPartition {
                partition_index: PartitionIndex(index),
                committed_offset: Offset(offset),
                ..Default::default()
            }],
            ..Default::default()
        }];
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: epoch,
            topics,
            ..Default::default()
        };
        matches!(script.call(9, Request::OffsetCommit(request)), Some(Response::OffsetCommit(response)) if !response.topics[0].partitions[0].error_code.is_err())
    }

    fn defers_joins(script: &mut Script) -> bool {
        let request = JoinGroupRequest { group_id: "g".into(), ..Default::default() };
        matches!(script.call(9, Request::JoinGroup(request)), Some(Response::JoinGroup(response)) if response.error_code == ErrorCode::NotCoordinator)
    }

    #[test]
    fn unknown_members_commit_only_after_a_cut_over_and_not_forever() {
        assert!(!commits(&mut with_copied_topics(false), "t", 3));
        let mut script = with_copied_topics(true);
        assert!(!defers_joins(&mut script));
        for second in 0..60 {
            assert_eq!(commits(&mut script, "t", 3), second < 50);
            assert_eq!(defers_joins(&mut script), second < 50);
            script.advance(1_000);
        }
    }

    #[test]
    fn a_stale_member_rewinds_nothing() {
        let mut script = with_copied_topics(true);
        for (offset, passes) in [(0, false), (7, true), (6, false), (7, true)] {
            assert_eq!(commits_at(&mut script, "t", 3, 0, offset), passes, "{offset}");
        }
    }

    #[test]
    fn a_late_member_is_awaited_for_its_session() {
        for (delay_ms, is_awaited) in [(20_000, true), (44_000, true), (45_000, false)] {
            let mut script = with_copied_topics(true);
            assert!(commits(&mut script, "t", 3));
            script.advance(delay_ms);
            assert_eq!(defers_joins(&mut script), is_awaited);
            assert_eq!(commits_at(&mut script, "t", 3, 1, 5), is_awaited);
            script.advance(IDLE_TIMEOUT_MS);
            assert!(!defers_joins(&mut script));
        }
    }

    #[test]
    fn a_member_with_rare_heartbeats_is_awaited_until_it_has_revoked() {
        let mut script = with_copied_topics(true);
        let group_id = Str::from("g");
        let member_id = Str::from("slow");
        let heartbeat = HeartbeatRequest {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            ..Default::default()
        };
        script.call(4, Request::Heartbeat(heartbeat));
        for offset in [5, 6] {
            assert!((0..2).all(|index| commits_at(&mut script, "t", 3, index, offset)));
            script.advance(2 * IDLE_TIMEOUT_MS);
            assert!(defers_joins(&mut script));
        }
        let join = JoinGroupRequest { group_id, member_id, ..Default::default() };
        script.call(9, Request::JoinGroup(join));
        assert!(!defers_joins(&mut script));
    }

    #[test]
    fn a_handover_outlasts_its_coordinator() {
        let mut script = with_copied_topics(true);
        assert!(commits(&mut script, "t", 3));
        script.fail_over();
        assert!(defers_joins(&mut script));
        assert!(commits(&mut script, "t", 3));
    }

    #[test]
    fn a_local_offset_neither_prevents_a_handover_nor_is_replaced_in_it() {
        let mut script = with_copied_topics(true);
        assert!(commits(&mut script, "local", -1));
        assert!(commits(&mut script, "t", 3));
        assert!(!commits(&mut script, "local", 3));
    }
}
