//! Turns records into rows. A row is complete before any file sees it, so a value that does not fit
//! makes one bad record and leaves nothing behind.
//!
//! A *layout* is a table's schema as Parquet stores it, and its *leaves* are the primitive columns.
//! A *plan* matches the members of a record's JSON value with the columns.

mod batch;
mod plan;
mod primitive;
mod proposal;
mod shredder;
mod string_profile;
#[cfg(test)]
pub(crate) mod tests;
mod tokens;

pub(crate) use batch::{Batch, Run};
pub(crate) use proposal::propose_columns;

use crate::files::{Cells, Key, KeyHasher, Layout};
use crate::types::{
    IncompatibleSchema, Partition, PartitionField, PartitionSpec, Transform, WantedColumns,
};
use plan::Plan;
use purlin_base::protocol::records::Header;
use shredder::{Scratch, Shredder};
use std::sync::Arc;
use tokens::{Kind, Tokens};

/// The parts of a record other than its value.
#[derive(Clone, Copy, Default)]
pub(crate) struct Envelope<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) headers: &'a [Header],
}

/// A row that fits its layout.
#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    /// The row's encoded values.
    cells: Cells,
    /// The row's partition in the Iceberg table.
    partition: Partition,
    key_hash: u128,
}

impl Row {
    /// Views the row as a run (consecutive rows of one table partition) of length 1.
    pub(crate) fn as_run(&self) -> Run<'_> {
        Run { partition: &self.partition, cells: self.cells.bytes(), rows: 1 }
    }

    /// The memory that the row takes in an open file.
    pub(crate) fn bytes(&self) -> usize {
        self.cells.bytes().len()
    }

    pub(crate) fn partition(&self) -> &Partition {
        &self.partition
    }

    /// The hash of the row's key, or 0 if the converter has no key.
    pub(crate) fn key_hash(&self) -> u128 {
        self.key_hash
    }
}

/// Converts the records of one schema for one layout.
pub(crate) struct Converter {
    layout: Arc<Layout>,
    plan: Arc<Plan>,
    /// Each partition field with the leaf of its source column. A `void` transform needs no leaf.
    partition: Vec<(PartitionField, Option<usize>)>,
    /// The positions of the key columns in the plan's members.
    key: Vec<usize>,
    /// The parsed JSON of the current record.
    tokens: Tokens,
    /// The working state of `Shredder`, which splits a value into leaves. It also holds the
    /// warnings.
    scratch: Scratch,
    hasher: KeyHasher,
    /// The latest row. Its buffers are reused for the next one.
    row: Row,
}

impl Converter {
    /// Creates a converter. `wanted` has the columns that the records' schema needs. The layout's
    /// schema must already have those, and the columns of `key`.
    pub(crate) fn new(
        layout: &Arc<Layout>,
        wanted: &WantedColumns,
        spec: &PartitionSpec,
        key: Option<&Key>,
    ) -> Result<Self, IncompatibleSchema> {
        let schema = layout.schema().with_dropped_limited_to(wanted);
        let plan = Plan::new(&schema, wanted.shape())?;
        let mut partition = Vec::new();
        for field in &spec.fields {
            partition.push((field.clone(), source_leaf_of(field, layout)?));
        }
        let mut positions = Vec::new();
        for column in key.map_or(&[][..], Key::columns) {
            let position = plan
                .members
                .position(&column.name, 0)
                .filter(|_| column.names().any(|name| wanted.may_fill(name)));
            positions.push(position.ok_or_else(|| {
                IncompatibleSchema(format!(
                    "the record's schema lacks the key column {:?}",
                    column.name
                ))
            })?);
        }
        Ok(Self {
            layout: Arc::clone(layout),
            plan: Arc::new(plan),
            partition,
            key: positions,
            tokens: Tokens::default(),
            scratch: Scratch::with_dropped_warning(&schema.dropped_paths()),
            hasher: KeyHasher::default(),
            row: Row::default(),
        })
    }

    /// Creates a copy of this converter for another thread.
    pub(crate) fn fork(&self) -> Self {
        Self {
            layout: Arc::clone(&self.layout),
            plan: Arc::clone(&self.plan),
            partition: self.partition.clone(),
            key: self.key.clone(),
            tokens: Tokens::default(),
            scratch: Scratch::default(),
            hasher: KeyHasher::default(),
            row: Row::default(),
        }
    }

