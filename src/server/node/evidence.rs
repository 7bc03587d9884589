//! This node's part in recovery elections: it reports the logs of its leaderless partitions.

use super::broker::Broker;
use crate::env::shutdown::Shutdown;
use crate::env::spawn;
use crate::env::sync::Mutex;
use crate::limits::CONTROL_RETRY_MS;
use crate::limits::recovery::{BATCH_PARTITIONS_MAX, REPEAT_MS, REPORTED_EPOCHS_MAX};
use crate::log::{Damage, DamageKind};
use crate::metadata::state::recovery::{LogReport, LogReports, Trust};
use crate::partition::{Partition, Table};
use crate::types::mutant::Planted;
use crate::types::{BrokerEpoch, NodeId, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

type Place = (TopicId, PartitionIndex);

/// The history of this node's replicas, which their logs cannot show.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    replicas: Mutex<Replicas>,
    soon: Notify,
}

/// Bounded by the partitions of this node.
#[derive(Debug, Default)]
struct Replicas {
    trust: BTreeMap<Place, Trust>,
    electing: BTreeSet<Place>,
    /// Their tails were discarded at the start, and they have not been in sync since.
    suspect: BTreeSet<Place>,
    /// A replica that the checkpoint may list as incomplete is in sync again.
    caught_up: bool,
}

impl Replicas {
    fn trust_in(&self, place: Place) -> Trust {
        let restarted =
            if self.suspect.contains(&place) { Trust::Suspect } else { Trust::Restarted };
        self.trust.get(&place).copied().unwrap_or(restarted)
    }
}

impl Evidence {
    /// A replica lacks records that were durable.
    pub(super) fn lost(&self, place: Place) {
        self.replicas.lock().trust.insert(place, Trust::Incomplete);
    }

    pub(super) fn suspect(&self, place: Place) {
        self.replicas.lock().suspect.insert(place);
    }

    /// A replica is as a clean stop left it. What speaks against it still counts.
    pub(super) fn stopped(&self, place: Place) {
        let mut replicas = self.replicas.lock();
        if replicas.trust_in(place) == Trust::Restarted {
            replicas.trust.insert(place, Trust::Stopped);
        }
    }

    /// Whether a clean stop vouches for a replica. Were that so for all, a restart would turn any
    /// old copy into a trusted one.
    pub(super) fn can_vouch_for(&self, place: Place) -> bool {
        matches!(self.replicas.lock().trust_in(place), Trust::Continuous | Trust::Stopped)
            || Planted::AnyStopTrusted.is_active()
    }

    pub(super) fn has_suspects(&self) -> bool {
        !self.replicas.lock().suspect.is_empty()
    }

    pub(super) fn is_incomplete(&self, place: Place) -> bool {
        self.replicas.lock().trust.get(&place) == Some(&Trust::Incomplete)
    }

    /// Records an assignment. A registration removes a node from every ISR, so `in_sync` was
    /// earned by this process.
    pub(super) fn assigned(&self, place: Place, in_sync: bool, electing: bool) {
        let mut replicas = self.replicas.lock();
        if in_sync && replicas.trust.insert(place, Trust::Continuous) == Some(Trust::Incomplete) {
            replicas.caught_up = true;
        }
        if in_sync {
            replicas.suspect.remove(&place);
        }
        if electing {
            replicas.electing.insert(place);
        } else {
            replicas.electing.remove(&place);
        }
    }

    pub(super) fn forget(&self, place: Place) {
        let mut replicas = self.replicas.lock();
        replicas.trust.remove(&place);
        replicas.suspect.remove(&place);
        replicas.electing.remove(&place);
    }

    /// Whether an incomplete replica has caught up since the last call.
    pub(super) fn take_caught_up(&self) -> bool {
        std::mem::take(&mut self.replicas.lock().caught_up)
    }

    fn is_electing(&self) -> bool {
        !self.replicas.lock().electing.is_empty()
    }

    pub(super) fn report_soon(&self) {
        if self.is_electing() {
            self.soon.notify_one();
        }
    }

    /// Describes every leaderless log, in batches.
    pub(super) fn reports(
        &self,
        table: &Table,
        node_id: NodeId,
        broker_epoch: BrokerEpoch,
    ) -> Vec<LogReports> {
        let electing = self.replicas.lock().electing.clone();
        let describe = |place: Place| {
            let trust = self.replicas.lock().trust_in(place);
            Some((place, describe(&*table.by_id(place.0, place.1)?, trust)?))
        };
        let logs: Vec<_> = electing.into_iter().filter_map(describe).collect();
        let batch = |logs: &[_]| LogReports { node_id, broker_epoch, logs: logs.to_vec() };
        logs.chunks(BATCH_PARTITIONS_MAX).map(batch).collect()
    }
}

fn describe(partition: &Partition, trust: Trust) -> Option<LogReport> {
    partition.verify_tail();
    // The epoch is read first: if the log changes afterwards, the report is rejected as outdated.
    let offsets = partition.offsets().ok()?;
    let summary = partition.log_summary()?;
    if offsets.flushed < summary.end {
        // A replica must not win with records that a power loss could take back.
        partition.request_flush();
        return None;
    }
    let (inside, beyond): (Vec<&Damage>, Vec<&Damage>) =
        summary.damage.iter().partition(|range| range.from < summary.end);
    let lost_tail = beyond.iter().any(|range| range.kind == DamageKind::Corrupt);
    let mut epochs = summary.epochs.clone();
    // No checksum covers a batch's epoch, and none was written in the leaderless one.
    epochs.retain(|(epoch, _)| *epoch < offsets.leader_epoch);
    let incomplete =
        lost_tail || epochs.len() < summary.epochs.len() || partition.lacks_committed();
    let holes: u64 = inside.iter().map(|range| range.upto.since(range.from).unsigned_abs()).sum();
    Some(LogReport {
        leader_epoch: offsets.leader_epoch,
        start: summary.start,
        end: summary.end,
        high_watermark: offsets.high_watermark,
        epochs: epochs.split_off(epochs.len().saturating_sub(REPORTED_EPOCHS_MAX)),
        // As a leader it would report its lost tail, even if that was never committed.
        corrupt: holes + u64::from(lost_tail && !Planted::LostTailOutranks.is_active()),
        trust: if incomplete && trust != Trust::Continuous { Trust::Incomplete } else { trust },
    })
}

/// Sends reports until the shutdown. They are repeated because the controller keeps them in memory.
pub(super) async fn report(
    evidence: &Arc<Evidence>,
    broker: &Broker,
    table: &Arc<Table>,
    mut shutdown: Shutdown,
) {
    let reporting = async {
        loop {
            let (shared, table) = (Arc::clone(evidence), Arc::clone(table));
            let (node, epoch) = (broker.node_id(), broker.epoch());
            // A partition's lock can be held across a hung write.
            let gather = move || shared.reports(&table, node, epoch);
            for reports in spawn::blocking("log reports", gather).await.unwrap_or_default() {
                if let Err(error) = broker.metadata.report_logs(reports).await {
                    purlin_base::debug!(%error, "log reports did not reach the controller");
                    break;
                }
            }
            tokio::time::sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
            let repeats = evidence.is_electing();
            tokio::select! {
                () = evidence.soon.notified() => {}
                () = tokio::time::sleep(Duration::from_millis(REPEAT_MS)), if repeats => {}
            }
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        () = reporting => {}
    }
}
