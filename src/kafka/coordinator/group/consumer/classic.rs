//! Serves members of the classic protocol in a consumer group, where the broker assigns.
//! REBALANCE_IN_PROGRESS tells them to join again for a new assignment.
//!
//! A member's epoch is its generation. It reports the partitions that it owns in the subscription
//! of its JoinGroup, and receives its assignment in the SyncGroup response. A member is *revoking*
//! while it has to give up partitions. A `Step` collects the records and responses of one call of
//! the coordinator.

use super::ConsumerGroups;
use super::heartbeat::MemberIdentity;
use super::member::{Member, State};
use super::partitions::Partitions;
use super::state::ConsumerGroup;
use crate::group::api::{Caller, Response};
use crate::group::classic::{MEMBER_ID_REQUIRED_FROM, new_member_id};
use crate::group::record::{
    ClassicGroupValue, ClassicMemberMetadata, ClassicProtocol, MemberValue, Record,
};
use crate::group::step::Step;
use crate::group::subscription::{self, Assignment, CONSUMER, Subscription};
use crate::group::table::Group;
use crate::group::timers::Timer;
use crate::machine::{Ticket, Topics};
use bytes::Bytes;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use purlin_base::protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use purlin_base::protocol::messages::leave_group::{LeaveGroupRequest, LeavingMember, LeftMember};
use purlin_base::protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::PartitionId;
use std::collections::BTreeSet;

/// A JoinGroup request to a consumer group that has passed its checks.
struct ValidatedJoin {
    id: Str,
    /// Whether the member is new, is known, or replaces a static member.
    identity: MemberIdentity,
    /// The subscription and settings to store for the member.
    metadata: MemberValue,
    /// The partitions that the member reports as its own.
    owned: Partitions,
}

