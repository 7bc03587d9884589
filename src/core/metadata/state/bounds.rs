//! The command that advances log starts, compaction horizons (decision 050) and remote tiers
//! (decision 080).
//!
//! Invariant: a decision counts only in the leader epoch in which it was made, so a deposed leader
//! moves no bound. The command is stored in the Raft log, so the order of its fields and variants
//! must not change.
//!
//! Each of these offsets is a bound, which the partition's leader decides. Below the compaction
//! horizon, replicas may drop tombstones and transaction markers. The remote tier is the part of
//! the log in the object store. A manifest describes it, and a `Pointer` says where the current
//! manifest is.

use super::delta::Delta;
use super::migration::OldRule;
use super::model::{State, Topic};
use super::recovery::RiskyElection;
use crate::limits::recovery::BATCH_PARTITIONS_MAX;
use purlin_base::types::bounds::{Commit, LogBounds};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::tier::{Pointer, Tier};
use purlin_base::types::{
    LeaderEpoch, Offset, PartitionEpoch, PartitionIndex, TimestampMs, TopicId,
};
use serde::{Deserialize, Serialize};

/// The command with which one node advances the bounds of partitions that it leads. Repeating it
/// changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceBounds(Vec<Advance>);

/// A leader's decision about one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advance {
    topic_id: TopicId,
    partition: PartitionIndex,
    leader_epoch: LeaderEpoch,
    bound: Bound,
}

/// The bound that a leader advances, with its new value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Bound {
    /// The start of the whole log, local and remote.
    LogStart(Offset),
    /// The compaction horizon, and the partition epoch in which the leader saw that every replica
    /// had flushed up to it. The advance is skipped if that epoch has changed since.
    Horizon(Offset, PartitionEpoch),
    /// The start of the local log, with a timestamp that no record before it exceeds.
    LocalStart(Offset, TimestampMs),
    /// Switches to a new manifest. The number is the generation of the manifest that is replaced. A
    /// pointer of `None` gives up the remote tier.
    Pointer(u64, Option<Pointer>),
    /// A high watermark that the partition has reached, and the leader epoch of the last record
    /// below it.
    Commit(Offset, LeaderEpoch),
    /// An operator acknowledges that the partition's elections so far may have lost records.
    LossAcknowledged,
    /// As `Horizon`, with the offset after the last tombstone below the horizon.
    Horizons(Offset, PartitionEpoch, Offset),
}

impl Advance {
    pub fn new(
        topic_id: TopicId,
        partition: PartitionIndex,
        leader_epoch: LeaderEpoch,
        bound: Bound,
    ) -> Self {
        Self { topic_id, partition, leader_epoch, bound }
    }

    pub fn log_start(
        topic_id: TopicId,
        partition: PartitionIndex,
        leader_epoch: LeaderEpoch,
        offset: Offset,
    ) -> Self {
        Self { topic_id, partition, leader_epoch, bound: Bound::LogStart(offset) }
    }

    pub fn commit(topic_id: TopicId, partition: PartitionIndex, commit: Commit) -> Self {
        Self::new(
            topic_id,
            partition,
            commit.leader_epoch,
            Bound::Commit(commit.end, commit.last_epoch),
        )
    }

    /// Yields this advance, preceded by a `Commit` advance if it needs one. If this advance moves a
    /// log start, `commit_if_all_deleted` gets the new start, and returns a `Commit` if that start
    /// deletes every committed record. The metadata must then keep the high watermark and its
    /// epoch, which no log shows any more.
    pub fn with_commit(
        self,
        commit_if_all_deleted: impl FnOnce(Offset) -> Option<Commit>,
    ) -> impl Iterator<Item = Self> {
        let commit = match self.bound {
            Bound::LogStart(start) | Bound::LocalStart(start, _) => commit_if_all_deleted(start),
            _ => None,
        };
        commit
            .map(|commit| Self::commit(self.topic_id, self.partition, commit))
            .into_iter()
            .chain([self])
    }
}

impl AdvanceBounds {
    /// Splits decisions into commands that each fit a Raft entry.
    pub fn batches(advances: Vec<Advance>) -> Vec<Self> {
        advances.chunks(BATCH_PARTITIONS_MAX).map(|batch| Self(batch.to_vec())).collect()
    }
}

