//! The file `clean-stop`, which has the end offsets of the logs that were known to be complete when
//! the node stopped (decision 010). After a restart, the controller may elect such a replica
//! without first comparing its log with that of a second replica. A *run* is one lifetime of the
//! node's process.
//!
//! Invariant: the file counts only together with the clean-shutdown marker, and with checkpoints of
//! the same run. A copy of a running node's data directory has neither.

use super::replica_checkpoint::{self, ReplicaCheckpoint};
use super::{Fetchers, Reconciler};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, ClusterId, NodeId, Offset, PartitionId};
use purlin_storage::{read_small, replace_small};
use serde::{Deserialize, Serialize};

const FILE: &str = "clean-stop";

/// The file's content. The order of the fields is part of the stored format.
#[derive(Debug, Serialize, Deserialize)]
struct CleanStop {
    /// The cluster and registration that wrote the file. A forced recovery changes the cluster id,
    /// which invalidates the file, because the new cluster's eligible leader replicas (ELRs) prove
    /// nothing about a node that survived from the old one.
    run: (ClusterId, BrokerEpoch),
    /// The flushed end offset of each replica that was known to be complete.
    ends: Vec<(PartitionId, Offset)>,
    /// The peers that have stopped on purpose, or are about to. Their absence is not a failure.
    peers: Vec<NodeId>,
}

impl<F: Fetchers> Reconciler<F> {
    /// Writes the file, after the last checkpoint of the closed logs. A run that never registered
    /// has changed no log, and keeps the previous run's file.
    pub(crate) fn record_clean_stop(&self) {
        let Some(run) = self.checkpoints.run() else { return };
        let Some(last) = ReplicaCheckpoint::read(&*self.disk, &self.logs_dir) else { return };
        // Only replicas that are trusted already are listed. Otherwise a restart would turn an
        // outdated log into a trusted one.
        let ends = last.rows.iter().filter_map(|(name, row)| {
            let partition_id = PartitionId::new(row.topic_id?, name.partition);
            self.controller_requests
                .evidence
                .would_clean_stop_prove_complete(partition_id)
                .then_some((partition_id, row.flushed?))
        });
        let peers = self.departures.lock().not_failed();
        let bytes = replica_checkpoint::encode(&CleanStop { run, ends: ends.collect(), peers });
        if let Err(error) = replace_small(&*self.disk, &self.logs_dir.join(FILE), &bytes) {
            purlin_base::warn!(%error, "after the next start, elections may wait for a second replica");
        }
    }

    /// Marks each open log as unchanged since a clean stop if it ends at the offset in the file.
    /// The file is ignored unless `run`, the cluster id and broker epoch of the node's previous
    /// run, wrote it.
    pub(super) fn trust_clean_stop(&self, run: (ClusterId, BrokerEpoch)) {
        let bytes = read_small(&*self.disk, &self.logs_dir.join(FILE)).ok().flatten();
        let stop = bytes.and_then(|bytes| replica_checkpoint::decode::<CleanStop>(&bytes));
        let stop = stop.filter(|stop| stop.run == run && !Mutant::CleanStopIgnored.is_active());
        let Some(CleanStop { ends, peers, .. }) = stop else { return };
        self.departures.lock().resume(peers);
        for (partition_id, end) in ends {
            let log = self
                .table
                .by_id(partition_id.topic_id, partition_id.partition)
                .and_then(|partition| partition.integrity().log_summary());
            if log.is_some_and(|log| log.end == end) {
                self.controller_requests.evidence.stopped(partition_id);
            }
        }
    }
}
