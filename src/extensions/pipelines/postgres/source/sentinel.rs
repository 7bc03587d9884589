//! Lets the PostgreSQL source notice a `TRUNCATE` of a single partition even if the catalog shows
//! no trace of it. The replication stream does not report such a truncation. The module does no
//! I/O.
//!
//! `TRUNCATE` usually gives a partition a new file. The catalog shows that change. But the file is
//! truncated in place if the same transaction has made it, by creating the partition or by
//! truncating the whole table. The first row that the transaction wrote there is the *sentinel*: if
//! that row is gone, the file was truncated. Rows are identified by a hash, their `Digest`.

use super::digest::Digest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A change of a row of a partitioned table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) xid: u32,
    /// The row before the change, or `None` for an insert.
    pub(super) old: Option<Digest>,
    /// The row after the change, or `None` for a delete.
    pub(super) new: Option<Digest>,
}

/// A partition's sentinel, with `xid`, the id of the transaction that wrote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct SentinelRow {
    partition: u32,
    xid: u32,
    /// Whether the row's own transaction has deleted it, or an equal row was inserted later.
    /// Finding the row or not then proves nothing.
    is_lost: bool,
}

/// The sentinel rows of a table, by digest. Each partition has at most one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SentinelRows(BTreeMap<Digest, SentinelRow>);

impl SentinelRows {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Makes the row of `write` the partition's sentinel, unless it has one.
    pub(super) fn set_if_absent(&mut self, partition: u32, write: Write) {
        if self.0.values().all(|sentinel| sentinel.partition != partition) {
            let sentinel = SentinelRow { partition, xid: write.xid, is_lost: write.new.is_none() };
            self.0.extend(write.new.or(write.old).map(|row| (row, sentinel)));
        }
    }

    /// Updates the sentinel that `write` changes, if there is one.
    pub(super) fn follow(&mut self, write: Write) {
        let Some(row) = write.old.or(write.new) else { return };
        let Some(mut sentinel) = self.0.remove(&row) else { return };
        sentinel.is_lost |=
            write.old.is_none() || (write.new.is_none() && write.xid == sentinel.xid);
        // The sentinel is dropped if a later transaction has updated or deleted the row, which
        // proves that the file was not truncated.
        if sentinel.is_lost || write.xid == sentinel.xid {
            self.0.insert(write.new.unwrap_or(row), sentinel);
        }
    }

    /// Returns the partitions whose sentinel already existed in `earlier`. Each comes with the
    /// digest of the row that the partition must still contain, or with `None` if the sentinel is
    /// lost.
    pub(super) fn since(&self, earlier: &Self) -> impl Iterator<Item = (u32, Option<Digest>)> {
        let all = self.0.iter().filter(|(_, sentinel)| earlier.has(sentinel));
        all.map(|(row, sentinel)| (sentinel.partition, (!sentinel.is_lost).then_some(*row)))
    }

    /// Removes the sentinels that have been examined.
    pub(super) fn remove_examined(&mut self, examined: &Self) {
        self.0.retain(|_, sentinel| !examined.has(sentinel));
    }

    /// Whether there is a sentinel of the same partition and transaction.
    fn has(&self, sentinel: &SentinelRow) -> bool {
        self.0
            .values()
            .any(|stored| (stored.partition, stored.xid) == (sentinel.partition, sentinel.xid))
    }
}
