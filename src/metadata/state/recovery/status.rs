//! Recovery elections as any node's metadata shows them, for health checks.

use super::super::model::{State, Topic};
use crate::limits::recovery::RISK_REPORTED_MS;
use crate::types::{BrokerEpoch, LeaderEpoch, NodeId, PartitionIndex, TimestampMs};
use serde::{Deserialize, Serialize};

/// Why an election may have lost acknowledged records, in order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Risk {
    /// An eligible log looked intact, but no second one reported in time to confirm it.
    Unconfirmed,
    /// Every replica known to hold all committed records was absent or had lost some.
    NoEligibleLog,
}

/// A partition's latest election that may have lost acknowledged records.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RiskyElection {
    /// Why records may be lost.
    pub risk: Risk,
    /// The replica that was elected.
    pub leader: NodeId,
    /// The epoch that the election began.
    pub leader_epoch: LeaderEpoch,
    /// The replicas that did not take part.
    pub absent: Vec<NodeId>,
    /// The controller's clock at the election.
    pub at: TimestampMs,
}

impl RiskyElection {
    pub(super) fn is_recent(&self, now: TimestampMs) -> bool {
        now.0.saturating_sub(self.at.0) < RISK_REPORTED_MS
    }
}

impl State {
    /// The node's latest registration that was unfenced. A data directory that only remembers an
    /// earlier one was rolled back.
    #[doc(hidden)]
    pub fn last_served(&self, node: NodeId) -> Option<BrokerEpoch> {
        self.served.get(&node).copied()
    }

    /// The leaderless partitions, each with the replicas that its election is waiting for.
    pub fn awaited_replicas(&self) -> impl Iterator<Item = (&Topic, PartitionIndex, Vec<NodeId>)> {
        self.topics().flat_map(move |topic| {
            let leaderless = topic.partitions().filter(|(_, partition)| partition.leader.is_none());
            leaderless.map(move |(index, partition)| {
                let absent = |id: &NodeId| !self.is_active(*id) || partition.offline.contains(id);
                (topic, index, partition.replicas.iter().copied().filter(absent).collect())
            })
        })
    }

    /// The elections of the last day that may have lost records. An unconfirmed one is omitted
    /// while its absent replicas are back in sync: they report any truncation themselves.
    pub fn risky_elections(
        &self,
        now: TimestampMs,
    ) -> impl Iterator<Item = (&Topic, PartitionIndex, &RiskyElection)> {
        self.topics().flat_map(move |topic| {
            topic.risky_elections.iter().filter_map(move |(index, election)| {
                let partition = topic.partition(*index)?;
                let back = |id| partition.isr.contains(id) || !partition.replicas.contains(id);
                let resolved =
                    election.risk == Risk::Unconfirmed && election.absent.iter().all(back);
                (election.is_recent(now) && !resolved).then_some((topic, *index, election))
            })
        })
    }
}
