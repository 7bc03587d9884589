//! Routes JoinGroup, SyncGroup, Heartbeat, LeaveGroup and DeleteGroups to the handler for the
//! group's type.
//!
//! A member of the classic protocol may be in a classic group or in a consumer group, and a group
//! of any kind can be deleted. "Consumer group" means one of the KIP-848 protocol.
//!
//! A `Step` is one call of the coordinator. It collects the resulting log records and responses. A
//! `Ticket` identifies a request, so that it can be answered in a later step.

use super::Groups;
use super::api::{Caller, Response};
use super::classic::{join_error_response, sync_error_response};
use super::record::Record;
use super::step::Step;
use super::table::Group;
use crate::machine::Ticket;
use purlin_base::protocol::messages::delete_groups::DeletedGroup;
use purlin_base::protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use purlin_base::protocol::messages::join_group::JoinGroupRequest;
use purlin_base::protocol::messages::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, LeavingMember,
};
use purlin_base::protocol::messages::sync_group::SyncGroupRequest;
use purlin_base::protocol::{ErrorCode, Str};

/// From this version on, SyncGroup must name the member's protocol (KIP-559).
const SYNC_PROTOCOL_REQUIRED_VERSION_MIN: i16 = 5;

/// From this version on several members can leave at once, each with its own error.
const BATCHED_LEAVE_VERSION_MIN: i16 = 3;

impl Groups {
    /// Handles JoinGroup. Returns `None` if the response must wait for other members.
    pub(super) fn join_group(
        &mut self,
        step: &mut Step<'_>,
        ticket: Ticket,
        caller: &Caller,
        mut request: JoinGroupRequest,
    ) -> Option<Response> {
        if request.group_id.is_empty() {
            return Some(join_error_response(&request.member_id, ErrorCode::InvalidGroupId));
        }
        let timeouts = self.config.session_timeout_ms_min..=self.config.session_timeout_ms_max;
        if !timeouts.contains(&request.session_timeout_ms) {
            return Some(join_error_response(&request.member_id, ErrorCode::InvalidSessionTimeout));
        }
        // JoinGroup version 0 has no rebalance timeout.
        if caller.version == 0 || request.rebalance_timeout_ms < 0 {
            request.rebalance_timeout_ms = request.session_timeout_ms;
        }
        if matches!(self.table.groups.get(&request.group_id), Some(Group::Streams(group)) if group.is_empty())
        {
            self.streams().delete_streams_group(step, &request.group_id);
        }
        if self.table.refuses_classic_members(&request.group_id) {
            return Some(join_error_response(&Str::EMPTY, ErrorCode::InconsistentGroupProtocol));
        }
        if matches!(self.table.groups.get(&request.group_id), Some(Group::Consumer(_))) {
            return self.consumer().join_consumer_group(step, ticket, caller, request);
        }
        self.classic().join_classic_group(step, ticket, caller, &request)
    }

    /// Handles LeaveGroup.
    pub(super) fn leave_group(
        &mut self,
        step: &mut Step<'_>,
        caller: &Caller,
        mut request: LeaveGroupRequest,
    ) -> Response {
        if request.group_id.is_empty() {
            let error_code = ErrorCode::InvalidGroupId;
            return Response::LeaveGroup(LeaveGroupResponse { error_code, ..Default::default() });
        }
        if caller.version < BATCHED_LEAVE_VERSION_MIN {
            let member_id = std::mem::take(&mut request.member_id);
            request.members = vec![LeavingMember { member_id, ..Default::default() }];
        }

        let members = match self.table.groups.get(&request.group_id) {
            Some(Group::Consumer(_)) => self.consumer().leave_consumer_group(step, request),
            _ => self.classic().leave_classic_group(step, &request),
        };
        Response::LeaveGroup(LeaveGroupResponse {
            // The old versions do not encode `members`, so they carry the one member's error here.
            error_code: match members.first() {
                Some(member) if caller.version < BATCHED_LEAVE_VERSION_MIN => member.error_code,
                _ => ErrorCode::None,
            },
            members,
            ..Default::default()
        })
    }

