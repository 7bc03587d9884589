//! The requests and responses of a shard, which coordinates the groups of one partition of
//! `__consumer_offsets`. Each request concerns one group: the broker splits requests that name
//! several, and merges the responses.

use crate::machine::Ticket;
use purlin_base::protocol::messages::consumer_group_describe::DescribedConsumerGroup;
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use purlin_base::protocol::messages::delete_groups::DeletedGroup;
use purlin_base::protocol::messages::describe_groups::DescribedGroup;
use purlin_base::protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use purlin_base::protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use purlin_base::protocol::messages::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use purlin_base::protocol::messages::list_groups::{ListGroupsRequest, ListedGroup};
use purlin_base::protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use purlin_base::protocol::messages::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
use purlin_base::protocol::messages::offset_fetch::{OffsetFetchGroup, OffsetFetchGroupResult};
use purlin_base::protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use purlin_base::protocol::{ErrorCode, Str};

/// The client that sent a request.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    /// The version of the request, on which some error codes of the response depend.
    pub version: i16,
    /// The client id.
    pub client_id: Str,
    /// The client's address, as Kafka prints it: `/10.0.0.1`.
    pub client_host: Str,
    /// Random text for the id of a member that has none yet (a UUID).
    pub fresh_id: Str,
}

/// A request to a shard, with its sender and the ticket for its response.
#[derive(Debug, Clone)]
pub struct Call {
    /// Identifies the call, and is returned with the response.
    pub ticket: Ticket,
    /// The client that sent the request.
    pub caller: Caller,
    /// The request.
    pub request: Request,
}

/// A request to a shard of groups.
#[derive(Debug, Clone)]
pub enum Request {
    /// A member of a classic group joins.
    JoinGroup(JoinGroupRequest),
    /// A member of a classic group fetches its assignment.
    SyncGroup(SyncGroupRequest),
    /// A member of a classic group is alive.
    Heartbeat(HeartbeatRequest),
    /// Members of a classic group leave.
    LeaveGroup(LeaveGroupRequest),
    /// A member of a consumer group joins, stays or leaves.
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    /// Commits offsets.
    OffsetCommit(OffsetCommitRequest),
    /// Fetches committed offsets.
    OffsetFetch(FetchOffsets),
    /// Deletes committed offsets.
    OffsetDelete(OffsetDeleteRequest),
    /// Describes a classic group.
    DescribeGroup(Str),
    /// Describes a consumer group.
    DescribeConsumerGroup(Str),
    /// Lists the shard's groups.
    ListGroups(ListGroupsRequest),
    /// Deletes a group.
    DeleteGroup(Str),
}

impl Request {
    /// Whether the request only reads, so that it can be served while the shard cannot write.
    #[must_use]
    pub fn is_read(&self) -> bool {
        matches!(
            self,
            Self::OffsetFetch(_)
                | Self::DescribeGroup(_)
                | Self::DescribeConsumerGroup(_)
                | Self::ListGroups(_)
        )
    }
}

/// One group's part of an OffsetFetch request.
#[derive(Debug, Clone)]
pub struct FetchOffsets {
    /// The requested offsets. Topics are identified by name up to version 9, and by id from version
    /// 10.
    pub group: OffsetFetchGroup,
    /// Whether offsets that an open transaction may still change are to be refused.
    pub require_stable: bool,
}

/// The responses, in the order of [`Request`].
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    /// To [`Request::JoinGroup`].
    JoinGroup(JoinGroupResponse),
    /// To [`Request::SyncGroup`].
    SyncGroup(SyncGroupResponse),
    /// To [`Request::Heartbeat`].
    Heartbeat(HeartbeatResponse),
    /// To [`Request::LeaveGroup`].
    LeaveGroup(LeaveGroupResponse),
    /// To [`Request::ConsumerGroupHeartbeat`].
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    /// To [`Request::OffsetCommit`].
    OffsetCommit(OffsetCommitResponse),
    /// To [`Request::OffsetFetch`].
    OffsetFetch(OffsetFetchGroupResult),
    /// To [`Request::OffsetDelete`].
    OffsetDelete(OffsetDeleteResponse),
    /// To [`Request::DescribeGroup`].
    DescribeGroup(DescribedGroup),
    /// To [`Request::DescribeConsumerGroup`].
    DescribeConsumerGroup(DescribedConsumerGroup),
    /// To [`Request::ListGroups`].
    ListGroups(Vec<ListedGroup>),
    /// To [`Request::DeleteGroup`].
    DeleteGroup(DeletedGroup),
}

/// The error code for a group whose name is empty or unknown.
pub(super) fn unknown_group_error(group: &Str) -> ErrorCode {
    if group.is_empty() { ErrorCode::InvalidGroupId } else { ErrorCode::GroupIdNotFound }
}
