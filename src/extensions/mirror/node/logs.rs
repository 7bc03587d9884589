//! Reads and inspects the logs that a mirror copies into, for the partitions that this node leads.
//!
//! A mirror copies the topics of another cluster, the *source*, into this one.

use super::Node;
use crate::error::Result;
use crate::limits::STALL_TIMEOUT;
use bytes::Bytes;
use purlin_base::env::running::RunningInstant;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, ProducerId};
use purlin_records::copying::Rewriter;
use purlin_replication::partition::{Isolation, Partition, ReadRequest};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::sleep;

/// Where a log ends.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    pub(crate) epoch: LeaderEpoch,
    /// The high watermark.
    pub(crate) committed: Offset,
    /// Whether the high watermark has reached the log end.
    pub(crate) is_settled: bool,
    /// The first offsets of the open transactions.
    pub(crate) open: Vec<Offset>,
}

/// Creates the `Rewriter` that prepares the source's batches for appending to this partition. It
/// starts at the log's end, and knows the transactions that are open there.
pub(crate) fn rewriter(partition: &Partition) -> Result<Rewriter> {
    let end = partition.offsets()?.log_end;
    let open =
        partition.producers()?.into_iter().filter(|producer| producer.transaction_start.is_some());
    let open = open
        .map(|producer| (producer.producer_id, (producer.producer_epoch, producer.last_timestamp)))
        .collect_tree();
    Ok(Rewriter::continuing(end, open).keeping_keys(true))
}

/// Waits until this node leads each partition, or knows that it is not the leader. The wait is
/// needed because another node may already see this node as the leader before this node has opened
/// the log, or has even heard of the topic. May wait for the disk.
pub(crate) async fn await_leadership(node: &Node, partition_ids: &[PartitionId]) {
    let leader = |PartitionId { topic_id: id, partition: index }: PartitionId| {
        Some(node.image().topic_by_id(id)?.partition(index)?.leader)
    };
    if partition_ids.iter().any(|partition_id| leader(*partition_id).is_none()) {
        // This node may not have heard of the topic yet, so it catches up with the metadata. An
        // error is ignored, because the caller's comparison then reports the unknown partition.
        let _ = node.host.catch_up(STALL_TIMEOUT).await;
    }
    let is_leadership_settled = |partition_id: PartitionId| {
        leader(partition_id) != Some(Some(node.host.node))
            || node
                .host
                .table
                .by_id(partition_id.topic_id, partition_id.partition)
                .is_some_and(|partition| partition.is_leader())
    };
    // The timeout starts again whenever the node opens another partition.
    let mut opened = node.host.table.len();
    let mut advanced = RunningInstant::now();
    for partition_id in partition_ids {
        while !is_leadership_settled(*partition_id) && advanced.elapsed() < STALL_TIMEOUT {
            sleep(Duration::from_millis(20)).await;
            if node.host.table.len() > opened {
                (opened, advanced) = (node.host.table.len(), RunningInstant::now());
            }
        }
    }
}

/// Where the log ends, or `None` unless this node leads it in `epoch`. With `aborts`, open
/// transactions are aborted first. May wait for the disk.
pub(crate) fn end(
    node: &Node,
    PartitionId { topic_id: topic, partition: index }: PartitionId,
    epoch: LeaderEpoch,
    aborts: bool,
) -> Option<LogEnd> {
    let partition = node.host.table.by_id(topic, index)?;
    if aborts {
        let mut rewriter = rewriter(&partition).ok()?;
        if rewriter.finish(Offset::ZERO) > 0 {
            partition.in_epoch(epoch).append_from_upstream(rewriter.take()).ok()?;
        }
    }
    let before = partition.offsets().ok().filter(|offsets| offsets.leader_epoch == epoch)?;
    let open = partition
        .producers()
        .ok()?
        .iter()
        .filter_map(|producer| producer.transaction_start)
        .collect();
    let is_settled = before.high_watermark == partition.offsets().ok()?.log_end;
    Some(LogEnd { epoch, committed: before.high_watermark, is_settled, open })
}

/// Reads batches from either tier, with the aborted transactions among them.
pub(crate) async fn read(
    partition: &Partition,
    offset: Offset,
    bytes_max: usize,
    isolation: Isolation,
) -> Result<(Bytes, Option<Vec<(ProducerId, Offset)>>)> {
    let request = ReadRequest {
        offset,
        bytes_max,
        at_least_one: true,
        isolation,
        current_leader_epoch: LeaderEpoch::NONE,
    };
    let read_result = partition.tiered().read_awaiting_downloads(request).await?;
    Ok((partition.reads().load(read_result.records).await?, read_result.aborted))
}
