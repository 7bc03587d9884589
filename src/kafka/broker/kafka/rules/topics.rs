//! Authorisation rules of the APIs that name topics. A rule runs before its API's handler, removes
//! the denied topics from the request, and adds their errors to the response.
//!
//! `take_refused` does the removal, and `AuthDecision::then` amends the response once the handler
//! has run. `Access::may` writes a denial to the audit log, and `Access::allows` does not.

use super::{AuthDecision, message, take_refused};
use crate::kafka::call::Call;
use crate::kafka::handlers::delete_topics::selector;
use purlin_base::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use purlin_base::protocol::messages::create_topics::{
    CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use purlin_base::protocol::messages::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopicResult,
};
use purlin_base::protocol::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use purlin_base::protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, TopicResponse,
};
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use purlin_base::protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, TopicId, TopicName};
use purlin_security::access::{Operation, Resource};

const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

fn denies_and_audits(call: &Call, operation: Operation, topic: &str) -> bool {
    !call.access.may(operation, Resource::topic(topic))
}

pub(in crate::kafka) fn list_offsets(
    call: &Call,
    request: &mut ListOffsetsRequest,
) -> AuthDecision<ListOffsetsResponse> {
    let refused = take_refused(&mut request.topics, |topic| {
        let rows = topic.partitions.iter().map(|requested| ListOffsetsPartitionResponse {
            partition_index: requested.partition_index,
            error_code: DENIED,
            ..Default::default()
        });
        denies_and_audits(call, Operation::Describe, &topic.name).then(|| {
            ListOffsetsTopicResponse {
                name: topic.name.clone(),
                partitions: rows.collect(),
                ..Default::default()
            }
        })
    });
    AuthDecision::then(|response: &mut ListOffsetsResponse| response.topics.extend(refused))
}

pub(in crate::kafka) fn offset_for_leader_epoch(
    call: &Call,
    request: &mut OffsetForLeaderEpochRequest,
) -> AuthDecision<OffsetForLeaderEpochResponse> {
    if call.access.allows(Operation::ClusterAction, Resource::CLUSTER) {
        return AuthDecision::Allow;
    }
    let refused = take_refused(&mut request.topics, |topic| {
        let rows = topic.partitions.iter().map(|requested| EpochEndOffset {
            partition: requested.partition,
            error_code: DENIED,
            ..Default::default()
        });
        denies_and_audits(call, Operation::Describe, &topic.topic).then(|| {
            OffsetForLeaderTopicResult {
                topic: topic.topic.clone(),
                partitions: rows.collect(),
                ..Default::default()
            }
        })
    });
    AuthDecision::then(|response: &mut OffsetForLeaderEpochResponse| {
        response.topics.extend(refused)
    })
}

pub(in crate::kafka) fn describe_producers(
    call: &Call,
    request: &mut DescribeProducersRequest,
) -> AuthDecision<DescribeProducersResponse> {
    let refused = take_refused(&mut request.topics, |topic| {
        let rows = topic.partition_indexes.iter().map(|index| PartitionResponse {
            partition_index: *index,
            error_code: DENIED,
            error_message: message(DENIED),
            ..Default::default()
        });
        // An illegal name is left for the handler, which rejects it as invalid whatever the user's
        // rights, as Kafka does.
        TopicName::new(&topic.name).ok()?;
        denies_and_audits(call, Operation::Read, &topic.name).then(|| TopicResponse {
            name: topic.name.clone(),
            partitions: rows.collect(),
            ..Default::default()
        })
    });
    AuthDecision::then(|response: &mut DescribeProducersResponse| response.topics.extend(refused))
}

pub(in crate::kafka) fn create_topics(
    call: &Call,
    request: &mut CreateTopicsRequest,
) -> AuthDecision<CreateTopicsResponse> {
    let refused = take_refused(&mut request.topics, |topic| {
        (!call.access.may_create_topic(&topic.name)).then(|| CreatableTopicResult {
            name: topic.name.clone(),
            error_code: DENIED,
            error_message: message(DENIED),
            configs: Some(Vec::new()),
            ..Default::default()
        })
    });
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut CreateTopicsResponse| {
        for row in response.topics.iter_mut().filter(|row| row.error_code.is_ok()) {
            if !access.allows(Operation::DescribeConfigs, Resource::topic(&row.name)) {
                row.topic_config_error_code = DENIED;
                (row.num_partitions, row.replication_factor) = (-1, -1);
                row.configs = Some(Vec::new());
            }
        }
        response.topics.extend(refused);
    })
}

pub(in crate::kafka) fn create_partitions(
    call: &Call,
    request: &mut CreatePartitionsRequest,
) -> AuthDecision<CreatePartitionsResponse> {
    let refused = take_refused(&mut request.topics, |topic| {
        denies_and_audits(call, Operation::Alter, &topic.name).then(|| {
            CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code: DENIED,
                error_message: message(DENIED),
                ..Default::default()
            }
        })
    });
    AuthDecision::then(|response: &mut CreatePartitionsResponse| response.results.extend(refused))
}

/// The right Delete on the cluster covers every topic. Only a caller with Describe on a topic
/// learns whether its name exists, or which name belongs to its id.
pub(in crate::kafka) fn delete_topics(
    call: &Call,
    request: &mut DeleteTopicsRequest,
) -> AuthDecision<DeleteTopicsResponse> {
    if call.access.allows(Operation::Delete, Resource::CLUSTER) {
        return AuthDecision::Allow;
    }
    let refuse = |name: Option<&Str>, topic_id: TopicId| {
        let text = name.map_or("", Str::as_str);
        let access = &call.access;
        let mut error_code = access.check_topic(Operation::Delete, text, topic_id).err()?;
        if name.is_some_and(|name| access.may_list_topic(name) && access.is_topic_missing(name)) {
            error_code = ErrorCode::UnknownTopicOrPartition;
        }
        let visible_name =
            access.topic_name(topic_id).filter(|name| access.may_list_topic(name.as_str()));
        Some(DeletableTopicResult {
            name: name.cloned().or(visible_name.map(|name| name.as_str().into())),
            topic_id,
            error_code,
            error_message: message(error_code),
            ..Default::default()
        })
    };
    let mut refused = take_refused(&mut request.topics, |topic| {
        // An entry that selects no topic is left for the handler, which rejects it for any user.
        selector(topic)?;
        refuse(topic.name.as_ref(), topic.topic_id)
    });
    refused
        .extend(take_refused(&mut request.topic_names, |name| refuse(Some(name), TopicId::ZERO)));
    AuthDecision::then(|response: &mut DeleteTopicsResponse| response.responses.extend(refused))
}

pub(in crate::kafka) fn delete_records(
    call: &Call,
    request: &mut DeleteRecordsRequest,
) -> AuthDecision<DeleteRecordsResponse> {
    let refused = take_refused(&mut request.topics, |topic| {
        let rows = topic.partitions.iter().map(|requested| DeleteRecordsPartitionResult {
            partition_index: requested.partition_index,
            low_watermark: Offset::NONE,
            error_code: DENIED,
            ..Default::default()
        });
        denies_and_audits(call, Operation::Delete, &topic.name).then(|| DeleteRecordsTopicResult {
            name: topic.name.clone(),
            partitions: rows.collect(),
            ..Default::default()
        })
    });
    AuthDecision::then(|response: &mut DeleteRecordsResponse| response.topics.extend(refused))
}
