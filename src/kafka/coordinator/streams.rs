//! Passes the requests of streams groups (KIP-1071) to the group coordinator on this node.

pub use super::group::streams::QUICK_HEARTBEAT_MS;

use super::error::Refusal;
use super::group::streams::{Heartbeat, StreamsRequest, StreamsResponse};
use super::groups::{GroupRequest, GroupResponse};
use super::{Caller, Coordinators, Error};
use purlin_base::protocol::messages::streams_group_describe::DescribedStreamsGroup;
use purlin_base::protocol::messages::streams_group_heartbeat::{
    InternalTopic, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use purlin_base::protocol::messages::streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdateRequest;
use purlin_base::protocol::{ErrorCode, Message as _, Str, Writer};
use purlin_metadata::limits::GROUP_NAME_BYTES_MAX;
use purlin_metadata::state::configs::streams::StreamsSettings;

async fn send_request(
    Coordinators { groups, .. }: &Coordinators,
    group: &Str,
    request: StreamsRequest,
) -> Result<StreamsResponse, Refusal> {
    if group.is_empty() || group.len() > GROUP_NAME_BYTES_MAX {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let shard = groups.shard_of(group).await.map_err(Error::code)?;
    match shard.call(GroupRequest::Streams(group.clone(), request)).await.map_err(Error::code)? {
        GroupResponse::Streams(response) => response,
        _ => Err(ErrorCode::NotCoordinator.into()),
    }
}

/// Handles a heartbeat. Returns its response, and the internal topics that the caller should
/// create.
pub async fn heartbeat(
    coordinators: &Coordinators,
    caller: Caller,
    request: StreamsGroupHeartbeatRequest,
    settings: StreamsSettings,
) -> Result<(StreamsGroupHeartbeatResponse, Vec<InternalTopic>), Refusal> {
    let group = request.group_id.clone();
    let request = StreamsRequest::Heartbeat(Box::new(Heartbeat::new(caller, request, settings)?));
    match send_request(coordinators, &group, request).await? {
        StreamsResponse::Heartbeat(response, missing) => Ok((response, missing)),
        _ => Err(ErrorCode::NotCoordinator.into()),
    }
}

/// Describes a group. `with_graph` also asks for the description of the application's processors,
/// which `set_graph` stored.
pub async fn describe(
    coordinators: &Coordinators,
    group: &Str,
    with_graph: bool,
) -> Result<DescribedStreamsGroup, Refusal> {
    match send_request(coordinators, group, StreamsRequest::Describe { with_graph }).await? {
        StreamsResponse::Described(described) => Ok(described),
        _ => Err(ErrorCode::NotCoordinator.into()),
    }
}

/// Stores a member's description of the application's processors (the graph), for tools to show.
pub async fn set_graph(
    coordinators: &Coordinators,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
) -> Result<(), Refusal> {
    let mut writer = Writer::new();
    request.topology_description.encode(&mut writer, 0);
    let update = StreamsRequest::SetGraph {
        member: request.member_id,
        topology_epoch: request.topology_epoch,
        graph: writer.into_bytes(),
    };
    send_request(coordinators, &request.group_id, update).await.map(drop)
}
