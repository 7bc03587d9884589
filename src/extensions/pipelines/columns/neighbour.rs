//! A record header on the PostgreSQL source's truncate events. If several tables share a topic, the
//! header names one of the other tables, the *neighbour*. A sink can thus learn of tables whose
//! records have all expired from the topic.
//!
//! Each table names the next one in alphabetical order, and the last names the first. So a sink can
//! find all tables from any truncation, while the header's size does not depend on their number.

use crate::record::Record;
use purlin_base::protocol::records::Header;
use serde::{Deserialize, Serialize};

const HEADER: &str = "purlin.neighbour";

/// The header's value, which names the next table of the topic.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Neighbour {
    /// `schema.table`.
    pub(crate) table: String,
    /// Whether the truncation begins a snapshot in which the source sends all its tables again.
    pub(crate) all_copied: bool,
}

impl Neighbour {
    /// Returns `None` unless `table` has a neighbour among the `tables` of its topic.
    pub(crate) fn among(tables: &[String], table: &str, all_copied: bool) -> Option<Self> {
        let others = tables.iter().filter(|other| *other != table);
        let next = others.min_by_key(|other| (other.as_str() < table, *other))?;
        Some(Self { table: next.clone(), all_copied })
    }

    /// Reads the header of a truncate event, if it has a valid one.
    pub(crate) fn of(truncation: &Record) -> Option<Self> {
        let header = truncation.headers.iter().find(|header| header.key == HEADER)?;
        serde_json::from_slice(header.value.as_deref()?).ok()
    }

    pub(crate) fn to_header(&self) -> Header {
        let json = serde_json::to_vec(self).expect("invariant: it is plain data");
        Header { key: HEADER.into(), value: Some(json.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_form_a_ring_in_any_order() {
        let tables = ["c", "a", "b"].map(str::to_owned);
        let next = |table| Neighbour::among(&tables, table, false).expect("it has one").table;
        assert_eq!(["a", "b", "c"].map(next), ["b", "c", "a"]);
        assert_eq!(Neighbour::among(&tables[..1], "c", false), None);
    }
}
