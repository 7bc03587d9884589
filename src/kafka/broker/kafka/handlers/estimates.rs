//! Estimates the bytes of memory that a response will need, for the APIs whose responses grow with
//! the stored state. The API table in `apis.rs` marks those as `estimated`, and each has a function
//! of its name here. A *row* is one entry of an array in a response.
//!
//! A request waits for the estimated memory, and only then is its response built, on a separate
//! thread. So an estimate builds nothing and copies no state. It first removes repeated names from
//! the request, whereas Kafka would answer each repetition. A response that turns out larger than
//! its estimate is charged once it is encoded, as the responses of the other APIs are.

use super::describe_configs::{merge_repeats, resource_bytes};
use super::repeats::{NamedPartitions, keep_first};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::topics;
use crate::limits::DESCRIBE_PARTITIONS_MAX;
use purlin_admin_api::tags::{MEMBERSHIP_TAG, REBALANCE_TAG};
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use purlin_base::protocol::messages::describe_acls::DescribeAclsRequest;
use purlin_base::protocol::messages::describe_client_quotas::DescribeClientQuotasRequest;
use purlin_base::protocol::messages::describe_configs::DescribeConfigsRequest;
use purlin_base::protocol::messages::describe_groups::DescribeGroupsRequest;
use purlin_base::protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use purlin_base::protocol::messages::describe_producers::DescribeProducersRequest;
use purlin_base::protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequest;
use purlin_base::protocol::messages::describe_topic_partitions::DescribeTopicPartitionsRequest;
use purlin_base::protocol::messages::describe_transactions::DescribeTransactionsRequest;
use purlin_base::protocol::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use purlin_base::protocol::messages::list_config_resources::ListConfigResourcesRequest;
use purlin_base::protocol::messages::list_groups::ListGroupsRequest;
use purlin_base::protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use purlin_base::protocol::messages::list_transactions::ListTransactionsRequest;
use purlin_base::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use purlin_base::protocol::messages::offset_fetch::{OffsetFetchGroup, OffsetFetchRequest};
use purlin_base::protocol::messages::share_group_describe::ShareGroupDescribeRequest;
use purlin_base::protocol::messages::streams_group_describe::StreamsGroupDescribeRequest;
use purlin_base::types::{PartitionIndex, TopicId};
use purlin_coordinator::sizes::Size;
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use std::collections::HashMap;

/// The memory of one entry of an array in a response: its structure, short lists and encoding.
pub(super) const ROW_BYTES: usize = 256;

/// Bytes of memory per byte of text, which is copied into its row and then into a growing buffer.
pub(super) const TEXT_WEIGHT: usize = 3;

/// A row with a name of the usual length. It also covers the encoding of the longest topic name.
const NAMED_ROW_BYTES: usize = ROW_BYTES + TEXT_WEIGHT * 64;

/// The charge for an item that is examined but not returned. Only a request with a large estimate
/// runs on a builder thread, so without this charge a long search with a small result would hold up
/// a thread that serves clients.
const VISIT_BYTES: usize = 16;

fn bytes_of(size: Size) -> usize {
    size.rows * ROW_BYTES + size.bytes * TEXT_WEIGHT
}

fn topic_bytes(topic: Option<&Topic>) -> usize {
    NAMED_ROW_BYTES + topic.map_or(0, Topic::partition_count) * ROW_BYTES
}

fn all_topics_bytes(image: &Image) -> usize {
    image.state().topic_count() * NAMED_ROW_BYTES + image.state().partition_count() * ROW_BYTES
}

pub(in crate::kafka) fn metadata(
    broker: &Broker,
    call: &Call,
    request: &mut MetadataRequest,
) -> usize {
    let image = broker.context.metadata.image();
    let Some(topics) = &mut request.topics else { return all_topics_bytes(&image) };
    if topics.is_empty() && call.version < super::metadata::EMPTY_IS_NONE_SINCE {
        return all_topics_bytes(&image);
    }
    keep_first(topics, |topic| (topic.topic_id, topic.name.clone()));
    let bytes = |topic: &MetadataRequestTopic| match &topic.name {
        Some(name) if topic.topic_id.is_zero() => topic_bytes(image.topic_by_name(name)),
        _ => topic_bytes(image.topic_by_id(topic.topic_id)),
    };
    topics.iter().map(bytes).sum()
}

pub(in crate::kafka) fn describe_topic_partitions(
    broker: &Broker,
    _: &Call,
    request: &mut DescribeTopicPartitionsRequest,
) -> usize {
    let image = broker.context.metadata.image();
    let page = DESCRIBE_PARTITIONS_MAX.unsigned_abs() as usize * (NAMED_ROW_BYTES + ROW_BYTES);
    if request.topics.is_empty() {
        return all_topics_bytes(&image).min(page) + image.state().topic_count() * VISIT_BYTES;
    }
    let named = request.topics.iter().map(|topic| topic_bytes(image.topic_by_name(&topic.name)));
    named.sum::<usize>().min(page + request.topics.len() * ROW_BYTES)
}

