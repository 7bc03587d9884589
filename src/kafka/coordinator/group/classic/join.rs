//! JoinGroup: admits a member, gives it an id, and decides whether the group must rebalance. A
//! handler that returns `None` has left the request waiting, and the response is sent later through
//! the request's `Ticket`. A `Step` collects the records and responses that one input to the
//! coordinator causes. A *pending* member has been given an id, and has yet to join with it.

use super::member::{Member, protocols, requested_bytes};
use super::state::RejoinedStaticMember;
use super::{ClassicGroups, State, classic_group};
use crate::group::api::{Caller, Response};
use crate::group::record::{ClassicProtocol, Record};
use crate::group::step::Step;
use crate::group::table::Group;
use crate::group::timers::Timer;
use crate::limits::{
    GROUP_MEMBERS_BYTES_MAX, GROUP_MEMBERS_MAX, GROUP_SHARD_MEMBERS_BYTES_MAX, GROUPS_PER_SHARD_MAX,
};
use crate::machine::Ticket;
use purlin_base::protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use purlin_base::protocol::{ErrorCode, Str};

/// Limits how often a group is stored for rejoining static members, because each record holds the
/// whole group. Two such writes are at least `members_bytes / STATIC_REJOIN_BYTES_PER_MS`
/// milliseconds apart, which is 64 ms for 1 MiB of members.
const STATIC_REJOIN_BYTES_PER_MS: usize = 16 * 1024;
/// How long a new member's JoinGroup may wait, in milliseconds. The client has no id for heartbeats
/// yet, so only this limit detects that it is gone. A live client retries.
const GROUP_NEW_MEMBER_JOIN_MS_MAX: i64 = 300_000;

/// From this version on a member gets an id before it may join (KIP-394).
pub(in crate::group) const MEMBER_ID_REQUIRED_FROM: i16 = 4;

/// From this version on a leader can be told to leave the assignment as it is (KIP-814).
const SKIP_ASSIGNMENT_FROM: i16 = 9;

/// The longest prefix of a member id, in bytes. A protocol string holds at most 32,767.
const MEMBER_ID_PREFIX_BYTES_MAX: usize = 32_000;

/// Builds a JoinGroup response with an error.
pub(in crate::group) fn join_error_response(member_id: &Str, error_code: ErrorCode) -> Response {
    Response::JoinGroup(JoinGroupResponse {
        error_code,
        member_id: member_id.clone(),
        ..Default::default()
    })
}

/// Builds the id of a new member. It begins with the member's instance id or client id, which
/// clients and operators rely on.
pub(in crate::group) fn new_member_id(prefix: &str, fresh_id: &str) -> Str {
    let longest = MEMBER_ID_PREFIX_BYTES_MAX.min(prefix.len());
    let end = (0..=longest).rev().find(|end| prefix.is_char_boundary(*end)).unwrap_or(0);
    format!("{}-{fresh_id}", &prefix[..end]).into()
}

