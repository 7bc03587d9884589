//! Tracks the transactions that may have written to a new partition of a PostgreSQL table. A change
//! is *published* if the replication stream carries it. These transactions help to tell whether the
//! partition has older rows that were never published. The module does no I/O.
//!
//! A change in the replication stream does not name its partition. So once the partition has had
//! its first change, every transaction that changes the table counts as a writer.

use super::digest::Digest;
use super::sentinel::Write;
use crate::limits::postgres::PARTITION_WRITERS_MAX;
use serde::{Deserialize, Serialize};

/// Whether transaction `xid` got its id before `other`. Ids wrap around.
pub(super) fn precedes(xid: u32, other: u32) -> bool {
    xid.wrapping_sub(other).cast_signed() < 0
}

/// The transactions that may have written to one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartitionWriters {
    /// The partition's OID in PostgreSQL.
    partition: u32,
    /// The transaction that made the partition's first published change.
    first: u32,
    /// The transactions that have changed the table and committed after `first`, sorted by id. Only
    /// those with the oldest ids are kept.
    later: Vec<u32>,
    /// The digest of the row of the first change, if that was an insert.
    first_row: Option<Digest>,
}

impl PartitionWriters {
    pub(super) fn new(partition: u32, write: Write) -> Self {
        let first_row = write.new.filter(|_| write.old.is_none());
        Self { partition, first: write.xid, later: Vec::new(), first_row }
    }

    pub(super) fn partition(&self) -> u32 {
        self.partition
    }

    pub(super) fn first(&self) -> u32 {
        self.first
    }

    pub(super) fn later(&self) -> &[u32] {
        &self.later
    }

    pub(super) fn first_row(&self) -> Option<Digest> {
        self.first_row
    }

    /// Returns the id of the oldest writer. No published row carries an older transaction id. A row
    /// written after a savepoint carries the id of a subtransaction, but that is always newer than
    /// its transaction's id.
    pub(super) fn oldest(&self) -> u32 {
        self.later.first().copied().filter(|xid| precedes(*xid, self.first)).unwrap_or(self.first)
    }

    /// Returns a transaction that began after the transaction `first` had ended, or `None` if
    /// `later` is too short to tell. It is the `PARTITION_WRITERS_MAX`th of `later`, on the
    /// assumption that fewer transactions than that write to the table at once.
    pub(super) fn successor(&self) -> Option<u32> {
        self.later.get(PARTITION_WRITERS_MAX - 1).copied()
    }

    /// Records a transaction that has changed the table, and keeps the oldest `count_max`.
    pub(super) fn commit(&mut self, xid: u32, count_max: usize) {
        let index = self.later.partition_point(|other| precedes(*other, xid));
        if xid != self.first && self.later.get(index) != Some(&xid) {
            self.later.insert(index, xid);
            self.later.truncate(count_max);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_writers_are_kept_across_a_wraparound() {
        let mut writers = PartitionWriters::new(1, Write { xid: 5, old: None, new: None });
        assert_eq!((writers.oldest(), writers.successor()), (5, None));
        for xid in (5..2_000).chain([u32::MAX, 7]) {
            writers.commit(xid, PARTITION_WRITERS_MAX);
        }
        assert_eq!(writers.later()[..4], [u32::MAX, 6, 7, 8]);
        assert_eq!((writers.oldest(), writers.successor()), (u32::MAX, Some(1_028)));
    }
}
