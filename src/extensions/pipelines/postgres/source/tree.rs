//! The partitions of a table whose changes a PostgreSQL source reads, as the server's catalog shows
//! them. The source compares two readings to find changes that the WAL omits.
//!
//! A partition's *file* is the number of its data file. That equals the partition's OID until a
//! command such as `TRUNCATE` gives it a new file.

use serde::{Deserialize, Serialize};

/// One reading of the catalog. Each list is in the order of the partitions' OIDs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PartitionTree {
    /// The OID of each partition, and the id of the transaction that attached it. A partition that
    /// is being detached is left out.
    links: Vec<(u32, u32)>,
    /// For each partition that no longer has its first file: its OID, the file, and the transaction
    /// that last wrote its row in `pg_class`.
    files: Vec<(u32, u32, u32)>,
    /// The partitions that are partitioned themselves, and so have no file.
    branches: Vec<u32>,
    /// For each partition that has a TOAST table: the partition's OID, and the TOAST table's OID.
    toasts: Vec<(u32, u32)>,
}

impl PartitionTree {
    pub(super) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// The partitions that hold rows.
    pub(super) fn leaves(&self) -> impl Iterator<Item = u32> {
        self.links.iter().map(|link| link.0).filter(|oid| self.branches.binary_search(oid).is_err())
    }

    /// The partitions that `other` lacks.
    pub(super) fn without(&self, other: &Self) -> impl Iterator<Item = u32> {
        self.links.iter().map(|link| link.0).filter(|oid| other.link(*oid).is_none())
    }

    /// The partitions that were detached and attached again since `old`.
    pub(super) fn relinked(&self, old: &Self) -> impl Iterator<Item = u32> {
        let is_relinked =
            |(oid, xid): &&(u32, u32)| old.link(*oid).is_some_and(|old_xid| old_xid != *xid);
        self.links.iter().filter(is_relinked).map(|link| link.0)
    }

    /// The partitions that have got a new file since `old`, each with the transaction that last
    /// wrote its row in `pg_class`.
    pub(super) fn rewritten(&self, old: &Self) -> impl Iterator<Item = (u32, u32)> {
        self.files.iter().filter(|file| file.1 != old.file(file.0)).map(|file| (file.0, file.2))
    }

    /// Whether `oid` has the TOAST table that it had in `old`. A rewrite by `ALTER TABLE` replaces
    /// the TOAST table, unlike `TRUNCATE`, `VACUUM FULL`, `CLUSTER` and a move to another
    /// tablespace.
    pub(super) fn has_kept_toast(&self, old: &Self, oid: u32) -> bool {
        find(&self.toasts, oid).is_some_and(|toast| find(&old.toasts, oid) == Some(toast))
    }

    /// The transaction that made `oid` a partition.
    pub(super) fn link(&self, oid: u32) -> Option<u32> {
        find(&self.links, oid)
    }

    /// Returns the number of the partition's current data file.
    fn file(&self, oid: u32) -> u32 {
        self.files
            .binary_search_by_key(&oid, |file| file.0)
            .map_or(oid, |index| self.files[index].1)
    }
}

fn find(pairs: &[(u32, u32)], oid: u32) -> Option<u32> {
    pairs.binary_search_by_key(&oid, |pair| pair.0).ok().map(|index| pairs[index].1)
}
