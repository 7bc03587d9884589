//! The stored position of the PostgreSQL source, which first *copies* each table's existing rows,
//! and then streams its changes from a replication slot.
//!
//! Invariant: the topic holds exactly the rows that `copied` and `copying` name, as they were at
//! `lsn` and after the changes that `transaction` counts.
//!
//! A table is *captured* if the source publishes its rows to the topic. Its *label* is
//! `schema.table`. The *catalog* is PostgreSQL's system catalog.

use super::alterations::Alterations;
use super::key_cipher::KeyCipher;
use crate::error::Error;
use crate::positions::{PositionChanges, Positions};
use crate::postgres::catalog::Table;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The key under which the position is stored among the pipeline's entries.
const POSITION_KEY: &str = "replication";

/// A position in the WAL, stored in PostgreSQL's notation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Lsn(pub(super) u64);

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&pg_walstream::format_lsn(self.0))
    }
}

impl From<Lsn> for String {
    fn from(lsn: Lsn) -> Self {
        lsn.to_string()
    }
}

impl TryFrom<String> for Lsn {
    type Error = pg_walstream::ReplicationError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        pg_walstream::parse_lsn(&text).map(Self)
    }
}

/// How far the source has read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The replication slot's name. It is stored before the slot is created, so a slot that exists
    /// without a stored position belongs to someone else.
    pub(super) slot: String,
    /// A random name for this history of the source. It changes when the pipeline is deleted, or
    /// starts anew after losing its slot. LSNs compare only within one generation.
    pub(super) generation: String,
    /// Every transaction that committed before this LSN has been published in full. It is `None`
    /// until the slot has been created.
    pub(super) lsn: Option<Lsn>,
    /// If the transaction after `lsn` is published only in part, its last published change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) transaction: Option<Sequence>,
    /// The OIDs of the tables whose copy is complete.
    pub(super) copied: BTreeSet<u32>,
    /// The table whose copy is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) copying: Option<CopyProgress>,
    /// Every table whose rows were ever published to the topic, by label. A table stays here when
    /// it is no longer captured.
    #[serde(default)]
    pub(super) known: BTreeMap<String, PublishedTable>,
    /// A flag that only release 0.1.4 reads. It is still written, because after a downgrade that
    /// release would otherwise ignore `ALTER TABLE`.
    #[serde(default)]
    checks_columns: bool,
    /// The id of the oldest transaction that was running when the catalog was last read. It is set
    /// only if a table is partitioned. A row with an older transaction id existed before any change
    /// that the next reading finds. It shows, for example, that a partition with a new file was not
    /// truncated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) horizon: Option<u32>,
    /// The tables' definitions. They are stored under their own keys, which [`Self::changes`]
    /// leaves out.
    #[serde(skip)]
    pub(super) alterations: Alterations,
}

/// Identifies a table, and its place in the publication, as they were when its rows were published.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PublishedTable {
    /// The table's OID.
    pub(super) table: u32,
    /// The OID of the table's entry in the publication. A table that leaves the publication and
    /// joins it again gets a new entry.
    pub(super) membership: u32,
    /// The publication's other properties that affect the table. Releases before 0.2.0 did not
    /// store them.
    #[serde(default)]
    pub(super) terms: Option<PublicationTerms>,
}

/// What else decides whether a publication sends a table's changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PublicationTerms {
    /// The transaction that last wrote the publication's options or its owner.
    pub(super) options: u32,
    /// The OID of the publication's owner.
    pub(super) owner: u32,
    /// Set if the publication includes the table's whole schema. It hashes the schema's entry in
    /// the publication, and the transaction that put the table in the schema.
    pub(super) schema: Option<i32>,
}

