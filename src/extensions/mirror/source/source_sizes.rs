//! How many bytes a mirror would copy, including those that only the source's object store has.
//!
//! Purlin reports the size of its remote tier. Kafka reports only where its local log starts, so
//! the earlier (evicted) offsets are estimated from the topic's mean record size.

use super::{Source, Topics};
use crate::api::TopicSize;
use crate::limits::STALL_TIMEOUT;
use futures::StreamExt as _;
use futures::future::join_all;
use purlin_admin_api::tier_usage::TierUsage;
use purlin_base::protocol::messages::list_offsets::ListOffsetsRequest;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::Offset;
use purlin_client_core::admin::TopicPartition;
use purlin_client_core::bulk::{Bound, Offsets};
use purlin_client_core::cluster::TopicInfo;
use purlin_replication::partition::Isolation;
use std::collections::BTreeMap;
use tokio::time::{Instant, timeout_at};

/// The bytes that are read to find a topic's mean record size, if its local logs have fewer.
const SAMPLE_BYTES: usize = 256 * 1024;
/// The most topics that are measured concurrently.
const TOPICS_AT_ONCE: usize = 8;

/// The first version of ListOffsets that knows the local start (KIP-405).
const LOCAL_START_VERSION: i16 = 8;

/// One partition of the source.
#[derive(Debug, Clone, Copy)]
struct Extent {
    start: Offset,
    /// The first offset on the brokers' disks. Earlier ones are only in the object store.
    local_start: Offset,
    end: Offset,
    /// The local size of the partition's largest replica.
    local_bytes: u64,
}

impl Extent {
    /// The number of offsets that only the object store has.
    fn evicted(&self) -> u64 {
        self.local_start.since(self.start).unsigned_abs()
    }
}

/// The number of offsets and bytes in a part of a topic, from which a mean record size follows.
#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    offsets: u64,
    bytes: u64,
}

/// Fills in the `bytes` of each row. A size that cannot be found stays `None`.
pub(crate) async fn measure(
    source: &Source,
    topics: &Topics,
    [starts, ends]: [&Offsets; 2],
    rows: &mut [TopicSize],
) {
    let nodes = source.cluster.snapshot().brokers.into_keys();
    let usages = join_all(nodes.map(|node| source.admin.usage(node))).await;
    let Ok(local_starts) = local_starts(source, topics).await else { return };
    let extent = |topic_partition: TopicPartition| {
        let start = *starts.get(&topic_partition)?;
        let end = start.max(*ends.get(&topic_partition)?);
        let replicas = usages.iter().flatten().filter_map(|usage| usage.get(&topic_partition));
        Some(Extent {
            start,
            local_start: local_starts
                .get(&topic_partition)
                .map_or(start, |local| (*local).clamp(start, end)),
            end,
            local_bytes: replicas.map(|replica| replica.bytes.unsigned_abs()).max()?,
        })
    };
    let deadline = Instant::now() + STALL_TIMEOUT;
    let measure = async |row: &mut TopicSize| {
        let extents = (0..).take(row.partitions).map(|index| extent((row.topic.clone(), index)));
        let extents: Vec<Extent> = extents.collect::<Option<_>>()?;
        if extents.iter().all(|extent| extent.evicted() == 0) {
            row.bytes = Some(local(&extents).bytes);
            return Some(());
        }
        let topic = topics.get(&row.topic)?;
        row.bytes = timeout_at(deadline, reported(source, topic, &extents)).await.ok()?;
        if row.bytes.is_none() {
            let sample = timeout_at(deadline, sample(source, topic, &extents)).await;
            row.bytes = estimate(&extents, sample.ok().flatten().unwrap_or_default());
            row.is_estimate = row.bytes.is_some();
        }
        Some(())
    };
    futures::stream::iter(rows).map(measure).buffer_unordered(TOPICS_AT_ONCE).count().await;
}

