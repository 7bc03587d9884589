//! The record headers that the PostgreSQL source sets when it *copies* a table again, that is,
//! sends a new snapshot of it. Those events repeat rows that the topic has already had.

use crate::record::Record;
use purlin_base::protocol::records::Header;

/// The header that marks an event as a repetition of an earlier row.
const HEADER: &str = "purlin.repeated";
/// The value of `HEADER` for `Repetition::Doubtful`.
const DOUBTFUL: &str = "maybe";

/// The header that identifies the new copy of its table to which an event belongs.
pub(crate) const COPY_HEADER: &str = "purlin.copy";

/// Returns the value of [`COPY_HEADER`].
pub(crate) fn copy_of(record: &Record) -> Option<&str> {
    let header = record.headers.iter().find(|header| header.key == COPY_HEADER)?;
    str::from_utf8(header.value.as_deref()?).ok()
}

/// How certain it is that the topic has had the row before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repetition {
    Certain,
    /// The topic may have missed the row, for example while the server did not publish it.
    Doubtful,
}

impl Repetition {
    pub(crate) fn of(headers: &[Header]) -> Option<Self> {
        let header = headers.iter().find(|header| header.key == HEADER)?;
        let is_doubtful = header.value.as_deref() == Some(DOUBTFUL.as_bytes());
        Some(if is_doubtful { Self::Doubtful } else { Self::Certain })
    }

    pub(crate) fn remove_from(headers: &mut Vec<Header>) {
        headers.retain(|header| header.key != HEADER);
    }

    pub(crate) fn to_header(self) -> Header {
        let value = if self == Self::Doubtful { DOUBTFUL } else { "true" };
        Header { key: HEADER.into(), value: Some(value.into()) }
    }
}
