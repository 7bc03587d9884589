//! SyncGroup: the leader says who gets what, and everybody fetches it.

use super::{ClassicGroup, State, classic_group};
use crate::group::api::{Caller, Response, Ticket};
use crate::group::record::Record;
use crate::group::step::Step;
use crate::group::timers::Timer;
use crate::group::{Group, Groups};
use crate::limits::{GROUP_ASSIGNMENTS_BYTES_MAX, GROUP_SHARD_MEMBERS_BYTES_MAX};
use bytes::Bytes;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::sync_group::{
    SyncGroupAssignment, SyncGroupRequest, SyncGroupResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use std::collections::BTreeMap;

/// From this version on a member has to name the protocol that it goes by (KIP-559).
const PROTOCOL_REQUIRED_FROM: i16 = 5;

fn refused(error_code: ErrorCode) -> Response {
    Response::SyncGroup(SyncGroupResponse { error_code, ..Default::default() })
}

impl ClassicGroup {
    fn check_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        // A new one is about to be chosen. The member may come from the time when the group was a
        // consumer group, in which everybody goes by a protocol of its own.
        if self.state == State::PreparingRebalance {
            return Ok(());
        }
        let differs = |requested: &Option<Str>, own: &Option<Str>| {
            requested.is_some() && own.is_some() && requested != own
        };
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol_name, &self.protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn synced(&self, id: &str) -> Response {
        Response::SyncGroup(SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment: self
                .members()
                .get(id)
                .map(|own| own.assignment.clone())
                .unwrap_or_default(),
            ..Default::default()
        })
    }
}

impl Groups {
    /// Answers SyncGroup; nothing when the answer has to wait for the leader.
    pub(in crate::group) fn sync_group(
        &mut self,
        step: &mut Step<'_>,
        ticket: Ticket,
        caller: &Caller,
        request: SyncGroupRequest,
    ) -> Option<Response> {
        if caller.version >= PROTOCOL_REQUIRED_FROM
            && (request.protocol_type.is_none() || request.protocol_name.is_none())
        {
            return Some(refused(ErrorCode::InconsistentGroupProtocol));
        }
        if request.group_id.is_empty() {
            return Some(refused(ErrorCode::InvalidGroupId));
        }
        if self.refuses_classic_members(&request.group_id) {
            return Some(refused(ErrorCode::UnknownMemberId));
        }
        if matches!(self.groups.get(&request.group_id), Some(Group::Consumer(_))) {
            return self.sync_consumer_group(step, ticket, caller, request);
        }
        let Some((name, _)) = self.groups.get_key_value(&request.group_id) else {
            return Some(refused(ErrorCode::UnknownMemberId));
        };
        let name = name.clone();
        self.sync_classic_group(step, ticket, &name, &request)
    }

    fn sync_classic_group(
        &mut self,
        step: &mut Step<'_>,
        ticket: Ticket,
        name: &Str,
        request: &SyncGroupRequest,
    ) -> Option<Response> {
        let group = classic_group(&mut self.groups, name)?;
        let id = &request.member_id;
        if let Err(error) = group.check_sync(request) {
            return Some(refused(error));
        }
        if matches!(group.state, State::Empty | State::PreparingRebalance) {
            return Some(refused(ErrorCode::RebalanceInProgress));
        }
        group.unsynced.remove(id);
        let state = group.state;
        let is_leader = group.is_leader(id);
        if group.unsynced.is_empty() {
            self.timers.clear(&Timer::Sync { group: name.clone() });
        }
        if state == State::Stable {
            return Some(group.synced(id));
        }
        if let Some(abandoned) = group.member_mut(id)?.sync.replace(ticket) {
            // The client asks again, and so no longer waits for this one.
            step.respond(abandoned, refused(ErrorCode::RebalanceInProgress));
        }
        if is_leader {
            self.assign(step, name, &request.assignments);
        }
        None
    }

    /// Stores what the leader has decided, and tells those who wait for it.
    fn assign(&mut self, step: &mut Step<'_>, name: &Str, assignments: &[SyncGroupAssignment]) {
        let Some(group) = classic_group(&mut self.groups, name) else { return };
        let assignments: BTreeMap<&Str, &Bytes> =
            assignments.iter().map(|one| (&one.member_id, &one.assignment)).collect_tree();
        let mut value = group.to_value(step.now.time);
        let mut bytes = 0;
        for member in &mut value.members {
            // Who is not named gets nothing.
            let assignment = assignments.get(&member.member).copied();
            member.assignment = assignment.cloned().unwrap_or_default();
            bytes += member.assignment.len();
        }
        if bytes > GROUP_ASSIGNMENTS_BYTES_MAX
            || self.members_bytes + bytes > GROUP_SHARD_MEMBERS_BYTES_MAX
        {
            return self.refuse_assignment(step, name);
        }
        self.write(step, &Record::ClassicGroup { group: name.clone(), value: Some(value) });

        let Some(group) = classic_group(&mut self.groups, name) else { return };
        let waiting = group.take_syncs();
        for (id, ticket) in &waiting {
            step.respond(*ticket, group.synced(id));
        }
        // They could not send heartbeats while they waited.
        for (id, _) in &waiting {
            self.refresh_classic_session(step, name, id);
        }
    }

    /// An assignment that is too large is as good as none: all are to join again.
    fn refuse_assignment(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.groups, name) else { return };
        let waiting = group.take_syncs();
        self.refuse_syncs(step, name, waiting, ErrorCode::UnknownServerError);
        self.prepare_rebalance(step, name);
        self.count_members(name);
    }
}
