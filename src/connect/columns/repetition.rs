//! The mark of a new copy's events whose change the topic's other events have too.

use crate::protocol::records::Header;

const HEADER: &str = "purlin.repeated";
const DOUBTFUL: &str = "maybe";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::connect) enum Repetition {
    Certain,
    /// The row may have been written while the server did not publish its partition.
    Doubtful,
}

impl Repetition {
    pub(in crate::connect) fn of(headers: &[Header]) -> Option<Self> {
        let header = headers.iter().find(|header| header.key == HEADER)?;
        let is_doubtful = header.value.as_deref() == Some(DOUBTFUL.as_bytes());
        Some(if is_doubtful { Self::Doubtful } else { Self::Certain })
    }

    pub(in crate::connect) fn to_header(self) -> Header {
        let value = if self == Self::Doubtful { DOUBTFUL } else { "true" };
        Header { key: HEADER.into(), value: Some(value.into()) }
    }
}
