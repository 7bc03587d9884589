//! Follows an `ALTER TABLE` in the source database whose change events an upsert sink applies. This
//! module does no I/O.
//!
//! After an alteration, the source sends a truncation event, and then all rows again. A truncation
//! *covers* the events that precede it in the source. None of their rows survives the truncation,
//! so the sink can drop any column. If the settings contradict the new columns, the pipeline stops,
//! and tells the user what to change. An event's source position is a sequence number within a
//! *generation*, and only positions of the same generation can be compared.

use super::options::Options;
use crate::types::{Field, ReservedColumn, Schema, Type};
use purlin_pipelines::Record;
use purlin_pipelines::columns::Alteration;
use purlin_pipelines::events::{Event, Object, SourcePosition};

/// The facts about the sink's table that decide how a write's truncation events are handled.
#[derive(Clone, Copy)]
pub(super) struct TruncationStatus<'a> {
    /// Tells whether a truncation that was already applied covers a record. Such a record is
    /// dropped.
    pub(super) is_obsolete: &'a (dyn Fn(&Record) -> bool + Sync),
    /// Whether other pipelines write to the table too. Their rows survive a truncation, so the
    /// table keeps its schema.
    pub(super) is_shared: bool,
}

impl TruncationStatus<'_> {
    /// The status of a table that has had no truncation and has no other writer.
    pub(super) const NEW: Self = Self { is_obsolete: &|_| false, is_shared: false };
}

/// A truncation event with which the source begins to send an altered table's rows again.
pub(super) struct SourceReload<'a> {
    /// The index of the truncation among the records of the write.
    pub(super) index: usize,
    /// How the table's columns have changed.
    pub(super) alteration: Alteration,
    /// The truncation's place in the order of the source's events.
    source_position: SourcePosition<'a>,
}

impl<'a> SourceReload<'a> {
    /// The latest of the `truncations` among `records` that is still to be applied.
    pub(super) fn latest(
        records: &'a [Record],
        truncations: Vec<(usize, Alteration)>,
        status: TruncationStatus<'_>,
    ) -> Option<Self> {
        let reloads = truncations.into_iter().filter_map(|(index, alteration)| {
            let source_position = source_position_of(&records[index])?;
            (!(status.is_obsolete)(&records[index])).then_some(Self {
                index,
                alteration,
                source_position,
            })
        });
        reloads.reduce(|latest, next| {
            let is_later = next.source_position.generation != latest.source_position.generation
                || next.source_position.sequence > latest.source_position.sequence;
            if is_later { next } else { latest }
        })
    }

    /// Whether this truncation removes what the record at `index` writes.
    pub(super) fn covers(&self, index: usize, record: &Record) -> bool {
        match source_position_of(record)
            .filter(|source_position| source_position.generation == self.source_position.generation)
        {
            Some(source_position) => source_position.sequence < self.source_position.sequence,
            None => index < self.index,
        }
    }
}

fn source_position_of(record: &Record) -> Option<SourcePosition<'_>> {
    Event::of(&Object::parse(record.value.as_deref()?).ok()?).ok()??.source_position
}

/// The names of the columns that are filled from a record's value, unlike the reserved ones, such
/// as `_topic`.
pub(super) fn value_column_names(fields: &[Field]) -> Vec<&str> {
    let names = fields.iter().map(|field| field.name.as_str());
    names.filter(|name| ReservedColumn::named(name).is_none()).collect()
}

/// Fails if the settings keep the table from following the alteration. `is_described` says that a
/// schema describes the source table. The columns of `table` then change automatically, and only
/// those declared in the settings can be in the way. `row` is the row of the event that reports the
/// alteration, or `None` if that is a truncation.
pub(super) fn check(
    options: &Options,
    table: Option<&Schema>,
    is_described: bool,
    alteration: &Alteration,
    row: Option<&Object<'_>>,
) -> Result<(), String> {
    let declared = |name: &str| options.columns.iter().find(|field| field.name == name);
    let stored = table.filter(|_| !is_described).map_or(&[][..], |schema| &schema.fields);
    let column = |name: &str| declared(name).or(stored.iter().find(|field| field.has_name(name)));
    let declaration = |name: &str| match alteration.table.as_ref().and_then(|all| all.column(name))
    {
        Some(column) => format!("{name} = {:?}", column.kind.iceberg),
        None => name.to_owned(),
    };
    let mut steps = Vec::new();
    let mut needs_new_table = false;
    for (old, new) in alteration.gone_from(&value_column_names(&options.columns)) {
        match new {
            _ if row.is_some_and(|row| row.get(&old).is_some()) => {}
            Some(new) if declared(&old).is_some() => steps.push(format!(
                "column {old} was renamed to {new}, so replace it in `columns` with {}",
                declaration(&new)
            )),
            Some(new) if column(&old).is_some() && column(&new).is_none() => steps.push(format!(
                "column {old} was renamed to {new}, so add {} to `columns`",
                declaration(&new)
            )),
            None if declared(&old).is_some() => {
                steps.push(format!("column {old} is gone, so remove it from `columns`"));
            }
            _ => {}
        }
    }
    for (name, retyping) in &alteration.retyped {
        let (Some(Field { kind, .. }), Ok(new)) =
            (column(name), retyping.to.iceberg.parse::<Type>())
        else {
            continue;
        };
        // A change is demanded only if the column has one of the source column's former types. Any
        // other type is the user's own choice.
        let is_old = retyping.from.iter().any(|old| old.iceberg.parse().as_ref() == Ok(kind));
        if is_old && !kind.can_hold(&new) {
            needs_new_table |= !new.can_hold(kind);
            steps.push(format!(
                "column {name} is now {}, so declare {name} = \"{new}\" in `columns`",
                retyping.to.postgres
            ));
        }
    }
    // The setting `key` must match the source's key. If the source table has none, any key that the
    // user has chosen is accepted.
    if let Some(key) = alteration.table.as_ref().map(|table| &table.key)
        && !key.is_empty()
        && !options.key.is_empty()
        && (key.len() != options.key.len() || key.iter().any(|part| !options.key.contains(part)))
    {
        let mut step = format!("the key is now ({}), so set key = {key:?}", key.join(", "));
        for part in key.iter().filter(|part| !is_described && declared(part).is_none()) {
            step.push_str(&format!(", with {} in `columns`", declaration(part)));
        }
        steps.push(step);
        // A pipeline does not start on a table that lacks a column of its key.
        needs_new_table |=
            table.is_some_and(|table| key.iter().any(|part| table.named(part).is_none()));
    }
    if steps.is_empty() {
        return Ok(());
    }
    let last = match needs_new_table {
        true => "then write to a new table, which gets all rows",
        false => "the next run then replaces the table's rows",
    };
    Err(format!("the source table was altered: {}; {last}", steps.join("; ")))
}
