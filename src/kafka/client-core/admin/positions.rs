//! The positions of consumer groups. A *position* is a group's progress in a partition, such as its
//! lag. The CLI, the web console and the HTTP port share this code.
//!
//! A group has a position wherever it has a commit, and wherever a member reads without one.

use super::{Admin, GroupMember, TopicPartition};
use crate::coordinator::Coordinator;
use crate::group::offsets;
use crate::{Error, requests};
use futures::lock::Mutex;
use purlin_admin_api::lag::{Activity, Detail, GroupPosition};
use purlin_admin_api::tags::POSITION_TAG;
use purlin_base::protocol::messages::offset_fetch::OffsetFetchGroupResult;
use purlin_base::types::Offset;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one topic's leaders may take to report its offsets: a listing must not hang on a
/// partition whose leader is down.
const LEADERS_WAIT_MAX: Duration = Duration::from_secs(3);

/// The start and end of each partition of a topic.
type Ranges = BTreeMap<i32, (Offset, Offset)>;

/// What is known of a group in one partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct PartitionPosition {
    pub committed: Option<Offset>,
    /// The partition's start and end.
    pub range: Option<(Offset, Offset)>,
    /// The figures that a Purlin coordinator adds.
    pub detail: Option<Detail>,
}

impl PartitionPosition {
    /// The group's lag, the age of its next record, and the number of offsets that were deleted
    /// before it had committed them.
    pub fn position(&self) -> GroupPosition {
        match self.committed {
            Some(committed) => GroupPosition::new(committed, self.range, self.detail),
            None => GroupPosition::uncommitted(self.range, self.detail),
        }
    }
}

/// A group's positions in all partitions that it reads.
#[derive(Debug, Clone, Default)]
pub struct GroupPositions {
    pub partitions: BTreeMap<TopicPartition, PartitionPosition>,
    /// What the coordinator has seen of the members. Kafka and older releases do not tell.
    pub activity: Option<Activity>,
}

impl GroupPositions {
    /// Reads one group of the response to [`requests::positions`]. The ranges are left unknown.
    pub fn from_response(group: &OffsetFetchGroupResult) -> Self {
        let mut partitions = BTreeMap::new();
        for topic in &group.topics {
            for row in &topic.partitions {
                let committed = Some(row.committed_offset).filter(|offset| *offset >= Offset::ZERO);
                let tagged = row.unknown_tagged_fields.get(POSITION_TAG);
                let detail = tagged.and_then(|json| Detail::decode(json));
                if committed.is_some() || detail.is_some() {
                    let position = PartitionPosition { committed, range: None, detail };
                    partitions.insert((topic.name.to_string(), row.partition_index.0), position);
                }
            }
        }
        let tagged = group.unknown_tagged_fields.get(POSITION_TAG);
        Self { partitions, activity: tagged.and_then(|json| Activity::decode(json)) }
    }

    /// Whether the coordinator has left out the assigned partitions that have no commit, so that
    /// the caller has to [add them](Self::add_assigned).
    pub fn lacks_assigned(&self) -> bool {
        self.activity.is_none()
    }

    /// Adds the members' partitions that have no commit, unless the coordinator has listed them.
    pub fn add_assigned(&mut self, members: &[GroupMember]) {
        if self.lacks_assigned() {
            for topic_partition in members.iter().flat_map(|member| &member.partitions) {
                self.partitions.entry(topic_partition.clone()).or_default();
            }
        }
    }

    /// The position over all partitions.
    pub fn total(&self) -> GroupPosition {
        GroupPosition::total(self.partitions.values().map(PartitionPosition::position))
    }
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

    /// The group's positions. A caller that knows the group's `members` can save a request.
    pub async fn of(
        &self,
        group: &str,
        members: Option<&[GroupMember]>,
    ) -> Result<GroupPositions, Error> {
        let coordinator = Coordinator::new(self.admin.cluster.clone(), group);
        let mut positions =
            GroupPositions::from_response(&offsets::fetch_details(&coordinator).await?);
        match members {
            Some(members) => positions.add_assigned(members),
            None if positions.lacks_assigned() => {
                let info = Box::pin(self.admin.describe_group(group)).await;
                let members = requests::default_if_no_group(info.map(|info| info.members))?;
                positions.add_assigned(&members);
            }
            None => {}
        }
        for (topic_partition, position) in &mut positions.partitions {
            position.range = self.range(topic_partition).await;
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
