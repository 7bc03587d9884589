//! The position of a Debezium change event in the log of a database that has no LSN, such as MySQL
//! or Oracle.
//!
//! After a crash, Debezium sends changes again with a new top-level `ts_ms`, but with the same
//! `source` object. The position in `source` thus lets a sink tell a repeated truncate event from a
//! new one, and tell whether a repeated row change precedes or follows the truncation.

use super::Event;
use crate::record::Record;
use purlin_base::protocol::records::Header;

/// The record header that preserves [`LogPosition::number`] when a jq transform replaces the event.
const HEADER: &str = "purlin.position";

/// The bits of a position that count the bytes within a binlog file.
const FILE_BITS: u32 = 40;

/// Where and when a change happened in the database's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogPosition {
    /// MySQL's `file` and `pos`, or Oracle's `scn`. 0 if the event has neither.
    pub(super) number: u64,
    /// `source.ts_ms`, or 0.
    pub(super) time_ms: i64,
}

/// How a change relates to a truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Before,
    After,
    /// The positions and times do not tell which came first.
    Unclear,
}

impl LogPosition {
    /// Returns the event's position, or `None` for a snapshot row, which was not read from the log.
    pub(super) fn in_event(event: &Event<'_>, time_ms: i64) -> Option<Self> {
        let source = &event.source;
        let in_binlog = || {
            let name = source.string("file").unwrap_or_default();
            let file: u64 = name.rsplit('.').next()?.parse().unwrap_or(0);
            file.checked_mul(1 << FILE_BITS)?.checked_add(source.positive("pos")?)
        };
        let number = in_binlog().or_else(|| source.positive("scn")).unwrap_or(0);
        (event.op != "r").then_some(Self { number, time_ms })
    }

    /// Reads the position that `to_header` stored in a record's header.
    pub(super) fn in_header(record: &Record, time_ms: i64) -> Option<Self> {
        let header = record.headers.iter().find(|header| header.key == HEADER)?;
        let number = str::from_utf8(header.value.as_deref()?).ok()?.parse().ok()?;
        Some(Self { number, time_ms })
    }

    pub(super) fn to_header(self) -> Header {
        Header { key: HEADER.into(), value: Some(self.number.to_string().into()) }
    }

    /// Tells on which side of `truncation` this change is. Position numbers start again when the
    /// database moves to another server. So the result is `Unclear` if the order of the times
    /// contradicts that of the numbers.
    pub(super) fn side_of(self, truncation: Self) -> Side {
        if self.time_ms == 0 || truncation.time_ms == 0 {
            return Side::Unclear;
        }
        let by_time = self.time_ms.cmp(&truncation.time_ms);
        let by_number = match (self.number, truncation.number) {
            (0, _) | (_, 0) => by_time,
            (change_number, other) => change_number.cmp(&other),
        };
        if by_number.is_lt() && by_time.is_le() {
            Side::Before
        } else if by_number.is_gt() && by_time.is_ge() {
            Side::After
        } else {
            Side::Unclear
        }
    }
}
