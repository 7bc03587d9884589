//! Composed faults in which the node that holds the evidence is absent for a long time.
//!
//! Invariants:
//! - Every acknowledged record stays intact on a node other than the victim.
//! - A late node returns before the cluster may stop waiting for it, which takes five minutes.
//! - The cluster need not serve while it waits, and no node is expected to be ready then.

use super::composed::HOLD_MIN;
use super::death::TIMEOUT_MS;
use super::health::Advice;
use super::{FaultKind, Nemesis, SYNC_MAX, corrupt, rollback, take};
use crate::check::{CAVEAT, STALL_MAX};
use crate::disk::Cut;
use crate::site::Error;
use crate::workload;
use crate::workload::canary::Canary;
use purlin_base::types::NodeId;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How late the complete replica returns.
const LATE_SECONDS_MIN: u64 = 30;
const LATE_SECONDS_MAX: u64 = 120;

/// How long the outdated voters run alone.
const HEAD_START: Duration = Duration::from_secs(10);

/// The default node timeout.
const USUAL_TIMEOUT_MS: u64 = 900_000;

/// The pause between two checks of the health report's advice.
const ADVICE_EVERY: Duration = Duration::from_secs(3);

/// What happens to the victim while the complete replica is away.
#[derive(Debug, Clone, Copy)]
enum Harm {
    EpochStarts,
    WalTail,
    AnyFiles,
    /// The partitions are rolled back to a snapshot of the victim's last run. The metadata stays,
    /// because only the late voter could reveal its rollback.
    PartitionRollback,
    /// All data is rolled back to a copy from before a restart that the other nodes saw.
    Rollback,
}

impl Nemesis {
    /// One node falls behind, all crash, the victim is harmed, and all but a third node start.
    pub(super) async fn withhold_replica(&mut self) -> Result<Option<String>, Error> {
        use Harm::{AnyFiles, EpochStarts, PartitionRollback, Rollback, WalTail};
        let (victim, data) = self.victim();
        let all = self.site.numbers();
        let copy = self.site.copy_folder(victim);
        let mut peers = self.peers();
        let behind = take(&mut peers, &mut self.chance);
        let late = take(&mut peers, &mut self.chance);
        let mut harms = vec![EpochStarts, WalTail, AnyFiles, PartitionRollback, Rollback];
        let harm = take(&mut harms, &mut self.chance);
        match harm {
            PartitionRollback => self.snapshot_victim().await?,
            Rollback => self.copy_victim().await.map(drop)?,
            _ => {}
        }
        if self.settle().await.is_err() {
            return Ok(None);
        }
        // Clients still reach the isolated node, and leave uncommitted records where it leads.
        for other in self.all_but(behind) {
            self.site.links.cut(behind, other)?;
        }
        sleep(Duration::from_secs(1)).await;
        self.crash(&[behind]).await?;
        self.site.links.heal()?;
        workload::write_all(&self.world, STALL_MAX).await;
        sleep(self.plan.interval).await;
        if !self.others_have_all(&[victim, behind]).await {
            return Ok(None);
        }
        self.look_for_the_fallen().await?;
        match harm {
            WalTail => self.site.cut_power(&all, |_| Cut::Everything).await?,
            _ => self.crash(&all).await?,
        }
        let what = match harm {
            EpochStarts => corrupt::flip_epoch_starts(&data)?,
            WalTail => corrupt::flip_wal_tails(&data)?,
            AnyFiles => corrupt::inject_any(&data, &mut self.chance)?,
            PartitionRollback | Rollback => {
                if matches!(harm, PartitionRollback) {
                    rollback::replace(&copy.join("metadata"), &data.join("metadata"))?;
                }
                rollback::replace(&data, &copy)?;
                format!("{harm:?}")
            }
        };
        self.launch(&self.all_but(late)).await?;
        Ok(Some(format!("node {behind} is behind, node {late} is late, node {victim}: {what}")))
    }

    /// Starts the late node, earlier if the run ends at `until`.
    pub(super) async fn return_late(&mut self, until: Instant) -> Result<(), Error> {
        let drawn = LATE_SECONDS_MIN + self.chance.below(LATE_SECONDS_MAX - LATE_SECONDS_MIN + 1);
        let left = until.saturating_duration_since(Instant::now()).as_secs();
        self.attend(Duration::from_secs(drawn.min(left).max(LATE_SECONDS_MIN))).await?;
        self.reunite().await
    }

    /// A learner replaces a dead voter, and all nodes crash. The old voter then starts first,
    /// together with an older copy of the victim.
    pub(super) async fn revive_old_quorum(&mut self) -> Result<Option<String>, Error> {
        let (victim, data) = self.victim();
        let mut voters = self.voters().await;
        let has_learner = voters.len() < self.site.nodes.len();
        voters.retain(|voter| *voter != victim);
        if voters.len() < 2 || !has_learner {
            return Ok(None);
        }
        let dead = take(&mut voters, &mut self.chance);
        let id = NodeId(self.site.node(dead).map_or(0, |node| node.id));
        self.unpin_all().await;
        if !self.set_node_timeout(dead, TIMEOUT_MS).await? {
            return Ok(None);
        }
        self.crash(&[dead]).await?;
        // The snapshot follows the crash, so that the dead voter's log cannot reveal the rollback.
        self.snapshot_victim().await?;
        if !self.expect_replacement(id, "the crash of a voter").await || !self.outage().await? {
            self.restore_node_timeouts().await?;
            return Ok(None);
        }
        rollback::replace(&data, &self.site.copy_folder(victim))?;
        self.launch(&[dead, victim]).await?;
        Ok(Some(format!("replaced node {dead} and an older copy of node {victim} start first")))
    }

