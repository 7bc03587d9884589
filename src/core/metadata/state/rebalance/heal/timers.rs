//! Decides which nodes are *dead*: down for longer than the node timeout, so that self-healing
//! rebuilds their replicas on other nodes.
//!
//! Time counts only while a controller runs, so an outage of the whole cluster marks no node as
//! dead. In a *mass outage* (a third of the nodes or a whole rack is down) the timers stop at half
//! the timeout, so that nodes which boot later than the others still have the second half. A node
//! is dead at once if it has a *successor*: a new node that joined at the same address.

use super::super::super::{State, migration, succession};
use crate::limits::rebalance::SETTLE_MS_MAX;
use crate::state::configs::ConfigResource;
use crate::state::rebalance::stored::Downtime;
use purlin_admin_api::rebalance::DownState;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_settings::SingleLayer;
use purlin_settings::broker::REBALANCE_NODE_TIMEOUT_MS;
use std::collections::{BTreeMap, BTreeSet};

/// Shorter node timeouts count as this one, so that all nodes of one outage are noticed as down
/// before the first of them is dead.
const NODE_TIMEOUT_MS_MIN: u64 = 1_000;
/// The time that a node has been down is committed this often per timeout, and at most once per
/// [`NODE_TIMEOUT_MS_MIN`]. A change of controller loses no more than that.
const DOWNTIME_COMMITS_PER_TIMEOUT: u64 = 10;

/// The node timeout for `node`, or with `None` for the cluster. `setting` is the value in this
/// process's own settings. Returns `None` if the replacement of dead nodes is off.
pub(super) fn timeout_ms(state: &State, node: Option<NodeId>, setting: Option<i64>) -> Option<u64> {
    let stored = |configs| REBALANCE_NODE_TIMEOUT_MS.given(&SingleLayer(configs));
    let own = node.and_then(|id| stored(state.configs(&ConfigResource::Broker(id))));
    let cluster = state.configs(&ConfigResource::BrokerDefault);
    // A config that an upgrade stored for the cluster yields to the process's own setting.
    let overriding = setting.filter(|_| migration::yields(cluster, REBALANCE_NODE_TIMEOUT_MS.name));
    let by_default = state.healing.on_by_default.then(|| REBALANCE_NODE_TIMEOUT_MS.default());
    let ms = own.or(overriding).or(stored(cluster)).or(setting).or(by_default)?;
    u64::try_from(ms).ok().map(|ms| ms.max(NODE_TIMEOUT_MS_MIN))
}

/// The timers of the nodes that are down, not in maintenance, and not yet dead.
#[derive(Debug, Default)]
pub(super) struct Timers {
    /// The timer of each such node, including timers that a mass outage has stopped.
    by_node: BTreeMap<NodeId, Timer>,
    /// When `tick` was last called.
    ticked_ms: u64,
    /// The time from now until a mass outage is predicted to stop the timers. A timer with at least
    /// this much time left will not expire, unless a node returns.
    until_mass_outage_ms: Option<u64>,
}

/// How long one node has been down, and the timeout after which it is dead.
#[derive(Debug, Clone, Copy)]
struct Timer {
    down_ms: u64,
    timeout_ms: u64,
}

impl Timer {
    fn remaining_ms(&self) -> u64 {
        self.timeout_ms.saturating_sub(self.down_ms)
    }
}

