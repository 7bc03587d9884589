//! The types, schemas and partitions of Iceberg's format version 2. Nothing here does I/O.

mod dropped;
mod evolution;
mod json;
mod names;
mod partition;
mod replacement;
mod scalar;
#[cfg(test)]
mod tests;
mod transform;
mod wanted;

pub(crate) use names::quoted;
pub(crate) use partition::{Partition, PartitionBy, PartitionField, PartitionSpec};
pub(crate) use scalar::{Scalar, decimal_bytes, decimal_from_bytes};
pub(crate) use transform::Transform;
pub(crate) use wanted::{ReservedColumn, VALUE_COLUMN, WantedColumns};

use purlin_schema::Temporal;

/// The most digits of a decimal.
const PRECISION_MAX: u8 = 38;

/// Why no record of some schema can be written to the table. It stops the pipeline.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct IncompatibleSchema(pub(crate) String);

/// The type of a column. It parses from, and prints as, the name that users type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Date,
    Time,
    Timestamp,
    Timestamptz,
    String,
    Uuid,
    Fixed(u32),
    Binary,
    Struct(Vec<Field>),
    /// The field `element`.
    List(Box<Field>),
    /// The fields `key` and `value`.
    Map(Box<[Field; 2]>),
}

/// A column, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Field {
    /// The Iceberg field id. It is negative until the field is part of a schema.
    pub(crate) id: i32,
    pub(crate) name: String,
    pub(crate) required: bool,
    pub(crate) kind: Type,
    /// The other members of the field's JSON object in the metadata, such as `doc`. They are
    /// written back unchanged.
    others: Vec<(String, serde_json::Value)>,
    /// The names that the field had before another engine (such as Spark, which can alter the same
    /// table) renamed it. Records may still use them.
    former_names: Vec<String>,
    /// The names of the fields that another engine has dropped from this struct.
    dropped: Vec<String>,
}

/// One version of a table's columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Schema {
    pub(crate) id: i32,
    pub(crate) fields: Vec<Field>,
    /// The ids of the fields that together identify a row.
    pub(crate) identifier_field_ids: Vec<i32>,
    /// The names of the columns that another engine has dropped.
    pub(crate) dropped: Vec<String>,
}

impl Type {
    pub(crate) fn list(element: Type) -> Self {
        Self::List(Box::new(Field::new("element", element)))
    }

    pub(crate) fn map(key: Type, value: Type) -> Self {
        let key = Field { required: true, ..Field::new("key", key) };
        Self::Map(Box::new([key, Field::new("value", value)]))
    }

    pub(crate) fn is_primitive(&self) -> bool {
        !matches!(self, Self::Struct(_) | Self::List(_) | Self::Map(_))
    }

    /// What the stored number of a date or time stands for.
    pub(crate) fn temporal(&self) -> Option<Temporal> {
        match self {
            Self::Date => Some(Temporal::Date),
            Self::Time => Some(Temporal::Time(6)),
            Self::Timestamp => Some(Temporal::LocalTimestamp(6)),
            Self::Timestamptz => Some(Temporal::Timestamp(6)),
            _ => None,
        }
    }

    /// The fields directly within a struct, list or map.
    pub(crate) fn children(&self) -> &[Field] {
        match self {
            Self::Struct(fields) => fields,
            Self::List(element) => std::slice::from_ref(element),
            Self::Map(entry) => &entry[..],
            _ => &[],
        }
    }

    fn children_mut(&mut self) -> &mut [Field] {
        match self {
            Self::Struct(fields) => fields,
            Self::List(element) => std::slice::from_mut(element),
            Self::Map(entry) => &mut entry[..],
            _ => &mut [],
        }
    }
}

impl Field {
    /// An optional field without an id.
    pub(crate) fn new(name: &str, kind: Type) -> Self {
        Self {
            id: -1,
            name: name.to_owned(),
            required: false,
            kind,
            others: Vec::new(),
            former_names: Vec::new(),
            dropped: Vec::new(),
        }
    }

    /// The field's current name, and then its former names. A record's member with any of them
    /// fills the field.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.name).chain(&self.former_names).map(String::as_str)
    }

    /// A copy whose current name is `name`, which is one of the field's names. The rest become
    /// former names.
    pub(crate) fn known_as(&self, name: &str) -> Self {
        let former_names =
            self.names().filter(|known_name| *known_name != name).map(str::to_owned).collect();
        Self { name: name.to_owned(), former_names, ..self.clone() }
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.names().any(|known_name| known_name == name)
    }

    /// A required field with an id.
    pub(crate) fn required(id: i32, name: &str, kind: Type) -> Self {
        Self { id, required: true, ..Self::new(name, kind) }
    }
}

impl Schema {
    /// The field with an id, at any depth.
    pub(crate) fn field(&self, id: i32) -> Option<&Field> {
        self.all_fields().find(|field| field.id == id)
    }

    /// The column with a name, or else the field of a struct with a path such as `address.city`.
    pub(crate) fn named(&self, name: &str) -> Option<&Field> {
        fn find<'a>(fields: &'a [Field], name: &str) -> Option<&'a Field> {
            fields.iter().find(|field| field.has_name(name)).or_else(|| {
                fields.iter().find_map(|field| {
                    let Type::Struct(inner) = &field.kind else { return None };
                    find(inner, name.strip_prefix(&field.name)?.strip_prefix('.')?)
                })
            })
        }
        find(&self.fields, name)
    }

    /// The highest id of any field, at any depth. The table's `last-column-id` is at least this.
    pub(crate) fn highest_field_id(&self) -> i32 {
        self.all_fields().map(|field| field.id).max().unwrap_or(0)
    }

    fn all_fields(&self) -> impl Iterator<Item = &Field> {
        let mut pending: Vec<&Field> = self.fields.iter().collect();
        std::iter::from_fn(move || {
            let field = pending.pop()?;
            pending.extend(field.kind.children());
            Some(field)
        })
    }
}

/// The path of a field within `parent`, which is empty for a column.
pub(crate) fn path_of(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
}
