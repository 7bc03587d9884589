//! The changes to a table's partitions that the WAL omits. Pure.
//!
//! The server publishes neither the `TRUNCATE` of a partition, nor the rows that a table had before it
//! became one. The catalog shows both only as [`Doubts`], because `VACUUM FULL` also replaces a file, and
//! most new partitions are empty. The stream and the rows themselves settle them.

use super::tree::Tree;
use super::writers::{Write, Writers, precedes};
use crate::limits::postgres::{
    DETACHED_PARTITIONS_MAX, PARTITION_WRITERS_MAX, WATCHED_PARTITIONS_MAX,
};
use serde::{Deserialize, Serialize};

/// A partition that has a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rewrite {
    pub(super) oid: u32,
    xid: u32,
    /// All older transactions had ended while it had its old file. A row of theirs proves that the new
    /// file is a copy.
    pub(super) horizon: Option<u32>,
}

/// A partition that has left the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Absence {
    pub(super) oid: u32,
    /// The rows of all older transactions were published.
    pub(super) horizon: Option<u32>,
}

/// What has happened to the partitions since the topic was known to have their rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Changes {
    /// New partitions, which may have rows from before.
    pub(super) joined: Vec<u32>,
    /// Former partitions that were attached again.
    pub(super) returned: Vec<Absence>,
    pub(super) rewritten: Vec<Rewrite>,
    /// Those written by the transaction that made their file. It can truncate them without a new one.
    pub(super) filled: Vec<u32>,
    /// Those of which no row was ever published.
    pub(super) unwritten: Vec<u32>,
}

impl Changes {
    pub(super) fn is_open(&self) -> bool {
        !(self.joined.is_empty()
            && self.returned.is_empty()
            && self.rewritten.is_empty()
            && self.filled.is_empty())
    }
}

/// The partitions of one table whose published rows may be wrong.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Doubts {
    open: Changes,
    /// Those that the copy in progress settles.
    copying: Changes,
    /// Whether an abandoned copy may have sent some of their rows.
    is_second_copy: bool,
    /// For the joined and filled partitions, and those that the stream has named before the catalog did.
    writers: Vec<Writers>,
    /// The latest partitions that have left the table.
    detached: Vec<Absence>,
    /// The last transaction that truncated the whole table, which is published.
    truncated_by: Option<u32>,
}