impl ConsumerGroups<'_> {
    /// Handles JoinGroup for a consumer group. The caller has made the checks that need no group.
    pub(in crate::group) fn join_consumer_group(
        &mut self,
        step: &mut Step<'_>,
        ticket: Ticket,
        caller: &Caller,
        request: JoinGroupRequest,
    ) -> Option<Response> {
        // `detach` copies the text, so that storing it does not keep the request's buffer alive.
        let name = request.group_id.detach();
        let epoch = match self.table.groups.get(&name) {
            Some(Group::Consumer(group)) if group.is_empty() => Some(group.epoch),
            _ => None,
        };
        if let Some(generation) = epoch {
            // An empty group takes the protocol of its first member, so it becomes classic.
            self.delete_consumer_group(step, &name);
            let value = Some(ClassicGroupValue {
                protocol_type: Str::from_static(CONSUMER),
                generation,
                state_time: step.now.time,
                ..Default::default()
            });
            self.table.write(step, &Record::ClassicGroup { group: name.clone(), value });
            return self.classic().join_classic_group(step, ticket, caller, &request);
        }
        let refused = |(error_code, member_id)| {
            Response::JoinGroup(JoinGroupResponse { error_code, member_id, ..Default::default() })
        };
        let join = match self.check_join(step.topics, caller, &request) {
            Ok(join) => join,
            Err(refusal) => return Some(refused(refusal)),
        };
        let ValidatedJoin { id, identity, metadata, owned } = join;
        let replaces_consumer_protocol_member = matches!(&identity, MemberIdentity::Replaces(other) if self.table.consumer_member(&name, other).is_some_and(|member| !member.is_classic()));
        if let MemberIdentity::Replaces(other) = &identity {
            self.replace_member(step, &name, other, &id);
        }
        let old =
            self.table.consumer_member(&name, &id).filter(|member| member.has_metadata_record);
        let metadata =
            Some(metadata).filter(|metadata| old.is_none_or(|old| old.metadata != *metadata));
        self.update_member(step, &name, &id, metadata, Some(&owned));

        let generation_id = self.table.consumer_member(&name, &id).map_or(0, Member::epoch);
        // The member must send SyncGroup within its rebalance timeout.
        self.start_session(step, &name, &id, request.session_timeout_ms);
        let timer = Timer::Rebalance { group: name.clone(), member: id.clone() };
        let timeout_ms = i64::from(request.rebalance_timeout_ms);
        self.timers.set(timer, step.now.monotonic_ms + timeout_ms);
        let mut protocol_name = request.protocols.first().map(|protocol| protocol.name.clone());
        if replaces_consumer_protocol_member
            && self.try_downgrade_to_classic(step, &name, None)
            && let Some(Group::Classic(group)) = self.table.groups.get(&name)
        {
            protocol_name.clone_from(&group.protocol);
        }
        Some(Response::JoinGroup(JoinGroupResponse {
            generation_id,
            protocol_type: Some(Str::from_static(CONSUMER)),
            protocol_name,
            member_id: id,
            ..Default::default()
        }))
    }

    /// Validates a JoinGroup. An error carries a member id only for MEMBER_ID_REQUIRED.
    fn check_join(
        &self,
        topics: &dyn Topics,
        caller: &Caller,
        request: &JoinGroupRequest,
    ) -> Result<ValidatedJoin, (ErrorCode, Str)> {
        let fail = |code| (code, Str::EMPTY);
        let name = request.group_id.detach();
        let Some(Group::Consumer(group)) = self.table.groups.get(&name) else {
            return Err(fail(ErrorCode::UnknownMemberId));
        };
        if !self.config.may_upgrade && !self.config.may_downgrade {
            return Err(fail(ErrorCode::InconsistentGroupProtocol));
        }
        let is_new = request.member_id.is_empty();
        let id = match is_new {
            true => {
                let prefix = request.group_instance_id.as_ref().unwrap_or(&caller.client_id);
                new_member_id(prefix, &caller.fresh_id)
            }
            false => request.member_id.detach(),
        };
        let subscription = request.protocols.first();
        let subscription = subscription.and_then(|first| Subscription::parse(&first.metadata));
        let Some((_, subscription)) = subscription.filter(|_| group.supports_protocols(request))
        else {
            return Err(fail(ErrorCode::InconsistentGroupProtocol));
        };
        if is_new
            && request.group_instance_id.is_none()
            && caller.version >= MEMBER_ID_REQUIRED_FROM
        {
            return Err((ErrorCode::MemberIdRequired, id));
        }

        let identity =
            group.identify_joining_member(&id, is_new, request.group_instance_id.as_ref());
        let identity = identity.map_err(fail)?;
        let old = match &identity {
            MemberIdentity::Replaces(other) => group.members.get(other),
            _ => group.members.get(&id),
        };
        let owned = to_partitions(&subscription.owned, topics);
        if identity == MemberIdentity::New && !owned.is_empty() {
            // The member was removed, and does not know yet that it has lost its partitions.
            return Err(fail(ErrorCode::UnknownMemberId));
        }
        let metadata = classic_member_value(caller, request, subscription, old);
        self.check_capacity(group, &identity, old, Some(&metadata)).map_err(fail)?;
        Ok(ValidatedJoin { id, identity, metadata, owned })
    }

    /// Handles SyncGroup for a group in which the broker assigns.
    pub(in crate::group) fn sync_consumer_group(
        &mut self,
        step: &mut Step<'_>,
        _ticket: Ticket,
        _caller: &Caller,
        request: SyncGroupRequest,
    ) -> Option<Response> {
        let response = self
            .sync_member(step, &request)
            .unwrap_or_else(|error_code| SyncGroupResponse { error_code, ..Default::default() });
        Some(Response::SyncGroup(response))
    }

    fn sync_member(
        &mut self,
        step: &mut Step<'_>,
        request: &SyncGroupRequest,
    ) -> Result<SyncGroupResponse, ErrorCode> {
        let name = request.group_id.detach();
        let id = request.member_id.detach();
        let instance = request.group_instance_id.as_deref();
        let (group_epoch, member) = self.classic_member(&name, &id, instance)?;
        if request.generation_id != member.epoch() {
            return Err(ErrorCode::IllegalGeneration);
        }
        let classic = member.metadata.classic.as_ref().ok_or(ErrorCode::UnknownMemberId)?;
        // All of the member's protocols are searched, because it may have joined while the group
        // was classic and used a protocol other than its first.
        let is_requested = |candidate: &&ClassicProtocol| {
            request.protocol_name.as_ref().is_none_or(|name| *name == candidate.name)
        };
        let is_other_type =
            request.protocol_type.as_ref().is_some_and(|protocol_type| *protocol_type != CONSUMER);
        let protocol = classic.protocols.iter().find(is_requested).filter(|_| !is_other_type);
        // A classic group's record keeps only the selected protocol of each member. If the group
        // was loaded from that record and then converted, the member may name a protocol that is
        // not stored. So a member whose epoch is behind the group's is told to rejoin instead of
        // failed.
        let is_behind = group_epoch > member.epoch();
        let mismatch_error = match is_behind {
            true => ErrorCode::RebalanceInProgress,
            false => ErrorCode::InconsistentGroupProtocol,
        };
        let protocol = protocol.ok_or(mismatch_error)?;
        let timer = Timer::Rebalance { group: name.clone(), member: id.clone() };
        let timeout_ms = member.metadata.rebalance_timeout_ms;
        // A revoking member gets its assignment, to learn what to give up. It then rejoins by
        // itself.
        if is_behind && !member.is_revoking() {
            self.timers.set(timer, step.now.monotonic_ms + i64::from(timeout_ms));
            return Err(ErrorCode::RebalanceInProgress);
        }
        let assigned = member.current.as_ref().map(|current| &current.assigned);
        let version = Subscription::parse(&protocol.metadata).map_or(0, |(version, _)| version);
        let assignment = assigned
            .map_or_else(Bytes::new, |assigned| to_assignment(assigned, version, step.topics));
        let session_ms = classic.session_timeout_ms;
        self.timers.clear(&timer);
        self.start_session(step, &name, &id, session_ms);
        Ok(SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment,
            ..Default::default()
        })
    }

    /// Handles Heartbeat for a group in which the broker assigns.
    pub(in crate::group) fn heartbeat_consumer_group(
        &mut self,
        step: &mut Step<'_>,
        _caller: &Caller,
        request: &HeartbeatRequest,
    ) -> Response {
        let error_code =
            self.heartbeat_classic_member(step, request).err().unwrap_or(ErrorCode::None);
        Response::Heartbeat(HeartbeatResponse { error_code, ..Default::default() })
    }

    fn heartbeat_classic_member(
        &mut self,
        step: &mut Step<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), ErrorCode> {
        let name = request.group_id.detach();
        let id = request.member_id.detach();
        self.refresh_topics(step, &name);
        let instance = request.group_instance_id.as_deref();
        let (group_epoch, member) = self.classic_member(&name, &id, instance)?;
        if request.generation_id != member.epoch() {
            return Err(ErrorCode::IllegalGeneration);
        }
        let session_ms =
            member.metadata.classic.as_ref().map_or(0, |classic| classic.session_timeout_ms);
        let timeout_ms = member.metadata.rebalance_timeout_ms;
        let can_take_awaited_partitions = match self.table.groups.get(&name) {
            Some(Group::Consumer(group)) => group.can_take_awaited_partitions(member),
            _ => false,
        };
        let is_behind =
            member.epoch() < group_epoch || member.is_revoking() || can_take_awaited_partitions;
        self.start_session(step, &name, &id, session_ms);
        if is_behind {
            let timer = Timer::Rebalance { group: name, member: id };
            if self.timers.due_ms(&timer).is_none() {
                self.timers.set(timer, step.now.monotonic_ms + i64::from(timeout_ms));
            }
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// Removes members from a group in which the broker assigns, and returns the result for each.
    pub(in crate::group) fn leave_consumer_group(
        &mut self,
        step: &mut Step<'_>,
        request: LeaveGroupRequest,
    ) -> Vec<LeftMember> {
        let name = request.group_id.detach();
        let leaving = request.members;
        let mut members = Vec::with_capacity(leaving.len());
        let mut left = BTreeSet::new();
        for LeavingMember { member_id, group_instance_id, .. } in leaving {
            let resolved_id =
                self.resolve_leaving_member(&name, &member_id, group_instance_id.as_ref());
            left.extend(resolved_id.clone());
            let error_code = resolved_id.err().unwrap_or(ErrorCode::None);
            let row = LeftMember { member_id, group_instance_id, error_code, ..Default::default() };
            members.push(row);
        }
        // A member of the KIP-848 protocol is removed last, because that removal can convert the
        // group to the classic protocol.
        let uses_consumer_protocol = |id: &&Str| {
            self.table.consumer_member(&name, id).is_some_and(|member| !member.is_classic())
        };
        if let Some(last) = left.iter().find(uses_consumer_protocol).or(left.first()).cloned() {
            for id in left.iter().filter(|id| **id != last) {
                self.delete_member(step, &name, id);
            }
            self.fence_member(step, &name, &last);
        }
        members
    }

    /// Resolves the id of a leaving member. An operator may remove a member of either protocol, and
    /// may identify a static one by its instance id alone.
    fn resolve_leaving_member(
        &self,
        name: &Str,
        id: &Str,
        instance: Option<&Str>,
    ) -> Result<Str, ErrorCode> {
        let Some(Group::Consumer(group)) = self.table.groups.get(name) else {
            return Err(ErrorCode::UnknownMemberId);
        };
        let holder = instance.and_then(|instance| group.static_members.get(instance));
        let id = if id.is_empty() { holder.unwrap_or(id) } else { id };
        group.check_member(id, instance.map(|instance| &**instance)).map(|()| id.detach())
    }

    /// A member that speaks the classic protocol, with its group's epoch.
    fn classic_member(
        &self,
        group: &str,
        id: &str,
        instance: Option<&str>,
    ) -> Result<(i32, &Member), ErrorCode> {
        let Some(Group::Consumer(group)) = self.table.groups.get(group) else {
            return Err(ErrorCode::UnknownMemberId);
        };
        group.check_member(id, instance)?;
        let member = group.members.get(id).filter(|member| member.is_classic());
        member.map(|member| (group.epoch, member)).ok_or(ErrorCode::UnknownMemberId)
    }
}

impl ConsumerGroup {
    /// Whether all classic members support one of the request's protocols.
    fn supports_protocols(&self, request: &JoinGroupRequest) -> bool {
        let supports_protocol = |member: &Member, name: &Str| {
            let classic = member.metadata.classic.as_ref();
            classic.is_none_or(|classic| {
                classic.protocols.iter().any(|candidate| candidate.name == *name)
            })
        };
        request.protocol_type == CONSUMER
            && request.protocols.iter().any(|protocol| {
                self.members.values().all(|member| supports_protocol(member, &protocol.name))
            })
    }

    /// Decides whether a joining member is known, new, or replaces a static member. `is_new` says
    /// that its request had no member id.
    fn identify_joining_member(
        &self,
        id: &Str,
        is_new: bool,
        instance: Option<&Str>,
    ) -> Result<MemberIdentity, ErrorCode> {
        match instance {
            Some(instance) if is_new => Ok(match self.static_members.get(instance) {
                Some(other) => MemberIdentity::Replaces(other.clone()),
                None => MemberIdentity::New,
            }),
            Some(instance) => self.check_member(id, Some(instance)).map(|()| MemberIdentity::Known),
            None if self.members.contains_key(id) => Ok(MemberIdentity::Known),
            None => Ok(MemberIdentity::New),
        }
    }

    /// Whether a member that waits for partitions of others can have them now.
    fn can_take_awaited_partitions(&self, member: &Member) -> bool {
        let (Some(current), Some(target)) = (&member.current, &member.target) else { return false };
        current.state == State::Waiting
            && target.difference(&current.assigned).all(|partition| !self.is_held(partition))
    }
}

/// Builds the stored metadata of a classic member from its JoinGroup.
fn classic_member_value(
    caller: &Caller,
    request: &JoinGroupRequest,
    subscription: Subscription,
    old: Option<&Member>,
) -> MemberValue {
    let Subscription { mut topics, rack, .. } = subscription;
    topics.sort_dyn();
    topics.dedup();
    let protocols = request.protocols.iter().map(|protocol| ClassicProtocol {
        name: protocol.name.clone(),
        metadata: protocol.metadata.clone(),
        ..Default::default()
    });
    MemberValue {
        instance: request.group_instance_id.clone(),
        rack: rack.or_else(|| old.and_then(|old| old.metadata.rack.clone())),
        client_id: caller.client_id.clone(),
        client_host: caller.client_host.clone(),
        topics,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        classic: Some(ClassicMemberMetadata {
            session_timeout_ms: request.session_timeout_ms,
            protocols: protocols.collect(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Resolves topic names to ids. The partitions of deleted topics are left out.
pub(super) fn to_partitions(named: &[subscription::Partitions], topics: &dyn Topics) -> Partitions {
    let existing = named.iter().filter_map(|topic| Some((topics.by_name(&topic.topic)?.id, topic)));
    let partitions = existing.flat_map(|(id, topic)| {
        topic.partitions.iter().map(move |index| PartitionId::new(id, *index))
    });
    partitions.collect_tree()
}

/// Encodes an assignment for a consumer of the classic protocol.
pub(super) fn to_assignment(partitions: &Partitions, version: i16, topics: &dyn Topics) -> Bytes {
    let by_topic = super::partitions::by_topic(partitions).into_iter();
    let assigned = by_topic.filter_map(|(id, partitions)| {
        let topic = topics.by_id(id)?.name;
        Some(subscription::Partitions { topic, partitions, ..Default::default() })
    });
    Assignment { assigned: assigned.collect(), ..Default::default() }.to_bytes(version)
}
