//! Decodes the records that the PostgreSQL sink receives into changes to its tables. A record is a
//! change event, a plain JSON row or a tombstone.
//!
//! A table or column name in a record never reaches SQL. It only selects among the configured
//! tables and their columns.

use super::debezium::Producer;
use crate::events::{
    self, DELETED, Dialect, Event, Key, Name, Object, Scales, SequencedRecord, SourcePosition,
    StandIns,
};
use crate::origin::Origin;
use crate::postgres::catalog::{Table, list};
use crate::postgres::values::JsonColumnForm;
use crate::record::Record;
use serde_json::value::RawValue;
use std::borrow::Cow;

/// How rows are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Replaces the row with the same key.
    Upsert,
    /// Always adds a row.
    Insert,
}

/// A column's part of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cell<'a> {
    /// The change omits the column, which keeps its value or gets its default.
    Absent,
    Null,
    Text(Cow<'a, str>),
}

impl Cell<'_> {
    /// The value, unless it is absent or NULL.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Absent | Self::Null => None,
        }
    }
}

/// What to do to a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Action {
    Insert,
    Upsert,
    Delete,
    Truncate,
    /// In a table without a key, removes one row that equals `before`, and adds `cells`, if any.
    Replace,
    /// Gives the row with the key in `before` the key in `cells`.
    Move,
}

/// The change that one record makes to a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Change<'a> {
    /// The record's index in its batch.
    pub(super) record: usize,
    /// The table's index.
    pub(super) table: usize,
    pub(super) action: Action,
    /// One cell for each column. An upsert or delete has text in all key columns.
    pub(super) cells: Vec<Cell<'a>>,
    /// The cells of the old row, or none.
    pub(super) before: Vec<Cell<'a>>,
    /// The event's position in the stream of Purlin's PostgreSQL source, if it came from there.
    pub(super) source_position: Option<SourcePosition<'a>>,
    /// The record, with the information that tells whether it precedes a truncation of the table.
    pub(super) sequenced: SequencedRecord<'a>,
    /// Whether the change comes from a source database, where triggers and foreign keys have
    /// already acted on it.
    pub(super) is_replicated: bool,
    /// Whether the change was an update in the source database.
    pub(super) is_update: bool,
    /// Whether the event omits large values that the update left unchanged, so that the stored ones
    /// must be kept.
    pub(super) is_partial: bool,
    /// Whether the row that the record changes must exist. If it does not, the record is bad, which
    /// means that the sink cannot apply it.
    pub(super) needs_row: bool,
    /// Whether later events bring back the rows that this change removes, under a new key or in a
    /// new copy of the source table's rows.
    pub(super) is_followed_by_rows: bool,
    /// Whether the record's Kafka key differs from the row's primary key. A tombstone with that
    /// Kafka key would then not delete the row.
    pub(super) has_mismatched_record_key: bool,
    /// Whether the stored key must have the same text as this change's key. The keys 1.0 and 1.00
    /// are equal in PostgreSQL, but hash to different partitions, so their records have no order.
    /// If the source deletes 1.0 and then inserts 1.00, the insertion may arrive first, and the
    /// deletion would remove the new row.
    pub(super) needs_same_key_text: bool,
    /// How many decimal places the key's numbers have. A column with a fixed scale stores 1.0 and
    /// 1.00 alike, so `needs_same_key_text` cannot tell them apart there. From these counts, the
    /// sink notices that one key may have two texts, and refuses a deletion that could remove a
    /// newer row.
    pub(super) scales: Scales,
}

