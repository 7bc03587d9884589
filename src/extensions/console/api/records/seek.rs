//! The position of a page in the web console's record browser, and the cursors that lead to the
//! pages before and after it.

use crate::error::Error;
use crate::params::QueryParams;
use purlin_records::search::cursor::{self, Cursor};

/// Where a page lies.
pub(super) enum Seek {
    /// Forward from the log start.
    Earliest,
    /// Forward from this offset in each partition.
    Offset(i64),
    /// Forward from the first record at or after this time.
    Time(i64),
    /// Forward from a cursor.
    After(Cursor),
    /// Backward from a cursor.
    Before(Cursor),
    /// The newest records, read backward from the log end. The cursor, which may be empty, has the
    /// lowest offset to read in each partition.
    Latest(Cursor),
}

impl Seek {
    pub(super) fn parse(params: &QueryParams) -> Result<Self, Error> {
        let names = ["offset", "time", "after", "before", "since"];
        let mut given = names.iter().filter_map(|name| Some((*name, params.text(name)?.trim())));
        let (name, text) = given.next().unwrap_or(("offset", "latest"));
        if given.next().is_some() {
            return Err(Error::BadRequest(format!("give only one of {}", names.join(", "))));
        }
        let number = text.parse::<i64>().ok().filter(|number| *number >= 0);
        let a_cursor = "a cursor from an earlier response";
        let (seek, expected) = match (name, text) {
            ("offset", "latest") => return Ok(Self::Latest(Cursor::new())),
            ("offset", "earliest") => return Ok(Self::Earliest),
            ("offset", _) => (number.map(Self::Offset), "earliest, latest or an offset"),
            ("time", _) => (number.map(Self::Time), "milliseconds since 1970"),
            ("after", _) => (cursor::parse(text).map(Self::After), a_cursor),
            ("before", _) => (cursor::parse(text).map(Self::Before), a_cursor),
            _ => (cursor::parse(text).map(Self::Latest), a_cursor),
        };
        seek.ok_or_else(|| Error::BadRequest(format!("{name} must be {expected}")))
    }

    pub(super) fn is_backward(&self) -> bool {
        matches!(self, Self::Before(_) | Self::Latest(_))
    }

    pub(super) fn cursor(&self) -> Option<&Cursor> {
        match self {
            Self::After(cursor) | Self::Before(cursor) | Self::Latest(cursor) => Some(cursor),
            _ => None,
        }
    }
}
