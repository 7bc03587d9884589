//! Runs a [`Scenario`].
//!
//! Invariants, which keep a run inside the fault model:
//! - Storage faults of all scenarios of a run hit the same node, because corruption can stay
//!   undetected for a long time.
//! - A scenario starts on a healthy cluster, and only a fault of the bucket overlaps it.
//! - Stored data is lost only if another replica was in sync when the outage began.

use super::minority::Isolated;
use super::{FULL_DISK_BYTES, FaultKind, Nemesis, SYNC_MAX, Scenario, corrupt, links, rollback};
use crate::check::{SERVING, STALL_MAX, UNHEALTHY};
use crate::disk::{Cut, PowerDisk};
use crate::site::Error;
use crate::workload;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// A minority fault lasts at least this long, so that the cluster has to react to it.
pub(super) const HOLD_MIN: Duration = Duration::from_secs(10);

/// A stall is watched for this long past its bound.
const STALL_MARGIN: Duration = Duration::from_secs(5);

impl Nemesis {
    /// Runs one scenario from a healthy cluster to a healthy cluster. The run ends at `until`.
    pub(super) async fn compose(
        &mut self,
        scenario: Scenario,
        until: Instant,
        progress: &mut impl FnMut(&str),
    ) -> Result<(), Error> {
        let name = scenario.name();
        if let Err(reason) = self.settle().await {
            progress(&format!("{name}: left out: {reason}"));
            return Ok(());
        }
        // Other scenarios have deadlines for reads or for health, which need a working bucket.
        if scenario.is_usual() && !matches!(scenario, Scenario::Bucket | Scenario::IsolatedMinority)
        {
            self.overlap_bucket_fault(progress);
        }
        let mut isolated = None;
        let mut cut = None;
        let Some(what) = self.inject(scenario, &mut isolated, &mut cut).await? else {
            progress(&format!("{name}: left out: replicas are missing"));
            self.lift_all().await?;
            return self.site.all_ready().await;
        };
        self.recorder.fault(name, &what, true);
        progress(&format!("{name}: {what}"));
        let fault = format!("{name} ({what})");
        match scenario {
            Scenario::OutageCorrupt | Scenario::OutageRollback => {
                let crashes = self.chance.below(2);
                self.boot(crashes).await?;
            }
            Scenario::BootKill => {
                let crashes = 1 + self.chance.below(4);
                self.boot(crashes).await?;
            }
            Scenario::OutageDelete => self.boot(0).await?,
            Scenario::Links => {
                if let Some(cut) = cut {
                    progress(&format!("{name}: {}", self.watch_links(cut, &fault).await));
                }
            }
            Scenario::TailCorrupt => {
                self.launch(&self.site.numbers()).await?;
                self.site.all_ready().await?;
                self.expect_service(&fault).await;
            }
            Scenario::LiveRollback => {
                self.restart_victim(None).await?;
                self.interrupt_victim().await?;
            }
            Scenario::LiveCorrupt | Scenario::CompactedCorrupt | Scenario::ReadError => {
                if scenario == Scenario::LiveCorrupt {
                    self.interrupt_victim().await?;
                }
                self.expect_service(&fault).await;
                if scenario == Scenario::CompactedCorrupt {
                    self.delay_peer_compaction(false).await;
                }
                self.follow_advice().await?;
            }
            Scenario::NodeDeath => {
                self.expect_service(&fault).await;
                let lost = self.replace_node(&fault).await?;
                // Otherwise the dead node stays registered, which must do no harm either.
                if let Some(id) = lost
                    && self.chance.chance(70)
                {
                    self.operate(&["node", "remove", &id.to_string()]).await?;
                }
            }
            Scenario::NodeRemoval => {
                self.replace_node(&fault).await?;
                self.remove_as_advised(&fault).await?;
            }
            Scenario::LateReplica => self.return_late(until).await?,
            Scenario::ReplacedVoter => self.return_new_quorum().await?,
            Scenario::BootClock => self.correct_clock(&fault).await?,
            Scenario::Bucket if self.bucket.is_outage => {
                self.expect_service(&fault).await;
                self.expect_finding("remote", &fault).await;
            }
            Scenario::WrongClock => {
                self.expect_service(&fault).await;
                self.expect_finding("clock", &fault).await;
            }
            Scenario::WrongSettings => {
                self.expect_service(&fault).await;
                self.expect_finding("defaults", &fault).await;
                self.restart_victim(None).await?;
            }
            _ => match isolated {
                Some(isolated) => {
                    let served = self.watch_minority(isolated).await?;
                    progress(&format!(
                        "{name}: it served {served} fetches while behind the majority"
                    ));
                }
                None => self.expect_service(&fault).await,
            },
        }
        self.lift_all().await?;
        self.site.all_ready().await?;
        self.recorder.fault(name, &what, false);
        if let Err(reason) = self.settle().await {
            let what = format!("no recovery within {SYNC_MAX:?} of {fault}: {reason}");
            self.recorder.fault(UNHEALTHY, what, true);
        } else if let Some(run) = workload::state::Run::of(&self.world)
            && let Err(reason) = run.read_all_replicas(SYNC_MAX).await
        {
            let what = format!("healthy after {fault}, but a replica stays unreadable: {reason}");
            self.recorder.fault(UNHEALTHY, what, true);
        }
        if let Some(canary) = self.canary.take() {
            // Retention needs time to act.
            sleep(HOLD_MIN).await;
            canary.check(&self.world, &fault).await;
        }
        workload::query_settled(&self.world).await;
        Ok(())
    }

