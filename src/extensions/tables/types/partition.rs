//! Iceberg's partition specs: as users write them, as a table stores them, and as directories.

use super::json::id_of;
use super::{IncompatibleSchema, ReservedColumn, Scalar, Schema, Transform, Type};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::str::FromStr;

/// The id from which Iceberg numbers partition fields.
const FIRST_FIELD_ID: i32 = 1000;
/// The bytes that are percent-encoded in the name of a partition's directory.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A row's value for each field of a spec.
pub(crate) type Partition = Vec<Option<Scalar>>;

/// An item of `partition_by`, such as `region` or `day(_timestamp)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionBy {
    pub(crate) column: String,
    pub(crate) transform: Transform,
}

/// How a table is partitioned. The default has no fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartitionSpec {
    pub(crate) id: i32,
    pub(crate) fields: Vec<PartitionField>,
}

/// One field of a spec: a transform that is applied to a column, which is called its *source*.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionField {
    /// The id of the source column in the table's schema.
    pub(crate) source_id: i32,
    /// The id of the partition field itself.
    pub(crate) field_id: i32,
    pub(crate) name: String,
    pub(crate) transform: Transform,
}

impl FromStr for PartitionBy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (transform, column) = match text.trim().split_once('(') {
            None => (Some(Transform::Identity), text),
            Some((function, rest)) => {
                let function = function.trim().to_lowercase();
                // A plural is accepted too, because Spark writes `days(…)`.
                let transform = Transform::parse(function.strip_suffix('s').unwrap_or(&function));
                let is_offered = |transform: &_| {
                    *transform == Transform::Identity || Transform::OF_TIME.contains(transform)
                };
                (transform.filter(is_offered), rest.strip_suffix(')').unwrap_or_default())
            }
        };
        match (transform, column.trim()) {
            (None, _) | (_, "") => Err(format!(
                "{text:?} is neither a column, nor its hour, day, month or year, as in \"day(_timestamp)\""
            )),
            (Some(transform), column) => Ok(Self { column: column.to_owned(), transform }),
        }
    }
}

impl PartitionSpec {
    /// The first spec of a new table.
    pub(crate) fn new(items: &[PartitionBy], schema: &Schema) -> Result<Self, IncompatibleSchema> {
        let mut fields: Vec<PartitionField> = Vec::new();
        for (field_id, item) in (FIRST_FIELD_ID..).zip(items) {
            let column = &item.column;
            let transform = item.transform;
            let refuse = |cause: &str| {
                IncompatibleSchema(format!("column {column:?} {cause}; correct `partition_by`"))
            };
            let source = schema.named(column).ok_or_else(|| refuse("does not exist"))?;
            if !source.kind.is_primitive() {
                return Err(refuse(&format!("is a {}, and no single value", source.kind)));
            }
            if transform.result_type(&source.kind).is_none() {
                return Err(refuse(&format!("has the type {}, with no {transform}", source.kind)));
            }
            if fields.iter().any(|field| field.source_id == source.id) {
                return Err(refuse("is listed twice"));
            }
            let mut name = match transform {
                Transform::Identity => column.clone(),
                _ => format!("{column}_{transform}"),
            };
            while transform != Transform::Identity
                && schema.fields.iter().any(|field| field.name.eq_ignore_ascii_case(&name))
            {
                name.push('_');
            }
            fields.push(PartitionField { source_id: source.id, field_id, name, transform });
        }
        Ok(Self { id: 0, fields })
    }

    /// Reads an item of `partition-specs`. Fails on an unknown transform.
    pub(crate) fn from_json(json: &Value) -> Result<Self, String> {
        let listed = json["fields"].as_array().ok_or("a partition spec has no list of fields")?;
        let mut fields = Vec::new();
        for (default_id, field) in (FIRST_FIELD_ID..).zip(listed) {
            let name = field["name"].as_str().ok_or("a partition field has no name")?;
            let transform = &field["transform"];
            fields.push(PartitionField {
                transform: transform.as_str().and_then(Transform::parse).ok_or_else(|| {
                    format!("the partition field {name:?} has the unknown transform {transform}")
                })?,
                source_id: id_of(&field["source-id"]).ok_or("a partition field has no source")?,
                field_id: id_of(&field["field-id"]).unwrap_or(default_id),
                name: name.to_owned(),
            });
        }
        Ok(Self { id: id_of(&json["spec-id"]).unwrap_or(0), fields })
    }

