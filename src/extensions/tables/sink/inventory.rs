//! An Iceberg table's data files, each with the delete files that may apply to it.
//!
//! A *position delete* names rows by file and position, and an *equality delete* by column values.
//! A `LiveFile` is a file that belongs to the table's current state.

use crate::files::Content;
use crate::iceberg::{LiveFile, Table};
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) struct FileInventory {
    /// The data files, oldest first.
    pub(super) data: Vec<InventoryEntry>,
    /// All of the table's delete files.
    deletes: Vec<Arc<LiveFile>>,
}

/// A data file, with the delete files that may apply to it.
pub(super) struct InventoryEntry {
    pub(super) file: Arc<LiveFile>,
    pub(super) position_deletes: Vec<Arc<LiveFile>>,
    has_equality_deletes: bool,
}

impl InventoryEntry {
    /// Whether the sink can tell exactly which of the file's rows are not deleted. That requires
    /// Parquet files and no equality deletes.
    pub(super) fn is_readable(&self) -> bool {
        self.file.is_parquet
            && !self.has_equality_deletes
            && self.position_deletes.iter().all(|file| file.is_parquet)
    }
}

impl FileInventory {
    pub(super) fn of(table: &Table) -> Self {
        Self::new(table.files().cloned().collect())
    }

    fn new(files: Vec<Arc<LiveFile>>) -> Self {
        let (mut data, deletes): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|file| file.content == Content::Data);
        data.sort_dyn_by_key(|file| file.sequence);
        // Delete files are indexed by the single data file that they name, as most do. Only the
        // rest, under `None`, must be compared with every data file.
        let mut by_target: BTreeMap<Option<&[u8]>, Vec<Arc<LiveFile>>> = BTreeMap::new();
        for delete in &deletes {
            let single = delete.targets.as_ref().filter(|(lower, upper)| {
                lower == upper && delete.content == Content::PositionDeletes
            });
            by_target.entry(single.map(|(path, _)| &path[..])).or_default().push(delete.clone());
        }
        let item = |file: Arc<LiveFile>| {
            let candidates = [by_target.get(&None), by_target.get(&Some(file.path.as_bytes()))];
            let applying = candidates
                .into_iter()
                .flatten()
                .flatten()
                .filter(|delete| delete.may_apply_to(&file))
                .cloned();
            let (position_deletes, others): (Vec<_>, Vec<_>) =
                applying.partition(|delete| delete.content == Content::PositionDeletes);
            InventoryEntry { file, position_deletes, has_equality_deletes: !others.is_empty() }
        };
        Self { data: data.into_iter().map(item).collect(), deletes }
    }

    /// The position delete files that apply to no data file but those in `replaced_paths`.
    pub(super) fn unneeded_delete_files(&self, replaced_paths: &BTreeSet<&str>) -> Vec<String> {
        let others =
            self.data.iter().filter(|item| !replaced_paths.contains(item.file.path.as_str()));
        let needed: BTreeSet<&str> = others
            .flat_map(|item| &item.position_deletes)
            .map(|file| file.path.as_str())
            .collect_tree();
        let deletes = self.deletes.iter().filter(|file| file.content == Content::PositionDeletes);
        deletes
            .filter(|file| !needed.contains(file.path.as_str()))
            .map(|file| file.path.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(
        path: &str,
        content: Content,
        sequence: i64,
        targets: Option<(&str, &str)>,
    ) -> Arc<LiveFile> {
        Arc::new(LiveFile {
            path: path.to_owned(),
            content,
            is_parquet: true,
            spec_id: 0,
            partition: Vec::new(),
            rows: 1,
            bytes: 1,
            sequence,
            targets: targets.map(|(lower, upper)| (lower.into(), upper.into())),
        })
    }

    #[test]
    fn deletes_stay_while_a_file_needs_them() {
        let inventory = FileInventory::new(vec![
            file("a", Content::Data, 1, None),
            file("b", Content::Data, 2, None),
            file("equal", Content::EqualityDeletes, 2, None),
            file("only a", Content::PositionDeletes, 3, Some(("a", "a"))),
            file("both", Content::PositionDeletes, 3, Some(("a", "b"))),
            file("any", Content::PositionDeletes, 3, None),
        ]);
        assert_eq!(
            Vec::from_iter(inventory.data.iter().map(InventoryEntry::is_readable)),
            [false, true]
        );
        assert!(inventory.unneeded_delete_files(&["b"].into()).is_empty());
        assert_eq!(inventory.unneeded_delete_files(&["a"].into()), ["only a"]);
        assert_eq!(inventory.unneeded_delete_files(&["a", "b"].into()), ["only a", "both", "any"]);
    }
}
