//! Tracks the replica identities of a table's partitions, so that the PostgreSQL source can tell
//! whether the old row of an update or delete is complete. A *replica identity* is the set of
//! columns that PostgreSQL logs of an old row: the key, or with `FULL` all of them.
//!
//! The server labels a change with the identity of the partitioned table, but logs only the columns
//! in the partition's identity. A new partition does not inherit `REPLICA IDENTITY FULL`. Its old
//! rows are then labelled as complete, although every column but the key is NULL.
//!
//! A change does not name its partition, so it has to be compared with every known identity. The
//! server describes each partition before that partition's first change, right after it describes
//! the table.

use pg_walstream::{ColumnData, ColumnInfo};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A partition, as a Relation message of the replication stream described it.
pub(super) struct Partition {
    pub(super) oid: u32,
    /// Its quoted name.
    pub(super) sql: String,
    /// The columns that its old rows have; `None` if they have all.
    pub(super) identity: Option<Vec<Arc<str>>>,
}

impl Partition {
    /// Returns the value of `identity` for a partition with these columns. `is_full` means `REPLICA
    /// IDENTITY FULL`.
    pub(super) fn identity_of(is_full: bool, columns: &[ColumnInfo]) -> Option<Vec<Arc<str>>> {
        let key = columns.iter().filter(|column| column.is_key());
        (!is_full).then(|| key.map(|column| column.name.clone()).collect())
    }
}

/// The partitions of one table whose identity is not full, by the columns of that identity.
#[derive(Default)]
pub(super) struct PartitionIdentities(BTreeMap<Vec<Arc<str>>, BTreeSet<u32>>);

impl PartitionIdentities {
    /// Records a partition's identity. Returns whether it is newly known to lack a full one.
    pub(super) fn describe(&mut self, partition: &Partition) -> bool {
        let mut was_known = false;
        self.0.retain(|_, partitions| {
            was_known |= partitions.remove(&partition.oid);
            !partitions.is_empty()
        });
        let Some(identity) = &partition.identity else { return false };
        self.0.entry(identity.clone()).or_default().insert(partition.oid);
        !was_known
    }

    /// Whether the NULLs of an old row may stand for values that were not logged.
    pub(super) fn may_be_partial(&self, columns: &[ColumnInfo], old: &[ColumnData]) -> bool {
        // The row may be partial if exactly the columns of some partition's identity are not NULL.
        // Empty identities are skipped, because such a partition allows no updates or deletes.
        self.0.keys().filter(|identity| !identity.is_empty() && identity.len() < old.len()).any(
            |identity| {
                std::iter::zip(columns, old)
                    .all(|(column, cell)| cell.is_null() != identity.contains(&column.name))
            },
        )
    }
}
