//! The state machine for the calls to partition leaders that precede a planned change of leaders.
//! It is pure, and takes time as an input.
//!
//! A *transfer* passes a partition from its leader to a successor. Once the successor is *close*
//! (nearly caught up), the leader *seals* its log (stops appending). The transfer is *drained* when
//! the successor has fetched up to the seal. The transfers of a stopping leader are *forced*, and
//! all others are *optional*.
//!
//! ```text
//! Approaching ──close──▶ Draining ──drained──▶ Drained (the transfer is approved)
//!      └─ behind, or timeout ─┴──────────────▶ given up (the leader stays)
//! ```
//!
//! Nothing is sealed before every successor is close or given up, so a slow partition pauses no
//! other's writes. A forced transfer starts at `Draining`, and happens even if it is given up.

use super::super::State;
use super::{ApprovedTransfers, DueTransfers, Transfer};
use crate::limits::recovery::BATCH_PARTITIONS_MAX;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, NodeId};
use std::collections::BTreeMap;

/// How long successors may take to nearly catch up. A leader reports a successor that lags too far
/// as `Unready` a little before this timeout.
pub const APPROACH_MS: u64 = 1_500;
/// How long a close successor may take to reach the seal.
pub const DRAIN_MS: u64 = 2_000;
/// How long a forced transfer waits to be drained. `Preparation::collecting` can allow longer, but
/// only while the leader has responded within this time.
pub const FORCED_MS: u64 = 6_000;
/// How long a leader's report that the successor has reached the seal can approve the transfer. The
/// seal lasts at least `2 * RESPONSE_VALID_MS` after the report, which leaves time to write the
/// change before the seal ends.
pub const RESPONSE_VALID_MS: u64 = 10_000;

/// The request that a leader gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HandoverRequest {
    /// The leader reports whether the successor is close, and goes on taking writes.
    Approach,
    /// The leader seals its log, and reports whether the successor has reached the seal.
    Drain,
    /// As `Drain`, but sent by a successor that is stopping in this broker epoch, so that it has
    /// the last records before it stops. The seal ends when that node is back.
    Collect(BrokerEpoch),
}

/// A leader's response for one transfer. It is sent between nodes, so the order of variants is part
/// of the wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Readiness {
    /// The successor is close, or has reached the seal, whichever was requested.
    Ready,
    /// The leader does not know yet.
    Pending,
    /// The successor is far behind, or the leader's process is gone.
    Unready,
}

/// One call to one leader.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct LeaderCall {
    /// The node to call.
    pub leader: NodeId,
    /// The request.
    pub request: HandoverRequest,
    /// The transfers that the request is about.
    pub transfers: Vec<Transfer>,
}

/// What the caller does next.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Next {
    /// Make these calls, pass the responses to `record_response`, compute the due transfers again,
    /// and call `next`.
    Query(Vec<LeaderCall>),
    /// Write the change with these approved transfers.
    Write(ApprovedTransfers),
}

/// The progress of one transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    /// The successor is not known to be close yet, and the leader takes writes.
    Approaching,
    /// The successor has yet to reach the seal. `responded_at_ms` is when the leader last
    /// responded, or when this stage began.
    Draining { responded_at_ms: u64 },
    /// At `at_ms`, the leader reported that the successor has reached the seal.
    Drained { at_ms: u64 },
    /// The leader's response was `Unready`.
    GivenUp,
}

/// The progress of one planned change.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Preparation {
    /// How long forced transfers may take to drain.
    forced_ms_max: u64,
    /// Whether this was created by `collecting`, so that leaders get `Collect` instead of `Drain`.
    is_collecting: bool,
    /// When `next` was first called.
    began_at_ms: Option<u64>,
    /// When leaders were first asked to seal.
    sealed_at_ms: Option<u64>,
    stages: BTreeMap<Transfer, Stage>,
}

impl Default for Preparation {
    fn default() -> Self {
        Self {
            forced_ms_max: FORCED_MS,
            is_collecting: false,
            began_at_ms: None,
            sealed_at_ms: None,
            stages: BTreeMap::new(),
        }
    }
}

impl Preparation {
    /// Creates the preparation with which a stopping node fetches the last records from its
    /// leaders. That node is the successor of every transfer. It waits up to `forced_ms_max`, as
    /// long as the leaders respond.
    #[must_use]
    pub fn collecting(forced_ms_max: u64) -> Self {
        Self { forced_ms_max, is_collecting: true, ..Self::default() }
    }

