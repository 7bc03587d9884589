//! A table's schema is the union of the versions that it has met, matched by name.
//!
//! Fields are only added or widened, so the order in which versions arrive changes no type.

use super::wanted::check_names;
use super::{Field, Incompatible, Reserved, Schema, Type, Wanted, path_of};

impl Schema {
    /// The wanted columns, followed by those for a record's position, key and headers.
    pub(crate) fn for_new_table(wanted: &Wanted) -> Self {
        let mut fields = wanted.fields().to_vec();
        fields.extend(Reserved::ENVELOPE.map(Reserved::field));
        assign_ids(&mut fields, &mut 0);
        Self { fields, ..Self::default() }
    }

    /// The schema that also holds `wanted`, or `None` if this one does. New fields get ids above
    /// `last_column_id`. The result still has this schema's id.
    pub(crate) fn evolved(
        &self,
        wanted: &Wanted,
        last_column_id: i32,
    ) -> Result<Option<Self>, Incompatible> {
        let mut next = self.clone();
        for column in wanted.fields() {
            add(&mut next.fields, column, "").map_err(|Conflict { path, stored, new }| {
                let (source, advice) = if wanted.declares(&column.name) {
                    ("`columns`", "declare the table's type")
                } else {
                    (
                        "the record's schema",
                        "declare the table's type in `columns` to convert each value",
                    )
                };
                Incompatible(format!(
                    "column {path:?} is {stored} in the table, but {new} in {source}; {advice}, \
                     or write to a new table"
                ))
            })?;
        }
        if next == *self {
            return Ok(None);
        }
        check_names(&next.fields)?;
        assign_ids(&mut next.fields, &mut last_column_id.max(self.highest_field_id()));
        Ok(Some(next))
    }
}

struct Conflict {
    path: String,
    stored: Type,
    new: Type,
}

fn add(fields: &mut Vec<Field>, new: &Field, parent: &str) -> Result<(), Conflict> {
    match fields.iter_mut().find(|field| field.name == new.name) {
        Some(field) => unite(field, new, parent)?,
        None => fields.push(new.clone()),
    }
    Ok(())
}

fn unite(field: &mut Field, new: &Field, parent: &str) -> Result<(), Conflict> {
    let path = path_of(parent, &field.name);
    match (&mut field.kind, &new.kind) {
        (Type::Struct(fields), Type::Struct(added)) => {
            added.iter().try_for_each(|new| add(fields, new, &path))?;
        }
        (Type::List(element), Type::List(new)) => unite(element, new, &path)?,
        // Iceberg allows no change of a map's keys.
        (Type::Map(entry), Type::Map(new)) if holds(&entry[0].kind, &new[0].kind) => {
            unite(&mut entry[1], &new[1], &path)?;
        }
        (stored, new) if holds(stored, new) => {}
        (stored, new) if widens(stored, new) => stored.clone_from(new),
        (stored, new) => return Err(Conflict { path, stored: stored.clone(), new: new.clone() }),
    }
    Ok(())
}

/// No schema maps to `uuid` or `fixed`, so a table has those because its owner chose them.
fn holds(stored: &Type, new: &Type) -> bool {
    stored == new
        || widens(new, stored)
        || matches!((stored, new), (Type::Uuid, Type::String) | (Type::Fixed(_), Type::Binary))
}

fn widens(from: &Type, to: &Type) -> bool {
    match (from, to) {
        (Type::Int, Type::Long) | (Type::Float, Type::Double) => true,
        (Type::Decimal { precision, scale }, Type::Decimal { precision: wider, scale: same }) => {
            precision < wider && scale == same
        }
        _ => false,
    }
}

/// Siblings come before their children, as when Java's catalogs number a new table.
fn assign_ids(fields: &mut [Field], last_id: &mut i32) {
    for field in fields.iter_mut().filter(|field| field.id < 0) {
        *last_id += 1;
        field.id = *last_id;
    }
    for field in fields {
        assign_ids(field.kind.children_mut(), last_id);
    }
}
