//! Tells the stand-in for an unchanged large value from a real value, also after a transform.
//!
//! PostgreSQL's WAL omits a large (TOASTed) value that an update left unchanged. The change event
//! then has a *stand-in*, the text `__debezium_unavailable_value`. Purlin's source also lists the
//! affected columns in the event and in a record header, but Debezium does not.

use super::{Text, UNCHANGED, UNCHANGED_HEADER};
use crate::record::Record;
use memchr::memmem::Finder;
use serde_json::value::RawValue;

/// Debezium's stand-in in a `bytea` column, and in an array of strings.
const OTHER_FORMS: [&str; 2] =
    ["\"X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==\"", "[\"__debezium_unavailable_value\"]"];

/// The advice that ends each error about a stand-in.
pub const REMEDY: &str = "give the source table REPLICA IDENTITY FULL, or leave that column out";

/// Finds stand-ins at any depth of a value, without parsing it.
pub(super) struct StandInSearch {
    /// Finds the stand-in as text.
    text: Finder<'static>,
    /// Finds the stand-in in base64, as a `bytea` column has it.
    bytes: Finder<'static>,
}

impl StandInSearch {
    pub(super) fn new() -> Self {
        Self { text: Finder::new(UNCHANGED), bytes: Finder::new(OTHER_FORMS[0]) }
    }

    pub(super) fn is_in(&self, record: &Record) -> bool {
        let value = record.value.as_deref().unwrap_or_default();
        match StandIns::of_row(record) {
            // A transform may have put the stand-in into a longer text.
            StandIns::Listed(names) => !names.is_empty() && self.text.find(value).is_some(),
            StandIns::Unlisted | StandIns::Unknown => {
                let is_whole = |at: usize| {
                    value[..at].ends_with(b"\"") && value[at + UNCHANGED.len()..].starts_with(b"\"")
                };
                self.text.find_iter(value).any(is_whole) || self.bytes.find(value).is_some()
            }
        }
    }
}

/// What a record says about its stand-ins.
pub enum StandIns<'a> {
    /// These columns of the event had a stand-in.
    Listed(Vec<Text<'a>>),
    /// An event of Debezium, which has no list, so any value that looks like a stand-in counts as
    /// one.
    Unlisted,
    /// A plain row without a list, so a value that looks like a stand-in is ambiguous.
    Unknown,
}

impl<'a> StandIns<'a> {
    /// Reads the list of stand-ins from the header of a record that is a plain row, not an event.
    pub fn of_row(record: &'a Record) -> Self {
        let header = record.headers.iter().find(|header| header.key == UNCHANGED_HEADER);
        let list = header.and_then(|header| serde_json::from_slice(header.value.as_deref()?).ok());
        list.map_or(Self::Unknown, Self::Listed)
    }

    /// Returns the stand-ins of an event that Debezium has flattened, that is, reduced to its row.
    /// Unlike a plain row, such an event counts as `Unlisted` if it has no list in a header.
    pub fn of_flattened(record: &'a Record) -> Self {
        match Self::of_row(record) {
            Self::Unknown => Self::Unlisted,
            listed => listed,
        }
    }

    /// Whether the value `json` of the column `name` is a stand-in, so that the sink must keep the
    /// column's stored value. Fails if that is ambiguous.
    pub fn omits(&self, name: &str, json: &RawValue) -> Result<bool, String> {
        let json = json.get();
        let is_stand_in =
            json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) == Some(UNCHANGED);
        let reason = match self {
            Self::Unlisted => return Ok(is_stand_in || OTHER_FORMS.contains(&json)),
            Self::Listed(names) if names.is_empty() => return Ok(false),
            Self::Listed(names) if names.iter().any(|listed| listed.0 == name) => {
                if is_stand_in {
                    return Ok(true);
                }
                "the event lacked its unchanged value, but the transform has given it one"
            }
            Self::Listed(_) if json.contains(UNCHANGED) => {
                "it has the stand-in for another column's unchanged value"
            }
            Self::Unknown if is_stand_in => {
                "it has the stand-in for an unchanged value, and no header purlin.unchanged says so"
            }
            Self::Listed(_) | Self::Unknown => return Ok(false),
        };
        Err(format!("column {name}: {reason}; {REMEDY}"))
    }
}