    /// Waits until every partition accepts writes and the cluster reports itself healthy.
    pub(super) async fn settle(&self) -> Result<(), String> {
        // Writes come first, because just after a restart the metadata can show the earlier state.
        if !workload::write_all(&self.world, SYNC_MAX).await {
            return Err("a partition accepts no writes".to_owned());
        }
        self.wait_healthy().await
    }

    /// Starts the fault and describes it. `None` if it would exceed the fault model.
    async fn inject(
        &mut self,
        scenario: Scenario,
        isolated: &mut Option<Isolated>,
        cut: &mut Option<links::Cut>,
    ) -> Result<Option<String>, Error> {
        let (victim, data) = self.victim();
        if let Some(admin) = self.admin().await {
            // After earlier faults the victim leads nothing. A refusal only makes the fault milder.
            let _ = admin.elect_preferred(None).await;
        }
        Ok(Some(match scenario {
            Scenario::OutageCorrupt => {
                if !self.outage().await? {
                    return Ok(None);
                }
                format!("node {victim}: {}", corrupt::inject_any(&data, &mut self.chance)?)
            }
            Scenario::OutageRollback => return self.roll_back().await,
            Scenario::BootKill => {
                self.crash(&self.site.numbers()).await?;
                "all nodes".to_owned()
            }
            Scenario::DiskHang => self.on_disk(|disk| disk.hang_syncs(true)),
            Scenario::DiskFill => self.on_disk(|disk| disk.set_capacity(Some(FULL_DISK_BYTES))),
            Scenario::DiskCrawl => {
                let delay = Duration::from_millis(250 << self.chance.below(4));
                format!("{}: {delay:?} per sync", self.on_disk(|disk| disk.slow_syncs(delay)))
            }
            Scenario::LiveCorrupt => self.corrupt_live()?,
            Scenario::CompactedCorrupt => self.corrupt_compacted().await?,
            Scenario::TailCorrupt => self.corrupt_tail().await?,
            Scenario::ReadError => self.fail_reads()?,
            Scenario::LiveRollback => return self.restore_old_copy().await,
            Scenario::OutageDelete => self.delete_during_outage().await?,
            Scenario::WrongClock => self.skew_clock()?,
            Scenario::WrongSettings => self.misconfigure().await?,
            Scenario::Bucket => self.break_bucket(),
            Scenario::NodeDeath => return self.destroy_node().await,
            Scenario::NodeRemoval => return Box::pin(self.destroy_keeper()).await,
            Scenario::LateReplica => return Box::pin(self.withhold_replica()).await,
            Scenario::ReplacedVoter => return Box::pin(self.revive_old_quorum()).await,
            Scenario::BootClock => return Box::pin(self.boot_with_wrong_clock()).await,
            Scenario::NodeLoss => self.lose_node().await?,
            Scenario::IsolatedMinority => {
                format!("nodes {:?}", isolated.insert(self.isolate_minority().await?).nodes)
            }
            Scenario::Links => {
                let (what, pattern) = self.cut_links().await?;
                *cut = Some(pattern);
                what
            }
            Scenario::Latency => {
                let round_trip = Duration::from_millis(70 + self.chance.below(131));
                self.site.links.delay(round_trip)?;
                format!("{round_trip:?} per round trip")
            }
        }))
    }

