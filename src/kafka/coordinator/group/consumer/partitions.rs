//! Sets of partitions, and their forms on the wire and in the records of `__consumer_offsets`.

use crate::group::record::TopicPartitions;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::consumer_group_heartbeat::AssignedTopicPartitions;
use purlin_base::types::{PartitionId, PartitionIndex, TopicId};
use std::collections::BTreeSet;

/// A set of partitions, ordered by topic.
pub(super) type Partitions = BTreeSet<PartitionId>;

/// The partitions of each topic.
pub(super) fn by_topic(partitions: &Partitions) -> Vec<(TopicId, Vec<PartitionIndex>)> {
    let mut topics: Vec<(TopicId, Vec<PartitionIndex>)> = Vec::new();
    for &PartitionId { topic_id: topic, partition } in partitions {
        match topics.last_mut() {
            Some((last, partitions)) if *last == topic => partitions.push(partition),
            _ => topics.push((topic, vec![partition])),
        }
    }
    topics
}

/// Converts partitions to their form in records.
pub(super) fn to_record(partitions: &Partitions) -> Vec<TopicPartitions> {
    let topics = by_topic(partitions).into_iter();
    topics
        .map(|(topic, partitions)| TopicPartitions { topic, partitions, ..Default::default() })
        .collect()
}

/// Reads partitions from their form in records.
pub(super) fn from_record(topics: &[TopicPartitions]) -> Partitions {
    let partitions = topics.iter().flat_map(|entry| {
        entry.partitions.iter().map(|index| PartitionId::new(entry.topic, *index))
    });
    partitions.collect_tree()
}

/// Converts partitions to their form in heartbeats.
pub(super) fn to_wire(partitions: &Partitions) -> Vec<AssignedTopicPartitions> {
    let topics = by_topic(partitions).into_iter();
    topics
        .map(|(topic_id, partitions)| AssignedTopicPartitions {
            topic_id,
            partitions,
            ..Default::default()
        })
        .collect()
}

/// Reads partitions from their form in heartbeats.
pub(super) fn from_wire(topics: &[AssignedTopicPartitions]) -> Partitions {
    let partitions = topics.iter().flat_map(|entry| {
        entry.partitions.iter().map(|index| PartitionId::new(entry.topic_id, *index))
    });
    partitions.collect_tree()
}