    /// Decides the next step, given the transfers that the change would make in `state`.
    pub fn next(&mut self, now_ms: u64, state: &State, due: &DueTransfers) -> Next {
        let waited_ms = now_ms.saturating_sub(*self.began_at_ms.get_or_insert(now_ms));
        let draining = Stage::Draining { responded_at_ms: now_ms };
        let first =
            if Mutant::SealedWhileBehind.is_active() { draining } else { Stage::Approaching };
        for transfer in &due.optional {
            self.stages.entry(*transfer).or_insert(first);
        }
        for transfer in &due.forced {
            let stage = self.stages.entry(*transfer).or_insert(draining);
            // A transfer that is still approaching was optional until its leader began to stop. Now
            // that it is forced, it skips to draining.
            if *stage == Stage::Approaching {
                *stage = draining;
            }
        }
        let is_alive = |id| state.broker(id).is_some_and(|broker| !broker.fenced);
        // A fenced leader does not respond, and a fenced successor fetches no more.
        let can_drain =
            |transfer: &&Transfer| is_alive(transfer.leader) && is_alive(transfer.successor);
        let optional = due.optional.iter().filter(can_drain);
        let approaching = optional.clone().filter(|transfer| {
            self.stages.get(*transfer) == Some(&Stage::Approaching) && waited_ms < APPROACH_MS
        });
        let calls = leader_calls(HandoverRequest::Approach, approaching);
        if !calls.is_empty() {
            return Next::Query(calls);
        }
        let sealed_for_ms = now_ms.saturating_sub(*self.sealed_at_ms.get_or_insert(now_ms));
        let is_awaited = |transfer: &Transfer, ms_max: u64| match self.stages.get(transfer) {
            Some(Stage::Draining { responded_at_ms }) => {
                sealed_for_ms < ms_max && now_ms.saturating_sub(*responded_at_ms) < FORCED_MS
            }
            _ => false,
        };
        let optional = optional.filter(|transfer| is_awaited(transfer, DRAIN_MS));
        let forced = due.forced.iter().filter(can_drain);
        let forced = forced.filter(|transfer| is_awaited(transfer, self.forced_ms_max));
        let collector = due.forced.first().and_then(|transfer| state.broker(transfer.successor));
        let request = match collector.filter(|_| self.is_collecting) {
            Some(collector) => HandoverRequest::Collect(collector.epoch),
            None => HandoverRequest::Drain,
        };
        let calls = leader_calls(request, optional.chain(forced));
        if !calls.is_empty() {
            return Next::Query(calls);
        }
        let is_approved = |transfer: &&Transfer| match self.stages.get(*transfer) {
            Some(Stage::Drained { at_ms }) => now_ms.saturating_sub(*at_ms) < RESPONSE_VALID_MS,
            _ => Mutant::TimeoutMovesLeader.is_active(),
        };
        Next::Write(due.optional.iter().filter(is_approved).copied().collect())
    }

    /// Records a leader's response. The caller does not report a call that got none.
    pub fn record_response(
        &mut self,
        now_ms: u64,
        request: HandoverRequest,
        transfer: Transfer,
        response: Readiness,
    ) {
        let stage = match (request, response) {
            (_, Readiness::Unready) => Stage::GivenUp,
            (HandoverRequest::Approach, Readiness::Pending) => Stage::Approaching,
            (HandoverRequest::Approach, Readiness::Ready) | (_, Readiness::Pending) => {
                Stage::Draining { responded_at_ms: now_ms }
            }
            (_, Readiness::Ready) => Stage::Drained { at_ms: now_ms },
        };
        self.stages.insert(transfer, stage);
    }

    /// How many of these transfers are not drained.
    #[must_use]
    pub fn undrained(&self, transfers: &[Transfer]) -> usize {
        let is_drained =
            |transfer: &Transfer| matches!(self.stages.get(transfer), Some(Stage::Drained { .. }));
        transfers.iter().filter(|transfer| !is_drained(transfer)).count()
    }
}

/// Groups the transfers into calls to their leaders, each of a limited size.
fn leader_calls<'a>(
    request: HandoverRequest,
    transfers: impl Iterator<Item = &'a Transfer>,
) -> Vec<LeaderCall> {
    let mut transfers: Vec<Transfer> = transfers.copied().collect();
    transfers.sort_dyn();
    let by_leader = transfers.chunk_by(|left, right| left.leader == right.leader);
    let batches = by_leader.flat_map(|of_leader| of_leader.chunks(BATCH_PARTITIONS_MAX));
    let leader_call = |batch: &[Transfer]| {
        Some(LeaderCall { leader: batch.first()?.leader, request, transfers: batch.to_vec() })
    };
    batches.filter_map(leader_call).collect()
}