    /// The node with faulty storage, and its data directory.
    pub(super) fn victim(&self) -> (usize, PathBuf) {
        let node = &self.site.nodes[super::victim_index(self.seed, self.site.nodes.len())];
        (node.number, node.data.clone())
    }

    fn on_disk(&mut self, fault: impl FnOnce(&PowerDisk)) -> String {
        let (victim, _) = self.victim();
        fault(self.site.disk(victim).expect("invariant: a run with disk faults has disks"));
        format!("node {victim}")
    }

    async fn lose_node(&mut self) -> Result<String, Error> {
        let (nodes, who) = self.targets(FaultKind::PartitionOne).await;
        let one = nodes.first().copied().unwrap_or(1);
        let kind = match self.chance.below(3) {
            0 => FaultKind::Kill,
            1 => FaultKind::Pause,
            _ => FaultKind::PartitionOne,
        };
        if kind.splits() {
            self.split(kind, one).await?;
        } else {
            self.strike(kind, &[one]).await?;
        }
        Ok(format!("{} of {who}: {one}", kind.name()))
    }

    /// Copies the stopped victim, and lets it run on. Returns how it was stopped.
    pub(super) async fn copy_victim(&mut self) -> Result<FaultKind, Error> {
        let (victim, data) = self.victim();
        let stop = if self.chance.chance(50) { FaultKind::Stop } else { FaultKind::Kill };
        self.strike(stop, &[victim]).await?;
        if let Some(node) = self.site.node(victim) {
            node.wait().await?;
        }
        rollback::replace(&self.site.copy_folder(victim), &data)?;
        self.launch(&[victim]).await?;
        self.site.all_ready().await?;
        Ok(stop)
    }

    /// Restores a copy of the victim during an outage.
    async fn roll_back(&mut self) -> Result<Option<String>, Error> {
        let (victim, data) = self.victim();
        let stop = self.copy_victim().await?;
        let copy = self.site.copy_folder(victim);
        sleep(self.plan.interval).await;
        if !self.outage().await? {
            return Ok(None);
        }
        rollback::replace(&data, &copy)?;
        Ok(Some(format!("node {victim}: restored from a copy taken after a {}", stop.name())))
    }

    /// Crashes all nodes at a moment when every replica is in sync. False if none comes.
    pub(super) async fn outage(&mut self) -> Result<bool, Error> {
        if !workload::write_all(&self.world, SYNC_MAX).await || !self.in_sync().await {
            return Ok(false);
        }
        self.crash(&self.site.numbers()).await?;
        Ok(true)
    }

    /// Kills the nodes. Half of the time they also lose unsynced writes, if their disks can.
    pub(super) async fn crash(&mut self, nodes: &[usize]) -> Result<(), Error> {
        self.look_for_the_fallen().await?;
        if self.chance.chance(50) {
            return self.site.kill(nodes).await;
        }
        let seed = self.chance.next_u64();
        self.site.cut_power(nodes, |node| Cut::Seeded(seed.wrapping_add(node as u64))).await
    }

    /// Starts the nodes after an outage, interrupted `crashes` times. One may be left for later.
    async fn boot(&mut self, crashes: u64) -> Result<(), Error> {
        let (victim, _) = self.victim();
        let all = self.site.numbers();
        for _ in 0..crashes {
            self.launch(&all).await?;
            // The crash may hit anything from log recovery to the elections a second or two later.
            let span_ms = 50 << self.chance.below(6);
            sleep(Duration::from_millis(self.chance.below(span_ms))).await;
            let mut hit = all.clone();
            hit.retain(|node| *node == victim || self.chance.chance(50));
            self.crash(&hit).await?;
        }
        let late = self.chance.below(2 * all.len() as u64) + 1;
        let early: Vec<usize> = all.iter().copied().filter(|node| *node as u64 != late).collect();
        self.launch(&early).await?;
        if early.len() < all.len() {
            sleep(self.plan.interval).await;
        }
        Ok(())
    }

    /// Holds the fault while writing to every partition and sampling health, for the checker.
    async fn expect_service(&self, fault: &str) {
        self.recorder.fault(SERVING, fault, true);
        let hold = self.plan.interval.max(HOLD_MIN);
        tokio::select! {
            () = workload::probe(&self.world, hold, STALL_MAX + STALL_MARGIN) => {}
            () = self.sample_health() => {}
        }
        self.recorder.fault(SERVING, fault, false);
    }
}
