//! Chooses the properties of a new Iceberg table, and interprets those of an existing one. It does
//! no I/O. A table's history is the snapshots that it keeps. `AGE_PROPERTY` limits their age, and
//! `COUNT_PROPERTY` their number.

use super::catalog::PRUNE_PROPERTY;
use super::metadata::Metadata;
use super::retention::{AGE_PROPERTY, COUNT_AUTO, COUNT_PROPERTY, DAY_MS};
use crate::files::Codec;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const CODEC_PROPERTY: &str = "write.parquet.compression-codec";
const LEVEL_PROPERTY: &str = "write.parquet.compression-level";

/// S3 Tables expires no snapshots of a table that has one of these properties.
const S3_TABLES_BLOCKING_PROPERTIES: [&str; 2] =
    [AGE_PROPERTY, "history.expire.min-snapshots-to-keep"];

/// The prefixes of the write properties that the sink does not obey.
const IGNORED_PROPERTY_PREFIXES: [&str; 5] = [
    "write.parquet.",
    "write.delete.parquet.",
    "write.metadata.metrics.",
    "write.target-file-size-bytes",
    "write.delete.target-file-size-bytes",
];

/// The kind of catalog that holds a table's metadata.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CatalogKind {
    /// There is no catalog service, and the metadata is found in the table's directory.
    Directory,
    /// A catalog service. `is_maintained_by_sink` tells whether the sink expires old snapshots.
    Catalog { is_maintained_by_sink: bool },
    /// Amazon S3 Tables, which expires snapshots itself.
    S3Tables,
}

/// The properties of a new table.
pub(super) fn with_defaults(
    configured: &BTreeMap<String, String>,
    catalog_kind: CatalogKind,
) -> Value {
    // This property makes writers delete the table's old metadata files.
    let mut all = json!({ PRUNE_PROPERTY: "true" });
    // Only a table in a directory gets a codec property. A catalog service applies its own default
    // codec, and Unity Catalog refuses some Parquet properties.
    if catalog_kind == CatalogKind::Directory {
        all[CODEC_PROPERTY] = "zstd".into();
    }
    let has_own_history = matches!(
        catalog_kind,
        CatalogKind::Directory | CatalogKind::Catalog { is_maintained_by_sink: true }
    );
    // If the user has set the maximum age of snapshots, no limit on their number is added, since
    // that limit could expire snapshots before they reach the user's age.
    if has_own_history && !configured.contains_key(AGE_PROPERTY) {
        all[AGE_PROPERTY] = DAY_MS.to_string().into();
        all[COUNT_PROPERTY] = COUNT_AUTO.into();
    }
    for (key, value) in configured {
        all[key] = value.as_str().into();
    }
    all
}

/// Whether the table's history limits are the defaults that the sink sets.
pub(super) fn has_default_history(metadata: &Metadata) -> bool {
    metadata.property(AGE_PROPERTY) == Some(&DAY_MS.to_string())
        && metadata.property(COUNT_PROPERTY) == Some(COUNT_AUTO)
}

/// The codec that the table's properties ask for. `property` looks one up by its key. An error has
/// the key of the invalid property, and a phrase such as "must be ...".
pub(super) fn codec<'a>(
    property: &dyn Fn(&str) -> Option<&'a str>,
) -> Result<Codec, (&'static str, &'static str)> {
    let named = property(CODEC_PROPERTY).map_or(Ok(Codec::default()), Codec::named);
    let codec = named.map_err(|rule| (CODEC_PROPERTY, rule))?;
    let with_level = property(LEVEL_PROPERTY).map_or(Ok(codec), |level| codec.at_level(level));
    with_level.map_err(|rule| (LEVEL_PROPERTY, rule))
}

/// Describes the properties that have no effect, among those in the setting `properties`
/// (`configured`) and the table's own.
pub(super) fn describe_ineffective(
    metadata: &Metadata,
    configured: &BTreeMap<String, String>,
    catalog_kind: CatalogKind,
) -> Vec<String> {
    let mut lines = Vec::new();
    let differing = configured.iter().filter(|(key, value)| metadata.property(key) != Some(value));
    let differing = Vec::from_iter(differing.map(|(key, _)| key));
    if !differing.is_empty() {
        lines.push(format!(
            "`properties` applies only when the table is created, and this one differs in {differing:?}; change those with another engine"
        ));
    }
    if let Err((key, rule)) = codec(&|key| metadata.property(key)) {
        lines.push(format!("the files get zstd, because the table's property {key} {rule}"));
    }
    let ignored = metadata.properties().filter(|(key, value)| is_ignored(key, value));
    let ignored = Vec::from_iter(ignored.map(|(key, _)| key));
    if !ignored.is_empty() {
        lines.push(format!("the sink's files do not follow the table's properties {ignored:?}"));
    }
    let blocking =
        S3_TABLES_BLOCKING_PROPERTIES.into_iter().find(|key| metadata.property(key).is_some());
    match blocking.filter(|_| catalog_kind == CatalogKind::S3Tables) {
        Some(key) if has_default_history(metadata) => lines.push(format!(
            "S3 Tables expires no snapshots while the table has the property {key}, which a run removes"
        )),
        Some(key) => lines.push(format!(
            "S3 Tables expires no snapshots while the table has the property {key}; remove it with another engine"
        )),
        None => {}
    }
    lines
}

/// Whether this table property asks for something that the sink's files do not follow.
fn is_ignored(key: &str, value: &str) -> bool {
    match key {
        CODEC_PROPERTY | LEVEL_PROPERTY => false,
        "write.format.default" | "write.delete.format.default" => {
            !value.eq_ignore_ascii_case("parquet")
        }
        "write.object-storage.enabled" => value.eq_ignore_ascii_case("true"),
        _ => IGNORED_PROPERTY_PREFIXES.iter().any(|start| key.starts_with(start)),
    }
}
