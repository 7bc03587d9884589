//! Tracks the table definitions under which the PostgreSQL source published rows to its topic, and
//! decides what an `ALTER TABLE` leads to. The module does no I/O.
//!
//! Invariant: unless a table is *stale*, its published rows are right under its stored definition.
//! A stale table's changes are still published, until a new copy replaces its rows.
//!
//! A *copy* is a snapshot of all rows of a table, sent to the topic. A `label` is a table's name as
//! `schema.table`. The WAL omits some changes to a table's partitions, such as attaching one, so
//! those are *unverified* until the source has queried the partitions' rows.

use super::definition::Definition;
use super::position::Lsn;
use super::sentinel::Write;
use super::unverified::{PartitionChanges, UnverifiedPartitions};
use crate::columns::{Alteration, Description};
use crate::error::Error;
use crate::positions::{PositionChanges, Positions};
use pg_walstream::ColumnInfo;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The source stores its progress as key-value pairs, its *positions*. This is the prefix of an
/// entry's key there, before `schema.table`. Each entry has its own key, so that it is written only
/// when it changes, which is seldom.
pub(crate) const DEFINITION_PREFIX: &str = "table:";

/// The setting `on_alter`: what to do when an alteration has made the published rows wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnAlter {
    /// Copy the table again.
    Copy,
    /// Stop the pipeline with an error.
    Stop,
    /// Log a warning and continue.
    Ignore,
}

/// The entry of each table, by `schema.table`. Clones are cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Alterations(Arc<BTreeMap<String, Arc<Entry>>>);

/// What is stored about one table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    /// The definition under which the table's rows were published.
    definition: Definition,
    /// All changes of the table's columns since its first copy.
    history: Alteration,
    /// Whether an alteration has ever made a new copy necessary.
    was_altered: bool,
    /// Whether the source has gone on without a new copy after an alteration, because `on_alter` is
    /// `ignore`, since the last copy began.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_ignored: bool,
    /// Whether the published rows may be wrong, so that the table needs a new copy.
    is_stale: bool,
    /// The changes to the table's partitions that are not verified yet. The field keeps this name
    /// because it is part of the stored JSON.
    #[serde(default, skip_serializing_if = "UnverifiedPartitions::is_blank")]
    doubts: UnverifiedPartitions,
    /// The LSN that identifies the copy in progress, if that replaces earlier rows. If the copy has
    /// to start over, it keeps this LSN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    copy: Option<Lsn>,
}

impl Alterations {
    /// Loads the entries from the source's stored positions.
    pub(super) fn stored(positions: &Positions) -> Result<Self, serde_json::Error> {
        let mut entries = BTreeMap::new();
        for (key, json) in positions {
            if let Some(label) = key.strip_prefix(DEFINITION_PREFIX) {
                entries.insert(label.to_owned(), Arc::new(Entry::deserialize(json)?));
            }
        }
        Ok(Self(Arc::new(entries)))
    }

    /// Returns the position changes that replace the `stored` entries with these.
    pub(super) fn changes_since(&self, stored: &Self) -> PositionChanges {
        let mut changes = PositionChanges::new();
        if self != stored {
            for label in self.0.keys().chain(stored.0.keys()) {
                if self.0.get(label) != stored.0.get(label) {
                    let json = self.0.get(label).and_then(|entry| serde_json::to_value(entry).ok());
                    changes.insert(format!("{DEFINITION_PREFIX}{label}"), json);
                }
            }
        }
        changes
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        Arc::make_mut(&mut self.0).retain(|label, _| is_kept(label));
    }

    pub(super) fn definition(&self, label: &str) -> Option<&Definition> {
        self.0.get(label).map(|entry| &entry.definition)
    }

    pub(super) fn is_stale(&self, label: &str) -> bool {
        self.0.get(label).is_some_and(|entry| entry.is_stale)
    }

    pub(super) fn make_stale(&mut self, label: &str) {
        if let Some(entry) = self.entry(label) {
            entry.is_stale = true;
        }
    }

    /// Returns the alterations that sinks must know of, or `None` if no alteration has ever caused
    /// a new copy.
    pub(super) fn history(&self, label: &str) -> Option<&Alteration> {
        self.0.get(label).filter(|entry| entry.was_altered).map(|entry| &entry.history)
    }

    /// Maps each former column name to its new name, or to `None` if the column was dropped. Names
    /// that are still in `columns` are left out. The map is empty if a new copy has already told
    /// the sinks about all alterations.
    pub(super) fn unreported_former_names(
        &self,
        label: &str,
        columns: &Description,
    ) -> BTreeMap<String, Option<String>> {
        let entry = self.0.get(label).filter(|entry| entry.has_ignored || !entry.was_altered);
        let mut gone = entry.map(|entry| entry.history.gone.clone()).unwrap_or_default();
        // The stream may still be at changes from before the alteration, whose `columns` have the
        // old names. Those names must not be reported as gone yet.
        gone.retain(|name, _| columns.column(name).is_none());
        gone
    }