/// A change of key arrives as a deletion and an insertion. This joins them into an update in two
/// cases: the insertion omits large unchanged values, which would be lost with the deleted row, or
/// the deletion would trigger a foreign key's action, such as a cascade. Both must come from one
/// partition, in order.
pub(super) fn join_key_changes(
    changes: &mut [Change<'_>],
    tables: &[Table],
    records: &[Record],
    triggers_foreign_keys: impl Fn(&Change<'_>) -> bool,
) {
    for index in 0..changes.len() {
        let [old, later @ ..] = &mut changes[index..] else { return };
        if old.action != Action::Delete || old.source_position.is_none() {
            continue;
        }
        // A tombstone may come between the two.
        let is_second_half = |new: &&Change<'_>| {
            (new.action, new.table, &new.source_position)
                == (Action::Upsert, old.table, &old.source_position)
                && records[new.record].origin.partition() == records[old.record].origin.partition()
        };
        if let Some(new) = later.iter().take(2).find(is_second_half)
            && (new.is_partial || triggers_foreign_keys(old))
            && !tables[old.table].key_columns().any(|column| column.is_identity)
        {
            old.before = std::mem::replace(&mut old.cells, new.cells.clone());
            (old.action, old.is_followed_by_rows) = (Action::Move, false);
        }
    }
}

/// The sink's tables and rules.
pub(super) struct Decoder {
    pub(super) tables: Vec<Table>,
    pub(super) mode: Mode,
    /// Whether deletes, tombstones and truncations are applied.
    pub(super) deletes: bool,
    /// The setting `debezium_types`: whether times and decimals have Debezium's default encodings.
    pub(super) has_debezium_types: Option<bool>,
    /// The settings for Kafka Connect's formats, such as rows that are marked with `__deleted`.
    pub(super) dialect: Dialect,
}

impl Decoder {
    /// Decodes the record at `index` of its batch. Returns `None` for a deletion that the settings
    /// leave out, or a tombstone of another table. An error means that the record is bad. `sources`
    /// has the name of the source table that each target table replicates. The first change to a
    /// target sets it.
    pub(super) fn decode<'a>(
        &self,
        index: usize,
        record: &'a Record,
        sources: &mut [Option<String>],
    ) -> Result<Option<Change<'a>>, String> {
        let value = record.value.as_deref().map(Object::parse).transpose();
        let value = value.map_err(|error| format!("the value is not a JSON object: {error}"))?;
        let mut event = value.as_ref().map(Event::of).transpose()?.flatten();
        let plain = value.as_ref().filter(|_| event.is_none());
        // A flattened row is a change event that Debezium has reduced to a plain row. This is
        // `Some` for one, and tells whether it is marked as deleted.
        let flattened = plain.map(|row| self.dialect.is_deleted(row)).transpose()?.flatten();
        let action = match (&value, event.as_ref().map(|event| event.action)) {
            _ if flattened == Some(true) => Action::Delete,
            (None, _) | (_, Some(events::Action::Delete)) => Action::Delete,
            (_, Some(events::Action::Truncate)) => Action::Truncate,
            _ if self.mode == Mode::Insert => Action::Insert,
            _ => Action::Upsert,
        };
        if matches!(action, Action::Delete | Action::Truncate) {
            if !self.deletes {
                return Ok(None);
            }
            if self.mode == Mode::Insert {
                return Err("mode \"insert\" does not delete; set `deletes = false` to ignore \
                            deletions"
                    .to_owned());
            }
        }
        let name = match &event {
            Some(event) => Name::in_event(event),
            // Plain rows that are only added, as to an audit log, may come from any table.
            None if self.mode == Mode::Insert => None,
            None => Name::in_header(record),
        };
        let target = match self.route(record, name.as_ref(), event.is_some()) {
            Ok(target) => target,
            // A pipeline's filter that drops the records of other tables lets their tombstones
            // through, so such a tombstone is not a bad record.
            Err(_) if value.is_none() => return Ok(None),
            Err(cause) => return Err(cause),
        };
        let table = &self.tables[target];
        match (&name, &sources[target]) {
            (Some(name), Some(source)) if name.is(source) => {}
            (Some(_), Some(_)) if value.is_none() => return Ok(None),
            (Some(name), None) if value.is_none() && name.table != table.name => return Ok(None),
            (Some(name), Some(source)) => {
                return Err(format!(
                    "it is from table {name}, but table {} is a copy of {source} (see \
                     purlin_sources); add a table for it to `tables`, or filter it out",
                    table.label()
                ));
            }
            // The source's name will be stored in a `text` column, which cannot hold NUL.
            (Some(name), None) if name.to_string().contains('\0') => {
                return Err("its table's name contains NUL".to_owned());
            }
            _ => {}
        }
        let has_header = Name::in_header(record).is_some();
        let mut change = Change {
            record: index,
            table: target,
            action,
            cells: vec![Cell::Absent; table.columns.len()],
            before: Vec::new(),
            sequenced: SequencedRecord::new(record, event.as_ref()),
            source_position: event.as_mut().and_then(|event| event.source_position.take()),
            is_replicated: self.mode == Mode::Upsert
                && (event.is_some() || has_header || flattened.is_some()),
            is_update: event.as_ref().is_some_and(|event| event.op == "u"),
            is_partial: false,
            needs_row: false,
            is_followed_by_rows: event.as_ref().is_some_and(Event::is_followed_by_rows),
            has_mismatched_record_key: false,
            needs_same_key_text: false,
            scales: Scales::default(),
        };
        let has_key = matches!(action, Action::Upsert | Action::Delete);
        let keyless_event = event.as_ref().filter(|event| {
            has_key && (event.is_keyless() || (table.key.is_empty() && record.key.is_none()))
        });
        let has_source_key = event.is_some() || (value.is_none() && name.is_some());
        if has_key && has_source_key && keyless_event.is_none() && !table.key.is_empty() {
            check_key(table, record.key.as_deref())?;
        }
        let is_deletion = action == Action::Delete;
        // A stand-in is the placeholder that an update has instead of a large value that it left
        // unchanged.
        let (row, json_column_form, stand_ins) = match &event {
            Some(event) => (Some(&event.row), JsonColumnForm::Quoted, &event.stand_ins),
            None if flattened.is_some() => {
                (value.as_ref(), JsonColumnForm::Either, &StandIns::of_flattened(record))
            }
            None if has_header => {
                (value.as_ref(), JsonColumnForm::Either, &StandIns::of_row(record))
            }
            None => (value.as_ref(), JsonColumnForm::Inline, &StandIns::of_row(record)),
        };
        let producer = match &event {
            Some(event) => self.producer(record, event.source_position.is_none()),
            // A tombstone has only its key.
            None => self.producer(record, value.is_none() || flattened.is_some()),
        };
        let drops_marker =
            flattened.is_some() && table.columns.iter().all(|column| column.name != DELETED);
        let mut fields = Vec::with_capacity(table.columns.len());
        for field @ (name, json) in row.iter().flat_map(|row| &row.0) {
            if drops_marker && name == DELETED {
                continue;
            }
            // A placeholder for an unchanged value is left out, except in insert mode, where the
            // setting `unchanged_values` has already let it through to be stored.
            if self.mode == Mode::Insert || !stand_ins.omits(name, json)? {
                fields.push(field);
            } else if keyless_event.is_some() {
                return Err(format!("column {name} lacks its unchanged value; {}", events::REMEDY));
            } else {
                change.is_partial = true;
            }
        }
        let key_only = is_deletion && keyless_event.is_none();
        fill_cells(
            table,
            fields.into_iter(),
            json_column_form,
            producer,
            key_only,
            &mut change.cells,
        )?;
        // A change that omits values needs an existing row to keep them from. The exception is the
        // insert with which Purlin's source completes a change of key: it omits values only if a
        // later event removes the row.
        change.needs_row =
            change.is_partial && (change.is_update || change.source_position.is_none());
        let lacking = |cells: &[Cell<'_>]| {
            table.key.iter().copied().find(|&column| cells[column].text().is_none())
        };
        if let Some(event) = keyless_event {
            change.action =
                if is_deletion || change.is_update { Action::Replace } else { Action::Insert };
            if is_deletion {
                change.before = std::mem::take(&mut change.cells);
            } else if change.is_update {
                let before =
                    event.before.and_then(|json| Object::parse(json.get().as_bytes()).ok());
                change.before = vec![Cell::Absent; table.columns.len()];
                fill_cells(
                    table,
                    before.unwrap_or_default().0.iter(),
                    json_column_form,
                    producer,
                    false,
                    &mut change.before,
                )?;
            }
            if change.action == Action::Replace
                && change.before.iter().all(|cell| *cell == Cell::Absent)
            {
                return Err("the event has neither a key nor a `before` row".to_owned());
            }
        } else if has_key && lacking(&change.cells).is_some() {
            fill_cells_from_key(table, record.key.as_deref(), producer, &mut change.cells)?;
            match lacking(&change.cells).map(|column| &table.columns[column]) {
                None => {}
                // The server generates the key, as for a serial column.
                Some(column)
                    if event.is_none()
                        && !is_deletion
                        && !column.is_required
                        && !change.is_partial =>
                {
                    change.action = Action::Insert;
                }
                Some(column) => return Err(format!("key column {} has no value", column.name)),
            }
        }
        if let Some(name) = name.filter(|_| value.is_some()) {
            sources[target].get_or_insert_with(|| name.to_string());
        }
        Ok(Some(change))
    }

    /// Decides whether the record's values are read in Debezium's encodings. `may_be_debezium`
    /// tells whether the record's form allows that, and matters only if `debezium_types` is not
    /// set.
    fn producer(&self, record: &Record, may_be_debezium: bool) -> Producer {
        match self.has_debezium_types {
            _ if Name::in_header(record).is_some() => Producer::Other,
            Some(true) => Producer::DeclaredDebezium,
            None if may_be_debezium => Producer::Debezium,
            Some(false) | None => Producer::Other,
        }
    }

    /// Returns the key cells of the row that a tombstone with this record's key would delete, or
    /// `None` if such a tombstone would be a bad record.
    pub(super) fn row_for_key<'a>(
        &self,
        table: &Table,
        record: &'a Record,
    ) -> Option<Vec<Cell<'a>>> {
        let key = record.topic_key()?;
        let mut cells = vec![Cell::Absent; table.columns.len()];
        fill_cells_from_key(table, Some(key), self.producer(record, true), &mut cells).ok()?;
        table.key.iter().all(|column| cells[*column].text().is_some()).then_some(cells)
    }

    /// If the sink's only table has no source table yet, assigns it one of the same name from the
    /// batch. Otherwise, the table of the batch's first record would become its source.
    pub(super) fn prefer_same_name(&self, records: &[Record], sources: &mut [Option<String>]) {
        if let (Mode::Upsert, [table], [source @ None]) = (self.mode, &self.tables[..], sources) {
            let rows = records.iter().filter(|record| record.value.is_some());
            let names = rows.filter_map(Name::in_header).filter(|name| name.table == table.name);
            let nearest = names.min_by_key(|name| name.schema != table.schema);
            *source = nearest.map(|name| name.to_string());
        }
    }

    /// Returns the target table that replicates the record's source table, or that has no source
    /// yet and would take it.
    pub(super) fn target_table_for(
        &self,
        record: &Record,
        sources: &[Option<String>],
    ) -> Option<&Table> {
        let name = Name::in_header(record)?;
        let target = self.route(record, Some(&name), false).ok()?;
        sources[target].as_ref().is_none_or(|source| name.is(source)).then(|| &self.tables[target])
    }

    /// Picks a record's target table. If there are several, it takes the one that the record names.
    /// Otherwise it goes by the end of the topic's name, except for an event that names an unknown
    /// table.
    fn route(
        &self,
        record: &Record,
        name: Option<&Name<'_>>,
        is_event: bool,
    ) -> Result<usize, String> {
        if self.tables.len() == 1 {
            return Ok(0);
        }
        let named = name.map(|name| self.find(&name.schema, &name.table));
        match (named, &record.origin) {
            (Some(matched), _) if matched.is_ok() || is_event => matched,
            (_, Origin::Topic { topic, .. }) => {
                let mut parts = topic.rsplit('.');
                let table = parts.next().unwrap_or_default();
                self.find(parts.next().unwrap_or_default(), table)
            }
            _ => Err("the record names no table".to_owned()),
        }
    }

    /// The index of the table with this schema and name, or else of the only one with this name.
    fn find(&self, schema: &str, name: &str) -> Result<usize, String> {
        let mut same_name = self.tables.iter().enumerate().filter(|(_, table)| table.name == name);
        let exact = same_name.clone().find(|(_, table)| table.schema == schema);
        let matched = exact.or_else(|| same_name.next().filter(|_| same_name.next().is_none()));
        matched
            .map(|(index, _)| index)
            .ok_or_else(|| format!("`tables` does not list table {name}"))
    }
}

