//! Tracks the changes to a table's partitions that the WAL omits. The module does no I/O.
//!
//! Partitions here are those of a partitioned PostgreSQL table. The server publishes neither the
//! `TRUNCATE` of a partition, nor the rows that a table had before it became a partition. The
//! catalog cannot prove either: `TRUNCATE` gives a partition a new data file, but so does `VACUUM
//! FULL`, and most new partitions are empty. So such partitions are kept as
//! [`UnverifiedPartitions`], until the stream or their rows show what happened.
//!
//! A *reading* is one query of the catalog for the table's partitions. A *copy* is a pass in which
//! the PostgreSQL source sends all rows of the table to the topic. A partition's *writers* are the
//! published transactions that may have written to it.

use super::sentinel::{SentinelRows, Write};
use super::tree::PartitionTree;
use super::writers::{PartitionWriters, precedes};
use crate::limits::postgres::PARTITION_WRITERS_MAX;
use serde::{Deserialize, Serialize};

/// The most former partitions of a table that are recognised if they are attached again.
const DETACHED_PARTITIONS_MAX: usize = 1_024;
/// The most writing transactions that are remembered for all new partitions of a table together.
/// Each partition keeps its oldest writers, so a row of a later transaction cannot be shown to have
/// been published.
const TABLE_WRITERS_MAX: usize = 16_384;

/// A partition that has a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rewrite {
    pub(super) oid: u32,
    /// The last transaction that wrote its row in `pg_class`.
    xid: u32,
    /// Whether that transaction truncated the whole table. The server publishes such a `TRUNCATE`.
    pub(super) is_published: bool,
    /// Whether the new file certainly does not come from `ALTER TABLE`, which may change values.
    #[serde(default)]
    pub(super) is_plain: bool,
    /// All transactions below this id had ended while the partition still had its old file. A row
    /// of such a transaction proves that the new file has kept the old rows.
    pub(super) horizon: Option<u32>,
}

/// A partition that has left the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Detachment {
    pub(super) oid: u32,
    /// The partition's rows were published if their transaction is below this id.
    pub(super) horizon: Option<u32>,
}

/// What has happened to the partitions since the topic was known to have their rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PartitionChanges {
    /// New partitions, which may have rows from before.
    pub(super) joined: Vec<u32>,
    /// Former partitions that were attached again.
    pub(super) returned: Vec<Detachment>,
    /// The partitions that may have been detached or dropped.
    pub(super) left: Vec<u32>,
    /// The partitions that have a new file, and so may have been truncated.
    pub(super) rewritten: Vec<Rewrite>,
    /// Whether a change of the table's columns has rewritten all partitions.
    pub(super) is_table_rewritten: bool,
    /// A transaction that has created a partition's file can truncate it in place, without a new
    /// file. So the first row that it wrote there is kept here. If that row is gone, the file was
    /// truncated. The field's name is part of the stored format.
    pub(super) witnesses: SentinelRows,
    /// The partitions of which no row was ever published.
    pub(super) unwritten: Vec<u32>,
}

impl PartitionChanges {
    /// Whether any change still has to be verified.
    pub(super) fn is_open(&self) -> bool {
        !(self.joined.is_empty()
            && self.returned.is_empty()
            && self.left.is_empty()
            && self.rewritten.is_empty()
            && self.witnesses.is_empty())
    }

    /// Whether the partition is new, or was attached again.
    pub(super) fn was_attached(&self, oid: u32) -> bool {
        self.joined.contains(&oid) || self.returned.iter().any(|detachment| detachment.oid == oid)
    }
}

/// The partitions of one table whose published rows may be wrong.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UnverifiedPartitions {
    /// The changes that have yet to be verified.
    open: PartitionChanges,
    /// The changes that need no verification once the copy in progress ends.
    copying: PartitionChanges,
    /// Whether an abandoned copy may have sent some rows of the partitions in `copying`. The copy
    /// in progress then gives their unpublished rows a null `was_sent` field, instead of false.
    is_second_copy: bool,
    /// The writers of new partitions. That includes partitions that the stream has named, but no
    /// reading has shown yet.
    writers: Vec<PartitionWriters>,
    /// The latest partitions that have left the table.
    detached: Vec<Detachment>,
    /// The highest OID that was dropped from `detached` because the list was full.
    forgotten: u32,
    /// The last transaction that truncated the whole table, which is published.
    truncated_by: Option<u32>,
}

impl UnverifiedPartitions {
    /// Whether nothing at all is recorded.
    pub(super) fn is_blank(&self) -> bool {
        *self == Self::default()
    }

    /// The changes that have yet to be verified.
    pub(super) fn open(&self) -> &PartitionChanges {
        &self.open
    }

    /// The changes that the copy in progress will resolve.
    pub(super) fn copying(&self) -> &PartitionChanges {
        &self.copying
    }

    pub(super) fn is_second_copy(&self) -> bool {
        self.is_second_copy
    }

