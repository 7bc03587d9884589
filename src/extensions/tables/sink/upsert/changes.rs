//! The net effect of the records since the last commit: the last row of each key, or its deletion.
//! The `iceberg` sink collects it in the mode `upsert`, which mirrors a source table from its
//! change events.
//!
//! A *truncation* is an event that deletes all rows of the source table. A *committed* row is
//! already in the Iceberg table.

use super::message::{Members, Message, join, members_of};
use crate::rows::Row;
use crate::sink::mapper::{Format, Mapper};
use crate::types::Type;
use bytes::Bytes;
use purlin_pipelines::events::{
    Action, DELETED, Object, REMEDY, Scales, SourcePosition, Tombstones, Truncations,
    move_truncations_before_later_events,
};
use purlin_pipelines::{KeyHistory, Origin, Record, WriteError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The memory of a changed key, besides its values.
const KEY_OVERHEAD_BYTES: usize = 256;

/// The sink's state, which is stored together with the pipeline's offsets at each commit.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct State {
    /// The name of the source table that the Iceberg table mirrors.
    pub(super) source: Option<String>,
    /// What is known of the source's truncations and keys, which decides whether a record is
    /// applied.
    pub(super) truncations: Truncations,
}

impl State {
    /// Whether a truncation that was already applied makes `message` obsolete.
    pub(super) fn covers(&self, message: &Message<'_>) -> bool {
        self.truncations.clone().admit(&message.sequenced) == Ok(false)
    }
}

/// A key's next row.
pub(super) struct NewRow {
    /// The row's position in the order of arrival.
    pub(super) serial: u64,
    /// The row's JSON, from which a later event may take the values that it omits.
    pub(super) json: Vec<u8>,
    pub(super) body: Body,
}

/// A row in the form in which the commit writes it.
pub(super) enum Body {
    /// A row that has all its values, with the table format for which it was encoded.
    Complete(Arc<Format>, Row),
    PartialRow(Box<PartialRow>),
}

/// A row whose event has omitted unchanged values, which must be taken from a committed row. They
/// may be large, and so are read only at the commit.
pub(super) struct PartialRow {
    /// The hash of the committed row's key.
    pub(super) base: u128,
    /// The names of the omitted values.
    pub(super) names: Vec<String>,
    /// The record, without its value.
    pub(super) record: Record,
}

/// The changes that the next commit makes to the table.
#[derive(Default)]
pub(super) struct Changes {
    /// The next row of each key, by the key's hash. `None` deletes the row.
    pub(super) rows: BTreeMap<u128, Option<Arc<NewRow>>>,
    /// The last truncation since the commit, which deletes the pipeline's committed rows.
    pub(super) truncation: Option<Origin>,
    pub(super) state: State,
    /// The `serial` of the newest row.
    serial: u64,
    /// The estimated memory of `rows`.
    bytes: usize,
}

/// The present row of a key.
#[derive(Clone)]
enum CurrentRow {
    /// The row is in the table, under this hash of its key.
    Committed(u128),
    /// The row waits in memory for the next commit.
    Pending(Arc<NewRow>),
}

/// The estimated memory of one changed key with its row.
fn bytes_of(row: Option<&NewRow>) -> usize {
    KEY_OVERHEAD_BYTES
        + row.map_or(0, |row| match &row.body {
            Body::Complete(_, whole) => row.json.len() + whole.bytes(),
            Body::PartialRow(partial) => {
                row.json.len() + size_of::<PartialRow>() + partial.record.bytes()
            }
        })
}

