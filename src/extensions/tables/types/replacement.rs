//! The changes of a table's schema that are safe only while all rows are being replaced, as when
//! the source sends its table again after an `ALTER TABLE`. `wanted` has the source's new columns.

use super::evolution::can_merge;
use super::{Field, Schema, WantedColumns};
use purlin_base::ordered::SortDyn as _;

impl Schema {
    /// This schema without the columns that the source has removed (`gone`), and without those that
    /// cannot be widened to their new type in `wanted`. Schema evolution then adds the retyped
    /// columns again, with their new types and under new field ids.
    pub(crate) fn without_replaced_columns(&self, wanted: &WantedColumns, gone: &[&str]) -> Self {
        let is_kept =
            |field: &Field| match wanted.fields().iter().find(|new| new.name == field.name) {
                Some(new) => !wanted.is_described() || can_merge(field, new),
                None => !gone.contains(&field.name.as_str()),
            };
        let mut cleared = self.clone();
        cleared.fields.retain(is_kept);
        let fields = &cleared.fields;
        cleared.identifier_field_ids.retain(|id| fields.iter().any(|field| field.id == *id));
        cleared
    }

    /// Puts the columns of `wanted` first, in its order.
    pub(crate) fn reorder_to_match(&mut self, wanted: &WantedColumns) {
        let index_of =
            |field: &Field| wanted.fields().iter().position(|new| field.has_name(&new.name));
        self.fields.sort_dyn_by_key(|field| index_of(field).unwrap_or(usize::MAX));
    }

    /// Makes these columns the identifier fields, which Iceberg wants to be required.
    pub(crate) fn set_key(&mut self, names: &[String]) {
        let former = std::mem::take(&mut self.identifier_field_ids);
        for field in &mut self.fields {
            if names.iter().any(|name| field.has_name(name)) {
                field.required = true;
                self.identifier_field_ids.push(field.id);
            } else if former.contains(&field.id) {
                field.required = false;
            }
        }
    }

    /// The names of the identifier fields.
    pub(crate) fn key(&self) -> Vec<String> {
        let fields = self.identifier_field_ids.iter().filter_map(|id| self.field(*id));
        fields.map(|field| field.name.clone()).collect()
    }
}
