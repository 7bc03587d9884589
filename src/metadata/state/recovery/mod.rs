//! Recovery elections: choosing a leader by comparing logs once the ISR is empty (decision 010).
//!
//! Replicas of a leaderless partition send [`LogReports`]. The controller gathers them in a
//! [`Recovery`], which yields an [`ElectRecovered`] command. Applying it only checks for conflicts,
//! so the ranking and the waits can change between releases.
//!
//! Invariant: a report counts only in the leaderless epoch in which it was made. No replica
//! appends or truncates in that epoch.

mod choice;
mod command;
mod report;
mod status;
mod tracker;

pub use command::{ElectRecovered, elect};
pub use report::LogReport;
pub use report::LogReports;
pub use report::Trust;
pub use status::{Risk, RiskyElection};
pub use tracker::Recovery;

use super::model::State;
use crate::types::mutant::Planted;
use crate::types::version::Feature;
use crate::types::{NodeId, PartitionIndex, TopicId};

impl State {
    /// Whether a planned stop has left an ISR that can commit nothing, and that a majority of the
    /// replicas could later do without. Its leader must not acknowledge what only it holds.
    #[doc(hidden)]
    pub fn is_left_in_minority(&self, topic_id: TopicId, index: PartitionIndex) -> bool {
        let has_left = |id| self.broker(id).is_some_and(|broker| broker.in_controlled_shutdown);
        self.is_left_in_minority_by(topic_id, index, has_left)
    }

    /// As [`Self::is_left_in_minority`], for a caller that knows better who has stopped by plan.
    #[doc(hidden)]
    pub fn is_left_in_minority_by(
        &self,
        topic_id: TopicId,
        index: PartitionIndex,
        has_left: impl Fn(NodeId) -> bool,
    ) -> bool {
        let partition = self.topic_by_id(topic_id).and_then(|topic| topic.partition(index));
        // The ELR is empty while the ISR has its minimum.
        partition.is_some_and(|it| {
            2 * it.isr.len() < it.replicas.len() && it.elr.iter().copied().any(has_left)
        }) && self.metadata_version().supports(Feature::CleanStops)
    }

    /// Whether `Feature::Witnesses` is enabled.
    #[doc(hidden)]
    pub fn weighs_witnesses(&self) -> bool {
        self.metadata_version().supports(Feature::Witnesses)
    }

    /// Whether a replicated partition with an empty ISR waits for a recovery election.
    #[doc(hidden)]
    pub fn holds_recovery_elections(&self) -> bool {
        self.metadata_version().supports(Feature::RecoveryElections)
            && !Planted::RestartedIsrTrusted.is_active()
    }
}
