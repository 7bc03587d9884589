//! The summary of a snapshot. Engines plan by its totals, and follow changes by its operation. Pure.

use super::LiveFile;
use crate::files::Content;
use serde_json::{Value, json};
use std::sync::Arc;

/// The name of each figure, and the word for a decrease of it.
const FIGURES: [(&str, &str); 6] = [
    ("data-files", "deleted"),
    ("records", "deleted"),
    ("delete-files", "removed"),
    ("position-deletes", "removed"),
    ("equality-deletes", "removed"),
    ("files-size", "removed"),
];

/// The figures of some files, in the order of `FIGURES`.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Totals([u64; 6]);

impl Totals {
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

pub(super) fn summary(is_rewrite: bool, added: Totals, removed: Totals, total: Totals) -> Value {
    let Totals([data_files, _, delete_files, ..]) = added;
    let operation = if is_rewrite {
        "replace"
    } else if delete_files == 0 && removed == Totals::default() {
        "append"
    } else if data_files == 0 {
        "delete"
    } else {
        "overwrite"
    };
    let mut summary = json!({ "operation": operation });
    for (at, (name, decrease)) in FIGURES.into_iter().enumerate() {
        for (word, Totals(figures)) in [("added", added), (decrease, removed), ("total", total)] {
            if figures[at] > 0 || word == "total" {
                summary[format!("{word}-{name}")] = figures[at].to_string().into();
            }
        }
    }
    summary
}
