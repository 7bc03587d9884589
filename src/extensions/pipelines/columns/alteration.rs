//! How a source table has changed, so that a sink notices if its table still has the old columns.
//!
//! When a PostgreSQL table is altered, the source *copies* it again: it sends a truncate event and
//! then all rows. Those records carry an `Alteration` in a header.

use super::{
    ALTERATION_HEADER, ColumnType, Description, GONE_HEADER, SUPERSEDED_HEADER, SourceColumn,
};
use crate::events::{Action, Event, Object};
use crate::record::Record;
use purlin_base::protocol::records::Header;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most earlier names and types of a table's columns that a source tells its sinks about.
const FORMER_COLUMNS_MAX: usize = 64;

/// The changes to a table's columns. They accumulate from the table's first copy on, because a sink
/// may skip some copies, and must still learn of every change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Alteration {
    /// The names that no column has any more, each with the column's new name unless it was
    /// dropped.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub gone: BTreeMap<String, Option<String>>,
    /// The changes of type, by the columns' present names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub retyped: BTreeMap<String, Retyping>,
    /// The types that the names in `gone` have had. Only the source keeps them, to report a change
    /// of type if a column takes such a name again.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    former_types: BTreeMap<String, Vec<ColumnType>>,
    /// Whether `gone` may lack names, because an earlier release ran the source and did not store
    /// them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
    /// The table as it is now. Only the alteration on a truncate event has it, and only if no
    /// transform has changed the rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<Description>,
}

/// The types that a column or its name has had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retyping {
    /// The earlier types, oldest first.
    pub from: Vec<ColumnType>,
    /// The present type.
    pub to: ColumnType,
}

impl Alteration {
    /// Returns the records at which a sink must compare its columns: each truncation that has an
    /// alteration, and the first of consecutive rows that share one. Each result has the record's
    /// index, the alteration, and the row's JSON object, which is `None` for a truncation.
    pub fn among(records: &[Record]) -> Vec<(usize, Self, Option<Object<'_>>)> {
        let mut alterations = Vec::new();
        let mut last = None;
        for (index, record) in records.iter().enumerate() {
            let Some(json) = header(record) else { continue };
            let table = record.headers.first().and_then(|header| header.value.as_deref());
            if last == Some((table, json)) {
                continue;
            }
            let Ok(alteration) = serde_json::from_slice::<Self>(json) else { continue };
            let Some(Ok(value)) = record.value.as_deref().map(Object::parse) else { continue };
            let row = match Event::of(&value) {
                Ok(Some(event)) => (event.action != Action::Truncate).then_some(event.row),
                Ok(None) => Some(value),
                Err(_) => continue,
            };
            last = row.is_some().then_some((table, json));
            alterations.push((index, alteration, row));
        }
        alterations
    }

    /// Whether a record carries an alteration in its headers.
    pub(crate) fn is_in(record: &Record) -> bool {
        header(record).is_some()
    }

    /// Returns the JSON of a record's alteration. Unlike `is_in`, this also looks in
    /// `SUPERSEDED_HEADER` and `GONE_HEADER`, which report an alteration on records that are not
    /// part of a copy of the table.
    pub(crate) fn reported_by(record: &Record) -> Option<&[u8]> {
        let has_alteration =
            |header: &&Header| header.key == SUPERSEDED_HEADER || header.key == GONE_HEADER;
        header(record).or_else(|| record.headers.iter().find(has_alteration)?.value.as_deref())
    }

    /// Builds a header named `key`, whose alteration lists only the column names in `gone`.
    pub(crate) fn gone_header(key: &'static str, gone: BTreeMap<String, Option<String>>) -> Header {
        Header { key: key.into(), ..Self { gone, ..Self::default() }.to_header(None) }
    }

    /// Returns the header that tells sinks of this alteration, and of the `table` as it is now.
    pub(crate) fn to_header(&self, table: Option<Description>) -> Header {
        let reported = Self { table, former_types: BTreeMap::new(), ..self.clone() };
        let json = serde_json::to_vec(&reported).expect("invariant: it has only text keys");
        Header { key: ALTERATION_HEADER.into(), value: Some(json.into()) }
    }

    /// Returns `gone` for a sink's table that has the columns `names`. If `gone` is incomplete and
    /// that table lacks a column of the source, a rename may have been missed, so the table's extra
    /// columns count as gone too.
    pub fn gone_from(&self, names: &[&str]) -> BTreeMap<String, Option<String>> {
        let mut gone = self.gone.clone();
        if let Some(table) = self.table.as_ref().filter(|_| self.incomplete)
            && table.columns.iter().any(|column| !names.contains(&&*column.name))
        {
            for name in names.iter().filter(|name| table.column(name).is_none()) {
                gone.entry((*name).to_owned()).or_default();
            }
        }
        gone
    }

    /// Adds the changes from `old` to `new`. Columns are matched by their numbers (`attnum`) only
    /// if `is_same_table`, because a recreated table numbers its columns anew.
    pub(crate) fn extend(&mut self, old: &Description, new: &Description, is_same_table: bool) {
        let successor = |name: &str| {
            let number = old.column(name).filter(|_| is_same_table)?.number;
            new.columns.iter().find(|column| column.number == number)
        };
        // Entries of earlier changes are dropped first, so that the header stays small.
        while self.gone.len() > FORMER_COLUMNS_MAX && self.gone.pop_first().is_some() {}
        while self.retyped.len() > FORMER_COLUMNS_MAX && self.retyped.pop_first().is_some() {}
        for target in self.gone.values_mut() {
            *target = target.as_deref().and_then(successor).map(|column| column.name.clone());
        }
        // A sink's table may keep a renamed column under its old name, or rename it too. So each
        // type is listed with the old and the new name.
        let mut types = Vec::new();
        for (name, kinds) in std::mem::take(&mut self.former_types) {
            let new_name = self.gone.get(&name).cloned().flatten();
            types.extend(kinds.into_iter().map(|kind| (name.clone(), new_name.clone(), kind)));
        }
        let mut earlier = std::mem::take(&mut self.retyped);
        for SourceColumn { name, kind, .. } in &old.columns {
            let new_name = successor(name).map(|next| next.name.clone());
            let older = earlier.remove(name).into_iter().flat_map(|retyping| retyping.from);
            types.extend(
                older.chain([kind.clone()]).map(|kind| (name.clone(), new_name.clone(), kind)),
            );
            self.gone.insert(name.clone(), new_name);
        }
        self.gone.retain(|name, _| new.column(name).is_none());
        for (name, new_name, kind) in types {
            let present = [Some(&name), new_name.as_ref()].into_iter().flatten();
            for current in
                present.filter_map(|name| new.column(name)).filter(|current| current.kind != kind)
            {
                let retyping = (self.retyped.entry(current.name.clone()))
                    .or_insert_with(|| Retyping { from: Vec::new(), to: current.kind.clone() });
                push_type(&mut retyping.from, &kind);
            }
            if self.gone.contains_key(&name) {
                push_type(self.former_types.entry(name).or_default(), &kind);
            }
        }
    }
}

/// Adds a type to a list that has the oldest first.
fn push_type(kinds: &mut Vec<ColumnType>, kind: &ColumnType) {
    if !kinds.contains(kind) {
        kinds.push(kind.clone());
        kinds.drain(..kinds.len().saturating_sub(FORMER_COLUMNS_MAX));
    }
}

/// Returns the JSON in the record's `ALTERATION_HEADER`.
fn header(record: &Record) -> Option<&[u8]> {
    record.headers.iter().find(|header| header.key == ALTERATION_HEADER)?.value.as_deref()
}
