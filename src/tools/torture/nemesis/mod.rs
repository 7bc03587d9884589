//! The nemesis, which injects faults into the cluster and heals them.
//!
//! It works in rounds: one or two faults begin, last for a while and end, and the cluster gets a
//! short rest. The seed decides which faults occur. Their timing, and which nodes run at that time,
//! depend on the machine. Each fault has its own random generator, so that the random numbers of
//! later faults do not depend on how many an earlier fault has drawn.
//!
//! `Testbed` has the cluster and the operations on it. Each family of faults keeps its own state and
//! acts on the testbed: `SingleFaults`, and through `Scenarios` also `Victim`, `AbsenceScenarios`,
//! `LinkFaults` and `IsolatedMinority`.
//!
//! Invariants:
//! - Each fault is in the history with its beginning and its end.
//! - A fault that may destroy a replica runs alone, while all other replicas are in sync, so that
//!   the cluster always keeps a copy of each record.
//! - After [`Nemesis::end_faults`] nothing is broken any more.
//!
//! The nemesis never breaks what is not part of the run.
//!
//! A *scenario* is a fixed sequence of several faults that takes a whole round. A *routine* is
//! planned maintenance that runs instead of faults. The *history* is the run's record of events,
//! which the checkers read.

mod absence;
mod bucket;
mod composed;
mod corrupt;
mod health;
mod kinds;
mod links;
mod minority;
mod network;
mod node_loss;
mod rollback;
mod scenario;
mod single;
mod targets;
mod testbed;
mod victim;

pub use kinds::FaultKind;
pub use scenario::Scenario;
pub use targets::FaultTarget;
pub(super) use testbed::Plan;
pub(super) use victim::victim_index;

use crate::check::{ALL, UNSYNCED};
use crate::random_choice::remove_random;
use crate::routine::Operator;
use crate::test_cluster::{Error, TestCluster};
use crate::workload::{self, World};
use composed::Scenarios;
use purlin_base::env::rng::Seeded;
use single::SingleFaults;
use std::sync::Arc;
use std::time::Instant;
use testbed::{IN_SYNC_WAIT_MAX, Testbed};

/// Injects and heals the faults of a run.
#[derive(Debug)]
pub(super) struct Nemesis {
    pub(super) testbed: Testbed,
    seed: u64,
    /// The state of the faults that are drawn one by one, outside scenarios.
    single_faults: SingleFaults,
    scenarios: Scenarios,
}

impl Nemesis {
    pub(super) fn new(test_cluster: TestCluster, world: Arc<World>, seed: u64, plan: Plan) -> Self {
        Self {
            testbed: Testbed::new(test_cluster, world, seed, plan),
            seed,
            single_faults: SingleFaults::default(),
            scenarios: Scenarios::new(seed),
        }
    }

    /// Whether the plan has any fault, scenario or routine to run.
    pub(super) fn has_faults(&self) -> bool {
        !self.testbed.plan.kinds.is_empty()
            || !self.testbed.plan.scenarios.is_empty()
            || self.testbed.plan.routine.is_some()
    }

