//! A table's partitions, and the changes to them that the WAL omits. Pure.
//!
//! The server publishes neither the `TRUNCATE` of a partition, nor the rows that a table had before it
//! became one. The catalog shows both only as [`Doubts`], because `VACUUM FULL` also replaces a file, and
//! most new partitions are empty. The stream and the rows themselves settle them.

use crate::limits::postgres::DETACHED_PARTITIONS_MAX;
use serde::{Deserialize, Serialize};

/// One reading of the catalog. Each list is in the order of the partitions' OIDs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Tree {
    /// The OID of each partition, and the transaction that made it one. One that is being detached is absent.
    links: Vec<(u32, u32)>,
    /// For those that no longer have their first file: the OID, the file, and the transaction that last
    /// wrote their row in `pg_class`.
    files: Vec<(u32, u32, u32)>,
}

impl Tree {
    pub(super) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// The partitions that `other` lacks.
    pub(super) fn without(&self, other: &Self) -> impl Iterator<Item = u32> {
        self.links.iter().map(|it| it.0).filter(|oid| other.link(*oid).is_none())
    }

    fn link(&self, oid: u32) -> Option<u32> {
        self.links.binary_search_by_key(&oid, |it| it.0).ok().map(|place| self.links[place].1)
    }

    fn file(&self, oid: u32) -> u32 {
        self.files.binary_search_by_key(&oid, |it| it.0).map_or(oid, |place| self.files[place].1)
    }
}

/// A partition that has a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rewrite {
    pub(super) oid: u32,
    xid: u32,
    /// All older transactions had ended while it had its old file. A row of theirs proves that the new
    /// file is a copy.
    pub(super) horizon: Option<u32>,
}

/// The partitions of one table whose published rows may be wrong.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Doubts {
    /// New partitions, which may have rows from before.
    joined: Vec<u32>,
    rewritten: Vec<Rewrite>,
    /// The partitions of which no row was ever published.
    unwritten: Vec<u32>,
    /// Those that the stream has named before the catalog did.
    early: Vec<u32>,
    /// The latest that have left the table. Their rows were published.
    detached: Vec<u32>,
    /// The new partitions whose earlier rows the copy in progress sends for the first time, and
    /// whether those are all their rows.
    unsent: Vec<(u32, bool)>,
    /// The last transaction that truncated the whole table, which is published.
    truncated_by: Option<u32>,
}

impl Doubts {
    pub(super) fn is_blank(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn is_open(&self) -> bool {
        !self.joined.is_empty() || !self.rewritten.is_empty()
    }

    pub(super) fn joined(&self) -> &[u32] {
        &self.joined
    }

    pub(super) fn rewritten(&self) -> &[Rewrite] {
        &self.rewritten
    }

    pub(super) fn unsent(&self) -> &[(u32, bool)] {
        &self.unsent
    }

    pub(super) fn is_unwritten(&self, oid: u32) -> bool {
        self.unwritten.contains(&oid)
    }

    /// Whether a former partition is one again. Its changes meanwhile are unknown.
    pub(super) fn has_returned(&self, old: &Tree, now: &Tree) -> bool {
        now.links.iter().any(|&(oid, xid)| match old.link(oid) {
            Some(before) => before != xid,
            None => self.detached.contains(&oid),
        })
    }

    /// Adds what has changed between two readings. See [`Rewrite::horizon`].
    pub(super) fn note(&mut self, old: &Tree, now: &Tree, horizon: Option<u32>) {
        for oid in now.without(old).filter(|oid| !self.detached.contains(oid)) {
            self.joined.push(oid);
            self.unwritten.extend((!self.early.contains(&oid)).then_some(oid));
        }
        self.early.clear();
        self.detached.extend(old.without(now));
        self.detached.drain(..self.detached.len().saturating_sub(DETACHED_PARTITIONS_MAX));
        for &(oid, file, xid) in &now.files {
            if file == old.file(oid) || Some(xid) == self.truncated_by {
                continue;
            }
            match self.rewritten.iter_mut().find(|rewrite| rewrite.oid == oid) {
                Some(rewrite) => rewrite.xid = xid,
                None => self.rewritten.push(Rewrite { oid, xid, horizon }),
            }
        }
        self.joined.retain(|oid| now.link(*oid).is_some());
        self.unwritten.retain(|oid| now.link(*oid).is_some());
        self.rewritten.retain(|rewrite| now.link(rewrite.oid).is_some());
    }

    /// Records that the stream has a change of this partition. `known` is the last reading.
    pub(super) fn write(&mut self, oid: u32, known: &Tree) {
        self.unwritten.retain(|other| *other != oid);
        self.unsent.iter_mut().filter(|it| it.0 == oid).for_each(|it| it.1 = false);
        if known.link(oid).is_none() && !self.early.contains(&oid) {
            self.early.push(oid);
        }
    }

    /// Records that transaction `xid` has emptied the whole table. The catalog may be read before or after.
    pub(super) fn truncate(&mut self, xid: u32) {
        self.truncated_by = Some(xid);
        self.rewritten.retain(|rewrite| rewrite.xid.wrapping_sub(xid).cast_signed() > 0);
    }

    pub(super) fn was_truncated_since(&self, old: &Self) -> bool {
        self.truncated_by != old.truncated_by
    }

    /// Drops the doubts that were `examined`.
    pub(super) fn settle(&mut self, examined: &Self) {
        self.joined.retain(|oid| !examined.joined.contains(oid));
        self.rewritten.retain(|rewrite| !examined.rewritten.contains(rewrite));
    }

    /// The partitions that may have rows which were never published, and whether those are all their rows.
    /// `SET LOGGED` gives such a partition a new file.
    pub(super) fn unpublished(&self) -> Vec<(u32, bool)> {
        let rewritten =
            self.rewritten.iter().map(|it| it.oid).filter(|oid| self.is_unwritten(*oid));
        self.joined
            .iter()
            .copied()
            .chain(rewritten)
            .map(|oid| (oid, self.is_unwritten(oid)))
            .collect()
    }

    /// A copy of the table settles all of them. It has no rows of the `empty` partitions.
    pub(super) fn begin_copy(&mut self, empty: Vec<u32>) {
        self.unsent.extend(self.unpublished());
        self.joined.clear();
        self.rewritten.clear();
        self.unwritten = empty;
    }

    pub(super) fn end_copy(&mut self) {
        self.unsent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_truncation_of_the_whole_table_explains_a_new_file() {
        let tree = |files| Tree { links: vec![(1, 7), (2, 7)], files };
        // The whole table in the last transaction before a wraparound, and then partition 2 alone.
        let (old, now) = (tree(Vec::new()), tree(vec![(1, 11, u32::MAX), (2, 13, 3)]));
        for is_stream_first in [false, true] {
            let mut doubts = Doubts::default();
            if is_stream_first {
                doubts.truncate(u32::MAX);
            }
            doubts.note(&old, &now, Some(9));
            if !is_stream_first {
                doubts.truncate(u32::MAX);
            }
            assert_eq!(doubts.rewritten(), [Rewrite { oid: 2, xid: 3, horizon: Some(9) }]);

            // A later change is examined anew.
            let examined = doubts.clone();
            doubts.note(&now, &tree(vec![(1, 11, u32::MAX), (2, 14, 4)]), Some(3));
            doubts.settle(&examined);
            assert_eq!(doubts.rewritten(), [Rewrite { oid: 2, xid: 4, horizon: Some(9) }]);
        }
    }
}
