//! The summary of an Iceberg snapshot. Engines use its totals to plan queries, and its `operation`
//! to read changes incrementally. This module does no I/O.

use super::LiveFile;
use crate::files::Content;
use serde_json::{Value, json};
use std::sync::Arc;

/// The name of each metric in a summary, and the prefix of the key that reports its decrease.
const SUMMARY_METRICS: [(&str, &str); 6] = [
    ("data-files", "deleted"),
    ("records", "deleted"),
    ("delete-files", "removed"),
    ("position-deletes", "removed"),
    ("equality-deletes", "removed"),
    ("files-size", "removed"),
];

/// The metrics of a set of files, in the order of `SUMMARY_METRICS`.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct FileTotals([u64; 6]);

impl FileTotals {
    pub(super) fn of(files: &mut dyn Iterator<Item = &Arc<LiveFile>>) -> Self {
        let each = files.map(|file| match file.content {
            Content::Data => Self([1, file.rows, 0, 0, 0, file.bytes]),
            Content::PositionDeletes => Self([0, 0, 1, file.rows, 0, file.bytes]),
            Content::EqualityDeletes => Self([0, 0, 1, 0, file.rows, file.bytes]),
        });
        each.fold(Self::default(), Self::plus)
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].saturating_add(other.0[at])))
    }
}

/// Builds the summary of a snapshot. `is_rewrite` says that the snapshot only reorganises files,
/// and leaves the table's rows the same. `total` covers all files of the snapshot.
pub(super) fn summary(
    is_rewrite: bool,
    added: FileTotals,
    removed: FileTotals,
    total: FileTotals,
) -> Value {
    let FileTotals([data_files, _, delete_files, ..]) = added;
    let operation = if is_rewrite {
        "replace"
    } else if delete_files == 0 && removed == FileTotals::default() {
        "append"
    } else if data_files == 0 {
        "delete"
    } else {
        "overwrite"
    };
    let mut summary = json!({ "operation": operation });
    for (at, (name, decrease)) in SUMMARY_METRICS.into_iter().enumerate() {
        for (word, FileTotals(figures)) in [("added", added), (decrease, removed), ("total", total)]
        {
            if figures[at] > 0 || word == "total" {
                summary[format!("{word}-{name}")] = figures[at].to_string().into();
            }
        }
    }
    summary
}
