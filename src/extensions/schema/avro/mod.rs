//! Avro schemas and data.
//!
//! This module matches Avro's Java library in three things: the schema text that the registry
//! stores, the handling of field defaults, and the compatibility rules. The crate `apache-avro` is
//! not used, because it differs in all three, and does not limit how many values one payload
//! decodes to.

mod decode;
mod encode;
mod logical;
mod model;
mod parse;
mod print;
mod resolution;
mod shape;
mod standard;

pub(super) use model::Avro;
pub use model::Temporal;

use super::WorkBudget;
use super::cells::{Column, EmptyCell, Fields, Kind};
use super::compatibility::Comparison;
use super::document::Node;
use super::value::{Encoded, Json};
use model::{Binary, Type};

use super::error::Error;
use super::source::{Dependency, StoredTexts};

/// The full names that a text uses, but does not define.
pub(super) fn imports(text: &str) -> Vec<String> {
    parse::Parser::undefined(text)
}

impl Avro {
    /// Parses a schema. Unless `strict`, invalid names and defaults pass.
    pub(super) fn parse(
        text: &str,
        dependencies: &[Dependency],
        strict: bool,
    ) -> Result<(Avro, StoredTexts), Error> {
        let mut parser = parse::Parser::default();
        for dependency in dependencies {
            parser.add(&dependency.text, false).map_err(|e| e.in_reference(&dependency.name))?;
        }
        let root = parser.add(text, strict)?;
        let printed = StoredTexts::new(&print::print(&root, false), &print::print(&root, true))?;
        Ok((parser.finish(), printed))
    }

    /// The full name of the schema's root type, if that is a record, an enum or a fixed.
    pub(super) fn record_name(&self) -> Option<String> {
        self.types[self.root].name().map(|name| name.full.clone())
    }

    /// Checks that `payload` is one datum.
    pub(super) fn validate(&self, payload: &[u8], budget: &WorkBudget<'_>) -> Result<(), Error> {
        Ok(decode::decode(self, payload, None, budget)?)
    }

    /// The datum as JSON.
    pub(super) fn decode(&self, payload: &[u8]) -> Result<Json, Error> {
        let mut json = Json::default();
        decode::decode(self, payload, Some(&mut json), &WorkBudget::unlimited())?;
        Ok(json)
    }

    /// Encodes a JSON value as a datum. `json_bytes`, the length of its text, sets the limit on
    /// work.
    pub(super) fn encode(&self, value: &Node, json_bytes: usize) -> Result<Encoded, Error> {
        let mut encoder = encode::Encoder::new(self, json_bytes);
        encoder.value(self.root, value, encode::Notation::Natural)?;
        Ok(encoder.finish())
    }

    /// Warnings about parts of the schema that do not have their apparent effect.
    pub(super) fn warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }

    /// Whether this schema reads all data of `writer`.
    pub(super) fn can_read(&self, writer: &Avro, comparison: &mut Comparison) -> bool {
        resolution::can_read(self, writer, comparison)
    }
}

// `Fields` tells the converter of text cells, such as those of a CSV row, which type each column
// has in this schema. `branches` yields the members of a union, or else the type itself.
impl Fields for Avro {
    fn column(&self, name: Option<&str>) -> Option<Column> {
        let (id, has_default) = match name {
            None => (&self.root, false),
            Some(name) => self.branches(&self.root).find_map(|kind| match kind {
                Type::Record { fields, index, .. } => {
                    index.get(name).map(|&at| (&fields[at].kind, fields[at].default.is_some()))
                }
                Type::Map(value) => Some((value, false)),
                _ => None,
            })?,
        };
        let kinds = self.branches(id).filter_map(|kind| {
            Some(match kind {
                Type::Null => return None,
                Type::Int(None) | Type::Long(None) => Kind::Integer,
                Type::Record { .. } => Kind::Record,
                Type::String { .. }
                | Type::Enum { .. }
                | Type::Bytes(Binary::Plain)
                | Type::Fixed { meaning: Binary::Plain | Binary::Uuid, .. } => Kind::Text,
                Type::Int(Some(temporal)) | Type::Long(Some(temporal)) => match temporal {
                    Temporal::Date => Kind::Date,
                    Temporal::Time(_) => Kind::TimeOfDay,
                    Temporal::Timestamp(_) => Kind::Timestamp,
                    Temporal::LocalTimestamp(_) => Kind::LocalTimestamp,
                },
                Type::Float | Type::Double => Kind::Float,
                Type::Boolean => Kind::Boolean,
                Type::Bytes(meaning) | Type::Fixed { meaning, .. } => match meaning {
                    Binary::Decimal { scale: 0, precision: ..=38 } => Kind::Integer,
                    Binary::Decimal { .. } | Binary::BigDecimal => Kind::Decimal,
                    _ => Kind::Json,
                },
                _ => Kind::Json,
            })
        });
        let empty = match &self.types[*id] {
            _ if self.branches(id).any(|kind| matches!(kind, Type::Null)) => EmptyCell::Null,
            Type::String { uuid: false } | Type::Bytes(Binary::Plain) => EmptyCell::Text,
            _ if has_default => EmptyCell::Absent,
            _ => EmptyCell::Text,
        };
        Some(Column { kind: kinds.min().unwrap_or(Kind::Text), empty, is_named: true })
    }

    fn names(&self) -> Vec<String> {
        let fields = self.branches(&self.root).flat_map(|kind| match kind {
            Type::Record { fields, .. } => &fields[..],
            _ => &[],
        });
        fields.map(|field| field.name.clone()).collect()
    }
}
