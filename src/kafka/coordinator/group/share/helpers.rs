//! The partitions that a member serves beyond its own, so that no job waits beside an idle worker.
//!
//! librdkafka, and Java with a record limit, fetch from one node at a time and wait at each that is
//! idle. So a member gets a further node only while that has a backlog.

use super::assignor::Assignment;
use crate::group::{Topic, Topics};
use crate::limits::share::SHARED_PARTITIONS_MAX;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{PartitionId, PartitionIndex};
use std::collections::BTreeSet;

/// Extends a member's assignment by partitions with a backlog and, for a small subscription, by
/// those on nodes that it already fetches from. Returns whether it still lacks some.
pub(super) fn add_shared_partitions(
    assigned: &mut Assignment,
    subscribed: &[Topic],
    backlogs: &Assignment,
    topics: &dyn Topics,
) -> bool {
    let total: usize = subscribed.iter().map(|topic| topic.partition_count as usize).sum();
    if total <= SHARED_PARTITIONS_MAX {
        let nodes: BTreeSet<_> = assigned
            .iter()
            .filter_map(|id| topics.leader(id.topic_id, id.partition))
            .collect_tree();
        let all = subscribed.iter().flat_map(|topic| {
            (0..topic.partition_count)
                .map(|index| PartitionId::new(topic.id, PartitionIndex(index)))
        });
        assigned.extend(all.filter(|id| {
            topics.leader(id.topic_id, id.partition).is_some_and(|node| nodes.contains(&node))
        }));
    }
    assigned.extend(
        backlogs.iter().filter(|id| subscribed.iter().any(|topic| topic.id == id.topic_id)),
    );
    assigned.len() < total
}
