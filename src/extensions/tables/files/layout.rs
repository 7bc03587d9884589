//! How a table's schema is stored in Parquet, as Iceberg's specification prescribes.

use super::{Codec, metrics};
use crate::types::{
    Field, IncompatibleSchema, ReservedColumn, Scalar, Schema, Type, decimal_bytes,
    decimal_from_bytes,
};
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::schema::types::{SchemaDescriptor, Type as Node, TypePtr};
use std::sync::Arc;

/// The most leaf (primitive) columns of a table. The limit exists because a cell, which is one
/// buffered value of a row, stores its column's index in two bytes.
const LEAVES_MAX: usize = u16::MAX as usize;

/// How many leaf columns get metrics (counts and bounds) in Iceberg's manifests. More would make
/// the manifests large. Iceberg's Java library has the same default.
const METRICS_LEAVES_MAX: usize = 100;

/// The largest dictionary of a column. A column with more distinct values relies on zstd, which is
/// faster than a large dictionary.
const DICTIONARY_BYTES_MAX: usize = 64 << 10;

/// A schema, with its primitive columns in depth-first order. All files that are written with the
/// schema share one layout.
#[derive(Debug)]
pub(crate) struct Layout {
    schema: Schema,
    leaves: Vec<Leaf>,
    /// The schema in Iceberg's JSON form.
    schema_json: String,
    /// The schema in Parquet's form.
    descriptor: SchemaDescriptor,
    /// The Parquet writer's settings, with the default codec.
    properties: Arc<WriterProperties>,
}

/// A primitive column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leaf {
    pub(crate) id: i32,
    pub(crate) kind: Type,
    /// The physical type in which Parquet stores the values.
    pub(crate) storage: Storage,
    /// Parquet's definition level for a value of this column that is not null.
    pub(super) max_definition: u8,
    /// Whether it is within a list or a map.
    pub(crate) is_repeated: bool,
    /// Whether manifests record the column's counts and bounds.
    pub(super) has_metrics: bool,
}

/// A physical type. Numbers are little-endian, except for decimals that are stored as bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    Boolean,
    Int32,
    Int64,
    Float,
    Double,
    Fixed(usize),
    /// A byte array of any length. In an in-memory buffer of values, four bytes with the length
    /// precede each one.
    Variable,
}

impl Layout {
    pub(crate) fn new(schema: &Schema) -> Result<Arc<Self>, IncompatibleSchema> {
        let mut leaves = Vec::new();
        let root = to_parquet_nodes(&schema.fields, 0, false, &mut leaves)
            .and_then(|fields| Node::group_type_builder("table").with_fields(fields).build())
            .map_err(|error| IncompatibleSchema(format!("the table cannot be written: {error}")))?;
        if leaves.len() > LEAVES_MAX {
            return Err(IncompatibleSchema(format!(
                "the table has more than {LEAVES_MAX} columns"
            )));
        }
        let reserved =
            schema.fields.iter().filter(|field| ReservedColumn::named(&field.name).is_some());
        let reserved: Vec<i32> = reserved.map(|field| field.id).collect();
        for (index, leaf) in leaves.iter_mut().filter(|leaf| !leaf.is_repeated).enumerate() {
            leaf.has_metrics = index < METRICS_LEAVES_MAX || reserved.contains(&leaf.id);
        }
        let descriptor = SchemaDescriptor::new(Arc::new(root));
        let schema_json = schema.to_json().to_string();
        let properties = properties(&leaves, &descriptor);
        Ok(Arc::new(Self { schema: schema.clone(), leaves, schema_json, descriptor, properties }))
    }

    pub(crate) fn schema(&self) -> &Schema {
        &self.schema
    }

    pub(crate) fn leaves(&self) -> &[Leaf] {
        &self.leaves
    }

    pub(super) fn schema_json(&self) -> &str {
        &self.schema_json
    }

    pub(super) fn descriptor(&self) -> &SchemaDescriptor {
        &self.descriptor
    }

    pub(super) fn properties(&self, codec: Codec) -> Arc<WriterProperties> {
        if codec == Codec::default() {
            return Arc::clone(&self.properties);
        }
        let builder = WriterProperties::clone(&self.properties).into_builder();
        Arc::new(builder.set_compression(codec.0).build())
    }
}

fn properties(leaves: &[Leaf], descriptor: &SchemaDescriptor) -> Arc<WriterProperties> {
    let mut builder = WriterProperties::builder()
        .set_compression(Codec::default().0)
        .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_offset_index_disabled(true);
    for (leaf, column) in leaves.iter().zip(descriptor.columns()) {
        if !metrics::has_safe_bounds(&leaf.kind) {
            builder = builder
                .set_column_statistics_enabled(column.path().clone(), EnabledStatistics::None);
        }
    }
    Arc::new(builder.build())
}

