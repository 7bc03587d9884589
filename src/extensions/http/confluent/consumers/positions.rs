//! The partitions of a consumer *instance*, and its *position* (next offset) in each. An instance
//! is a consumer that the node runs for a client of Confluent's REST Proxy API v2. A position is
//! *pending* while its offset is yet to be chosen by `auto.offset.reset`.

use super::offsets::is_current;
use super::requests::Commit;
use crate::confluent::error::{ILLEGAL_STATE, confluent_error};
use crate::read::{Position, ReadPosition, find_available_positions, find_positions, find_topic};
use crate::{Caller, Error, Host};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::StartAt;
use purlin_client_core::consumer::AssignedPartition;
use purlin_security::access::{Operation, Resource};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The most topics that an instance remembers beyond those that it is assigned.
const FORMER_TOPICS_MAX: usize = 1_000;

/// The time between two attempts to look up the offsets of pending positions.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Positions {
    /// The position in each assigned partition. The offset is [`Offset::NONE`] where it is yet to
    /// be chosen.
    read_positions: BTreeMap<AssignedPartition, ReadPosition>,
    /// The id with which each topic was first assigned. Another id shows that it was re-created.
    first_ids: BTreeMap<Arc<str>, TopicId>,
}

/// The topic's id, if the partition exists and the caller may read it.
pub(super) async fn require_readable(
    caller: &Caller,
    (topic, partition): &AssignedPartition,
) -> Result<TopicId, Error> {
    caller.require(Operation::Read, Resource::topic(topic))?;
    find_topic(caller, topic, &[*partition]).await.map(|(id, _)| id)
}

impl Positions {
    pub(super) fn read_positions(&self) -> impl ExactSizeIterator<Item = &ReadPosition> {
        self.read_positions.values()
    }

    pub(super) fn set(&mut self, read_position: ReadPosition) {
        self.first_ids.entry(Arc::clone(&read_position.topic)).or_insert(read_position.topic_id);
        self.read_positions
            .insert((Arc::clone(&read_position.topic), read_position.at.partition), read_position);
    }

    pub(super) fn remove(&mut self, read_position: &ReadPosition) {
        self.read_positions.remove(&(Arc::clone(&read_position.topic), read_position.at.partition));
    }

    /// Replaces the assignment with `starts`, each a topic, its id, a partition and an offset.
    /// Partitions that stay assigned keep their position.
    pub(super) fn assign(&mut self, starts: Vec<(Arc<str>, TopicId, i32, Offset)>) {
        let mut before = std::mem::take(&mut self.read_positions);
        for (topic, topic_id, partition, offset) in starts {
            let kept = before
                .remove(&(Arc::clone(&topic), partition))
                .filter(|position| position.topic_id == topic_id);
            self.set(kept.unwrap_or(ReadPosition {
                topic,
                topic_id,
                at: Position::new(partition, offset),
            }));
        }
        if self.first_ids.len() > self.read_positions.len() + FORMER_TOPICS_MAX {
            let assigned: BTreeSet<_> =
                self.read_positions.keys().map(|(topic, _)| topic).collect_tree();
            self.first_ids.retain(|topic, _| assigned.contains(topic));
        }
    }

    /// The positions whose offsets are known, as commits.
    pub(super) fn commits(&self) -> Vec<Commit> {
        let known =
            self.read_positions.iter().filter(|(_, read_position)| !read_position.at.is_pending());
        let commit = |(partition, read_position): (&AssignedPartition, &ReadPosition)| Commit {
            topic_id: read_position.topic_id,
            partition: partition.clone(),
            offset: read_position.at.offset,
            metadata: String::new(),
        };
        known.map(commit).collect()
    }

    /// Whether an offset that the client wants to commit may come from a deleted topic of the same
    /// name, and so would skip records of the new topic.
    pub(super) fn is_outdated(&self, commit: &Commit) -> bool {
        let Commit { topic_id, partition: partition @ (topic, _), offset, .. } = commit;
        let has_reached = |position: &ReadPosition| {
            position.topic_id == *topic_id && position.at.offset >= *offset
        };
        self.first_ids.get(topic).is_some_and(|first| first != topic_id)
            && !self.read_positions.get(partition).is_some_and(has_reached)
    }

    /// The positions as commits, without those of deleted topics. The offsets of a deleted topic
    /// would skip records of a new topic with that name.
    pub(super) fn current_commits(&self, host: &dyn Host) -> Vec<Commit> {
        let mut commits = self.commits();
        commits.retain(|commit| is_current(host, commit));
        commits
    }

    /// Moves the position of each partition to its target. If any partition cannot be moved, no
    /// position changes.
    pub(super) async fn seek(
        &mut self,
        caller: &Caller,
        targets: Vec<(AssignedPartition, StartAt)>,
    ) -> Result<(), Error> {
        let mut lookups: BTreeMap<_, Vec<i32>> = BTreeMap::new();
        for (partition, start) in targets {
            let topic_id = require_readable(caller, &partition).await?;
            let is_assigned = self.read_positions.contains_key(&partition);
            let (topic, index) = partition;
            if !is_assigned {
                return Err(confluent_error(
                    ILLEGAL_STATE,
                    format!("{topic}-{index} is not assigned to this instance"),
                ));
            }
            let indexes = lookups.entry((topic, topic_id, start)).or_default();
            if !indexes.contains(&index) {
                indexes.push(index);
            }
        }
        let session = caller.session().await?;
        let mut read_positions = Vec::new();
        for ((topic, topic_id, start), partitions) in lookups {
            read_positions
                .extend(find_positions(&session, &topic, topic_id, &partitions, start).await?);
        }
        read_positions.into_iter().for_each(|read_position| self.set(read_position));
        Ok(())
    }

    /// A copy with only the partitions whose offsets are yet to be chosen.
    pub(super) fn pending(&self) -> Self {
        let mut pending = Self::default();
        self.read_positions()
            .filter(|position| position.at.is_pending())
            .for_each(|position| pending.set(position.clone()));
        pending
    }

    /// Repeats [`Self::resolve_pending`] until some partition has an offset. It never returns if
    /// there are no partitions.
    pub(super) async fn resolve_any_pending(
        mut self,
        caller: &Caller,
        reset: Option<StartAt>,
    ) -> Result<Self, Error> {
        if self.read_positions.is_empty() {
            return std::future::pending().await;
        }
        while self.read_positions().all(|position| position.at.is_pending()) {
            sleep(LOOKUP_INTERVAL).await;
            self.resolve_pending(caller, reset).await?;
        }
        Ok(self)
    }

    /// Chooses the missing offsets by `auto.offset.reset`, in the partitions that are available.
    pub(super) async fn resolve_pending(
        &mut self,
        caller: &Caller,
        reset: Option<StartAt>,
    ) -> Result<(), Error> {
        let mut lookups: BTreeMap<_, Vec<i32>> = BTreeMap::new();
        for (partition @ (topic, index), read_position) in &self.read_positions {
            if read_position.at.is_pending() {
                let message = format!("{topic}-{index} has no committed offset; POST its position");
                let start = reset.ok_or_else(|| confluent_error(ILLEGAL_STATE, message))?;
                let topic_id = require_readable(caller, partition).await?;
                lookups.entry((Arc::clone(topic), topic_id, start)).or_default().push(*index);
            }
        }
        for ((topic, id, start), partitions) in lookups {
            let session = caller.session().await?;
            for read_position in
                find_available_positions(&session, &topic, id, &partitions, start).await?
            {
                self.set(read_position);
            }
        }
        Ok(())
    }
}
