//! Decides the controller's next step of a rebalance.
//!
//! A *run* is one rebalance, from its start to its finish. A node is *usable* if it may be given
//! replicas. Only the moves that have not started and the timers are kept here, in memory. A new
//! controller plans again from the replicated state.

use super::super::State;
use super::super::links::Links;
use super::plan::Plan;
use super::run::{Change, Step};
use super::stored::{Move, Rebalancing};
use crate::limits::rebalance::{COPIES_PER_NODE_MAX, MOVES_MAX, SETTLE_MS, SETTLE_MS_MAX};
use purlin_admin_api::rebalance::Phase;
use purlin_base::types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The most plans for one set of nodes. Without the limit, a run would never end in a cluster that
/// changes faster than it is balanced.
const PLANS_MAX: u32 = 8;

/// What the controller does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Wait,
    /// Make a [`Plan`] and pass it to [`Driver::planned`].
    Plan,
    /// Propose this change to the metadata log.
    Propose(Change),
}

/// The controller's memory of a rebalance.
#[derive(Debug, Default)]
pub(crate) struct Driver {
    /// The number of the run that the other fields belong to.
    run: u64,
    /// The planned moves that have not started.
    queue: Vec<Move>,
    /// How many plans were made for the current nodes.
    plans_made: u32,
    /// The latest plan found nothing to do.
    balanced: bool,
    /// Set while the driver waits for the set of usable nodes to stop changing.
    membership_change: Option<MembershipChange>,
}

/// Pauses an automatic rebalance for a while after a network link between nodes breaks, because the
/// controller then moves leaders away from that link.
#[derive(Debug, Default)]
pub(crate) struct LinkPause {
    /// Since when at least one link has been broken. It is `None` while all links work.
    broken_since_ms: Option<u64>,
}

impl LinkPause {
    /// The longest pause, because a link that stays broken must not prevent rebalances.
    const MS_MAX: u64 = 60_000;

    /// Notes whether a link is broken, and returns whether the rebalance has to pause now.
    pub(crate) fn holds(&mut self, now_ms: u64, state: &State, links: &Links) -> bool {
        // A relay is a third node that carries the traffic of a broken link.
        self.broken_since_ms = links.has_relays().then(|| self.broken_since_ms.unwrap_or(now_ms));
        let run = &state.rebalancing.run;
        (run.phase != Phase::Running || run.automatic)
            && self.broken_since_ms.is_some_and(|since| now_ms - since < Self::MS_MAX)
    }
}

/// A period in which the usable nodes differ from those that were planned for.
#[derive(Debug)]
struct MembershipChange {
    /// The usable nodes as of `last_change_ms`.
    nodes: BTreeSet<NodeId>,
    first_change_ms: u64,
    last_change_ms: u64,
}

impl Driver {
    /// Decides the next action. `automatic` says whether a new node starts a rebalance by itself.
    pub(crate) fn next(&mut self, now_ms: u64, state: &State, automatic: bool) -> Action {
        let Rebalancing { nodes, run, .. } = &*state.rebalancing;
        if run.number != self.run {
            *self = Self { run: run.number, ..Self::default() };
        }
        if run.phase != Phase::Running {
            self.queue = Vec::new();
            if !(automatic && state.has_new_nodes()) {
                self.membership_change = None;
            } else if self.note_nodes_and_check_settled(now_ms, state.usable_nodes(), SETTLE_MS) {
                return Action::Propose(Change::Start { automatic: true, throttle: None });
            }
            return Action::Wait;
        }
        let usable = state.usable_nodes();
        if usable == *nodes {
            self.membership_change = None;
            return self.advance(state);
        }
        // If a node of the plan is down, the driver waits longer before it plans without that node,
        // which may only be restarting.
        let is_down = |id: &NodeId| state.broker(*id).is_some() && !state.is_active(*id);
        let settle_ms = if nodes.iter().any(is_down) { SETTLE_MS_MAX } else { SETTLE_MS };
        if !self.note_nodes_and_check_settled(now_ms, usable.clone(), settle_ms) {
            return Action::Wait;
        }
        *self = Self { run: run.number, ..Self::default() };
        let is_stuck = |planned_move: &&Move| {
            planned_move.added().any(|id| !usable.contains(&id))
                || planned_move.find(state).is_some_and(|(_, partition)| partition.leader.is_none())
        };
        let revert = run.moving.iter().filter(is_stuck).cloned().collect();
        let step = Step { run: run.number, nodes: usable, revert, ..Step::default() };
        Action::Propose(Change::Step(step))
    }

