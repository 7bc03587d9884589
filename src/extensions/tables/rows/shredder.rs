//! Splits a record into the *cells* of a table row, each with its Parquet definition and repetition
//! levels. A cell is one value or null of a *leaf*, which is a primitive column.
//!
//! The `Plan` maps JSON members to columns. An `Envelope` has the record's topic, partition,
//! offset, timestamp, key and headers.

use super::Envelope;
use super::plan::{Members, Node, NodeKind, Plan, Root};
use super::primitive::{ParseMode, convert, is_empty_cell, store_integer};
use super::tokens::{Kind, Value};
use crate::files::{Cells, Leaf, Levels};
use crate::types::{ReservedColumn, Type, VALUE_COLUMN, path_of};
use purlin_schema::shortened;
use std::collections::BTreeMap;
use std::ops::Range;

/// A row may take `ROW_BYTES_BASE + ROW_BYTES_PER_JSON_BYTE * JSON length` bytes. Without a limit,
/// a small record could exhaust memory: in a list such as `[{},{},{}]`, each empty object becomes
/// one null cell for every field of the item's type.
const ROW_BYTES_BASE: usize = 16 << 20;
const ROW_BYTES_PER_JSON_BYTE: usize = 8;

/// The longest column path that an error message shows.
const PATH_CHARS_MAX: usize = 200;

const NANOSECONDS_TRUNCATED: &str = "nanoseconds are cut, since a table stores microseconds; to keep \
                               them, declare a string in `columns`";

/// Memory that is reused from row to row.
#[derive(Default)]
pub(super) struct Scratch {
    /// Where each leaf's last value is in the row.
    byte_ranges: Vec<Option<Range<usize>>>,
    /// A stack of the token indexes of the JSON values that the enclosing objects have yet to
    /// write. The index 0 stands for a missing member.
    pending: Vec<usize>,
    /// The stored keys of one map, as ranges of `key_bytes`, with their indexes.
    keys: Vec<(Range<usize>, usize)>,
    key_bytes: Vec<u8>,
    /// The buffer in which one value is converted to its stored form.
    value: Vec<u8>,
    /// The JSON for the column `_rest`: an object with the members that have no column.
    rest: Vec<u8>,
    /// The warning of each leaf, or `None` once it has been reported.
    warnings: BTreeMap<usize, Option<String>>,
}

impl Scratch {
    /// Creates the buffers. If `dropped` names any columns, they start with a warning that the
    /// values for those columns are left out.
    pub(super) fn with_dropped_warning(dropped: &[String]) -> Self {
        let warning = format!(
            "the values of {dropped:?} are left out, because another engine has dropped those columns; \
             to keep them, add the columns again with that engine"
        );
        let mut scratch = Self::default();
        scratch.warnings.extend((!dropped.is_empty()).then_some((usize::MAX, Some(warning))));
        scratch
    }

    pub(super) fn byte_range(&self, leaf: usize) -> Option<Range<usize>> {
        self.byte_ranges[leaf].clone()
    }

    pub(super) fn take_warnings(&mut self) -> Vec<String> {
        self.warnings.values_mut().filter_map(Option::take).collect()
    }

    pub(super) fn add_warnings(&mut self, other: Self) {
        for (leaf, warning) in other.warnings {
            self.warnings.entry(leaf).or_insert(warning);
        }
    }
}

/// The path from the root of a JSON value to one of its parts, for error messages.
#[derive(Clone, Copy)]
enum Path<'a> {
    Root,
    Member(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl Path<'_> {
    fn text(&self) -> String {
        match self {
            Self::Root => String::new(),
            Self::Member(parent, name) => path_of(&parent.text(), name),
            Self::Item(parent, index) => format!("{}[{index}]", parent.text()),
        }
    }

    #[cold]
    fn error_message(&self, cause: &str) -> String {
        format!("column \"{}\": {cause}", shortened(&self.text(), PATH_CHARS_MAX))
    }

    #[cold]
    fn mismatch(&self, expected: &str, actual: Value<'_>) -> String {
        self.error_message(&format!("expected {expected}, found {}", actual.describe()))
    }
}

