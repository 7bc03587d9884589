//! Classic groups: members join, their leader assigns, and each fetches its assignment (KIP-62,
//! KIP-345, KIP-394).
//!
//! A group is stored whole, in one record, whenever a generation is assigned, a static member comes
//! back, or the last member is gone. What happens in between is in memory alone: after a failover
//! the members go on in the last generation that was assigned, or are told to join again.
//!
//! Invariants:
//! - Members of one generation know the same leader, protocol and members.
//! - Every waiting request gets a response: when all members have arrived, at the timeout, or when
//!   its member is removed.
//! - What a client can make the shard keep is bounded, for a group and for all of them.
//!
//! A *shard* is the state of the groups of one `__consumer_offsets` partition. The coordinator
//! treats members' metadata as opaque, except for the topics of consumers.
//!
//! | where | what |
//! |---|---|
//! | `state` | one group, and the rules that need nothing else |
//! | `member` | one member |
//! | `join` | JoinGroup |
//! | `rebalance` | from one generation to the next, and the timers of it |
//! | `sync` | SyncGroup |
//! | `leave` | LeaveGroup |

mod join;
mod leave;
mod member;
mod rebalance;
mod roster;
mod state;
mod sync;
#[cfg(test)]
mod tests;

pub(super) use join::{MEMBER_ID_REQUIRED_FROM, join_error_response, new_member_id};
pub(super) use member::Member;
pub(super) use state::{ClassicGroup, State};
pub(super) use sync::sync_error_response;

use super::GroupConfig;
use super::api::{Caller, Response};
use super::record::ClassicGroupValue;
use super::step::Step;
use super::subscription::CONSUMER;
use super::table::{Group, GroupTable};
use super::timers::Timers;
use purlin_base::protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use purlin_base::protocol::messages::heartbeat::HeartbeatRequest;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::TimestampMs;
use std::collections::BTreeMap;

/// The first version of DescribeGroups in which an unknown group is an error (KIP-1043).
const GROUP_NOT_FOUND_VERSION_MIN: i16 = 6;

/// The classic group of that name.
fn classic_group<'a>(
    groups: &'a mut BTreeMap<Str, Group>,
    name: &str,
) -> Option<&'a mut ClassicGroup> {
    match groups.get_mut(name) {
        Some(Group::Classic(group)) => Some(group),
        _ => None,
    }
}

/// Handles the requests of classic groups. It borrows the state of a shard (the groups of one
/// `__consumer_offsets` partition) while one request or timer is handled.
pub(super) struct ClassicGroups<'a> {
    config: &'a GroupConfig,
    table: &'a mut GroupTable,
    timers: &'a mut Timers,
}

impl<'a> ClassicGroups<'a> {
    pub(super) fn new(
        config: &'a GroupConfig,
        table: &'a mut GroupTable,
        timers: &'a mut Timers,
    ) -> Self {
        Self { config, table, timers }
    }

    /// Restarts the session timeout of every member of every classic group.
    pub(super) fn start_classic_timers(&mut self, step: &Step<'_>) {
        let mut members = Vec::new();
        for (name, group) in &self.table.groups {
            if let Group::Classic(group) = group {
                members.extend(group.members().keys().map(|id| (name.clone(), id.clone())));
            }
        }
        for (name, id) in members {
            self.refresh_classic_session(step, &name, &id);
        }
    }
}

impl GroupTable {
    /// Whether the name belongs to a share or streams group, which classic members cannot join.
    pub(super) fn refuses_classic_members(&self, name: &str) -> bool {
        matches!(self.groups.get(name), Some(Group::Share(_) | Group::Streams(_)))
    }

    /// Handles DescribeGroups for one group.
    pub(super) fn describe_group(&self, caller: &Caller, name: &Str) -> Response {
        let described = match self.groups.get(name) {
            Some(Group::Classic(group)) => group.describe(name),
            // Any other group is reported as dead, because other types have their own describe
            // requests.
            _ => {
                let is_error = caller.version >= GROUP_NOT_FOUND_VERSION_MIN;
                let is_known = self.groups.contains_key(name);
                let why = if is_known { "is not a classic group" } else { "not found" };
                let message = || format!("Group {name} {why}.").into();
                DescribedGroup {
                    error_code: if is_error { ErrorCode::GroupIdNotFound } else { ErrorCode::None },
                    error_message: is_error.then(message),
                    group_id: name.clone(),
                    group_state: Str::from_static("Dead"),
                    ..Default::default()
                }
            }
        };
        Response::DescribeGroup(described)
    }

