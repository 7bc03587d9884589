//! Divides a node's memory for waiting records among its share-partitions.
//!
//! A *waiting record* is one that a share-partition tracks in memory until it is delivered, for
//! example because it is delayed, or an earlier record of its key is unfinished.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// The most unfinished records that one share-partition tracks. Its stored state has at most twice
/// as many offset ranges.
const TRACKED_RECORDS_MAX: i64 = 1_500_000;
/// The records that a share-partition may track even if the node has no free memory.
const TRACKED_RECORDS_MIN: i64 = 16_000;
/// The memory that a waiting record is charged.
const WAITING_RECORD_BYTES: usize = 64;

/// A node's memory budget for waiting records, counted in records.
#[derive(Debug)]
pub(super) struct WaitingMemory {
    records_max: i64,
    /// The records that all share-partitions of the node are charged for now.
    records: AtomicI64,
}

impl WaitingMemory {
    pub(super) fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            records_max: (bytes / WAITING_RECORD_BYTES) as i64,
            records: AtomicI64::new(0),
        })
    }

    /// The memory that is charged now.
    pub(super) fn bytes(&self) -> usize {
        self.records.load(Ordering::Relaxed) as usize * WAITING_RECORD_BYTES
    }

    /// Whether the leader may read and track records that no fetch has asked for yet. Most of the
    /// memory is kept for fetches.
    pub(super) fn allows_read_ahead(&self) -> bool {
        self.records.load(Ordering::Relaxed) < self.records_max / 4
    }

    /// Opens an empty account for one share-partition.
    pub(super) fn account(self: &Arc<Self>) -> MemoryAccount {
        MemoryAccount { memory: Arc::clone(self), records: 0 }
    }
}

/// One share-partition's part of the `WaitingMemory`, which is returned on drop.
#[derive(Debug)]
pub(super) struct MemoryAccount {
    memory: Arc<WaitingMemory>,
    records: i64,
}

impl MemoryAccount {
    /// Sets the number of records that this share-partition is charged for.
    pub(super) fn set(&mut self, records: i64) {
        if records != self.records {
            self.memory.records.fetch_add(records - self.records, Ordering::Relaxed);
            self.records = records;
        }
    }

    /// The most records that this share-partition may track. It may take three quarters of the
    /// memory that the other share-partitions do not use, so that some remains for those that need
    /// it later.
    pub(super) fn records_max(&self) -> i64 {
        let others = self.memory.records.load(Ordering::Relaxed) - self.records;
        ((self.memory.records_max - others) / 4 * 3).clamp(TRACKED_RECORDS_MIN, TRACKED_RECORDS_MAX)
    }
}

impl Drop for MemoryAccount {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_partition_leaves_memory_to_others_and_returns_its_own() {
        let memory = WaitingMemory::new(64 * 400_000);
        let mut first = memory.account();
        let second = memory.account();
        first.set(first.records_max());
        assert_eq!([first.records_max(), second.records_max()], [300_000, 75_000]);
        assert!(!memory.allows_read_ahead());
        drop(first);
        assert!(memory.allows_read_ahead());
        assert_eq!((second.records_max(), memory.bytes()), (300_000, 0));
    }
}
