//! The record of elections that may have lost records, and what leaderless partitions wait for.
//!
//! Any node can read both of these from its metadata, for health checks. Such an election is a
//! *risk*. It stays open until an operator acknowledges it or, if the log was only unconfirmed,
//! until the absent replicas are back in sync.
//!
//! An `OldRule` is a rule of an earlier release that still applies when its Raft entries are
//! replayed. A `Mutant` is a deliberate bug that tests can switch on.

use super::super::migration::OldRule;
use super::super::model::{Partition, State, Topic};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::bounds::Commit;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{
    BrokerEpoch, LeaderEpoch, NodeId, PartitionIndex, TimestampMs, TopicName,
};
use serde::{Deserialize, Serialize};

/// How long a risky election cannot be replaced by a less severe one. This applies only under
/// `OldRule::WitnessesIgnored`, by which a new risk replaced the earlier one instead of being
/// merged with it.
const WORSE_RISK_KEPT_MS: i64 = 24 * 60 * 60 * 1_000;

/// Why an election may have lost acknowledged records, in order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Risk {
    /// An eligible log looked intact, but no second one reported in time to confirm it.
    Unconfirmed,
    /// The replicas that were known to hold all committed records were all absent, or had lost some
    /// of those records.
    NoEligibleLog,
}

/// A partition's latest election that may have lost acknowledged records.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RiskyElection {
    /// Why records may be lost.
    pub risk: Risk,
    /// The replica that was elected.
    pub leader: NodeId,
    /// The epoch that the election began.
    pub leader_epoch: LeaderEpoch,
    /// The replicas that did not take part, and have not been in sync since.
    pub absent: Vec<NodeId>,
    /// The controller's clock at the election; 0 once an operator has acknowledged the risk.
    pub at: TimestampMs,
}

impl RiskyElection {
    /// The value of `at` once an operator has acknowledged the risk.
    pub(in crate::state) const ACKNOWLEDGED: TimestampMs = TimestampMs(0);

    fn is_recent(&self, now: TimestampMs) -> bool {
        now.0.saturating_sub(self.at.0) < WORSE_RISK_KEPT_MS
    }

    /// Whether the risk is neither acknowledged nor disproved. An unconfirmed election counts as
    /// disproved once all absent replicas are back in the ISR, because each of them reports any
    /// records that it had to truncate.
    fn is_open(&self, partition: &Partition) -> bool {
        let are_back = self.absent.iter().all(|id| partition.isr.contains(id));
        self.at != Self::ACKNOWLEDGED && !(self.risk == Risk::Unconfirmed && are_back)
    }
}

impl Topic {
    /// The partition's election that may have lost records, until that is acknowledged or
    /// disproved.
    pub fn open_risk(&self, index: PartitionIndex) -> Option<&RiskyElection> {
        let election = self.risky_elections.get(&index)?;
        election.is_open(self.partition(index)?).then_some(election)
    }

    /// Whether a leader was elected at a risk that no operator has acknowledged. Unlike
    /// `open_risk`, this includes disproved risks, because a log that ended where the others did
    /// may still have had other contents.
    pub fn had_unacknowledged_risk(&self, index: PartitionIndex) -> bool {
        self.risky_elections
            .get(&index)
            .is_some_and(|election| election.at != RiskyElection::ACKNOWLEDGED)
    }

    /// The partition's latest commit in the metadata, which says up to which offset the log was
    /// committed in an older leader epoch. A new leader must have the records below that offset.
    /// Returns `None` if a later unclean election may have lost them.
    pub(super) fn commit_required_of_leader(&self, index: PartitionIndex) -> Option<Commit> {
        let unclean = self
            .risky_elections
            .get(&index)
            .filter(|election| election.risk == Risk::NoEligibleLog);
        self.bounds(index).commit.filter(|commit| {
            unclean.is_none_or(|election| election.leader_epoch <= commit.leader_epoch)
        })
    }

    /// Takes the ISR's members off the election's absent replicas. Call it before the partition
    /// changes, so that a disproved risk does not reopen when the ISR shrinks.
    pub(in crate::state) fn note_returned_replicas(&mut self, index: PartitionIndex) {
        let Some((election, partition)) =
            self.risky_elections.get(&index).zip(self.partition(index))
        else {
            return;
        };
        let mut election = election.clone();
        election.absent.retain(|id| !partition.isr.contains(id));
        self.risky_elections.insert_mut(index, election);
    }
}

impl State {
    /// Stores an election's risk, merged with the partition's earlier risk if that is still open.
    pub(in crate::state) fn record_risk(
        &mut self,
        topic: &TopicName,
        index: PartitionIndex,
        mut new: RiskyElection,
    ) {
        let merges_risks = !self.old_rules().has(OldRule::WitnessesIgnored);
        let Some(topic) = self.topics.get_mut(topic) else { return };
        if merges_risks {
            new.at = new.at.max(TimestampMs(1));
            if let Some(earlier) = topic.open_risk(index) {
                new.risk = new.risk.max(earlier.risk);
                new.absent.extend(&earlier.absent);
                new.absent.sort_dyn();
                new.absent.dedup();
            }
        } else if topic
            .risky_elections
            .get(&index)
            .is_some_and(|worse| worse.risk > new.risk && worse.is_recent(new.at))
        {
            return;
        }
        topic.risky_elections.insert_mut(index, new);
    }

    /// The broker epoch of the node's latest registration that was unfenced, and so could serve. A
    /// data directory that remembers only an earlier epoch was rolled back to an older state.
    pub fn last_served(&self, node: NodeId) -> Option<BrokerEpoch> {
        self.served.get(&node).copied()
    }

    /// Whether a node's logs are from before its last run. `stored` is the broker epoch in their
    /// checkpoint file.
    pub fn is_rolled_back(&self, node: NodeId, stored: Option<BrokerEpoch>) -> bool {
        stored.is_some()
            && stored < self.last_served(node)
            && !Mutant::RollbackUnnoticed.is_active()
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

    /// The elections that may have lost records, until that is acknowledged or disproved.
    pub fn risky_elections(
        &self,
    ) -> impl Iterator<Item = (&Topic, PartitionIndex, &RiskyElection)> {
        self.topics().flat_map(|topic| {
            let indexes = topic.risky_elections.keys();
            indexes.filter_map(move |index| Some((topic, *index, topic.open_risk(*index)?)))
        })
    }
}
