//! Fault scenarios of the torture test that try to make one node's replicas differ from the others.
//! That node is the victim, and it is the same for the whole run.
//!
//! Invariant: only the victim's storage, clock and settings go wrong. Other nodes only crash or lag.
//!
//! Most methods return a description of the fault for the run's history. Those that return an
//! `Option` give `None` if the cluster was not in sync in time.
//!
//! Several scenarios need the workload named `state`. Its `expiry` is the time that its tombstones
//! take to expire.

use super::health::DETECTION_MAX;
use super::testbed::{FAULT_DURATION_MIN, IN_SYNC_WAIT_MAX, IO_ERROR, Testbed};
use super::{FaultKind, corrupt, rollback};
use crate::check::REACHED;
use crate::disk::{Fault, PowerDisk, RequestKind};
use crate::random_choice::remove_random;
use crate::test_cluster::Error;
use crate::workload::World;
use crate::workload::state::StateWorkload;
use purlin_base::types::NodeId;
use purlin_client_core::admin::{ConfigChange, Resource};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Settings that make one node delete records that the others keep.
const WRONG_SETTINGS: [&str; 3] =
    ["log.retention.ms=1000", "log.cleanup.policy=compact", "log.cleaner.delete.retention.ms=0"];

/// The setting that delays one node's log cleaner. `log.cleaner.min.compaction.lag.ms` cannot delay
/// single nodes, because every node applies the largest value that any node has.
const CLEANER_BACKOFF: &str = "log.cleaner.backoff.ms";

/// The index of the node whose storage, clock and settings go wrong in scenarios.
pub(crate) fn victim_index(seed: u64, nodes: usize) -> usize {
    usize::try_from(seed % nodes as u64).unwrap_or_default()
}

/// The one node whose storage, clock and settings go wrong in the scenarios of a run.
#[derive(Debug)]
pub(super) struct Victim {
    /// The run's seed, which selects the node.
    seed: u64,
}

