//! The forms in which Kafka Connect writes rows and events, and the settings that turn them on.
//!
//! These forms are recognised by JSON members, such as `schema` and `payload`, that an ordinary row
//! can have too. So the sink does not guess. The pipeline stops at the first record with such
//! members, unless the sink's settings say what they mean.

use super::Object;
use super::stand_in::{REMEDY, StandInSearch};
use super::wrapper::{self, Unwrapper};
use crate::error::Error;
use crate::record::Record;
use crate::settings::Settings;
use memchr::memmem::Finder;

/// The member that Debezium's `ExtractNewRecordState` adds when it rewrites deletes.
pub const DELETED: &str = "__deleted";

/// The error for a wrapped value when `connect_json` is not set.
const CONNECT_JSON_HINT: &str = "the value is in Kafka Connect's {\"schema\",\"payload\"} wrapper; \
    to read its payload, add to [sink]: connect_json = true; to take the wrapper as the row, set that to false";

/// The text that suggests `flattened_deletes` in an error about rows that have [`DELETED`].
pub(crate) const FLATTENED_DELETES_HINT: &str = "rows have Debezium's member __deleted; to \
    delete the rows for which it is true, add to [sink]: flattened_deletes = true";

/// What an append-only table does with Debezium's unavailable-value placeholder,
/// `__debezium_unavailable_value`. An update event has it instead of a large value that the update
/// left unchanged. Error messages and the manual call this placeholder a *stand-in*.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum UnchangedValues {
    /// The pipeline stops.
    #[default]
    Stop,
    /// The event becomes a bad record.
    Reject,
    /// The event is passed to the sink with the placeholder in it.
    Write,
}

/// A sink's settings for Kafka Connect's formats. `None` means that the user has not set one.
#[derive(Debug, Clone, Copy, Default)]
pub struct Dialect {
    /// Whether to take the payload out of Kafka Connect's wrapper of `schema` and `payload`.
    connect_json: Option<bool>,
    /// Whether a row whose member `__deleted` is true deletes the row with its key.
    flattened_deletes: Option<bool>,
    /// What happens to an update that has the placeholder for an unchanged value.
    unchanged_values: UnchangedValues,
    /// Whether the user accepts that equal keys with different text, such as 1.0 and 1.00, may be
    /// applied out of order.
    pub accepts_respelled_keys: bool,
}

impl Dialect {
    /// Parses the settings from `[sink]`. `is_keyed` tells whether the sink keeps one row for each
    /// key.
    pub fn parse(settings: &mut Settings<'_>, is_keyed: bool) -> Result<Self, Error> {
        let connect_json = settings.boolean("connect_json")?;
        let flattened_deletes = settings.boolean("flattened_deletes")?;
        if is_keyed {
            // The placeholder is let through, because a keyed sink keeps its stored value instead.
            let unchanged_values = UnchangedValues::Write;
            let choice =
                settings.choice("respelled_keys", &[("stop", false), ("continue", true)])?;
            let accepts_respelled_keys = choice.unwrap_or(false);
            return Ok(Self {
                connect_json,
                flattened_deletes,
                unchanged_values,
                accepts_respelled_keys,
            });
        }
        if flattened_deletes == Some(true) {
            return Err(settings.invalid("flattened_deletes", "needs mode = \"upsert\""));
        }
        let choices = [
            ("stop", UnchangedValues::Stop),
            ("reject", UnchangedValues::Reject),
            ("write", UnchangedValues::Write),
        ];
        let unchanged_values = settings.choice("unchanged_values", &choices)?.unwrap_or_default();
        Ok(Self {
            connect_json,
            flattened_deletes: Some(false),
            unchanged_values,
            ..Self::default()
        })
    }

    /// Whether a row is marked as deleted by its member `__deleted`. Returns `None` if it lacks
    /// that member, or `flattened_deletes` is off.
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

/// The last step before a sink: removes wrappers, and stops at forms whose setting is missing.
pub(crate) struct DialectStep {
    dialect: Dialect,
    /// Takes the payload out of Kafka Connect's wrapper.
    unwrapper: Unwrapper,
    /// Searches a value's bytes for `__deleted`, so that most values need not be parsed.
    deleted: Finder<'static>,
    /// Finds the placeholders that update events have instead of unchanged large values.
    stand_ins: StandInSearch,
}

impl DialectStep {
    pub(crate) fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            unwrapper: Unwrapper::default(),
            deleted: Finder::new(DELETED),
            stand_ins: StandInSearch::new(),
        }
    }

    /// Unwraps the records, and fails at a form whose setting is missing. A missing setting is not
    /// the fault of one record, so the pipeline stops instead of treating the record as bad.
    pub(crate) fn apply(&mut self, records: &mut [Record]) -> Result<(), Error> {
        let Dialect { connect_json, flattened_deletes, unchanged_values, .. } = self.dialect;
        for record in records.iter_mut().filter(|record| record.fault.is_none()) {
            if connect_json == Some(true) {
                self.unwrapper.unwrap_record(record);
            }
            let Some(value) = &record.value else { continue };
            let stop = |cause: &str| Err(Error::Fatal(format!("{}: {cause}", record.origin)));
            if connect_json.is_none() && wrapper::is_wrapped(value) {
                return stop(CONNECT_JSON_HINT);
            }
            if flattened_deletes.is_none()
                && self.deleted.find(value).is_some()
                && Object::parse(value).is_ok_and(|row| row.get(DELETED).is_some())
            {
                return stop(&format!(
                    "{FLATTENED_DELETES_HINT}; to keep those rows, set that to false"
                ));
            }
            if unchanged_values != UnchangedValues::Write && self.stand_ins.is_in(record) {
                let cause = "the update lacks a large value that it left unchanged";
                if unchanged_values == UnchangedValues::Stop {
                    return stop(&format!(
                        "{cause}, and a table that only adds rows cannot look that up; {REMEDY} in \
                         [transform]; for the updates that the topic has already, add to [sink]: \
                         unchanged_values = \"write\" to store the stand-in, or \"reject\" to make \
                         them bad records"
                    ));
                }
                record.fault = Some(format!("{cause}; {REMEDY}").into());
            }
        }
        Ok(())
    }
}
