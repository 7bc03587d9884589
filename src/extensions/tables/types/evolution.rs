//! Evolves the schema of a table that a pipeline writes. The table's schema is the union of the
//! schemas of all records that were written to the table. Fields are matched by name. The *wanted*
//! columns are those that one record schema and the setting `columns` call for.
//!
//! Fields are only added or widened, so the order in which versions arrive changes no type. A field
//! that another engine (a program such as Spark that also writes the table) has renamed is matched
//! by its former names too.

use super::wanted::check_names;
use super::{Field, IncompatibleSchema, ReservedColumn, Schema, Type, WantedColumns, path_of};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

impl Schema {
    /// The wanted columns, followed by those for a record's position, key and headers.
    pub(crate) fn for_new_table(wanted: &WantedColumns) -> Self {
        let mut fields = wanted.fields().to_vec();
        fields.extend(ReservedColumn::ENVELOPE.map(ReservedColumn::field));
        assign_ids(&mut fields, &mut 0);
        Self { fields, ..Self::default() }
    }

    /// Returns this schema with the fields added or widened that `wanted` needs, or `None` if no
    /// change is needed. New fields get ids above `last_column_id`. The result still has this
    /// schema's id.
    pub(crate) fn evolved(
        &self,
        wanted: &WantedColumns,
        last_column_id: i32,
    ) -> Result<Option<Self>, IncompatibleSchema> {
        let mut next = self.clone();
        for column in wanted.fields().iter().filter(|column| !self.dropped.contains(&column.name)) {
            add(&mut next.fields, column, wanted.fields(), "").map_err(|conflict| {
                let (source, advice) = if wanted.declares(&column.name) {
                    ("`columns`", "declare the table's type")
                } else {
                    (
                        "the record's schema",
                        "declare the table's type in `columns` to convert each value",
                    )
                };
                IncompatibleSchema(match conflict {
                    Conflict::Type { path, stored, new } => format!(
                        "column {path:?} is {stored} in the table, but {new} in {source}; {advice}, \
                         or write to a new table"
                    ),
                    Conflict::Renamed { path, name } => format!(
                        "column {path:?} was renamed to {name:?} in the table, but {source} has both; \
                         leave one out, or add a column {path:?} with another engine"
                    ),
                })
            })?;
        }
        if next == *self {
            return Ok(None);
        }
        check_names(&next.fields)?;
        assign_ids(&mut next.fields, &mut last_column_id.max(self.highest_field_id()));
        Ok(Some(next))
    }

    /// Records the former names of renamed fields, from the table's schemas in `history`, oldest
    /// first. If several fields have had a name, the name belongs to the field that had it most
    /// recently. If another engine has dropped that field, the name is recorded as dropped, so that
    /// evolution does not add it again. `pipeline_dropped_ids` lists the fields that a pipeline has
    /// dropped itself, whose names are not recorded as dropped.
    pub(crate) fn with_former_names(
        mut self,
        history: impl Iterator<Item = Self>,
        pipeline_dropped_ids: &BTreeSet<i32>,
    ) -> Self {
        let mut ids_by_name = FieldIdsByName::new();
        history.for_each(|schema| collect_field_ids(&schema.fields, -1, &mut ids_by_name));
        collect_field_ids(&self.fields, -1, &mut ids_by_name);
        let mut names = BTreeMap::<_, Vec<_>>::new();
        let live: BTreeSet<i32> = self.all_fields().map(|field| field.id).collect_tree();
        for ((parent, name), id) in ids_by_name {
            if !live.contains(&id) && !pipeline_dropped_ids.contains(&id) {
                self.record_dropped(parent, &name);
            }
            names
                .entry(id)
                .or_default()
                .extend(ReservedColumn::named(&name).is_none().then_some(name));
        }
        set_former_names(&mut self.fields, &mut names);
        self
    }
}

/// The id of a field, by its parent's id and a name.
type FieldIdsByName = BTreeMap<(i32, String), i32>;

fn collect_field_ids(fields: &[Field], parent: i32, ids_by_name: &mut FieldIdsByName) {
    for field in fields {
        ids_by_name.insert((parent, field.name.clone()), field.id);
        collect_field_ids(field.kind.children(), field.id, ids_by_name);
    }
}

