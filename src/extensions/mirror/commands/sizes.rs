//! Measures how much of a topic lies beyond given offsets, for the plan of a failback. A failback
//! reverses a mirror after a failover: it truncates the old source, and then copies to it the
//! records that were written since the failover.

use crate::error::{Error, Result, fail};
use crate::node::calls::{self, Call};
use crate::node::{Node, Task};
use crate::site::{Size, TopicOffsets};
use futures::future::join_all;
use purlin_base::types::{Offset, PartitionId};
use std::collections::BTreeMap;

/// Asks the leaders for each topic's size from `starts` on. Topics that do not exist are left out.
pub(crate) async fn request_sizes(
    task: &Task,
    starts: &TopicOffsets,
) -> Result<BTreeMap<String, Size>> {
    let image = task.node.image();
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for (name, starts) in starts {
        let Some(topic) = image.topic_by_name(name) else { continue };
        for (at, (index, partition_state)) in topic.partitions().enumerate() {
            let Some(leader) = partition_state.leader else {
                return fail(format!("{name}-{index} has no leader"));
            };
            let start = starts.get(at).copied().unwrap_or(Offset::ZERO);
            by_leader.entry(leader).or_default().push((PartitionId::new(topic.id, index), start));
        }
    }
    let requests = by_leader
        .into_iter()
        .map(|(node, led)| calls::call(task, node, move |reply| Call::Sizes(led, reply)));
    let mut sizes = BTreeMap::<_, Size>::new();
    for rows in join_all(requests).await {
        for (partition_id, size) in rows? {
            let Some(topic) = image.topic_by_id(partition_id.topic_id) else { continue };
            let total = sizes.entry(topic.name.to_string()).or_default();
            *total = total.and(size);
        }
    }
    Ok(sizes)
}

/// Measures partitions that this node leads. May wait for the disk.
pub(crate) fn measure_led_partitions(
    node: &Node,
    starts: Vec<(PartitionId, Offset)>,
) -> Result<Vec<(PartitionId, Size)>> {
    starts
        .into_iter()
        .map(|(partition_id, start)| Ok((partition_id, measure(node, partition_id, start)?)))
        .collect()
}

/// Measures one partition from `start` to its log end, including records in the remote tier.
fn measure(
    node: &Node,
    PartitionId { topic_id: id, partition: index }: PartitionId,
    start: Offset,
) -> Result<Size> {
    let image = node.image();
    let lookup = image.topic_by_id(id).zip(node.host.table.by_id(id, index));
    let (topic, partition) = lookup.ok_or_else(|| Error("a partition has moved".to_owned()))?;
    let offsets = partition.offsets()?;
    let start = start.max(offsets.log_start).min(offsets.log_end);
    let uploads = partition.uploads(offsets.leader_epoch);
    let (local_start, mut bytes) = uploads.local_tail(start)?;
    if let Some(pointer) = topic.bounds(index).pointer().filter(|_| start < local_start) {
        // The metadata has only the size of the whole remote tier, so records that exist only there
        // are estimated from their mean size.
        let in_both = bytes.saturating_sub(uploads.local_tail(pointer.end)?.1);
        let (first, _) = pointer.first;
        let part = local_start.since(start) as f64 / local_start.since(first).max(1) as f64;
        bytes += (pointer.bytes.saturating_sub(in_both) as f64 * part) as u64;
    }
    Ok(Size { records: offsets.log_end.since(start).unsigned_abs(), bytes })
}