/// Writes the cells of one row. An error says why the record is bad.
pub(super) struct Shredder<'a> {
    plan: &'a Plan,
    leaves: &'a [Leaf],
    cells: &'a mut Cells,
    scratch: &'a mut Scratch,
    /// The number of lists and maps around the current value.
    depth: u8,
    /// The largest size that this row may have.
    bytes_max: usize,
}

impl<'a> Shredder<'a> {
    pub(super) fn new(
        plan: &'a Plan,
        leaves: &'a [Leaf],
        cells: &'a mut Cells,
        scratch: &'a mut Scratch,
    ) -> Self {
        cells.clear();
        scratch.byte_ranges.clear();
        scratch.byte_ranges.resize(leaves.len(), None);
        scratch.pending.clear();
        scratch.rest.clear();
        Self { plan, leaves, cells, scratch, depth: 0, bytes_max: ROW_BYTES_BASE }
    }

    /// Writes all cells of the record whose value is `value`.
    pub(super) fn row(&mut self, value: Value<'_>, envelope: &Envelope<'_>) -> Result<(), String> {
        let plan = self.plan;
        self.bytes_max += value.json().len() * ROW_BYTES_PER_JSON_BYTE;
        match (plan.root, value.kind()) {
            (Root::Object | Root::ValueOrObject, Kind::Object) => {
                let value =
                    plan.label.as_ref().map_or(value, |label| unwrap_union_label(value, label));
                self.write_object(&plan.members, value, Levels::default(), &Path::Root)?;
            }
            // The value must be an object. Null is allowed only if the plan has a label, which
            // means that the record's Avro type is a union with null.
            (Root::Object, kind) if kind != Kind::Null || plan.label.is_none() => {
                return Err(format!("expected an object, found {}", value.describe()));
            }
            _ => {
                let filled = plan.members.position(VALUE_COLUMN, 0);
                for (position, node) in plan.members.nodes.iter().enumerate() {
                    self.column(node, (Some(position) == filled).then_some(value))?;
                }
            }
        }
        for (column, node) in &plan.reserved {
            self.write_reserved(*column, node, envelope)?;
        }
        Ok(())
    }

    /// Writes the cells of one top-level column.
    pub(super) fn column(&mut self, node: &Node, value: Option<Value<'_>>) -> Result<(), String> {
        self.value(node, value, Levels::default(), &Path::Member(&Path::Root, &node.name))
    }

    /// Writes a field's value. `levels` are those that a null would get.
    #[inline(always)]
    fn value(
        &mut self,
        node: &Node,
        value: Option<Value<'_>>,
        levels: Levels,
        path: &Path<'_>,
    ) -> Result<(), String> {
        let value = match value {
            Some(value) if value.kind() != Kind::Null => {
                node.label.as_ref().map_or(value, |label| unwrap_union_label(value, label))
            }
            _ => return self.null(node, levels, path),
        };
        match node.node_kind {
            NodeKind::Primitive(_)
                if is_empty_cell(&self.leaves[node.leaves.start].kind, value) =>
            {
                self.null(node, levels, path)
            }
            NodeKind::Primitive(parse_mode) => {
                self.write_primitive(node.leaves.start, parse_mode, value, levels, path)
            }
            _ => self.write_nested(node, value, levels_inside(node, levels), path),
        }
    }

