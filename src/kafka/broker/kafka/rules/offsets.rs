//! Authorisation rules of the APIs for committed offsets, which need rights on both the group and
//! the topics. A rule runs before its API's handler, and may filter the response.

use super::groups::denies;
use super::{AuthDecision, take_refused};
use crate::kafka::access::Access;
use crate::kafka::call::Call;
use crate::kafka::handlers::offset_commit;
use crate::kafka::handlers::offset_fetch::{BATCHED_SINCE, GROUP_ERROR_SINCE};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use purlin_base::protocol::messages::offset_delete::{
    OffsetDeletePartitionResult, OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteTopicResult,
};
use purlin_base::protocol::messages::offset_fetch::{
    OffsetFetchGroup, OffsetFetchGroupResult, OffsetFetchGroupTopicResult,
    OffsetFetchPartitionResult, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
    OffsetFetchTopicResult,
};
use purlin_base::types::{Offset, PartitionIndex, TopicId};
use purlin_security::access::{Operation, Resource};

const GROUP_DENIED: ErrorCode = ErrorCode::GroupAuthorizationFailed;

pub(in crate::kafka) fn commit(
    call: &Call,
    request: &mut OffsetCommitRequest,
) -> AuthDecision<OffsetCommitResponse> {
    if denies(call, Operation::Read, &request.group_id) {
        return AuthDecision::Refuse(offset_commit::refused(&request.topics, GROUP_DENIED));
    }
    let refused = take_refused(&mut request.topics, |topic| {
        let code = call.access.check_topic(Operation::Read, &topic.name, topic.topic_id).err()?;
        offset_commit::refused(std::slice::from_ref(topic), code).topics.pop()
    });
    AuthDecision::then(|response: &mut OffsetCommitResponse| response.topics.extend(refused))
}

pub(in crate::kafka) fn delete(
    call: &Call,
    request: &mut OffsetDeleteRequest,
) -> AuthDecision<OffsetDeleteResponse> {
    if denies(call, Operation::Delete, &request.group_id) {
        let refusal = OffsetDeleteResponse { error_code: GROUP_DENIED, ..Default::default() };
        return AuthDecision::Refuse(refusal);
    }
    let refused = take_refused(&mut request.topics, |topic| {
        let rows = topic.partitions.iter().map(|requested| OffsetDeletePartitionResult {
            partition_index: requested.partition_index,
            error_code: ErrorCode::TopicAuthorizationFailed,
            ..Default::default()
        });
        let is_denied = !call.access.may(Operation::Read, Resource::topic(&topic.name));
        is_denied.then(|| OffsetDeleteTopicResult {
            name: topic.name.clone(),
            partitions: rows.collect(),
            ..Default::default()
        })
    });
    AuthDecision::then(|response: &mut OffsetDeleteResponse| response.topics.extend(refused))
}

/// The rule for OffsetFetch. If all of a group's offsets are requested, the response omits the
/// topics that the caller may not describe.
pub(in crate::kafka) fn fetch(
    call: &Call,
    request: &mut OffsetFetchRequest,
) -> AuthDecision<OffsetFetchResponse> {
    if call.version < BATCHED_SINCE {
        return fetch_one_group(call, request);
    }
    let refused_groups = take_refused(&mut request.groups, |group| {
        denies(call, Operation::Describe, &group.group_id).then(|| OffsetFetchGroupResult {
            group_id: group.group_id.clone(),
            error_code: GROUP_DENIED,
            ..Default::default()
        })
    });
    let refused_topics: Vec<_> =
        request.groups.iter_mut().map(|group| take_denied_topics(call, group)).collect();
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut OffsetFetchResponse| {
        // The groups can be paired by position, because the handler responds in request order.
        for (group, refused) in response.groups.iter_mut().zip(refused_topics) {
            match refused {
                Some(refused) if group.error_code.is_ok() => group.topics.extend(refused),
                _ => group.topics.retain(|topic| is_visible(&access, topic)),
            }
        }
        response.groups.extend(refused_groups);
    })
}

fn is_visible(access: &Access, topic: &OffsetFetchGroupTopicResult) -> bool {
    match topic.topic_id {
        id if id.is_zero() => access.may_list_topic(&topic.name),
        id => access.topic_name(id).is_some_and(|name| access.may_list_topic(name.as_str())),
    }
}

/// Removes the denied topics from the group's request, and returns an error entry for each. It
/// returns `None` if all topics are requested.
fn take_denied_topics(
    call: &Call,
    group: &mut OffsetFetchGroup,
) -> Option<Vec<OffsetFetchGroupTopicResult>> {
    Some(take_refused(group.topics.as_mut()?, |topic| {
        let code =
            call.access.check_topic(Operation::Describe, &topic.name, topic.topic_id).err()?;
        Some(OffsetFetchGroupTopicResult {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partition_errors(&topic.partition_indexes, code),
            ..Default::default()
        })
    }))
}

/// The rule for the OffsetFetch versions that name a single group.
fn fetch_one_group(
    call: &Call,
    request: &mut OffsetFetchRequest,
) -> AuthDecision<OffsetFetchResponse> {
    let row = |topic: &OffsetFetchTopic, code| OffsetFetchTopicResult {
        name: topic.name.clone(),
        partitions: partition_errors(&topic.partition_indexes, code),
        ..Default::default()
    };
    if denies(call, Operation::Describe, &request.group_id) {
        let requested =
            request.topics.iter().flatten().filter(|_| call.version < GROUP_ERROR_SINCE);
        let topics = requested.map(|topic| row(topic, GROUP_DENIED)).collect();
        let error_code = GROUP_DENIED;
        return AuthDecision::Refuse(OffsetFetchResponse {
            topics,
            error_code,
            ..Default::default()
        });
    }
    let refused = request.topics.as_mut().map(|topics| {
        take_refused(topics, |topic| {
            let checked = call.access.check_topic(Operation::Describe, &topic.name, TopicId::ZERO);
            checked.err().map(|code| row(topic, code))
        })
    });
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut OffsetFetchResponse| match refused {
        Some(refused) => response.topics.extend(refused),
        None => response.topics.retain(|topic| access.may_list_topic(&topic.name)),
    })
}

/// Builds a result with the error for each partition.
fn partition_errors(
    indexes: &[PartitionIndex],
    error_code: ErrorCode,
) -> Vec<OffsetFetchPartitionResult> {
    let row = |index: &PartitionIndex| OffsetFetchPartitionResult {
        partition_index: *index,
        committed_offset: Offset::NONE,
        metadata: Some(Default::default()),
        error_code,
        ..Default::default()
    };
    indexes.iter().map(row).collect()
}
