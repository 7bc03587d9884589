//! The actions that a step of the replica's state machine requires of its caller, because the state
//! machine does no I/O itself.
//!
//! The caller must carry them out in order, and report each change of the log as an input.

use super::IsrProposal;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};

/// An action for the caller of [`super::step`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Note in the log that `epoch` begins at `start`, even if nothing is ever written in it.
    RecordEpoch {
        /// The new epoch.
        epoch: LeaderEpoch,
        /// The log end offset at the election.
        start: Offset,
    },
    /// Ask for a flush of everything appended so far.
    RequestFlush,
    /// Show readers and waiting requests the new high watermark.
    AdvanceHighWatermark(Offset),
    /// The log was truncated below the high watermark, which went back with it.
    LowerHighWatermark(Offset),
    /// Ask the controller for another ISR.
    ProposeIsr(IsrProposal),
    /// Notify all waiting requests that the leadership in which they began is over.
    LeadershipLost,
    /// Tell the controller that this replica cannot lead.
    GiveUpLeadership,
    /// Append the records of the fetch response to the local log, then report
    /// [`super::Input::Appended`].
    AppendFetched,
    /// Tell the leader at once how much is on disk here.
    ReportFlushed(FlushReport),
    /// As [`Effect::ReportFlushed`], but send the offsets in a fetch. The leader has not yet
    /// confirmed that this log matches its own, and it checks for divergence only when it gets a
    /// fetch.
    FetchAgain(FlushReport),
    /// Truncate the local log and its list of leader epochs to `to`, then report
    /// [`super::Input::Truncated`]. If `to` is the log's end, only the list of epochs can change.
    Truncate {
        /// Where the log is to end.
        to: Offset,
        /// Whether this removes records that were known to be committed, which only an unclean
        /// election causes.
        unclean: bool,
    },
    /// Drop the local log and start a new one at `at`, then report [`super::Input::Truncated`].
    Restart {
        /// Where the log is to start.
        at: Offset,
        /// As for [`Effect::Truncate`].
        unclean: bool,
    },
    /// Move the log start up with the leader's, then report [`super::Input::StartRaised`].
    RaiseStart(Offset),
}

/// A follower's report to its leader of how far its log is written and flushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FlushReport {
    /// The leader that receives the report.
    pub leader: NodeId,
    /// The leader epoch in which the report is made.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end offset.
    pub end: Offset,
    /// The offset below which the follower's log is flushed to its disk.
    pub flushed: Offset,
    /// Whether the leader has said, in this epoch, that the logs agree. If not, a report could
    /// vouch for records that are about to be truncated. The report must then be sent in a fetch,
    /// which the leader checks for divergence.
    pub agreed: bool,
}
