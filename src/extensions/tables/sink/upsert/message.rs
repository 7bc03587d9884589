//! Reads one record as a change to a table: a change event, a plain row or a tombstone.
//!
//! A *change event* describes a change of a database row, and comes from Debezium or from Purlin's
//! own PostgreSQL source. A *stand-in* is a placeholder for a large, unchanged value that the
//! source has omitted.

use crate::types::{Field, Schema, Type};
use purlin_pipelines::events::{
    Action, Dialect, Event, Key, Name, Object, SequencedRecord, SourcePosition, StandIns,
};
use purlin_pipelines::{KeyHistory, Record};
use purlin_records::typed::Part;
use std::borrow::Cow;

/// The members of a row's JSON object, as pairs of a name and the value's JSON text.
pub(in crate::sink) type Members<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

/// One record, parsed as a change.
pub(super) struct Message<'a> {
    pub(super) action: Action,
    /// The row, without the members in `unchanged`.
    pub(super) row: Object<'a>,
    /// The members whose large values the source has omitted.
    pub(super) unchanged: Vec<String>,
    /// The database table that the change comes from, if the event or a header names it.
    pub(super) source_table: Option<Name<'a>>,
    /// The event's position in the stream of Purlin's own source. It is `None` for all other
    /// records.
    pub(super) source_position: Option<SourcePosition<'a>>,
    /// The record, with what is needed to order it among the table's other changes.
    pub(super) sequenced: SequencedRecord<'a>,
    /// The old row of an update in a table without a key, where any column may have changed.
    pub(super) before: Option<Object<'a>>,
    /// Whether the value is a plain row that Debezium has extracted from a change event, with a
    /// flag that marks deletions.
    pub(super) is_flattened: bool,
    /// The record's key, parsed.
    key: Option<Key<'a>>,
    /// The change event's `op`, or `None` if the record is not a change event.
    op: Option<Cow<'a, str>>,
}

impl<'a> Message<'a> {
    pub(super) fn parse(record: &'a Record, dialect: Dialect) -> Result<Self, String> {
        let value = record.value.as_deref().map(Object::parse).transpose();
        let value = value.map_err(|error| format!("the value is not a JSON object: {error}"))?;
        let event = value.as_ref().map(Event::of).transpose()?.flatten();
        let mut message = Self {
            action: if value.is_some() { Action::Upsert } else { Action::Delete },
            row: Object::default(),
            unchanged: Vec::new(),
            source_table: event.as_ref().map_or_else(|| Name::in_header(record), Name::in_event),
            source_position: None,
            sequenced: SequencedRecord::new(record, event.as_ref()),
            before: None,
            is_flattened: false,
            key: record.key.as_deref().map(Key::parse),
            op: None,
        };
        let (Object(members), stand_ins) = match event {
            Some(event) => {
                let before = event.before.filter(|_| event.op == "u" && record.key.is_none());
                message.before = before.and_then(|json| Object::parse(json.get().as_bytes()).ok());
                (message.action, message.source_position, message.op) =
                    (event.action, event.source_position, Some(event.op));
                (event.row, event.stand_ins)
            }
            None => {
                let row = value.unwrap_or_default();
                match dialect.is_deleted(&row)? {
                    Some(is_deleted) => {
                        message.action = if is_deleted { Action::Delete } else { Action::Upsert };
                        message.is_flattened = true;
                        (row, StandIns::of_flattened(record))
                    }
                    None => (row, StandIns::of_row(record)),
                }
            }
        };
        for (name, json) in members {
            if stand_ins.omits(&name, json)? {
                message.unchanged.push(name.into_owned());
            } else {
                message.row.0.push((name, json));
            }
        }
        Ok(message)
    }

    /// Whether the message needs the table's old row to fill in its omitted values, and must be
    /// rejected without it.
    ///
    /// Among the events of Purlin's own source, only updates need the old row. That source omits
    /// values from another event, such as the insert after a change of key, only if a later event
    /// removes that row anyway. The missing values then do no harm.
    pub(super) fn needs_row(&self) -> bool {
        !self.unchanged.is_empty()
            && (self.op.as_deref() == Some("u") || self.source_position.is_none())
    }

