//! The file `promised-offsets` lists the *promised* records: those that a stopping leader had
//! acknowledged, but not committed. If the next leader lacks them, the former leader quarantines
//! them, which means that it keeps a copy when it truncates its log (decision 022).
//!
//! A row has the leader epoch and end offset of one partition's promised records. Records of later
//! leaders have other epochs, so an old row cannot be taken to refer to them.

use super::{Fetchers, Reconciler, replica_checkpoint};
use purlin_base::types::{PartitionIndex, TopicId};
use purlin_replication::replica::seal::Acknowledged;
use purlin_storage::{read_small, replace_small};

const FILE: &str = "promised-offsets";

/// The file's content. The order of the fields is part of the stored format.
type Rows = Vec<(TopicId, PartitionIndex, Acknowledged)>;

impl<F: Fetchers> Reconciler<F> {
    /// Writes the file, unless no partition has such records. May wait for the disk.
    pub(crate) fn record_promised(&self) {
        let partitions = self.table.all();
        let rows = partitions.iter().filter_map(|partition| {
            Some((
                partition.topic_id(),
                partition.topic_partition().partition,
                partition.handover().promised()?,
            ))
        });
        let rows: Rows = rows.collect();
        if rows.is_empty() {
            return;
        }
        let bytes = replica_checkpoint::encode(&rows);
        if let Err(error) = replace_small(&*self.disk, &self.logs_dir.join(FILE), &bytes) {
            purlin_base::warn!(%error, "records that the next leader lacks may be truncated without a copy");
        }
    }

    /// Reads the file back. This must happen before the open replicas are first made leaders or
    /// followers.
    pub(super) fn restore_promised(&self) {
        let bytes = read_small(&*self.disk, &self.logs_dir.join(FILE)).ok().flatten();
        let rows = bytes.and_then(|bytes| replica_checkpoint::decode::<Rows>(&bytes));
        for (topic_id, index, promised) in rows.unwrap_or_default() {
            if let Some(partition) = self.table.by_id(topic_id, index) {
                partition.handover().restore_promised(promised);
            }
        }
    }
}
