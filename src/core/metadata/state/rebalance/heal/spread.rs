//! Rack repair: decides which partitions move a replica to a rack that holds fewer of their
//! replicas, and when.
//!
//! These partitions lack no replica, so their moves come after all other self-healing. Like a
//! rebalance, they skip pinned (manually assigned) partitions and nearly full disks. Neither a
//! rebalance nor the relief of a full disk worsens the spread over racks, so no replica moves back.
//! A move is not reverted if its target goes down: it goes on when the node returns.

use super::super::super::State;
use super::super::racks::Racks;
use super::moves::{self, Delay, PartitionView, Planner};
use crate::limits::rebalance::{RACK_SETTLE_MS, RACK_SETTLE_MS_MAX};
use purlin_admin_api::rebalance::{BlockReason, Phase, Progress};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::version::Feature;
use purlin_base::types::{BrokerEpoch, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The state of rack repair, which the controller keeps in memory for one Raft term.
#[derive(Debug, Default)]
pub(super) struct RackRepair {
    /// The nodes that may be given replicas, each with its broker epoch and the time at which it
    /// became usable. A restart, which can change the node's rack, resets the time.
    usable: BTreeMap<NodeId, (BrokerEpoch, u64)>,
    /// The nodes that have been usable for long enough to be the target of a move.
    settled: BTreeSet<NodeId>,
    /// Whether the repair may start moves by itself.
    is_automatic: bool,
    /// A cancelled rebalance blocks the repair until a scan finds nothing to repair. That scan
    /// stores the rebalance's number here, and the cancellation then blocks nothing.
    expired_cancellation: Option<u64>,
    /// Whether the last scan found a partition that may move now.
    is_due: bool,
    /// The counts of the replicas that should move, and why they wait, as of the last scan or plan.
    progress: Progress,
}

impl RackRepair {
    /// Updates `usable` and `settled`. Nodes of one rack that return at about the same time count
    /// as settled together. Otherwise the first of them would get all of that rack's replicas.
    pub(super) fn tick(&mut self, now_ms: u64, state: &State) {
        let before = std::mem::take(&mut self.usable);
        let mut uptimes = Vec::new();
        for broker in state.brokers().filter(|broker| state.takes_replicas(broker.id)) {
            let previous = before.get(&broker.id).filter(|(epoch, _)| *epoch == broker.epoch);
            let since_ms = previous.map_or(now_ms, |(_, since_ms)| *since_ms);
            self.usable.insert(broker.id, (broker.epoch, since_ms));
            uptimes.push((broker, now_ms.saturating_sub(since_ms)));
        }
        let recent = uptimes.iter().filter(|(_, ms)| *ms < RACK_SETTLE_MS);
        let unsettled: BTreeSet<Option<&str>> =
            recent.map(|(broker, _)| broker.rack.as_deref()).collect_tree();
        let settled = uptimes.iter().filter(|(broker, ms)| {
            *ms >= RACK_SETTLE_MS_MAX || !unsettled.contains(&broker.rack.as_deref())
        });
        self.settled = settled.map(|(broker, _)| broker.id).collect_tree();
    }

    /// Finds the partitions with too many replicas in one rack. It visits every partition, unless
    /// the cluster has no racks. `rebalances_on_join` says whether automatic rebalancing is on,
    /// without which the repair starts no moves.
    pub(super) fn scan_racks(&mut self, state: &State, rebalances_on_join: bool) {
        let run = &state.rebalancing.run;
        // A cancelled rebalance suspends the repair, or the moves that an operator has just
        // reverted would start again at once.
        let is_cancelled =
            run.phase == Phase::Cancelled && self.expired_cancellation != Some(run.number);
        self.is_automatic = rebalances_on_join
            && !is_cancelled
            && state.metadata_version().supports(Feature::RackSpread);
        let mut is_due = false;
        self.progress = self.start_and_count_moves(state, &mut |_, _| {
            is_due = true;
            Err(Delay::Queued)
        });
        self.is_due = is_due;
        if is_cancelled && self.progress.is_empty() {
            self.expired_cancellation = Some(run.number);
        }
    }

    /// Whether the last scan found a partition that may move now, so that the caller should get the
    /// partitions' sizes and call `plan`.
    pub(super) fn is_due(&self) -> bool {
        self.is_due
    }

    pub(super) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Adds a move to `planner` for each partition that may move now.
    pub(super) fn plan(&mut self, state: &State, planner: &mut Planner<'_>) {
        planner.prepare_rack_moves();
        self.progress = self.start_and_count_moves(state, &mut |view, racks| {
            let all = racks.improvements(&view.partition.replicas);
            planner.spread(view, all.filter(|option| self.is_move_allowed(*option)))
        });
    }

    /// Calls `start` for each partition that may move now, and counts all that should.
    fn start_and_count_moves(&self, state: &State, start: &mut StartMove<'_>) -> Progress {
        let mut progress = Progress::default();
        let racks = Racks::of(state);
        if !racks.can_spread() {
            return progress;
        }
        // The repair waits while a rebalance runs or is about to, because that spreads the replicas
        // over racks too.
        let is_rebalancing = state.rebalancing.run.phase == Phase::Running
            || (self.is_automatic && state.has_new_nodes());
        for view in moves::partition_views(state) {
            let partition = view.partition;
            if partition.is_reassigning() {
                let mut original = partition.replicas.clone();
                original.retain(|id| !partition.adding.contains(id));
                if racks.is_misplaced(&original) {
                    let delay = if partition.adding.iter().all(|id| state.is_active(*id)) {
                        racks.is_misplaced(&partition.target()).then_some(Delay::Queued)
                    } else {
                        Some(Delay::Blocked(BlockReason::NoUsableNode))
                    };
                    moves::count_replica(&mut progress, view, delay);
                }
            } else if racks.is_misplaced(&partition.replicas) {
                let delay = self.reason_to_wait(view, &racks, is_rebalancing);
                moves::count_replica(
                    &mut progress,
                    view,
                    delay.or_else(|| start(view, &racks).err()),
                );
            }
        }
        progress
    }

    /// Why the partition cannot move now, or `None` if it can.
    fn reason_to_wait(
        &self,
        view: PartitionView<'_>,
        racks: &Racks<'_>,
        is_rebalancing: bool,
    ) -> Option<Delay> {
        let PartitionView { topic, index, partition } = view;
        let options = || racks.improvements(&partition.replicas);
        let is_usable = |(from, to): (NodeId, NodeId)| {
            self.usable.contains_key(&from) && self.usable.contains_key(&to)
        };
        Some(match () {
            () if topic.is_pinned(index) => Delay::Blocked(BlockReason::Pinned),
            () if partition.leader.is_none() => Delay::Blocked(BlockReason::NoLeader),
            () if partition.isr.len() < partition.replicas.len() => {
                Delay::Blocked(BlockReason::TooFewInSync)
            }
            () if !options().any(is_usable) => Delay::Blocked(BlockReason::NoUsableNode),
            () if is_rebalancing => Delay::Queued,
            () if !self.is_automatic => Delay::Blocked(BlockReason::NotAutomatic),
            () if !options().any(|option| self.is_move_allowed(option)) => Delay::Queued,
            () => return None,
        })
    }

    /// Whether the source is usable and the target has settled.
    fn is_move_allowed(&self, (from, to): (NodeId, NodeId)) -> bool {
        self.usable.contains_key(&from) && self.settled.contains(&to)
    }
}

/// Starts the move of one partition, or says why it waits.
type StartMove<'a> = dyn FnMut(PartitionView<'_>, &Racks<'_>) -> Result<(), Delay> + 'a;
