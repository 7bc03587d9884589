//! DescribeTopicPartitions: topics with their eligible leader replicas, in pages (KIP-966).

use purlin_base::ordered::CollectTree as _;
use std::collections::BTreeSet;

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::topics;
use crate::kafka::view::View;
use crate::limits;
use purlin_base::protocol::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, PartitionIndex, TopicName};
use purlin_metadata::state::{Partition, Topic};
use purlin_security::access::{Operation, Resource};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = broker.context.metadata.image();
    let mut wanted: BTreeSet<&str> = if request.topics.is_empty() {
        let all = image.topics().map(|topic| topic.name.as_str());
        all.filter(|name| call.access.may_list_topic(name)).collect_tree()
    } else {
        request.topics.iter().map(|topic| &*topic.name).collect_tree()
    };
    if let Some(cursor) = &request.cursor
        && (cursor.partition_index.0 < 0
            || (!request.topics.is_empty() && !wanted.contains(&*cursor.topic_name)))
    {
        return refuse(&request);
    }
    let remaining = request.response_partition_limit.clamp(1, limits::DESCRIBE_PARTITIONS_MAX);
    let all = request.topics.is_empty();
    let mut denied = Vec::new();
    wanted.retain(|name| {
        let is_allowed = all || call.access.may(Operation::Describe, Resource::topic(name));
        denied.extend((!is_allowed).then(|| DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::TopicAuthorizationFailed,
            name: Some(Str::from(*name)),
            ..Default::default()
        }));
        is_allowed
    });
    let mut response = page(
        View::of(&broker.context, call, &image),
        wanted,
        request.cursor.as_ref(),
        remaining.unsigned_abs() as usize,
        all,
    );
    for topic in &mut response.topics {
        let resource = Resource::topic(topic.name.as_deref().unwrap_or_default());
        topic.topic_authorized_operations =
            call.access.operations(topic.topic_authorized_operations, resource);
    }
    response.topics.extend(denied);
    response
}

/// Gives each requested topic INVALID_REQUEST, because the response has no top-level error.
fn refuse(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let rows = request.topics.iter().map(|topic| DescribeTopicPartitionsResponseTopic {
        error_code: ErrorCode::InvalidRequest,
        name: Some(topic.name.clone()),
        ..Default::default()
    });
    DescribeTopicPartitionsResponse { topics: rows.collect(), ..Default::default() }
}

/// Lists the `wanted` topics in the order of their names from the cursor on, until `remaining`
/// partitions are listed. `all` means that the request named no topics, so an unknown one is
/// skipped instead of reported.
fn page(
    view: View<'_>,
    wanted: BTreeSet<&str>,
    cursor: Option<&Cursor>,
    mut remaining: usize,
    all: bool,
) -> DescribeTopicPartitionsResponse {
    let from = cursor.map_or("", |cursor| &*cursor.topic_name);
    let mut topics = Vec::new();
    let mut next_cursor = None;
    for name in wanted.range(from..) {
        let first = match cursor {
            Some(cursor) if &*cursor.topic_name == *name => cursor.partition_index,
            _ => PartitionIndex(0),
        };
        if remaining == 0 {
            next_cursor = Some(Cursor {
                topic_name: Str::from(*name),
                partition_index: first,
                ..Default::default()
            });
            break;
        }
        let Some(topic) = view.image.topic_by_name(name) else {
            if !all {
                topics.push(unknown_topic_row(name));
            }
            continue;
        };
        let partitions: Vec<_> = topic
            .partitions()
            .filter(|(index, _)| *index >= first)
            .take(remaining)
            .map(|(index, state)| partition(view, index, state))
            .collect();
        remaining -= partitions.len();
        let end = first.0.max(0) as usize + partitions.len();
        topics.push(topic_row(topic, partitions));
        if end < topic.partition_count() {
            next_cursor = Some(Cursor {
                topic_name: Str::from(*name),
                partition_index: PartitionIndex(i32::try_from(end).unwrap_or(i32::MAX)),
                ..Default::default()
            });
            break;
        }
    }
    DescribeTopicPartitionsResponse { topics, next_cursor, ..Default::default() }
}

fn unknown_topic_row(name: &str) -> DescribeTopicPartitionsResponseTopic {
    let error_code = if TopicName::new(name).is_ok() {
        ErrorCode::UnknownTopicOrPartition
    } else {
        ErrorCode::InvalidTopicException
    };
    DescribeTopicPartitionsResponseTopic {
        error_code,
        name: Some(Str::from(name)),
        is_internal: topics::is_internal(name),
        topic_authorized_operations: topics::TOPIC_OPERATIONS,
        ..Default::default()
    }
}

fn topic_row(
    topic: &Topic,
    partitions: Vec<DescribeTopicPartitionsResponsePartition>,
) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        name: Some(Str::from(topic.name.as_str())),
        topic_id: topic.id,
        is_internal: topics::is_internal(topic.name.as_str()),
        partitions,
        topic_authorized_operations: topics::TOPIC_OPERATIONS,
        ..Default::default()
    }
}

fn partition(
    view: View<'_>,
    index: PartitionIndex,
    state: &Partition,
) -> DescribeTopicPartitionsResponsePartition {
    let leader = view.leader(state);
    DescribeTopicPartitionsResponsePartition {
        error_code: if leader.is_some() { ErrorCode::None } else { ErrorCode::LeaderNotAvailable },
        partition_index: index,
        leader_id: leader.unwrap_or(NodeId::NONE),
        leader_epoch: state.leader_epoch,
        replica_nodes: state.replicas.clone(),
        isr_nodes: state.isr.clone(),
        eligible_leader_replicas: Some(state.elr.clone()),
        last_known_elr: Some(state.leader_last_known.into_iter().collect()),
        offline_replicas: view.offline(state),
        ..Default::default()
    }
}
