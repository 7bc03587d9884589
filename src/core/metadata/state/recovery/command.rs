//! The command that ends recovery elections, in which the controller compares the replicas' logs to
//! choose a leader for a partition whose ISR is empty. The command is stored in the Raft log, so
//! the order of its fields must not change.
//!
//! Invariant: an election takes effect only if the partition epoch and the chosen replica's broker
//! epoch are still those on which the choice was based.

use super::super::brokers::require_registration;
use super::super::delta::Delta;
use super::super::election::BrokerStatuses;
use super::super::model::State;
use super::super::response::ElectionResult;
use super::super::sweep;
use super::status::{Risk, RiskyElection};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{
    BrokerEpoch, NodeId, PartitionEpoch, PartitionIndex, TimestampMs, TopicId,
};
use serde::{Deserialize, Serialize};

/// The leaders that the controller chose by comparing logs.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ElectRecovered {
    pub(super) elections: Vec<Recovered>,
    /// When the controller made the choice.
    pub(super) at: TimestampMs,
}

/// The election of one partition's leader.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Recovered {
    pub(super) topic_id: TopicId,
    pub(super) partition: PartitionIndex,
    /// The partition state that the choice was based on.
    pub(super) partition_epoch: PartitionEpoch,
    pub(super) leader: NodeId,
    /// The broker epoch in which the new leader reported the end of its log. After a restart the
    /// node may have another disk, so the report would no longer hold.
    pub(super) broker_epoch: BrokerEpoch,
    /// Why the election may lose acknowledged records, if it may.
    pub(super) risk: Option<Risk>,
    /// The replicas that took no part in the election.
    pub(super) absent: Vec<NodeId>,
}

impl ElectRecovered {
    /// How many of the elections may lose records.
    pub(crate) fn risky_count(&self) -> usize {
        self.elections.iter().filter(|election| election.risk.is_some()).count()
    }
}

/// Applies the command and returns the elections that took effect. Outdated ones are skipped.
pub fn elect(state: &mut State, command: ElectRecovered, delta: &mut Delta) -> Vec<ElectionResult> {
    let statuses = BrokerStatuses::of(state);
    // `need_reports` says that a replica outside the ISR must report its log's end before it may
    // lead. Without that rule there are no recovery elections.
    if !statuses.need_reports {
        return Vec::new();
    }
    let elect = |election| elect_one(state, &statuses, election, command.at, delta);
    command.elections.into_iter().filter_map(elect).collect()
}

fn elect_one(
    state: &mut State,
    statuses: &BrokerStatuses,
    chosen: Recovered,
    at: TimestampMs,
    delta: &mut Delta,
) -> Option<ElectionResult> {
    let Recovered { leader, partition: index, absent, .. } = chosen;
    let (topic, mut before) = sweep::by_id(state, chosen.topic_id, index).ok()?;
    let is_current = require_registration(state, leader, chosen.broker_epoch).is_ok()
        && before.partition_epoch == chosen.partition_epoch;
    if !(is_current || Mutant::OutdatedElectionApplied.is_active()) || !statuses.is_active(leader) {
        return None;
    }
    let mut next = before.clone();
    if chosen.risk == Some(Risk::NoEligibleLog) {
        next.lead_uncleanly(leader);
        // The old ELR (eligible leader replicas) is cleared, because `settle` would derive the new
        // one from it, and an unclean election must keep none of its members.
        before.elr.clear();
    } else {
        next.lead_alone(leader);
    }
    let config = sweep::shared_config(state, &topic.name);
    sweep::election(&config, statuses).settle(&mut next, &before, &[]);
    let leader_epoch = next.leader_epoch;
    sweep::put(state, delta, &topic, vec![(index, next)]);
    if let Some(risk) = chosen.risk {
        state.record_risk(
            &topic.name,
            index,
            RiskyElection { risk, leader, leader_epoch, absent, at },
        );
    }
    Some(ElectionResult { topic: topic.name.to_string(), partition: index, outcome: Ok(()) })
}
