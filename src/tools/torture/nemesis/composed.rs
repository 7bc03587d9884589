//! Runs a [`Scenario`] of the torture test: several faults in a fixed order, with checks between
//! them. The victim is the one node of a run whose storage, clock or settings are made faulty. The
//! bucket is the object store of tiered storage, and a finding is a problem in the cluster's health
//! report.
//!
//! Invariants, which keep a run inside the fault model:
//! - Storage faults of all scenarios of a run hit the same node, because corruption can stay
//!   undetected for a long time.
//! - A scenario starts on a healthy cluster, and only a fault of the bucket overlaps it.
//! - Stored data is lost only if another replica was in sync when the outage began.

use super::absence::AbsenceScenarios;
use super::links::{self, LinkFaults};
use super::minority::IsolatedMinority;
use super::testbed::{FAULT_DURATION_MIN, FULL_DISK_BYTES, IN_SYNC_WAIT_MAX, Testbed};
use super::victim::Victim;
use super::{FaultKind, Scenario, corrupt};
use crate::check::UNHEALTHY;
use crate::test_cluster::Error;
use crate::workload;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Runs scenarios, and holds the state of the fault injectors that they use.
#[derive(Debug)]
pub(super) struct Scenarios {
    victim: Victim,
    /// Injects the scenarios in which a node is absent for a long time.
    absences: AbsenceScenarios,
    /// Injects the scenario that cuts network links between nodes.
    links: LinkFaults,
}

