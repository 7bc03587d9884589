//! ConsumerGroupHeartbeat: a member joins, stays, or leaves (KIP-848).
//!
//! A `Step` is the handling of one request, and collects the records that it appends to the group's
//! log. Invariant: every check that can refuse a request runs before its first record is written.

use super::ConsumerGroups;
use super::member::{EPOCH_STATIC_LEAVE, Member, State, metadata_bytes};
use super::partitions::{Partitions, from_wire, to_wire};
use super::pattern::Pattern;
use super::resends::AssignmentReport;
use super::state::ConsumerGroup;
use crate::group::GroupConfig;
use crate::group::api::{Caller, Response};
use crate::group::record::MemberValue;
use crate::group::step::Step;
use crate::group::table::Group;
use crate::limits::{CONSUMER_BYTES_MAX, CONSUMER_GROUP_BYTES_MAX, GROUP_SHARD_MEMBERS_BYTES_MAX};
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, MemberAssignment,
};
use purlin_base::protocol::{ErrorCode, Str};

/// The most distinct subscription patterns in a consumer group.
const GROUP_PATTERNS_MAX: usize = 32;

/// The epoch with which a member joins.
const EPOCH_JOIN: i32 = 0;
/// The epoch with which a member leaves.
const EPOCH_LEAVE: i32 = -1;

/// Why a request is refused: the error code and the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Refusal(pub(super) ErrorCode, pub(super) &'static str);

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self(code, code.message())
    }
}

/// How the sender of a join or a heartbeat relates to the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum MemberIdentity {
    /// The sender is a member that the group knows.
    Known,
    /// The sender is a new member.
    New,
    /// The sender replaces this member, which has the same instance id.
    Replaces(Str),
}

