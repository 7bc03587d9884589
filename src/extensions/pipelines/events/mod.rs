//! How sinks read change events, their keys and their truncations. A change event describes a
//! change of a database table, and a truncation is one that empties the table. "The source" is
//! Purlin's PostgreSQL source.
//!
//! A record without a value is a tombstone, which deletes the row of its [`Key`]. A value is an
//! [`Event`], or else a plain row.

mod dialect;
mod log_position;
mod object;
mod scales;
mod sequence;
mod stand_in;
mod tombstones;
mod truncations;
mod wrapper;

pub use dialect::{DELETED, Dialect};
pub(super) use dialect::{DialectStep, FLATTENED_DELETES_HINT};
pub use object::{Object, Text, string};
pub use scales::Scales;
pub(super) use sequence::{Sequence, sequence_of};
pub use stand_in::{REMEDY, StandIns};
pub use tombstones::Tombstones;
pub use truncations::{SequencedRecord, Truncations, move_truncations_before_later_events};
pub(super) use truncations::{
    is_raw_truncation_copy, is_transformed, is_truncation_copy, keep_source_position,
    truncation_key,
};

use super::record::Record;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

/// The header with `schema.table` on the source's records. Tombstones, and the results of a
/// transform, have no other sign of their table.
pub(super) const TABLE_HEADER: &str = "purlin.table";

/// The value of [`TABLE_HEADER`].
pub(super) fn table_of(record: &Record) -> Option<&[u8]> {
    record.headers.iter().find(|header| header.key == TABLE_HEADER)?.value.as_deref()
}

/// The header of an event that contains the placeholder `UNCHANGED`. A column's real value could be
/// the same text, so the header has a JSON list of the columns in which the text is a placeholder.
/// A transform may replace the event, but it keeps this header.
pub(super) const UNCHANGED_HEADER: &str = "purlin.unchanged";

/// Debezium's placeholder (*stand-in*) for a large value that an update left unchanged.
/// PostgreSQL's WAL omits such a value.
pub(super) const UNCHANGED: &str = "__debezium_unavailable_value";

/// What an event does to its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Upsert,
    Delete,
    Truncate,
}

/// A change event in Debezium's envelope.
pub struct Event<'a> {
    /// Debezium's code of the operation: `c` (create), `r` (read in a snapshot), `u` (update), `d`
    /// (delete) or `t` (truncate).
    pub op: Cow<'a, str>,
    pub action: Action,
    /// The row before the change, if the event has it.
    pub before: Option<&'a RawValue>,
    /// `before` for a delete, and otherwise `after`.
    pub row: Object<'a>,
    /// The event's `source` member, which says where the change comes from.
    pub source: Object<'a>,
    /// The event's position, if it comes from Purlin's PostgreSQL source and not from Debezium.
    pub source_position: Option<SourcePosition<'a>>,
    /// Which columns have a stand-in instead of a large value that the update left unchanged.
    pub stand_ins: StandIns<'a>,
    /// When the connector handled the event, by the connector's clock.
    handled_us: Option<u64>,
}

impl<'a> Event<'a> {
    /// `None` if `value` is a plain row.
    pub fn of(value: &Object<'a>) -> Result<Option<Self>, String> {
        let (Some(op), Some(source)) = (value.string("op"), value.object("source")) else {
            return Ok(None);
        };
        if op != "t" && value.get("before").or(value.get("after")).is_none() {
            return Ok(None);
        }
        let (action, row) = match &*op {
            "c" | "r" | "u" => {
                (Action::Upsert, value.object("after").ok_or("the event has no `after` row")?)
            }
            "d" => (Action::Delete, value.object("before").unwrap_or_default()),
            "t" => (Action::Truncate, Object::default()),
            _ => return Err("the event's `op` is not one of c, r, u, d and t".to_owned()),
        };
        let source_position = source.string("generation").and_then(|generation| {
            let sequence = source.string("sequence")?;
            let [commit, change]: [&str; 2] = serde_json::from_str(&sequence).ok()?;
            Some(SourcePosition {
                generation,
                sequence: (commit.parse().ok()?, change.parse().ok()?),
            })
        });
        let unchanged = source_position.is_some().then(|| {
            let list = source.get("unchanged");
            list.and_then(|list| serde_json::from_str(list.get()).ok()).unwrap_or_default()
        });
        let stand_ins = unchanged.map_or(StandIns::Unlisted, StandIns::Listed);
        let in_us = || value.positive("ts_ms")?.checked_mul(1000);
        let before = value.get("before");
        let handled_us = value.positive("ts_us").or_else(in_us);
        Ok(Some(Self { op, action, before, row, source, source_position, stand_ins, handled_us }))
    }