    /// Handles Heartbeat.
    pub(super) fn heartbeat(
        &mut self,
        step: &mut Step<'_>,
        caller: &Caller,
        request: &HeartbeatRequest,
    ) -> Response {
        let result = match self.table.groups.get(&request.group_id) {
            _ if request.group_id.is_empty() => Err(ErrorCode::InvalidGroupId),
            Some(Group::Consumer(_)) => {
                return self.consumer().heartbeat_consumer_group(step, caller, request);
            }
            Some(Group::Classic(group)) => group.check_heartbeat(request),
            Some(Group::Share(_) | Group::Streams(_)) | None => Err(ErrorCode::UnknownMemberId),
        };
        if matches!(result, Ok(()) | Err(ErrorCode::RebalanceInProgress)) {
            self.classic().refresh_classic_session(step, &request.group_id, &request.member_id);
        }
        let error_code = result.err().unwrap_or(ErrorCode::None);
        Response::Heartbeat(HeartbeatResponse { error_code, ..Default::default() })
    }

    /// Handles SyncGroup. Returns `None` if the response must wait for the leader.
    pub(super) fn sync_group(
        &mut self,
        step: &mut Step<'_>,
        ticket: Ticket,
        caller: &Caller,
        request: SyncGroupRequest,
    ) -> Option<Response> {
        if caller.version >= SYNC_PROTOCOL_REQUIRED_VERSION_MIN
            && (request.protocol_type.is_none() || request.protocol_name.is_none())
        {
            return Some(sync_error_response(ErrorCode::InconsistentGroupProtocol));
        }
        if request.group_id.is_empty() {
            return Some(sync_error_response(ErrorCode::InvalidGroupId));
        }
        if self.table.refuses_classic_members(&request.group_id) {
            return Some(sync_error_response(ErrorCode::UnknownMemberId));
        }
        if matches!(self.table.groups.get(&request.group_id), Some(Group::Consumer(_))) {
            return self.consumer().sync_consumer_group(step, ticket, caller, request);
        }
        let Some((name, _)) = self.table.groups.get_key_value(&request.group_id) else {
            return Some(sync_error_response(ErrorCode::UnknownMemberId));
        };
        let name = name.clone();
        self.classic().sync_classic_group(step, ticket, &name, &request)
    }

    /// Handles DeleteGroups for one group.
    pub(super) fn delete_group(&mut self, step: &mut Step<'_>, name: &Str) -> Response {
        let error_code = self.try_delete(step, name).err().unwrap_or(ErrorCode::None);
        let group_id = name.clone();
        Response::DeleteGroup(DeletedGroup::new(group_id, error_code))
    }

    fn try_delete(&mut self, step: &mut Step<'_>, name: &Str) -> Result<(), ErrorCode> {
        let is_empty = match self.table.groups.get(name) {
            // The group has become a share group since the caller checked its type. The client is
            // made to retry, because the deletion of a share group must also delete its share
            // state.
            Some(Group::Share(_)) => return Err(ErrorCode::CoordinatorLoadInProgress),
            Some(group) => group.is_empty_and_convertible(),
            None => return Err(ErrorCode::GroupIdNotFound),
        };
        if !is_empty {
            return Err(ErrorCode::NonEmptyGroup);
        }
        // One request writes a bounded number of tombstones. If offsets remain, the client gets a
        // retriable error, and its retry deletes more of them.
        if !self.table.delete_group_offsets(step, name) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        self.write_group_tombstones(step, name);
        Ok(())
    }

    /// Writes tombstones for the records of a group without members, except for its offsets.
    pub(super) fn write_group_tombstones(&mut self, step: &mut Step<'_>, group: &Str) {
        match self.table.groups.get(group) {
            Some(Group::Classic(_)) => {
                self.table.write(step, &Record::ClassicGroup { group: group.clone(), value: None });
            }
            Some(Group::Consumer(_)) => self.consumer().delete_consumer_group(step, group),
            Some(Group::Streams(_)) => self.streams().delete_streams_group(step, group),
            Some(Group::Share(_)) | None => {}
        }
    }
}
