//! Moves leadership away from nodes that have a broken network link to other nodes or to the bucket
//! (the object store). Two nodes whose direct link is broken talk through a third node, a *relay*.
//!
//! The controller keeps the state of the links between nodes only in memory. Each `LeaderMove` is
//! stored in the Raft log, so the order of its fields must not change.

use super::configs::tier;
use super::delta::Delta;
use super::election::BrokerStatuses;
use super::model::{Partition, State, Topic};
use super::sweep;
use crate::limits::recovery::BATCH_PARTITIONS_MAX;
use purlin_base::types::{NodeId, PartitionEpoch, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

/// The state of the links between nodes, as one node knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Links {
    /// The pairs that talk through a relay. They are sorted, and each has the lower id first.
    relayed: Vec<(NodeId, NodeId)>,
    /// The nodes that this one cannot reach in any way.
    pub unreachable: Vec<NodeId>,
    /// The nodes that respond to this one, but cannot connect to it in any way.
    pub locked_out: Vec<NodeId>,
}

/// Makes an in-sync replica the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaderMove {
    topic_id: TopicId,
    partition: PartitionIndex,
    /// The partition state that the choice was based on.
    partition_epoch: PartitionEpoch,
    leader: NodeId,
}

impl LeaderMove {
    pub(super) fn new(
        topic_id: TopicId,
        partition: PartitionIndex,
        current: &Partition,
        leader: NodeId,
    ) -> Self {
        Self { topic_id, partition, partition_epoch: current.partition_epoch, leader }
    }
}

impl Links {
    /// Records that the direct link between two nodes is broken, so that they use a relay.
    pub fn cut(&mut self, first: NodeId, second: NodeId) {
        let pair = (first.min(second), first.max(second));
        if let Err(at) = self.relayed.binary_search(&pair) {
            self.relayed.insert(at, pair);
        }
    }

    pub(crate) fn has_relays(&self) -> bool {
        !self.relayed.is_empty()
    }

    /// Whether the link is broken in either direction.
    pub fn is_cut(&self, first: NodeId, second: NodeId) -> bool {
        self.relayed.binary_search(&(first.min(second), first.max(second))).is_ok()
    }

    /// How many in-sync replicas `node` reaches directly, itself included.
    fn reachable_count(&self, node: NodeId, partition: &Partition) -> usize {
        partition.isr.iter().filter(|other| !self.is_cut(node, **other)).count()
    }

    /// The in-sync replica that should lead in place of `leader`. Links to followers matter more
    /// than the link to the bucket.
    pub(crate) fn better_leader(
        &self,
        state: &State,
        topic: &Topic,
        partition: &Partition,
        leader: NodeId,
    ) -> Option<NodeId> {
        let better_connected_replica =
            |node| self.better_connected_replica(state, topic, partition, node);
        better_connected_replica(leader).or_else(|| {
            let uploads = || tier::uses_bucket(state, &topic.name);
            (state.bucket().is_cut_off(leader) && uploads()).then_some(())?;
            candidates(state, partition).find(|node| {
                !state.bucket().is_cut_off(*node) && better_connected_replica(*node).is_none()
            })
        })
    }

    /// If `leader` reaches too few in-sync replicas directly to commit, returns an in-sync replica
    /// that reaches enough. This function returns `None` for that replica, so leadership does not
    /// move back and forth.
    fn better_connected_replica(
        &self,
        state: &State,
        topic: &Topic,
        partition: &Partition,
        leader: NodeId,
    ) -> Option<NodeId> {
        let reachable_count = self.reachable_count(leader, partition);
        if reachable_count == partition.isr.len() {
            return None;
        }
        let needed = state.insync_replicas_min(&topic.name, partition).max(2);
        let connected = candidates(state, partition).filter(|node| {
            reachable_count < needed && self.reachable_count(*node, partition) >= needed
        });
        // Among equally well connected replicas, the first in the ISR wins. Partitions list their
        // replicas in different orders, so the new leaders are spread over the nodes.
        connected.min_by_key(|node| std::cmp::Reverse(self.reachable_count(*node, partition)))
    }