    pub(super) fn writers(&self, oid: u32) -> Option<&PartitionWriters> {
        self.writers.iter().find(|writers| writers.partition() == oid)
    }

    /// Whether a partition that seems new may be a former one.
    pub(super) fn may_have_forgotten(&self, oid: u32) -> bool {
        oid <= self.forgotten
    }

    /// Whether writers or witness rows are being tracked. Each row change must then be passed to
    /// `write`.
    pub(super) fn is_watching(&self) -> bool {
        !self.writers.is_empty() || !self.open.witnesses.is_empty()
    }

    /// Adds what has changed between the readings `old` and `now`. All transactions before
    /// `horizon` had ended when `old` was read.
    pub(super) fn note(&mut self, old: &PartitionTree, now: &PartitionTree, horizon: Option<u32>) {
        self.open.returned.extend(now.relinked(old).map(|oid| Detachment { oid, horizon }));
        for oid in now.without(old) {
            self.note_attachment(oid);
        }
        for oid in old.without(now) {
            self.open.left.push(oid);
            let is_unexamined = self.open.joined.contains(&oid);
            self.detached.push(Detachment { oid, horizon: horizon.filter(|_| !is_unexamined) });
        }
        // These partitions were attached and detached between the two readings.
        for oid in self.writers.iter().map(PartitionWriters::partition) {
            if is_unknown_partition(oid, now, &self.detached) {
                self.detached.push(Detachment { oid, horizon: None });
            }
        }
        let excess = self.detached.len().saturating_sub(DETACHED_PARTITIONS_MAX);
        self.forgotten = self
            .detached
            .drain(..excess)
            .map(|detached| detached.oid)
            .fold(self.forgotten, u32::max);
        for (oid, xid) in now.rewritten(old) {
            let is_published = Some(xid) == self.truncated_by;
            let is_plain = now.has_kept_toast(old, oid);
            let new = Rewrite { oid, xid, is_published, is_plain, horizon };
            match self.open.rewritten.iter_mut().find(|rewrite| rewrite.oid == oid) {
                Some(earlier) => {
                    *earlier = Rewrite {
                        is_plain: earlier.is_plain && is_plain,
                        horizon: earlier.horizon,
                        ..new
                    }
                }
                None => self.open.rewritten.push(new),
            }
        }
        let PartitionChanges { joined, rewritten, unwritten, .. } = &mut self.open;
        rewritten.retain(|rewrite| now.link(rewrite.oid).is_some());
        joined.retain(|oid| now.link(*oid).is_some());
        unwritten.retain(|oid| !is_unknown_partition(*oid, now, &self.detached));
        self.drop_unneeded_writers(now);
    }

    /// Records that the partition was attached, either as a former partition or as a new one.
    fn note_attachment(&mut self, oid: u32) {
        if let Some(index) = self.detached.iter().position(|detachment| detachment.oid == oid) {
            return self.open.returned.push(self.detached.remove(index));
        }
        self.open.joined.push(oid);
        let is_unwritten = self.writers(oid).is_none() && !self.may_have_forgotten(oid);
        self.open.unwritten.extend(is_unwritten.then_some(oid));
    }

    /// Whether the partition's writers must be remembered, because it is new or still unknown.
    fn needs_writers(&self, oid: u32, known: &PartitionTree) -> bool {
        self.open.joined.contains(&oid)
            || self.copying.joined.contains(&oid)
            || is_unknown_partition(oid, known, &self.detached)
    }

    /// Drops the writers of the partitions that no longer need them.
    fn drop_unneeded_writers(&mut self, known: &PartitionTree) {
        let mut writers = std::mem::take(&mut self.writers);
        writers.retain(|writer| self.needs_writers(writer.partition(), known));
        self.writers = writers;
    }

    /// Records a change of a row. `described` is the OID of the row's partition, if the server
    /// described that partition just before the change. `known` is the last reading of the catalog.
    pub(super) fn write(&mut self, write: Write, described: Option<u32>, known: &PartitionTree) {
        self.open.witnesses.follow(write);
        let Some(oid) = described else { return };
        let mut is_first = self.open.unwritten.contains(&oid);
        for changes in [&mut self.open, &mut self.copying] {
            changes.unwritten.retain(|other| *other != oid);
        }
        if self.writers(oid).is_none() && self.needs_writers(oid, known) {
            is_first = true;
            self.writers.push(PartitionWriters::new(oid, write));
            self.open.left.extend(known.link(oid).is_none().then_some(oid));
        }
        // The writer counts as the partition's creator unless an older transaction attached the
        // partition. The ids need not be equal, because a savepoint has a later id than its
        // transaction.
        let is_creator = is_first && known.link(oid).is_none_or(|link| !precedes(link, write.xid));
        if is_creator || self.truncated_by == Some(write.xid) {
            self.open.witnesses.set_if_absent(oid, write);
        }
    }

