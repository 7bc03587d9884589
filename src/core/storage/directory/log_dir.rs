//! A log's directory, with the disk, clock and shared resources that the log uses.
//!
//! `durable-offsets` and `epoch-starts` are files that all logs of a data directory share. They
//! record how far each log was flushed, and where its leader epochs begin.

use super::failure::Failure;
use super::job_memory::JobMemory;
use super::shared::SharedResources;
use super::wal::{Wal, WalMember};
use crate::durability::offsets::DurableOffsets;
use crate::error::Error;
use crate::file::access::{FileKind, parse_name, path_of, remove};
use crate::state::producers::Producers;
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::types::version::Feature;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Where a log is stored, and whether that has failed. It knows nothing of the log's contents.
#[derive(Debug)]
pub struct LogDir {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) path: PathBuf,
    pub(crate) clock: Arc<dyn Clock>,
    /// What all logs of the data directory share, such as the write-ahead log and caches.
    pub(crate) shared: Arc<SharedResources>,
    /// The log's key in `durable-offsets`, or `None` if the log has no topic id.
    pub(crate) partition_id: Option<PartitionId>,
    /// Whether another replica can supply a batch that this one cannot verify.
    pub has_peers: bool,
    /// Records whether the log's storage has failed.
    pub(crate) failure: Failure,
}

impl Deref for LogDir {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

impl LogDir {
    /// Whether the cluster's metadata version allows this log to use the feature's format.
    pub fn supports(&self, feature: Feature) -> bool {
        self.shared.supports(feature)
    }

    /// Whether the log writes the files that Purlin adds to Kafka's layout, as a running node's
    /// partitions do.
    pub(crate) fn has_full_layout(&self) -> bool {
        self.shared.has_full_layout()
    }

    /// The write-ahead log, if this log may use it. `wal_member` is this log's registration with
    /// the write-ahead log, if it has one.
    pub(crate) fn wal_for(&self, wal_member: Option<&Arc<WalMember>>) -> Option<&Arc<Wal>> {
        let is_enabled = wal_member.is_some() && self.has_full_layout();
        self.shared.wal.get().filter(|_| is_enabled)
    }

    /// Links the idempotency keys of this log's HTTP writes to the node's index of all such keys.
    pub(crate) fn link_key_index(&self, producers: &mut Producers) {
        if let Some(PartitionId { partition, .. }) = self.partition_id {
            producers.keys.link_index(self.shared.key_index(), partition);
        }
    }

    /// The memory budget through which background jobs read large batches.
    pub fn job_memory(&self) -> JobMemory {
        self.shared.job_memory.clone()
    }

    /// Counts `bytes` against the budget of the cache of recent batches. When
    /// [slices](crate::IncomingBatch::part) of a request's buffer are appended without a copy, the
    /// whole buffer stays in memory. `bytes` is the size of the rest of that buffer.
    pub fn charge_tail(&self, bytes: usize) {
        self.shared.tail_budget.charge(bytes);
    }

    /// Makes the names of its files durable.
    pub(crate) fn sync(&self) -> Result<(), Error> {
        self.disk.sync_dir(self).map_err(Error::io(self))
    }

    pub(crate) fn read_optional_file(&self, path: &Path) -> Result<Option<Vec<u8>>, Error> {
        self.shared.read_optional_file(&*self.disk, path)
    }

    /// Removes one file of a segment, which may be gone already.
    pub(crate) fn remove(&self, base: Offset, kind: FileKind) -> Result<(), Error> {
        remove(&*self.disk, &path_of(self, base, kind))
    }

    /// The offsets of the producer snapshots that are there, in order.
    pub(crate) fn snapshot_offsets(&self) -> Result<Vec<Offset>, Error> {
        let names = self.disk.list(self).map_err(Error::io(self))?;
        let snapshot = |name: &str| match parse_name(name) {
            Some((offset, FileKind::Snapshot)) => Some(offset),
            _ => None,
        };
        Ok(names.iter().filter_map(|entry| snapshot(&entry.name)).collect())
    }

    /// Removes the producer snapshots at the offsets for which `should_remove` is true.
    pub(crate) fn remove_snapshots(
        &self,
        should_remove: impl Fn(Offset) -> bool,
    ) -> Result<(), Error> {
        for offset in self.snapshot_offsets()? {
            if should_remove(offset) {
                self.remove(offset, FileKind::Snapshot)?;
            }
        }
        Ok(())
    }

    /// Durably lowers the log's entries in `durable-offsets` and `epoch-starts` to `end`. It is
    /// called before the log is truncated to `end`.
    pub(crate) fn lower_durable_offsets(&self, end: Offset) -> Result<(), Error> {
        self.change_durable_offsets(|old| {
            let last_epoch = if end < old.flushed { LeaderEpoch::NONE } else { old.last_epoch };
            let flushed = old.flushed.min(end);
            let recovery_point = old.recovery_point.min(end);
            Some(DurableOffsets { flushed, last_epoch, recovery_point, ..old })
        })?;
        self.shared.epoch_starts.remove_from(self.partition_id, end)
    }

    /// Changes or removes the log's entry in `durable-offsets` durably, if it has one.
    pub(crate) fn change_durable_offsets(
        &self,
        change: impl FnOnce(DurableOffsets) -> Option<DurableOffsets>,
    ) -> Result<(), Error> {
        let table = &self.shared.durable;
        match self.partition_id {
            Some(partition_id) if table.update(partition_id, |old| old.and_then(change))? => {
                table.sync()
            }
            _ => Ok(()),
        }
    }
}