impl FromIterator<Advance> for AdvanceBounds {
    fn from_iter<I: IntoIterator<Item = Advance>>(advances: I) -> Self {
        Self(advances.into_iter().collect())
    }
}

impl Topic {
    /// Whether any partition has ever uploaded records to the remote tier.
    pub fn has_tier(&self) -> bool {
        self.bounds.values().any(|bounds| bounds.tier.is_some())
    }

    /// The manifest pointers of the partitions that have a remote tier.
    pub fn pointers(&self) -> impl Iterator<Item = Pointer> {
        self.bounds.values().filter_map(LogBounds::pointer)
    }

    /// The partition's bounds, which are zero until a leader advances them.
    pub fn bounds(&self, index: PartitionIndex) -> LogBounds {
        self.bounds.get(&index).copied().unwrap_or_default()
    }
}

/// Applies the command. The decisions of a deposed leader are skipped, and so is a horizon if a
/// replica has restarted or joined since the leader decided it.
pub fn advance(state: &mut State, command: AdvanceBounds, delta: &mut Delta) {
    if !state.old_rules().has(OldRule::BoundsIgnored) {
        for advance in command.0 {
            advance_one(state, advance, delta);
        }
    }
}

/// Applies one decision. Returns `None` if it is skipped as outdated or invalid.
fn advance_one(state: &mut State, advance: Advance, delta: &mut Delta) -> Option<()> {
    let topic = state.topic_by_id(advance.topic_id)?;
    let partition_state = topic.partition(advance.partition)?;
    let has_leader_or_operator =
        partition_state.leader.is_some() || advance.bound == Bound::LossAcknowledged;
    (has_leader_or_operator && partition_state.leader_epoch == advance.leader_epoch)
        .then_some(())?;
    let before = topic.bounds(advance.partition);
    let after = before.merged(match advance.bound {
        Bound::LogStart(log_start) => {
            let tier = before.tier.map(|tier| Tier { start: log_start, ..tier });
            LogBounds { log_start, tier, ..before }
        }
        Bound::LocalStart(log_start, evicted_max_timestamp) => {
            let is_uploaded = log_start <= before.pointer()?.end;
            // A `Mutant` is a deliberate bug that only tests can switch on.
            (is_uploaded || Mutant::EvictedBeforeUpload.is_active()).then_some(())?;
            let tier = before.tier.map(|tier| Tier { evicted_max_timestamp, ..tier });
            LogBounds { log_start, tier, ..before }
        }
        Bound::Pointer(replaces, pointer) => {
            let generation = pointer.map_or(replaces + 1, |pointer| pointer.manifest.generation);
            (replaces == before.generation() && replaces < generation).then_some(())?;
            let start =
                pointer.map_or(before.log_start, |pointer| pointer.first.0.max(before.start()));
            let evicted_max_timestamp =
                before.tier.map_or(TimestampMs::NONE, |tier| tier.evicted_max_timestamp);
            let tier = Some(Tier { generation, start, evicted_max_timestamp, pointer });
            LogBounds { log_start: start, tier, ..before }
        }
        Bound::Horizon(horizon, partition_epoch) | Bound::Horizons(horizon, partition_epoch, _) => {
            let is_fully_in_sync = partition_state.isr.len() == partition_state.replicas.len();
            (is_fully_in_sync && partition_state.partition_epoch == partition_epoch)
                .then_some(())?;
            let tombstones = match advance.bound {
                Bound::Horizons(.., tombstones_end) => {
                    Some(tombstones_end.max(before.tombstone_horizon()))
                }
                _ => before.tombstones.and(Some(horizon)),
            };
            LogBounds { horizon, tombstones, ..before }
        }
        Bound::Commit(end, last_epoch) => {
            let commit = Some(Commit { leader_epoch: advance.leader_epoch, end, last_epoch });
            LogBounds { commit, ..before }
        }
        Bound::LossAcknowledged => {
            let name = topic.name.clone();
            state.topics.get_mut(&name)?.risky_elections.get_mut(&advance.partition)?.at =
                RiskyElection::ACKNOWLEDGED;
            delta.change_partitions(advance.topic_id, [advance.partition]);
            return Some(());
        }
    });
    if after != before {
        let name = topic.name.clone();
        state.topics.get_mut(&name)?.bounds.insert_mut(advance.partition, after);
        delta.change_partitions(advance.topic_id, [advance.partition]);
    }
    Some(())
}