impl ConsumerGroups<'_> {
    /// Handles ConsumerGroupHeartbeat.
    pub(in crate::group) fn consumer_group_heartbeat(
        &mut self,
        step: &mut Step<'_>,
        caller: &Caller,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Response {
        let response = check_request(caller.version, &request, self.config).and_then(|()| {
            if request.member_epoch < 0 {
                self.leave(step, &request)
            } else {
                self.join_or_heartbeat(step, caller, &request)
            }
        });
        Response::ConsumerGroupHeartbeat(response.unwrap_or_else(|Refusal(error_code, why)| {
            ConsumerGroupHeartbeatResponse {
                error_code,
                error_message: Some(Str::from_static(why)),
                ..Default::default()
            }
        }))
    }

    fn join_or_heartbeat(
        &mut self,
        step: &mut Step<'_>,
        caller: &Caller,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
        let is_join = request.member_epoch == EPOCH_JOIN;
        let name = request.group_id.detach();
        // `fresh_id` is a newly generated member id, for a client that sends none.
        let id = if request.member_id.is_empty() { &caller.fresh_id } else { &request.member_id };
        let id = id.detach();
        let owned = request.topic_partitions.as_deref().map(from_wire);

        self.check_pattern(&name, request.subscribed_topic_regex.as_ref())?;
        if is_join {
            self.convert_to_consumer_group(step, &name)?;
        }
        let empty_group = ConsumerGroup::default();
        let group = match self.table.groups.get(&name) {
            Some(Group::Consumer(group)) => group,
            // The member may have joined the group in the source cluster of a mirror, and have
            // moved here after a cut-over. UNKNOWN_MEMBER_ID makes it rejoin, whereas it would take
            // GROUP_ID_NOT_FOUND as fatal.
            _ if !is_join && self.table.may_have_source_members(step.topics, &name) => {
                return Err(ErrorCode::UnknownMemberId.into());
            }
            Some(Group::Share(_) | Group::Streams(_)) => {
                return Err(Refusal(
                    ErrorCode::GroupIdNotFound,
                    "the group is a share group or a streams group",
                ));
            }
            _ if is_join => &empty_group,
            _ => return Err(ErrorCode::GroupIdNotFound.into()),
        };
        let identity = group.identify_member(&id, request, owned.as_ref())?;
        let old = match &identity {
            MemberIdentity::Known => group.members.get(&id),
            MemberIdentity::New => None,
            MemberIdentity::Replaces(other) => group.members.get(other),
        };
        let metadata = merged_metadata(old, caller, request);
        self.check_capacity(group, &identity, old, metadata.as_ref())?;

        if let MemberIdentity::Replaces(other) = &identity {
            self.replace_member(step, &name, other, &id);
        }
        let is_reassigned = self.update_member(step, &name, &id, metadata, owned.as_ref());
        let session_ms = self.config.consumer_session_ms(step.topics, &name);
        self.start_session(step, &name, &id, session_ms);

        // A heartbeat is full if it is a join, or sets all of these optional fields. Its sender is
        // new or has missed a response, so it gets the assignment.
        let is_full = is_join
            || (request.rebalance_timeout_ms != -1
                && (request.subscribed_topic_names.is_some()
                    || request.subscribed_topic_regex.is_some())
                && request.topic_partitions.is_some());
        let heartbeat_interval_ms = self.config.consumer_heartbeat_ms(step.topics, &name);
        let sends_assignment = is_full || is_reassigned;
        let is_resend_due = self.table.consumer_group_mut(&name).is_some_and(|group| {
            let current = group.members.get(&id).and_then(|member| member.current.as_ref());
            let report = match current {
                Some(current) if owned.as_ref() == Some(&current.assigned) => {
                    AssignmentReport::Confirmed
                }
                _ if sends_assignment => AssignmentReport::Sent,
                _ => AssignmentReport::None,
            };
            // An assignment that the member has not reported as owned is sent again after a pause.
            // The pause is `heartbeat_interval_ms / 2`. With a whole interval, the next heartbeat
            // would not get the assignment if it came a little early.
            let pause_ms = i64::from(heartbeat_interval_ms) / 2;
            group.resends.is_due(&id, report, step.now.monotonic_ms, pause_ms)
        });
        let member = self.table.consumer_member(&name, &id);
        let current = member.and_then(|member| member.current.as_ref());
        let assignment = current.filter(|_| sends_assignment || is_resend_due).map(|current| {
            let topic_partitions = to_wire(&current.assigned);
            MemberAssignment { topic_partitions, ..Default::default() }
        });
        Ok(ConsumerGroupHeartbeatResponse {
            member_epoch: member.map_or(0, Member::epoch),
            member_id: Some(id),
            heartbeat_interval_ms,
            assignment,
            ..Default::default()
        })
    }

    fn leave(
        &mut self,
        step: &mut Step<'_>,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
        let name = request.group_id.detach();
        let id = request.member_id.detach();
        let Some(Group::Consumer(group)) = self.table.groups.get(&name) else {
            return Err(ErrorCode::GroupIdNotFound.into());
        };
        group.check_member(&id, request.instance_id.as_deref())?;
        if request.member_epoch == EPOCH_STATIC_LEAVE {
            self.leave_temporarily(step, &name, &id);
        } else {
            self.fence_member(step, &name, &id);
        }
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(id),
            member_epoch: request.member_epoch,
            ..Default::default()
        })
    }

    /// Refuses a subscription pattern that is invalid, or that would give the group too many
    /// patterns.
    fn check_pattern(&self, group: &str, pattern: Option<&Str>) -> Result<(), Refusal> {
        let Some(pattern) = pattern.filter(|pattern| !pattern.is_empty()) else { return Ok(()) };
        if let Some(Group::Consumer(group)) = self.table.groups.get(group) {
            if group.patterns.contains_key(pattern) {
                return Ok(());
            }
            if group.patterns.len() >= GROUP_PATTERNS_MAX {
                return Err(Refusal(
                    ErrorCode::InvalidRegularExpression,
                    "the group has too many different patterns",
                ));
            }
        }
        match Pattern::new(pattern) {
            Some(_) => Ok(()),
            None => Err(ErrorCode::InvalidRegularExpression.into()),
        }
    }

    /// Checks the size limits for a new member, or for a member's changed metadata.
    pub(super) fn check_capacity(
        &self,
        group: &ConsumerGroup,
        identity: &MemberIdentity,
        old: Option<&Member>,
        metadata: Option<&MemberValue>,
    ) -> Result<(), ErrorCode> {
        let Some(metadata) = metadata else { return Ok(()) };
        let members_max = self.config.consumer_members_max();
        let is_full = *identity == MemberIdentity::New && group.members.len() >= members_max;
        let old_bytes = old.map_or(0, |old| metadata_bytes(&old.metadata));
        let new_bytes = metadata_bytes(metadata);
        let exceeds_memory = new_bytes > old_bytes
            && (new_bytes > CONSUMER_BYTES_MAX
                || group.bytes - old_bytes + new_bytes > CONSUMER_GROUP_BYTES_MAX
                || self.table.members_bytes - old_bytes + new_bytes
                    > GROUP_SHARD_MEMBERS_BYTES_MAX);
        if is_full || exceeds_memory { Err(ErrorCode::GroupMaxSizeReached) } else { Ok(()) }
    }
}