impl Victim {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed }
    }

    /// The victim's node number and data directory.
    pub(super) fn locate(&self, testbed: &Testbed) -> (usize, PathBuf) {
        let node =
            &testbed.test_cluster.nodes[victim_index(self.seed, testbed.test_cluster.nodes.len())];
        (node.number, node.data.clone())
    }

    /// Corrupts the running victim's files.
    pub(super) fn corrupt_while_running(&self, testbed: &mut Testbed) -> Result<String, Error> {
        let (victim, data) = self.locate(testbed);
        let what = match testbed.rng.below(3) {
            0 => corrupt::flip_each(&data, "txnindex", &mut testbed.rng)?,
            _ => corrupt::inject_any(&data, &mut testbed.rng)?,
        };
        Ok(format!("node {victim}: {what}"))
    }

    /// Lets the victim compact further than its peers, and then corrupts its oldest segments.
    pub(super) async fn corrupt_compacted(&self, testbed: &mut Testbed) -> Result<String, Error> {
        let (victim, data) = self.locate(testbed);
        self.delay_peer_compaction(testbed, true).await;
        sleep(state_workload(&testbed.world).expiry()).await;
        Ok(format!("node {victim}: {}", corrupt::flip_oldest(&data, &mut testbed.rng)?))
    }

    /// Sets or removes the cleaner's back-off on every node but the victim, with retries.
    pub(super) async fn delay_peer_compaction(&self, testbed: &Testbed, is_delayed: bool) {
        let (victim, _) = self.locate(testbed);
        // The back-off is no longer than needed, because a cleaner notices that the setting was
        // removed only after its current pause.
        let pause_ms = (state_workload(&testbed.world).expiry() + FAULT_DURATION_MIN).as_millis();
        let change = [match is_delayed {
            true => ConfigChange::Set(CLEANER_BACKOFF.to_owned(), pause_ms.to_string()),
            false => ConfigChange::Delete(CLEANER_BACKOFF.to_owned()),
        }];
        let until = Instant::now() + IN_SYNC_WAIT_MAX;
        for node in testbed.test_cluster.nodes.iter().filter(|node| node.number != victim) {
            let broker = Resource::Broker(Some(NodeId(node.id)));
            while Instant::now() < until {
                if let Some(admin) = testbed.admin().await
                    && admin.alter_configs(&broker, &change, false).await.is_ok()
                {
                    break;
                }
                sleep(Duration::from_millis(200)).await;
            }
        }
    }

    /// Makes reads of a few of the victim's files fail.
    pub(super) fn fail_reads(&self, testbed: &mut Testbed) -> Result<String, Error> {
        let (victim, data) = self.locate(testbed);
        let files = corrupt::pick_and_uncache_files(&data, &mut testbed.rng)?;
        let times = 1 << testbed.rng.below(6);
        let names: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
        if let Some(disk) = testbed.test_cluster.disk(victim) {
            for path_part in names.clone() {
                disk.inject(Fault {
                    on: RequestKind::Read,
                    path_part,
                    skip: 0,
                    times,
                    errno: IO_ERROR,
                });
            }
        }
        Ok(format!("node {victim}: {times} reads each of {}", names.join(", ")))
    }

    /// Copies the victim's data directory, waits until tombstones have expired, and then kills the
    /// victim and restores the copy.
    pub(super) async fn restore_old_copy(
        &self,
        testbed: &mut Testbed,
    ) -> Result<Option<String>, Error> {
        let (victim, data) = self.locate(testbed);
        let stop = self.copy_data(testbed).await?;
        // Tombstones expire only while every replica is in sync.
        if !testbed.wait_in_sync().await {
            return Ok(None);
        }
        sleep(state_workload(&testbed.world).expiry()).await;
        testbed.restart_exited_nodes().await?;
        testbed.test_cluster.kill(&[victim]).await?;
        rollback::replace(&data, &testbed.test_cluster.copy_folder(victim))?;
        Ok(Some(format!("node {victim}: restored from a copy taken after a {}", stop.name())))
    }

    /// Leaves the victim with records that no other node has, and flips a bit in them.
    pub(super) async fn corrupt_tail(&self, testbed: &mut Testbed) -> Result<String, Error> {
        let (victim, data) = self.locate(testbed);
        let run = state_workload(&testbed.world);
        // The caller has just elected the preferred leaders. This wait lets the victim take over
        // its partitions.
        sleep(Duration::from_secs(1)).await;
        let producer = run.writer().connected_producer().await;
        testbed.crash(&self.peers(testbed)).await?;
        if let Some(producer) = &producer {
            run.writer().write_without_waiting(producer).await;
        }
        testbed.signal(FaultKind::Stop, &[victim]).await?;
        if let Some(node) = testbed.test_cluster.node(victim) {
            node.wait().await?;
        }
        Ok(format!("node {victim}: {}", corrupt::flip_tails(&data, &mut testbed.rng)?))
    }

    /// Deletes records while the victim is down, and then crashes the others.
    pub(super) async fn delete_during_outage(
        &self,
        testbed: &mut Testbed,
    ) -> Result<String, Error> {
        let (victim, _) = self.locate(testbed);
        let run = state_workload(&testbed.world);
        // The writers are paused, because new records would make the peers' logs longer than the
        // victim's, and the victim could then not win the election.
        run.writer().pause_writers(60_000);
        sleep(Duration::from_secs(3)).await;
        testbed.crash(&[victim]).await?;
        let until = Instant::now() + DETECTION_MAX;
        while !run.operator().delete_records(&mut testbed.rng).await && Instant::now() < until {
            sleep(Duration::from_millis(200)).await;
        }
        testbed.crash(&self.peers(testbed)).await?;
        run.writer().pause_writers(0);
        Ok(format!("node {victim} first, then all"))
    }

    /// Sets the victim's clock ahead or back by between ten minutes and about a day.
    pub(super) fn skew_clock(&self, testbed: &mut Testbed) -> Result<String, Error> {
        let (victim, _) = self.locate(testbed);
        let sign = if testbed.rng.chance(70) { 1 } else { -1 };
        let seconds = sign * (600_i64 << testbed.rng.below(8));
        testbed.test_cluster.set_clock(victim, seconds)?;
        Ok(format!("node {victim}: {seconds:+} s"))
    }

    /// Restarts the victim with one of `WRONG_SETTINGS`.
    pub(super) async fn misconfigure(&self, testbed: &mut Testbed) -> Result<String, Error> {
        let (victim, _) = self.locate(testbed);
        let setting = remove_random(&mut WRONG_SETTINGS.to_vec(), &mut testbed.rng);
        self.restart(testbed, Some(setting)).await?;
        testbed.test_cluster.all_ready().await?;
        Ok(format!("node {victim}: {setting}"))
    }

    /// Kills the victim, which may have exited because of its corrupt files, and starts it with
    /// `setting` instead of the usual value.
    pub(super) async fn restart(
        &self,
        testbed: &mut Testbed,
        setting: Option<&str>,
    ) -> Result<(), Error> {
        let (victim, _) = self.locate(testbed);
        testbed.test_cluster.kill(&[victim]).await?;
        if let Some(node) = testbed.test_cluster.node(victim) {
            node.override_setting(setting);
        }
        testbed.launch(&[victim]).await
    }

    /// In half of the cases, kills the victim while it recovers, repairs or copies its logs.
    pub(super) async fn maybe_interrupt(&self, testbed: &mut Testbed) -> Result<(), Error> {
        if testbed.rng.chance(50) {
            let span_ms = 250 << testbed.rng.below(5);
            sleep(Duration::from_millis(testbed.rng.below(span_ms))).await;
            self.restart(testbed, None).await?;
            testbed.recorder.fault(REACHED, "killed during a recovery or repair", true);
        }
        Ok(())
    }

    /// Ends the victim's disk faults, restarts it if it has exited, and does what `purlin cluster
    /// health` advises.
    pub(super) async fn follow_advice(&self, testbed: &mut Testbed) -> Result<(), Error> {
        let (victim, _) = self.locate(testbed);
        testbed.test_cluster.on_disks(&[victim], |disk| disk.lift_faults());
        let runs = testbed.test_cluster.node(victim).map(|node| node.runs()).transpose()?;
        if runs == Some(false) {
            testbed.recorder.fault(REACHED, "restarted after it exited", true);
            self.restart(testbed, None).await?;
        }
        testbed.apply_current_advice().await.map(drop)
    }

    /// Applies `fault` to the victim's disk, and returns a description of the node.
    pub(super) fn on_disk(&self, testbed: &mut Testbed, fault: impl FnOnce(&PowerDisk)) -> String {
        let (victim, _) = self.locate(testbed);
        fault(
            testbed.test_cluster.disk(victim).expect("invariant: a run with disk faults has disks"),
        );
        format!("node {victim}")
    }

    /// Stops or kills the victim, copies its data directory, and starts it again. Returns how it
    /// was stopped.
    pub(super) async fn copy_data(&self, testbed: &mut Testbed) -> Result<FaultKind, Error> {
        let (victim, data) = self.locate(testbed);
        let stop = if testbed.rng.chance(50) { FaultKind::Stop } else { FaultKind::Kill };
        testbed.signal(stop, &[victim]).await?;
        if let Some(node) = testbed.test_cluster.node(victim) {
            node.wait().await?;
        }
        rollback::replace(&testbed.test_cluster.copy_folder(victim), &data)?;
        testbed.launch(&[victim]).await?;
        testbed.test_cluster.all_ready().await?;
        Ok(stop)
    }

    /// Copies the victim while it is paused, as a disk snapshot would: no restart follows the copy.
    pub(super) async fn snapshot_data(&self, testbed: &mut Testbed) -> Result<(), Error> {
        let (victim, data) = self.locate(testbed);
        testbed.signal(FaultKind::Pause, &[victim]).await?;
        // The copy waits a moment, because system calls in flight still complete after the pause.
        sleep(Duration::from_millis(500)).await;
        rollback::replace(&testbed.test_cluster.copy_folder(victim), &data)?;
        testbed.test_cluster.node(victim).map_or(Ok(()), |node| node.resume())
    }

    /// Copies the victim's data directory, later crashes all nodes, and then restores the copy.
    pub(super) async fn roll_back(&self, testbed: &mut Testbed) -> Result<Option<String>, Error> {
        let (victim, data) = self.locate(testbed);
        let stop = self.copy_data(testbed).await?;
        let copy = testbed.test_cluster.copy_folder(victim);
        sleep(testbed.plan.interval).await;
        if !testbed.crash_all_once_in_sync().await? {
            return Ok(None);
        }
        rollback::replace(&data, &copy)?;
        Ok(Some(format!("node {victim}: restored from a copy taken after a {}", stop.name())))
    }

    /// Starts the nodes after an outage. The start is interrupted `crashes` times by a crash of the
    /// victim and of random other nodes. One node may stay down, for the caller to start.
    pub(super) async fn boot(&self, testbed: &mut Testbed, crashes: u64) -> Result<(), Error> {
        let (victim, _) = self.locate(testbed);
        let all = testbed.test_cluster.numbers();
        for _ in 0..crashes {
            testbed.launch(&all).await?;
            // The crash may hit anything from log recovery to the elections a second or two later.
            let span_ms = 50 << testbed.rng.below(6);
            sleep(Duration::from_millis(testbed.rng.below(span_ms))).await;
            let mut hit = all.clone();
            hit.retain(|node| *node == victim || testbed.rng.chance(50));
            testbed.crash(&hit).await?;
        }
        let late = testbed.rng.below(2 * all.len() as u64) + 1;
        let early: Vec<usize> = all.iter().copied().filter(|node| *node as u64 != late).collect();
        testbed.launch(&early).await?;
        if early.len() < all.len() {
            sleep(testbed.plan.interval).await;
        }
        Ok(())
    }

    /// The numbers of all nodes but the victim.
    pub(super) fn peers(&self, testbed: &Testbed) -> Vec<usize> {
        testbed.nodes_except(self.locate(testbed).0)
    }
}

fn state_workload(world: &Arc<World>) -> StateWorkload {
    StateWorkload::of(world).expect("invariant: these faults need the workload `state`")
}
