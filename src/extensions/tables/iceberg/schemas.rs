//! Reads an Iceberg table's current schema from its metadata, and builds the updates with which a
//! commit changes that schema. This module does no I/O.

use super::metadata::{Metadata, Update, items};
use crate::types::Schema;
use purlin_base::ordered::{SortDyn as _, Tree as _};
use std::collections::BTreeSet;

/// A table property with a JSON array of column ids. It lists the columns that a pipeline has
/// dropped because its source dropped them. The sink may add such a column again. It does not add
/// back a column that another engine, such as Spark, has dropped.
const DROPPED_IDS_PROPERTY: &str = "purlin.dropped-column-ids";

/// The table's schemas, oldest first.
fn history(metadata: &Metadata) -> Vec<Schema> {
    let schemas = metadata.get("schemas");
    let mut all =
        Vec::from_iter(items(&schemas).iter().filter_map(|schema| Schema::from_json(schema).ok()));
    all.sort_dyn_by_key(|schema| schema.id);
    all
}

/// The column ids in the table property `DROPPED_IDS_PROPERTY`.
fn pipeline_dropped_ids(metadata: &Metadata) -> BTreeSet<i32> {
    serde_json::from_str(metadata.property(DROPPED_IDS_PROPERTY).unwrap_or("[]"))
        .unwrap_or_default()
}

/// The current schema, annotated with the former names of renamed columns, and the names of dropped
/// ones.
pub(super) fn current(metadata: &Metadata) -> Result<Schema, String> {
    let json = metadata.find("schemas", "schema-id", metadata.number("current-schema-id"));
    let history = history(metadata).into_iter();
    Ok(Schema::from_json(&json)?.with_former_names(history, &pipeline_dropped_ids(metadata)))
}

/// The updates that make `next` the current schema.
pub(super) fn change_to(metadata: &Metadata, next: &Schema) -> Vec<Update> {
    let history = history(metadata);
    let mut json = next.to_json();
    // An identical earlier schema is reused by its id. Java's catalogs ignore the addition of a
    // schema that they already have, and then refuse to make the last added schema current.
    let identical =
        history.iter().find(|old| Schema { id: next.id, ..(*old).clone() }.to_json() == json);
    let mut updates = vec![match identical {
        Some(old) => Update::CurrentSchema(old.id),
        None => {
            let schemas = metadata.get("schemas");
            let highest =
                items(&schemas).iter().filter_map(|schema| schema["schema-id"].as_i64()).max();
            json["schema-id"] = (highest.unwrap_or(0) + 1).into();
            let last_column_id =
                metadata.number("last-column-id").max(next.highest_field_id().into());
            Update::Schema { schema: json, last_column_id }
        }
    }];
    let before =
        history.iter().find(|schema| i64::from(schema.id) == metadata.number("current-schema-id"));
    let ids = before.iter().flat_map(|schema| &schema.fields).map(|field| field.id);
    let mut dropped = BTreeSet::of(ids.filter(|id| next.field(*id).is_none()));
    if !dropped.is_empty() {
        dropped.append(&mut pipeline_dropped_ids(metadata));
        let list = serde_json::json!(dropped).to_string();
        updates.push(Update::Property(DROPPED_IDS_PROPERTY.to_owned(), list));
    }
    updates
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::iceberg::catalog::NewTable;
    use crate::types::{Field, PartitionSpec, Type, WantedColumns};

    #[test]
    fn a_column_that_a_pipeline_has_dropped_may_return() {
        let wanted = |names: &[&str]| {
            let fields = Vec::from_iter(names.iter().map(|name| Field::new(name, Type::Long)));
            WantedColumns::new(&fields, None).expect("valid")
        };
        let first = Schema::for_new_table(&wanted(&["a"]));
        let spec = PartitionSpec::default();
        let table = NewTable { schema: first.clone(), spec, properties: serde_json::json!({}) };
        let mut metadata =
            Metadata::parse(&table.first_metadata("u", "l", 0), None).expect("valid");
        let with_b = |metadata: &Metadata| {
            let last = metadata.number("last-column-id") as i32;
            current(metadata).expect("valid").evolved(&wanted(&["a", "b"]), last).expect("fits")
        };
        for _ in 0..2 {
            metadata.apply(&change_to(&metadata, &with_b(&metadata).expect("added")), 0);
            let updates = change_to(&metadata, &first);
            assert!(matches!(updates[0], Update::CurrentSchema(id) if id == first.id));
            metadata.apply(&updates, 0);
        }
        metadata.apply(&change_to(&metadata, &with_b(&metadata).expect("added")), 0);
        // Another engine drops it.
        metadata.apply(&[Update::CurrentSchema(first.id)], 0);
        assert_eq!(with_b(&metadata), None);
    }
}
