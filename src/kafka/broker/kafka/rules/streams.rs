//! Rules of the APIs of streams groups. The heartbeat's handler checks the right to create topics.

use super::groups::denies;
use super::{AuthDecision, message, take_refused};
use crate::kafka::access::Access;
use crate::kafka::dispatch::Call;
use purlin_base::protocol::messages::streams_group_describe::{
    DescribedStreamsGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use purlin_base::protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Topology,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_security::access::{Operation, Resource};

pub(in crate::kafka) fn heartbeat(
    call: &Call,
    request: &mut StreamsGroupHeartbeatRequest,
) -> AuthDecision<StreamsGroupHeartbeatResponse> {
    let error_code = if denies(call, Operation::Read, &request.group_id) {
        ErrorCode::GroupAuthorizationFailed
    } else if request
        .topology
        .iter()
        .flat_map(Topology::topics)
        .all(|it| call.access.may(Operation::Describe, Resource::topic(it)))
    {
        return AuthDecision::Allow;
    } else {
        ErrorCode::TopicAuthorizationFailed
    };
    AuthDecision::Refuse(StreamsGroupHeartbeatResponse {
        error_code,
        error_message: message(error_code),
        status: Some(Vec::new()),
        ..Default::default()
    })
}

pub(in crate::kafka) fn describe(
    call: &Call,
    request: &mut StreamsGroupDescribeRequest,
) -> AuthDecision<StreamsGroupDescribeResponse> {
    let refuse = |group: &Str, error_code| DescribedStreamsGroup {
        group_id: group.clone(),
        error_code,
        error_message: message(error_code),
        ..Default::default()
    };
    let refused = take_refused(&mut request.group_ids, |it| {
        denies(call, Operation::Describe, it)
            .then(|| refuse(it, ErrorCode::GroupAuthorizationFailed))
    });
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut StreamsGroupDescribeResponse| {
        for group in &mut response.groups {
            if !sees_topics(&access, group) {
                *group = refuse(&group.group_id, ErrorCode::TopicAuthorizationFailed);
            }
            group.authorized_operations =
                access.operations(group.authorized_operations, Resource::group(&group.group_id));
        }
        response.groups.extend(refused);
    })
}

fn sees_topics(access: &Access, group: &DescribedStreamsGroup) -> bool {
    let topics = group.subtopologies().flat_map(|it| {
        it.inputs()
            .chain(&it.repartition_sink_topics)
            .chain(it.state_changelog_topics.iter().map(|it| &it.name))
    });
    // The graph names repartition topics without the application's id.
    let is_internal = |name: &str| {
        group
            .subtopologies()
            .flat_map(|it| &it.repartition_source_topics)
            .any(|it| it.name.ends_with(name))
    };
    let nodes = group.topology_description.iter().flat_map(|graph| {
        graph
            .subtopologies
            .iter()
            .flat_map(|it| &it.nodes)
            .chain(graph.global_stores.iter().map(|it| &it.source))
    });
    topics
        .chain(
            nodes
                .flat_map(|it| it.source_topics.iter().chain(&it.sink_topic))
                .filter(|it| !is_internal(it)),
        )
        .all(|it| access.sees_topic(it))
}
