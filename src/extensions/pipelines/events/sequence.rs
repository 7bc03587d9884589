//! Tells which of two change events of one row is the earlier, by their positions in the stream of
//! the connector that wrote them. The connector is Purlin's PostgreSQL source or Debezium.

use super::truncations::unframed;
use super::{Action, Event, Object, SequencedRecord};
use crate::record::Record;
use std::cmp::Ordering;

/// Returns what a record does to its row, and its position. A record has a position only if it is a
/// change event, or a transform has made it from a change event.
pub(crate) fn sequence_of(record: &Record) -> (Action, Option<Sequence>) {
    let value = record.value.as_deref().and_then(|value| Object::parse(unframed(value)).ok());
    let event = value.as_ref().and_then(|value| Event::of(value).ok().flatten());
    let plain = if record.value.is_some() { Action::Upsert } else { Action::Delete };
    let action = event.as_ref().map_or(plain, |event| event.action);
    (action, SequencedRecord::new(record, event.as_ref()).sequence())
}

/// An event's position, in a form that does not borrow from its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sequence {
    /// A position of Purlin's source: a checksum of its generation (a name that changes when the
    /// source starts anew), the commit's LSN, and the event's number within the transaction.
    Purlin(u32, u64, i64),
    /// Debezium's LSN, and the database's time.
    Lsn(u64, i64),
    /// For an event without an LSN: the time at which Debezium handled it, and the database's time.
    Clock(u64, i64),
}

impl Sequence {
    /// `None` if the sequences do not tell which event is the earlier one.
    pub(crate) fn order(self, other: Self) -> Option<Ordering> {
        let order = match (self, other) {
            (
                Self::Purlin(stream, lsn, count),
                Self::Purlin(other_stream, other_lsn, other_count),
            ) => (stream == other_stream).then(|| (lsn, count).cmp(&(other_lsn, other_count))),
            // The order by position counts only if the database's times do not contradict it,
            // because LSNs start again in another database, and a clock can be set back.
            (Self::Lsn(position, time), Self::Lsn(other_position, other_time))
            | (Self::Clock(position, time), Self::Clock(other_position, other_time)) => {
                Some(position.cmp(&other_position)).filter(|order| *order != other_time.cmp(&time))
            }
            _ => None,
        };
        order.filter(|order| order.is_ne())
    }
}

#[cfg(test)]
mod tests {
    use super::Sequence::{Clock, Lsn, Purlin};
    use super::*;

    #[test]
    fn only_places_in_one_stream_compare() {
        for (first, second, is_ordered) in [
            (Purlin(1, 5, 9), Purlin(1, 6, 1), true),
            (Purlin(1, 5, 1), Purlin(2, 6, 1), false),
            (Purlin(1, 5, 1), Purlin(1, 5, 1), false),
            (Lsn(5, 7), Lsn(6, 7), true),
            (Lsn(5, 8), Lsn(6, 7), false),
            (Clock(5, 7), Clock(6, 8), true),
            (Lsn(5, 7), Clock(6, 8), false),
        ] {
            assert_eq!(first.order(second), is_ordered.then_some(Ordering::Less));
            assert_eq!(second.order(first), is_ordered.then_some(Ordering::Greater));
        }
    }
}
