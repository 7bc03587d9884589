//! How long a leader's writes have waited to commit, whatever the cause.

use super::waiters::Outcome;
use super::{Inner, Partition};
use crate::types::{LeaderEpoch, NodeId, Offset};

/// One write that is not committed. The next is marked once it is.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    epoch: LeaderEpoch,
    end: Offset,
    since_ms: i64,
}

/// Writes that wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stall {
    pub waited_ms: i64,
    /// The replicas that have not confirmed them. It may be the leader's own disk.
    pub awaited: Vec<NodeId>,
}

impl Inner {
    /// Called after each step of the replica.
    pub(super) fn mark_progress(&mut self) {
        let (epoch, committed) = (self.replica.leader_epoch(), self.replica.high_watermark());
        let end = self.replica.log().end;
        if committed >= end || self.replica.leader().is_none() {
            self.mark = None;
        } else if self.mark.is_none_or(|mark| mark.epoch != epoch || mark.end <= committed) {
            self.mark = Some(Mark { epoch, end, since_ms: self.clock.monotonic_ms() });
        }
    }

    fn stall(&self, node: NodeId, waited_ms_min: i64) -> Option<Stall> {
        let (mark, leader) = (self.mark?, self.replica.leader()?);
        let waited_ms = self.clock.monotonic_ms() - mark.since_ms;
        (waited_ms >= waited_ms_min).then_some(())?;
        let (counting, log) = (self.replica.counting(), self.replica.log());
        let lacks = |id: &NodeId| {
            let reached = match leader.progress(*id) {
                Some(progress) => counting.counted(progress.end, progress.flushed),
                None => counting.counted(Some(log.end), Some(log.flushed)).filter(|_| *id == node),
            };
            reached < Some(mark.end)
        };
        Some(Stall { waited_ms, awaited: leader.isr_maximal().into_iter().filter(lacks).collect() })
    }
}

impl Partition {
    /// The writes that have waited at least this long on this leader. None below the minimum ISR,
    /// where new writes are rejected instead.
    #[doc(hidden)]
    pub fn stall(&self, waited_ms_min: i64) -> Option<Stall> {
        let inner = self.lock();
        inner.stall(self.node, waited_ms_min).filter(|_| inner.replica.has_enough_replicas())
    }

    /// Fails the requests that have waited this long for followers, so that their clients look
    /// for another leader. The records may still commit.
    #[doc(hidden)]
    pub fn release_stalled(&self, waited_ms_min: i64) {
        let mut inner = self.lock();
        let stall = inner.stall(self.node, waited_ms_min);
        if stall.is_some_and(|stall| !stall.awaited.contains(&self.node)) {
            inner.waiters.fail_all(Outcome::NotLeader);
        }
    }
}
