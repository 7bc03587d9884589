//! The `iceberg` sink's mode `upsert`, which keeps one row for each key. It removes old rows with
//! position delete files, and finds them through an in-memory index from keys to rows.
//!
//! Changes are merged by key in memory. A commit adds the new rows, and deletes the rows that the
//! index has for their keys. It succeeds only if no other writer has changed the table's files
//! meanwhile; otherwise the index catches up, and the deletes are written again.
//!
//! A new delete file has all deleted positions of one data file, and replaces the earlier ones.
//!
//! A *truncation* is a record which says that a source table was emptied.

mod changes;
mod index;
mod message;
mod shared_table;
mod unchanged;

pub(super) use message::{join, members_of};

use super::fatal;
use super::inventory::FileInventory;
use super::mapper::Mapper;
use super::open_files::{Destination as _, OpenFiles};
use crate::files::{Content, DataFile, write_position_deletes};
use crate::iceberg::{Change, Outcome, Table};
use changes::{Body, Changes, State};
use index::Index;
use message::Message;
use purlin_pipelines::events::{DELETED, Dialect, Object};
use purlin_pipelines::{Error, Record, WriteError};
use shared_table::SharedTable;
use std::collections::{BTreeMap, BTreeSet};
use unchanged::Lookup;

/// Changes of this size force a commit.
const PENDING_BYTES_MAX: usize = 64 << 20;
/// How often one commit is attempted while other writers keep changing the table.
const COMMIT_ATTEMPTS_MAX: usize = 10;

/// The JSON members of the row that a record writes or deletes.
pub(super) fn row_of(record: &Record, dialect: Dialect) -> Option<Object<'_>> {
    let Message { mut row, is_flattened, .. } = Message::parse(record, dialect).ok()?;
    row.0.retain(|(name, _)| !is_flattened || name != DELETED);
    Some(row)
}

/// Checks the records without writing them. It finds only the errors that do not depend on the
/// table's rows. `Mapper::prepare` must have been called for the records.
pub(super) fn dry_run(mapper: &mut Mapper, records: &[Record]) -> Result<(), WriteError> {
    Changes::default().add(mapper, records, &|_| true)
}

/// The state of a sink in this mode.
pub(super) struct Upserts {
    /// Finds the table's existing rows by the hash of their key.
    index: Index,
    /// The field ids of the key columns with which the index was built.
    key_ids: Vec<i32>,
    /// The changes that are not committed yet, merged by key.
    pending: Changes,
}

/// A new delete file. It is stored at `url`, and deletes the rows at `positions` in the data file
/// that has the number `file` in the index.
struct Deletes {
    file: u32,
    url: String,
    positions: Vec<u64>,
}

impl Upserts {
    pub(super) fn new(table: &Table, index_bytes_max: u64) -> Result<Self, Error> {
        let state: Option<State> = serde_json::from_value(table.position().state().clone())
            .map_err(|error| {
                fatal(format!("the pipeline's property in the table is corrupt: {error}"))
            })?;
        let pending = Changes::new(state.unwrap_or_default());
        Ok(Self { index: Index::new(index_bytes_max), key_ids: Vec::new(), pending })
    }

    pub(super) fn index_bytes(&self) -> u64 {
        self.index.bytes()
    }

    /// The number of deleted rows in the data file at `path`.
    pub(super) fn deleted_rows(&self, path: &str) -> u64 {
        self.index.deleted_rows(path)
    }

    /// Brings the index up to date. It must be called whenever the table's files may have changed.
    pub(super) async fn follow(&mut self, table: &Table, mapper: &Mapper) -> Result<(), Error> {
        let format = mapper.format().expect("invariant: a table has a format");
        let key_ids: Vec<i32> = format.key_columns().iter().map(|field| field.id).collect();
        if key_ids != self.key_ids {
            self.key_ids = key_ids;
            self.index.clear();
        }
        let key = format.key.as_ref().expect("invariant: upserts have a key");
        self.index.follow(table, key).await
    }

    pub(super) fn write(
        &mut self,
        mapper: &mut Mapper,
        records: &[Record],
    ) -> Result<(), WriteError> {
        self.pending.add(mapper, records, &|hash| self.index.find(hash).next().is_some())
    }

    /// Whether the record is obsolete. That is so if the sink has already written a truncation that
    /// came after this record in the source.
    pub(super) fn is_obsolete(&self, record: &Record) -> bool {
        Message::parse(record, Dialect::default())
            .is_ok_and(|message| self.pending.state.covers(&message))
    }

    pub(super) fn wants_commit(&self) -> bool {
        self.pending.bytes() >= PENDING_BYTES_MAX
    }