impl PublishedTable {
    /// Why the publication may have omitted changes of the table since `earlier`.
    pub(super) fn gap_since(self, earlier: Self) -> Option<PublicationGap> {
        if self.membership != earlier.membership {
            return Some(PublicationGap::Absence);
        }
        let (now, before) = self.terms.zip(earlier.terms)?;
        if now.schema != before.schema {
            return Some(PublicationGap::Absence);
        }
        (now.options != before.options && now.owner == before.owner)
            .then_some(PublicationGap::Options)
    }
}

/// A reason to doubt that a publication has sent all changes of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PublicationGap {
    /// The table was out of the publication for a while.
    Absence,
    /// The publication's options were set. They may have excluded some kinds of change for a while,
    /// which the catalog does not show, because it has only their current values.
    Options,
}

/// A change's position in the stream. Its own LSN would not do: the rows of one `COPY` share
/// theirs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Sequence {
    /// The LSN of the transaction's commit. For a copied row, it is the LSN of the database
    /// snapshot that the row was read from.
    pub(super) commit: Lsn,
    /// The count of changes in the transaction, including this one; 0 for a copied row.
    pub(super) change: u64,
}

/// The progress of a table's copy, which reads the rows in key order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CopyProgress {
    /// The table's OID.
    pub(super) table: u32,
    /// The numbers of the key's columns. A table without a key has 0, and then the numbers of all
    /// published columns.
    pub(super) columns: Vec<i16>,
    /// The key of the last copied row, or, for a table without a key, how far the copy has come (a
    /// `CopyCursor`). The field is never written, because the key is stored encrypted. It is still
    /// read, because an earlier release (1691147) stored it in clear.
    #[serde(default, skip_serializing)]
    pub(super) key: Vec<String>,
    /// The encrypted form of `key`, which is what is stored.
    #[serde(default)]
    pub(super) sealed_key: Option<String>,
    /// Whether this copy repeats an earlier complete one. Changes are then published for all rows,
    /// and not only for those copied so far.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_repeat: bool,
    /// Whether the topic may have had some of the rows before this copy, and the source cannot tell
    /// which. The copied rows then get the header `Repetition::Doubtful`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_doubtful: bool,
}

impl CopyProgress {
    /// Returns the numbers of the key's columns. For a table without a key, it returns 0 followed
    /// by the numbers of all published columns.
    pub(super) fn columns_of(table: &Table) -> Vec<i16> {
        if table.key.is_empty() {
            let published = table.columns.iter().filter(|column| !column.is_generated);
            return [0].into_iter().chain(published.map(|column| column.number)).collect();
        }
        table.key_columns().map(|column| column.number).collect()
    }

    pub(super) fn is_keyless(&self) -> bool {
        self.columns.first() == Some(&0)
    }

    /// Decrypts the stored key. Returns false if there is no key to resume at.
    pub(super) fn restore_key(&mut self, cipher: &KeyCipher) -> bool {
        if let Some(sealed) = &self.sealed_key {
            self.key = cipher.decrypt(sealed).unwrap_or_default();
        }
        !self.key.is_empty()
    }
}

impl Position {
    /// The position before anything is created or read.
    pub(super) fn new(slot: String, generation: String) -> Self {
        Self {
            slot,
            generation,
            lsn: None,
            transaction: None,
            copied: BTreeSet::new(),
            copying: None,
            known: BTreeMap::new(),
            checks_columns: true,
            horizon: None,
            alterations: Alterations::default(),
        }
    }

    /// Reads the position from the pipeline's stored entries. Returns `None` if nothing is stored.
    pub(super) fn stored(positions: &Positions) -> Result<Option<Self>, Error> {
        let foreign = || {
            Error::Fatal(
                "the stored position is not one of a PostgreSQL source; give the pipeline another \
                 name, or delete it first"
                    .to_owned(),
            )
        };
        match positions.get(POSITION_KEY) {
            Some(value) => Ok(Some(Self {
                alterations: Alterations::stored(positions).map_err(|_| foreign())?,
                ..Self::deserialize(value).map_err(|_| foreign())?
            })),
            None if positions.is_empty() => Ok(None),
            None => Err(foreign()),
        }
    }