    pub(super) async fn return_new_quorum(&mut self) -> Result<(), Error> {
        sleep(HEAD_START).await;
        self.restore_node_timeouts().await
    }

    /// Starts all nodes, and keeps later faults from causing a replacement.
    async fn restore_node_timeouts(&mut self) -> Result<(), Error> {
        self.reunite().await?;
        for number in self.site.numbers() {
            self.set_node_timeout(number, USUAL_TIMEOUT_MS).await?;
        }
        Ok(())
    }

    /// After an outage the victim boots with a wrong clock, while another node stays down.
    pub(super) async fn boot_with_wrong_clock(&mut self) -> Result<Option<String>, Error> {
        let (victim, _) = self.victim();
        let down = take(&mut self.peers(), &mut self.chance);
        let sign: i64 = if self.chance.chance(70) { -1 } else { 1 };
        // The clock is off by more than the retention of group offsets.
        let days = sign * (8 + self.chance.below(23).cast_signed());
        let created = Canary::create(&self.world, "LogAppendTime", Some("86400000")).await;
        let Ok(canary) = created else { return Ok(None) };
        if self.settle().await.is_err() || !self.outage().await? {
            return Ok(None);
        }
        self.site.set_clock(victim, days * 86_400)?;
        self.launch(&self.all_but(down)).await?;
        canary.write(&self.world).await;
        self.canary = Some(canary);
        Ok(Some(format!("node {victim}: {days:+} days, while node {down} is down")))
    }

    /// Corrects the clock, before or after the third node returns.
    pub(super) async fn correct_clock(&mut self, fault: &str) -> Result<(), Error> {
        self.attend(HOLD_MIN).await?;
        self.expect_finding("clock", fault).await;
        if self.chance.chance(50) {
            self.site.set_clock(self.victim().0, 0)?;
        } else {
            self.launch(&self.site.numbers()).await?;
        }
        self.attend(HOLD_MIN).await?;
        self.reunite().await
    }

    /// The victim is the only node that keeps old records by default, and is lost for good.
    pub(super) async fn destroy_keeper(&mut self) -> Result<Option<String>, Error> {
        const SETTING: &str = "log.retention.ms=-1";
        let (victim, _) = self.victim();
        self.restart_victim(Some(SETTING)).await?;
        if let Some(node) = self.site.node(victim) {
            // Its successor has the usual settings.
            node.override_setting(None);
        }
        self.site.all_ready().await?;
        if self.settle().await.is_err() {
            return Ok(None);
        }
        // Every node has to know the setting before the old records arrive.
        sleep(ADVICE_EVERY).await;
        let created = Canary::create(&self.world, "CreateTime", None).await;
        let Ok(canary) = created else { return Ok(None) };
        canary.write(&self.world).await;
        let what = self.destroy(victim, &format!("the node with {SETTING}")).await?;
        self.canary = what.is_some().then_some(canary);
        Ok(what)
    }

    /// Follows health's advice until that has removed a node.
    pub(super) async fn remove_as_advised(&mut self, fault: &str) -> Result<(), Error> {
        let until = Instant::now() + SYNC_MAX;
        while !self.obey_health().await?.iter().any(|done| matches!(done, Advice::Remove(_))) {
            if Instant::now() >= until {
                let what = format!("health's advice removed no node after {fault}");
                self.recorder.fault(CAVEAT, what, true);
                break;
            }
            sleep(ADVICE_EVERY).await;
        }
        Ok(())
    }

    /// Copies the victim while it is paused, as a disk snapshot would: no restart follows the copy.
    async fn snapshot_victim(&mut self) -> Result<(), Error> {
        let (victim, data) = self.victim();
        self.strike(FaultKind::Pause, &[victim]).await?;
        // System calls in flight still complete.
        sleep(Duration::from_millis(500)).await;
        rollback::replace(&self.site.copy_folder(victim), &data)?;
        self.site.node(victim).map_or(Ok(()), |node| node.resume())
    }

    /// Follows health's advice for a while.
    async fn attend(&mut self, span: Duration) -> Result<(), Error> {
        let until = Instant::now() + span;
        while Instant::now() < until && !self.is_over() {
            sleep(ADVICE_EVERY).await;
            // Without a quorum the command can take long, and must not delay the late node.
            let left = until.saturating_duration_since(Instant::now());
            let advice = tokio::time::timeout(left, self.advice()).await.unwrap_or_default();
            self.obey(advice).await?;
        }
        Ok(())
    }

    /// Heals all faults, and follows the advice that remains.
    async fn reunite(&mut self) -> Result<(), Error> {
        self.lift_all().await?;
        self.site.all_ready().await?;
        sleep(ADVICE_EVERY).await;
        self.obey_health().await.map(drop)
    }

    pub(super) fn all_but(&self, number: usize) -> Vec<usize> {
        self.site.numbers().into_iter().filter(|node| *node != number).collect()
    }
}