    fn entry(&mut self, label: &str) -> Option<&mut Entry> {
        Arc::make_mut(&mut self.0).get_mut(label).map(Arc::make_mut)
    }

    /// Records that a copy of the table begins, or that its changes are published from now on.
    /// `now` is the table's current definition. The `empty` partitions have no rows now.
    pub(super) fn begin(&mut self, label: &str, now: &Definition, empty: Vec<u32>) {
        let is_altered =
            self.0.get(label).is_some_and(|entry| entry.why_rows_may_be_wrong(now).is_some());
        if let Some(entry) = self.entry(label) {
            entry.was_altered |= is_altered || entry.is_stale;
            entry.is_stale = false;
            entry.has_ignored = false;
            let has_new_columns = !now.has_columns_of(&entry.definition);
            entry.adopt(now, None);
            if has_new_columns {
                entry.doubts.note_column_change(&now.tree);
            }
            return entry.doubts.begin_copy(empty);
        }
        let mut entry = Entry {
            definition: now.clone(),
            history: Alteration::default(),
            was_altered: false,
            has_ignored: false,
            is_stale: false,
            doubts: UnverifiedPartitions::default(),
            copy: None,
        };
        entry.doubts.begin_copy(empty);
        Arc::make_mut(&mut self.0).insert(label.to_owned(), Arc::new(entry));
    }

    /// Records that the topic has all rows of the table.
    pub(super) fn end(&mut self, label: &str) {
        if let Some(entry) = self.entry(label) {
            entry.doubts.end_copy(&entry.definition.tree);
            entry.copy = None;
        }
    }

    /// Sets the LSN that identifies a copy which replaces the table's earlier rows. If an
    /// unfinished copy has already set an LSN, that one is kept.
    pub(super) fn set_copy_lsn(&mut self, label: &str, lsn: Lsn) {
        if let Some(entry) = self.entry(label) {
            entry.copy.get_or_insert(lsn);
        }
    }

    /// Returns the LSN that `set_copy_lsn` has set, while that copy is in progress.
    pub(super) fn copy(&self, label: &str) -> Option<Lsn> {
        self.0.get(label)?.copy
    }

    /// Prepares for a new replication slot. It marks every table as stale, and forgets the
    /// unverified partition changes, because their transaction ids may come from another server.
    pub(super) fn start_new_generation(&mut self) {
        for entry in Arc::make_mut(&mut self.0).values_mut().map(Arc::make_mut) {
            entry.is_stale = true;
            entry.doubts = UnverifiedPartitions::default();
        }
    }

    /// Returns the table's unverified partitions, or `None` for a stale table, whose new copy makes
    /// them irrelevant.
    pub(super) fn unverified(&self, label: &str) -> Option<&UnverifiedPartitions> {
        self.0.get(label).filter(|entry| !entry.is_stale).map(|entry| &entry.doubts)
    }

    /// Whether the table's row changes must be passed to `write`, to help verify its partitions.
    pub(super) fn is_watching(&self, label: &str) -> bool {
        self.0.get(label).is_some_and(|entry| entry.doubts.is_watching())
    }

    /// Records a change of a row, to help verify the table's partitions. `described` is the OID of
    /// the row's partition, if the server described that partition just before the change.
    pub(super) fn write(&mut self, label: &str, write: Write, described: Option<u32>) {
        if let Some(entry) = self.entry(label) {
            entry.doubts.write(write, described, &entry.definition.tree);
        }
    }

    /// Records that transaction `xid` has changed a partitioned table.
    pub(super) fn commit(&mut self, label: &str, xid: u32) {
        if let Some(entry) = self.entry(label) {
            entry.doubts.commit(xid);
        }
    }

    /// Records that transaction `xid` has emptied a partitioned table.
    pub(super) fn truncate(&mut self, label: &str, xid: u32) {
        if let Some(entry) = self.entry(label) {
            entry.doubts.truncate(xid);
        }
    }

    /// Marks the `examined` partition changes as verified. `fault` says why they have made the
    /// published rows wrong, if they have. Returns the cause if the table has become stale.
    pub(super) fn mark_verified(
        &mut self,
        label: &str,
        examined: &PartitionChanges,
        fault: Option<String>,
        policy: OnAlter,
    ) -> Result<Option<String>, Error> {
        let cause = fault
            .as_ref()
            .map(|fault| self.apply_policy(label, fault, policy))
            .transpose()?
            .flatten();
        if let Some(entry) = self.entry(label).filter(|entry| !entry.is_stale) {
            if fault.is_some() {
                entry.doubts.accept_differences();
            }
            entry.doubts.mark_verified(examined, &entry.definition.tree);
        }
        Ok(cause)
    }