/// Makes the checks of a heartbeat that need no group, as Kafka's `GroupCoordinatorService` does.
/// Clients treat INVALID_REQUEST as fatal.
fn check_request(
    version: i16,
    request: &ConsumerGroupHeartbeatRequest,
    config: &GroupConfig,
) -> Result<(), Refusal> {
    let refuse = |is_wrong: bool, why: &'static str| match is_wrong {
        true => Err(Refusal(ErrorCode::InvalidRequest, why)),
        false => Ok(()),
    };
    let is_blank = |text: &Option<Str>| text.as_ref().is_some_and(|text| text.trim().is_empty());
    refuse(request.group_id.trim().is_empty(), "GroupId can't be empty.")?;
    refuse(is_blank(&request.instance_id), "InstanceId can't be empty.")?;
    refuse(is_blank(&request.rack_id), "RackId can't be empty.")?;
    // From version 1 on, members make their ids themselves.
    refuse(
        request.member_id.trim().is_empty() && (version >= 1 || request.member_epoch != EPOCH_JOIN),
        "MemberId can't be empty.",
    )?;
    match request.member_epoch {
        EPOCH_JOIN => {
            let has_partitions =
                request.topic_partitions.as_ref().is_none_or(|topics| !topics.is_empty());
            let lacks_subscription = request.subscribed_topic_names.is_none()
                && request.subscribed_topic_regex.is_none();
            refuse(request.rebalance_timeout_ms == -1, "RebalanceTimeoutMs is missing in a join.")?;
            refuse(has_partitions, "TopicPartitions must be empty in a join.")?;
            refuse(lacks_subscription, "SubscribedTopicNames or SubscribedTopicRegex is missing.")?;
        }
        EPOCH_STATIC_LEAVE => refuse(request.instance_id.is_none(), "InstanceId can't be null.")?,
        epoch => refuse(epoch < EPOCH_LEAVE, "MemberEpoch is invalid.")?,
    }
    let is_known =
        |assignor: &Str| config.consumer_assignors.iter().any(|name| name == &**assignor);
    if request.server_assignor.as_ref().is_some_and(|assignor| !is_known(assignor)) {
        return Err(ErrorCode::UnsupportedAssignor.into());
    }
    Ok(())
}

