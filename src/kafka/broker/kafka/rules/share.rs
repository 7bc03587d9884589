//! Authorisation rules of the APIs that a share group's coordinator serves, and what the audit log
//! says about their requests. A rule runs before its API's handler, and may filter the response.
//!
//! Most rules remove the denied items from the request with `take_refused`, which returns their
//! error rows. They add those rows to the handler's response with `AuthDecision::then`. `denies`
//! checks a right on a group.

use super::groups::denies;
use super::{AuthDecision, message, take_refused};
use crate::kafka::access::Access;
use crate::kafka::audit::Audited;
use crate::kafka::call::Call;
use purlin_base::limits::access::CHANGES_PER_REQUEST_MAX;
use purlin_base::protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterSharePartition,
    AlteredSharePartition, AlteredShareTopic,
};
use purlin_base::protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeletedShareTopic,
};
use purlin_base::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, DescribeShareOffsetsTopic,
    DescribedShareOffsets, DescribedSharePartition, DescribedShareTopic,
};
use purlin_base::protocol::messages::share_group_describe::{
    DescribedShareGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use purlin_base::protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionIndex};
use purlin_security::access::{Operation, Resource};

const GROUP_DENIED: ErrorCode = ErrorCode::GroupAuthorizationFailed;
const TOPIC_DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

fn denies_topic(call: &Call, operation: Operation, topic: &str) -> bool {
    !call.access.may(operation, Resource::topic(topic))
}

/// Needs Read on the group, and Describe on each subscribed topic. The response's assignment is
/// filtered too, because an ACL may have been revoked since the subscription.
pub(in crate::kafka) fn heartbeat(
    call: &Call,
    request: &mut ShareGroupHeartbeatRequest,
) -> AuthDecision<ShareGroupHeartbeatResponse> {
    let refuse = |error_code| {
        AuthDecision::Refuse(ShareGroupHeartbeatResponse { error_code, ..Default::default() })
    };
    if denies(call, Operation::Read, &request.group_id) {
        return refuse(GROUP_DENIED);
    }
    let mut topics = request.subscribed_topic_names.iter().flatten();
    if topics.any(|topic| denies_topic(call, Operation::Describe, topic)) {
        return refuse(TOPIC_DENIED);
    }
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut ShareGroupHeartbeatResponse| {
        if let Some(assignment) = &mut response.assignment {
            assignment.topic_partitions.retain(|assigned| {
                let name = access.topic_name(assigned.topic_id);
                name.is_some_and(|name| access.may_list_topic(name.as_str()))
            });
        }
    })
}

pub(in crate::kafka) fn describe(
    call: &Call,
    request: &mut ShareGroupDescribeRequest,
) -> AuthDecision<ShareGroupDescribeResponse> {
    let refused = take_refused(&mut request.group_ids, |group| {
        denies(call, Operation::Describe, group).then(|| DescribedShareGroup {
            group_id: group.clone(),
            error_code: GROUP_DENIED,
            ..Default::default()
        })
    });
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut ShareGroupDescribeResponse| {
        response.groups.iter_mut().for_each(|group| hide_forbidden_topics(&access, group));
        response.groups.extend(refused);
    })
}

/// Replaces the description with an error if the group is assigned a topic that the caller may not
/// describe. Otherwise it removes such topics from the members' subscriptions.
fn hide_forbidden_topics(access: &Access, group: &mut DescribedShareGroup) {
    let sees_all = (group.members.iter())
        .flat_map(|member| &member.assignment.topic_partitions)
        .all(|topic| access.may_list_topic(&topic.topic_name));
    if !sees_all {
        let why = "the group reads topics that this principal may not describe";
        *group = DescribedShareGroup {
            group_id: group.group_id.clone(),
            error_code: TOPIC_DENIED,
            error_message: Some(why.into()),
            ..Default::default()
        };
    }
    for member in &mut group.members {
        member.subscribed_topic_names.retain(|topic| access.may_list_topic(topic));
    }
    group.authorized_operations =
        access.operations(group.authorized_operations, Resource::group(&group.group_id));
}

