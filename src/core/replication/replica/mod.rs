//! The replication rules of one partition, as a pure state machine.
//!
//! This is Kafka's protocol, not Raft: the controller picks the leader, and a record is committed
//! once all in-sync replicas (the ISR) have it. By default they must also have flushed it.
//!
//! The caller owns the log, the clock and the network. It passes each event to [`step`] as an
//! [`Input`], and carries out the returned [`Effect`]s in order. So the same code runs in
//! production, in the simulator and in the model checker. `fast_path` merges the steps of the usual
//! write.
//!
//! ```text
//!                    State::new
//!                        │
//!                        ▼
//!        ┌─── Lead ──── Idle ─── Follow ───┐
//!        │               ▲                 │
//!        ▼               │ BecomeIdle      ▼
//!   ┌────────┐ ──────────┴────────── ┌──────────┐
//!   │ Leader │ ────── Follow ──────► │ Follower │
//!   └────────┘ ◄────── Lead ──────── └──────────┘
//!
//!   any role ── StorageFailed ──► Failed, which ignores all further input
//!
//!   Within one leader epoch, a follower is:
//!
//!   unmatched ───── FetchReply::Records ─────► matched
//!             ◄── OutOfRange, or Truncated ───
//!
//!   One write:   input                   effect
//!   leader       Appended                RequestFlush
//!   follower     FetchResponded          AppendFetched
//!   follower     Appended                RequestFlush
//!   follower     Flushed                 ReportFlushed
//!   leader       Flushed, and Reported   AdvanceHighWatermark, after the last of them
//! ```
//!
//! Invariants:
//! - The high watermark never goes back (`MonotonicHighWatermark`), unless a follower must truncate
//!   below it after an unclean election.
//! - It only passes an offset that every member of the maximal ISR (the ISR and a pending proposal
//!   together) has reported as flushed in this leader epoch. With `write.caching` an append is
//!   enough, except for transaction markers.
//! - It stands still while the ISR is smaller than `min.insync.replicas` (KIP-966). Otherwise it
//!   also waits for the eligible leader replicas (the ELR), because they may be elected.
//! - An input of an older leader epoch changes nothing, nor does a response to a fetch from another
//!   offset than the log's end.
//! - A follower truncates as its leader's responses say, never to its own high watermark, which may
//!   lag behind what is committed (KIP-101).
//! - A follower sends flush reports only once it is matched: its leader has found that its log is a
//!   prefix of the leader's.
//!
//! To stay deterministic, this module must never read a clock, draw a random number, touch a file,
//! start a task, or iterate over a hash map.

mod catch_up;
mod effect;
pub mod fast_path;
mod fetch_validation;
mod follower;
mod input;
mod isr;
mod leader;
mod markers;
mod retained;
pub mod seal;
mod watermark;

pub use effect::{Effect, FlushReport};
pub use fetch_validation::{FetchClaim, FetchValidation};
pub use follower::Follower;
pub use input::{FetchReply, Input};
pub use isr::IsrProposal;
pub use leader::{Leader, Progress};
pub(crate) use seal::{Drain, HandoverState, WriteAdmission};
pub use watermark::unrecorded;

use markers::{CommitRule, Markers};
use purlin_base::types::invariant::{Invariant, ensure};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use watermark::Barrier;

/// Settings of the topic that the rules depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Settings {
    /// `min.insync.replicas`, before it is capped by the number of replicas.
    pub min_insync_replicas: usize,
    /// `write.caching`: count what is appended, not what is flushed.
    pub write_caching: bool,
    /// `replica.lag.time.max.ms`: how long a follower may stay behind the leader's end.
    pub lag_ms_max: i64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { min_insync_replicas: 1, write_caching: false, lag_ms_max: 30_000 }
    }
}

/// The offsets of the local log that the rules look at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LogView {
    /// Log start offset.
    pub start: Offset,
    /// Log end offset.
    pub end: Offset,
    /// Everything below is on disk.
    pub flushed: Offset,
}

/// This node's role in the partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Role {
    /// No metadata has arrived yet, the partition has no leader, or this node is no replica.
    Idle {
        /// The newest leader epoch that this replica knows.
        epoch: LeaderEpoch,
    },
    /// This node leads.
    Leader(Leader),
    /// This node copies from another.
    Follower(Follower),
    /// The local storage failed: this replica is stopped for good.
    Failed {
        /// The epoch in which it happened.
        epoch: LeaderEpoch,
    },
}

/// The state of one replica, which [`step`] advances.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State {
    node: NodeId,
    settings: Settings,
    log: LogView,
    high_watermark: Offset,
    role: Role,
    /// A range of offsets that are at least two leader epochs old. The high watermark may pass the
    /// whole range, but may stop inside it only once the metadata has recorded that commit.
    /// Otherwise a replica whose disk was rolled back to an epoch in between could seem to have the
    /// newer log, although it lacks those records.
    barrier: Barrier,
    /// The range of the log that may hold uncommitted transaction markers.
    markers: Markers,
    /// Whether lagging followers stay in the ISR. It is set while the leader is stopping, because
    /// only an in-sync follower can succeed it.
    keeps_followers: bool,
}