/// Merges a heartbeat into the member's metadata. Returns `None` if nothing changes.
fn merged_metadata(
    old: Option<&Member>,
    caller: &Caller,
    request: &ConsumerGroupHeartbeatRequest,
) -> Option<MemberValue> {
    let absent = MemberValue::default();
    let old_metadata = old.map_or(&absent, |old| &old.metadata);
    let names = request.subscribed_topic_names.as_ref().map(|names| {
        let mut names = names.clone();
        names.sort_dyn();
        names.dedup();
        names
    });
    let pattern = request.subscribed_topic_regex.as_ref();
    let timeout_ms = request.rebalance_timeout_ms;
    let differs = |new: &Option<Str>, old: &Option<Str>| new.is_some() && new != old;
    let is_same = old.is_some()
        && !differs(&request.instance_id, &old_metadata.instance)
        && !differs(&request.rack_id, &old_metadata.rack)
        && !differs(&request.server_assignor, &old_metadata.assignor)
        && (timeout_ms == -1 || timeout_ms == old_metadata.rebalance_timeout_ms)
        && names.as_ref().is_none_or(|names| *names == old_metadata.topics)
        && pattern.is_none_or(|new| **new == *old_metadata.pattern.as_deref().unwrap_or_default())
        && caller.client_id == old_metadata.client_id
        && caller.client_host == old_metadata.client_host
        && old_metadata.classic.is_none();
    if is_same {
        return None;
    }
    let or_old = |new: &Option<Str>, old: &Option<Str>| new.clone().or_else(|| old.clone());
    Some(MemberValue {
        instance: or_old(&request.instance_id, &old_metadata.instance),
        rack: or_old(&request.rack_id, &old_metadata.rack),
        client_id: caller.client_id.clone(),
        client_host: caller.client_host.clone(),
        topics: names.unwrap_or_else(|| old_metadata.topics.clone()),
        pattern: or_old(&request.subscribed_topic_regex, &old_metadata.pattern)
            .filter(|pattern| !pattern.is_empty()),
        rebalance_timeout_ms: match timeout_ms {
            -1 => old_metadata.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        assignor: or_old(&request.server_assignor, &old_metadata.assignor),
        classic: None,
        ..Default::default()
    })
}

impl ConsumerGroup {
    /// Checks a heartbeat's identity and epoch, and says if its member is known, new or a
    /// replacement.
    fn identify_member(
        &self,
        id: &Str,
        request: &ConsumerGroupHeartbeatRequest,
        owned: Option<&Partitions>,
    ) -> Result<MemberIdentity, Refusal> {
        let is_join = request.member_epoch == EPOCH_JOIN;
        let other = match &request.instance_id {
            Some(instance) if is_join => {
                self.static_members.get(instance).filter(|other| *other != id)
            }
            instance => {
                if !is_join {
                    self.check_member(id, instance.as_deref())?;
                }
                None
            }
        };
        if let Some(other) = other {
            let member = self.members.get(other);
            if member
                .is_some_and(|other| !other.is_classic() && other.epoch() != EPOCH_STATIC_LEAVE)
            {
                return Err(ErrorCode::UnreleasedInstanceId.into());
            }
            return Ok(MemberIdentity::Replaces(other.clone()));
        }
        let Some(member) = self.members.get(id) else { return Ok(MemberIdentity::New) };
        member.check_heartbeat(request.member_epoch, owned)?;
        Ok(MemberIdentity::Known)
    }

    /// Checks that the group has this member, and that any given instance id belongs to it.
    pub(super) fn check_member(&self, id: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        match instance.map(|instance| self.static_members.get(instance)) {
            Some(Some(member)) if *member == *id => Ok(()),
            Some(Some(_)) => Err(ErrorCode::FencedInstanceId),
            None if self.members.contains_key(id) => Ok(()),
            _ => Err(ErrorCode::UnknownMemberId),
        }
    }
}

impl Member {
    /// Checks the epoch that a member sends in its heartbeat.
    ///
    /// A member that missed its last response still sends the previous epoch, which is accepted if
    /// it owns only assigned partitions. A member that joins again owns none.
    fn check_heartbeat(&self, epoch: i32, owned: Option<&Partitions>) -> Result<(), ErrorCode> {
        let Some(current) = &self.current else {
            return if epoch == EPOCH_JOIN { Ok(()) } else { Err(ErrorCode::FencedMemberEpoch) };
        };
        let is_allowed = epoch == EPOCH_JOIN
            || epoch == current.epoch
            || (epoch == current.previous_epoch
                && owned.is_some_and(|owned| owned.is_subset(&current.assigned)));
        let is_state_usable =
            current.state != State::Unknown || owned.is_some_and(Partitions::is_empty);
        if is_allowed && is_state_usable { Ok(()) } else { Err(ErrorCode::FencedMemberEpoch) }
    }
}
