//! Recovery elections: choosing a leader by comparing logs once the ISR is empty (decision 010).
//!
//! Membership in the ELR (eligible leader replicas, KIP-966) shows that a replica had every
//! committed record, but not that its disk still has them. So the replicas of a leaderless
//! partition report their logs first.
//!
//! ```text
//! replica                     controller                           every node
//! -------                     ----------                           ----------
//! flushes and inspects
//! its log
//!      |
//!      +---- LogReports ----> Recovery gathers the reports
//!                                  |
//!                             `choice` ranks the logs, and
//!                             sets a wait for absent replicas
//!                                  |
//!                                  | the wait is over, or an
//!                                  | operator forces the election
//!                                  |
//!                                  +---- ElectRecovered (Raft) ---> `elect` sets the leader,
//!                                                                   and records any Risk
//! ```
//!
//! The controller alone chooses the leader. A node that applies [`ElectRecovered`] does not repeat
//! that choice, and only checks for conflicts with its state. The ranking and the waits of
//! [`Recovery`] can therefore change between releases without making the nodes' states differ.
//!
//! Invariant: [`LogReports`] count only in the leaderless epoch in which they were made. No replica
//! appends or truncates in that epoch.

mod choice;
mod command;
mod departures;
mod provenance;
mod report;
mod status;
mod tracker;

pub use command::{ElectRecovered, elect};
pub use departures::Departures;
pub use provenance::Provenance;
pub use report::Inspection;
pub use report::LogReport;
pub use report::LogReports;
pub use report::Trust;
pub use status::{Risk, RiskyElection};
pub use tracker::Recovery;

use super::model::State;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{NodeId, PartitionIndex, TopicId};

impl State {
    /// Whether replicas that left by a controlled shutdown could later elect a leader without the
    /// current ISR. The current leader must then not acknowledge records that only it holds.
    ///
    /// There are two such cases. Either the ELR has members although the ISR has its minimum size.
    /// Or the ISR is a minority of the replicas, and a member of the ELR has left by a controlled
    /// shutdown.
    pub fn is_left_in_minority(&self, topic_id: TopicId, index: PartitionIndex) -> bool {
        let has_left = |id| self.broker(id).is_some_and(|broker| broker.in_controlled_shutdown);
        self.is_left_in_minority_by(topic_id, index, has_left)
    }

    /// As [`Self::is_left_in_minority`], but `has_left` decides which brokers have left by a
    /// controlled shutdown.
    pub fn is_left_in_minority_by(
        &self,
        topic_id: TopicId,
        index: PartitionIndex,
        has_left: impl Fn(NodeId) -> bool,
    ) -> bool {
        let Some(topic) = self.topic_by_id(topic_id) else { return false };
        let partition = topic.partition(index).filter(|partition| !partition.elr.is_empty());
        let Some(partition) = partition else { return false };
        let retains = partition.isr.len() >= self.insync_replicas_min(&topic.name, partition);
        let is_outnumbered = 2 * partition.isr.len() < partition.replicas.len()
            && partition.elr.iter().copied().any(has_left);
        // A `Mutant` is a bug that only a test can switch on.
        (retains || is_outnumbered) && !Mutant::MinorityAcknowledges.is_active()
    }
}
