//! DescribeLogDirs: what the partitions take on disk here, and how much space is left (KIP-113,
//! KIP-827).
//!
//! If the request has `TIER_USAGE_TAG`, a Purlin extension, the response also says what each
//! partition with tiered storage holds in the object store.

use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_admin_api::tags::TIER_USAGE_TAG;
use purlin_admin_api::tier_usage::TierUsage;
use purlin_base::protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::TopicPartition;
use purlin_metadata::Image;
use purlin_replication::partition::Partition;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    _: &Call,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let context = &broker.context;
    let wanted: Option<BTreeSet<_>> = request.topics.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|index| (&*topic.topic, *index)))
            .collect_tree()
    });
    let image = context.metadata.image();
    let pending = request.unknown_tagged_fields.get(TIER_USAGE_TAG).map(|_| pending_bytes(broker));
    let mut by_topic: BTreeMap<String, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for partition in context.partitions.all() {
        let name = partition.topic_partition();
        let key = (name.topic.as_str(), name.partition);
        if wanted.as_ref().is_none_or(|wanted| wanted.contains(&key)) {
            let mut row = row(&partition);
            if let Some(pending) = &pending
                && let Some(usage) = tier_usage(&image, name, pending.get(name).copied())
            {
                row.unknown_tagged_fields.push(TIER_USAGE_TAG, usage.encode().into());
            }
            by_topic.entry(name.topic.as_str().to_owned()).or_default().push(row);
        }
    }
    let topics = by_topic.into_iter().map(|(name, partitions)| DescribeLogDirsTopic {
        name: Str::from(name),
        partitions,
        ..Default::default()
    });
    let log_dir = Str::from(context.data_dir.to_string_lossy().as_ref());
    let mut result =
        DescribeLogDirsResult { log_dir, topics: topics.collect(), ..Default::default() };
    match context.disk.space(&context.data_dir) {
        Ok(space) => {
            result.total_bytes = i64::try_from(space.total_bytes).unwrap_or(i64::MAX);
            result.usable_bytes = i64::try_from(space.available_bytes).unwrap_or(i64::MAX);
        }
        Err(error) => {
            purlin_base::warn!(%error, "the free space in the data directory is unknown");
            result.error_code = ErrorCode::KafkaStorageError;
        }
    }
    DescribeLogDirsResponse { results: vec![result], ..Default::default() }
}

fn row(partition: &Partition) -> DescribeLogDirsPartition {
    // How far this replica is behind what is committed; -1 for one that is stopped.
    let offset_lag = partition
        .offsets()
        .map_or(-1, |offsets| offsets.high_watermark.since(offsets.log_end).max(0));
    DescribeLogDirsPartition {
        partition_index: partition.topic_partition().partition,
        partition_size: i64::try_from(partition.size_bytes()).unwrap_or(i64::MAX),
        offset_lag,
        ..Default::default()
    }
}

/// The bytes that still await upload, for each tiered partition that this node leads.
fn pending_bytes(broker: &Broker) -> BTreeMap<TopicPartition, u64> {
    broker.hooks.tiering.as_ref().map(|tiering| tiering.pending_bytes()).unwrap_or_default()
}

/// How much of the partition is in the object store. It is `None` if the topic is not tiered.
fn tier_usage(
    image: &Image,
    name: &TopicPartition,
    pending_bytes: Option<u64>,
) -> Option<TierUsage> {
    let topic = image.topic_by_name(name.topic.as_str()).filter(|topic| image.is_tiered(topic))?;
    let bounds = topic.bounds(name.partition);
    Some(TierUsage {
        local_start_offset: Some(bounds.log_start.0),
        remote_end_offset: bounds.pointer().map(|pointer| pointer.end.0),
        remote_bytes: Some(bounds.pointer().map_or(0, |pointer| pointer.bytes)),
        pending_bytes,
    })
}