    /// The LSN in `positions`; 0 if there is none.
    pub(super) fn stored_lsn(positions: &Positions) -> Lsn {
        let lsn = positions.get(POSITION_KEY).and_then(|position| position.get("lsn"));
        lsn.and_then(|lsn| Lsn::deserialize(lsn).ok()).unwrap_or_default()
    }

    /// The updates to the pipeline's stored entries that save this position.
    pub(super) fn changes(&self) -> PositionChanges {
        let value = serde_json::to_value(self).expect("invariant: a position has only text keys");
        [(POSITION_KEY.to_owned(), Some(value))].into()
    }

    /// Records that every transaction that committed before `lsn` is complete.
    pub(super) fn advance(&mut self, lsn: Lsn) {
        self.lsn = self.lsn.max(Some(lsn));
        self.transaction.take_if(|transaction| transaction.commit < lsn);
    }

    /// Records a change as the last one published. Returns false if it was already published before
    /// a restart.
    pub(super) fn count(&mut self, change: Sequence) -> bool {
        let is_new = Some(change.commit) >= self.lsn && Some(change) > self.transaction;
        if is_new {
            self.transaction = Some(change);
        }
        is_new
    }

    /// The progress of this table's copy, if it is in progress.
    pub(super) fn copying(&self, table: u32) -> Option<&CopyProgress> {
        self.copying.as_ref().filter(|copying| copying.table == table)
    }

    /// Makes the table's copy start anew.
    pub(super) fn reset(&mut self, table: u32) {
        self.copied.remove(&table);
        self.copying.take_if(|copying| copying.table == table);
    }

    /// Drops the progress of the copy of the table `label`, which cannot resume.
    pub(super) fn abandon_copy(&mut self, label: &str) {
        if let Some(copying) = self.copying.take().filter(|copying| copying.is_repeat) {
            self.copied.insert(copying.table);
            self.alterations.make_stale(label);
        }
    }

    /// Forgets what the former slot has published, so that every table is copied again.
    pub(super) fn start_new_generation(&mut self, generation: String) {
        let former = std::mem::replace(self, Self::new(self.slot.clone(), generation));
        self.known = former.known;
        self.checks_columns = former.checks_columns;
        self.alterations = former.alterations;
        self.alterations.start_new_generation();
    }

    /// Whether the topic holds any rows of the table.
    pub(super) fn has_started(&self, table: u32) -> bool {
        self.copied.contains(&table) || self.copying(table).is_some()
    }
}

/// Returns the tables whose rows a source has published. It is `None` for another kind of source.
pub(crate) fn captured_tables(positions: &Positions) -> Option<Vec<String>> {
    let position = Position::stored(positions).ok()??;
    let is_captured = |(label, known): &(&String, &PublishedTable)| {
        position.has_started(known.table) || position.alterations.is_stale(label)
    };
    Some(position.known.iter().filter(is_captured).map(|(label, _)| label.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replayed_transaction_resumes_after_its_counted_changes() {
        let change = |commit, change| Sequence { commit: Lsn(commit), change };
        let mut position = Position::new("slot".to_owned(), "a".to_owned());
        position.advance(Lsn(100));
        assert!(position.count(change(100, 1)) && position.count(change(100, 2)));

        let stored = position.changes().into_iter().map(|(key, value)| (key, value.expect("set")));
        let mut position = Position::stored(&stored.collect()).expect("valid").expect("stored");
        // Keepalives while the server reads up to the transaction again.
        position.advance(Lsn(40));
        position.advance(Lsn(100));
        assert!(!position.count(change(90, 7)));
        assert!(!position.count(change(100, 1)) && !position.count(change(100, 2)));
        assert!(position.count(change(100, 3)));

        position.advance(Lsn(130));
        assert_eq!((position.lsn, position.transaction), (Some(Lsn(130)), None));
        assert!(position.count(change(130, 1)));
    }
}
