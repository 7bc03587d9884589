//! Finds an Iceberg table's columns by name, in Parquet files that were imported and therefore lack
//! Iceberg's field ids.

use crate::types::Field;
use parquet::schema::types::Type as Node;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maps each Iceberg field id to the names that the field may have in files without ids. If the
/// table has no mapping, the fields' own names are used.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct NameMapping(Option<Arc<BTreeMap<i32, Vec<String>>>>);

/// One field in the mapping's JSON, with its names and its nested fields.
#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "field-id")]
    id: Option<i32>,
    names: Vec<String>,
    fields: Option<Vec<Entry>>,
}

impl NameMapping {
    /// The table property that holds the mapping.
    pub(crate) const PROPERTY: &str = "schema.name-mapping.default";

    pub(crate) fn parse(json: &str) -> Result<Self, serde_json::Error> {
        let mut pending: Vec<Entry> = serde_json::from_str(json)?;
        let mut by_id = BTreeMap::new();
        while let Some(Entry { id, names, fields }) = pending.pop() {
            by_id.extend(id.map(|id| (id, names)));
            pending.extend(fields.into_iter().flatten());
        }
        Ok(Self(Some(Arc::new(by_id))))
    }

    /// Whether `node`, an element of a file's Parquet schema, stores the table's `field`. The
    /// caller must already have matched the node's parent with the field's parent.
    pub(super) fn stores(&self, node: &Node, field: &Field) -> bool {
        let info = node.get_basic_info();
        match &self.0 {
            _ if info.has_id() => info.id() == field.id,
            Some(by_id) => {
                by_id.get(&field.id).into_iter().flatten().any(|name| name == info.name())
            }
            None => field.has_name(info.name()),
        }
    }
}
