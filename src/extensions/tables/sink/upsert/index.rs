//! An in-memory index from the hash of each key to its rows in an Iceberg table's files. Upserts
//! use it to find the rows that they replace.
//!
//! The index follows the table's list of files, whichever writer has changed that list. An entry is
//! *dead* if its row is deleted or its file is gone. Lookups skip dead entries, and `follow`
//! removes them once there is more than one for every eight live rows.

use crate::files::{Key, NameMapping};
use crate::iceberg::{LiveFile, Table};
use crate::sink::inventory::{FileInventory, InventoryEntry};
use crate::sink::stored_file::{StoredFile, deleted_rows, unreadable};
use crate::store::Store;
use crate::types::Transform;
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_pipelines::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The estimated memory for each row: an entry of 24 bytes in a tree whose nodes are two thirds
/// full, with its share of dead entries.
const ROW_BYTES: u64 = 48;

/// A row, by its file's number in the index and its position in that file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowId {
    pub(super) file: u32,
    pub(super) position: u32,
}

pub(super) struct IndexedFile {
    pub(super) file: Arc<LiveFile>,
    /// The positions of the deleted rows, in ascending order.
    pub(super) deleted: Vec<u64>,
    /// The URLs of the delete files that `deleted` was read from.
    delete_files: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Index {
    /// The two halves of a key's hash, and a row. Unlike a hash map, a sorted set grows without a
    /// spike in memory, and can hold the repeated keys that another writer may leave.
    entries: BTreeSet<(u64, u64, RowId)>,
    /// The table's data files, by the number that the index has given them.
    files: BTreeMap<u32, IndexedFile>,
    /// The number of each file in `files`, by its URL.
    numbers: BTreeMap<String, u32>,
    /// The highest file number given out so far.
    last_number: u32,
    bytes_max: u64,
    /// Iceberg's mapping from column names to field ids, with which the entries were read.
    mapping: NameMapping,
}

/// Builds an entry. The hash is split, because two halves need less padding than a `u128`.
fn entry(hash: u128, file: u32, position: u32) -> (u64, u64, RowId) {
    ((hash >> 64) as u64, hash as u64, RowId { file, position })
}

fn is_live(files: &BTreeMap<u32, IndexedFile>, row: RowId) -> bool {
    files
        .get(&row.file)
        .is_some_and(|indexed| indexed.deleted.binary_search(&row.position.into()).is_err())
}

impl Index {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.bytes_max);
    }

    /// The key's rows, oldest first.
    pub(super) fn find(&self, hash: u128) -> impl Iterator<Item = RowId> {
        let entries = self.entries.range(entry(hash, 0, 0)..=entry(hash, u32::MAX, u32::MAX));
        entries.map(|(_, _, row)| *row).filter(|row| is_live(&self.files, *row))
    }

    pub(super) fn file(&self, number: u32) -> &IndexedFile {
        &self.files[&number]
    }

    pub(super) fn files(&self) -> impl Iterator<Item = (u32, &IndexedFile)> {
        self.files.iter().map(|(number, file)| (*number, file))
    }

    pub(super) fn mapping(&self) -> &NameMapping {
        &self.mapping
    }

    pub(super) fn deleted_rows(&self, path: &str) -> u64 {
        self.numbers.get(path).map_or(0, |number| self.files[number].deleted.len() as u64)
    }

    pub(super) fn rows(&self) -> u64 {
        self.files.values().map(|indexed| indexed.file.rows - indexed.deleted.len() as u64).sum()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.rows() * ROW_BYTES
    }

    /// Fails if a table of so many rows cannot be indexed.
    pub(super) fn check_size(&self, rows: u64) -> Result<(), Error> {
        let bytes = rows.saturating_mul(ROW_BYTES);
        if bytes <= self.bytes_max {
            return Ok(());
        }
        Err(Error::Fatal(format!(
            "the index of {rows} keys needs {bytes} bytes of memory, and max_index_bytes is {}; \
             raise that in [sink], to {ROW_BYTES} bytes for each row that the table will have",
            self.bytes_max
        )))
    }

    /// Records a delete file that this sink has committed for the file `number`, so that `follow`
    /// need not read it back.
    pub(super) fn set_deleted(&mut self, number: u32, delete_file: String, deleted: Vec<u64>) {
        let file = self.files.get_mut(&number).expect("invariant: deletes are for indexed files");
        (file.deleted, file.delete_files) = (deleted, BTreeSet::of([delete_file]));
    }

    /// Reads the files and deletes that are new, and forgets those that are gone.
    pub(super) async fn follow(&mut self, table: &Table, key: &Key) -> Result<(), Error> {
        let store = table.store();
        let inventory = FileInventory::of(table);
        let mapping = table.name_mapping()?;
        if mapping != self.mapping {
            *self = Self { mapping, ..Self::new(self.bytes_max) };
        }
        let mut known = std::mem::take(&mut self.files);
        let mut new = Vec::new();
        for item in &inventory.data {
            let old =
                self.numbers.get(&item.file.path).and_then(|number| known.remove_entry(number));
            let (number, file) = with_deletes(store, item, old).await?;
            let number = number.unwrap_or_else(|| {
                self.last_number += 1;
                self.numbers.insert(item.file.path.clone(), self.last_number);
                new.push(self.last_number);
                self.last_number
            });
            self.files.insert(number, file);
        }
        self.numbers.retain(|_, number| self.files.contains_key(number));
        let rows = self.rows();
        self.check_size(rows)?;
        let new_rows: u64 = new.iter().map(|number| self.files[number].file.rows).sum();
        if self.entries.len() as u64 + new_rows > rows + rows / 8 {
            self.entries.retain(|(_, _, row)| is_live(&self.files, *row));
        }
        for number in new {
            self.scan(table, number, key).await?;
        }
        Ok(())
    }

    /// Reads the keys of the file `number`, and adds an entry for each row that is not deleted.
    async fn scan(&mut self, table: &Table, number: u32, key: &Key) -> Result<(), Error> {
        let IndexedFile { file, deleted, .. } = &self.files[&number];
        let stored = StoredFile::open(table.store(), file).await?.mapped(&self.mapping);
        // Files that were imported from Hive lack the columns by which they are partitioned, so
        // those values are taken from the file's partition.
        let spec = table.spec_of(file).unwrap_or_default();
        let constants: Vec<_> = (spec.fields.iter().zip(&file.partition))
            .filter(|(field, _)| field.transform == Transform::Identity)
            .filter_map(|(field, value)| Some((field.source_id, value.as_ref()?)))
            .collect();
        let mut positions = 0..u32::MAX;
        for group in 0..stored.footer.row_groups() {
            let chunks = stored.read_all(stored.footer.key_ranges(group, key)).await?;
            let hashes = stored.footer.key_hashes(group, key, &chunks, &constants);
            let hashes = hashes.map_err(|cause| unreadable(file, &cause))?;
            for (hash, position) in hashes.into_iter().zip(&mut positions) {
                if deleted.binary_search(&position.into()).is_err() {
                    self.entries.insert(entry(hash, number, position));
                }
            }
        }
        if u64::from(positions.start) != file.rows {
            return Err(unreadable(file, &"it has another number of rows than its manifest says"));
        }
        Ok(())
    }
}

/// Returns the file with its present deletes. It also returns the file's number from `old` if the
/// index still has an entry for each of its live rows. Otherwise the file must be scanned.
async fn with_deletes(
    store: &Store,
    item: &InventoryEntry,
    old: Option<(u32, IndexedFile)>,
) -> Result<(Option<u32>, IndexedFile), Error> {
    let delete_files = item.position_deletes.iter().map(|file| file.path.clone()).collect_tree();
    let file = item.file.clone();
    match old {
        Some((number, old)) if old.delete_files == delete_files => {
            Ok((Some(number), IndexedFile { file, ..old }))
        }
        old => {
            let deleted = deleted_rows(store, item).await?;
            // A rollback of the table can bring deleted rows back, and the index may have no
            // entries for them. The old number is then dropped, so that the file is scanned again.
            let old = old.filter(|(_, old)| {
                old.deleted.iter().all(|position| deleted.binary_search(position).is_ok())
            });
            Ok((old.map(|(number, _)| number), IndexedFile { file, deleted, delete_files }))
        }
    }
}
