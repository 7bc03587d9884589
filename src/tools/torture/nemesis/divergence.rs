//! Composed faults that try to make one replica's history differ from the others'.
//!
//! Invariant: only the victim's storage, clock and settings go wrong. Other nodes only crash or lag.

use super::composed::HOLD_MIN;
use super::{FaultKind, IO_ERROR, Nemesis, SYNC_MAX, corrupt, rollback};
use crate::check::{REACHED, UNHEALTHY};
use crate::disk::{Fault, On};
use crate::site::Error;
use crate::workload::state::Run;
use purlin_base::types::NodeId;
use purlin_client_core::admin::{ConfigChange, Resource};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Settings that make one node delete records that the others keep.
const WRONG_SETTINGS: [&str; 3] =
    ["log.retention.ms=1000", "log.cleanup.policy=compact", "log.cleaner.delete.retention.ms=0"];

/// Delays one node's cleaner. A compaction lag would not do: the largest applies on every node.
const CLEANER_BACKOFF: &str = "log.cleaner.backoff.ms";

/// How long the cluster may take to notice a crash, a wrong clock or a wrong setting.
const NOTICE_MAX: Duration = Duration::from_secs(30);

impl Nemesis {
    /// Damages the running victim's files.
    pub(super) fn corrupt_live(&mut self) -> Result<String, Error> {
        let (victim, data) = self.victim();
        let what = match self.chance.below(3) {
            0 => corrupt::flip_each(&data, "txnindex", &mut self.chance)?,
            _ => corrupt::inject_any(&data, &mut self.chance)?,
        };
        Ok(format!("node {victim}: {what}"))
    }

    /// Lets the victim compact further than its peers, and then damages its oldest segments.
    pub(super) async fn corrupt_compacted(&mut self) -> Result<String, Error> {
        let (victim, data) = self.victim();
        self.delay_peer_compaction(true).await;
        sleep(self.state().expiry()).await;
        Ok(format!("node {victim}: {}", corrupt::flip_oldest(&data, &mut self.chance)?))
    }

    /// Sets or removes the cleaner's back-off on every node but the victim, with retries.
    pub(super) async fn delay_peer_compaction(&self, is_delayed: bool) {
        let (victim, _) = self.victim();
        // A cleaner notices the removal only after its pause.
        let pause_ms = (self.state().expiry() + HOLD_MIN).as_millis();
        let change = [match is_delayed {
            true => ConfigChange::Set(CLEANER_BACKOFF.to_owned(), pause_ms.to_string()),
            false => ConfigChange::Delete(CLEANER_BACKOFF.to_owned()),
        }];
        let until = Instant::now() + SYNC_MAX;
        for node in self.site.nodes.iter().filter(|node| node.number != victim) {
            let broker = Resource::Broker(Some(NodeId(node.id)));
            while Instant::now() < until {
                if let Some(admin) = self.admin().await
                    && admin.alter_configs(&broker, &change, false).await.is_ok()
                {
                    break;
                }
                sleep(Duration::from_millis(200)).await;
            }
        }
    }

    /// Makes reads of a few of the victim's files fail.
    pub(super) fn fail_reads(&mut self) -> Result<String, Error> {
        let (victim, data) = self.victim();
        let files = corrupt::uncached_files(&data, &mut self.chance)?;
        let times = 1 << self.chance.below(6);
        let names: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
        if let Some(disk) = self.site.disk(victim) {
            for path_part in names.clone() {
                disk.inject(Fault { on: On::Read, path_part, skip: 0, times, errno: IO_ERROR });
            }
        }
        Ok(format!("node {victim}: {times} reads each of {}", names.join(", ")))
    }

    /// Replaces the victim's directory with a copy from before the tombstones that have expired.
    pub(super) async fn restore_old_copy(&mut self) -> Result<Option<String>, Error> {
        let (victim, data) = self.victim();
        let stop = self.copy_victim().await?;
        // Tombstones expire only while every replica is in sync.
        if !self.in_sync().await {
            return Ok(None);
        }
        sleep(self.state().expiry()).await;
        self.look_for_the_fallen().await?;
        self.site.kill(&[victim]).await?;
        rollback::replace(&data, &self.site.copy_folder(victim))?;
        Ok(Some(format!("node {victim}: restored from a copy taken after a {}", stop.name())))
    }

