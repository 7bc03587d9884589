//! The table columns that the records of one schema need. A *shape* is the type that a schema gives
//! to a record's value, and the *declared* columns are those in the sink's setting `columns`.

use super::{Field, IncompatibleSchema, PRECISION_MAX, Type, path_of};
use purlin_pipelines::columns::Description;
use purlin_schema::Shape;
use std::collections::BTreeMap;

/// The name of the column that takes a record's whole value, if that is not a struct of fields.
pub(crate) const VALUE_COLUMN: &str = "value";

/// The columns that the sink fills itself, instead of from one member of a record's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReservedColumn {
    /// A JSON object with the members that have no column of their own.
    Rest,
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Headers,
}

impl ReservedColumn {
    /// The alternative name of `_partition`, because Spark reserves that name for a column of its
    /// own.
    pub(crate) const SPARK_PARTITION: &str = "_topic_partition";

    /// The columns for a record's position, timestamp, key and headers, which every new table has.
    pub(super) const ENVELOPE: [Self; 6] =
        [Self::Topic, Self::Partition, Self::Offset, Self::Timestamp, Self::Key, Self::Headers];

    pub(crate) fn named(name: &str) -> Option<Self> {
        if name == Self::SPARK_PARTITION {
            return Some(Self::Partition);
        }
        Self::ENVELOPE.into_iter().chain([Self::Rest]).find(|column| column.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Rest => "_rest",
            Self::Topic => "_topic",
            Self::Partition => "_partition",
            Self::Offset => "_offset",
            Self::Timestamp => "_timestamp",
            Self::Key => "_key",
            Self::Headers => "_headers",
        }
    }

    pub(crate) fn field(self) -> Field {
        let kind = match self {
            Self::Rest | Self::Topic => Type::String,
            Self::Partition => Type::Int,
            Self::Offset => Type::Long,
            Self::Timestamp => Type::Timestamptz,
            Self::Key => Type::Binary,
            Self::Headers => Type::list(Type::Struct(vec![
                Field::new("key", Type::String),
                Field::new("value", Type::Binary),
            ])),
        };
        Field::new(self.name(), kind)
    }
}

/// The columns that a table needs for the setting `columns` and one record schema.
#[derive(Clone, Debug)]
pub(crate) struct WantedColumns {
    /// The wanted columns, including `_rest` if it is needed.
    fields: Vec<Field>,
    /// The names of the declared columns.
    declared: Vec<String>,
    shape: Option<Shape>,
    /// The key columns of the source's database table, if the schema describes that table.
    key: Option<Vec<String>>,
}

impl WantedColumns {
    /// Combines the declared columns with those of a record schema. `shape` is `None` for JSON
    /// without a schema.
    pub(crate) fn new(
        declared: &[Field],
        shape: Option<&Shape>,
    ) -> Result<Self, IncompatibleSchema> {
        // A schema for a map or for arbitrary JSON names no members. If columns are declared for
        // members of such a value, the schema is ignored.
        let declares_members = declared.iter().any(|field| field.name != VALUE_COLUMN);
        let shape = shape.filter(|shape| {
            !(declares_members && matches!(shape.bare(), Shape::Json | Shape::Map(..)))
        });
        let mut fields = match shape.map(type_of) {
            Some(Type::Struct(fields)) => fields,
            Some(kind) => vec![Field::new(VALUE_COLUMN, kind)],
            None => Vec::new(),
        };
        let mut has_rest = shape.is_none_or(Shape::is_open);
        for column in declared {
            has_rest |= has_struct(&column.kind);
            match fields.iter_mut().find(|field| field.name == column.name) {
                Some(field) => field.clone_from(column),
                None => fields.push(column.clone()),
            }
        }
        if let Some(field) =
            fields.iter().find(|field| ReservedColumn::named(&field.name.to_lowercase()).is_some())
        {
            return Err(IncompatibleSchema(format!(
                "column {:?} has a name that the sink uses itself; rename it with a transform",
                field.name
            )));
        }
        check_names(&fields)?;
        fields.extend(has_rest.then(|| ReservedColumn::Rest.field()));
        let declared = declared.iter().map(|field| field.name.clone()).collect();
        Ok(Self { fields, declared, shape: shape.cloned(), key: None })
    }

