//! A leader's part in a planned change of leader.
//!
//! The leader seals its log, and the change waits until the successor has everything below the seal.
//! For a moment writes are refused, so that none is left behind and then repeated. If the change takes
//! longer or never comes, writes resume, but each is acknowledged only once it is committed.
//!
//! Invariant: while a seal lasts, every record that was acknowledged before its commit lies below it.

use super::{Leader, State};
use crate::types::{LeaderEpoch, NodeId, Offset};

/// How long a sealed leader refuses writes.
pub(super) const PAUSE_MS: i64 = 1_000;
/// How long a successor may take to reach the seal. The change is then a failover.
pub(super) const DRAIN_MS: i64 = 5_000;
/// For this long, another request to seal is taken for a retry, and gets no new time.
const RETRY_MS: i64 = 2 * DRAIN_MS;
/// How long a seal lasts if the leader epoch does not change.
pub(super) const SEAL_MS: i64 = 30_000;

const _: () = assert!(PAUSE_MS < DRAIN_MS && RETRY_MS + DRAIN_MS < SEAL_MS);

/// How a leader treats a client's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intake {
    Open,
    /// It is refused, and belongs to the next leader.
    Paused,
    /// It is acknowledged only after its commit, whatever the producer asked for.
    CommitFirst,
}

/// Whether the leader may change without losing a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Drain {
    Done,
    Pending,
    /// The time ran out while this follower lacked records.
    Overdue(NodeId),
}

/// The planned changes of leader that one replica knows of.
#[derive(Debug, Default)]
pub(crate) struct Handover {
    seal: Option<Seal>,
    closure: Option<Closure>,
    /// The node is stopping, which also covers leaderships that it gains meanwhile.
    is_stopping: bool,
    /// Most replicas have stopped, and may elect one of themselves when they return.
    is_in_minority: bool,
}

#[derive(Debug, Clone, Copy)]
struct Seal {
    epoch: LeaderEpoch,
    end: Offset,
    at_ms: i64,
}

/// Refuses writes while the log is uploaded ahead of its topic's deletion.
#[derive(Debug, Clone, Copy)]
struct Closure {
    epoch: LeaderEpoch,
    end: Offset,
    until_ms: i64,
}

impl Handover {
    /// Refuses writes for `span_ms`. Returns the log end at which the refusals began.
    pub(crate) fn close(&mut self, state: &State, now_ms: i64, span_ms: u32) -> Offset {
        let (epoch, until_ms) = (state.leader_epoch(), now_ms + i64::from(span_ms));
        self.closure.take_if(|it| it.epoch != epoch || it.until_ms <= now_ms);
        let closure = self.closure.get_or_insert(Closure { epoch, end: state.log.end, until_ms });
        closure.until_ms = closure.until_ms.max(until_ms);
        closure.end
    }

    /// Seals the leadership of `epoch`, and checks whether `successor` has reached the seal.
    pub(crate) fn drain_to(
        &mut self,
        state: &State,
        epoch: LeaderEpoch,
        successor: NodeId,
        now_ms: i64,
    ) -> Drain {
        match state.leader() {
            _ if state.leader_epoch() < epoch => Drain::Pending,
            Some(leader) if leader.epoch == epoch => self.drain(state, leader, [successor], now_ms),
            _ => Drain::Done,
        }
    }

    /// Seals until the process ends. Any in-sync replica may lead next, so all must reach the seal.
    pub(crate) fn stop(&mut self, state: &State, now_ms: i64) -> Drain {
        self.is_stopping = true;
        let leader = state.leader().filter(|leader| leader.replica_count() > 1);
        leader.map_or(Drain::Done, |leader| {
            let followers = leader.isr.maximal().filter(|node| *node != state.node);
            self.drain(state, leader, followers, now_ms)
        })
    }

    pub(crate) fn set_in_minority(&mut self, is_in_minority: bool) {
        self.is_in_minority = is_in_minority;
    }

    /// Reads the clock only under a seal or closure, because every write asks.
    pub(crate) fn intake(&self, state: &State, now_ms: impl Fn() -> i64) -> Intake {
        if self.closure.is_some_and(|it| now_ms() < it.until_ms) {
            return Intake::Paused;
        }
        let seal = self.seal.filter(|seal| seal.epoch == state.leader_epoch());
        match seal.map(|seal| now_ms() - seal.at_ms) {
            Some(..PAUSE_MS) => Intake::Paused,
            Some(PAUSE_MS..SEAL_MS) => Intake::CommitFirst,
            _ if self.is_stopping || self.is_in_minority => Intake::CommitFirst,
            _ => Intake::Open,
        }
    }

    /// The sealed leader epoch, which may be over already, and the milliseconds left of its pause.
    pub(crate) fn pause(&self, now_ms: i64) -> Option<(LeaderEpoch, u64)> {
        let seal = self.seal?;
        Some((seal.epoch, u64::try_from(seal.at_ms + PAUSE_MS - now_ms).ok()?))
    }

    fn drain(
        &mut self,
        state: &State,
        leader: &Leader,
        successors: impl IntoIterator<Item = NodeId>,
        now_ms: i64,
    ) -> Drain {
        self.seal.take_if(|seal| seal.epoch != leader.epoch || now_ms - seal.at_ms >= RETRY_MS);
        let new = Seal { epoch: leader.epoch, end: state.log.end, at_ms: now_ms };
        let seal = *self.seal.get_or_insert(new);
        let has_all = |node: NodeId| {
            leader.progress(node).is_some_and(|progress| progress.end >= Some(seal.end))
                // An idle follower may not have fetched in this epoch yet.
                || (leader.waits_for(node) && state.high_watermark >= seal.end)
        };
        match successors.into_iter().find(|node| !has_all(*node)) {
            None => Drain::Done,
            Some(_) if now_ms - seal.at_ms < DRAIN_MS => Drain::Pending,
            Some(node) => Drain::Overdue(node),
        }
    }
}
