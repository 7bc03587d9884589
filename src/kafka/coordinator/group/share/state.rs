//! A share group's members and their assignments. The stored fields change only when records of the
//! coordinator's log are replayed. A member's *target* is the assignment that the coordinator has
//! computed for it.

use super::assignor::Assignment;
use crate::group::Size;
use crate::group::memory::free_if_empty;
use crate::group::record::TopicPartitions;
use crate::group::record::share::ShareMemberValue;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use purlin_base::types::{PartitionId, PartitionIndex, TopicId};
use std::collections::BTreeMap;

/// Bytes that a name takes besides its text: in memory, and in the records of an assignment.
const NAME_BYTES: usize = 64;

#[derive(Debug, Default)]
pub(in crate::group) struct ShareGroup {
    pub(super) epoch: i32,
    /// The hash of the subscribed topics' ids and partition counts, when the epoch was raised.
    pub(super) topics_hash: i64,
    /// The group epoch for which the members' targets were computed.
    pub(super) assignment_epoch: i32,
    pub(super) members: BTreeMap<Str, Member>,
    /// The number of subscribers of each topic.
    pub(super) subscribers: BTreeMap<Str, usize>,
    /// The sum of [`member_bytes`].
    pub(super) bytes: usize,
    /// When the targets were computed. Not stored.
    pub(super) assigned_at_ms: Option<i64>,
    /// The number of admin requests that are changing the group's offsets, and the time at which
    /// the last of them times out. No member may join while such a request runs. Not stored.
    pub(super) holds: Option<(usize, i64)>,
}

#[derive(Debug, Default)]
pub(super) struct Member {
    /// The member's stored subscription and client details.
    pub(super) metadata: Option<ShareMemberValue>,
    pub(super) epoch: i32,
    /// The member's epoch before the current one.
    pub(super) previous_epoch: i32,
    /// The assignment that the member was last sent.
    pub(super) assigned: Assignment,
    pub(super) target: Assignment,
    /// When the member was last sent its assignment. If this is `None`, the next heartbeat sends
    /// the assignment. Each sending also initialises the share state of the member's topics. Not
    /// stored.
    pub(super) sent_at_ms: Option<i64>,
}

/// Estimates the memory that a member takes.
pub(super) fn member_bytes(metadata: &ShareMemberValue) -> usize {
    let names = metadata.topics.iter().chain(&metadata.rack);
    let names = names.chain([&metadata.client_id, &metadata.client_host]);
    8 * NAME_BYTES + names.map(|name| name.len() + NAME_BYTES).sum::<usize>()
}

pub(super) fn by_topic(assignment: &Assignment) -> BTreeMap<TopicId, Vec<PartitionIndex>> {
    let mut topics: BTreeMap<TopicId, Vec<PartitionIndex>> = BTreeMap::new();
    for id in assignment {
        topics.entry(id.topic_id).or_default().push(id.partition);
    }
    topics
}

pub(super) fn to_stored(assignment: &Assignment) -> Vec<TopicPartitions> {
    let row = |(topic, partitions)| TopicPartitions { topic, partitions, ..Default::default() };
    by_topic(assignment).into_iter().map(row).collect()
}

pub(super) fn from_stored(topics: &[TopicPartitions]) -> Assignment {
    topics
        .iter()
        .flat_map(|topic| {
            topic.partitions.iter().map(|index| PartitionId::new(topic.topic, *index))
        })
        .collect_tree()
}

impl Member {
    /// Whether this is a member that a node runs on behalf of its HTTP callers, who acknowledge
    /// records by tokens called receipts.
    pub(super) fn has_receipts(&self) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| metadata.has_receipts)
    }
}

impl ShareGroup {
    /// Estimates the size of the group's entry in a ShareGroupDescribe response.
    pub(in crate::group) fn described_size(&self) -> Size {
        let rows = self.members.values().map(|member| 1 + member.assigned.len()).sum();
        Size { rows, bytes: self.bytes }
    }

    pub(in crate::group) fn state_name(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    /// Adds or updates the member `id`, or removes it if `metadata` is `None`.
    pub(super) fn set_metadata(&mut self, id: Str, metadata: Option<ShareMemberValue>) {
        let mut member = self.members.remove(&id).unwrap_or_default();
        if let Some(old) = member.metadata.take() {
            self.bytes -= member_bytes(&old);
            for topic in &old.topics {
                match self.subscribers.get_mut(topic) {
                    Some(count) if *count > 1 => *count -= 1,
                    _ => drop(self.subscribers.remove(topic)),
                }
            }
        }
        if let Some(new) = metadata {
            self.bytes += member_bytes(&new);
            for topic in &new.topics {
                *self.subscribers.entry(topic.detach()).or_default() += 1;
            }
            self.members.insert(id, Member { metadata: Some(new), ..member });
        }
        free_if_empty(&mut self.members);
        free_if_empty(&mut self.subscribers);
    }
}
