//! Builds the requests that several callers send, and reads error codes. Each caller chooses its
//! broker and retries.

use super::Error;
use bytes::Bytes;
use purlin_admin_api::tags::POSITION_TAG;
use purlin_base::protocol::messages::api_versions::ApiVersionsRequest;
use purlin_base::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
use purlin_base::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use purlin_base::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use purlin_base::protocol::messages::offset_fetch::{OffsetFetchGroup, OffsetFetchRequest};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionIndex};

/// The last version of OffsetFetch that identifies topics by name, and not by id.
pub const OFFSET_FETCH_BY_NAME_VERSION_MAX: i16 = 9;

/// Kafka's resource type of a topic.
pub const TOPIC_RESOURCE: i8 = 2;

/// Key type of FindCoordinator: a group.
pub const GROUP_KEY: i8 = 0;

/// A topic, a partition, and the leader epoch that the broker must have, if any.
pub type PartitionWithEpoch<'a> = (&'a str, i32, LeaderEpoch);

/// The offsets at `timestamp`. The partitions of a topic must be adjacent.
pub fn list_offsets(
    partitions: &[PartitionWithEpoch<'_>],
    timestamp: i64,
    timeout_ms: i32,
) -> ListOffsetsRequest {
    let row =
        |&(_, partition, current_leader_epoch): &PartitionWithEpoch<'_>| ListOffsetsPartition {
            partition_index: PartitionIndex(partition),
            current_leader_epoch,
            timestamp,
            ..Default::default()
        };
    let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| ListOffsetsTopic {
        name: Str::from(of_topic[0].0),
        partitions: of_topic.iter().map(row).collect(),
        ..Default::default()
    });
    let topics = topics.collect();
    ListOffsetsRequest { replica_id: NodeId::NONE, topics, timeout_ms, ..Default::default() }
}

/// All offsets that the groups have committed. Before version 8, only those of the first group.
pub fn offset_fetch(groups: &[&str]) -> OffsetFetchRequest {
    let group =
        |id: &&str| OffsetFetchGroup { group_id: (*id).into(), topics: None, ..Default::default() };
    let groups: Vec<_> = groups.iter().map(group).collect();
    let group_id = groups.first().map(|first| first.group_id.clone()).unwrap_or_default();
    OffsetFetchRequest { groups, group_id, topics: None, ..Default::default() }
}

/// As [`offset_fetch`], but also asks a Purlin coordinator for its details of the lag, and for the
/// assigned partitions that have no commit.
pub fn positions(groups: &[&str]) -> OffsetFetchRequest {
    let mut request = offset_fetch(groups);
    for group in &mut request.groups {
        group.unknown_tagged_fields.push(POSITION_TAG, Default::default());
    }
    request
}

/// Requests these config keys of each resource, or all its keys with `None`.
pub fn describe_configs(
    resource_type: i8,
    names: &[&str],
    keys: Option<&[&'static str]>,
) -> DescribeConfigsRequest {
    let resources = names.iter().map(|name| DescribeConfigsResource {
        resource_type,
        resource_name: Str::from(*name),
        configuration_keys: keys.map(|keys| keys.iter().copied().map(Str::from_static).collect()),
        ..Default::default()
    });
    DescribeConfigsRequest { resources: resources.collect(), ..Default::default() }
}

/// Deletes the records before each offset.
pub fn delete_records(
    topic: &str,
    before: &[(i32, Offset)],
    timeout_ms: i32,
) -> DeleteRecordsRequest {
    let row = |&(index, offset): &(i32, Offset)| DeleteRecordsPartition {
        partition_index: PartitionIndex(index),
        offset,
        ..Default::default()
    };
    let name = Str::from(topic);
    let partitions = before.iter().map(row).collect();
    let topics = vec![DeleteRecordsTopic { name, partitions, ..Default::default() }];
    DeleteRecordsRequest { topics, timeout_ms, ..Default::default() }
}

/// The metadata of these topics, or of all.
pub fn metadata(topics: Option<&[&str]>, allow_auto_topic_creation: bool) -> MetadataRequest {
    let entry =
        |topic: &&str| MetadataRequestTopic { name: Some((*topic).into()), ..Default::default() };
    let topics = topics.map(|names| names.iter().map(entry).collect());
    MetadataRequest { topics, allow_auto_topic_creation, ..Default::default() }
}

/// The coordinator of one group or transactional id, in any version.
pub fn find_coordinator(key: &Str, key_type: i8) -> FindCoordinatorRequest {
    let coordinator_keys = vec![key.clone()];
    FindCoordinatorRequest { key: key.clone(), key_type, coordinator_keys, ..Default::default() }
}

pub(crate) fn api_versions() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: Str::from_static("purlin"),
        client_software_version: Str::from_static(env!("CARGO_PKG_VERSION")),
        ..Default::default()
    }
}

/// Builds a DescribeCluster request that carries one of Purlin's own commands, as JSON in the
/// tagged field `tag`.
pub fn command(tag: u32, command: &impl serde::Serialize) -> DescribeClusterRequest {
    let mut request = DescribeClusterRequest::default();
    request.unknown_tagged_fields.push(tag, json(command));
    request
}

/// Encodes a value as JSON, for a tagged field.
pub fn json(value: &impl serde::Serialize) -> Bytes {
    serde_json::to_vec(value).expect("invariant: plain data encodes").into()
}

/// Turns an error code without a message into an error.
pub fn check(code: ErrorCode, what: &str) -> Result<(), Error> {
    if code.is_ok() { Ok(()) } else { Err(Error::refused(what, code, None)) }
}

/// Turns a refusal with this `code` into `Ok(None)`. Other errors are passed on.
pub fn none_if<T>(code: ErrorCode, result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.code() == Some(code) => Ok(None),
        result => result.map(Some),
    }
}

/// Treats a group that does not exist as one without offsets or members.
pub fn default_if_no_group<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    none_if(ErrorCode::GroupIdNotFound, result).map(Option::unwrap_or_default)
}