    /// Compares a table's stored definition with `now`, its definition in PostgreSQL's catalog.
    /// Returns the cause if it has become stale. `horizon` is a transaction id: all transactions
    /// below it had ended at the last comparison.
    pub(super) fn compare_with_catalog(
        &mut self,
        label: &str,
        now: &Definition,
        horizon: Option<u32>,
        policy: OnAlter,
    ) -> Result<Option<String>, Error> {
        let known = self.0.get(label).filter(|entry| !entry.is_stale && entry.definition != *now);
        let Some(cause) = known.map(|entry| entry.why_rows_may_be_wrong(now)) else {
            return Ok(None);
        };
        let is_altered = cause.is_some();
        let cause =
            cause.map(|cause| self.apply_policy(label, &cause, policy)).transpose()?.flatten();
        if let Some(entry) = self.entry(label).filter(|entry| !entry.is_stale) {
            entry.has_ignored |= is_altered;
            entry.adopt(now, horizon);
        }
        Ok(cause)
    }

    /// Compares a table with the columns that the replication stream has `sent` for it. Returns the
    /// cause if it has become stale.
    pub(super) fn compare_with_stream(
        &mut self,
        label: &str,
        sent: &[ColumnInfo],
        has_full_identity: bool,
        policy: OnAlter,
    ) -> Result<Option<String>, Error> {
        let known = self.0.get(label).filter(|entry| !entry.is_stale);
        match known.and_then(|entry| entry.definition.mismatch(sent, has_full_identity)) {
            Some(cause) => self.apply_policy(label, &cause, policy),
            None => Ok(None),
        }
    }

    /// Creates the entry of a table that was published by an older Purlin release that stored no
    /// definitions. `altered` is a column that may have changed since. Returns the cause if the
    /// table is stale.
    pub(super) fn adopt_without_definition(
        &mut self,
        label: &str,
        now: &Definition,
        altered: Option<&str>,
        policy: OnAlter,
    ) -> Result<Option<String>, Error> {
        self.begin(label, now, Vec::new());
        let Some(name) = altered else { return Ok(None) };
        let cause = self.apply_policy(label, &format!("column {name} was altered"), policy)?;
        if let Some(entry) = self.entry(label) {
            entry.history.incomplete = cause.is_some();
        }
        Ok(cause)
    }

    /// Stops, makes the table stale, or only warns, as `on_alter` says. Returns a message if the
    /// table has become stale.
    fn apply_policy(
        &mut self,
        label: &str,
        cause: &str,
        policy: OnAlter,
    ) -> Result<Option<String>, Error> {
        match (policy, self.entry(label)) {
            (OnAlter::Stop, _) => Err(Error::Fatal(format!(
                "table {label}: {cause}, so its copies would differ from it; set on_alter = \"copy\" \
                 to send all its rows again, or alter the copies in the same way and run once with \
                 on_alter = \"ignore\""
            ))),
            (OnAlter::Copy, Some(entry)) => {
                entry.is_stale = true;
                Ok(Some(format!("table {label}: {cause}, so it is copied again")))
            }
            _ => {
                purlin_base::warn!(
                    "table {label}: {cause}; its copies may differ from it unless you alter them in \
                     the same way, or on_alter is \"copy\""
                );
                Ok(None)
            }
        }
    }
}

impl Entry {
    /// Says why the published rows may be wrong under the definition `now`, if they may.
    fn why_rows_may_be_wrong(&self, now: &Definition) -> Option<String> {
        if now.table != self.definition.table {
            return Some("another table has taken its name".to_owned());
        }
        now.alteration_since(&self.definition, |name| self.history.gone.contains_key(name))
    }

    /// Makes `now` the stored definition, and records how its columns and partitions differ.
    fn adopt(&mut self, now: &Definition, horizon: Option<u32>) {
        // An ordinary table may be listed as its own only partition (`is_leaf`), depending on the
        // release and the publication. If the two definitions differ in that, their partitions
        // cannot be compared.
        if self.definition.is_leaf() == now.is_leaf() {
            self.doubts.note(&self.definition.tree, &now.tree, horizon);
        }
        let is_same_table = now.table == self.definition.table;
        self.history.extend(&self.definition.description(), &now.description(), is_same_table);
        self.definition.clone_from(now);
    }
}
