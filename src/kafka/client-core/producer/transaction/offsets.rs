//! Consumer offsets that are committed with a transaction.

use purlin_base::types::{LeaderEpoch, Offset};
use std::collections::BTreeMap;

/// Offsets of one group, for
/// [`TransactionalProducer::send_offsets`](super::TransactionalProducer::send_offsets).
///
/// A group member gets them from [`GroupConsumer::offsets`](crate::GroupConsumer::offsets),
/// which lets the coordinator reject a former owner of the partitions (KIP-447).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOffsets {
    pub(super) group: String,
    /// The metadata string that is committed with each offset.
    pub(crate) metadata: String,
    /// The id and the epoch of the group member, or `None` if the consumer assigns its own
    /// partitions.
    pub(crate) member: Option<(String, i32)>,
    /// By topic and partition, the next offset to read and its leader epoch.
    pub(super) topics: BTreeMap<String, BTreeMap<i32, (Offset, LeaderEpoch)>>,
}

impl GroupOffsets {
    /// No offsets yet, for a consumer that assigns its own partitions.
    #[must_use]
    pub fn new(group: impl Into<String>) -> Self {
        Self { group: group.into(), member: None, metadata: String::new(), topics: BTreeMap::new() }
    }

    /// Sets the offset of the next record to read from a partition.
    pub fn set(&mut self, topic: &str, partition: i32, next: Offset) {
        self.set_with_epoch(topic, partition, (next, LeaderEpoch::NONE));
    }

    pub(crate) fn set_with_epoch(
        &mut self,
        topic: &str,
        partition: i32,
        position: (Offset, LeaderEpoch),
    ) {
        self.topics.entry(topic.to_owned()).or_default().insert(partition, position);
    }

    /// Whether it has no offsets.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }
}