    /// Injects and heals faults until `until`. `progress` receives a message for each.
    pub(super) async fn run(
        &mut self,
        until: Instant,
        progress: &mut impl FnMut(&str),
    ) -> Result<(), Error> {
        if let Some(routine) = &self.testbed.plan.routine {
            let operator = Operator::new(
                &mut self.testbed.test_cluster,
                self.testbed.world.clone(),
                routine,
                self.seed,
                progress,
            );
            return Box::pin(operator.run(until, &self.testbed.plan.stop)).await;
        }
        if self.testbed.plan.kinds.contains(&FaultKind::Membership) {
            // The membership fault adds a temporary node and later wipes it, even if removing it
            // from the cluster failed. Replicas on that node would be lost, so the rebalancer must
            // not move any there.
            self.testbed.run_command(&["cluster", "rebalance", "--auto", "off"]).await?;
        }
        // These are the scenarios that have not run since the list was last refilled.
        let mut undrawn = Vec::new();
        for round in 0_u64.. {
            if Instant::now() >= until || self.testbed.is_over() {
                break;
            }
            self.testbed.rng = self.generator_for(round, 0);
            let count = if self.testbed.rng.chance(35) { 2 } else { 1 };
            // `pause` takes its length as a percentage of the configured interval between faults.
            self.testbed.pause(until, 30).await;
            if let Some(scenario) = self.pick_scenario(&mut undrawn) {
                self.scenarios.run_scenario(&mut self.testbed, scenario, until, progress).await?;
                continue;
            }
            // This may start a fault of the object store, which lasts for the whole round.
            self.testbed.overlap_bucket_fault(progress);
            let mut active = Vec::new();
            for index in 0..count {
                self.testbed.rng = self.generator_for(round, 1 + index);
                let Some(kind) = self.single_faults.pick(&mut self.testbed, &active) else { break };
                if Instant::now() >= until || self.testbed.is_over() {
                    break;
                }
                if !active.is_empty() {
                    // The first fault gets time to take effect before the second begins.
                    self.testbed.pause(until, 50).await;
                }
                let begun = self.single_faults.begin(&mut self.testbed, kind).await?;
                progress(&format!("{}: {}", kind.name(), begun.what));
                active.push(begun);
            }
            self.testbed.pause(until, 100).await;
            let mut ended = Vec::new();
            for active_fault in active {
                if !ended.is_empty() {
                    self.testbed.pause(until, 30).await;
                }
                self.single_faults.end(&mut self.testbed, &active_fault).await?;
                ended.push(active_fault);
            }
            self.testbed.restart_exited_nodes().await?;
            // A node may become ready only after all faults of the round have ended.
            self.testbed.test_cluster.all_ready().await?;
            self.testbed.bucket.heal(&self.testbed.test_cluster, &self.testbed.recorder);
            self.single_faults.undo_drains(&mut self.testbed).await?;
            workload::check_settings_propagated(&self.testbed.world).await;
            for active_fault in ended {
                if active_fault.kind.may_destroy_replica() {
                    self.testbed.wait_in_sync().await;
                }
                self.testbed.recorder.fault(active_fault.kind.name(), active_fault.what, false);
            }
        }
        Ok(())
    }

    /// The random generator for one fault of one round.
    fn generator_for(&self, round: u64, index: u64) -> Seeded {
        let number = 4 * round + index;
        Seeded::new(self.seed.wrapping_add(number.wrapping_mul(0xd134_2543_de82_ef95)))
    }

    /// The scenario of this round, if it has one. Each is drawn once before any is repeated.
    fn pick_scenario(&mut self, undrawn: &mut Vec<Scenario>) -> Option<Scenario> {
        let scenarios = self.testbed.plan.scenarios.len() as u64;
        if self.testbed.rng.below(scenarios + self.testbed.plan.kinds.len() as u64) >= scenarios {
            return None;
        }
        if undrawn.is_empty() {
            undrawn.clone_from(&self.testbed.plan.scenarios);
        }
        Some(remove_random(undrawn, &mut self.testbed.rng))
    }

    /// Heals the network, the disks, the clocks and the processes.
    pub(super) async fn end_faults(&mut self) -> Result<(), Error> {
        self.testbed.heal_all().await?;
        self.testbed.recorder.fault(ALL, "all faults are healed", false);
        Ok(())
    }

    /// Waits until every process is ready again and every replica in sync, after [`Self::end_faults`].
    pub(super) async fn all_ready(&mut self) -> Result<(), Error> {
        self.testbed.test_cluster.all_ready().await?;
        self.single_faults.undo_drains(&mut self.testbed).await?;
        if !self.testbed.wait_in_sync().await {
            let what = format!(
                "replicas are not in sync {IN_SYNC_WAIT_MAX:?} after all faults were healed"
            );
            self.testbed.recorder.fault(UNSYNCED, what, true);
        }
        Ok(())
    }

    /// Reports and restarts the nodes that exited by themselves, and waits until all are ready.
    pub(super) async fn check_processes(&mut self) -> Result<(), Error> {
        self.testbed.restart_exited_nodes().await?;
        self.testbed.test_cluster.all_ready().await
    }
}
