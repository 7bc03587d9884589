//! A table's data files, each with the delete files that may apply to it.

use crate::files::Content;
use crate::iceberg::{LiveFile, Table};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) struct Inventory {
    /// Oldest first.
    pub(super) data: Vec<Item>,
    deletes: Vec<Arc<LiveFile>>,
}

pub(super) struct Item {
    pub(super) file: Arc<LiveFile>,
    pub(super) position_deletes: Vec<Arc<LiveFile>>,
    has_equality_deletes: bool,
}

impl Item {
    /// Whether the sink can tell exactly which of its rows are left.
    pub(super) fn is_readable(&self) -> bool {
        self.file.is_parquet
            && !self.has_equality_deletes
            && self.position_deletes.iter().all(|it| it.is_parquet)
    }
}

impl Inventory {
    pub(super) fn of(table: &Table) -> Self {
        let (mut data, deletes): (Vec<_>, Vec<_>) =
            table.files().cloned().partition(|file| file.content == Content::Data);
        data.sort_by_key(|file| file.sequence);
        // Most delete files name one data file, and need no comparison with the others.
        let mut by_target: BTreeMap<Option<&[u8]>, Vec<Arc<LiveFile>>> = BTreeMap::new();
        for delete in &deletes {
            let single = delete.targets.as_ref().filter(|(lower, upper)| {
                lower == upper && delete.content == Content::PositionDeletes
            });
            by_target.entry(single.map(|(path, _)| &path[..])).or_default().push(delete.clone());
        }
        let item = |file: Arc<LiveFile>| {
            let near = [by_target.get(&None), by_target.get(&Some(file.path.as_bytes()))];
            let applying = near
                .into_iter()
                .flatten()
                .flatten()
                .filter(|delete| delete.may_apply_to(&file))
                .cloned();
            let (position_deletes, others): (Vec<_>, Vec<_>) =
                applying.partition(|delete| delete.content == Content::PositionDeletes);
            Item { file, position_deletes, has_equality_deletes: !others.is_empty() }
        };
        Self { data: data.into_iter().map(item).collect(), deletes }
    }

    /// The position delete files that apply to no data file but those in `settled`.
    pub(super) fn spent_deletes(&self, settled: &BTreeSet<&str>) -> Vec<String> {
        let others = self.data.iter().filter(|item| !settled.contains(item.file.path.as_str()));
        let needed: BTreeSet<&str> =
            others.flat_map(|item| &item.position_deletes).map(|it| it.path.as_str()).collect();
        let deletes = self.deletes.iter().filter(|it| it.content == Content::PositionDeletes);
        deletes.filter(|it| !needed.contains(it.path.as_str())).map(|it| it.path.clone()).collect()
    }
}