impl Doubts {
    pub(super) fn is_blank(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn open(&self) -> &Changes {
        &self.open
    }

    pub(super) fn copying(&self) -> &Changes {
        &self.copying
    }

    pub(super) fn is_second_copy(&self) -> bool {
        self.is_second_copy
    }

    pub(super) fn writers(&self, oid: u32) -> Option<&Writers> {
        self.writers.iter().find(|writers| writers.partition() == oid)
    }

    /// Whether each change and commit has to be recorded.
    pub(super) fn has_writers(&self) -> bool {
        !self.writers.is_empty()
    }

    /// Adds what has changed between two readings. All transactions before `horizon` had ended at the first.
    pub(super) fn note(&mut self, old: &Tree, now: &Tree, horizon: Option<u32>) {
        self.open.returned.extend(now.relinked(old).map(|oid| Absence { oid, horizon }));
        for oid in now.without(old) {
            self.note_arrival(oid, now);
        }
        for oid in old.without(now) {
            let is_unexamined = self.open.joined.contains(&oid);
            self.detached.push(Absence { oid, horizon: horizon.filter(|_| !is_unexamined) });
        }
        // These came and went between the readings.
        for oid in self.writers.iter().map(Writers::partition) {
            if is_unknown(oid, now, &self.detached) {
                self.detached.push(Absence { oid, horizon: None });
            }
        }
        self.detached.drain(..self.detached.len().saturating_sub(DETACHED_PARTITIONS_MAX));
        for (oid, xid) in now.rewritten(old) {
            match self.open.rewritten.iter_mut().find(|rewrite| rewrite.oid == oid) {
                Some(rewrite) => rewrite.xid = xid,
                None => self.open.rewritten.push(Rewrite { oid, xid, horizon }),
            }
        }
        let Changes { joined, rewritten, unwritten, .. } = &mut self.open;
        rewritten.retain(|it| now.link(it.oid).is_some() && Some(it.xid) != self.truncated_by);
        joined.retain(|oid| now.link(*oid).is_some());
        unwritten.retain(|oid| !is_unknown(*oid, now, &self.detached));
        self.forget_writers(now);
    }

    fn note_arrival(&mut self, oid: u32, now: &Tree) {
        if let Some(place) = self.detached.iter().position(|absence| absence.oid == oid) {
            return self.open.returned.push(self.detached.remove(place));
        }
        self.open.joined.push(oid);
        match self.writers(oid) {
            Some(writers) => self.note_first_write(oid, writers.first(), now),
            None => self.open.unwritten.push(oid),
        }
    }

    /// The file may be the writer's own if the partition is no older, since a savepoint has a later id.
    fn note_first_write(&mut self, oid: u32, xid: u32, known: &Tree) {
        let is_own = self.truncated_by == Some(xid)
            || known.link(oid).is_some_and(|link| !precedes(link, xid));
        if is_own && !self.open.filled.contains(&oid) {
            self.open.filled.push(oid);
        }
    }

    fn needs_writers(&self, oid: u32, known: &Tree) -> bool {
        [&self.open.joined, &self.open.filled, &self.copying.joined]
            .iter()
            .any(|partitions| partitions.contains(&oid))
            || is_unknown(oid, known, &self.detached)
    }

    fn forget_writers(&mut self, known: &Tree) {
        let mut writers = std::mem::take(&mut self.writers);
        writers.retain(|it| self.needs_writers(it.partition(), known));
        self.writers = writers;
    }

    /// Records a change, before which the server may have `described` its partition. `known` is the last
    /// reading of the catalog.
    pub(super) fn write(&mut self, write: Write, described: Option<u32>, known: &Tree) {
        for writers in &mut self.writers {
            writers.write(write, described == Some(writers.partition()));
        }
        let Some(oid) = described else { return };
        for changes in [&mut self.open, &mut self.copying] {
            changes.unwritten.retain(|other| *other != oid);
        }
        if self.writers(oid).is_none()
            && (self.truncated_by == Some(write.xid) || self.needs_writers(oid, known))
        {
            self.writers.push(Writers::new(oid, write));
            self.note_first_write(oid, write.xid, known);
        }
    }

    /// Records that transaction `xid` has changed the table.
    pub(super) fn commit(&mut self, xid: u32) {
        for (place, writers) in self.writers.iter_mut().enumerate() {
            let is_watched = place < WATCHED_PARTITIONS_MAX;
            writers.commit(xid, if is_watched { PARTITION_WRITERS_MAX } else { 1 });
        }
    }

    /// Records that transaction `xid` has emptied the whole table. The catalog may be read before or after.
    pub(super) fn truncate(&mut self, xid: u32) {
        self.truncated_by = Some(xid);
        self.open.rewritten.retain(|rewrite| rewrite.xid != xid);
        self.open.filled.clear();
        for oid in self.writers.drain(..).map(|writers| writers.partition()) {
            for changes in [&mut self.open, &mut self.copying] {
                changes.unwritten.extend(changes.joined.contains(&oid).then_some(oid));
            }
        }
    }

    pub(super) fn was_truncated_since(&self, old: &Self) -> bool {
        self.truncated_by != old.truncated_by
    }

    /// Drops the doubts that were `examined`.
    pub(super) fn settle(&mut self, examined: &Changes, known: &Tree) {
        self.open.joined.retain(|oid| !examined.joined.contains(oid));
        self.open.returned.retain(|absence| !examined.returned.contains(absence));
        self.open.rewritten.retain(|rewrite| !examined.rewritten.contains(rewrite));
        self.open.filled.retain(|oid| !examined.filled.contains(oid));
        self.forget_writers(known);
    }

    /// A copy of the table settles all of them. It has no rows of the `empty` partitions.
    pub(super) fn begin_copy(&mut self, empty: Vec<u32>) {
        let open =
            std::mem::replace(&mut self.open, Changes { unwritten: empty, ..Changes::default() });
        self.is_second_copy = self.copying.is_open();
        self.copying.joined.extend(open.joined);
        self.copying.returned.extend(open.returned);
        self.copying.rewritten.extend(open.rewritten);
        self.copying.unwritten.retain(|oid| !open.unwritten.contains(oid));
        self.copying.unwritten.extend(open.unwritten);
    }

    pub(super) fn end_copy(&mut self, known: &Tree) {
        (self.copying, self.is_second_copy) = (Changes::default(), false);
        self.forget_writers(known);
    }
}

fn is_unknown(oid: u32, known: &Tree, detached: &[Absence]) -> bool {
    known.link(oid).is_none() && detached.iter().all(|absence| absence.oid != oid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn tree(files: &[(u32, u32, u32)]) -> Tree {
        serde_json::from_value(json!({"links": [[1, 7], [2, 7]], "files": files})).expect("valid")
    }

    #[test]
    fn only_a_truncation_of_the_whole_table_explains_a_new_file() {
        // Transaction 20 truncates the whole table, and then an older or a newer one partition 2 alone.
        for (xid, is_stream_first) in [(19, false), (19, true), (21, false), (21, true)] {
            let (old, now) = (tree(&[]), tree(&[(1, 11, 20), (2, 13, xid)]));
            let mut doubts = Doubts::default();
            if is_stream_first {
                doubts.truncate(20);
            }
            doubts.note(&old, &now, Some(9));
            if !is_stream_first {
                doubts.truncate(20);
            }
            assert_eq!(doubts.open.rewritten, [Rewrite { oid: 2, xid, horizon: Some(9) }]);

            // A later change is examined anew.
            let examined = doubts.open.clone();
            doubts.note(&now, &tree(&[(1, 11, 20), (2, 14, 30)]), Some(22));
            doubts.settle(&examined, &now);
            assert_eq!(doubts.open.rewritten, [Rewrite { oid: 2, xid: 30, horizon: Some(9) }]);
        }
    }
}
