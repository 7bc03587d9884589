//! Describes a change of an Iceberg table's files, and decides whether the change is still valid
//! after another writer's commit. This module does no I/O.

use super::contents::SnapshotContents;
use crate::commit::Bug;
use crate::files::{Content, DataFile};
use crate::types::Schema;
use purlin_base::ordered::CollectTree as _;
use purlin_pipelines::Advance;
use serde_json::Value;
use std::collections::BTreeSet;

/// What one commit does. The default adds an empty snapshot.
#[derive(Default)]
pub(crate) struct Change {
    /// The data files and position delete files that the commit adds.
    pub(crate) added: Vec<DataFile>,
    /// The URLs of the live data and delete files that the commit removes.
    pub(crate) removed: Vec<String>,
    /// The new schema, if the change evolves the table's. The commit chooses its id.
    pub(crate) schema: Option<Schema>,
    /// The updates of the pipeline's read offsets, which the commit stores together with the files.
    pub(crate) advances: Vec<Advance>,
    /// The sink's new state, which is stored with the offsets. `None` keeps the old state.
    pub(crate) state: Option<Value>,
    /// Whether the change only reorganises files, so that the table's rows stay the same. A rewrite
    /// that removes no file merges manifests.
    pub(crate) is_rewrite: bool,
    /// Whether this change conflicts with every change of the files by another writer. A change
    /// that adds delete files is always treated so.
    pub(crate) exclusive: bool,
}

impl Change {
    pub(super) fn removed(&self) -> BTreeSet<&str> {
        self.removed.iter().map(String::as_str).collect_tree()
    }

    /// The added delete files, and the output of a rewrite. Both are derived from the table's files
    /// as they were when the change was planned, and are valid only together with those files.
    pub(super) fn derived(&self) -> impl Iterator<Item = &DataFile> {
        self.added.iter().filter(|file| self.is_rewrite || file.content != Content::Data)
    }

    /// Whether the change can still be committed. `planned` has the table's files when the change
    /// was planned, and `now` has its current files.
    pub(super) fn applies(&self, planned: &SnapshotContents, now: &SnapshotContents) -> bool {
        let is_exclusive =
            self.exclusive || self.added.iter().any(|file| file.content != Content::Data);
        let changed = if planned.list == now.list { Vec::new() } else { planned.difference(now) };
        if is_exclusive && !changed.is_empty() {
            return false;
        }
        let mut paths = self.removed();
        if paths.is_empty() {
            return true;
        }
        let removed: Vec<_> = now.files().filter(|file| paths.remove(&*file.path)).collect();
        // A removed file is affected if another writer has added or removed deletes for it. The
        // test also runs in the other direction, for a delete file that this change removes. A
        // rollback may have brought back a data file that still needs that delete file.
        let is_affected = removed.iter().any(|file| {
            changed.iter().any(|other| other.may_apply_to(file) || file.may_apply_to(other))
        });
        // `Bug` names deliberate bugs, which only tests can enable ("plant").
        paths.is_empty() && (!is_affected || Bug::RewriteDespiteDeletes.is_planted())
    }
}
