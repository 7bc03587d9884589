//! One step of a shard: what it may look at, and what it has decided.

use super::api::{Response, Ticket};
use super::record::Encoded;
use crate::limits::{GROUP_COMMIT_BYTES_MAX, GROUP_STEP_BYTES};
use purlin_base::protocol::Str;
use purlin_base::types::{PartitionIndex, TimestampMs, TopicId};
use std::collections::BTreeSet;

/// The time of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// For sessions and timeouts: milliseconds on a clock that never goes back.
    pub monotonic_ms: i64,
    /// For what is stored: the wall clock.
    pub time: TimestampMs,
}

/// A topic, as groups see it.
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
    fn leader(
        &self,
        _: TopicId,
        _: purlin_base::types::PartitionIndex,
    ) -> Option<purlin_base::types::NodeId> {
        None
    }
    /// That of each partition, in order.
    fn leader_epochs(&self, _: TopicId) -> Vec<purlin_base::types::LeaderEpoch> {
        Vec::new()
    }
    /// Whether a mirror has ever copied a topic into this cluster.
    fn has_mirrored(&self) -> bool {
        false
    }
    /// The part of the time from `since` to `now` that counts towards the expiry of a committed offset.
    /// While a copy's source is gone, nothing refreshes the offsets that a failover will need.
    fn counted_ms(
        &self,
        _: TopicId,
        _: PartitionIndex,
        since: purlin_base::types::TimestampMs,
        now: purlin_base::types::TimestampMs,
    ) -> i64 {
        now.since(since).0
    }
    /// Whether the topic was promoted or failed over.
    fn is_cut_over(&self, _: TopicId) -> bool {
        false
    }
    /// Where a mirror's copy of a partition ended, if a position with this leader epoch may be the source's.
    fn fork(
        &self,
        _: TopicId,
        _: PartitionIndex,
        _: purlin_base::types::LeaderEpoch,
    ) -> Option<purlin_base::types::Offset> {
        None
    }
    /// The leader epochs below this one are those of deleted topics of the same name.
    fn first_epoch(&self, _: TopicId) -> purlin_base::types::LeaderEpoch {
        purlin_base::types::LeaderEpoch::ZERO
    }
    /// Where a partition ended when it was restored. Up to there it has the offsets of its original.
    fn restored_end(&self, _: TopicId, _: PartitionIndex) -> Option<purlin_base::types::Offset> {
        None
    }
    /// The log start offset that the cluster has decided.
    fn log_start(&self, _: TopicId, _: PartitionIndex) -> purlin_base::types::Offset {
        purlin_base::types::Offset::ZERO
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

/// What a step decided.
#[derive(Debug, Default)]
#[must_use]
pub struct Effects {
    /// To be written as one batch, so that all of it happens or nothing. They are replayed already.
    pub records: Vec<Encoded>,
    /// To be sent once the records, and all before them, are committed.
    pub responses: Vec<(Ticket, Response)>,
}

/// A step under way.
pub(super) struct Step<'a> {
    pub(super) now: Now,
    pub(super) topics: &'a dyn Topics,
    /// Set if ACLs limit the topics that the caller may describe.
    pub(super) viewer: Option<super::Viewer>,
    effects: Effects,
    bytes: usize,
    /// Whether the step has taken its time already.
    has_worked: bool,
}

impl<'a> Step<'a> {
    pub(super) fn new(now: Now, topics: &'a dyn Topics) -> Self {
        Self { now, topics, viewer: None, effects: Effects::default(), bytes: 0, has_worked: false }
    }

    /// Answers a call: this one, or one that has waited.
    pub(super) fn respond(&mut self, ticket: Ticket, response: Response) {
        self.effects.responses.push((ticket, response));
    }

    /// Adds a record, after it was replayed.
    pub(super) fn record(&mut self, record: Encoded) {
        self.bytes += record.key.len() + record.value.as_ref().map_or(0, bytes::Bytes::len);
        self.effects.records.push(record);
    }

    /// Says that the step has taken some milliseconds: what can wait is left to the next.
    pub(super) fn has_worked(&mut self) {
        self.has_worked = true;
    }

    /// Whether work that can wait for another step should do so.
    pub(super) fn is_large(&self) -> bool {
        self.has_worked || self.bytes >= GROUP_STEP_BYTES
    }

    /// Whether even work that should not wait has to.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= GROUP_COMMIT_BYTES_MAX
    }

    pub(super) fn into_effects(self) -> Effects {
        self.effects
    }
}