    /// Whether the source has marked the event's table as having no key.
    pub fn is_keyless(&self) -> bool {
        self.source.get("keyless").is_some_and(|flag| flag.get() == "true")
    }

    /// Whether the event removes rows that later events insert again. That holds for the delete
    /// that stands for a change of a row's key, and for the truncation that begins a new snapshot.
    pub fn is_followed_by_rows(&self) -> bool {
        match self.action {
            Action::Delete => self.source.get("rekeyed").is_some_and(|flag| flag.get() == "true"),
            Action::Truncate => self.source.string("snapshot").is_some_and(|flag| flag == "true"),
            Action::Upsert => false,
        }
    }
}

/// An event's position in the stream of Purlin's source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourcePosition<'a> {
    /// The random name of the source's history, which changes when the source starts anew.
    /// Sequences of different generations cannot be compared.
    pub generation: Cow<'a, str>,
    /// The commit's LSN, and the number of the change within its transaction.
    pub sequence: (u64, i64),
}

/// A record's key, which gives the key columns that its value lacks.
pub enum Key<'a> {
    /// A JSON object.
    Columns(Object<'a>),
    /// The text of a single column, without the quotes of a JSON string.
    Single(Cow<'a, str>),
    /// A key that is not UTF-8.
    Binary,
}

impl<'a> Key<'a> {
    pub fn parse(key: &'a [u8]) -> Self {
        match (Object::parse(key), str::from_utf8(key)) {
            (Ok(columns), _) => Self::Columns(columns),
            (_, Ok(text)) => {
                Self::Single(serde_json::from_str(text).map_or(text.into(), |Text(text)| text))
            }
            _ => Self::Binary,
        }
    }

    /// Returns the key's column names as a list, if they differ from `columns`. A sink that
    /// identified rows by `columns` would then merge distinct rows, or keep deleted ones.
    pub fn other_columns<'b>(&self, columns: impl Iterator<Item = &'b str>) -> Option<String> {
        let Self::Columns(members) = self else { return None };
        let matching: Option<usize> = columns.map(|name| members.get(name).map(|_| 1)).sum();
        (matching != Some(members.0.len()))
            .then(|| members.0.iter().map(|(name, _)| &**name).collect::<Vec<_>>().join(", "))
    }
}

/// The source table of a record.
pub struct Name<'a> {
    pub schema: Cow<'a, str>,
    pub table: Cow<'a, str>,
}

impl<'a> Name<'a> {
    pub fn in_event(event: &Event<'a>) -> Option<Self> {
        let schema = event.source.string("schema").unwrap_or_default();
        Some(Self { schema, table: event.source.string("table")? })
    }

    pub fn in_header(record: &'a Record) -> Option<Self> {
        let (schema, table) = str::from_utf8(table_of(record)?).ok()?.split_once('.')?;
        Some(Self { schema: schema.into(), table: table.into() })
    }

    /// Whether `label` is this table's name, in the form `schema.table`.
    pub fn is(&self, label: &str) -> bool {
        let rest = label.strip_prefix(&*self.schema).and_then(|rest| rest.strip_prefix('.'));
        rest == Some(&*self.table)
    }
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.table)
    }
}
