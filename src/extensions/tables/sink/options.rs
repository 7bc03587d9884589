//! The settings that decide a table's columns, partitions and keys.

use crate::iceberg::{COUNT_AUTO, COUNT_PROPERTY};
use crate::types::{Field, PartitionBy, ReservedColumn, Schema, Transform, WantedColumns};
use purlin_pipelines::events::Dialect;
use purlin_pipelines::{Error, Settings};
use std::collections::BTreeMap;

/// The settings that the `iceberg` and `parquet` sinks share.
#[derive(Clone)]
pub(super) struct Options {
    /// The columns that the setting `columns` declares, with their types.
    pub(super) columns: Vec<Field>,
    /// The registry subject whose latest schema describes the values that have no schema of their
    /// own.
    pub(super) subject: Option<String>,
    /// How the table is partitioned, or `None` if the pipeline does not set `partition_by`.
    pub(super) partition_by: Option<Vec<PartitionBy>>,
    /// The key columns, which only the mode `upsert` has. If the list is empty in that mode, the
    /// key comes from the schemas of the records.
    pub(super) key: Vec<String>,
    /// Whether the mode is `upsert`, in which a record replaces the row with the same key.
    is_upsert: bool,
    /// The settings that say how change events are read.
    pub(super) dialect: Dialect,
    /// The setting `spark_compatible`, or `None` if an Iceberg table's pipeline does not set it.
    pub(super) is_for_spark: Option<bool>,
}

impl Options {
    pub(super) fn parse(settings: &mut Settings<'_>, is_iceberg: bool) -> Result<Self, Error> {
        let is_upsert = settings.choice("mode", &[("append", false), ("upsert", true)])?;
        let key = match (is_upsert == Some(true), is_iceberg) {
            (true, false) => {
                return Err(
                    settings.invalid("mode", "can be \"upsert\" only with type = \"iceberg\"")
                );
            }
            (false, false) => Vec::new(),
            (is_upsert, true) => parse_key(settings, is_upsert)?,
        };
        let partition_by = settings.list("partition_by")?.map(|items| {
            let items: Result<_, String> = items.iter().map(|item| item.parse()).collect();
            items.map_err(|cause| settings.invalid("partition_by", format!("is invalid: {cause}")))
        });
        Ok(Self {
            partition_by: partition_by.transpose()?,
            columns: parse_columns(settings)?,
            subject: settings.string("subject")?,
            dialect: Dialect::parse(settings, is_upsert == Some(true))?,
            key,
            is_upsert: is_upsert == Some(true),
            is_for_spark: if is_iceberg {
                settings.boolean("spark_compatible")?
            } else {
                Some(false)
            },
        })
    }

    pub(super) fn is_upsert(&self) -> bool {
        self.is_upsert
    }

    /// Whether the key comes from the schemas of the records, and is kept in the table's schema.
    pub(super) fn follows_key(&self) -> bool {
        self.is_upsert && self.key.is_empty()
    }

    /// Returns `schema` with the column `_partition` renamed, because Spark reserves that name.
    /// Returns `None` if no renaming is wanted or possible.
    pub(super) fn renamed(&self, schema: &Schema) -> Option<Schema> {
        let find = |name: &str| {
            schema.fields.iter().position(|field| field.name.eq_ignore_ascii_case(name))
        };
        if self.is_for_spark != Some(true) || find(ReservedColumn::SPARK_PARTITION).is_some() {
            return None;
        }
        let index = find(ReservedColumn::Partition.name())?;
        let mut renamed = schema.clone();
        ReservedColumn::SPARK_PARTITION.clone_into(&mut renamed.fields[index].name);
        Some(renamed)
    }

    /// `partition_by`, or its default.
    pub(super) fn partitions(&self) -> Vec<PartitionBy> {
        match &self.partition_by {
            Some(items) => items.clone(),
            None if self.is_upsert() => Vec::new(),
            None => {
                let column = ReservedColumn::Timestamp.name().to_owned();
                vec![PartitionBy { column, transform: Transform::Day }]
            }
        }
    }
}

fn parse_key(settings: &mut Settings<'_>, is_upsert: bool) -> Result<Vec<String>, Error> {
    let key = match (settings.strings("key")?, is_upsert) {
        (Some(_), false) => return Err(settings.invalid("key", "needs mode = \"upsert\"")),
        (key, _) => key.unwrap_or_default(),
    };
    for (index, name) in key.iter().enumerate() {
        if key[..index].contains(name) {
            return Err(settings.invalid("key", format!("lists {name:?} twice")));
        }
        if ReservedColumn::named(name).is_some() {
            let cause = format!(
                "cannot have {name}; name a column of your own, which gets the record's key if \
                 the value lacks it"
            );
            return Err(settings.invalid("key", cause));
        }
    }
    Ok(key)
}

fn parse_columns(settings: &mut Settings<'_>) -> Result<Vec<Field>, Error> {
    let mut columns = Vec::new();
    for (name, kind) in settings.pairs("columns")?.unwrap_or_default() {
        let invalid =
            |cause| settings.invalid("columns", format!("has a bad type for {name:?}: {cause}"));
        columns.push(Field::new(&name, kind.parse().map_err(invalid)?));
    }
    WantedColumns::new(&columns, None)
        .map_err(|cause| settings.invalid("columns", format!("is invalid: {cause}")))?;
    Ok(columns)
}

/// Reads `properties`, and validates those that the sink obeys. The properties are set only when
/// the table is created. A mistake must be caught before that, because correcting the pipeline file
/// afterwards would not change the table.
pub(super) fn parse_properties(
    settings: &mut Settings<'_>,
) -> Result<BTreeMap<String, String>, Error> {
    let mut properties = BTreeMap::new();
    for (name, value) in settings.pairs("properties")?.unwrap_or_default() {
        let is_number = matches!(value.parse(), Ok(0_i64..));
        let rule = match name.as_str() {
            "format-version" if value == "2" => continue,
            "format-version" => "must be 2",
            "gc.enabled" if value.to_lowercase().parse::<bool>().is_err() => {
                "must be true or false"
            }
            _ if name.starts_with("purlin.") => "is reserved",
            COUNT_PROPERTY if !is_number && value != COUNT_AUTO => {
                "must be a whole number or \"auto\""
            }
            _ if name.starts_with("history.expire.") && name != COUNT_PROPERTY && !is_number => {
                "must be a whole number"
            }
            _ => {
                properties.insert(name, value);
                continue;
            }
        };
        return Err(settings.invalid("properties", format!("has {name:?}, which {rule}")));
    }
    Ok(properties)
}
