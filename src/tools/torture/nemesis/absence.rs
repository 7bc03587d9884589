//! Fault scenarios of the torture test in which the one node that could reveal a loss of data stays
//! down for a long time. That node is called late. The victim is the one node of a run whose
//! storage, clock or settings are made faulty.
//!
//! Invariants:
//! - Every acknowledged record stays intact on a node other than the victim.
//! - A late node returns before the cluster may stop waiting for it, which takes five minutes.
//! - The cluster need not serve while it waits, and no node is expected to be ready then.
//!
//! A *canary* is a set of records that must outlive a scenario. To *follow advice* is to do what
//! the cluster's health report recommends. A function that begins a scenario returns its
//! description, or `None` if the cluster was not in a state for it.

use super::health::ADVICE_INTERVAL;
use super::node_loss::TIMEOUT_MS;
use super::testbed::{FAULT_DURATION_MIN, Testbed};
use super::victim::Victim;
use super::{corrupt, rollback};
use crate::check::STALL_MAX;
use crate::disk::PowerCut;
use crate::random_choice::remove_random;
use crate::test_cluster::Error;
use crate::workload;
use crate::workload::canary::Canary;
use purlin_base::types::NodeId;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The range of time for which the late node, which has all records, stays down.
const LATE_SECONDS_MIN: u64 = 30;
const LATE_SECONDS_MAX: u64 = 120;

/// How long the replaced voter and the rolled-back victim run before the other nodes start.
const OLD_QUORUM_HEAD_START: Duration = Duration::from_secs(10);

/// What happens to the victim while the late node is down.
#[derive(Debug, Clone, Copy)]
enum VictimFault {
    /// A bit flips in the first batch of each partition's newest leader epoch.
    EpochStarts,
    /// A bit flips at the end of each write-ahead log file.
    WalTail,
    /// Randomly chosen files are corrupted.
    AnyFiles,
    /// The partitions are rolled back to a disk snapshot that was taken since the victim last
    /// started. Its metadata directory is not rolled back, because only the late node could reveal
    /// that to the cluster.
    PartitionRollback,
    /// All data is rolled back to a copy from before a restart that the other nodes saw.
    Rollback,
}

/// Injects the scenarios in which a node is absent for a long time.
#[derive(Debug)]
pub(super) struct AbsenceScenarios {
    victim: Victim,
    /// Records that must outlive the current scenario.
    canary: Option<Canary>,
}

impl AbsenceScenarios {
    pub(super) fn new(seed: u64) -> Self {
        Self { victim: Victim::new(seed), canary: None }
    }

    /// The records that the last scenario had to keep, if it wrote any.
    pub(super) fn take_canary(&mut self) -> Option<Canary> {
        self.canary.take()
    }

    /// Lets one node fall behind, crashes all nodes, and corrupts or rolls back the victim's data.
    /// It then starts all nodes except the late one. The node that is behind, the victim and the
    /// late node are three different nodes.
    pub(super) async fn start_without_late_node(
        &self,
        testbed: &mut Testbed,
    ) -> Result<Option<String>, Error> {
        use VictimFault::{AnyFiles, EpochStarts, PartitionRollback, Rollback, WalTail};
        let (victim, data) = self.victim.locate(testbed);
        let all = testbed.test_cluster.numbers();
        let copy = testbed.test_cluster.copy_folder(victim);
        let mut peers = self.victim.peers(testbed);
        let behind = remove_random(&mut peers, &mut testbed.rng);
        let late = remove_random(&mut peers, &mut testbed.rng);
        let mut victim_faults = vec![EpochStarts, WalTail, AnyFiles, PartitionRollback, Rollback];
        let victim_fault = remove_random(&mut victim_faults, &mut testbed.rng);
        match victim_fault {
            PartitionRollback => self.victim.snapshot_data(testbed).await?,
            Rollback => self.victim.copy_data(testbed).await.map(drop)?,
            _ => {}
        }
        if testbed.wait_settled().await.is_err() {
            return Ok(None);
        }
        // Clients still reach the isolated node, and leave uncommitted records where it leads.
        for other in testbed.nodes_except(behind) {
            testbed.test_cluster.links.cut(behind, other)?;
        }
        sleep(Duration::from_secs(1)).await;
        testbed.crash(&[behind]).await?;
        testbed.test_cluster.links.heal()?;
        workload::write_all(&testbed.world, STALL_MAX).await;
        sleep(testbed.plan.interval).await;
        if !testbed.has_isr_outside(&[victim, behind]).await {
            return Ok(None);
        }
        testbed.restart_exited_nodes().await?;
        match victim_fault {
            WalTail => testbed.test_cluster.cut_power(&all, |_| PowerCut::Everything).await?,
            _ => testbed.crash(&all).await?,
        }
        let what = match victim_fault {
            EpochStarts => corrupt::flip_epoch_starts(&data)?,
            WalTail => corrupt::flip_wal_tails(&data)?,
            AnyFiles => corrupt::inject_any(&data, &mut testbed.rng)?,
            PartitionRollback | Rollback => {
                if matches!(victim_fault, PartitionRollback) {
                    rollback::replace(&copy.join("metadata"), &data.join("metadata"))?;
                }
                rollback::replace(&data, &copy)?;
                format!("{victim_fault:?}")
            }
        };
        testbed.launch(&testbed.nodes_except(late)).await?;
        Ok(Some(format!("node {behind} is behind, node {late} is late, node {victim}: {what}")))
    }