    /// Writes a struct, a list or a map.
    fn write_nested(
        &mut self,
        node: &Node,
        value: Value<'_>,
        levels: Levels,
        path: &Path<'_>,
    ) -> Result<(), String> {
        match (&node.node_kind, value.kind()) {
            (NodeKind::Struct(members), Kind::Object) => {
                self.write_object(members, value, levels, path)
            }
            (NodeKind::List(_), Kind::Array) | (NodeKind::Map(_), Kind::Object)
                if value.items().next().is_none() =>
            {
                self.cells.push_absent(node.leaves.clone(), levels);
                Ok(())
            }
            (NodeKind::List(element), Kind::Array) => self.list(element, value, levels, path),
            (NodeKind::Map(entry), Kind::Object) => self.map(entry, value, levels, path),
            (NodeKind::List(_), _) => Err(path.mismatch("an array", value)),
            _ => Err(path.mismatch("an object", value)),
        }
    }

    /// Writes a null to every leaf of the field. Fails if the field is required.
    fn null(&mut self, node: &Node, levels: Levels, path: &Path<'_>) -> Result<(), String> {
        if node.required {
            return Err(path.error_message("the table requires a value, but it is null or missing"));
        }
        self.cells.push_absent(node.leaves.clone(), levels);
        Ok(())
    }

    fn write_primitive(
        &mut self,
        index: usize,
        parse_mode: ParseMode,
        value: Value<'_>,
        levels: Levels,
        path: &Path<'_>,
    ) -> Result<(), String> {
        let leaf = &self.leaves[index];
        let scratch = &mut *self.scratch;
        let mut is_truncated = false;
        let stored = convert(leaf, parse_mode, value, &mut scratch.value, &mut is_truncated)
            .map_err(|expected| path.mismatch(&expected, value))?;
        scratch.byte_ranges[index] = Some(self.cells.push(index, leaf, levels.repetition, stored));
        if is_truncated {
            scratch
                .warnings
                .entry(index)
                .or_insert_with(|| Some(path.error_message(NANOSECONDS_TRUNCATED)));
        }
        Ok(())
    }