    /// The members of the message's row. A key column that the row lacks is added from the record's
    /// key.
    pub(super) fn members(&self, record: &Record, key: &[Field]) -> Result<Members<'a>, String> {
        let mut members = members_of(&self.row);
        let record_key = &self.key;
        let has_source_key =
            self.op.is_some() || (record.value.is_none() && self.source_table.is_some());
        let source_key = record_key.as_ref().filter(|_| has_source_key);
        // A renamed column has several names, so the one that the record's key uses is chosen.
        let names = key.iter().map(|field| match record_key {
            Some(Key::Columns(columns)) => {
                field.names().find(|name| columns.get(name).is_some()).unwrap_or(&field.name)
            }
            _ => &field.name,
        });
        if let Some(other) =
            source_key.and_then(|source_key| source_key.other_columns(names.clone()))
        {
            return Err(format!("the record's key is ({other}); list those columns in `key`"));
        }
        for (field @ Field { name, kind, .. }, name_in_key) in key.iter().zip(names) {
            let has_value = |(member, json): &(Cow<'_, str>, Cow<'_, str>)| {
                json != "null" && field.names().any(|name| name == member)
            };
            if members.iter().any(has_value) {
                continue;
            }
            // A key that the pipeline has not decoded, such as an Avro key with its schema id, is
            // refused. Its bytes are often valid text, which matches no row, so a tombstone would
            // silently delete nothing.
            if !matches!(record_key, Some(Key::Columns(_))) && has_encoded_key(record) {
                return Err("the key is binary; in [decode], set key = true if it has a schema, \
                            or key_format if it is a number"
                    .to_owned());
            }
            let json = match (record_key, key.len()) {
                (Some(Key::Columns(columns)), _) => {
                    columns.get(name_in_key).map(|value| value.get().to_owned())
                }
                (Some(Key::Single(text)), 1) => Some(json_of_text(text, kind)),
                (Some(Key::Binary), 1) => return Err("the key is not UTF-8".to_owned()),
                _ => None,
            };
            let json = json.filter(|json| json != "null");
            let json = json.ok_or_else(|| format!("key column {name:?} has no value"))?;
            members.retain(|(member, _)| member != name);
            members.push((name.clone().into(), json.into()));
        }
        Ok(members)
    }

    /// Whether the record came without a key, or with a key whose text equals that of the key
    /// columns in `members`.
    pub(super) fn matches_record_key(
        &self,
        record: &Record,
        members: &Members<'_>,
        key: &[Field],
    ) -> bool {
        let replaced = match &record.key_history {
            KeyHistory::Replaced(former) => Some(former.as_deref().map(Key::parse)),
            KeyHistory::Unchanged | KeyHistory::Mapped => None,
        };
        let Some(record_key) = replaced.as_ref().unwrap_or(&self.key) else { return true };
        key.iter().all(|field| {
            let Some((name, json)) = members.iter().find(|(name, _)| field.has_name(name)) else {
                return false;
            };
            match record_key {
                Key::Columns(columns) => {
                    columns.get(name).is_some_and(|key_value| key_value.get() == json)
                }
                Key::Single(text) => json.trim_matches('"') == text,
                Key::Binary => false,
            }
        })
    }

    /// Rejects times and decimals that Debezium has encoded as numbers and bytes. Without a schema,
    /// its events name neither the unit of a time nor a decimal's scale.
    pub(super) fn refuse_debezium_encodings(&self, schema: &Schema) -> Result<(), String> {
        if (self.op.is_none() && !self.is_flattened) || self.source_position.is_some() {
            return Ok(());
        }
        for field in &schema.fields {
            let json =
                || field.names().find_map(|name| self.row.get(name)).map_or("", |json| json.get());
            let remedy = match field.kind {
                Type::Date | Type::Time | Type::Timestamp | Type::Timestamptz
                    if json().parse::<i64>().is_ok() =>
                {
                    "the unit of the time is unclear; set time.precision.mode=isostring"
                }
                // A string without a point is taken for base64, even if it has only digits, because
                // a decimal with a scale would have a point as text.
                Type::Decimal { scale: 1.., .. }
                    if json().starts_with('"') && !json().contains('.') =>
                {
                    "the decimal is in bytes, without its scale; set decimal.handling.mode=string"
                }
                _ => continue,
            };
            return Err(format!("column {:?}: {remedy} in Debezium", field.name));
        }
        Ok(())
    }
}

/// Whether the key still has a schema id, in a prefix or in a header. Decoding removes both.
fn has_encoded_key(record: &Record) -> bool {
    let Some(key) = &record.key else { return false };
    key.starts_with(&[0])
        || record
            .headers
            .iter()
            .any(|header| Part::Key.is_named_by(header) && header.value.is_some())
}

/// Converts the text of a record's key to JSON for a column of type `kind`.
fn json_of_text(text: &str, kind: &Type) -> String {
    let is_literal = match kind {
        Type::Boolean => text.parse::<bool>().is_ok(),
        Type::Int | Type::Long => text.parse::<serde_json::Number>().is_ok(),
        _ => false,
    };
    if is_literal { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

pub(in crate::sink) fn members_of<'a>(Object(members): &Object<'a>) -> Members<'a> {
    members.iter().map(|(name, json)| (name.clone(), json.get().into())).collect()
}

/// The JSON object with these members.
pub(in crate::sink) fn join(members: &Members<'_>) -> Vec<u8> {
    let bytes: usize = members.iter().map(|(name, json)| name.len() + json.len() + 4).sum();
    let mut object = Vec::with_capacity(bytes + 2);
    object.push(b'{');
    for (name, json) in members {
        if object.len() > 1 {
            object.push(b',');
        }
        serde_json::to_writer(&mut object, name).expect("invariant: a string is valid in JSON");
        object.push(b':');
        object.extend_from_slice(json.as_bytes());
    }
    object.push(b'}');
    object
}