/// Converts `fields` to nodes of a Parquet schema, and appends their primitive columns to `leaves`.
/// `parent_level` is their parent's definition level, and `is_repeated` says whether they are
/// within a list or a map.
fn to_parquet_nodes(
    fields: &[Field],
    parent_level: u8,
    is_repeated: bool,
    leaves: &mut Vec<Leaf>,
) -> Result<Vec<TypePtr>, ParquetError> {
    let mut parquet_nodes = Vec::new();
    for field @ Field { id, name, required, kind, .. } in fields {
        let max_definition = parent_level + u8::from(!required);
        let repetition = if *required { Repetition::REQUIRED } else { Repetition::OPTIONAL };
        let group = Node::group_type_builder(name).with_repetition(repetition).with_id(Some(*id));
        parquet_nodes.push(Arc::new(match kind {
            Type::Struct(inner) if inner.is_empty() => {
                return Err(ParquetError::General(format!("column {name:?} is an empty struct")));
            }
            Type::Struct(inner) => group
                .with_fields(to_parquet_nodes(inner, max_definition, is_repeated, leaves)?)
                .build()?,
            Type::List(_) | Type::Map(_) => {
                let (logical, name) = match kind {
                    Type::List(_) => (LogicalType::List, "list"),
                    _ => (LogicalType::Map, "key_value"),
                };
                let entry = Node::group_type_builder(name)
                    .with_repetition(Repetition::REPEATED)
                    .with_fields(to_parquet_nodes(
                        kind.children(),
                        max_definition + 1,
                        true,
                        leaves,
                    )?)
                    .build()?;
                group.with_logical_type(Some(logical)).with_fields(vec![Arc::new(entry)]).build()?
            }
            _ => {
                let id = *id;
                let storage = Storage::of(kind);
                let kind = kind.clone();
                leaves.push(Leaf {
                    id,
                    kind,
                    storage,
                    max_definition,
                    is_repeated,
                    has_metrics: false,
                });
                primitive_node(field, repetition)?
            }
        }));
    }
    Ok(parquet_nodes)
}

fn primitive_node(field: &Field, repetition: Repetition) -> Result<Node, ParquetError> {
    let of = |physical| Node::primitive_type_builder(&field.name, physical);
    let mut builder = match Storage::of(&field.kind) {
        Storage::Boolean => of(Physical::BOOLEAN),
        Storage::Int32 => of(Physical::INT32),
        Storage::Int64 => of(Physical::INT64),
        Storage::Float => of(Physical::FLOAT),
        Storage::Double => of(Physical::DOUBLE),
        Storage::Fixed(length) => of(Physical::FIXED_LEN_BYTE_ARRAY).with_length(length as i32),
        Storage::Variable => of(Physical::BYTE_ARRAY),
    };
    let logical = match field.kind {
        Type::Decimal { precision, scale } => {
            builder = builder.with_precision(precision.into()).with_scale(scale.into());
            Some(LogicalType::decimal(scale.into(), precision.into()))
        }
        Type::Date => Some(LogicalType::Date),
        Type::Time => Some(LogicalType::time(false, TimeUnit::MICROS)),
        Type::Timestamp => Some(LogicalType::timestamp(false, TimeUnit::MICROS)),
        Type::Timestamptz => Some(LogicalType::timestamp(true, TimeUnit::MICROS)),
        Type::String => Some(LogicalType::String),
        Type::Uuid => Some(LogicalType::Uuid),
        _ => None,
    };
    builder.with_logical_type(logical).with_repetition(repetition).with_id(Some(field.id)).build()
}

impl Storage {
    fn of(kind: &Type) -> Self {
        match kind {
            Type::Boolean => Self::Boolean,
            Type::Int | Type::Date | Type::Decimal { precision: ..=9, .. } => Self::Int32,
            Type::Long
            | Type::Time
            | Type::Timestamp
            | Type::Timestamptz
            | Type::Decimal { precision: ..=18, .. } => Self::Int64,
            Type::Float => Self::Float,
            Type::Double => Self::Double,
            Type::Decimal { precision, .. } => Self::Fixed(decimal_bytes(*precision)),
            Type::Uuid => Self::Fixed(16),
            Type::Fixed(length) => Self::Fixed(*length as usize),
            _ => Self::Variable,
        }
    }

    /// The size of the length prefix that precedes a value in a buffer.
    pub(super) fn prefix(self) -> usize {
        if self == Self::Variable { 4 } else { 0 }
    }

    /// Takes the first value from a buffer, with its prefix.
    #[inline]
    pub(super) fn take<'a>(self, buffer: &mut &'a [u8]) -> &'a [u8] {
        let length = match self {
            Self::Boolean => 1,
            Self::Int32 | Self::Float => 4,
            Self::Int64 | Self::Double => 8,
            Self::Fixed(length) => length,
            Self::Variable => {
                let prefix = buffer.first_chunk().expect("invariant: a buffer has whole values");
                4 + u32::from_le_bytes(*prefix) as usize
            }
        };
        let (value, rest) = buffer.split_at(length);
        *buffer = rest;
        value
    }

    /// Decodes a value that is stored as a whole number, as times and unscaled decimals are.
    pub(super) fn integer(self, kind: &Type, value: &[u8]) -> Option<i128> {
        match (self, kind) {
            (Self::Int32, _) => Some(i32::from_le_bytes(value.try_into().ok()?).into()),
            (Self::Int64, _) => Some(i64::from_le_bytes(value.try_into().ok()?).into()),
            (_, Type::Decimal { .. }) => decimal_from_bytes(value),
            _ => None,
        }
    }

    /// Decodes a stored value. Returns `None` if the bytes are not a value of `kind`.
    pub(crate) fn scalar(self, kind: &Type, value: &[u8]) -> Option<Scalar> {
        match kind {
            Type::Decimal { .. } => self.integer(kind, value).map(Scalar::Decimal),
            _ => Scalar::from_bytes(kind, value),
        }
    }
}