    /// Applies a record of a classic group. Existing members keep the state that the record lacks,
    /// such as their waiting requests.
    pub(super) fn replay_classic_group(&mut self, name: Str, value: Option<ClassicGroupValue>) {
        let Some(value) = value else {
            if let Some(group) = classic_group(&mut self.groups, &name) {
                self.members_bytes -= group.counted_bytes;
                self.drop_group(&name);
            }
            return;
        };
        if classic_group(&mut self.groups, &name).is_none() {
            // If the group was of another kind, earlier tombstones have removed its records.
            self.groups.insert(name.clone(), Group::Classic(ClassicGroup::default()));
        }
        if let Some(group) = classic_group(&mut self.groups, &name) {
            group.restore(value);
        }
        self.recount_member_bytes(&name);
    }

    /// Updates the shard's total of the bytes that members take, after a change to this group. The
    /// group's `counted_bytes` is its share of that total.
    fn recount_member_bytes(&mut self, name: &Str) {
        let Some(group) = classic_group(&mut self.groups, name) else { return };
        let bytes = group.members_bytes + group.assignments_bytes;
        self.members_bytes = self.members_bytes + bytes - group.counted_bytes;
        group.counted_bytes = bytes;
    }
}

impl ClassicGroup {
    pub(super) fn check_heartbeat(&self, request: &HeartbeatRequest) -> Result<(), ErrorCode> {
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        match self.state {
            State::Empty => Err(ErrorCode::UnknownMemberId),
            State::PreparingRebalance => Err(ErrorCode::RebalanceInProgress),
            State::CompletingRebalance | State::Stable => Ok(()),
        }
    }

    /// Whether this member may commit offsets now. If it may, its session should begin anew
    /// ([`ClassicGroups::refresh_classic_session`]).
    pub(super) fn check_commit(
        &self,
        member: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<(), ErrorCode> {
        // The commit comes from an operator, or from a consumer that assigns its own partitions.
        if generation < 0 && self.state == State::Empty {
            return Ok(());
        }
        if generation < 0 && member.is_empty() && instance.is_none() {
            return Err(ErrorCode::UnknownMemberId);
        }
        self.check_member(member, instance)?;
        if generation != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        // The member knows the new generation, but not yet its assignment.
        if self.state == State::CompletingRebalance {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// Offsets can expire in topics that no member subscribes to. Returns the time at which their
    /// retention period starts. `TimestampMs::NONE` means each offset's commit time. `None` means
    /// that no offset may expire.
    pub(super) fn offset_expiry_start(&self) -> Option<TimestampMs> {
        match (&self.protocol_type, self.state) {
            (None, _) => Some(TimestampMs::NONE),
            (_, State::Empty) => Some(self.state_time),
            (Some(kind), State::Stable) if *kind == CONSUMER => Some(TimestampMs::NONE),
            _ => None,
        }
    }

    /// Whether an operator may delete offsets of the group. A group with members must use the
    /// consumer protocol, because only then are its subscriptions known.
    pub(super) fn check_delete_offsets(&self) -> Result<(), ErrorCode> {
        let is_consumer = self.protocol_type.as_deref() == Some(CONSUMER);
        if self.state == State::Empty || is_consumer {
            Ok(())
        } else {
            Err(ErrorCode::NonEmptyGroup)
        }
    }

    fn describe(&self, name: &Str) -> DescribedGroup {
        let protocol = self.protocol.as_ref().filter(|_| self.state == State::Stable);
        let member = |(id, member): (&Str, &Member)| DescribedGroupMember {
            member_id: id.clone(),
            group_instance_id: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            member_metadata: member.metadata(protocol.map(Str::as_str)),
            member_assignment: member.assignment.clone(),
            ..Default::default()
        };
        DescribedGroup {
            group_id: name.clone(),
            group_state: Str::from_static(self.state.name()),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol_data: protocol.cloned().unwrap_or_default(),
            members: self.members().iter().map(member).collect(),
            ..Default::default()
        }
    }

    /// The state that must survive a failover, as text for tests, or `None` if nothing is stored.
    /// During a rebalance, this is the last written record.
    #[cfg(test)]
    pub(super) fn stored(&self) -> Option<String> {
        let written = self.written.as_deref()?;
        let is_settled = matches!(self.state, State::Empty | State::Stable);
        let is_settled = is_settled && self.rejoined_static_members.is_empty();
        let now = is_settled.then(|| self.to_value(self.state_time));
        Some(format!("{:?}", now.as_ref().unwrap_or(written)))
    }
}