impl Timers {
    /// Advances the timers. Returns the nodes' downtimes for the metadata, if they differ from the
    /// committed ones.
    pub(super) fn tick(
        &mut self,
        now_ms: u64,
        state: &State,
        setting: Option<i64>,
    ) -> Option<BTreeMap<NodeId, Downtime>> {
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.ticked_ms, now_ms));
        let committed = &state.healing.absences;
        let previous = std::mem::take(&mut self.by_node);
        let mut absences = BTreeMap::new();
        for id in state.brokers().map(|broker| broker.id).filter(|id| state.is_missing(*id)) {
            let Some(timeout_ms) = timeout_ms(state, Some(id), setting) else { continue };
            if state.is_dead(id) || succession::successor(state, id).is_some() {
                absences.insert(id, Downtime::Dead);
                continue;
            }
            let down_ms = match (committed.get(&id), previous.get(&id)) {
                (_, Some(timer)) => timer.down_ms.saturating_add(elapsed_ms),
                (Some(Downtime::Down(ms)), None) => *ms,
                _ => 0,
            };
            self.by_node.insert(id, Timer { down_ms, timeout_ms });
        }
        self.pause_for_mass_outage(state);
        for (id, Timer { down_ms, timeout_ms }) in &self.by_node {
            let step_ms = (timeout_ms / DOWNTIME_COMMITS_PER_TIMEOUT).max(NODE_TIMEOUT_MS_MIN);
            if down_ms >= timeout_ms {
                absences.insert(*id, Downtime::Dead);
            } else if *down_ms >= step_ms {
                absences.insert(*id, Downtime::Down(down_ms - down_ms % step_ms));
            }
        }
        (absences != *committed).then_some(absences)
    }

    /// Holds the timers at half their timeout in a mass outage, and predicts which timers a later
    /// mass outage will hold.
    fn pause_for_mass_outage(&mut self, state: &State) {
        if self.is_mass_outage(state, 0) {
            for timer in self.by_node.values_mut() {
                timer.down_ms = timer.down_ms.min(timer.timeout_ms / 2);
            }
        }
        let ends: BTreeSet<u64> = self.by_node.values().map(Timer::remaining_ms).collect_tree();
        self.until_mass_outage_ms = ends.into_iter().find(|ms| self.is_mass_outage(state, *ms));
    }

    /// Whether there is a mass outage in `ahead_ms`, if no node returns and earlier timers expire.
    ///
    /// Several nodes that have been down for half their timeout are a mass outage if they are a
    /// third of the nodes that are not dead, or include all of a rack.
    fn is_mass_outage(&self, state: &State, ahead_ms: u64) -> bool {
        let is_half_expired =
            |timer: &Timer| timer.down_ms.saturating_add(ahead_ms) >= timer.timeout_ms / 2;
        let mut nodes = 0;
        let mut late = 0;
        let mut racks: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for broker in state.brokers().filter(|broker| !state.is_dead(broker.id)) {
            let timer = self.by_node.get(&broker.id);
            if timer.is_some_and(|timer| timer.remaining_ms() < ahead_ms) {
                continue;
            }
            let is_half_expired = usize::from(timer.is_some_and(is_half_expired));
            (nodes, late) = (nodes + 1, late + is_half_expired);
            if let Some(rack) = &broker.rack {
                let (members, down) = racks.entry(rack).or_default();
                (*members, *down) = (*members + 1, *down + is_half_expired);
            }
        }
        let loses_rack = racks.values().any(|(members, down)| *down > 1 && down == members);
        loses_rack || (late > 1 && 3 * late >= nodes)
    }

    /// The nodes that have been down for longer than a restart takes.
    pub(super) fn overdue(&self) -> BTreeSet<NodeId> {
        let overdue = self.by_node.iter().filter(|(_, timer)| timer.down_ms >= SETTLE_MS_MAX);
        overdue.map(|(id, _)| *id).collect_tree()
    }

    /// The stage of a node that is down but not dead: `Kept` if it has no timer, `Paused` if a mass
    /// outage stops its timer or is predicted to, and otherwise `Waiting`, with the milliseconds
    /// until it is dead.
    pub(super) fn stage(&self, id: NodeId) -> (DownState, Option<u64>) {
        match self.by_node.get(&id).map(Timer::remaining_ms) {
            None => (DownState::Kept, None),
            Some(ms) if self.until_mass_outage_ms.is_some_and(|paused_ms| ms >= paused_ms) => {
                (DownState::Paused, None)
            }
            Some(ms) => (DownState::Waiting, Some(ms)),
        }
    }
}