pub(in crate::kafka) fn describe_configs(
    broker: &Broker,
    _: &Call,
    request: &mut DescribeConfigsRequest,
) -> usize {
    merge_repeats(&mut request.resources);
    let request = &*request;
    let image = broker.context.metadata.image();
    let resources = request.resources.iter();
    resources.map(|resource| resource_bytes(&broker.context, &image, request, resource)).sum()
}

pub(in crate::kafka) fn list_config_resources(
    broker: &Broker,
    _: &Call,
    _: &mut ListConfigResourcesRequest,
) -> usize {
    let image = broker.context.metadata.image();
    (image.state().topic_count() + image.state().named_resources().count()) * NAMED_ROW_BYTES
}

pub(in crate::kafka) fn describe_producers(
    broker: &Broker,
    _: &Call,
    request: &mut DescribeProducersRequest,
) -> usize {
    NamedPartitions::default().remove_repeats(&mut request.topics, |topic| {
        (topic.name.clone(), &mut topic.partition_indexes)
    });
    let image = broker.context.metadata.image();
    let mut rows = request.topics.len();
    for topic in &request.topics {
        for index in &topic.partition_indexes {
            rows += 1;
            if let Ok(hosted) =
                topics::local_replica_by_name(&broker.context, &image, &topic.name, *index)
            {
                rows += hosted.inspect_log(|log| log.producer_state().memory()).0;
            }
        }
    }
    rows * ROW_BYTES
}

pub(in crate::kafka) fn describe_log_dirs(
    broker: &Broker,
    _: &Call,
    request: &mut DescribeLogDirsRequest,
) -> usize {
    let hosted = broker.context.partitions.len();
    let named = request.topics.iter().flatten().map(|topic| topic.partitions.len());
    let rows = if request.topics.is_some() { named.sum::<usize>().min(hosted) } else { hosted };
    rows * NAMED_ROW_BYTES + hosted * VISIT_BYTES
}

/// Charges only for examining the partitions, because few of them move at a time. A request with
/// `REBALANCE_TAG` is a query to Purlin's rebalancer. Its estimate is 0, because it waits for the
/// controller, and would hold its reserved memory all that time.
pub(in crate::kafka) fn list_partition_reassignments(
    broker: &Broker,
    _: &Call,
    request: &mut ListPartitionReassignmentsRequest,
) -> usize {
    if request.unknown_tagged_fields.get(REBALANCE_TAG).is_some() {
        return 0;
    }
    broker.context.metadata.image().state().partition_count() * VISIT_BYTES
}

pub(in crate::kafka) fn describe_acls(
    broker: &Broker,
    _: &Call,
    request: &mut DescribeAclsRequest,
) -> usize {
    let has_filter = request.resource_name_filter.is_some() || request.principal_filter.is_some();
    let count = broker.context.metadata.image().state().access().acls().len();
    count * if has_filter { VISIT_BYTES } else { NAMED_ROW_BYTES }
}

pub(in crate::kafka) fn describe_client_quotas(
    broker: &Broker,
    _: &Call,
    _: &mut DescribeClientQuotasRequest,
) -> usize {
    let image = broker.context.metadata.image();
    let count = image.state().access().quotas().len();
    count * (NAMED_ROW_BYTES + ROW_BYTES)
}

/// Unlike other estimates, this keeps repeated user names, because the handler answers them with an
/// error.
pub(in crate::kafka) fn describe_user_scram_credentials(
    broker: &Broker,
    _: &Call,
    request: &mut DescribeUserScramCredentialsRequest,
) -> usize {
    let image = broker.context.metadata.image();
    let rules = image.state().access();
    let rows = match request.users.as_ref().map_or(0, Vec::len) {
        // With this tag, the request lists the users' memberships in access groups instead.
        _ if request.unknown_tagged_fields.get(MEMBERSHIP_TAG).is_some() => {
            rules.memberships().len()
        }
        0 => rules.credentials().len(),
        named => named,
    };
    rows * (NAMED_ROW_BYTES + ROW_BYTES)
}