    /// An object with `spec-id` and `fields`.
    pub(crate) fn to_json(&self) -> Value {
        let fields = self.fields.iter().map(|field| {
            json!({
                "source-id": field.source_id,
                "field-id": field.field_id,
                "name": field.name,
                "transform": field.transform.to_string(),
            })
        });
        json!({"spec-id": self.id, "fields": fields.collect::<Value>()})
    }

    /// The highest id of any partition field. The table's `last-partition-id` is at least this.
    pub(crate) fn highest_field_id(&self) -> i32 {
        self.fields.iter().map(|field| field.field_id).max().unwrap_or(FIRST_FIELD_ID - 1)
    }

    /// A partition's directory, such as `day=2026-01-31/region_value=eu`, with names and values
    /// percent-encoded. Empty without fields.
    pub(crate) fn path(&self, schema: &Schema, partition: &[Option<Scalar>]) -> String {
        let mut names = Vec::new();
        let mut parts = Vec::new();
        for (field, value) in self.fields.iter().zip(partition) {
            let text = match (value, field.result_type(schema)) {
                (Some(value), Some(kind)) => text_of(field.transform, &kind, value),
                _ => "__HIVE_DEFAULT_PARTITION__".to_owned(),
            };
            let name = field.directory(schema, &names);
            let [escaped, text] = [&name, &text].map(|part| utf8_percent_encode(part, ESCAPED));
            parts.push(format!("{escaped}={text}"));
            names.push(name);
        }
        parts.join("/")
    }
}

impl PartitionField {
    /// Chooses the NAME for this field's `NAME=VALUE` directories. It must not start with `_` or
    /// `.`, or readers would skip the directory. Readers also turn it into a column with a guessed
    /// type, so it must differ from the columns, and from `outer`, the names of the enclosing
    /// directories.
    fn directory(&self, schema: &Schema, outer: &[String]) -> String {
        let is_free = |name: &str| {
            let mut taken = schema.fields.iter().map(|field| &field.name).chain(outer);
            !name.is_empty() && !taken.any(|other| other.eq_ignore_ascii_case(name))
        };
        let short = self.transform.to_string();
        if self.name == format!("{}_{short}", ReservedColumn::Timestamp.name()) && is_free(&short) {
            return short;
        }
        let mut name = self.name.trim_start_matches(['_', '.']).to_owned();
        while !is_free(&name) {
            name.push_str(if name.is_empty() { "value" } else { "_value" });
        }
        name
    }

    /// The type of its values. `None` if `schema` lacks a source that the transform applies to.
    pub(crate) fn result_type(&self, schema: &Schema) -> Option<Type> {
        match schema.field(self.source_id) {
            Some(source) => self.transform.result_type(&source.kind),
            None => (self.transform == Transform::Void).then_some(Type::Int),
        }
    }
}

/// Formats a partition value for the name of its directory.
fn text_of(transform: Transform, kind: &Type, value: &Scalar) -> String {
    match (transform, value) {
        (Transform::Hour, Scalar::Int(hours)) => {
            let day = Scalar::Int(hours.div_euclid(24)).text(&Type::Date);
            format!("{day}-{:02}", hours.rem_euclid(24))
        }
        (Transform::Month, Scalar::Int(months)) => {
            format!("{:04}-{:02}", 1970 + months.div_euclid(12), months.rem_euclid(12) + 1)
        }
        (Transform::Year, Scalar::Int(years)) => format!("{:04}", 1970 + i64::from(*years)),
        _ => value.text(kind),
    }
}
