//! The forms in which Kafka Connect writes rows and events, and the settings that turn them on.
//!
//! Ordinary rows can have the same members, so a sink only proposes a setting.

use super::Object;
use super::wrapper::{self, Unwrapper};
use crate::connect::error::Error;
use crate::connect::record::Record;
use crate::connect::settings::Settings;
use memchr::memmem::Finder;

/// The member that Debezium's `ExtractNewRecordState` adds when it rewrites deletes.
pub const DELETED: &str = "__deleted";

const PROPOSE_WRAPPER: &str = "the values are in Kafka Connect's {\"schema\",\"payload\"} wrapper; to \
    read their payloads, add to [sink]: connect_json = true";

/// What to do about [`DELETED`].
pub(in crate::connect) const PROPOSE_DELETES: &str = "rows have Debezium's member __deleted; to delete \
    the rows for which it is true, add to [sink]: flattened_deletes = true";

/// Two settings of a sink. One that is `None` is off, and may be proposed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Dialect {
    connect_json: Option<bool>,
    flattened_deletes: Option<bool>,
}

impl Dialect {
    /// `is_keyed` tells whether the sink keeps one row for each key.
    pub fn parse(settings: &mut Settings<'_>, is_keyed: bool) -> Result<Self, Error> {
        let connect_json = settings.boolean("connect_json")?;
        let flattened_deletes = match settings.boolean("flattened_deletes")? {
            Some(true) if !is_keyed => {
                return Err(settings.invalid("flattened_deletes", "needs mode = \"upsert\""));
            }
            setting if is_keyed => setting,
            _ => Some(false),
        };
        Ok(Self { connect_json, flattened_deletes })
    }

    /// Whether a plain row stands for its deletion. `None` if it is no flattened event.
    pub fn is_deleted(self, row: &Object<'_>) -> Result<Option<bool>, String> {
        if self.flattened_deletes != Some(true) {
            return Ok(None);
        }
        match row.get(DELETED).map(|json| json.get()) {
            None => Ok(None),
            Some("true" | "\"true\"") => Ok(Some(true)),
            Some("false" | "\"false\"" | "null") => Ok(Some(false)),
            Some(_) => Err(format!("its member {DELETED} is neither true nor false")),
        }
    }
}

/// The last step before a sink: removes wrappers, and looks for forms whose setting is missing.
pub(in crate::connect) struct DialectStep {
    /// A setting becomes `false` once it was proposed.
    dialect: Dialect,
    unwrapper: Unwrapper,
    deleted: Finder<'static>,
}

impl DialectStep {
    pub(in crate::connect) fn new(dialect: Dialect) -> Self {
        Self { dialect, unwrapper: Unwrapper::default(), deleted: Finder::new(DELETED) }
    }

    /// Returns the settings to propose, each only once.
    pub(in crate::connect) fn apply(&mut self, records: &mut [Record]) -> Vec<&'static str> {
        let mut proposals = Vec::new();
        for record in records.iter_mut().filter(|record| record.fault.is_none()) {
            if self.dialect.connect_json == Some(true) {
                self.unwrapper.unwrap_record(record);
            }
            let Some(value) = &record.value else { continue };
            if self.dialect.connect_json.is_none() && wrapper::is_wrapped(value) {
                self.dialect.connect_json = Some(false);
                proposals.push(PROPOSE_WRAPPER);
            }
            if self.dialect.flattened_deletes.is_none()
                && self.deleted.find(value).is_some()
                && Object::parse(value).is_ok_and(|row| row.get(DELETED).is_some())
            {
                self.dialect.flattened_deletes = Some(false);
                proposals.push(PROPOSE_DELETES);
            }
        }
        proposals
    }
}