/// The local log start of each partition. The result is empty if the source's Kafka version
/// predates tiered storage, because it would read the request as a lookup by timestamp.
async fn local_starts(source: &Source, topics: &Topics) -> crate::error::Result<Offsets> {
    let connection = source.cluster.any_connection().await?;
    if connection.version_of::<ListOffsetsRequest>(i16::MAX) < Some(LOCAL_START_VERSION) {
        return Ok(Offsets::new());
    }
    source.offsets(topics, Bound::LocalStart).await
}

/// The offsets and bytes of the local logs, summed over the partitions.
fn local(extents: &[Extent]) -> Sample {
    Sample {
        offsets: extents
            .iter()
            .map(|extent| extent.end.since(extent.local_start).unsigned_abs())
            .sum(),
        bytes: extents.iter().map(|extent| extent.local_bytes).sum(),
    }
}

/// The topic's exact size, if the source is a Purlin cluster that reports the size of its remote
/// tier.
async fn reported(source: &Source, topic: &TopicInfo, extents: &[Extent]) -> Option<u64> {
    let nodes = source.cluster.snapshot().brokers.into_keys();
    let reports =
        join_all(nodes.map(|node| source.admin.replicas().topic_usage(node, topic))).await;
    let mut tiers = BTreeMap::<i32, TierUsage>::new();
    for (index, _, usage) in reports.into_iter().flatten().flatten() {
        if let Some(usage) = usage {
            tiers.entry(index).or_default().merge(usage);
        }
    }
    let bytes = |(index, extent): (i32, &Extent)| {
        if extent.evicted() == 0 {
            return Some(extent.local_bytes);
        }
        // Only the local bytes that are not uploaded yet are added, because the others are already
        // counted in the remote tier.
        let tier = tiers.get(&index)?;
        Some(tier.remote_bytes? + tier.pending_bytes?)
    };
    (0..).zip(extents).map(bytes).sum()
}

/// Measures the first evicted records, unless the local ones are enough for a mean.
async fn sample(source: &Source, topic: &TopicInfo, extents: &[Extent]) -> Option<Sample> {
    if local(extents).bytes >= SAMPLE_BYTES as u64 {
        return None;
    }
    let (index, extent) = (0..).zip(extents).max_by_key(|(_, extent)| extent.evicted())?;
    let read = source.read(topic, index, extent.start, SAMPLE_BYTES, Isolation::ReadUncommitted);
    let records = Box::pin(read).await.ok()?.records?;
    let mut sample = Sample::default();
    for (header, batch) in BatchIter::new(&records).map_while(Result::ok) {
        sample.offsets += u64::from(header.last_offset_delta.unsigned_abs()) + 1;
        sample.bytes += batch.len() as u64;
    }
    Some(sample)
}

/// Estimates the topic's size. Returns `None` if no record shows how large the evicted ones are.
fn estimate(extents: &[Extent], sample: Sample) -> Option<u64> {
    let local = local(extents);
    let evicted: u128 = extents.iter().map(|extent| u128::from(extent.evicted())).sum();
    let bytes = evicted.checked_mul(u128::from(local.bytes + sample.bytes))?;
    let remote = bytes.checked_div(u128::from(local.offsets + sample.offsets))?;
    local.bytes.checked_add(remote.try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(local_start: i64, local_bytes: u64) -> Extent {
        Extent {
            start: Offset(100),
            local_start: Offset(local_start),
            end: Offset(20_100),
            local_bytes,
        }
    }

    #[test]
    fn evicted_records_count_with_the_mean_size_of_the_known_ones() {
        let none = Sample::default();
        assert_eq!(estimate(&[extent(18_100, 2_000_000)], none), Some(20_000_000));
        let idle = extent(20_100, 0);
        assert_eq!(estimate(&[idle, extent(100, 20_000_000)], none), Some(40_000_000));
        assert_eq!(estimate(&[idle], Sample { offsets: 250, bytes: 250_000 }), Some(20_000_000));
        assert_eq!(estimate(&[idle], none), None);
    }
}