impl Scenarios {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            victim: Victim::new(seed),
            absences: AbsenceScenarios::new(seed),
            links: LinkFaults::default(),
        }
    }

    /// Runs one scenario from a healthy cluster to a healthy cluster. The run ends at `until`.
    pub(super) async fn run_scenario(
        &mut self,
        testbed: &mut Testbed,
        scenario: Scenario,
        until: Instant,
        progress: &mut impl FnMut(&str),
    ) -> Result<(), Error> {
        let name = scenario.name();
        if let Err(reason) = testbed.wait_settled().await {
            progress(&format!("{name}: left out: {reason}"));
            return Ok(());
        }
        // A bucket fault may overlap only the scenarios that run by default. `Bucket` is excluded
        // because it is such a fault itself, and `IsolatedMinority` because its deadlines need a
        // working bucket.
        if scenario.is_usual() && !matches!(scenario, Scenario::Bucket | Scenario::IsolatedMinority)
        {
            testbed.overlap_bucket_fault(progress);
        }
        let mut isolated = None;
        let mut cut = None;
        let Some(what) = self.inject(testbed, scenario, &mut isolated, &mut cut).await? else {
            progress(&format!("{name}: left out: replicas are missing"));
            testbed.heal_all().await?;
            return testbed.test_cluster.all_ready().await;
        };
        testbed.recorder.fault(name, &what, true);
        progress(&format!("{name}: {what}"));
        let fault = format!("{name} ({what})");
        match scenario {
            Scenario::OutageCorrupt | Scenario::OutageRollback => {
                let crashes = testbed.rng.below(2);
                self.victim.boot(testbed, crashes).await?;
            }
            Scenario::BootKill => {
                let crashes = 1 + testbed.rng.below(4);
                self.victim.boot(testbed, crashes).await?;
            }
            Scenario::OutageDelete => self.victim.boot(testbed, 0).await?,
            Scenario::Links => {
                if let Some(cut) = cut {
                    progress(&format!("{name}: {}", cut.watch(testbed, &fault).await));
                }
            }
            Scenario::TailCorrupt => {
                testbed.launch(&testbed.test_cluster.numbers()).await?;
                testbed.test_cluster.all_ready().await?;
                testbed.probe_during_fault(&fault).await;
            }
            Scenario::LiveRollback => {
                self.victim.restart(testbed, None).await?;
                self.victim.maybe_interrupt(testbed).await?;
            }
            Scenario::LiveCorrupt | Scenario::CompactedCorrupt | Scenario::ReadError => {
                if scenario == Scenario::LiveCorrupt {
                    self.victim.maybe_interrupt(testbed).await?;
                }
                testbed.probe_during_fault(&fault).await;
                if scenario == Scenario::CompactedCorrupt {
                    self.victim.delay_peer_compaction(testbed, false).await;
                }
                self.victim.follow_advice(testbed).await?;
            }
            Scenario::NodeDeath => {
                testbed.probe_during_fault(&fault).await;
                let lost = testbed.replace_node(&fault).await?;
                // The dead node is usually removed. In the other cases it stays registered, which
                // must do no harm either.
                if let Some(id) = lost
                    && testbed.rng.chance(70)
                {
                    testbed.run_command(&["node", "remove", &id.to_string()]).await?;
                }
            }
            Scenario::NodeRemoval => {
                testbed.replace_node(&fault).await?;
                testbed.remove_as_advised(&fault).await?;
            }
            Scenario::LateReplica => self.absences.start_late_node(testbed, until).await?,
            Scenario::ReplacedVoter => self.absences.start_new_quorum(testbed).await?,
            Scenario::BootClock => self.absences.correct_clock(testbed, &fault).await?,
            Scenario::Bucket if testbed.bucket.is_outage => {
                testbed.probe_during_fault(&fault).await;
                testbed.expect_finding("remote", &fault).await;
            }
            Scenario::WrongClock => {
                testbed.probe_during_fault(&fault).await;
                testbed.expect_finding("clock", &fault).await;
            }
            Scenario::WrongSettings => {
                testbed.probe_during_fault(&fault).await;
                testbed.expect_finding("defaults", &fault).await;
                self.victim.restart(testbed, None).await?;
            }
            _ => match isolated {
                Some(isolated) => {
                    let served = isolated.watch(testbed).await?;
                    progress(&format!(
                        "{name}: it served {served} fetches while behind the majority"
                    ));
                }
                None => testbed.probe_during_fault(&fault).await,
            },
        }
        testbed.heal_all().await?;
        testbed.test_cluster.all_ready().await?;
        testbed.recorder.fault(name, &what, false);
        if let Err(reason) = testbed.wait_settled().await {
            let what = format!("no recovery within {IN_SYNC_WAIT_MAX:?} of {fault}: {reason}");
            testbed.recorder.fault(UNHEALTHY, what, true);
        } else if let Some(run) = workload::state::StateWorkload::of(&testbed.world)
            && let Err(reason) = run.reader().read_all_replicas(IN_SYNC_WAIT_MAX).await
        {
            let what = format!("healthy after {fault}, but a replica stays unreadable: {reason}");
            testbed.recorder.fault(UNHEALTHY, what, true);
        }
        if let Some(canary) = self.absences.take_canary() {
            // The scenario wrote records that must not expire. The check waits, so that retention
            // has time to delete them if it wrongly would.
            sleep(FAULT_DURATION_MIN).await;
            canary.check(&testbed.world, &fault).await;
        }
        workload::check_settings_propagated(&testbed.world).await;
        Ok(())
    }

    /// Starts the fault and describes it. Returns `None` if the cluster's state does not allow the
    /// fault. The scenarios that isolate a minority or cut links leave their state in `isolated` or
    /// `cut`, for the caller to watch.
    async fn inject(
        &mut self,
        testbed: &mut Testbed,
        scenario: Scenario,
        isolated: &mut Option<IsolatedMinority>,
        cut: &mut Option<links::ActivePattern>,
    ) -> Result<Option<String>, Error> {
        let (victim, data) = self.victim.locate(testbed);
        if let Some(admin) = testbed.admin().await {
            // Preferred leaders are elected, because after earlier faults the victim leads nothing.
            // An error is ignored, since it only makes the fault milder.
            let _ = admin.elect_preferred(None).await;
        }
        Ok(Some(match scenario {
            Scenario::OutageCorrupt => {
                if !testbed.crash_all_once_in_sync().await? {
                    return Ok(None);
                }
                format!("node {victim}: {}", corrupt::inject_any(&data, &mut testbed.rng)?)
            }
            Scenario::OutageRollback => return self.victim.roll_back(testbed).await,
            Scenario::BootKill => {
                testbed.crash(&testbed.test_cluster.numbers()).await?;
                "all nodes".to_owned()
            }
            Scenario::DiskHang => self.victim.on_disk(testbed, |disk| disk.hang_syncs(true)),
            Scenario::DiskFill => {
                self.victim.on_disk(testbed, |disk| disk.set_capacity(Some(FULL_DISK_BYTES)))
            }
            Scenario::DiskCrawl => {
                let delay = Duration::from_millis(250 << testbed.rng.below(4));
                format!(
                    "{}: {delay:?} per sync",
                    self.victim.on_disk(testbed, |disk| disk.slow_syncs(delay))
                )
            }
            Scenario::LiveCorrupt => self.victim.corrupt_while_running(testbed)?,
            Scenario::CompactedCorrupt => self.victim.corrupt_compacted(testbed).await?,
            Scenario::TailCorrupt => self.victim.corrupt_tail(testbed).await?,
            Scenario::ReadError => self.victim.fail_reads(testbed)?,
            Scenario::LiveRollback => return self.victim.restore_old_copy(testbed).await,
            Scenario::OutageDelete => self.victim.delete_during_outage(testbed).await?,
            Scenario::WrongClock => self.victim.skew_clock(testbed)?,
            Scenario::WrongSettings => self.victim.misconfigure(testbed).await?,
            Scenario::Bucket => {
                testbed.bucket.start(&testbed.test_cluster, &testbed.recorder, &mut testbed.rng)
            }
            Scenario::NodeDeath => return testbed.destroy_node().await,
            Scenario::NodeRemoval => {
                return Box::pin(self.absences.destroy_node_with_unlimited_retention(testbed))
                    .await;
            }
            Scenario::LateReplica => {
                return Box::pin(self.absences.start_without_late_node(testbed)).await;
            }
            Scenario::ReplacedVoter => {
                return Box::pin(self.absences.revive_old_quorum(testbed)).await;
            }
            Scenario::BootClock => {
                return Box::pin(self.absences.boot_with_wrong_clock(testbed)).await;
            }
            Scenario::NodeLoss => self.lose_node(testbed).await?,
            Scenario::IsolatedMinority => {
                format!(
                    "nodes {:?}",
                    isolated.insert(IsolatedMinority::start(testbed).await?).nodes
                )
            }
            Scenario::Links => {
                let (what, pattern) = self.links.cut_links(testbed).await?;
                *cut = Some(pattern);
                what
            }
            Scenario::Latency => {
                let round_trip = Duration::from_millis(70 + testbed.rng.below(131));
                testbed.test_cluster.links.delay(round_trip)?;
                format!("{round_trip:?} per round trip")
            }
        }))
    }

    /// Kills, pauses or isolates one node, and describes what it did.
    async fn lose_node(&self, testbed: &mut Testbed) -> Result<String, Error> {
        let (nodes, who) = testbed.targets(FaultKind::PartitionOne).await;
        let target_node = nodes.first().copied().unwrap_or(1);
        let kind = match testbed.rng.below(3) {
            0 => FaultKind::Kill,
            1 => FaultKind::Pause,
            _ => FaultKind::PartitionOne,
        };
        if kind.splits() {
            testbed.split(kind, target_node).await?;
        } else {
            testbed.signal(kind, &[target_node]).await?;
        }
        Ok(format!("{} of {who}: {target_node}", kind.name()))
    }
}
