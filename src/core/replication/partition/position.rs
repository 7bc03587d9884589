//! Where a follower's log ends, as its fetcher reports that to the leader.

use crate::replica::FlushReport;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};

/// The state of its log that a follower sends with a fetch request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPosition {
    /// The node that the follower fetches from.
    pub leader: NodeId,
    /// The leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// Its log end offset.
    pub end: Offset,
    /// The newest leader epoch that its log knows; [`LeaderEpoch::NONE`] if there is none.
    pub last_epoch: LeaderEpoch,
    /// Every record below this offset is on disk.
    pub flushed: Offset,
    /// Its log start offset.
    pub log_start: Offset,
    /// The high watermark that the follower knows. It sends [`Offset::NONE`] instead to get a
    /// response even if the leader has nothing new.
    pub high_watermark: Offset,
}

/// All that a fetcher needs to know about a follower, read at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct FollowerStatus {
    pub(super) position: FetchPosition,
    /// Whether the leader has found this log to be a prefix of its own, and the log has no
    /// corruption.
    pub(super) is_verified: bool,
    /// The log end offset, if the leader waits for this follower to flush up to it.
    pub(super) flush_target: Option<Offset>,
}

impl FollowerStatus {
    /// Notes a finished flush. Returns the report to send to the leader, which is valid only if
    /// `is_verified` is set.
    pub(super) fn note_flushed(&mut self, upto: Offset) -> FlushReport {
        let position = &mut self.position;
        position.flushed = position.flushed.max(upto).min(position.end);
        self.flush_target.take_if(|target| *target <= position.flushed);
        let FetchPosition { leader, leader_epoch, end, flushed, .. } = *position;
        FlushReport { leader, leader_epoch, end, flushed, agreed: true }
    }
}
