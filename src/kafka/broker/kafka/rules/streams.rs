//! Authorisation rules of the APIs of streams groups (KIP-1071). The right to create internal
//! topics is checked by the heartbeat's handler instead.

use super::groups::denies;
use super::{AuthDecision, message, take_refused};
use crate::kafka::access::Access;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::streams_group_describe::{
    DescribedStreamsGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use purlin_base::protocol::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Topology,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_security::access::{Operation, Resource};

/// Allows a heartbeat if the caller may read the group, and may describe every topic of the
/// topology that it sends.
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
        .all(|topic| call.access.may(Operation::Describe, Resource::topic(topic)))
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

/// Refuses the groups that the caller may not describe. After the handler has run, it also replaces
/// with an error each group that uses a topic which the caller may not describe.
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
    let refused = take_refused(&mut request.group_ids, |group| {
        denies(call, Operation::Describe, group)
            .then(|| refuse(group, ErrorCode::GroupAuthorizationFailed))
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

/// Whether the caller may describe every topic that the group's topology uses.
fn sees_topics(access: &Access, group: &DescribedStreamsGroup) -> bool {
    let topics = group.subtopologies().flat_map(|subtopology| {
        subtopology
            .inputs()
            .chain(&subtopology.repartition_sink_topics)
            .chain(subtopology.state_changelog_topics.iter().map(|topic| &topic.name))
    });
    // The topology description names repartition topics without the application id as a prefix.
    // They are recognised by suffix and skipped, since `topics` has their full names.
    let is_internal = |name: &str| {
        group
            .subtopologies()
            .flat_map(|subtopology| &subtopology.repartition_source_topics)
            .any(|topic| topic.name.ends_with(name))
    };
    let nodes = group.topology_description.iter().flat_map(|graph| {
        graph
            .subtopologies
            .iter()
            .flat_map(|subtopology| &subtopology.nodes)
            .chain(graph.global_stores.iter().map(|store| &store.source))
    });
    topics
        .chain(
            nodes
                .flat_map(|node| node.source_topics.iter().chain(&node.sink_topic))
                .filter(|topic| !is_internal(topic)),
        )
        .all(|topic| access.may_list_topic(topic))
}