impl Changes {
    pub(super) fn new(state: State) -> Self {
        Self { state, ..Self::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds all of `records`, or none. `Mapper::prepare` must have been called for them.
    /// `is_committed` tells whether the table has a row for a key's hash.
    pub(super) fn add(
        &mut self,
        mapper: &mut Mapper,
        records: &[Record],
        is_committed: &dyn Fn(u128) -> bool,
    ) -> Result<(), WriteError> {
        let Some(format) = mapper.format().cloned() else { return Ok(()) };
        let new_changes = Self { serial: self.serial, ..Self::new(self.state.clone()) };
        let dialect = mapper.options().dialect;
        let mut batch = Batch {
            new_changes,
            earlier: self,
            is_committed,
            mapper,
            format: &format,
            last_deletion: None,
            tombstones: Tombstones::new(format.key_columns().iter().map(|field| &*field.name)),
            last_key_mismatch: None,
        };
        let mut messages = Vec::with_capacity(records.len());
        let mut rejected = Vec::new();
        for (index, record) in records.iter().enumerate() {
            match Message::parse(record, dialect) {
                Ok(message) => messages.push((index, message)),
                Err(cause) => rejected.push((index, cause)),
            }
        }
        move_truncations_before_later_events(&mut messages, |(_, message)| (0, &message.sequenced));
        for (index, message) in messages {
            rejected.extend(batch.add(&records[index], &message).err().map(|cause| (index, cause)));
        }
        if !rejected.is_empty() {
            rejected.sort_by_key(|(index, _)| *index);
            return Err(WriteError::Rejected(rejected));
        }
        let Self { rows, truncation, state, serial, .. } = batch.new_changes;
        if let Some(origin) = truncation {
            self.truncate(origin);
        }
        (self.state, self.serial) = (state, serial);
        for (hash, row) in rows {
            self.bytes += bytes_of(row.as_deref());
            self.bytes -= self.rows.insert(hash, row).map_or(0, |old| bytes_of(old.as_deref()));
        }
        Ok(())
    }

    fn truncate(&mut self, origin: Origin) {
        (self.rows, self.bytes, self.truncation) = (BTreeMap::new(), 0, Some(origin));
    }
}

/// The changes of one write, on top of the earlier ones.
struct Batch<'a> {
    /// The changes of this write, which are kept only if none of its records is bad.
    new_changes: Changes,
    /// The uncommitted changes of the earlier writes.
    earlier: &'a Changes,
    /// Tells whether the table has a row for a key's hash.
    is_committed: &'a dyn Fn(u128) -> bool,
    mapper: &'a mut Mapper,
    format: &'a Arc<Format>,
    /// The last delete event with its row. An insert at the same position in the source's log means
    /// that this row's key has changed.
    last_deletion: Option<(SourcePosition<'a>, CurrentRow)>,
    /// Checks whether a tombstone's key can be trusted to identify its row.
    tombstones: Tombstones,
    /// The last topic and partition whose record keys turned out to differ from the table's key
    /// columns.
    last_key_mismatch: Option<(&'a Arc<str>, i32)>,
}

impl<'a> Batch<'a> {
    /// Applies one record. An error means that the record is bad, and changes nothing.
    fn add(&mut self, record: &'a Record, message: &Message<'a>) -> Result<(), String> {
        match (&message.source_table, &self.new_changes.state.source) {
            (Some(name), Some(source)) if name.is(source) => {}
            // A pipeline's filter that drops the records of other tables lets their tombstones
            // through, so such a tombstone is ignored, and is not a bad record.
            (Some(_), _) if record.value.is_none() => return Ok(()),
            (Some(name), Some(source)) => {
                return Err(format!(
                    "it is from table {name}, but this table is a copy of {source}; filter it out"
                ));
            }
            _ => {}
        }
        if !self.new_changes.state.truncations.admit(&message.sequenced)? {
            return Ok(());
        }
        if record.value.is_none()
            && !self.tombstones.admit(&mut self.new_changes.state.truncations, record)?
        {
            return Ok(());
        }
        match message.action {
            Action::Truncate => {
                Scales::note_truncation(&mut self.new_changes.state.truncations, record);
                self.new_changes.truncate(record.origin.clone());
            }
            Action::Delete => {
                self.scales(record).admit_deletion(&self.new_changes.state.truncations)?;
                let hash = self.mapper.key_hash(
                    record,
                    &join(&message.members(record, self.format.key_columns())?),
                )?;
                if message.source_position.is_some() {
                    self.last_deletion =
                        message.source_position.clone().zip(self.current_row(hash));
                }
                self.new_changes.rows.insert(hash, None);
                if record.value.is_some() {
                    self.tombstones.note_deletion(&mut self.new_changes.state.truncations, record);
                }
            }
            Action::Upsert => {
                self.upsert(record, message)?;
                if message.source_table.is_some() || message.is_flattened {
                    self.scales(record).note_row(&mut self.new_changes.state.truncations, record);
                }
            }
        }
        if let Some(name) = &message.source_table {
            self.new_changes.state.source.get_or_insert_with(|| name.to_string());
        }
        Ok(())
    }

    /// How many digits after the point the numbers in the record's key have. The keys 1.0 and 1.00
    /// name the same row but hash to different partitions, so a deletion of one could arrive after
    /// a newer row of the other, and remove it. These counts let the sink refuse such a deletion.
    /// They are empty if the settings accept that risk.
    fn scales(&self, record: &Record) -> Scales {
        if self.mapper.options().dialect.accepts_respelled_keys {
            return Scales::default();
        }
        let fixed = self.format.key_columns().iter().filter_map(|field| match field.kind {
            Type::Int | Type::Long => Some((&*field.name, 0)),
            Type::Decimal { scale, .. } => Some((&*field.name, scale.into())),
            _ => None,
        });
        Scales::of(record, fixed)
    }

    /// The present row of the key with this hash, or `None` if the key has no row.
    fn current_row(&self, hash: u128) -> Option<CurrentRow> {
        for changes in [&self.new_changes, self.earlier] {
            match changes.rows.get(&hash) {
                Some(row) => return row.clone().map(CurrentRow::Pending),
                None if changes.truncation.is_some() => return None,
                None => {}
            }
        }
        (self.is_committed)(hash).then_some(CurrentRow::Committed(hash))
    }

    fn upsert(&mut self, record: &'a Record, message: &Message<'_>) -> Result<(), String> {
        if record.value_schema.is_none() && self.mapper.options().subject.is_none() {
            message.refuse_debezium_encodings(self.format.schema())?;
        }
        let mut members = message.members(record, self.format.key_columns())?;
        if message.is_flattened && self.format.schema().named(DELETED).is_none() {
            members.retain(|(name, _)| name != DELETED);
        }
        let before = message.before.as_ref().map(|row| join(&members_of(row)));
        let old_hash = before.map(|json| self.mapper.key_hash(record, &json)).transpose()?;
        let mut partial = None;
        if !message.unchanged.is_empty() {
            let hash = self.mapper.key_hash(record, &join(&members))?;
            let moved = self.last_deletion.as_ref().filter(|(source_position, _)| {
                message.source_position.as_ref() == Some(source_position)
            });
            match moved
                .map(|(_, base)| base.clone())
                .or_else(|| self.current_row(old_hash.unwrap_or(hash)))
            {
                Some(base) => {
                    partial =
                        inherit_unchanged_values(&base, &message.unchanged, record, &mut members)
                }
                None if message.needs_row() => {
                    return Err(format!(
                        "it lacks an unchanged value, and the table has no row to keep that from; {REMEDY}"
                    ));
                }
                None => {}
            }
        }
        let json = join(&members);
        let row = self.mapper.row(record, &json)?;
        let hash = row.key_hash();
        if self.last_key_mismatch != record.origin.partition()
            && !message.matches_record_key(record, &members, self.format.key_columns())
        {
            self.note_key_mismatch(record, hash);
        }
        let body =
            partial.map_or_else(|| Body::Complete(self.format.clone(), row), Body::PartialRow);
        self.new_changes.serial += 1;
        self.new_changes.rows.extend(old_hash.map(|hash| (hash, None)));
        self.new_changes
            .rows
            .insert(hash, Some(Arc::new(NewRow { serial: self.new_changes.serial, json, body })));
        Ok(())
    }

    /// Notes a mismatch if a tombstone with the record's key would not delete the row with this
    /// hash. A key that does not fit the columns is not noted, because its tombstone is rejected
    /// anyway.
    fn note_key_mismatch(&mut self, record: &'a Record, hash: u128) {
        let tombstone = Record {
            key: record.topic_key().cloned(),
            key_history: KeyHistory::Unchanged,
            value: None,
            ..record.clone()
        };
        let tombstone_hash = Message::parse(&tombstone, self.mapper.options().dialect)
            .and_then(|message| message.members(&tombstone, self.format.key_columns()))
            .and_then(|members| self.mapper.key_hash(&tombstone, &join(&members)));
        match tombstone_hash {
            Ok(tombstone_hash) if tombstone_hash == hash => return,
            Ok(_) => {
                self.tombstones.note_other_key(&mut self.new_changes.state.truncations, record)
            }
            Err(_) => {}
        }
        self.last_key_mismatch = record.origin.partition();
    }
}

/// Adds the unchanged values that are in memory to `members`, and returns a `PartialRow` for those
/// that must be read from a committed row, if there are any.
fn inherit_unchanged_values(
    base: &CurrentRow,
    unchanged: &[String],
    record: &Record,
    members: &mut Members<'_>,
) -> Option<Box<PartialRow>> {
    let mut names = unchanged.to_vec();
    // A value that `members` already has, because the record's key supplied it, is not inherited.
    names.retain(|name| !members.iter().any(|(member, _)| member == name));
    let base = match base {
        CurrentRow::Committed(hash) => *hash,
        CurrentRow::Pending(row) => {
            let old = Object::parse(&row.json).unwrap_or_default();
            for name in &names {
                members.extend(
                    old.get(name).map(|value| (name.clone().into(), value.get().to_owned().into())),
                );
            }
            let Body::PartialRow(partial) = &row.body else { return None };
            names.retain(|name| partial.names.contains(name));
            partial.base
        }
    };
    (!names.is_empty())
        .then(|| Box::new(PartialRow { base, names, record: copy_without_value(record) }))
}

/// A copy without the value, which keeps no fetched batch in memory.
fn copy_without_value(record: &Record) -> Record {
    let copy = |bytes: Option<&[u8]>| bytes.map(Bytes::copy_from_slice);
    let mut record = Record { key: copy(record.key.as_deref()), value: None, ..record.clone() };
    for header in &mut record.headers {
        header.key = Bytes::copy_from_slice(&header.key);
        header.value = copy(header.value.as_deref());
    }
    record
}
