//! The published transactions that may have written to a new or emptied partition. Pure.
//!
//! A change does not name its partition. The server only describes the partition before its first change,
//! and again after its entry in the catalog has changed. It may also do so at any other time.

use crate::limits::postgres::PARTITION_WRITERS_MAX;
use serde::{Deserialize, Serialize};

/// Whether transaction `one` got its id before `other`. Ids wrap around.
pub(super) fn precedes(one: u32, other: u32) -> bool {
    one.wrapping_sub(other).cast_signed() < 0
}

/// The checksum of a row's key, or of all its columns if it has none.
pub(super) fn checksum<'a>(row: impl Iterator<Item = &'a [u8]>) -> u32 {
    row.fold(0, |sum, text| crc32c::crc32c_append(crc32c::crc32c_append(sum, text), &[0]))
}

/// A change of a row of a partitioned table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) xid: u32,
    /// Its [`checksum`] before the change, or after an insert.
    pub(super) row: u32,
    pub(super) is_insert: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Writers {
    partition: u32,
    first: u32,
    /// The oldest transactions that have changed the table and committed after the first, oldest first.
    later: Vec<u32>,
    /// The first transaction's first insert, unless it has repeated that row.
    first_row: Option<u32>,
    /// Whether the first transaction has inserted again after what may have been a truncation.
    is_refilled: bool,
    /// Whether the next change of the first row by another transaction was an update or delete.
    was_row_found: Option<bool>,
}

impl Writers {
    pub(super) fn new(partition: u32, write: Write) -> Self {
        Self {
            partition,
            first: write.xid,
            later: Vec::new(),
            first_row: write.is_insert.then_some(write.row),
            is_refilled: false,
            was_row_found: None,
        }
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

    pub(super) fn first_row(&self) -> Option<u32> {
        self.first_row
    }

    pub(super) fn is_refilled(&self) -> bool {
        self.is_refilled
    }

    /// Whether the stream shows that the first transaction did not end with a truncation.
    pub(super) fn has_left_rows(&self) -> bool {
        self.was_row_found == Some(true)
    }

    /// No published row has an older id, since that of a savepoint follows its transaction's.
    pub(super) fn oldest(&self) -> u32 {
        self.later.first().copied().filter(|xid| precedes(*xid, self.first)).unwrap_or(self.first)
    }

    /// A transaction that began after the first had ended, because no server runs so many at once.
    pub(super) fn successor(&self) -> Option<u32> {
        self.later.get(PARTITION_WRITERS_MAX - 1).copied()
    }

    /// Records a change of the table. With `is_described`, the server has described this partition before it.
    pub(super) fn write(&mut self, write: Write, is_described: bool) {
        let is_first_row = self.first_row == Some(write.row);
        if write.xid != self.first && is_first_row {
            self.was_row_found.get_or_insert(!write.is_insert);
        } else if write.xid == self.first && is_described && write.is_insert {
            self.is_refilled = true;
            self.first_row.take_if(|_| is_first_row);
        }
    }

    /// Records a transaction that has changed the table, and keeps the oldest `count_max`.
    pub(super) fn commit(&mut self, xid: u32, count_max: usize) {
        let place = self.later.partition_point(|other| precedes(*other, xid));
        if xid != self.first && self.later.get(place) != Some(&xid) {
            self.later.insert(place, xid);
            self.later.truncate(count_max);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_writers_are_kept_across_a_wraparound() {
        let mut writers = Writers::new(1, Write { xid: 5, row: 0, is_insert: true });
        assert_eq!((writers.oldest(), writers.successor()), (5, None));
        for xid in (5..2_000).chain([u32::MAX, 7]) {
            writers.commit(xid, PARTITION_WRITERS_MAX);
        }
        assert_eq!(writers.later()[..4], [u32::MAX, 6, 7, 8]);
        assert_eq!((writers.oldest(), writers.successor()), (u32::MAX, Some(1_028)));
    }
}
