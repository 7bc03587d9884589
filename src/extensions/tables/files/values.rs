//! Reads values from a Parquet file as JSON, in a form that converts back to the same values. An
//! upsert that omits a column uses this to carry over the old row's value.
//!
//! A *leaf* is a primitive column, a *cell* is one value or null of a leaf, and a *run* is a
//! `LeafCells`: consecutive cells of one leaf.

use super::column::Cell;
use super::{Error, Footer, NameMapping, Storage};
use crate::types::{Field, Scalar, Type};
use bytes::Bytes;
use parquet::basic::Repetition;
use parquet::schema::types::Type as Node;

/// The cells that one value has in one leaf. `cells` is never empty.
#[derive(Clone, Copy)]
struct LeafCells<'a> {
    /// How the leaf's values are stored in the file.
    storage: Storage,
    cells: &'a [Cell<'a>],
}

impl Footer {
    /// A column's value in each of `rows`, which count from the start of the row group. `chunks`
    /// are the bytes of [`Self::column_ranges`].
    pub(crate) fn json_values(
        &self,
        group: usize,
        column: &Field,
        chunks: &[Bytes],
        rows: &[usize],
    ) -> Result<Vec<String>, Error> {
        let Some(first) = self.leaves_of(column).next() else {
            return Ok(vec!["null".to_owned(); rows.len()]);
        };
        let mut leaves = Vec::new();
        for (index, leaf) in self.leaves_of(column).enumerate() {
            leaves.push(self.column(group, leaf, chunks.get(index))?);
        }
        let cells: Vec<Vec<Cell<'_>>> = leaves.iter().map(|leaf| leaf.cells().collect()).collect();
        let runs = leaves
            .iter()
            .zip(&cells)
            .map(|(leaf, cells)| LeafCells { storage: leaf.storage(), cells });
        let all = split(&runs.collect::<Vec<_>>(), 0);
        let node = self.descriptor().get_column_root(first);
        let values = rows
            .iter()
            .map(|row| json_of(self.mapping(), node, &column.kind, all.get(*row)?, 0, 0));
        values.collect::<Option<_>>().ok_or_else(|| {
            Error(format!("column {:?} is not stored as a {}", column.name, column.kind))
        })
    }
}

/// Splits the cells into the items of a list at `depth`, or into rows if `depth` is 0.
fn split<'a>(runs: &[LeafCells<'a>], depth: i16) -> Vec<Vec<LeafCells<'a>>> {
    let mut items: Vec<Vec<LeafCells<'a>>> = Vec::new();
    for run in runs {
        for (index, cells) in run.cells.chunk_by(|_, next| next.repetition > depth).enumerate() {
            items.resize_with(items.len().max(index + 1), Vec::new);
            items[index].push(LeafCells { cells, ..*run });
        }
    }
    items
}

/// Renders one value as JSON. `runs` has one item for each leaf of `node`, and `definition_level`
/// and `depth` are Parquet's definition and repetition levels of the node's parent.
fn json_of(
    mapping: &NameMapping,
    node: &Node,
    kind: &Type,
    runs: &[LeafCells<'_>],
    definition_level: i16,
    depth: i16,
) -> Option<String> {
    let definition_level = definition_level + i16::from(node.is_optional());
    let first = runs.first()?.cells.first()?;
    if first.definition < definition_level {
        return Some("null".to_owned());
    }
    if kind.is_primitive() {
        let value = runs[0].storage.scalar(kind, first.value?)?;
        let text = value.text(kind);
        let is_bare = matches!(value, Scalar::Boolean(_) | Scalar::Int(_) | Scalar::Long(_))
            && (*kind == Type::Boolean || text.parse::<i64>().is_ok());
        return Some(match kind {
            _ if !is_bare => string(&text),
            // A date or time prints as a bare number if its year is outside 1 to 9999. The number
            // gets its unit, days or microseconds, so that it is read back correctly.
            Type::Date => format!("\"{text} d\""),
            Type::Time | Type::Timestamp | Type::Timestamptz => format!("\"{text} us\""),
            _ => text,
        });
    }
    let mut parts = Vec::new();
    if let Type::Struct(fields) = kind {
        for (child, runs) in children(node, runs)? {
            if let Some(field) = fields.iter().find(|field| mapping.stores(child, field)) {
                let value = json_of(mapping, child, &field.kind, runs, definition_level, depth)?;
                parts.push(format!("{}:{value}", string(&field.name)));
            }
        }
    } else if first.definition > definition_level {
        let (entry, _) = children(node, runs)?.pop()?;
        if entry.get_basic_info().repetition() != Repetition::REPEATED {
            return None;
        }
        for item in split(runs, depth + 1) {
            let mut texts = Vec::new();
            for ((child, runs), field) in children(entry, &item)?.into_iter().zip(kind.children()) {
                let text =
                    json_of(mapping, child, &field.kind, runs, definition_level + 1, depth + 1)?;
                texts.push(if field.name == "key" && !text.starts_with('"') {
                    string(&text)
                } else {
                    text
                });
            }
            parts.push(texts.join(":"));
        }
    }
    let parts = parts.join(",");
    Some(if matches!(kind, Type::List(_)) { format!("[{parts}]") } else { format!("{{{parts}}}") })
}

/// The fields of a group, each with the runs of its own leaves.
fn children<'a>(
    node: &'a Node,
    mut runs: &'a [LeafCells<'a>],
) -> Option<Vec<(&'a Node, &'a [LeafCells<'a>])>> {
    fn leaves(node: &Node) -> usize {
        if node.is_group() { node.get_fields().iter().map(|child| leaves(child)).sum() } else { 1 }
    }
    let fields = node.is_group().then(|| node.get_fields())?;
    fields.iter().map(|child| Some((&**child, runs.split_off(..leaves(child))?))).collect()
}

fn string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
