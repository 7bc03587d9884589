//! What a step may look at besides its own state: the time, and the cluster's topics.

use purlin_base::protocol::Str;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, TimestampMs, TopicId};
use std::collections::BTreeSet;

/// The time of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// The monotonic time in milliseconds, for sessions and timeouts.
    pub monotonic_ms: i64,
    /// The wall-clock time, for stored records.
    pub time: TimestampMs,
}

/// A topic, as a state machine sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// Its name.
    pub name: Str,
    /// Its id.
    pub id: TopicId,
    /// How many partitions it has, from 0 on.
    pub partition_count: i32,
}

impl Topic {
    /// Whether it has this partition.
    #[must_use]
    pub fn has(&self, partition: PartitionIndex) -> bool {
        (0..self.partition_count).contains(&partition.0)
    }
}

/// Topics that were created, deleted, or got more partitions.
#[derive(Debug, Clone, Default)]
pub struct TopicsChange {
    /// Names of the topics that are there and are new or changed.
    pub changed: BTreeSet<Str>,
    /// Topics that are gone, by name and id. A name may also be among `changed`: it was created
    /// anew.
    pub deleted: BTreeSet<(Str, TopicId)>,
}

/// The topics of the cluster at the time of a step.
pub trait Topics {
    /// The topic of that name.
    fn by_name(&self, name: &str) -> Option<Topic>;
    /// The topic of that id.
    fn by_id(&self, id: TopicId) -> Option<Topic>;
    /// Calls `each` with every topic's name, in order.
    fn each_name(&self, each: &mut dyn FnMut(&str));
    fn leader(&self, _: TopicId, _: PartitionIndex) -> Option<NodeId> {
        None
    }
    /// The leader epoch of each partition of a topic, in order.
    fn leader_epochs(&self, _: TopicId) -> Vec<LeaderEpoch> {
        Vec::new()
    }
    /// Whether a mirror has ever copied a topic into this cluster.
    fn has_mirrored(&self) -> bool {
        false
    }
    /// The part of the time from `since` to `now` that counts towards the expiry of a committed
    /// offset. While a copy's source is gone, nothing refreshes the offsets that a failover will
    /// need.
    fn counted_ms(
        &self,
        _: TopicId,
        _: PartitionIndex,
        since: TimestampMs,
        now: TimestampMs,
    ) -> i64 {
        now.since(since).0
    }
    /// Whether the topic was promoted or failed over.
    fn is_cut_over(&self, _: TopicId) -> bool {
        false
    }
    /// Where a mirror's copy of a partition ended, if a position with this leader epoch may be the
    /// source's.
    fn fork(&self, _: TopicId, _: PartitionIndex, _: LeaderEpoch) -> Option<Offset> {
        None
    }
    /// The leader epochs below this one are those of deleted topics of the same name.
    fn first_epoch(&self, _: TopicId) -> LeaderEpoch {
        LeaderEpoch::ZERO
    }
    /// Where a partition ended when it was restored. Up to there it has the offsets of its
    /// original.
    fn restored_end(&self, _: TopicId, _: PartitionIndex) -> Option<Offset> {
        None
    }
    /// The log start offset that the cluster has decided.
    fn log_start(&self, _: TopicId, _: PartitionIndex) -> Offset {
        Offset::ZERO
    }
    /// Whether the cluster has one node.
    fn is_single_node(&self) -> bool {
        false
    }
    /// A numeric config that is set for this group.
    fn group_config(&self, _group: &str, _key: &str) -> Option<i32> {
        None
    }
}