    /// Takes over the warnings of a converter that `fork` has created.
    pub(crate) fn join(&mut self, fork: Self) {
        self.scratch.add_warnings(fork.scratch);
    }

    /// Converts one record. An error says why the record is bad.
    pub(crate) fn row(&mut self, json: &[u8], envelope: &Envelope<'_>) -> Result<&Row, String> {
        let value = self.tokens.parse(json)?;
        let leaves = self.layout.leaves();
        Shredder::new(&self.plan, leaves, &mut self.row.cells, &mut self.scratch)
            .row(value, envelope)?;
        self.row.partition.clear();
        for (field, leaf) in &self.partition {
            let source = leaf.and_then(|index| {
                let stored = &self.row.cells.bytes()[self.scratch.byte_range(index)?];
                leaves[index].storage.scalar(&leaves[index].kind, stored)
            });
            let out_of_range =
                || format!("the value for the partition {:?} is out of range", field.name);
            let result =
                source.map(|source| field.transform.apply(source).ok_or_else(out_of_range));
            self.row.partition.push(result.transpose()?);
        }
        if !self.key.is_empty() {
            self.row.key_hash = self.hash_converted_key()?;
        }
        Ok(&self.row)
    }

    /// Hashes a key. `json` is an object with the key's columns, or the bare value of a key that
    /// has one column.
    pub(crate) fn key_hash(&mut self, json: &[u8]) -> Result<u128, String> {
        let value = self.tokens.parse(json)?;
        let leaves = self.layout.leaves();
        let mut shredder =
            Shredder::new(&self.plan, leaves, &mut self.row.cells, &mut self.scratch);
        let members = &self.plan.members;
        for &position in &self.key {
            let part = match value.kind() {
                Kind::Object => value
                    .members()
                    .filter(|(key, _)| members.position(key.text(), position) == Some(position))
                    .last()
                    .map(|(_, part)| part),
                _ => (self.key.len() == 1).then_some(value),
            };
            shredder.column(&members.nodes[position], part)?;
        }
        self.hash_converted_key()
    }

    /// The warnings since the last call. A column has at most one.
    pub(crate) fn take_warnings(&mut self) -> Vec<String> {
        self.scratch.take_warnings()
    }

    /// Hashes the key columns that were last converted. Fails if one is null or missing.
    fn hash_converted_key(&mut self) -> Result<u128, String> {
        let mut missing = None;
        for node in self.key.iter().map(|position| &self.plan.members.nodes[*position]) {
            let leaf = &self.layout.leaves()[node.leaves.start];
            match self.scratch.byte_range(node.leaves.start) {
                Some(byte_range) => {
                    self.hasher.add(&leaf.kind, leaf.storage, &self.row.cells.bytes()[byte_range])
                }
                None => missing = missing.or(Some(&node.name)),
            }
        }
        let hash = self.hasher.finish();
        missing.map_or(Ok(hash), |name| Err(format!("the key column {name:?} is null or missing")))
    }
}

/// The index of the leaf that a partition field is computed from, or `None` for a `void` transform.
fn source_leaf_of(
    field: &PartitionField,
    layout: &Layout,
) -> Result<Option<usize>, IncompatibleSchema> {
    let PartitionField { name, transform, source_id, .. } = field;
    if *transform == Transform::Void {
        return Ok(None);
    }
    // Iceberg for Java cannot load a table in which a partition field has the name of a column
    // other than its source.
    if layout.schema().named(name).is_some_and(|column| column.id != *source_id) {
        return Err(IncompatibleSchema(format!(
            "column {name:?} has the name of a partition field; rename it with a transform"
        )));
    }
    let leaf = layout.leaves().iter().position(|leaf| {
        leaf.id == *source_id && !leaf.is_repeated && transform.result_type(&leaf.kind).is_some()
    });
    leaf.map(Some).ok_or_else(|| {
        IncompatibleSchema(format!(
            "the partition field {name:?} has no column that {transform} applies to"
        ))
    })
}
