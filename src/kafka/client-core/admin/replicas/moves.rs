//! Distinguishes a replica that a partition reassignment (a *move*) is adding from one that has
//! fallen behind. Metadata shows both as out of sync.

use super::Moving;
use crate::cluster::{PartitionInfo, TopicInfo};
use crate::partition::TopicPartition;
use purlin_base::types::NodeId;
use std::collections::BTreeMap;

/// The moves in progress, by topic and partition.
#[derive(Debug, Default)]
pub struct Moves(BTreeMap<String, BTreeMap<i32, Moving>>);

/// How a partition is replicated. A replica that is being added counts once its move is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replication {
    /// The number of replicas. During a move, it is the number from before the move.
    pub replicas: usize,
    /// The most in-sync replicas that a write can need: the number of replicas before or after the
    /// move, whichever is smaller.
    pub insync_needed_max: usize,
    /// Whether one of the `replicas` is out of sync, or a move has yet to raise their number.
    pub is_under_replicated: bool,
}

impl Moves {
    /// Adds moves as `Admin::moving` lists them. Each replaces an earlier one of its partition.
    pub fn add(&mut self, moving: BTreeMap<TopicPartition, Moving>) {
        for ((topic, partition), reassignment) in moving {
            self.0.entry(topic).or_default().insert(partition, reassignment);
        }
    }

    /// The replication of each of the topic's partitions, in their order.
    pub fn replication(&self, topic: &TopicInfo) -> Vec<Replication> {
        let moves = self.0.get(&topic.name);
        let replication_of = |(number, partition): (i32, &PartitionInfo)| {
            Replication::of(partition, moves.and_then(|moves| moves.get(&number)))
        };
        (0..).zip(&topic.partitions).map(replication_of).collect()
    }
}

impl Replication {
    /// Combines a partition's metadata with its move. The two are read separately, so `partition`
    /// may have been described just before the move began, or just after it ended.
    fn of(partition: &PartitionInfo, reassignment: Option<&Moving>) -> Self {
        let adding: &[NodeId] =
            reassignment.map(|reassignment| reassignment.adding.as_slice()).unwrap_or_default();
        let removing: &[NodeId] =
            reassignment.map(|reassignment| reassignment.removing.as_slice()).unwrap_or_default();
        let original = || partition.replicas.iter().filter(|id| !adding.contains(id));
        let removed = removing.iter().filter(|id| !partition.replicas.contains(id)).count();
        let replicas = original().count() + removed;
        let target = (replicas + adding.len()).saturating_sub(removing.len());
        Self {
            replicas,
            insync_needed_max: replicas.min(target),
            is_under_replicated: partition.isr.len() < target
                || original().any(|id| !partition.isr.contains(id))
                // A read-only partition has no leader to follow, whatever its last ISR was.
                || (replicas > 1 && partition.is_read_only()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::LeaderEpoch;

    fn ids(ids: &[i32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn partition(replicas: &[i32], isr: &[i32]) -> PartitionInfo {
        PartitionInfo {
            leader: Some(NodeId(1)),
            leader_epoch: LeaderEpoch(0),
            replicas: ids(replicas),
            isr: ids(isr),
            offline: Vec::new(),
        }
    }

    #[test]
    fn a_move_changes_neither_the_count_of_replicas_nor_what_is_missing() {
        let way = Moving { adding: ids(&[4]), removing: ids(&[3]) };
        let of = |replicas: &[i32], isr: &[i32]| {
            let replication = Replication::of(&partition(replicas, isr), Some(&way));
            (replication.replicas, replication.is_under_replicated)
        };
        assert_eq!(of(&[1, 2, 3], &[1, 2, 3]), (3, false), "before it");
        assert_eq!(of(&[1, 2, 4, 3], &[1, 2, 3]), (3, false), "during it");
        assert_eq!(of(&[1, 2, 4], &[1, 2, 4]), (3, false), "after it");
        assert_eq!(of(&[1, 2, 4, 3], &[1, 3]), (3, true), "one that stays is missing");
        assert_eq!(of(&[1, 2, 4, 3], &[1, 2]), (3, true), "one that goes is missing");
        assert!(Replication::of(&partition(&[1, 2, 4, 3], &[1, 2, 3]), None).is_under_replicated);
    }
}
