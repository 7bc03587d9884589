//! When each replica had a write that waits for its commit, so that a slow request can say for whom
//! it waited.
//!
//! A replica *has* a write once it counts towards the commit: after its flush, or after its append
//! with `write.caching`.
//!
//! Invariant: no rule of replication reads these times.

use super::Partition;
use crate::replica::State;
use purlin_base::types::{NodeId, Offset};
use smallvec::SmallVec;
use std::sync::Weak;
use std::time::Duration;

/// Stands for the leader itself, in place of a follower's id.
pub(super) const LEADER: NodeId = NodeId::NONE;

/// The time of a replica that still lacks the write.
const NOT_YET: u32 = u32::MAX;

/// How a request's wait for its commits went, as seen in the write that took longest.
#[derive(Debug, Clone)]
pub struct CommitWait {
    /// When the request's first write was appended.
    pub began: std::time::Instant,
    /// The time from `began` until the commit, the failure or the timeout.
    pub waited: Duration,
    pub is_committed: bool,
    /// The replicas that were in sync at the append, even if they have left the ISR since.
    pub replicas: SmallVec<ReplicaTime, 3>,
    pub partition: Weak<Partition>,
}

/// How long one replica took to have a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaTime {
    /// `None` for the leader.
    pub follower: Option<NodeId>,
    /// The time from [`CommitWait::began`], or `None` if the wait ended first. It is also `None`
    /// for a leader without followers, which takes the whole wait.
    pub after: Option<Duration>,
}

/// The replicas that one write waits for, each with the microseconds after which it had the write.
#[derive(Debug, Clone, Default)]
pub(super) struct Timeline(SmallVec<(NodeId, u32), 3>);

impl Timeline {
    /// Begins the timeline of a write that is committed at the high watermark `needed`.
    pub(super) fn of(replica: &State, needed: Offset) -> Self {
        let is_awaited =
            |node| node == LEADER || replica.leader().is_some_and(|leader| leader.waits_for(node));
        let lacking = positions(replica)
            .filter(|(node, reached)| *reached < Some(needed) && is_awaited(*node));
        Self(lacking.map(|(node, _)| (node, NOT_YET)).collect())
    }

    /// Notes that `node` has the write. Returns false if that is known, or was not awaited.
    pub(super) fn note(&mut self, node: NodeId, after: impl FnOnce() -> Duration) -> bool {
        let Some((_, micros)) = self.0.iter_mut().find(|entry| **entry == (node, NOT_YET)) else {
            return false;
        };
        *micros = after().as_micros().min(u128::from(NOT_YET - 1)) as u32;
        true
    }

    pub(super) fn times(&self) -> SmallVec<ReplicaTime, 3> {
        let time = |&(node, micros): &(NodeId, u32)| ReplicaTime {
            follower: (node != LEADER).then_some(node),
            after: (micros != NOT_YET).then(|| Duration::from_micros(micros.into())),
        };
        self.0.iter().map(time).collect()
    }
}

/// The offset below which each replica has all writes, as far as the leader knows.
pub(super) fn positions(replica: &State) -> impl Iterator<Item = (NodeId, Option<Offset>)> {
    let rule = replica.commit_rule();
    let log = replica.log();
    let followers = replica.leader().into_iter().flat_map(|leader| leader.followers());
    std::iter::once((LEADER, rule.counted(Some(log.end), Some(log.flushed)))).chain(
        followers.map(move |(node, progress)| (node, rule.counted(progress.end, progress.flushed))),
    )
}