impl State {
    /// Creates the idle replica of `node` over a recovered log. `checkpointed` is the high
    /// watermark of the last checkpoint, a lower bound of the true one.
    #[must_use]
    pub fn new(node: NodeId, settings: Settings, log: LogView, checkpointed: Offset) -> Self {
        ensure(Invariant::OffsetOrder, log.start <= log.end && log.flushed <= log.end, || {
            format!("log opened with {log:?}")
        });
        let high_watermark = checkpointed.min(log.end).max(log.start);
        let role = Role::Idle { epoch: LeaderEpoch::NONE };
        let barrier = Barrier::default();
        let markers = Markers::NONE;
        Self { node, settings, log, high_watermark, role, barrier, markers, keeps_followers: false }
    }

    /// The best known high watermark.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// This node's role in the partition.
    #[must_use]
    pub fn role(&self) -> &Role {
        &self.role
    }

    /// The offsets of the local log, as the inputs have reported them.
    #[must_use]
    pub fn log(&self) -> LogView {
        self.log
    }

    /// The settings in force.
    #[must_use]
    pub fn settings(&self) -> Settings {
        self.settings
    }

    /// The leadership, if this node leads.
    #[must_use]
    pub fn leader(&self) -> Option<&Leader> {
        match &self.role {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    /// The follower's state, if this node follows.
    #[must_use]
    pub fn follower(&self) -> Option<&Follower> {
        match &self.role {
            Role::Follower(follower) => Some(follower),
            _ => None,
        }
    }

    /// The newest leader epoch that this replica knows.
    #[must_use]
    pub fn leader_epoch(&self) -> LeaderEpoch {
        match &self.role {
            Role::Leader(leader) => leader.epoch(),
            Role::Follower(follower) => follower.epoch(),
            Role::Idle { epoch } | Role::Failed { epoch } => *epoch,
        }
    }

    /// Whether a write with `acks=all` may be taken: this node leads with an ISR that is large
    /// enough (KIP-966 caps the wanted number by the replicas there are).
    #[must_use]
    pub fn has_enough_replicas(&self) -> bool {
        self.leader().is_some_and(|leader| leader.isr().len() >= self.effective_min_isr(leader))
    }

    /// Whether this node leads, and its commits wait for the flush of a follower.
    pub(crate) fn awaits_followers(&self) -> bool {
        !self.settings.write_caching && self.leader().is_some_and(|leader| leader.isr().len() > 1)
    }

    /// Whether the leader knows the high watermark of the epochs before its own. Until then a
    /// client could see it go back, so positions are "not available" (KAFKA-8071's rule).
    #[must_use]
    pub fn knows_high_watermark(&self) -> bool {
        self.leader().is_some_and(|leader| {
            // A `Mutant` is a deliberate bug that only tests can switch on.
            self.high_watermark >= leader.epoch_start() || Mutant::EarlyOffsetsShown.is_active()
        })
    }

    /// Sets the barrier, a range of offsets from old leader epochs (see [`unrecorded`]). From the
    /// next input on, the high watermark may stop inside it only once the metadata has recorded
    /// that commit.
    pub fn set_barrier(&mut self, unrecorded: std::ops::Range<Offset>) {
        self.barrier = Barrier::over(unrecorded);
    }

    /// While this is set, no follower leaves the ISR for being behind.
    pub(crate) fn set_keeps_followers(&mut self, keeps_followers: bool) {
        self.keeps_followers = keeps_followers;
    }

    /// Announces that the next [`Input::Appended`] has transaction markers, the last of which ends
    /// at `end`.
    pub(crate) fn note_markers(&mut self, end: Offset) {
        let are_committed = self.markers.end <= self.high_watermark;
        let from = if are_committed { self.log.end } else { self.markers.from };
        self.markers = Markers { from, end };
    }

    /// The rule that says which records must be flushed, and not only appended, to be committed.
    pub(crate) fn commit_rule(&self) -> CommitRule {
        CommitRule { is_cached: self.settings.write_caching, markers: self.markers }
    }

    /// Whether the local log has unflushed records that a commit needs on disk.
    pub(crate) fn needs_flush(&self) -> bool {
        self.log.flushed < self.log.end && self.commit_rule().needs_flush(self.log.flushed)
    }

    /// The offset that the high watermark would have reached without the barrier (see
    /// `set_barrier`). It is `None` unless this node leads and the barrier holds a commit back.
    pub fn withheld(&self) -> Option<Offset> {
        self.leader().and(self.barrier.withheld()).filter(|end| *end > self.high_watermark)
    }

    /// Whether the replica is at rest, so that `Input::Tick` has nothing to do until another input
    /// arrives.
    pub(crate) fn is_settled(&self) -> bool {
        let end = Some(self.log.end);
        self.high_watermark == self.log.end
            && self.leader().is_none_or(|leader| {
                let has_all = |(node, progress): (NodeId, &Progress)| {
                    progress.end == end && progress.flushed == end && leader.isr().contains(&node)
                };
                leader.may_propose() && leader.followers().all(has_all)
            })
    }

    fn note_flushed(&mut self, upto: Offset) {
        self.log.flushed = self.log.flushed.max(upto).min(self.log.end);
    }

    /// `min.insync.replicas`, capped by the number of replicas, and at least 1.
    fn effective_min_isr(&self, leader: &Leader) -> usize {
        self.settings.min_insync_replicas.min(leader.replica_count()).max(1)
    }

    /// The current leader epoch, if the log is known to be a prefix of that leader's.
    pub(crate) fn matched_epoch(&self) -> Option<LeaderEpoch> {
        let agrees = self.leader().is_some() || self.follower().is_some_and(Follower::is_matched);
        agrees.then(|| self.leader_epoch())
    }
}

/// Applies one input, and returns its effects. Every input is valid in every state, because
/// messages may be late or repeated.
pub fn step(state: &mut State, input: Input) -> Vec<Effect> {
    let mut effects = Vec::new();
    step_into(state, input, &mut effects);
    effects
}

/// As [`step`], into a buffer that the caller reuses.
pub(crate) fn step_into(state: &mut State, input: Input, effects: &mut Vec<Effect>) {
    let before = state.high_watermark;
    let is_truncation = matches!(input, Input::Truncated(_));
    if !matches!(state.role, Role::Failed { .. }) {
        dispatch(state, input, effects);
    }
    // Only truncation may lower the high watermark: after an unclean election, a follower loses
    // committed records.
    ensure(
        Invariant::MonotonicHighWatermark,
        is_truncation || state.high_watermark >= before,
        || format!("high watermark went from {before} to {}", state.high_watermark),
    );
}

fn dispatch(state: &mut State, input: Input, effects: &mut Vec<Effect>) {
    match input {
        Input::Lead { epoch, partition_epoch, replicas, isr, elr, now_ms } => {
            let isr = isr::Isr::decided(isr, elr, partition_epoch);
            leader::lead(state, epoch, &replicas, isr, now_ms, effects);
            // Retained replicas have stopped cleanly and stay in the ELR. If they hold up a commit,
            // the controller is asked to remove them.
            retained::release_if_blocking(state, None, effects);
        }
        Input::Follow { leader, epoch } => follower::follow(state, leader, epoch, effects),
        Input::BecomeIdle { epoch } => {
            if epoch >= state.leader_epoch() {
                lose_leadership(state, Role::Idle { epoch }, effects);
            }
        }
        Input::Appended { end } => {
            state.log.end = state.log.end.max(end);
            if state.commit_rule().needs_flush(state.log.flushed) {
                effects.push(Effect::RequestFlush);
            }
            watermark::advance(state, effects);
            watermark::follow(state, effects);
            retained::release_if_blocking(state, None, effects);
        }
        Input::Flushed { upto } => {
            let before = state.log.flushed;
            state.note_flushed(upto);
            watermark::advance(state, effects);
            if state.log.flushed > before {
                follower::report(state, effects);
            }
        }
        Input::StartRaised { start } => watermark::raise_start(state, start, effects),
        Input::Fetched { follower, leader_epoch, broker_epoch, end, flushed, now_ms } => {
            let report = leader::Report { broker_epoch, end, flushed, now_ms, fetch: true };
            leader::on_follower_report(state, follower, leader_epoch, report, effects);
        }
        Input::Reported { follower, leader_epoch, broker_epoch, end, flushed, now_ms } => {
            let report = leader::Report { broker_epoch, end, flushed, now_ms, fetch: false };
            leader::on_follower_report(state, follower, leader_epoch, report, effects);
        }
        Input::FetchResponded { leader_epoch, fetch_offset, reply } => {
            follower::on_response(state, leader_epoch, fetch_offset, reply, effects);
        }
        Input::Truncated(log) => follower::truncated(state, log, effects),
        Input::IsrRefused { partition_epoch } => isr::refused(state, partition_epoch, effects),
        Input::Tick { now_ms } => {
            retained::release_if_blocking(state, Some(now_ms), effects);
            isr::tick(state, now_ms, effects);
        }
        Input::Configured(settings) => {
            state.settings = settings;
            if state.needs_flush() {
                effects.push(Effect::RequestFlush);
            }
            watermark::advance(state, effects);
        }
        Input::StorageFailed => {
            let epoch = state.leader_epoch();
            let led = state.leader().is_some();
            lose_leadership(state, Role::Failed { epoch }, effects);
            if led && !Mutant::FailedLeaderStays.is_active() {
                effects.push(Effect::GiveUpLeadership);
            }
        }
    }
}

fn lose_leadership(state: &mut State, role: Role, effects: &mut Vec<Effect>) {
    let led = state.leader().is_some();
    state.role = role;
    if led {
        effects.push(Effect::LeadershipLost);
    }
}

#[cfg(test)]
mod tests;
