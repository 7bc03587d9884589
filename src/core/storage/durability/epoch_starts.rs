//! `epoch-starts`: a checksummed record of the batches that begin a leader epoch.
//!
//! A batch's checksum omits its epoch, and `leader-epoch-checkpoint` is only written now and then.
//! This file lets recovery verify the epochs that have begun since that checkpoint was written. All
//! logs of a data directory share it, so a failover needs only one sync.
//!
//! Invariants:
//! - An entry is durable before its batch counts as flushed.
//! - It is removed durably before its batch is truncated.

use super::offsets::{get_partition_id, put_partition_id};
use crate::error::Error;
use crate::file::slots::{Row, Slots};
use bytes::{Buf as _, BufMut as _};
use purlin_base::env::disk::Disk;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// One log's epochs, by the base offset of their first batch.
pub(crate) type EpochsByOffset = BTreeMap<Offset, LeaderEpoch>;

impl Row for LeaderEpoch {
    type Key = (PartitionId, Offset);
    const FILE: &str = "epoch-starts";

    fn encode(&self, (log, start): Self::Key, mut out: &mut [u8]) {
        put_partition_id(log, &mut out);
        out.put_i64_le(start.0);
        out.put_i32_le(self.0);
    }

    fn decode(mut bytes: &[u8]) -> (Self::Key, Self) {
        ((get_partition_id(&mut bytes), Offset(bytes.get_i64_le())), Self(bytes.get_i32_le()))
    }
}

/// The `epoch-starts` file of one data directory.
#[derive(Debug)]
pub(crate) struct EpochStarts {
    /// The file's entries, each of which has a fixed-size slot.
    slots: Slots<LeaderEpoch>,
}

impl EpochStarts {
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        Self { slots: Slots::new(disk, data_dir) }
    }

    /// The recorded epochs of `log`. A log without a partition id has none.
    pub(crate) fn of(&self, log: Option<PartitionId>) -> Result<EpochsByOffset, Error> {
        let Some(log) = log else { return Ok(EpochsByOffset::new()) };
        let entries = self.slots.entries((log, Offset::ZERO)..(log, Offset(i64::MAX)))?;
        Ok(entries.into_iter().map(|((_, start), epoch)| (start, epoch)).collect_tree())
    }

    /// Opens the file, so that no append needs a descriptor for it.
    pub(crate) fn prepare(&self) -> Result<(), Error> {
        self.slots.open()
    }

    /// Records that `epoch` begins at `start`, unless it is the log's newest recorded epoch
    /// already. Returns whether the file needs a sync.
    ///
    /// It also drops the entries of epochs that begin below `saved_upto`, because
    /// `leader-epoch-checkpoint` has those epochs. The entry of the epoch just before `epoch` is
    /// always kept.
    pub(crate) fn record(
        &self,
        log: PartitionId,
        (epoch, start): (LeaderEpoch, Offset),
        saved_upto: Offset,
    ) -> Result<bool, Error> {
        let mut older = self.of(Some(log))?;
        if older.pop_last().is_some_and(|(_, newest)| newest == epoch) {
            return Ok(false);
        }
        for (saved, _) in older.range(..saved_upto) {
            self.slots.update((log, *saved), |_| None)?;
        }
        self.slots.update((log, start), |_| Some(epoch))?;
        Ok(true)
    }

    /// Durably removes the epochs that begin at `end` or later.
    pub(crate) fn remove_from(&self, log: Option<PartitionId>, end: Offset) -> Result<(), Error> {
        let later = self.of(log)?.split_off(&end);
        let Some(log) = log.filter(|_| !later.is_empty()) else { return Ok(()) };
        for start in later.into_keys().rev() {
            self.slots.update((log, start), |_| None)?;
        }
        self.sync()
    }

    /// Makes all changes so far durable.
    pub(crate) fn sync(&self) -> Result<(), Error> {
        self.slots.sync()
    }

    /// Durably removes the epochs of the logs that `keep` rejects. If the node later got a new
    /// replica of the same partition, the old entries would contradict its log.
    pub(crate) fn retain(&self, keep: impl Fn(PartitionId) -> bool) -> Result<(), Error> {
        self.slots.retain(|(log, _)| keep(log))?;
        self.sync()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk_memory::{MemoryDisk, OpKind};
    use purlin_base::types::{PartitionIndex, TopicId};

    #[test]
    fn a_power_loss_does_not_bring_back_the_epochs_of_a_removed_replica() {
        for seed in 0..8 {
            let disk = MemoryDisk::new();
            let log = PartitionId::new(TopicId([1; 16]), PartitionIndex(0));
            let open = || EpochStarts::new(Arc::new(disk.clone()), Path::new("/"));
            let starts = open();
            starts.record(log, (LeaderEpoch(1), Offset::ZERO), Offset::ZERO).expect("written");
            starts.sync().expect("synced");
            starts.retain(|_| false).expect("removed");
            disk.crash(seed);
            assert_eq!(open().of(Some(log)).expect("read"), EpochsByOffset::new());
        }
    }

    #[test]
    fn an_entry_is_durable_after_a_sync_that_follows_a_failed_one() {
        let disk = MemoryDisk::new();
        let log = PartitionId::new(TopicId([1; 16]), PartitionIndex(0));
        let open = || EpochStarts::new(Arc::new(disk.clone()), Path::new("/"));
        let starts = open();
        starts.record(log, (LeaderEpoch(3), Offset(7)), Offset::ZERO).expect("written");
        disk.fail(OpKind::SyncData, "epoch-starts", 0, std::io::ErrorKind::Other);
        assert!(starts.sync().is_err());
        starts.sync().expect("synced");
        disk.crash(0);
        assert_eq!(open().of(Some(log)).expect("read"), [(Offset(7), LeaderEpoch(3))].into());
    }
}
