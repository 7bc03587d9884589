//! What a partition owes its clients during planned work, by its replication factor and minimum ISR.

use super::super::super::Sim;
use super::super::port::SimPartitionId;
use purlin_base::types::NodeId;
use purlin_metadata::state::{Partition, State};

/// A topic's replication factor and `min.insync.replicas`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replication {
    pub factor: usize,
    pub insync_min: usize,
}

impl Replication {
    /// What a topic of three replicas gets without a config.
    pub const DEFAULT: Self = Self::new(3, 2);

    pub const ALL: [Self; 6] = [
        Self::new(1, 1),
        Self::new(2, 1),
        Self::new(2, 2),
        Self::new(3, 1),
        Self::DEFAULT,
        Self::new(3, 3),
    ];

    const fn new(factor: usize, insync_min: usize) -> Self {
        Self { factor, insync_min }
    }
}

/// The service of one partition. Each level includes the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    Nothing,
    /// It acknowledges `acks=1`.
    Appends,
    /// It acknowledges `acks=all`, and serves readers.
    Commits,
}

/// What a client's request depends on.
#[derive(Debug, Clone, Copy)]
pub enum Need {
    Append(SimPartitionId),
    Commit(SimPartitionId),
    /// A transaction waits for the markers of the one before it, which may be in any partition.
    Everything,
}

fn is_minority(partition: &Partition) -> bool {
    2 * partition.isr.len() < partition.replicas.len()
}

impl Sim {
    pub(super) fn is_owed(&self, need: Need) -> bool {
        match need {
            Need::Append(partition_id) => self.promise(partition_id) >= Promise::Appends,
            Need::Commit(partition_id) => self.promise(partition_id) == Promise::Commits,
            Need::Everything => self
                .world()
                .data_partitions()
                .into_iter()
                .all(|partition_id| self.is_owed(Need::Commit(partition_id))),
        }
    }

    pub(super) fn promise(&self, partition_id: SimPartitionId) -> Promise {
        let away: Vec<_> = self.members().into_iter().filter(|id| !self.runs(*id)).collect();
        let by_replicas = match away[..] {
            [] => Promise::Commits,
            [absent] => self.promise_without(partition_id, absent),
            // The voters may lack a majority.
            _ => Promise::Nothing,
        };
        if !self.world().lag.is_slow(self.now_ms) {
            return by_replicas;
        }
        // Commits wait for a slow follower. A leader acknowledges only commits while it stops,
        // or if a stop and the lag together have left it in the minority.
        let is_minority = self.decided(partition_id).is_some_and(is_minority);
        let is_stopping = away.iter().any(|id| self.node(*id).up);
        let needs_commits = is_stopping || (is_minority && self.world().lag.has_seen_a_stop());
        by_replicas.min(if needs_commits { Promise::Nothing } else { Promise::Appends })
    }

    /// Whether the node's process runs, and has not been told to stop.
    pub(super) fn runs(&self, id: NodeId) -> bool {
        self.node(id).up && self.node(id).leave.is_none()
    }

    fn promise_without(&self, partition_id: SimPartitionId, absent: NodeId) -> Promise {
        let replication = self.world().swarm.topics[partition_id.topic].replication;
        if self.decided(partition_id).is_some_and(|decided| !decided.replicas.contains(&absent)) {
            Promise::Commits
        } else if replication.factor == 1
            || self.went_on_alone(partition_id, absent, replication)
            || self.may_have_gone_on(partition_id, absent, replication)
        {
            Promise::Nothing
        } else if replication.insync_min == replication.factor {
            Promise::Appends
        } else {
            Promise::Commits
        }
    }

    /// Whether `node` led two replicas with a minimum of two until both stopped. It acknowledges
    /// `acks=1` without the other, and the ELR does not show which of them left first.
    fn may_have_gone_on(
        &self,
        partition_id: SimPartitionId,
        node: NodeId,
        replication: Replication,
    ) -> bool {
        // After a stop without a quorum, the metadata shows it only once a controller has fenced both.
        let has_stopped = |id: &NodeId| self.node(*id).broker_epoch.is_none();
        replication == Replication::new(2, 2)
            && self.decided(partition_id).is_some_and(|decided| {
                decided.isr.iter().all(has_stopped)
                    && decided.leader.or(decided.leader_last_known) == Some(node)
            })
    }

    /// Whether `node` was the last replica in sync, at a time when it had to accept writes. The
    /// others cannot know what it has acknowledged, so they must wait for it.
    fn went_on_alone(
        &self,
        partition_id: SimPartitionId,
        node: NodeId,
        replication: Replication,
    ) -> bool {
        let voters = self.group.voters();
        let had_to_serve = |state: &State, decided: &Partition| {
            let active = voters.iter().filter(|voter| state.is_active(**voter)).count();
            let has_quorum = 2 * active > voters.len();
            match replication.insync_min {
                // It commits nothing without the ELR.
                1 => decided.elr.is_empty() && (replication.factor == 2 || has_quorum),
                _ => replication.factor == 2,
            }
        };
        let history = self.group.log.iter().rev().map_while(|entry| {
            let decided =
                entry.state.topic_by_id(partition_id.id())?.partition(partition_id.index)?;
            Some((&entry.state, decided))
        });
        history
            .skip_while(|(_, decided)| decided.isr.is_empty())
            .take_while(|(_, decided)| decided.isr == [node])
            .any(|(state, decided)| had_to_serve(state, decided))
    }
}
