//! Gives a share group's member partitions beyond those that the assignor chose, so that records do
//! not wait while the member is idle. A partition has a backlog if its members do not keep up.
//!
//! librdkafka, and Java with a record limit, fetch from one node at a time and wait at each node
//! that has no records. Each additional node can therefore delay a member. A member gets a
//! partition on a node that it does not fetch from yet only if that partition has a backlog.

use super::assignor::Assignment;
use crate::group::{Topic, Topics};
use crate::limits::share::SHARED_PARTITIONS_MAX;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{PartitionId, PartitionIndex};
use std::collections::BTreeSet;

/// Adds the subscribed partitions that have a backlog to a member's assignment. If the subscribed
/// topics have at most `SHARED_PARTITIONS_MAX` partitions, the member also gets all those whose
/// leader it already fetches from. Returns whether the member still lacks some partitions of its
/// subscribed topics.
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