    /// Takes a new plan as the queue of moves.
    pub(crate) fn planned(&mut self, plan: Plan) {
        self.plans_made += 1;
        self.balanced = plan.moves.is_empty() && !plan.provisional;
        self.queue = plan.moves;
    }

    /// Notes the usable `nodes`. Returns whether they have been unchanged for `settle_ms`, or have
    /// kept changing for `SETTLE_MS_MAX`.
    fn note_nodes_and_check_settled(
        &mut self,
        now_ms: u64,
        nodes: BTreeSet<NodeId>,
        settle_ms: u64,
    ) -> bool {
        let change = self.membership_change.get_or_insert_with(|| MembershipChange {
            nodes: nodes.clone(),
            first_change_ms: now_ms,
            last_change_ms: now_ms,
        });
        if change.nodes != nodes {
            (change.nodes, change.last_change_ms) = (nodes, now_ms);
        }
        now_ms.saturating_sub(change.last_change_ms) >= settle_ms
            || now_ms.saturating_sub(change.first_change_ms) >= SETTLE_MS_MAX
    }

    /// The next action of a running rebalance whose usable nodes are still those that it planned
    /// for.
    fn advance(&mut self, state: &State) -> Action {
        let Rebalancing { nodes, run, .. } = &*state.rebalancing;
        if self.plans_made == 0 {
            return Action::Plan;
        }
        let in_flight: Vec<&Move> =
            run.moving.iter().filter(|planned_move| planned_move.is_in_flight(state)).collect();
        let has_failed = |planned_move: &Move| {
            let partition = planned_move.find(state).map(|(_, partition)| partition);
            partition.is_some_and(|partition| {
                planned_move.added().any(|id| partition.offline.contains(&id))
            })
        };
        let revert = in_flight
            .iter()
            .copied()
            .filter(|planned_move| has_failed(planned_move))
            .cloned()
            .collect();
        let start = self.take_startable_moves(&in_flight);
        let queued = self.queue.iter().map(Move::work).sum();
        let step =
            Step { run: run.number, nodes: nodes.clone(), revert, start, queued, finish: false };
        let changes = in_flight.len() < run.moving.len() || queued != run.queued;
        if changes || !step.start.is_empty() || !step.revert.is_empty() {
            Action::Propose(Change::Step(step))
        } else if !in_flight.is_empty() {
            Action::Wait
        } else if self.balanced || self.plans_made >= PLANS_MAX {
            Action::Propose(Change::Step(Step { finish: true, ..step }))
        } else if state.has_live_reassignments() {
            Action::Wait
        } else {
            Action::Plan
        }
    }

    /// Takes the queued moves that can start now, within the limits on moves in flight and on
    /// replicas being copied to one node.
    fn take_startable_moves(&mut self, in_flight: &[&Move]) -> Vec<Move> {
        let mut copies: BTreeMap<NodeId, usize> = BTreeMap::new();
        for id in in_flight.iter().flat_map(|planned_move| planned_move.added()) {
            *copies.entry(id).or_default() += 1;
        }
        let fits = |planned_move: &mut Move| {
            let fits = planned_move.added().all(|id| copies.get(&id) < Some(&COPIES_PER_NODE_MAX));
            planned_move
                .added()
                .filter(|_| fits)
                .for_each(|id| *copies.entry(id).or_default() += 1);
            fits
        };
        self.queue.extract_if(.., fits).take(MOVES_MAX.saturating_sub(in_flight.len())).collect()
    }
}
