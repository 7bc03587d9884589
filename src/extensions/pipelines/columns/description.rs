//! Describes the columns and key of a PostgreSQL table whose changes a pipeline copies into a
//! topic. It also builds the JSON Schema of the table's change events.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The custom JSON Schema keyword under which a registered schema holds the `Description`. JSON
/// Schema's own types are too few to express the column types.
const KEYWORD: &str = "purlin.table";

/// The columns and key of one table in the source database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The columns, in the table's order.
    pub columns: Vec<SourceColumn>,
    /// The names of the key's columns. Empty if the table has no key.
    pub key: Vec<String>,
}

/// A column of a [`Description`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceColumn {
    /// PostgreSQL's number of the column (`attnum`), which survives a rename. It is 0 if the column
    /// was dropped before the source saw it.
    pub number: i16,
    pub name: String,
    #[serde(flatten)]
    pub kind: ColumnType,
}

/// A column's type, as a PostgreSQL sink and an Iceberg sink each name it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnType {
    /// The type as SQL spells it, such as `numeric(8,2)`.
    pub postgres: String,
    /// The type as the setting `columns` spells it, such as `decimal(8,2)`.
    pub iceberg: String,
}

impl Description {
    /// Extracts the description from the text of a JSON Schema. Returns `None` if the schema has
    /// none, as when it was not registered by a PostgreSQL source.
    pub fn in_schema(text: &str) -> Option<Self> {
        Self::deserialize(serde_json::from_str::<Value>(text).ok()?.get(KEYWORD)?).ok()
    }

    pub fn column(&self, name: &str) -> Option<&SourceColumn> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The JSON Schema of the events of the table `label`.
    pub(crate) fn event_schema(&self, label: &str) -> String {
        let columns: Map<String, Value> = (self.columns.iter())
            .map(|column| (column.name.clone(), value_schema(&column.kind.iceberg)))
            .collect();
        let row = json!({
            "type": ["object", "null"], "properties": columns, "additionalProperties": false,
        });
        let text = json!({"type": "string"});
        let integer = json!({"type": "integer"});
        let source = json!({
            "version": text, "connector": text, "name": text, "generation": text, "db": text,
            "schema": text, "table": text, "sequence": text, "snapshot": text,
            "ts_ms": integer, "lsn": integer, "txId": {"type": ["integer", "null"]},
            "keyless": {"type": "boolean"}, "rekeyed": {"type": "boolean"},
            "unchanged": {"type": "array", "items": text},
        });
        let schema = json!({
            "$schema": "http://json-schema.org/draft-07/schema#",
            "title": label,
            "type": "object",
            "properties": {
                "before": row,
                "after": row,
                "source": {"type": "object", "properties": source, "additionalProperties": false},
                "transaction": {"type": "null"},
                "op": text,
                "ts_ms": integer,
            },
            "required": ["op", "source"],
            "additionalProperties": false,
            KEYWORD: self,
        });
        schema.to_string()
    }
}

/// Returns the JSON Schema of a column. Every column is nullable, because any may be null in the
/// old row of a deletion.
fn value_schema(iceberg: &str) -> Value {
    match iceberg {
        "boolean" => json!({"type": ["boolean", "null"]}),
        "int" | "long" => json!({"type": ["integer", "null"]}),
        // NaN and the infinities are strings.
        "float" | "double" => json!({"type": ["number", "string", "null"]}),
        // Items have no type, because an array may have several dimensions. A string is allowed for
        // the stand-in that replaces a large value that an update left unchanged.
        list if list.starts_with("list<") => json!({"type": ["array", "string", "null"]}),
        _ => json!({"type": ["string", "null"]}),
    }
}