    /// Writes the members of an object. If a member is repeated, its last value wins. Among the
    /// names of a renamed column, a value wins over null, and then the current name does.
    fn write_object(
        &mut self,
        members: &Members,
        object: Value<'_>,
        levels: Levels,
        path: &Path<'_>,
    ) -> Result<(), String> {
        let base = self.scratch.pending.len();
        let mut expected_position = 0;
        self.scratch.pending.resize(base + members.nodes.len(), 0);
        for (key, value) in object.members() {
            match members.position(key.text(), expected_position) {
                Some(position) => {
                    let slot = &mut self.scratch.pending[base + position];
                    let takes_precedence = |other: Value<'_>| {
                        other.kind() == Kind::Null
                            || (value.kind() != Kind::Null
                                && members.nodes[position].name == key.text())
                    };
                    if *slot == 0
                        || !members.has_former_names()
                        || takes_precedence(object.at(*slot))
                    {
                        *slot = value.index();
                    }
                    expected_position = position + 1;
                }
                None if self.plan.drops_rest
                    || members.dropped.iter().any(|name| name == key.text()) => {}
                None => self.add_to_rest(key, value, path)?,
            }
        }
        for (position, node) in members.nodes.iter().enumerate() {
            let index = self.scratch.pending[base + position];
            let value = (index != 0).then_some(object.at(index));
            self.value(node, value, levels, &Path::Member(path, &node.name))?;
        }
        self.scratch.pending.truncate(base);
        Ok(())
    }

    /// Adds a member that has no column to `_rest`, or fails if the table has no such column.
    fn add_to_rest(
        &mut self,
        key: Value<'_>,
        value: Value<'_>,
        parent: &Path<'_>,
    ) -> Result<(), String> {
        let path = Path::Member(parent, key.text());
        if !self.plan.reserved.iter().any(|(column, _)| *column == ReservedColumn::Rest) {
            return Err(path.error_message("neither the schema nor the table has it"));
        }
        let rest = &mut self.scratch.rest;
        rest.push(if rest.is_empty() { b'{' } else { b',' });
        match parent {
            Path::Root => rest.extend_from_slice(key.json().as_bytes()),
            _ => _ = serde_json::to_writer(&mut *rest, &path.text()),
        }
        rest.push(b':');
        rest.extend_from_slice(value.json().as_bytes());
        self.check_size(&path)
    }

    /// Writes the items of a non-empty array.
    fn list(
        &mut self,
        element: &Node,
        array: Value<'_>,
        levels: Levels,
        path: &Path<'_>,
    ) -> Result<(), String> {
        self.depth += 1;
        for (index, item) in array.items().enumerate() {
            self.value(
                element,
                Some(item),
                item_levels(levels, index, self.depth),
                &Path::Item(path, index),
            )?;
            self.check_size(path)?;
        }
        self.depth -= 1;
        Ok(())
    }

    /// Writes the members of a non-empty object as the entries of a map.
    fn map(
        &mut self,
        [keys, values]: &[Node; 2],
        object: Value<'_>,
        levels: Levels,
        path: &Path<'_>,
    ) -> Result<(), String> {
        let entries = self.push_distinct_keys(keys, object, path)?;
        self.depth += 1;
        for (index, entry) in entries.clone().enumerate() {
            let key = object.at(self.scratch.pending[entry]);
            let levels = item_levels(levels, index, self.depth);
            let path = Path::Member(path, key.text());
            self.value(keys, Some(key), levels, &path)?;
            self.value(values, Some(object.at(key.index() + 1)), levels, &path)?;
            self.check_size(&path)?;
        }
        self.depth -= 1;
        self.scratch.pending.truncate(entries.start);
        Ok(())
    }

    /// Pushes the index of each key's last occurrence on `pending`. A repeated key would make
    /// DuckDB fail a whole scan.
    fn push_distinct_keys(
        &mut self,
        node: &Node,
        object: Value<'_>,
        path: &Path<'_>,
    ) -> Result<Range<usize>, String> {
        let Scratch { keys, key_bytes, value, pending, .. } = &mut *self.scratch;
        keys.clear();
        key_bytes.clear();
        for (key, _) in object.members() {
            let stored =
                convert(&self.leaves[node.leaves.start], ParseMode::Key, key, value, &mut false)
                    .map_err(|expected| path.mismatch(&format!("{expected} as a key"), key))?;
            keys.push((key_bytes.len()..key_bytes.len() + stored.len(), key.index()));
            key_bytes.extend_from_slice(stored);
        }
        keys.sort_unstable_by_key(|(range, index)| (&key_bytes[range.clone()], usize::MAX - index));
        keys.dedup_by_key(|(range, _)| &key_bytes[range.clone()]);
        let base = pending.len();
        pending.extend(keys.iter().map(|(_, index)| *index));
        pending[base..].sort_unstable();
        Ok(base..pending.len())
    }

    fn check_size(&self, path: &Path<'_>) -> Result<(), String> {
        if self.cells.bytes().len() + self.scratch.rest.len() > self.bytes_max {
            return Err(
                path.error_message(&format!("the row takes more than {} bytes", self.bytes_max))
            );
        }
        Ok(())
    }

    /// Writes a column that the sink fills itself, such as the record's topic, offset or key.
    fn write_reserved(
        &mut self,
        column: ReservedColumn,
        node: &Node,
        envelope: &Envelope<'_>,
    ) -> Result<(), String> {
        let levels = Levels::default();
        let path = &Path::Member(&Path::Root, &node.name);
        let number = match column {
            ReservedColumn::Topic => {
                return self.bytes(node, Some(envelope.topic.as_bytes()), levels, path);
            }
            ReservedColumn::Key => return self.bytes(node, envelope.key, levels, path),
            ReservedColumn::Headers => return self.headers(node, envelope, path),
            ReservedColumn::Rest if self.scratch.rest.is_empty() => None,
            ReservedColumn::Rest => {
                let index = node.leaves.start;
                let scratch = &mut *self.scratch;
                scratch.rest.push(b'}');
                scratch.byte_ranges[index] =
                    Some(self.cells.push(index, &self.leaves[index], 0, &scratch.rest));
                return Ok(());
            }
            ReservedColumn::Partition => Some(envelope.partition.into()),
            ReservedColumn::Offset => Some(envelope.offset.into()),
            // Kafka has -1 for a record without a timestamp.
            ReservedColumn::Timestamp => {
                envelope.timestamp_ms.filter(|ms| *ms != -1).map(|ms| i128::from(ms) * 1000)
            }
        };
        if number.is_none() {
            return self.null(node, levels, path);
        }
        let index = node.leaves.start;
        let scratch = &mut *self.scratch;
        scratch.value.clear();
        store_integer(number, self.leaves[index].storage, &mut scratch.value).ok_or_else(|| {
            path.error_message("the record's timestamp is too large to be milliseconds")
        })?;
        scratch.byte_ranges[index] =
            Some(self.cells.push(index, &self.leaves[index], 0, &scratch.value));
        Ok(())
    }

    /// Writes the record's headers as a list of structs with a key and a value.
    fn headers(
        &mut self,
        list: &Node,
        envelope: &Envelope<'_>,
        path: &Path<'_>,
    ) -> Result<(), String> {
        let NodeKind::List(element) = &list.node_kind else {
            unreachable!("the plan checks the type")
        };
        let NodeKind::Struct(parts) = &element.node_kind else {
            unreachable!("the plan checks the type")
        };
        let levels = levels_inside(list, Levels::default());
        if envelope.headers.is_empty() {
            self.cells.push_absent(list.leaves.clone(), levels);
        }
        for (index, header) in envelope.headers.iter().enumerate() {
            let levels = levels_inside(element, item_levels(levels, index, 1));
            // Invalid UTF-8 is replaced, as Java's consumer does.
            let key = String::from_utf8_lossy(&header.key);
            self.bytes(&parts.nodes[0], Some(key.as_bytes()), levels, path)?;
            self.bytes(&parts.nodes[1], header.value.as_deref(), levels, path)?;
        }
        Ok(())
    }

    /// Writes raw bytes, or a null, to a string or binary column.
    fn bytes(
        &mut self,
        node: &Node,
        bytes: Option<&[u8]>,
        levels: Levels,
        path: &Path<'_>,
    ) -> Result<(), String> {
        let Some(bytes) = bytes else { return self.null(node, levels, path) };
        let index = node.leaves.start;
        let leaf = &self.leaves[node.leaves.start];
        if matches!(leaf.kind, Type::String) && !bytes.is_ascii() && str::from_utf8(bytes).is_err()
        {
            return Err(path.error_message("expected a string, found bytes that are not UTF-8"));
        }
        self.scratch.byte_ranges[index] =
            Some(self.cells.push(index, leaf, levels.repetition, bytes));
        Ok(())
    }
}

/// The levels inside a field that is not null.
fn levels_inside(node: &Node, levels: Levels) -> Levels {
    Levels { definition: levels.definition + u8::from(!node.required), ..levels }
}

/// The levels of an item in a list or map at `depth`.
fn item_levels(levels: Levels, index: usize, depth: u8) -> Levels {
    let repetition = if index == 0 { levels.repetition } else { depth };
    Levels { definition: levels.definition + 1, repetition }
}

/// Unwraps an object that JSON has wrapped under `label`, the name of its branch in an Avro union.
/// Any other value is returned as it is.
fn unwrap_union_label<'a>(value: Value<'a>, label: &str) -> Value<'a> {
    if value.kind() != Kind::Object {
        return value;
    }
    let mut members = value.members();
    match (members.next(), members.next()) {
        (Some((key, inner)), None) if key.text() == label && inner.kind() == Kind::Object => inner,
        _ => value,
    }
}