    /// Commits the pending changes together with `change`.
    pub(super) async fn commit(
        &mut self,
        table: &mut Table,
        mapper: &mut Mapper,
        mut change: Change,
    ) -> Result<Outcome, Error> {
        self.check_size()?;
        change.added = self.write_rows(table, mapper).await?;
        change.state = Some(serde_json::to_value(&self.pending.state).map_err(fatal)?);
        change.exclusive = true;
        let data_files = change.added.len();
        for _ in 0..COMMIT_ATTEMPTS_MAX {
            change.added.truncate(data_files);
            let deletes = self.delete_old_rows(table, &mut change).await?;
            if matches!(table.commit(&change).await?, Outcome::Done) {
                for Deletes { file, url, positions } in deletes {
                    self.index.set_deleted(file, url, positions);
                }
                self.pending = Changes::new(std::mem::take(&mut self.pending.state));
                return Ok(Outcome::Done);
            }
            self.follow(table, mapper).await?;
        }
        Ok(Outcome::Conflict)
    }

    /// Fails if the index would exceed its memory limit once the pending changes are committed.
    fn check_size(&self) -> Result<(), Error> {
        let added = self.pending.rows.values().flatten().count() as u64;
        let kept = if self.pending.truncation.is_some() { 0 } else { self.index.rows() };
        self.index.check_size(kept + added).or_else(|_| {
            let replaced = self.pending.rows.keys().flat_map(|hash| self.index.find(*hash)).count();
            self.index.check_size(kept.saturating_sub(replaced as u64) + added)
        })
    }

    /// Writes the pending rows to new data files. A partial row is completed from the row that it
    /// replaces.
    async fn write_rows(&self, table: &Table, mapper: &mut Mapper) -> Result<Vec<DataFile>, Error> {
        let mut rows: Vec<_> = self.pending.rows.values().flatten().collect();
        // Rows are written in their order of arrival. That keeps the minimum and maximum of a
        // file's columns close, so that queries can skip the file. It also keeps the rows of one
        // format together, and each change of format closes the open files.
        rows.sort_unstable_by_key(|row| row.serial);
        let mut files = OpenFiles::default();
        let mut lookups = Vec::new();
        for row in rows {
            match &row.body {
                Body::Complete(format, row) => files.push(table, format, row.as_run()).await?,
                Body::PartialRow(partial) => {
                    let old = self.index.find(partial.base).last();
                    let old = old.expect("invariant: the index is as it was at the write");
                    lookups.push(Lookup { old, json: &row.json, partial });
                }
            }
        }
        unchanged::complete(lookups, &self.index, table, mapper, &mut files).await?;
        files.finish().await
    }

    /// Writes the delete files, and adds them to `change`, together with the files that it must
    /// remove.
    async fn delete_old_rows(
        &self,
        table: &Table,
        change: &mut Change,
    ) -> Result<Vec<Deletes>, Error> {
        let mut by_file: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
        if let Some(truncation) = &self.pending.truncation {
            let shared_table =
                SharedTable::of(table, &change.advances, &self.pending.state, truncation);
            let Some(shared_table) = shared_table else {
                change.removed = table.files().map(|file| file.path.clone()).collect();
                return Ok(Vec::new());
            };
            by_file = Box::pin(shared_table.rows_to_truncate(&self.index)).await?;
            if let Some(next) = &change.schema {
                shared_table.check_remaining_rows_fit(next, &self.index, &by_file)?;
            }
        }
        change.removed.clear();
        for row in self.pending.rows.keys().flat_map(|hash| self.index.find(*hash)) {
            by_file.entry(row.file).or_default().push(row.position.into());
        }
        let mut files = OpenFiles::default();
        let mut written = Vec::new();
        let mut replaced_paths = BTreeSet::new();
        for (file, mut positions) in by_file {
            let indexed = self.index.file(file);
            let data = &*indexed.file;
            replaced_paths.insert(data.path.as_str());
            positions.extend(&indexed.deleted);
            positions.sort_unstable();
            positions.dedup();
            if positions.len() as u64 == data.rows {
                change.removed.push(data.path.clone());
                continue;
            }
            let (bytes, metrics) =
                write_position_deletes(&[(&data.path, &positions)], table.codec())
                    .map_err(fatal)?;
            let url = table.new_url("deletes");
            let deletes = DataFile {
                content: Content::PositionDeletes,
                path: url.clone(),
                spec_id: data.spec_id,
                partition: data.partition.clone(),
                metrics,
            };
            files.add_encoded(deletes, table.store().upload(&url), bytes).await?;
            written.push(Deletes { file, url, positions });
        }
        change.removed.extend(FileInventory::of(table).unneeded_delete_files(&replaced_paths));
        change.added.extend(files.finish().await?);
        Ok(written)
    }
}
