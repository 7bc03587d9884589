//! The partitions' sizes, as the controller collects them from the nodes to plan replica moves.

use purlin_base::types::{PartitionId, PartitionIndex, TopicId};
use std::collections::BTreeMap;

/// The size of each partition's largest replica.
#[derive(Debug, Default)]
pub(crate) struct Sizes {
    bytes: BTreeMap<PartitionId, u64>,
    /// Whether the report of some node is missing.
    pub(super) incomplete: bool,
}

impl Sizes {
    /// Adds one node's report, or notes that it is missing.
    pub(crate) fn add(&mut self, report: Option<Vec<(TopicId, PartitionIndex, u64)>>) {
        self.incomplete |= report.is_none();
        for (topic, index, bytes) in report.into_iter().flatten() {
            let largest = self.bytes.entry(PartitionId::new(topic, index)).or_default();
            *largest = bytes.max(*largest);
        }
    }

    /// The partition's size, or `None` if no node has reported it.
    pub(super) fn get(&self, topic: TopicId, index: PartitionIndex) -> Option<u64> {
        self.bytes.get(&PartitionId::new(topic, index)).copied()
    }

    /// The partition's size, or zero if no node has reported it.
    pub(super) fn of(&self, topic: TopicId, index: PartitionIndex) -> u64 {
        self.get(topic, index).unwrap_or(0)
    }
}
