//! What a coordinator's state machine may read during a step (one request or timer tick) besides
//! its own state: the time, and the cluster's topics.
//!
//! A mirror copies topics into this cluster from another one, which is called the source.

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
    /// The partition's current leader, if it is known.
    fn leader(&self, _: TopicId, _: PartitionIndex) -> Option<NodeId> {
        None
    }
    /// The leader epoch of each partition of a topic, in order.
    fn leader_epochs(&self, _: TopicId) -> Vec<LeaderEpoch> {
        Vec::new()
    }
    /// Whether a mirror has ever copied a topic into this cluster.
    fn has_copied_topics(&self) -> bool {
        false
    }
    /// The part of the time from `since` to `now` that counts towards the expiry of a committed
    /// offset. For a mirrored topic, the time since its last sync does not count: while the source
    /// is unreachable, nothing refreshes the copied offsets, which a failover will need.
    fn counted_ms(
        &self,
        _: TopicId,
        _: PartitionIndex,
        since: TimestampMs,
        now: TimestampMs,
    ) -> i64 {
        now.since(since).0
    }
    /// Whether the topic was mirrored, and has since been promoted or failed over to this cluster.
    fn is_cut_over(&self, _: TopicId) -> bool {
        false
    }
    /// The offset at which the mirroring of a partition ended, after which the two clusters hold
    /// different records. The leader epoch is that of a committed offset. The result is `None`
    /// unless that offset may have been read from the source's log.
    fn fork(&self, _: TopicId, _: PartitionIndex, _: LeaderEpoch) -> Option<Offset> {
        None
    }
    /// The lowest leader epoch that belongs to this topic. Lower epochs belong to deleted topics of
    /// the same name.
    fn first_epoch(&self, _: TopicId) -> LeaderEpoch {
        LeaderEpoch::ZERO
    }
    /// The end offset of a partition when it was restored from a backup. Up to there, its records
    /// have the same offsets as in the topic that was backed up.
    fn restored_end(&self, _: TopicId, _: PartitionIndex) -> Option<Offset> {
        None
    }
    /// The partition's log start offset, as committed in the cluster's metadata.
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