    /// The leader moves that the broken links call for, as many as fit into one Raft log entry.
    pub(crate) fn leader_moves(&self, state: &State) -> Vec<LeaderMove> {
        let mut moves = Vec::new();
        let has_faults = self.has_relays() || state.bucket().has_cut_off_nodes();
        for topic in state.topics().take_while(|_| has_faults) {
            for (index, partition) in topic.partitions() {
                let better = |leader| self.better_leader(state, topic, partition, leader);
                let leader = partition.leader.and_then(better);
                moves.extend(leader.map(|id| LeaderMove::new(topic.id, index, partition, id)));
            }
        }
        moves.truncate(BATCH_PARTITIONS_MAX);
        moves
    }
}

/// The in-sync replicas that may take over the leadership.
fn candidates(state: &State, partition: &Partition) -> impl Iterator<Item = NodeId> {
    partition.isr.iter().copied().filter(|node| state.is_active(*node) && !state.is_avoided(*node))
}

/// Applies the moves. A move is skipped if its partition has changed since it was planned.
pub(super) fn move_leaders(state: &mut State, moves: &[LeaderMove], delta: &mut Delta) {
    let statuses = BrokerStatuses::of(state);
    for leader_move in moves {
        let Ok((topic, before)) = sweep::by_id(state, leader_move.topic_id, leader_move.partition)
        else {
            continue;
        };
        let is_current = before.partition_epoch == leader_move.partition_epoch;
        if !is_current
            || !before.isr.contains(&leader_move.leader)
            || !statuses.is_active(leader_move.leader)
        {
            continue;
        }
        let mut next = Partition { leader: Some(leader_move.leader), ..before.clone() };
        let config = sweep::shared_config(state, &topic.name);
        if sweep::election(&config, &statuses).of(topic.id, leader_move.partition).settle(
            &mut next,
            &before,
            &[],
        ) {
            sweep::put(state, delta, &topic, vec![(leader_move.partition, next)]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::Script;

    fn settle(script: &mut Script, cuts: &[(i32, i32)]) -> Vec<LeaderMove> {
        let mut links = Links::default();
        cuts.iter().for_each(|(one, other)| links.cut(NodeId(*one), NodeId(*other)));
        let moves = links.leader_moves(&script.state);
        move_leaders(&mut script.state, &moves, &mut Delta::default());
        assert_eq!(links.leader_moves(&script.state), [], "one move settles it");
        moves
    }

    #[test]
    fn only_a_leader_that_cannot_commit_directly_yields_and_only_once() {
        let leader_after = |cuts: &[(i32, i32)], min_isr: &str| {
            let mut script = Script::with_brokers(4);
            script.by_hand("t", &[&[1, 2, 3]], &[("min.insync.replicas", min_isr)]);
            settle(&mut script, cuts);
            assert_eq!(script.partition("t", 0).isr.len(), 3);
            script.partition("t", 0).leader.map(|leader| leader.0)
        };
        assert_eq!(leader_after(&[(1, 2)], "2"), Some(1));
        assert_eq!(leader_after(&[(1, 2)], "3"), Some(3));
        assert_eq!(leader_after(&[(2, 1), (1, 3)], "2"), Some(2));
        assert_eq!(leader_after(&[(1, 2), (1, 3)], "1"), Some(2));
        assert_eq!(leader_after(&[(1, 2), (1, 3), (2, 3)], "2"), Some(1), "nobody is better");
    }

    #[test]
    fn an_outdated_move_changes_nothing() {
        let mut script = Script::with_brokers(4);
        script.by_hand("t", &[&[1, 2, 3]], &[]);
        let moves = settle(&mut script, &[(1, 2), (1, 3)]);
        settle(&mut script, &[(1, 2), (2, 3)]);
        let before = script.state.clone();
        move_leaders(&mut script.state, &moves, &mut Delta::default());
        assert_eq!(script.state, before);
        assert_eq!(script.partition("t", 0).leader_epoch.0, 2);
    }
}