impl ClassicGroups<'_> {
    /// Handles a validated JoinGroup for a group that is classic or does not exist yet.
    pub(in crate::group) fn join_classic_group(
        &mut self,
        step: &mut Step<'_>,
        ticket: Ticket,
        caller: &Caller,
        request: &JoinGroupRequest,
    ) -> Option<Response> {
        let is_new_group = !self.table.groups.contains_key(&request.group_id);
        if is_new_group {
            if !request.member_id.is_empty() {
                return Some(join_error_response(&request.member_id, ErrorCode::UnknownMemberId));
            }
            if request.protocol_type.is_empty() || request.protocols.is_empty() {
                return Some(join_error_response(
                    &Str::EMPTY,
                    ErrorCode::InconsistentGroupProtocol,
                ));
            }
            if self.table.groups.len() >= GROUPS_PER_SHARD_MAX {
                return Some(join_error_response(&Str::EMPTY, ErrorCode::GroupMaxSizeReached));
            }
            self.table.groups.insert(request.group_id.detach(), Group::Classic(Default::default()));
        }
        let (name, _) = self.table.groups.get_key_value(&request.group_id)?;
        let name = name.clone();
        let response = if !self.has_capacity(&name, request) {
            self.remove_member_and_rebalance(step, &name, &request.member_id);
            Some(join_error_response(&Str::EMPTY, ErrorCode::GroupMaxSizeReached))
        } else if request.member_id.is_empty() {
            self.join_new_member(step, ticket, caller, &name, request)
        } else {
            self.join_known_member(step, ticket, caller, &name, request)
        };
        self.table.recount_member_bytes(&name);
        if is_new_group
            && classic_group(&mut self.table.groups, &name)
                .is_some_and(|group| group.has_no_members_or_pending())
        {
            self.table.groups.remove(&name);
        }
        response
    }

    /// Whether the group can take the member, or keep it.
    fn has_capacity(&mut self, name: &Str, request: &JoinGroupRequest) -> bool {
        let size_max = self.config.size_max.min(GROUP_MEMBERS_MAX);
        let Some(group) = classic_group(&mut self.table.groups, name) else { return false };
        let replaced = request.group_instance_id.as_ref().and_then(|name| group.instance(name));
        let existing_id =
            if request.member_id.is_empty() { replaced } else { Some(&request.member_id) };
        let existing =
            existing_id.and_then(|id| group.members().get(id).map(|member| (id, member)));

        let new_bytes = requested_bytes(request);
        let existing_bytes = existing.map_or(0, |(id, member)| member.bytes(id));
        let shard_bytes = self.table.members_bytes - group.counted_bytes + group.members_bytes;
        if group.members_bytes - existing_bytes + new_bytes > GROUP_MEMBERS_BYTES_MAX
            || shard_bytes - existing_bytes + new_bytes > GROUP_SHARD_MEMBERS_BYTES_MAX
        {
            return false;
        }
        if existing.is_none()
            && !group.is_pending(&request.member_id)
            && group.size() >= GROUP_MEMBERS_MAX
        {
            return false;
        }
        match group.state {
            State::Empty => true,
            // If the size limit was lowered, the members that join last are refused.
            State::PreparingRebalance => {
                existing.is_some_and(|(_, member)| member.join.is_some())
                    || group.joining() < size_max
            }
            State::CompletingRebalance | State::Stable => {
                existing.is_some() || group.members().len() < size_max
            }
        }
    }

    /// Handles a JoinGroup that has no member id.
    fn join_new_member(
        &mut self,
        step: &mut Step<'_>,
        ticket: Ticket,
        caller: &Caller,
        name: &Str,
        request: &JoinGroupRequest,
    ) -> Option<Response> {
        let group = classic_group(&mut self.table.groups, name)?;
        let protocols = protocols(&request.protocols);
        if !group.supports(&request.protocol_type, &protocols) {
            return Some(join_error_response(&Str::EMPTY, ErrorCode::InconsistentGroupProtocol));
        }
        let prefix = request.group_instance_id.as_ref().unwrap_or(&caller.client_id);
        let id = new_member_id(prefix, &caller.fresh_id);
        if let Some(instance) = &request.group_instance_id {
            if let Some(old_id) = group.instance(instance).cloned() {
                let old = group.members().get(&old_id).map(|old| old.protocols.as_slice());
                let names = |list: &[ClassicProtocol]| {
                    list.iter().map(|protocol| protocol.name.clone()).collect()
                };
                let old_names: Vec<Str> = old.map_or_else(Vec::new, names);
                let has_same_protocols = old_names == names(&protocols);
                self.replace_static_member(step, name, (&old_id, &id), |member| {
                    member.rejoin(request, protocols, ticket);
                });
                let ids = (&old_id, &id);
                self.rebalance_for_static_member(step, caller, name, ids, has_same_protocols);
                return None;
            }
        } else if caller.version >= MEMBER_ID_REQUIRED_FROM {
            group.add_pending(id.clone());
            let timer = Timer::Session { group: name.clone(), member: id.clone() };
            let due_ms = step.now.monotonic_ms + i64::from(request.session_timeout_ms);
            self.timers.set(timer, due_ms);
            return Some(join_error_response(&id, ErrorCode::MemberIdRequired));
        }
        self.add_member(step, name, id, Member::new(caller, request, protocols, ticket), request);
        None
    }

    fn add_member(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: Str,
        member: Member,
        request: &JoinGroupRequest,
    ) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        if let Some(delay) = &mut group.initial_delay {
            delay.has_grown = true;
        }
        group.add(id.clone(), member, &request.protocol_type.detach());
        let timer = Timer::Session { group: name.clone(), member: id };
        self.timers.set(timer, step.now.monotonic_ms + GROUP_NEW_MEMBER_JOIN_MS_MAX);
        self.rebalance_or_complete_join(step, name);
    }

    /// Handles a JoinGroup that has a member id.
    fn join_known_member(
        &mut self,
        step: &mut Step<'_>,
        ticket: Ticket,
        caller: &Caller,
        name: &Str,
        request: &JoinGroupRequest,
    ) -> Option<Response> {
        let id = &request.member_id;
        let group = classic_group(&mut self.table.groups, name)?;
        let protocols = protocols(&request.protocols);
        if !group.supports(&request.protocol_type, &protocols) {
            return Some(join_error_response(id, ErrorCode::InconsistentGroupProtocol));
        }
        if group.is_pending(id) && request.group_instance_id.is_none() {
            let member = Member::new(caller, request, protocols, ticket);
            self.add_member(step, name, id.detach(), member, request);
            return None;
        }
        if let Err(error) = group.check_member(id, request.group_instance_id.as_deref()) {
            return Some(join_error_response(id, error));
        }
        let is_unchanged =
            group.members().get(id).is_some_and(|member| member.protocols == protocols);
        let knows_generation = match group.state {
            State::Empty => return Some(join_error_response(id, ErrorCode::UnknownMemberId)),
            State::PreparingRebalance => false,
            // An unchanged member gets the current generation again, because it may have missed the
            // response to its first JoinGroup.
            State::CompletingRebalance => is_unchanged,
            // A join by the leader always starts a rebalance, because the leader rejoins when it
            // wants to assign anew, as for a new topic.
            State::Stable => is_unchanged && !group.is_leader(id),
        };
        if knows_generation {
            return Some(Response::JoinGroup(group.join_response(id)));
        }
        self.rejoin_member(step, name, id, request, protocols, ticket);
        self.rebalance_or_complete_join(step, name);
        None
    }

    fn rejoin_member(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: &Str,
        request: &JoinGroupRequest,
        protocols: Vec<ClassicProtocol>,
        ticket: Ticket,
    ) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        if let Some(abandoned) = group.take_join(id) {
            // The client has retried, and no longer waits for the earlier response.
            step.respond(abandoned, join_error_response(id, ErrorCode::RebalanceInProgress));
        }
        group.update(id, |member| member.rejoin(request, protocols, ticket));
    }

    /// Gives a static member's place in the group to its restarted process, under the new member id
    /// `id`. Waiting requests of `old_id` are fenced.
    fn replace_static_member(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        (old_id, id): (&Str, &Str),
        rejoin: impl FnOnce(&mut Member),
    ) {
        self.respond_to_waiting(step, name, old_id, ErrorCode::FencedInstanceId);
        self.timers.clear(&Timer::Session { group: name.clone(), member: old_id.clone() });
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        group.rename(old_id, id);
        group.update(id, rejoin);
        self.refresh_classic_session(step, name, id);
    }

    /// Rebalances for a returning static member, unless the group is stable and its chosen protocol
    /// does not change. `has_same_protocols` says that the member lists the same protocols as
    /// before.
    fn rebalance_for_static_member(
        &mut self,
        step: &mut Step<'_>,
        caller: &Caller,
        name: &Str,
        (old_id, id): (&Str, &Str),
        has_same_protocols: bool,
    ) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        match group.state {
            State::Stable if has_same_protocols || group.choose_protocol() == group.protocol => {
                let can_skip_assignment = caller.version >= SKIP_ASSIGNMENT_FROM;
                let id = id.clone();
                let old_id = old_id.clone();
                group.rejoined_static_members.push(RejoinedStaticMember {
                    id,
                    old_id,
                    can_skip_assignment,
                });
                // Members that rejoin at once, as after a restart of all, are stored together,
                // because each record holds the whole group.
                let pause_ms = group.members_bytes / STATIC_REJOIN_BYTES_PER_MS;
                let due_ms = group.static_ids_stored_at_ms + pause_ms as i64;
                if due_ms > step.now.monotonic_ms {
                    self.timers.set(Timer::Join { group: name.clone() }, due_ms);
                } else {
                    self.store_rejoined_static_members(step, name);
                }
            }
            // A stable group rebalances because its protocol changes. In `CompletingRebalance`, the
            // leader may be assigning to the member's old id.
            State::Stable | State::CompletingRebalance => self.prepare_rebalance(step, name),
            State::Empty | State::PreparingRebalance => self.maybe_complete_join(step, name),
        }
    }

    /// Stores the new ids of rejoined static members, and responds to their JoinGroup requests.
    pub(super) fn store_rejoined_static_members(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let rejoined_static_members = std::mem::take(&mut group.rejoined_static_members);
        group.static_ids_stored_at_ms = step.now.monotonic_ms;
        let value = Some(group.to_value(step.now.time));
        self.table.write(step, &Record::ClassicGroup { group: name.clone(), value });
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        for RejoinedStaticMember { id, old_id, can_skip_assignment } in rejoined_static_members {
            // The member may have rejoined again since, under another id.
            let Some(ticket) = group.take_join(&id) else { continue };
            let mut joined = group.join_response(&id);
            if can_skip_assignment {
                joined.skip_assignment = group.is_leader(&id);
            } else if group.is_leader(&id) {
                // A leader would compute a new assignment, which a stable group does not hand out.
                // This JoinGroup version lacks `skip_assignment`, so the response names the
                // member's old id as the leader, and the member acts as a follower.
                joined.leader = old_id;
                joined.members = Vec::new();
            }
            step.respond(ticket, Response::JoinGroup(joined));
        }
    }
}
