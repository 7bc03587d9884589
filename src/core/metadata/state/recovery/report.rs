//! A replica's description of its log, and how two of them compare. The controller uses these
//! reports to elect a leader once a partition's ISR is empty.
//!
//! Reports travel between nodes, so the order of fields and variants is part of the wire format.
//! The *leaderless epoch* is the partition's current leader epoch, in which it has no leader. A
//! *lost tail* is a run of durable records at the log's end that was found corrupt.

use purlin_base::types::bounds::Commit;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionId};
use serde::{Deserialize, Serialize};

/// How many of a log's newest leader epochs a report carries.
const REPORTED_EPOCHS_MAX: usize = 16;

/// One node's reports on leaderless partitions.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LogReports {
    pub node_id: NodeId,
    pub broker_epoch: BrokerEpoch,
    pub logs: Vec<(PartitionId, LogReport)>,
}

/// What a node knows about the history of its own replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Trust {
    /// This process has been in the ISR, so the log was not replaced since.
    Continuous,
    /// The node has restarted since it was in the ISR. The log looks intact, but it could be an old
    /// copy that was restored.
    Restarted,
    /// The log has lost durable records, or the disk was rolled back.
    Incomplete,
    /// Recovery discarded a tail, which may have been durable.
    Suspect,
    /// The node has restarted since the replica was in the ISR, but every stop was clean. The log
    /// ended where the last clean stop left it, and the metadata knows of no later start of the
    /// node, so the log is not an old copy.
    Stopped,
}

/// One replica's log. All of it is flushed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LogReport {
    /// The leaderless epoch in which the log was inspected.
    pub leader_epoch: LeaderEpoch,
    pub start: Offset,
    pub end: Offset,
    /// A lower bound of the committed offset.
    pub high_watermark: Offset,
    /// The newest epochs that have records, oldest first, each with its first offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// Total length, in offsets, of the corrupt ranges below `end`, plus one for a lost tail.
    pub corrupt: u64,
    pub trust: Trust,
}

/// What a node finds in the log of a leaderless partition.
#[derive(Debug, Clone)]
pub struct Inspection {
    /// The leaderless epoch.
    pub leader_epoch: LeaderEpoch,
    pub start: Offset,
    pub end: Offset,
    /// The offset below which the log is durable.
    pub flushed: Offset,
    pub high_watermark: Offset,
    /// The epochs that have records, oldest first, each with its first offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// Total length, in offsets, of the corrupt ranges below `end`.
    pub holes: u64,
    /// Whether durable records above `end` were corrupt.
    pub lost_tail: bool,
    /// Whether the metadata knows of committed records above `end`.
    pub lacks_committed: bool,
}

impl Inspection {
    /// The report, or `None` until the log is flushed: a replica must not win with records that a
    /// power loss could take back.
    pub fn report(self, trust: Trust) -> Option<LogReport> {
        let Self { leader_epoch, start, end, high_watermark, mut epochs, lost_tail, .. } = self;
        // A `Mutant` is a deliberate bug that only a test can switch on.
        if self.flushed < end && !Mutant::UnflushedLogReported.is_active() {
            return None;
        }
        let count = epochs.len();
        // No batch was written in the leaderless epoch or a later one, so such an epoch is corrupt,
        // and is dropped. This corruption can go unnoticed until now, because a batch's checksum
        // does not cover its leader epoch.
        epochs.retain(|(epoch, _)| *epoch < leader_epoch);
        let incomplete = lost_tail || epochs.len() < count || self.lacks_committed;
        Some(LogReport {
            leader_epoch,
            start,
            end,
            high_watermark,
            epochs: epochs.split_off(epochs.len().saturating_sub(REPORTED_EPOCHS_MAX)),
            // A lost tail lowers the replica's rank, because as a leader it would report that loss
            // even if the tail was never committed.
            corrupt: self.holes + u64::from(lost_tail && !Mutant::LostTailOutranks.is_active()),
            trust: if incomplete && trust != Trust::Continuous { Trust::Incomplete } else { trust },
        })
    }
}

impl LogReport {
    pub(super) fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epoch_before(self.end)
    }

    /// The epoch of the record just before `offset`, if the report reaches back that far.
    pub(super) fn epoch_before(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.iter().rev().find(|(_, start)| *start < offset).map(|(epoch, _)| *epoch)
    }

    /// Whether `other`'s records below `upto` are a prefix of this log. Two logs with the same
    /// epoch at an offset are identical up to it.
    pub(super) fn contains(&self, other: &Self, upto: Offset) -> bool {
        self.end >= upto
            && match (self.epoch_before(upto), other.epoch_before(upto)) {
                (Some(ours), Some(theirs)) => ours == theirs,
                (None, Some(theirs)) => self.epochs.first().is_none_or(|(ours, _)| *ours >= theirs),
                (_, None) => true,
            }
    }

    /// Whether this log lacks records that `commit` covers. A `Commit` is the metadata's note that
    /// a leader committed records of an older epoch. A log that has reached that leader's epoch
    /// never lacks them.
    pub(super) fn lacks(&self, commit: Commit) -> bool {
        let differs = self.epoch_before(commit.end).is_some_and(|epoch| epoch != commit.last_epoch);
        self.last_epoch() < Some(commit.leader_epoch)
            && (self.end < commit.end || (differs && self.corrupt == 0))
    }

    /// Whether `other` could follow this log without truncating.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.contains(other, other.end)
    }
}