    /// Leaves the victim with records that no other node has, and flips a bit in them.
    pub(super) async fn corrupt_tail(&mut self) -> Result<String, Error> {
        let (victim, data) = self.victim();
        let run = self.state();
        // The victim has to lead first.
        sleep(Duration::from_secs(1)).await;
        let producer = run.connected_producer().await;
        self.crash(&self.peers()).await?;
        if let Some(producer) = &producer {
            run.write_blindly(producer).await;
        }
        self.strike(FaultKind::Stop, &[victim]).await?;
        if let Some(node) = self.site.node(victim) {
            node.wait().await?;
        }
        Ok(format!("node {victim}: {}", corrupt::flip_tails(&data, &mut self.chance)?))
    }

    /// Deletes records while the victim is down, and then crashes the others.
    pub(super) async fn delete_during_outage(&mut self) -> Result<String, Error> {
        let (victim, _) = self.victim();
        let run = self.state();
        // With new records, the longer logs would win the election.
        run.pause_writers(60_000);
        sleep(Duration::from_secs(3)).await;
        self.crash(&[victim]).await?;
        let until = Instant::now() + NOTICE_MAX;
        while !run.delete_records(&mut self.chance).await && Instant::now() < until {
            sleep(Duration::from_millis(200)).await;
        }
        self.crash(&self.peers()).await?;
        run.pause_writers(0);
        Ok(format!("node {victim} first, then all"))
    }

    pub(super) fn skew_clock(&mut self) -> Result<String, Error> {
        let (victim, _) = self.victim();
        let sign = if self.chance.chance(70) { 1 } else { -1 };
        let seconds = sign * (600_i64 << self.chance.below(8));
        self.site.set_clock(victim, seconds)?;
        Ok(format!("node {victim}: {seconds:+} s"))
    }

    pub(super) async fn misconfigure(&mut self) -> Result<String, Error> {
        let (victim, _) = self.victim();
        let setting = super::take(&mut WRONG_SETTINGS.to_vec(), &mut self.chance);
        self.restart_victim(Some(setting)).await?;
        self.site.all_ready().await?;
        Ok(format!("node {victim}: {setting}"))
    }

    /// Kills the victim, which may have ended over its damaged files, and starts it with `setting`
    /// instead of the usual value.
    pub(super) async fn restart_victim(&mut self, setting: Option<&str>) -> Result<(), Error> {
        let (victim, _) = self.victim();
        self.site.kill(&[victim]).await?;
        if let Some(node) = self.site.node(victim) {
            node.override_setting(setting);
        }
        self.launch(&[victim]).await
    }

    /// In half of the cases, kills the victim while it recovers, repairs or copies its logs.
    pub(super) async fn interrupt_victim(&mut self) -> Result<(), Error> {
        if self.chance.chance(50) {
            let span_ms = 250 << self.chance.below(5);
            sleep(Duration::from_millis(self.chance.below(span_ms))).await;
            self.restart_victim(None).await?;
            self.recorder.fault(REACHED, "killed during a recovery or repair", true);
        }
        Ok(())
    }

    /// Restarts the victim if it has ended, and does what health advises.
    pub(super) async fn follow_advice(&mut self) -> Result<(), Error> {
        let (victim, _) = self.victim();
        self.site.on_disks(&[victim], |disk| disk.lift_faults());
        let runs = self.site.node(victim).map(|node| node.runs()).transpose()?;
        if runs == Some(false) {
            self.recorder.fault(REACHED, "restarted after it exited", true);
            self.restart_victim(None).await?;
        }
        self.obey_health().await.map(drop)
    }

    /// Waits for a finding whose code has this word.
    pub(super) async fn expect_finding(&self, word: &str, fault: &str) {
        let until = Instant::now() + NOTICE_MAX;
        while !self.findings().await.iter().any(|code| code.contains(word)) {
            if Instant::now() >= until {
                let what = format!("cluster health does not report {fault}");
                return self.recorder.fault(UNHEALTHY, what, true);
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    pub(super) fn peers(&self) -> Vec<usize> {
        self.all_but(self.victim().0)
    }

    fn state(&self) -> Run {
        Run::of(&self.world).expect("invariant: these faults need the workload `state`")
    }
}
