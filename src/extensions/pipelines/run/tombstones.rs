//! Stops a pipeline if compaction has removed a tombstone that the pipeline has not read yet. A
//! sink that keeps one row for each key would otherwise keep the deleted row.
//!
//! A removed tombstone leaves a gap in the offsets, so the leader is asked about removed tombstones
//! only after a read with a gap.
//!
//! A tombstone does not matter if compaction had deleted its key's earlier records before the sink
//! began, because the sink never got that row. The exception is a topic that has gained partitions.
//! Compaction applies a tombstone only within its own partition, so the sink may have read the
//! key's earlier records from another partition.

use super::partition_additions::PartitionAdditions;
use super::reader::Offsets;
use crate::error::Error;
use crate::limits::connect as limits;
use crate::record::Record;
use purlin_admin_api::tags::{HORIZON_TAG, TOMBSTONES_TAG};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::bounds::Tombstones;
use purlin_base::types::{NodeId, Offset};
use purlin_client_core::Cluster;
use purlin_client_core::admin::TopicPartition;
use purlin_client_core::cluster::Retry;
use purlin_client_core::requests::{self, PartitionWithEpoch};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The timestamp that asks ListOffsets for the log start, which every leader can report.
const EARLIEST: i64 = -2;

/// The partitions in which `input` lacks some of the offsets from `before` up to `after`.
pub(super) fn with_gaps(
    input: &VecDeque<Record>,
    before: &Offsets,
    after: &Offsets,
) -> Vec<TopicPartition> {
    let mut counts = BTreeMap::<(&str, i32), i64>::new();
    let (front, back) = input.as_slices();
    let is_alike = |a: &Record, b: &Record| a.origin.partition() == b.origin.partition();
    for run in front.chunk_by(is_alike).chain(back.chunk_by(is_alike)) {
        if let Some((topic, index)) = run[0].origin.partition() {
            *counts.entry((topic, index)).or_default() += run.len() as i64;
        }
    }
    let has_gap = |(topic_partition, from): &(&TopicPartition, &Offset)| {
        let count = counts.get(&(&topic_partition.0, topic_partition.1)).copied().unwrap_or(0);
        after.get(*topic_partition).is_some_and(|to| from.plus(count) < *to)
    };
    before.iter().filter(has_gap).map(|(topic_partition, _)| topic_partition.clone()).collect()
}

/// Asks the leaders for two offsets of each partition. Below `applied_below`, compaction has
/// deleted the earlier records of every tombstone's key. Below `removed_below`, it may have removed
/// the tombstones themselves. Kafka, and Purlin before 0.1.4, report nothing.
pub(super) async fn query(
    cluster: &Cluster,
    topic_partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Tombstones>, Error> {
    let attempt = || async {
        let result = query_once(cluster, topic_partitions).await;
        if result.is_err() {
            let mut topics: Vec<&str> =
                topic_partitions.iter().map(|(topic, _)| topic.as_str()).collect();
            topics.dedup();
            cluster.refresh(Some(&topics)).await?;
        }
        result
    };
    let retry = Retry::new(cluster.backoff(), Duration::from_millis(limits::CLIENT_RETRY_MS));
    Ok(retry.run(attempt).await?)
}

async fn query_once(
    cluster: &Cluster,
    topic_partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Tombstones>, purlin_client_core::Error> {
    let what = "asking for removed tombstones";
    let mut by_leader = BTreeMap::<NodeId, Vec<PartitionWithEpoch<'_>>>::new();
    for (topic, index) in topic_partitions {
        let leaderless =
            || purlin_client_core::Error::refused(what, ErrorCode::LeaderNotAvailable, None);
        let (node, epoch) = cluster.leader(topic, *index).ok_or_else(leaderless)?;
        by_leader.entry(node).or_default().push((topic, *index, epoch));
    }
    let mut reports = BTreeMap::new();
    for (node, led_partitions) in by_leader {
        let mut request =
            requests::list_offsets(&led_partitions, EARLIEST, limits::BEST_EFFORT_MS as i32);
        request.unknown_tagged_fields.push(HORIZON_TAG, bytes::Bytes::new());
        for topic in cluster.broker(node).await?.call(&request).await?.topics {
            for row in topic.partitions {
                requests::check(row.error_code, what)?;
                let reported = row.unknown_tagged_fields.get(TOMBSTONES_TAG);
                if let Some(reported) = reported.and_then(|bytes| Tombstones::decode(bytes)) {
                    reports.insert((topic.name.to_string(), row.partition_index.0), reported);
                }
            }
        }
    }
    Ok(reports)
}

/// Returns the offset in the partition `index` below which a sink needs no tombstone. `starts` has
/// the offset at which that sink begins to read each of the topic's partitions.
pub(super) fn unneeded_below(
    reported: Tombstones,
    partition_additions: &PartitionAdditions,
    starts: &[Offset],
    index: usize,
) -> Offset {
    // Each addition has the partitions' end offsets at a time when partitions were added. This
    // finds the oldest addition for which the sink still reads records from before it. A tombstone
    // written after that addition may be in another partition than its key's records, so the sink
    // needs it.
    let reads_before =
        |ends: &&Vec<Offset>| ends.iter().zip(starts).any(|(end, start)| start < end);
    match partition_additions.additions().iter().find(reads_before) {
        Some(ends) => reported.applied_below.min(ends.get(index).copied().unwrap_or_default()),
        None if partition_additions.has_grown() && partition_additions.additions().is_empty() => {
            Offset::ZERO
        }
        None => reported.applied_below,
    }
}

/// Describes the loss of the tombstones from `from` up to `to`.
pub(super) fn describe((topic, index): &TopicPartition, from: Offset, to: Offset) -> String {
    format!(
        "compaction has removed tombstones of {topic}-{index} between offsets {from} and {to}, which \
         this pipeline has not read, so deleted rows may stay in the table"
    )
}

/// Returns the error for a `loss` from `describe`, with advice for reloading the sink. If
/// partitions were added (`has_grown`), the topic still has records of deleted keys, so a new topic
/// is needed. `has_start` says that the pipeline sets `start`.
pub(super) fn loss_error(loss: &str, has_grown: bool, has_start: bool) -> Error {
    let new_topic = match has_grown {
        true => {
            "write the source's rows to a new topic (this one has grown, and still holds deleted rows), name that in [source], "
        }
        false => "",
    };
    let start = if has_start { "remove `start` from [source], " } else { "" };
    Error::Fatal(format!(
        "{loss}; to reload it, {new_topic}{start}run `purlin connect delete FILE`, delete this pipeline's \
         rows (or drop the table, if nothing else writes to it), and run the pipeline again; to keep those \
         rows, set deleted_records = \"skip\" in [source]"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_sink_needs_the_tombstones_that_follow_an_addition() {
        let reported = Tombstones { removed_below: Offset(20), applied_below: Offset(30) };
        let needless = |ends, starts: [i64; 3]| {
            let partition_additions = PartitionAdditions::of(ends, 3);
            [0, 1, 2].map(|index| {
                unneeded_below(reported, &partition_additions, &starts.map(Offset), index).0
            })
        };
        assert_eq!(needless("", [0; 3]), [30; 3]);
        assert_eq!(needless("5;8,40", [0; 3]), [5, 0, 0]);
        assert_eq!(needless("5;8,40", [5, 0, 0]), [8, 30, 0]);
        assert_eq!(needless("5;8,40", [8, 40, 0]), [30; 3]);
        assert_eq!(needless("0,0", [0; 3]), [30; 3]);
    }
}