/// Fails if the record's key names other columns than the table's key. Distinct rows would then
/// merge, or deleted rows would remain.
fn check_key(table: &Table, key: Option<&[u8]>) -> Result<(), String> {
    let columns = table.key_columns().map(|column| &*column.name);
    let Some(matched) = key.and_then(|key| Key::parse(key).other_columns(columns)) else {
        return Ok(());
    };
    Err(format!(
        "the record's key is ({matched}), but that of table {} is ({}); give both tables the same key",
        table.label(),
        list(table.key_columns().map(|column| column.name.clone())),
    ))
}

/// Converts JSON fields into the `cells` of their columns. With `key_only`, fields outside the key
/// are ignored.
fn fill_cells<'a, 'b>(
    table: &Table,
    fields: impl Iterator<Item = &'b (Cow<'a, str>, &'a RawValue)>,
    json_column_form: JsonColumnForm,
    producer: Producer,
    key_only: bool,
    cells: &mut [Cell<'a>],
) -> Result<(), String>
where
    'a: 'b,
{
    for (column_index, (name, json)) in fields.enumerate() {
        // Fields usually come in the order of the columns.
        let index = match table.columns.get(column_index) {
            Some(column) if column.name == *name => Some(column_index),
            _ => table.columns.iter().position(|column| column.name == *name),
        };
        if key_only && !index.is_some_and(|index| table.key.contains(&index)) {
            continue;
        }
        let index = index.ok_or_else(|| {
            let remedy = if name == DELETED {
                events::FLATTENED_DELETES_HINT
            } else {
                "add it with ALTER TABLE"
            };
            format!("table {} has no column {name}; {remedy}", table.label())
        })?;
        let column = &table.columns[index];
        if !column.is_generated {
            let text = producer.convert(column, json, 0).and_then(|converted| match converted {
                Some(json) => Ok(column
                    .format
                    .text(&json, json_column_form)?
                    .map(|text| text.into_owned().into())),
                None => column.format.text(json, json_column_form),
            });
            let text = text.map_err(|cause| format!("column {name}: {cause}"))?;
            cells[index] = text.map_or(Cell::Null, Cell::Text);
        }
    }
    Ok(())
}

/// Takes missing key columns from the record's key: a JSON object, or the text of a single column.
fn fill_cells_from_key<'a>(
    table: &Table,
    key: Option<&'a [u8]>,
    producer: Producer,
    cells: &mut [Cell<'a>],
) -> Result<(), String> {
    let Some(key) = key.map(Key::parse) else { return Ok(()) };
    if let Key::Columns(object) = &key {
        let mut matched = vec![Cell::Absent; cells.len()];
        fill_cells(table, object.0.iter(), JsonColumnForm::Quoted, producer, true, &mut matched)?;
        for (cell, matched) in cells.iter_mut().zip(matched) {
            if cell.text().is_none() && matched.text().is_some() {
                *cell = matched;
            }
        }
    } else if let [column] = table.key[..] {
        let Key::Single(text) = key else { return Err("the key is not UTF-8".to_owned()) };
        cells[column] = Cell::Text(text);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutations;
    use crate::postgres::catalog::Column;
    use crate::postgres::values::Format;
    use tokio_postgres::types::Type;

    #[test]
    fn a_mutated_record_is_rejected_or_gives_a_change_with_its_key() {
        let column = |name: &str, of: Type, is_array| Column {
            name: name.to_owned(),
            format: Format::of(of.oid(), is_array),
            is_required: true,
            ..Column::default()
        };
        let table = Table {
            oid: 1,
            schema: "public".to_owned(),
            name: "t".to_owned(),
            is_partitioned: false,
            columns: vec![column("id", Type::INT4, false), column("b", Type::BYTEA, true)],
            key: vec![0],
        };
        let decoder = Decoder {
            tables: vec![table],
            mode: Mode::Upsert,
            deletes: true,
            has_debezium_types: None,
            dialect: Dialect::default(),
        };
        let check = |value: Vec<u8>| {
            let origin = Origin::Topic { topic: "t".into(), partition: 0, offset: 0 };
            let record = Record::new(None, Some(value.into()), origin);
            let change = decoder.decode(0, &record, &mut [None]).ok().flatten()?;
            let needs_key = matches!(change.action, Action::Upsert | Action::Delete);
            assert!(!needs_key || change.cells[0].text().is_some(), "{record:?}");
            Some(change.action)
        };
        let samples = [
            r#"{"id":1,"b":[["AP8="],[null]]}"#,
            r#"{"op":"u","after":{"id":"\u0031","b":"__debezium_unavailable_value"},"source":
                {"table":"t","generation":"g","sequence":"[\"1\",\"2\"]","unchanged":["b"]}}"#,
            r#"{"op":"d","before":{"id":1},"source":{"schema":"public","table":"t"}}"#,
            r#"{"op":"u","before":{"id":1},"after":{"id":2},"source":{"table":"t","keyless":true}}"#,
        ];
        let actions = samples.map(|sample| check(sample.into()));
        assert_eq!(
            actions,
            [Action::Upsert, Action::Upsert, Action::Delete, Action::Replace].map(Some)
        );
        assert!(mutations::of(&samples, 20_000).filter_map(check).count() > 100);
    }
}
