//! How long a leader's writes have waited to commit, whatever the cause.

use crate::replica::State;
use purlin_base::env::clock::Clock;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};

/// Measures how long the high watermark takes to reach a sampled log end offset of the leader.
#[derive(Debug, Default)]
pub(super) struct CommitTimer(Option<Mark>);

/// The log end whose commit is being timed. A new mark is set once this one is committed.
#[derive(Debug, Clone, Copy)]
struct Mark {
    epoch: LeaderEpoch,
    end: Offset,
    /// When the mark was set, on the monotonic clock.
    since_ms: i64,
}

/// Writes that have waited long for their commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stall {
    pub waited_ms: i64,
    /// The replicas that have not yet flushed the writes (or appended them, with `write.caching`).
    /// The leader is among them if its own flush is late.
    pub awaited: Vec<NodeId>,
}

impl CommitTimer {
    /// Marks the log end for timing, unless an earlier mark still waits. It runs after each
    /// transition of the replica's state machine.
    pub(super) fn mark(&mut self, replica: &State, clock: &dyn Clock) {
        let epoch = replica.leader_epoch();
        let committed = replica.high_watermark();
        let end = replica.log().end;
        if committed >= end || replica.leader().is_none() {
            self.0 = None;
        } else if self.0.is_none_or(|mark| mark.epoch != epoch || mark.end <= committed) {
            self.0 = Some(Mark { epoch, end, since_ms: clock.monotonic_ms() });
        }
    }

    /// Describes the wait of the marked writes, if it has lasted at least `waited_ms_min`. `node`
    /// is this node.
    pub(super) fn stall(
        &self,
        replica: &State,
        now_ms: i64,
        node: NodeId,
        waited_ms_min: i64,
    ) -> Option<Stall> {
        let mark = self.0?;
        let leader = replica.leader()?;
        let waited_ms = now_ms - mark.since_ms;
        (waited_ms >= waited_ms_min).then_some(())?;
        let commit_rule = replica.commit_rule();
        let log = replica.log();
        let lacks = |id: &NodeId| {
            let reached = match leader.progress(*id) {
                Some(progress) => commit_rule.counted(progress.end, progress.flushed),
                None => {
                    commit_rule.counted(Some(log.end), Some(log.flushed)).filter(|_| *id == node)
                }
            };
            reached < Some(mark.end)
        };
        Some(Stall { waited_ms, awaited: leader.isr_maximal().into_iter().filter(lacks).collect() })
    }
}