    /// Records that transaction `xid` has changed the table.
    pub(super) fn commit(&mut self, xid: u32) {
        let share = TABLE_WRITERS_MAX / self.writers.len().max(1);
        for writers in &mut self.writers {
            writers.commit(xid, share.clamp(1, PARTITION_WRITERS_MAX));
        }
    }

    /// Records that transaction `xid` has emptied the whole table. The reading that shows the new
    /// files may come before or after this call.
    pub(super) fn truncate(&mut self, xid: u32) {
        self.truncated_by = Some(xid);
        self.open
            .rewritten
            .iter_mut()
            .for_each(|rewrite| rewrite.is_published |= rewrite.xid == xid);
        self.open.witnesses = SentinelRows::default();
        for oid in self.writers.drain(..).map(|writers| writers.partition()) {
            for changes in [&mut self.open, &mut self.copying] {
                changes.unwritten.extend(changes.joined.contains(&oid).then_some(oid));
            }
        }
    }

    /// Whether the whole table was truncated after the state `old`.
    pub(super) fn was_truncated_since(&self, old: &Self) -> bool {
        self.truncated_by != old.truncated_by
    }

    /// Drops the unverified changes that were `examined`.
    pub(super) fn mark_verified(&mut self, examined: &PartitionChanges, known: &PartitionTree) {
        self.open.joined.retain(|oid| !examined.joined.contains(oid));
        self.open.returned.retain(|detachment| !examined.returned.contains(detachment));
        self.open.left.retain(|oid| !examined.left.contains(oid));
        self.open.rewritten.retain(|rewrite| !examined.rewritten.contains(rewrite));
        self.open.witnesses.remove_examined(&examined.witnesses);
        self.drop_unneeded_writers(known);
    }

    /// Records that the user has made the sinks equal to the table. They may then hold rows that
    /// were never published, so no partition counts as unwritten any more.
    pub(super) fn accept_differences(&mut self) {
        self.open.unwritten.clear();
    }

    /// Records a change of the columns, which rewrites all partitions or none.
    pub(super) fn note_column_change(&mut self, now: &PartitionTree) {
        let open = &mut self.open;
        let is_rewritten =
            |oid| open.rewritten.iter().any(|rewrite| rewrite.oid == oid && !rewrite.is_plain);
        open.is_table_rewritten =
            now.leaves().all(|oid| open.was_attached(oid) || is_rewritten(oid));
    }

    /// Records the start of a copy, which will resolve all open changes. The copy has no rows of
    /// the `empty` partitions.
    pub(super) fn begin_copy(&mut self, empty: Vec<u32>) {
        let open = std::mem::replace(
            &mut self.open,
            PartitionChanges { unwritten: empty, ..PartitionChanges::default() },
        );
        self.is_second_copy = self.copying.is_open();
        self.copying.joined.extend(open.joined);
        self.copying.returned.extend(open.returned);
        self.copying.rewritten.extend(open.rewritten);
        self.copying.is_table_rewritten |= open.is_table_rewritten;
        self.copying.unwritten.retain(|oid| !open.unwritten.contains(oid));
        self.copying.unwritten.extend(open.unwritten);
    }

    /// Records the end of the copy, which resolves the changes in `copying`.
    pub(super) fn end_copy(&mut self, known: &PartitionTree) {
        (self.copying, self.is_second_copy) = (PartitionChanges::default(), false);
        self.drop_unneeded_writers(known);
    }
}

/// Whether `oid` is neither a partition in the reading `known` nor a remembered former one.
fn is_unknown_partition(oid: u32, known: &PartitionTree, detached: &[Detachment]) -> bool {
    known.link(oid).is_none() && detached.iter().all(|detachment| detachment.oid != oid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn tree(files: &[(u32, u32, u32)]) -> PartitionTree {
        serde_json::from_value(json!({"links": [[1, 7], [2, 7]], "files": files})).expect("valid")
    }

    #[test]
    fn only_a_truncation_of_the_whole_table_explains_a_new_file() {
        // Transaction 20 truncates the whole table, and then an older or a newer one partition 2
        // alone.
        for (xid, is_stream_first) in [(19, false), (19, true), (21, false), (21, true)] {
            let old = tree(&[]);
            let now = tree(&[(1, 11, 20), (2, 13, xid)]);
            let mut unverified = UnverifiedPartitions::default();
            if is_stream_first {
                unverified.truncate(20);
            }
            unverified.note(&old, &now, Some(9));
            if !is_stream_first {
                unverified.truncate(20);
            }
            let single =
                Rewrite { oid: 2, xid, horizon: Some(9), is_published: false, is_plain: false };
            let whole = Rewrite { oid: 1, xid: 20, is_published: true, ..single };
            assert_eq!(unverified.open.rewritten, [whole, single]);

            // A later change is examined anew.
            let examined = unverified.open.clone();
            unverified.note(&now, &tree(&[(1, 11, 20), (2, 14, 30)]), Some(22));
            unverified.mark_verified(&examined, &now);
            assert_eq!(unverified.open.rewritten, [Rewrite { xid: 30, ..single }]);
        }
    }
}
