//! The positions of consumer groups, and the rules for resetting them. A *position* is a group's
//! progress in a partition, such as its lag. The CLI, the web console and the HTTP port share this
//! code.

use super::{Admin, GroupMember, TopicPartition};
use crate::Error;
use crate::cluster::Snapshot;
use crate::coordinator::Coordinator;
use crate::group::offsets;
use futures::lock::Mutex;
use purlin_admin_api::lag::GroupPosition;
use purlin_base::types::Offset;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one topic's leaders may take to report its offsets: a listing must not hang on a
/// partition whose leader is down.
const LEADERS_WAIT_MAX: Duration = Duration::from_secs(3);

/// The start and end of each partition of a topic.
type Ranges = BTreeMap<i32, (Offset, Offset)>;

/// A group's committed offset and position in one partition.
#[derive(Debug, Clone, Copy)]
pub struct PartitionPosition {
    pub committed: Offset,
    /// The partition's start and end.
    pub range: Option<(Offset, Offset)>,
    /// The group's lag, the age of its next record, and the number of offsets that were deleted
    /// before it had committed them.
    pub position: GroupPosition,
}

/// Finds the positions of groups, and asks for the start and end of each topic only once.
#[derive(Debug)]
pub struct PositionReader<'a> {
    admin: &'a Admin,
    /// The offset ranges of the topics that were already looked up.
    topics: Mutex<BTreeMap<String, Ranges>>,
}

impl<'a> PositionReader<'a> {
    pub fn new(admin: &'a Admin) -> Self {
        Self { admin, topics: Mutex::default() }
    }

    /// The start and end of a partition; `None` if its topic is gone, or its leader does not respond.
    pub async fn range(&self, (topic, partition): &TopicPartition) -> Option<(Offset, Offset)> {
        let mut topics = self.topics.lock().await;
        if !topics.contains_key(topic) {
            let result =
                tokio::time::timeout(LEADERS_WAIT_MAX, self.admin.known_offsets(topic)).await;
            topics.insert(topic.clone(), result.ok().and_then(Result::ok).unwrap_or_default());
        }
        topics.get(topic)?.get(partition).copied()
    }

    /// The group's position in each partition in which it has committed.
    pub async fn of(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, PartitionPosition>, Error> {
        let coordinator = Coordinator::new(self.admin.cluster.clone(), group);
        let mut positions = BTreeMap::new();
        for (topic_partition, committed, detail) in offsets::fetch_details(&coordinator).await? {
            let range = self.range(&topic_partition).await;
            let position = GroupPosition::new(committed, range, detail);
            positions.insert(topic_partition, PartitionPosition { committed, range, position });
        }
        Ok(positions)
    }
}

/// The member to which each partition is assigned.
pub fn owners(members: &[GroupMember]) -> BTreeMap<&TopicPartition, &GroupMember> {
    let mut owners = BTreeMap::new();
    for member in members {
        owners.extend(member.partitions.iter().map(|partition| (partition, member)));
    }
    owners
}

/// The partitions that a reset moves by default, by topic: those of `committed` that still exist.
/// A group's offsets outlive their topic for a while.
pub fn partitions_to_reset<'a>(
    existing: &Snapshot,
    committed: impl Iterator<Item = &'a TopicPartition>,
) -> BTreeMap<String, Vec<i32>> {
    let mut chosen: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in committed {
        if existing.topics.get(topic).is_some_and(|info| info.partition(*partition).is_some()) {
            chosen.entry(topic.clone()).or_default().push(*partition);
        }
    }
    chosen
}

/// The offset `count` past `committed`, but within the log's start and end.
pub fn skip_ahead(committed: Offset, count: i64, (start, end): (Offset, Offset)) -> Offset {
    Offset(committed.0.saturating_add(count).max(start.0).min(end.0))
}
