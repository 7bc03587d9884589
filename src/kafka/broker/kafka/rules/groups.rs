//! Authorisation rules of the APIs that find, describe and delete groups, and of the consumer
//! protocol (KIP-848). A rule runs before its API's handler, and may filter the response.

use super::{AuthDecision, message, take_refused};
use crate::kafka::access::Access;
use crate::kafka::call::Call;
use crate::kafka::handlers::find_coordinator::{BATCHED_SINCE, NO_PORT, TRANSACTION};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedConsumerGroup,
};
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use purlin_base::protocol::messages::delete_groups::{
    DeleteGroupsRequest, DeleteGroupsResponse, DeletedGroup,
};
use purlin_base::protocol::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
};
use purlin_base::protocol::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use purlin_base::protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use purlin_base::types::NodeId;
use purlin_security::access::{Operation, Resource};

const GROUP_DENIED: ErrorCode = ErrorCode::GroupAuthorizationFailed;

pub(super) fn denies(call: &Call, operation: Operation, group: &str) -> bool {
    !call.access.may(operation, Resource::group(group))
}

pub(in crate::kafka) fn find_coordinator(
    call: &Call,
    request: &mut FindCoordinatorRequest,
) -> AuthDecision<FindCoordinatorResponse> {
    let is_transaction = request.key_type == TRANSACTION;
    let error_code =
        if is_transaction { ErrorCode::TransactionalIdAuthorizationFailed } else { GROUP_DENIED };
    let is_denied = |key: &str| {
        let resource = if is_transaction { Resource::transactional_id } else { Resource::group };
        !call.access.may(Operation::Describe, resource(key))
    };
    let error_message = message(error_code);
    let node_id = NodeId::NONE;
    let port = NO_PORT;
    if call.version < BATCHED_SINCE {
        let refusal = FindCoordinatorResponse {
            error_code,
            error_message,
            node_id,
            port,
            ..Default::default()
        };
        return if is_denied(&request.key) {
            AuthDecision::Refuse(refusal)
        } else {
            AuthDecision::Allow
        };
    }
    let refusal = Coordinator { error_code, error_message, node_id, port, ..Default::default() };
    let coordinators = take_refused(&mut request.coordinator_keys, |key| {
        is_denied(key).then(|| Coordinator { key: key.clone(), ..refusal.clone() })
    });
    if request.coordinator_keys.is_empty() {
        // Skip the handler, because it would create the coordinator's topic.
        return AuthDecision::Refuse(FindCoordinatorResponse {
            coordinators,
            ..Default::default()
        });
    }
    AuthDecision::then(|response: &mut FindCoordinatorResponse| {
        response.coordinators.extend(coordinators);
    })
}

/// Needs Read on the group, and Describe on each topic that is subscribed by name. The assignment
/// in the response is cut to the topics that this member may describe. It could have others,
/// because members can have different principals, and the coordinator resolves a regular expression
/// with the rights of just one member.
pub(in crate::kafka) fn consumer_group_heartbeat(
    call: &Call,
    request: &mut ConsumerGroupHeartbeatRequest,
) -> AuthDecision<ConsumerGroupHeartbeatResponse> {
    let refuse = |error_code| {
        AuthDecision::Refuse(ConsumerGroupHeartbeatResponse { error_code, ..Default::default() })
    };
    if denies(call, Operation::Read, &request.group_id) {
        return refuse(GROUP_DENIED);
    }
    let mut topics = request.subscribed_topic_names.iter().flatten();
    if !topics.all(|topic| call.access.may(Operation::Describe, Resource::topic(topic))) {
        return refuse(ErrorCode::TopicAuthorizationFailed);
    }
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut ConsumerGroupHeartbeatResponse| {
        if let Some(assignment) = &mut response.assignment {
            assignment.topic_partitions.retain(|assigned| {
                let name = access.topic_name(assigned.topic_id);
                name.is_some_and(|name| access.may_list_topic(name.as_str()))
            });
        }
    })
}

pub(in crate::kafka) fn consumer_group_describe(
    call: &Call,
    request: &mut ConsumerGroupDescribeRequest,
) -> AuthDecision<ConsumerGroupDescribeResponse> {
    let refused = take_refused(&mut request.group_ids, |group| {
        denies(call, Operation::Describe, group).then(|| DescribedConsumerGroup {
            group_id: group.clone(),
            error_code: GROUP_DENIED,
            ..Default::default()
        })
    });
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut ConsumerGroupDescribeResponse| {
        response.groups.iter_mut().for_each(|group| hide_unauthorised_topics(&access, group));
        response.groups.extend(refused);
    })
}

/// Replaces the description with an error if the group is assigned a topic that the caller may not
/// describe. Otherwise it removes such topics from the members' subscriptions.
fn hide_unauthorised_topics(access: &Access, group: &mut DescribedConsumerGroup) {
    let sees_all = (group.members.iter())
        .flat_map(|member| [&member.assignment, &member.target_assignment])
        .flat_map(|assignment| &assignment.topic_partitions)
        .all(|topic| access.may_list_topic(&topic.topic_name));
    if !sees_all {
        *group = DescribedConsumerGroup {
            group_id: group.group_id.clone(),
            error_code: ErrorCode::TopicAuthorizationFailed,
            error_message: Some(
                "the group reads topics that this principal may not describe".into(),
            ),
            ..Default::default()
        };
    }
    for member in &mut group.members {
        member.subscribed_topic_names.retain(|topic| access.may_list_topic(topic));
    }
    group.authorized_operations =
        access.operations(group.authorized_operations, Resource::group(&group.group_id));
}

pub(in crate::kafka) fn describe_groups(
    call: &Call,
    request: &mut DescribeGroupsRequest,
) -> AuthDecision<DescribeGroupsResponse> {
    let refused = take_refused(&mut request.groups, |group| {
        denies(call, Operation::Describe, group).then(|| DescribedGroup {
            group_id: group.clone(),
            error_code: GROUP_DENIED,
            ..Default::default()
        })
    });
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut DescribeGroupsResponse| {
        for group in &mut response.groups {
            group.authorized_operations =
                access.operations(group.authorized_operations, Resource::group(&group.group_id));
        }
        response.groups.extend(refused);
    })
}

/// A caller with Describe on the cluster sees every group. Others see those that they may describe.
pub(in crate::kafka) fn list_groups(
    call: &Call,
    _: &mut ListGroupsRequest,
) -> AuthDecision<ListGroupsResponse> {
    let access = call.access.clone();
    if access.allows(Operation::Describe, Resource::CLUSTER) {
        return AuthDecision::Allow;
    }
    AuthDecision::then(move |response: &mut ListGroupsResponse| {
        response
            .groups
            .retain(|group| access.allows(Operation::Describe, Resource::group(&group.group_id)));
    })
}

pub(in crate::kafka) fn delete_groups(
    call: &Call,
    request: &mut DeleteGroupsRequest,
) -> AuthDecision<DeleteGroupsResponse> {
    let refused = take_refused(&mut request.groups_names, |group| {
        denies(call, Operation::Delete, group)
            .then(|| DeletedGroup::new(group.clone(), GROUP_DENIED))
    });
    AuthDecision::then(|response: &mut DeleteGroupsResponse| response.results.extend(refused))
}
