//! SyncGroup: the leader sends the assignments, and each member fetches its own.
//!
//! A `Step` collects the records and responses that handling one event produces. A `Ticket`
//! identifies a request whose response is sent later.

use super::{ClassicGroup, ClassicGroups, State, classic_group};
use crate::group::api::Response;
use crate::group::record::Record;
use crate::group::step::Step;
use crate::group::timers::Timer;
use crate::limits::{GROUP_ASSIGNMENTS_BYTES_MAX, GROUP_SHARD_MEMBERS_BYTES_MAX};
use crate::machine::Ticket;
use bytes::Bytes;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::sync_group::{
    SyncGroupAssignment, SyncGroupRequest, SyncGroupResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use std::collections::BTreeMap;

pub(in crate::group) fn sync_error_response(error_code: ErrorCode) -> Response {
    Response::SyncGroup(SyncGroupResponse { error_code, ..Default::default() })
}

impl ClassicGroup {
    fn check_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        // During a rebalance the protocol is not checked, because a new one is about to be chosen.
        // The member's protocol may rightly differ from the group's: it may have joined while this
        // was a KIP-848 consumer group, where each member has its own protocol.
        if self.state == State::PreparingRebalance {
            return Ok(());
        }
        let differs = |requested: &Option<Str>, current: &Option<Str>| {
            requested.is_some() && current.is_some() && requested != current
        };
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol_name, &self.protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn sync_response(&self, id: &str) -> Response {
        Response::SyncGroup(SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment: self
                .members()
                .get(id)
                .map(|member| member.assignment.clone())
                .unwrap_or_default(),
            ..Default::default()
        })
    }
}

impl ClassicGroups<'_> {
    /// Handles a SyncGroup request. Returns `None` if the response is sent through `ticket`
    /// instead, once the leader's assignment has arrived.
    pub(in crate::group) fn sync_classic_group(
        &mut self,
        step: &mut Step<'_>,
        ticket: Ticket,
        name: &Str,
        request: &SyncGroupRequest,
    ) -> Option<Response> {
        let group = classic_group(&mut self.table.groups, name)?;
        let id = &request.member_id;
        if let Err(error) = group.check_sync(request) {
            return Some(sync_error_response(error));
        }
        if matches!(group.state, State::Empty | State::PreparingRebalance) {
            return Some(sync_error_response(ErrorCode::RebalanceInProgress));
        }
        group.pending_sync.remove(id);
        let state = group.state;
        let is_leader = group.is_leader(id);
        if group.pending_sync.is_empty() {
            self.timers.clear(&Timer::Sync { group: name.clone() });
        }
        if state == State::Stable {
            return Some(group.sync_response(id));
        }
        if let Some(abandoned) = group.member_mut(id)?.sync.replace(ticket) {
            // The client has retried, and no longer waits for the earlier response.
            step.respond(abandoned, sync_error_response(ErrorCode::RebalanceInProgress));
        }
        if is_leader {
            self.assign(step, name, &request.assignments);
        }
        None
    }

    /// Stores the leader's assignment, and responds to the waiting SyncGroup requests.
    fn assign(&mut self, step: &mut Step<'_>, name: &Str, assignments: &[SyncGroupAssignment]) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let assignments: BTreeMap<&Str, &Bytes> =
            assignments.iter().map(|entry| (&entry.member_id, &entry.assignment)).collect_tree();
        let mut value = group.to_value(step.now.time);
        let mut bytes = 0;
        for member in &mut value.members {
            // A member that the leader omits gets an empty assignment.
            let assignment = assignments.get(&member.member).copied();
            member.assignment = assignment.cloned().unwrap_or_default();
            bytes += member.assignment.len();
        }
        if bytes > GROUP_ASSIGNMENTS_BYTES_MAX
            || self.table.members_bytes + bytes > GROUP_SHARD_MEMBERS_BYTES_MAX
        {
            return self.refuse_assignment(step, name);
        }
        self.table.write(step, &Record::ClassicGroup { group: name.clone(), value: Some(value) });

        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let waiting = group.take_syncs();
        for (id, ticket) in &waiting {
            step.respond(*ticket, group.sync_response(id));
        }
        // The sessions restart, because the members could not send heartbeats while they waited.
        for (id, _) in &waiting {
            self.refresh_classic_session(step, name, id);
        }
    }

    /// Rejects an assignment that is too large, and begins another rebalance.
    fn refuse_assignment(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = classic_group(&mut self.table.groups, name) else { return };
        let waiting = group.take_syncs();
        self.refuse_syncs(step, name, waiting, ErrorCode::UnknownServerError);
        self.prepare_rebalance(step, name);
        self.table.recount_member_bytes(name);
    }
}
