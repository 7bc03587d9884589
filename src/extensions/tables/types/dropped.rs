//! Fields that another engine has dropped from an Iceberg table. The sink's schema evolution does
//! not add them again, and their values are left out.

use super::{Field, Schema, WantedColumns, path_of};

impl Schema {
    /// Notes that `name` was dropped from the struct with the id `parent`, or from the table if
    /// that is negative.
    pub(super) fn record_dropped(&mut self, parent: i32, name: &str) {
        if parent < 0 {
            self.dropped.push(name.to_owned());
        } else if let Some(field) = find(&mut self.fields, parent) {
            field.dropped.push(name.to_owned());
        }
    }

    /// The paths of the dropped fields.
    pub(crate) fn dropped_paths(&self) -> Vec<String> {
        let mut paths = self.dropped.clone();
        add_paths(&self.fields, "", &mut paths);
        paths
    }

    /// Returns a copy of the schema that remembers a dropped field only if it is in `wanted`, the
    /// columns that the sink would create for the records. The copy handles a value for any other
    /// dropped field like any JSON member without a column.
    pub(crate) fn with_dropped_limited_to(&self, wanted: &WantedColumns) -> Self {
        let mut schema = self.clone();
        keep_wanted(&mut schema.fields, &mut schema.dropped, wanted.fields());
        schema
    }
}

impl Field {
    /// The names of the fields that were dropped from this struct.
    pub(crate) fn dropped(&self) -> &[String] {
        &self.dropped
    }
}

/// Finds the field with this id, at any depth.
fn find(fields: &mut [Field], id: i32) -> Option<&mut Field> {
    fields.iter_mut().find_map(|field| {
        if field.id == id { Some(field) } else { find(field.kind.children_mut(), id) }
    })
}

/// Adds the paths of the fields that were dropped within `fields`, at any depth.
fn add_paths(fields: &[Field], parent: &str, paths: &mut Vec<String>) {
    for field in fields {
        let path = path_of(parent, &field.name);
        paths.extend(field.dropped.iter().map(|name| path_of(&path, name)));
        add_paths(field.kind.children(), &path, paths);
    }
}

/// Removes the names that `wanted` lacks from `dropped`, and likewise within each of `fields`.
fn keep_wanted(fields: &mut [Field], dropped: &mut Vec<String>, wanted: &[Field]) {
    dropped.retain(|name| wanted.iter().any(|field| field.name == *name));
    for field in fields {
        let same = wanted.iter().find(|other| field.has_name(&other.name));
        let children = same.map_or(&[][..], |same| same.kind.children());
        keep_wanted(field.kind.children_mut(), &mut field.dropped, children);
    }
}