fn set_former_names(fields: &mut [Field], names: &mut BTreeMap<i32, Vec<String>>) {
    for field in fields {
        field.former_names = names.remove(&field.id).unwrap_or_default();
        field.former_names.retain(|name| *name != field.name);
        set_former_names(field.kind.children_mut(), names);
    }
}

/// Why a wanted field cannot be merged into the table's schema.
enum Conflict {
    /// The column at `path` has the type `stored`, which can neither hold `new` nor be widened to
    /// it.
    Type { path: String, stored: Type, new: Type },
    /// Two fields would fill the column that now has `name`.
    Renamed { path: String, name: String },
}

/// Adds `new` to `fields`, or merges it into the field of the same name. `siblings` are the fields
/// of the wanted struct that `new` belongs to, including `new`.
fn add(
    fields: &mut Vec<Field>,
    new: &Field,
    siblings: &[Field],
    parent: &str,
) -> Result<(), Conflict> {
    let competes_for_name =
        |field: &Field, other: &Field| other.name != new.name && field.has_name(&other.name);
    match fields.iter_mut().find(|field| field.has_name(&new.name)) {
        Some(field)
            if field.name != new.name
                && siblings.iter().any(|sibling| competes_for_name(field, sibling)) =>
        {
            let path = path_of(parent, &new.name);
            let name = field.name.clone();
            return Err(Conflict::Renamed { path, name });
        }
        Some(field) => merge_field(field, new, parent)?,
        None => fields.push(new.clone()),
    }
    Ok(())
}

/// Adds to `field`, or widens it, so that it also holds the values of `new`.
fn merge_field(field: &mut Field, new: &Field, parent: &str) -> Result<(), Conflict> {
    let path = path_of(parent, &field.name);
    match (&mut field.kind, &new.kind) {
        (Type::Struct(fields), Type::Struct(added)) => {
            let mut kept = added.iter().filter(|new| !field.dropped.contains(&new.name));
            kept.try_for_each(|new| add(fields, new, added, &path))?;
        }
        (Type::List(element), Type::List(new)) => merge_field(element, new, &path)?,
        // Iceberg allows no change of a map's keys.
        (Type::Map(entry), Type::Map(new)) if holds_values_of(&entry[0].kind, &new[0].kind) => {
            merge_field(&mut entry[1], &new[1], &path)?;
        }
        (stored, new) if holds_values_of(stored, new) => {}
        (stored, new) if widens(stored, new) => stored.clone_from(new),
        (stored, new) => {
            return Err(Conflict::Type { path, stored: stored.clone(), new: new.clone() });
        }
    }
    Ok(())
}

/// Whether evolution can make `field` hold the values of `new`.
pub(super) fn can_merge(field: &Field, new: &Field) -> bool {
    merge_field(&mut field.clone(), new, "").is_ok()
}

impl Type {
    /// Whether it holds all values of `other` as they are.
    pub(crate) fn can_hold(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::List(element), Self::List(other)) => element.kind.can_hold(&other.kind),
            _ => holds_values_of(self, other),
        }
    }
}

/// Whether a `stored` column can hold values of the type `new`. No record schema maps to `uuid` or
/// `fixed`, so a table has those only because its owner chose them, and they accept `string` and
/// `binary` respectively.
fn holds_values_of(stored: &Type, new: &Type) -> bool {
    stored == new
        || widens(new, stored)
        || matches!((stored, new), (Type::Uuid, Type::String) | (Type::Fixed(_), Type::Binary))
}

/// Whether Iceberg allows a column of type `from` to be promoted to `to`.
fn widens(from: &Type, to: &Type) -> bool {
    match (from, to) {
        (Type::Int, Type::Long) | (Type::Float, Type::Double) => true,
        (Type::Decimal { precision, scale }, Type::Decimal { precision: wider, scale: same }) => {
            precision < wider && scale == same
        }
        _ => false,
    }
}

/// Numbers the fields that have no id. Siblings come before their children, as when Java's catalogs
/// number a new table.
fn assign_ids(fields: &mut [Field], last_id: &mut i32) {
    for field in fields.iter_mut().filter(|field| field.id < 0) {
        *last_id += 1;
        field.id = *last_id;
    }
    for field in fields {
        assign_ids(field.kind.children_mut(), last_id);
    }
}
