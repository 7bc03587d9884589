//! Sends requests to many brokers at once. Unlike the admin client's, these requests are not
//! retried and do not fail as a whole: a broker that does not respond is left out.

use crate::limits::console::NODE_WAIT_MS;
use futures::future::join_all;
use purlin_admin_api::tags::TIER_USAGE_TAG;
use purlin_admin_api::tier_usage::TierUsage;
use purlin_base::ordered::Tree as _;
use purlin_base::protocol::Request;
use purlin_base::protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use purlin_base::types::{LeaderEpoch, NodeId};
use purlin_client_core::bulk::Bound;
use purlin_client_core::cluster::Snapshot;
use purlin_client_core::requests::{PartitionWithEpoch, list_offsets};
use purlin_client_core::{Cluster, Error};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long one broker may take to respond before it is left out.
pub(super) const NODE_WAIT: Duration = Duration::from_millis(NODE_WAIT_MS);

/// One broker's result, unless it fails or takes too long.
pub(super) async fn within_node_timeout<T>(
    call: impl Future<Output = Result<T, Error>>,
) -> Option<T> {
    tokio::time::timeout(NODE_WAIT, call).await.ok()?.ok()
}

/// Sends `request` to one broker. Returns `None` if that fails or takes too long.
pub(super) async fn send_request<R: Request>(
    cluster: &Cluster,
    node: NodeId,
    request: &R,
) -> Option<R::Response> {
    within_node_timeout(async { cluster.broker(node).await?.call(request).await }).await
}

/// A value per partition.
pub(super) struct ByPartition<T>(BTreeMap<String, BTreeMap<i32, T>>);

impl<T> Default for ByPartition<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> ByPartition<T> {
    pub(super) fn get(&self, topic: &str, partition: i32) -> Option<&T> {
        self.0.get(topic)?.get(&partition)
    }

    pub(super) fn of_topic(&self, topic: &str) -> impl Iterator<Item = &T> {
        self.0.get(topic).into_iter().flat_map(BTreeMap::values)
    }

    fn topic_mut(&mut self, topic: &str) -> &mut BTreeMap<i32, T> {
        self.0.entry(topic.to_owned()).or_default()
    }
}

/// The disk space on one node.
#[derive(Default)]
pub(super) struct NodeDisk {
    /// The total size of the node's partition replicas.
    pub(super) log_bytes: i64,
    pub(super) total_bytes: Option<i64>,
    pub(super) free_bytes: Option<i64>,
}

/// The cluster's use of storage, by node and by partition.
#[derive(Default)]
pub(super) struct DiskUsage {
    pub(super) nodes: BTreeMap<NodeId, NodeDisk>,
    /// The size of each partition's largest replica.
    pub(super) partitions: ByPartition<i64>,
    /// The usage of the remote tier, for the partitions that are tiered.
    pub(super) tiers: ByPartition<TierUsage>,
}

/// Asks every broker for its disk usage, with DescribeLogDirs.
pub(super) async fn disks(cluster: &Cluster) -> DiskUsage {
    let mut request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    request.unknown_tagged_fields.push(TIER_USAGE_TAG, Default::default());
    let nodes: Vec<NodeId> = cluster.snapshot().brokers.into_keys().collect();
    let responses = join_all(nodes.iter().map(|node| send_request(cluster, *node, &request))).await;
    let mut disks = DiskUsage::default();
    for (node, response) in nodes.into_iter().zip(responses) {
        for directory in response.iter().flat_map(|response| &response.results) {
            let disk = disks.nodes.entry(node).or_default();
            disk.total_bytes = Some(directory.total_bytes).filter(|bytes| *bytes >= 0);
            disk.free_bytes = Some(directory.usable_bytes).filter(|bytes| *bytes >= 0);
            for topic in &directory.topics {
                let sizes = disks.partitions.topic_mut(&topic.name);
                for partition_result in &topic.partitions {
                    disk.log_bytes += partition_result.partition_size;
                    let size = sizes.entry(partition_result.partition_index.0).or_default();
                    *size = partition_result.partition_size.max(*size);
                    let usage = partition_result.unknown_tagged_fields.get(TIER_USAGE_TAG);
                    if let Some(usage) = usage.and_then(|bytes| TierUsage::decode(bytes)) {
                        let tiers = disks.tiers.topic_mut(&topic.name);
                        tiers.entry(partition_result.partition_index.0).or_default().merge(usage);
                    }
                }
            }
        }
    }
    disks
}

/// The log start offset and high watermark of a partition. `end` is `None` for a read-only
/// partition, which reports no high watermark.
#[derive(Clone, Copy, Default)]
pub(super) struct Bounds {
    pub(super) start: Option<i64>,
    pub(super) end: Option<i64>,
}

impl Bounds {
    /// The number of offsets between the bounds, if both are known.
    pub(super) fn len(self) -> Option<i64> {
        Some((self.end? - self.start?).max(0))
    }
}

/// The bounds of the `wanted` partitions, with two requests per leader.
pub(super) async fn bounds(
    cluster: &Cluster,
    snapshot: &Snapshot,
    wanted: Vec<(&str, i32)>,
) -> ByPartition<Bounds> {
    let mut by_leader: BTreeMap<NodeId, Vec<PartitionWithEpoch<'_>>> = BTreeMap::new();
    for (topic, number) in BTreeSet::of(wanted) {
        let partition = snapshot.topics.get(topic).and_then(|info| info.partition(number));
        if let Some(leader) = partition.and_then(|partition| partition.leader) {
            by_leader.entry(leader).or_default().push((topic, number, LeaderEpoch::NONE));
        }
    }
    let mut calls = Vec::new();
    for (&node, partitions) in &by_leader {
        for bound in [Bound::Start, Bound::HighWatermark] {
            let request = list_offsets(partitions, bound as i64, NODE_WAIT_MS as i32);
            calls.push(async move { (bound, send_request(cluster, node, &request).await) });
        }
    }
    let mut bounds_by_partition = ByPartition::<Bounds>::default();
    for (bound, response) in join_all(calls).await {
        for topic in response.iter().flat_map(|response| &response.topics) {
            let partitions = bounds_by_partition.topic_mut(&topic.name);
            for partition_result in topic
                .partitions
                .iter()
                .filter(|partition_result| partition_result.error_code.is_ok())
            {
                let bounds = partitions.entry(partition_result.partition_index.0).or_default();
                let side = if bound == Bound::Start { &mut bounds.start } else { &mut bounds.end };
                *side = Some(partition_result.offset.0);
            }
        }
    }
    bounds_by_partition
}
