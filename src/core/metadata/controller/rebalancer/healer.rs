//! The controller's task for self-healing. It moves replicas off dead nodes and off disks that are
//! nearly full (*crowded*), and spreads a partition's replicas over racks. A `Healer` decides what
//! to move, and this task commits its plans.

use super::super::super::state::rebalance::{Change, Heal, Healer, Sizes};
use super::super::super::state::{Response, State};
use super::Rebalancer;
use purlin_admin_api::rebalance::{DownNode, DownState, HealingStatus};
use purlin_base::env::running::RunningInstant;
use purlin_base::env::{coalesced_timer, spawn};
use purlin_base::types::NodeId;
use purlin_settings::SingleLayer;
use purlin_settings::broker::REBALANCE_NODE_TIMEOUT_MS;
use std::sync::Arc;
use std::time::Duration;

/// Milliseconds between two steps of this task.
const HEAL_STEP_MS: u64 = 250;
/// Milliseconds for which the task reuses the replicas' sizes that it has collected. It also waits
/// this long before it plans again for unchanged metadata, such as after a refused move.
const SIZES_AGE_MS_MAX: u64 = 5_000;

const SIZES_AGE_MAX: Duration = Duration::from_millis(SIZES_AGE_MS_MAX);

impl Rebalancer {
    /// Runs for one term of this controller.
    pub(super) async fn heal(&self) {
        *self.healing.lock() = HealingStatus::default();
        let began = RunningInstant::now();
        let mut healer = Healer::default();
        let now_ms = || u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let mut sizes: Option<(RunningInstant, Arc<Sizes>)> = None;
        // The time of the last search for work, and the number of metadata entries applied by then.
        // The search is skipped while that number is unchanged, for up to `SIZES_AGE_MAX`.
        let mut last_search: Option<(RunningInstant, u64)> = None;
        loop {
            coalesced_timer::sleep(Duration::from_millis(HEAL_STEP_MS)).await;
            // The node's own settings are not known yet.
            if self.node.get().is_none() {
                continue;
            }
            let image = self.proposer.publisher.image();
            if let Some(change) =
                healer.tick(now_ms(), image.state(), self.static_node_timeout_ms())
            {
                self.commit_healing(change).await;
            }
            let image = self.proposer.publisher.image();
            let skips_search = last_search.is_some_and(|(since, applied_count)| {
                since.elapsed() < SIZES_AGE_MAX && applied_count == image.applied_count()
            });
            sizes.take_if(|(collected_at, _)| collected_at.elapsed() >= SIZES_AGE_MAX);
            if !skips_search {
                last_search = Some((RunningInstant::now(), image.applied_count()));
                // `update_offline_replica_timers` advances the timers of offline replicas.
                healer.update_offline_replica_timers(
                    now_ms(),
                    image.state(),
                    self.static_node_timeout_ms(),
                );
                let setting = self.auto_enable_setting(image.state());
                let image = self.proposer.publisher.image();
                let scan_racks = move || {
                    healer.note_racks(
                        image.state(),
                        image.state().rebalancing().starts_on_join(setting),
                    );
                    healer
                };
                healer = spawn::blocking("rack survey", scan_racks).await.unwrap_or_default();
            }
            if !skips_search && healer.has_work(image.state()) {
                if sizes.is_none() {
                    sizes = self
                        .replica_sizes()
                        .await
                        .map(|collected| (RunningInstant::now(), Arc::new(collected)));
                }
                let Some((_, sizes)) = sizes.clone() else { continue };
                let image = self.proposer.publisher.image();
                let at_ms = now_ms();
                let plan = move || (healer.plan(at_ms, image.state(), &sizes), healer);
                let change;
                (change, healer) = spawn::blocking("healing plan", plan).await.unwrap_or_default();
                if let Some(change) = change
                    && !self.commit_healing(change).await
                {
                    // A refused change is still a metadata entry, and raises the applied count. The
                    // new count is noted, so that it does not trigger the same plan again at once.
                    last_search = Some((
                        RunningInstant::now(),
                        self.proposer.publisher.image().applied_count(),
                    ));
                }
            }
            self.publish_status(&healer);
        }
    }

    async fn replica_sizes(&self) -> Option<Sizes> {
        let reports = self.size_reports().await;
        spawn::blocking("replica sizes", move || {
            let mut sizes = Sizes::default();
            reports.into_iter().for_each(|report| sizes.add(report));
            sizes
        })
        .await
    }

    /// Proposes a change to the metadata. Returns whether all of it was applied.
    async fn commit_healing(&self, change: Heal) -> bool {
        match &change {
            Heal::Moves(moves) => {
                purlin_base::info!(
                    partitions = moves.len(),
                    "moving replicas off dead nodes, or failed or full disks"
                );
            }
            Heal::Spread(moves) => {
                purlin_base::info!(partitions = moves.len(), "moving replicas to other racks");
            }
            Heal::Disk(..) | Heal::Absences(_) => {}
        }
        let reason = match self.propose(Change::Heal(change)).await.map(|done| done.response) {
            Ok(Response::AlterReassignments(results)) => {
                results.into_iter().find_map(Result::err).map(|refusal| refusal.message)
            }
            Ok(_) => None,
            Err(error) => Some(error.to_string()),
        };
        reason
            .inspect(|reason| purlin_base::info!(reason, "a healing step will be retried"))
            .is_none()
    }

    /// Copies the healer's findings into the status that tools read, and logs the nodes whose state
    /// has changed.
    fn publish_status(&self, healer: &Healer) {
        let image = self.proposer.publisher.image();
        let down = healer.down_nodes(image.state());
        let disks = healer.full_disks(image.state());
        let mut status = self.healing.lock();
        for DownNode { node, state, .. } in &down {
            let is_known = status.down.iter().any(|old| (old.node, old.state) == (*node, *state));
            match state {
                _ if is_known => {}
                // This is not a warning, because the start and the shutdown of a whole cluster pass
                // through this state too.
                DownState::Paused => {
                    purlin_base::info!(%node, "mass outage; not replacing the node")
                }
                DownState::Replacing => purlin_base::warn!(%node, "replacing a dead node"),
                DownState::Replaced => purlin_base::info!(%node, "a dead node holds no replicas"),
                DownState::Kept | DownState::Maintenance | DownState::Waiting => {}
            }
        }
        (status.down, status.disks) = (down, disks);
        status.racks = healer.rack_repair_progress();
    }

    /// Whether a node that stays down is replaced. No node is replaced until this node's settings
    /// are known.
    pub(crate) fn may_replace(&self, state: &State, node: NodeId) -> bool {
        self.node.get().is_some() && state.may_replace(node, self.static_node_timeout_ms())
    }

    /// The milliseconds for which a node may be down before it is replaced, if this node's static
    /// configs set them.
    fn static_node_timeout_ms(&self) -> Option<i64> {
        REBALANCE_NODE_TIMEOUT_MS.given(&SingleLayer(Some(&self.statics().0)))
    }

    /// The state of self-healing. Only the controller can report dead nodes, crowded disks, and
    /// partitions that could be spread over more racks.
    pub(crate) fn healing_status(&self) -> HealingStatus {
        let stored_status =
            self.proposer.publisher.image().state().healing_status(self.static_node_timeout_ms());
        if !self.proposer.leads() {
            return stored_status;
        }
        let HealingStatus { down, disks, racks, .. } = self.healing.lock().clone();
        HealingStatus { down, disks, racks, ..stored_status }
    }
}
