//! The positions of groups, on their way from the coordinators to the catalog of tiered storage.
//! Pages travel between nodes, so the order of their fields is a format.

use super::{Offset, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// By group.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    pub(crate) offsets: BTreeMap<String, Vec<CommittedOffset>>,
    pub(crate) shares: BTreeMap<String, Vec<SharePosition>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CommittedOffset {
    pub(crate) topic: String,
    /// Zero if the commit did not record it.
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionIndex,
    pub(crate) offset: Offset,
    pub(crate) metadata: String,
}

#[derive(Debug)]
pub(crate) struct SharePosition {
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionIndex,
    pub(crate) start: Offset,
    /// Inclusive ranges above the start.
    pub(crate) finished: Vec<(Offset, Offset)>,
}

/// Where a page begins: with a group, or after one of its partitions.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OffsetsCursor {
    pub(crate) group: String,
    pub(crate) after: Option<(String, PartitionIndex)>,
}

/// Some of the groups of one shard.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OffsetsPage {
    pub(crate) offsets: BTreeMap<String, Vec<CommittedOffset>>,
    pub(crate) share_groups: Vec<String>,
    pub(crate) next: Option<OffsetsCursor>,
}