pub(in crate::kafka) fn offset_fetch(
    broker: &Broker,
    call: &Call,
    request: &mut OffsetFetchRequest,
) -> usize {
    if call.version >= super::offset_fetch::BATCHED_SINCE {
        let mut named: HashMap<Str, NamedPartitions<(Str, TopicId)>> = HashMap::new();
        request.groups.retain_mut(|group| {
            named
                .entry(group.group_id.clone())
                .or_default()
                .retain_new_partitions(&mut group.topics, |topic| {
                    ((topic.name.clone(), topic.topic_id), &mut topic.partition_indexes)
                })
        });
        return request.groups.iter().map(|group| group_offsets_bytes(broker, group)).sum();
    }
    let Some(topics) = &mut request.topics else {
        return bytes_of(broker.context.coordinators.sizes().offsets(&request.group_id));
    };
    NamedPartitions::default()
        .remove_repeats(topics, |topic| (topic.name.clone(), &mut topic.partition_indexes));
    let group = &request.group_id;
    let topics = topics.iter();
    topics.map(|topic| offsets_bytes(broker, group, &topic.name, &topic.partition_indexes)).sum()
}

fn group_offsets_bytes(broker: &Broker, group: &OffsetFetchGroup) -> usize {
    let Some(topics) = &group.topics else {
        return ROW_BYTES + bytes_of(broker.context.coordinators.sizes().offsets(&group.group_id));
    };
    let image = broker.context.metadata.image();
    let mut bytes = ROW_BYTES;
    for topic in topics {
        let by_id = image.topic_by_id(topic.topic_id);
        let name = by_id.map_or(topic.name.as_str(), |known| known.name.as_str());
        bytes += offsets_bytes(broker, &group.group_id, name, &topic.partition_indexes);
    }
    bytes
}

fn offsets_bytes(broker: &Broker, group: &str, topic: &str, indexes: &[PartitionIndex]) -> usize {
    let bytes = broker.context.coordinators.sizes().offset_metadata(group, topic, indexes);
    bytes_of(Size { rows: 1 + indexes.len(), bytes })
}

/// The groups' state may be on another node, where this estimate cannot measure it. It therefore
/// assumes one group that reads every partition.
pub(in crate::kafka) fn describe_share_group_offsets(
    broker: &Broker,
    _: &Call,
    request: &mut DescribeShareGroupOffsetsRequest,
) -> usize {
    let mut named: HashMap<Str, NamedPartitions<Str>> = HashMap::new();
    request.groups.retain_mut(|group| {
        let named = named.entry(group.group_id.clone()).or_default();
        named.retain_new_partitions(&mut group.topics, |topic| {
            (topic.topic_name.clone(), &mut topic.partitions)
        })
    });
    let topics = request.groups.iter().flat_map(|group| group.topics.iter().flatten());
    let rows: usize = topics.map(|topic| 1 + topic.partitions.len()).sum();
    let partitions = broker.context.metadata.image().state().partition_count();
    (request.groups.len() + rows + partitions) * ROW_BYTES
}

/// Removes repeated group names, and estimates the descriptions of those groups' members.
fn groups_bytes(broker: &Broker, names: &mut Vec<Str>) -> usize {
    keep_first(names, Str::clone);
    let sizes = broker.context.coordinators.sizes();
    names.iter().map(|name| ROW_BYTES + bytes_of(sizes.members(name))).sum()
}

pub(in crate::kafka) fn describe_groups(
    broker: &Broker,
    _: &Call,
    request: &mut DescribeGroupsRequest,
) -> usize {
    groups_bytes(broker, &mut request.groups)
}

pub(in crate::kafka) fn consumer_group_describe(
    broker: &Broker,
    _: &Call,
    request: &mut ConsumerGroupDescribeRequest,
) -> usize {
    groups_bytes(broker, &mut request.group_ids)
}

pub(in crate::kafka) fn share_group_describe(
    broker: &Broker,
    _: &Call,
    request: &mut ShareGroupDescribeRequest,
) -> usize {
    groups_bytes(broker, &mut request.group_ids)
}

pub(in crate::kafka) fn streams_group_describe(
    broker: &Broker,
    _: &Call,
    request: &mut StreamsGroupDescribeRequest,
) -> usize {
    groups_bytes(broker, &mut request.group_ids)
}

pub(in crate::kafka) fn list_groups(broker: &Broker, _: &Call, _: &mut ListGroupsRequest) -> usize {
    bytes_of(broker.context.coordinators.sizes().group_names())
}

pub(in crate::kafka) fn describe_transactions(
    broker: &Broker,
    _: &Call,
    request: &mut DescribeTransactionsRequest,
) -> usize {
    keep_first(&mut request.transactional_ids, Str::clone);
    let sizes = broker.context.coordinators.sizes();
    request.transactional_ids.iter().map(|id| ROW_BYTES + bytes_of(sizes.transaction(id))).sum()
}

pub(in crate::kafka) fn list_transactions(
    broker: &Broker,
    _: &Call,
    _: &mut ListTransactionsRequest,
) -> usize {
    bytes_of(broker.context.coordinators.sizes().transactions())
}
