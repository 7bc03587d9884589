//! How far consumer groups and share groups have read. The group coordinators send these positions
//! in pages. They are saved in the catalog, the description of the cluster in the object store, so
//! that a restore can bring them back. Pages travel between nodes, so the order of their fields is
//! part of the wire format.

use purlin_base::types::{Offset, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The positions of groups, keyed by group.
#[derive(Debug, Default)]
pub struct Positions {
    /// The committed offsets of consumer groups.
    pub offsets: BTreeMap<String, Vec<CommittedOffset>>,
    /// The positions of share groups.
    pub shares: BTreeMap<String, Vec<SharePosition>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CommittedOffset {
    pub topic: String,
    /// The topic's id, which is zero if the commit did not record it.
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub metadata: String,
}

/// A share group's progress in one partition. It has finished every offset below `start`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SharePosition {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub start: Offset,
    /// The finished offsets above `start`, as inclusive ranges.
    pub finished: Vec<(Offset, Offset)>,
}

/// Where a page begins: with a group, or after one of its partitions.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct OffsetsCursor {
    pub group: String,
    /// The topic and partition after which the page continues within `group`.
    pub after: Option<(String, PartitionIndex)>,
}

/// One page of the groups of a coordinator shard, which serves one partition of
/// `__consumer_offsets`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct OffsetsPage {
    pub offsets: BTreeMap<String, Vec<CommittedOffset>>,
    /// The names of the share groups on this page. The page does not have their positions.
    pub share_groups: Vec<String>,
    /// Where the next page begins, or `None` on the last page.
    pub next: Option<OffsetsCursor>,
}