/// A denied topic gets an error if the request names it, and is left out otherwise.
pub(in crate::kafka) fn describe_offsets(
    call: &Call,
    request: &mut DescribeShareGroupOffsetsRequest,
) -> AuthDecision<DescribeShareGroupOffsetsResponse> {
    let refused = take_refused(&mut request.groups, |group| {
        denies(call, Operation::Describe, &group.group_id).then(|| DescribedShareOffsets {
            group_id: group.group_id.clone(),
            error_code: GROUP_DENIED,
            error_message: message(GROUP_DENIED),
            ..Default::default()
        })
    });
    let partition = |index: &PartitionIndex| DescribedSharePartition {
        partition_index: *index,
        start_offset: Offset::NONE,
        error_code: TOPIC_DENIED,
        error_message: message(TOPIC_DENIED),
        ..Default::default()
    };
    let refuse = |topic: &DescribeShareOffsetsTopic| {
        denies_topic(call, Operation::Describe, &topic.topic_name).then(|| DescribedShareTopic {
            topic_name: topic.topic_name.clone(),
            partitions: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        })
    };
    let denied: Vec<Option<Vec<DescribedShareTopic>>> = (request.groups.iter_mut())
        .map(|group| group.topics.as_mut().map(|topics| take_refused(topics, refuse)))
        .collect();
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut DescribeShareGroupOffsetsResponse| {
        for (group, denied) in response.groups.iter_mut().zip(denied) {
            group.topics.retain(|topic| access.may_list_topic(&topic.topic_name));
            group.topics.extend(denied.into_iter().flatten());
        }
        response.groups.extend(refused);
    })
}

pub(in crate::kafka) fn alter_offsets(
    call: &Call,
    request: &mut AlterShareGroupOffsetsRequest,
) -> AuthDecision<AlterShareGroupOffsetsResponse> {
    if denies(call, Operation::Read, &request.group_id) {
        return AuthDecision::Refuse(AlterShareGroupOffsetsResponse {
            error_code: GROUP_DENIED,
            error_message: message(GROUP_DENIED),
            ..Default::default()
        });
    }
    let partition = |requested: &AlterSharePartition| AlteredSharePartition {
        partition_index: requested.partition_index,
        error_code: TOPIC_DENIED,
        error_message: message(TOPIC_DENIED),
        ..Default::default()
    };
    let refused = take_refused(&mut request.topics, |topic| {
        denies_topic(call, Operation::Read, &topic.topic_name).then(|| AlteredShareTopic {
            topic_name: topic.topic_name.clone(),
            partitions: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        })
    });
    AuthDecision::then(|response: &mut AlterShareGroupOffsetsResponse| {
        response.responses.extend(refused);
    })
}

pub(in crate::kafka) fn delete_offsets(
    call: &Call,
    request: &mut DeleteShareGroupOffsetsRequest,
) -> AuthDecision<DeleteShareGroupOffsetsResponse> {
    if denies(call, Operation::Delete, &request.group_id) {
        return AuthDecision::Refuse(DeleteShareGroupOffsetsResponse {
            error_code: GROUP_DENIED,
            error_message: message(GROUP_DENIED),
            ..Default::default()
        });
    }
    let refused = take_refused(&mut request.topics, |topic| {
        denies_topic(call, Operation::Read, &topic.topic_name).then(|| DeletedShareTopic {
            topic_name: topic.topic_name.clone(),
            error_code: TOPIC_DENIED,
            error_message: message(TOPIC_DENIED),
            ..Default::default()
        })
    });
    AuthDecision::then(|response: &mut DeleteShareGroupOffsetsResponse| {
        response.responses.extend(refused);
    })
}

impl Audited for AlterShareGroupOffsetsRequest {
    fn subjects(&self) -> Vec<String> {
        audit_subjects(&self.group_id, self.topics.iter().map(|topic| &topic.topic_name))
    }
}

impl Audited for DeleteShareGroupOffsetsRequest {
    fn subjects(&self) -> Vec<String> {
        audit_subjects(&self.group_id, self.topics.iter().map(|topic| &topic.topic_name))
    }
}

/// Describes a request for the audit log: one text per topic, up to `CHANGES_PER_REQUEST_MAX`.
fn audit_subjects<'a>(group: &str, mut topics: impl Iterator<Item = &'a Str>) -> Vec<String> {
    let first = topics.by_ref().take(CHANGES_PER_REQUEST_MAX);
    let mut listed: Vec<String> =
        first.map(|topic| format!("group {group}: topic {topic}")).collect();
    listed.extend(topics.next().map(|_| "further items".to_owned()));
    listed
}