    /// Starts the late node, earlier if the run ends at `until`.
    pub(super) async fn start_late_node(
        &self,
        testbed: &mut Testbed,
        until: Instant,
    ) -> Result<(), Error> {
        let drawn = LATE_SECONDS_MIN + testbed.rng.below(LATE_SECONDS_MAX - LATE_SECONDS_MIN + 1);
        let left = until.saturating_duration_since(Instant::now()).as_secs();
        testbed
            .follow_advice_for(Duration::from_secs(drawn.min(left).max(LATE_SECONDS_MIN)))
            .await?;
        testbed.heal_and_follow_advice().await
    }

    /// A learner replaces a dead voter, and all nodes crash. The old voter then starts first,
    /// together with an older copy of the victim.
    pub(super) async fn revive_old_quorum(
        &self,
        testbed: &mut Testbed,
    ) -> Result<Option<String>, Error> {
        let (victim, data) = self.victim.locate(testbed);
        let mut voters = testbed.voters().await;
        let has_learner = voters.len() < testbed.test_cluster.nodes.len();
        voters.retain(|voter| *voter != victim);
        if voters.len() < 2 || !has_learner {
            return Ok(None);
        }
        let dead = remove_random(&mut voters, &mut testbed.rng);
        let id = NodeId(testbed.test_cluster.node(dead).map_or(0, |node| node.id));
        testbed.unpin_all().await;
        if !testbed.set_node_timeout(dead, TIMEOUT_MS).await? {
            return Ok(None);
        }
        testbed.crash(&[dead]).await?;
        // The victim's disk snapshot is taken after the voter has crashed. The voter then knows
        // nothing newer about the victim, and cannot tell that it was rolled back to that snapshot.
        self.victim.snapshot_data(testbed).await?;
        if !testbed.expect_replacement(id, "the crash of a voter").await
            || !testbed.crash_all_once_in_sync().await?
        {
            testbed.restore_node_timeouts().await?;
            return Ok(None);
        }
        rollback::replace(&data, &testbed.test_cluster.copy_folder(victim))?;
        testbed.launch(&[dead, victim]).await?;
        Ok(Some(format!("replaced node {dead} and an older copy of node {victim} start first")))
    }

    /// Ends `revive_old_quorum`: after a wait, starts the other nodes and resets the node timeouts.
    pub(super) async fn start_new_quorum(&self, testbed: &mut Testbed) -> Result<(), Error> {
        sleep(OLD_QUORUM_HEAD_START).await;
        testbed.restore_node_timeouts().await
    }

    /// After an outage the victim boots with a wrong clock, while another node stays down.
    pub(super) async fn boot_with_wrong_clock(
        &mut self,
        testbed: &mut Testbed,
    ) -> Result<Option<String>, Error> {
        let (victim, _) = self.victim.locate(testbed);
        let down = remove_random(&mut self.victim.peers(testbed), &mut testbed.rng);
        let sign: i64 = if testbed.rng.chance(70) { -1 } else { 1 };
        // The clock is off by more than the retention of group offsets.
        let days = sign * (8 + testbed.rng.below(23).cast_signed());
        let created = Canary::create(&testbed.world, "LogAppendTime", Some("86400000")).await;
        let Ok(canary) = created else { return Ok(None) };
        if testbed.wait_settled().await.is_err() || !testbed.crash_all_once_in_sync().await? {
            return Ok(None);
        }
        testbed.test_cluster.set_clock(victim, days * 86_400)?;
        testbed.launch(&testbed.nodes_except(down)).await?;
        canary.write(&testbed.world).await;
        self.canary = Some(canary);
        Ok(Some(format!("node {victim}: {days:+} days, while node {down} is down")))
    }

    /// Corrects the victim's clock, before or after the node that stayed down returns. `fault`
    /// describes the scenario, in case the health report misses the wrong clock.
    pub(super) async fn correct_clock(
        &self,
        testbed: &mut Testbed,
        fault: &str,
    ) -> Result<(), Error> {
        testbed.follow_advice_for(FAULT_DURATION_MIN).await?;
        testbed.expect_finding("clock", fault).await;
        if testbed.rng.chance(50) {
            testbed.test_cluster.set_clock(self.victim.locate(testbed).0, 0)?;
        } else {
            testbed.launch(&testbed.test_cluster.numbers()).await?;
        }
        testbed.follow_advice_for(FAULT_DURATION_MIN).await?;
        testbed.heal_and_follow_advice().await
    }

    /// Makes the victim the only node whose default retention is unlimited, writes old records, and
    /// then destroys the victim.
    pub(super) async fn destroy_node_with_unlimited_retention(
        &mut self,
        testbed: &mut Testbed,
    ) -> Result<Option<String>, Error> {
        const SETTING: &str = "log.retention.ms=-1";
        let (victim, _) = self.victim.locate(testbed);
        self.victim.restart(testbed, Some(SETTING)).await?;
        if let Some(node) = testbed.test_cluster.node(victim) {
            // The override is cleared, so that the node that replaces the victim has the usual
            // settings.
            node.override_setting(None);
        }
        testbed.test_cluster.all_ready().await?;
        if testbed.wait_settled().await.is_err() {
            return Ok(None);
        }
        // The victim publishes its retention in the metadata. A node that had not seen it yet would
        // delete the canary's old records under its own, shorter retention.
        sleep(ADVICE_INTERVAL).await;
        let created = Canary::create(&testbed.world, "CreateTime", None).await;
        let Ok(canary) = created else { return Ok(None) };
        canary.write(&testbed.world).await;
        let what = testbed.destroy(victim, &format!("the node with {SETTING}")).await?;
        self.canary = what.is_some().then_some(canary);
        Ok(what)
    }
}
