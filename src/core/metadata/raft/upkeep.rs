//! Periodic checks of a metadata Raft member. They stop its appends while its disk is stalled or
//! most voters cannot connect to it, and take snapshots when the voters change or log entries
//! become unreadable.

use super::voter::Voter;
use crate::limits::METADATA_QUORUM_CHECK_MS;
use purlin_base::env::coalesced_timer;
use purlin_base::ordered::Tree;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Voter {
    /// Runs the periodic checks. It ignores the errors of openraft's triggers, which only mean that
    /// openraft has stopped.
    pub(super) async fn upkeep(&self) {
        loop {
            let stalled = self.log().is_stalled();
            // A leader that cannot work is muted: it sends no appends, so the others replace it. It
            // cannot resign, because openraft steps down only for a higher vote.
            let cut_off = self.network.flags.cut_off.load(Ordering::Relaxed);
            let mute = (stalled || cut_off) && self.membership().voter_ids().count() > 1;
            match (self.network.flags.muted.swap(mute, Ordering::Relaxed), mute) {
                (false, true) if stalled => {
                    purlin_base::error!("metadata writes are stalled; leaving the quorum");
                }
                (false, true) => {
                    purlin_base::error!("most voters cannot connect; leaving the quorum")
                }
                (true, false) => purlin_base::info!("rejoining the quorum"),
                _ => {}
            }
            if !stalled {
                self.record_voters().await;
                self.compact_unreadable_entries().await;
            }
            coalesced_timer::sleep(Duration::from_millis(METADATA_QUORUM_CHECK_MS)).await;
        }
    }

    /// Takes a snapshot after the set of voters has changed. The snapshot records the voters, so a
    /// member that loses its log still knows its peers.
    async fn record_voters(&self) {
        let membership = self.membership();
        let voters = membership.membership().get_joint_config();
        let applied = self.raft.last_applied();
        let recorded = self.log().snapshot_voters().unwrap_or_else(|| vec![Tree::of([self.id])]);
        if voters.len() == 1 && applied >= *membership.log_id() && recorded != *voters {
            let _ = self.raft.trigger().snapshot().await;
        }
    }

    /// Replaces entries that became unreadable with a snapshot of the state in memory.
    async fn compact_unreadable_entries(&self) {
        let Some(index) = self.log().unreadable() else { return };
        let snapshot = self.raft.report().snapshot;
        let _ = match snapshot.filter(|snapshot| snapshot.index >= index) {
            Some(snapshot) => self.raft.trigger().purge_log(snapshot.index).await,
            None => self.raft.trigger().snapshot().await,
        };
    }
}