    /// Builds the columns for change events from `table`. Such events have a schema that describes
    /// the database table that they come from.
    pub(crate) fn from_table_description(
        declared: &[Field],
        table: &Description,
    ) -> Result<Self, IncompatibleSchema> {
        let mut fields = Vec::new();
        for column in &table.columns {
            let kind = column.kind.iceberg.parse().map_err(|cause| {
                IncompatibleSchema(format!(
                    "column {:?} has a bad type in its schema: {cause}",
                    column.name
                ))
            })?;
            let declared_field = declared.iter().find(|field| field.name == column.name);
            fields.push(declared_field.cloned().unwrap_or_else(|| Field::new(&column.name, kind)));
        }
        fields.extend(declared.iter().filter(|field| table.column(&field.name).is_none()).cloned());
        let mut wanted = Self::new(&fields, None)?;
        // The column `_rest`, which `new` has added, is removed, because the events have no other
        // members.
        wanted.fields.truncate(fields.len());
        wanted.declared = declared.iter().map(|field| field.name.clone()).collect();
        wanted.key = Some(table.key.clone());
        Ok(wanted)
    }

    /// Whether the columns come from a description of the source's database table.
    pub(crate) fn is_described(&self) -> bool {
        self.key.is_some()
    }

    /// The source table's key. It is empty unless the schema describes a table that has a key.
    pub(crate) fn key(&self) -> &[String] {
        self.key.as_deref().unwrap_or_default()
    }

    pub(crate) fn shape(&self) -> Option<&Shape> {
        self.shape.as_ref()
    }

    /// Whether some record can have a value for a column.
    pub(crate) fn may_fill(&self, column: &str) -> bool {
        self.shape.as_ref().is_none_or(Shape::is_open)
            || self.fields.iter().any(|field| field.name == column)
    }

    pub(super) fn fields(&self) -> &[Field] {
        &self.fields
    }

    pub(super) fn declares(&self, column: &str) -> bool {
        self.declared.iter().any(|name| name == column)
    }
}

fn has_struct(kind: &Type) -> bool {
    matches!(kind, Type::Struct(_)) || kind.children().iter().any(|field| has_struct(&field.kind))
}

/// The column type for a schema's shape. Existing tables depend on this mapping, so it can never
/// change.
fn type_of(shape: &Shape) -> Type {
    match shape {
        Shape::Boolean => Type::Boolean,
        Shape::Int => Type::Int,
        Shape::Long => Type::Long,
        Shape::Float => Type::Float,
        Shape::Double => Type::Double,
        Shape::Decimal { precision, scale } if *precision <= PRECISION_MAX.into() => {
            Type::Decimal { precision: *precision as u8, scale: *scale as u8 }
        }
        Shape::Decimal { .. } | Shape::String | Shape::Text | Shape::Json => Type::String,
        Shape::Date => Type::Date,
        Shape::Time(_) => Type::Time,
        Shape::Timestamp(_) => Type::Timestamptz,
        Shape::LocalTimestamp(_) => Type::Timestamp,
        Shape::Bytes => Type::Binary,
        Shape::Record { fields, .. } => Type::Struct(
            fields.iter().map(|(name, shape)| Field::new(name, type_of(shape))).collect(),
        ),
        Shape::List(item) => Type::list(type_of(item)),
        Shape::Map(key, value) => Type::map(type_of(key), type_of(value)),
        Shape::Labelled(_, inner) => type_of(inner),
    }
}

/// Rejects empty and duplicate names. Most engines ignore case, so names that differ only in case
/// count as duplicates.
pub(super) fn check_names(fields: &[Field]) -> Result<(), IncompatibleSchema> {
    fn visit(
        fields: &[Field],
        parent: &str,
        seen: &mut BTreeMap<String, String>,
    ) -> Result<(), String> {
        for field in fields {
            let path = path_of(parent, &field.name);
            match seen.insert(path.to_lowercase(), path.clone()) {
                _ if field.name.is_empty() => return Err(format!("column {path:?} has no name")),
                Some(other) if other == path => {
                    return Err(format!("two columns are named {path:?}"));
                }
                Some(other) => {
                    return Err(format!("column {path:?} differs from {other:?} only in case"));
                }
                None => visit(field.kind.children(), &path, seen)?,
            }
        }
        Ok(())
    }
    visit(fields, "", &mut BTreeMap::new())
        .map_err(|cause| IncompatibleSchema(format!("{cause}; rename it with a transform")))
}
