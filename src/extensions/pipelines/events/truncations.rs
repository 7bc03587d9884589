//! Lets a pipeline's sink order a table's change events around its truncate events, although
//! partitions are read at different speeds. The sink remembers what it has applied in *marks*,
//! which are named pairs of numbers that it stores with the table.
//!
//! Purlin's PostgreSQL source writes a copy of a truncation to every partition. The sink applies
//! the first copy that it reads. No later event can have been applied by then, because each one
//! follows the copy in its own partition. The other copies and all earlier events are dropped.
//! Within a *generation*, which lasts until the source starts anew, the events' sequence numbers
//! tell which are earlier. Otherwise an event is earlier if it precedes the copy in its partition,
//! and its timestamp is not later than the truncation's. The timestamp is needed because a
//! partition that was added later never gets a copy. Tombstones are dropped in the same way: after
//! a change of the key's type, the same row can belong to another partition, and an old tombstone
//! that is read late could delete the new row.
//!
//! Debezium writes a truncation to one partition. Earlier events are dropped by their LSN and time,
//! or by the connector's clock if they have no LSN. If a later one has been applied already, the
//! truncation would delete its row, and is refused. A record whose order cannot be told is refused
//! too.
//!
//! The events that Debezium repeats after a crash have new times, so their [`LogPosition`] decides
//! first. The *connector's clock* is the time at which Debezium handled an event, and
//! `source.ts_ms` is the database's time of the change.

use super::log_position::{LogPosition, Side};
use super::{Action, Event, Name, Object, Sequence, SourcePosition, table_of};
use crate::origin::Origin;
use crate::record::Record;
use purlin_base::protocol::records::Header;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The header that keeps an event's [`Order`] through a transform.
const SOURCE_POSITION_HEADER: &str = "purlin.place";

/// The advice that ends the errors about events that cannot be ordered.
const RELOAD_ADVICE: &str = "empty the table and load it again, from a topic with one partition";

/// A pair of numbers whose meaning depends on its key, such as an LSN and a time.
type Mark = (u64, i64);

/// What orders an event among those of other partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Order<'a> {
    /// The position of an event of Purlin's source.
    Purlin(SourcePosition<'a>),
    /// `source.lsn` and `source.ts_ms`. A truncation locks its table, so LSNs order changes around
    /// it.
    Lsn(Mark),
    /// The connector's time in microseconds, and `source.ts_ms`. One task handles a table's changes
    /// in order.
    Clock(Mark),
}

impl<'a> Order<'a> {
    fn in_event(event: &Event<'a>) -> Option<Self> {
        let lsn = || Some(Self::Lsn((event.source.positive("lsn")?, source_time(event))));
        event
            .source_position
            .clone()
            .map(Self::Purlin)
            .or_else(lsn)
            .or_else(|| clock(event).map(Self::Clock))
    }

    /// Reads the order that `keep_source_position` has saved in a header before a transform.
    fn in_header(record: &'a Record) -> Option<Self> {
        let header = record.headers.iter().find(|header| header.key == SOURCE_POSITION_HEADER)?;
        let mut parts = str::from_utf8(header.value.as_deref()?).ok()?.rsplitn(3, ':');
        let second = parts.next()?.parse().ok()?;
        let first = parts.next()?.parse().ok()?;
        let sequence = (first, second);
        Some(match parts.next().filter(|name| !name.contains('\0'))? {
            "" => Self::Lsn(sequence),
            "@" => Self::Clock(sequence),
            generation => Self::Purlin(SourcePosition { generation: generation.into(), sequence }),
        })
    }

    fn to_header(&self) -> Header {
        let (kind, (first, second)) = match self {
            Self::Purlin(source_position) => {
                (&*source_position.generation, source_position.sequence)
            }
            Self::Lsn(mark) => ("", *mark),
            Self::Clock(mark) => ("@", *mark),
        };
        Header {
            key: SOURCE_POSITION_HEADER.into(),
            value: Some(format!("{kind}:{first}:{second}").into()),
        }
    }
}

fn source_time(event: &Event<'_>) -> i64 {
    event.source.positive("ts_ms").and_then(|ms| ms.try_into().ok()).unwrap_or(0)
}

/// Returns the connector's time in microseconds, and `source.ts_ms`.
fn clock(event: &Event<'_>) -> Option<Mark> {
    Some((event.handled_us?, source_time(event)))
}

/// A record of a table, with what orders it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SequencedRecord<'a> {
    record: &'a Record,
    order: Option<Order<'a>>,
    /// The connector's time and `source.ts_ms`. A truncation that has an LSN keeps them too, so
    /// that it can be ordered against the rows of Debezium's incremental snapshots, which have no
    /// LSN.
    clock: Option<Mark>,
    /// The position in the database's log. Only an event that is ordered by the clock has one.
    position: Option<LogPosition>,
    is_truncation: bool,
}

impl<'a> SequencedRecord<'a> {
    /// `event` is the record's value, unless that is a plain row or a tombstone.
    pub fn new(record: &'a Record, event: Option<&Event<'a>>) -> Self {
        let purlin_order = event.and_then(|event| event.source_position.clone()).map(Order::Purlin);
        let order =
            purlin_order.or_else(|| Order::in_header(record)).or_else(|| Order::in_event(event?));
        let truncation = event.filter(|event| event.action == Action::Truncate);
        let clock = match order {
            Some(Order::Clock(mark)) => Some(mark),
            Some(Order::Lsn(_)) => truncation.and_then(clock),
            _ => None,
        };
        let position = match order {
            Some(Order::Clock((_, time_ms))) => LogPosition::in_header(record, time_ms)
                .or_else(|| LogPosition::in_event(event?, time_ms)),
            _ => None,
        };
        Self { record, order, clock, position, is_truncation: truncation.is_some() }
    }

    /// Whether the record must be ordered against truncations. If not, [`Truncations::admit`]
    /// always admits it. Another producer's tombstone needs no order, because it is in the same
    /// partition as its key's rows, and comes after them.
    pub fn needs_order(&self) -> bool {
        // A record is "captured" if a header names the database table that it comes from.
        let is_captured = || Name::in_header(self.record).is_some();
        if self.record.value.is_none() {
            return self.record.has_other_partitions && is_captured();
        }
        self.purlin_position().is_some()
            || (self.record.has_other_partitions
                && (self.order.is_some() || self.is_truncation || is_captured()))
    }

    /// Returns the record's order in a form that does not borrow from the record.
    pub(super) fn sequence(&self) -> Option<Sequence> {
        Some(match self.order.as_ref()? {
            Order::Purlin(SourcePosition { generation, sequence: (lsn, count) }) => {
                Sequence::Purlin(crc32c::crc32c(generation.as_bytes()), *lsn, *count)
            }
            Order::Lsn((lsn, time)) => Sequence::Lsn(*lsn, *time),
            Order::Clock((clock, time)) => Sequence::Clock(*clock, *time),
        })
    }

    fn purlin_position(&self) -> Option<&SourcePosition<'a>> {
        if let Some(Order::Purlin(source_position)) = &self.order {
            Some(source_position)
        } else {
            None
        }
    }

    fn lsn(&self) -> Option<Mark> {
        if let Some(Order::Lsn(mark)) = self.order { Some(mark) } else { None }
    }

    /// Returns the record's partition and offset.
    fn origin(&self) -> Mark {
        match self.record.origin {
            Origin::Topic { partition, offset, .. } => (partition.unsigned_abs().into(), offset),
            _ => (0, 0),
        }
    }

    /// Whether this is an event of Debezium that comes after `truncation`.
    fn follows(&self, truncation: &Self) -> bool {
        match self.lsn().zip(truncation.lsn()) {
            Some((mark, other)) => mark != other && is_at_or_before(other, mark),
            None if self.record.origin.partition() == truncation.record.origin.partition() => false,
            None => self.clock.zip(truncation.clock).is_some_and(|(mark, other)| mark.0 > other.0),
        }
    }
}

/// Whether `event` is at or before `other`. LSNs start again in another database, and a clock can
/// be wrong, so the LSN and the time must agree.
fn is_at_or_before(event: Mark, other: Mark) -> bool {
    event.0 <= other.0 && event.1 <= other.1
}

/// Whether `event` precedes `other` by the connector's clock. That clock may have been set back, so
/// the database's time must not disagree.
fn is_surely_before(event: Mark, other: Mark) -> bool {
    event.0 < other.0 && event.1 <= other.1
}

/// Returns the error message for a truncation that arrives after `rows` were applied.
fn would_delete_message(rows: &str) -> String {
    format!(
        "the truncation is in one partition, and would delete {rows} that other partitions have \
         delivered already; {RELOAD_ADVICE}"
    )
}

/// Whether the record is one of the copies of a truncate event that Purlin's source writes to every
/// partition.
pub(crate) fn is_truncation_copy(record: &Record) -> bool {
    let value = record.value.as_deref().filter(|_| Name::in_header(record).is_some());
    let value = value.filter(|value| memchr::memmem::find(value, br#""op":"t""#).is_some());
    let event = value.and_then(|value| Event::of(&Object::parse(unframed(value)).ok()?).ok()?);
    event.is_some_and(|event| event.action == Action::Truncate)
}

/// Like [`is_truncation_copy`], for a record that the source may have encoded. An encoded
/// truncation is recognised by its key.
pub(crate) fn is_raw_truncation_copy(record: &Record) -> bool {
    let is_encoded =
        record.value.as_deref().is_some_and(|value| !unframed(value).starts_with(b"{\""));
    if !is_encoded {
        return is_truncation_copy(record);
    }
    let table = table_of(record).and_then(|table| str::from_utf8(table).ok());
    table.zip(record.key.as_deref()).is_some_and(|(table, key)| {
        // The key may be encoded too, as a string.
        memchr::memmem::find(key, b"truncate").is_some()
            && key.ends_with(truncation_key(table).as_bytes())
    })
}

/// Returns the key of a truncate event. It needs one, because a compacted topic accepts no record
/// without a key.
pub(crate) fn truncation_key(table: &str) -> String {
    serde_json::json!({ "truncate": table }).to_string()
}

/// Strips the schema id that the source may have put before the JSON.
pub(super) fn unframed(value: &[u8]) -> &[u8] {
    if let [0, _, _, _, _, json @ ..] = value { json } else { value }
}

/// Saves an event's `Order`, and its log position if it is ordered by the clock, in headers, before
/// a transform replaces the value.
pub(crate) fn keep_source_position(record: &mut Record) {
    let headers = |value: &[u8]| {
        memchr::memmem::find(value, br#""source""#)?;
        let event = Event::of(&Object::parse(value).ok()?).ok()??;
        let order = Order::in_event(&event)?;
        let position =
            LogPosition::in_event(&event, 0).filter(|_| matches!(order, Order::Clock(_)));
        Some([order.to_header()].into_iter().chain(position.map(LogPosition::to_header)))
    };
    if Order::in_header(record).is_none() {
        record.headers.extend(record.value.as_deref().and_then(headers).into_iter().flatten());
    }
}

/// Whether a transform has replaced the value of an event.
pub(crate) fn is_transformed(record: &Record) -> bool {
    Order::in_header(record).is_some()
}

/// Moves each of Debezium's truncations before the later events of its table in one write. `key`
/// gives an item's table and record.
pub fn move_truncations_before_later_events<'a, T>(
    items: &mut [T],
    key: impl Fn(&T) -> (usize, &SequencedRecord<'a>),
) {
    for index in 0..items.len() {
        let (table, sequenced) = key(&items[index]);
        if !sequenced.is_truncation || !sequenced.record.has_other_partitions {
            continue;
        }
        let is_later = |(other, event): (usize, &SequencedRecord<'a>)| {
            other == table && event.record.has_other_partitions && event.follows(sequenced)
        };
        if let Some(first) = items[..index].iter().position(|item| is_later(key(item))) {
            items[first..=index].rotate_right(1);
        }
    }
}

/// The marks by which a sink orders the events of one table around truncations.
/// docs/contributing/FORMAT.md lists the keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Truncations(pub BTreeMap<String, Mark>);

impl Truncations {
    /// Whether a record is to be applied. An error means that the record is bad, and leaves the
    /// marks unchanged.
    pub fn admit(&mut self, sequenced: &SequencedRecord<'_>) -> Result<bool, String> {
        let SequencedRecord { record, is_truncation, .. } = *sequenced;
        let Some((topic, index)) = record.origin.partition().filter(|_| sequenced.needs_order())
        else {
            return Ok(true);
        };
        match sequenced.order {
            Some(Order::Lsn(_) | Order::Clock(_)) => {
                return self.admit_debezium(topic, index, sequenced);
            }
            None if is_truncation => {
                return Err(format!(
                    "the truncation has neither `source.lsn` nor a top-level `ts_ms` to order it \
                     among the other partitions; {RELOAD_ADVICE}"
                ));
            }
            _ => {}
        }
        let position = sequenced.purlin_position();
        let time = (0, record.timestamp_ms.unwrap_or(0));
        let before = position.and_then(|source_position| self.get(&source_position.generation));
        let is_obsolete =
            position.is_some_and(|source_position| Some(source_position.sequence) <= before);
        let key = |kind: &str| format!("{topic}/{kind}/{index}");
        // `last` and `time` are the sequence and timestamp of the last truncation. `copy` is the
        // last copy that was read in this partition. `newer` notes that a record with a later
        // timestamp was applied here before the copy arrived.
        let last = self.get(&format!("{topic}/last"));
        if let Some(last) =
            last.filter(|last| record.has_other_partitions && !is_obsolete && before != Some(*last))
            && self.get(&key("copy")) != Some(last)
        {
            if Some(time) <= self.get(&format!("{topic}/time")) {
                return Ok(false);
            }
            self.0.extend(record.value.is_some().then(|| (key("newer"), last)));
        }
        match position.filter(|_| is_truncation) {
            Some(source_position) if self.get(&key("newer")) == Some(source_position.sequence) => {
                return Err(format!(
                    "rows from before this truncation were applied after it, because their \
                     timestamps are later; {RELOAD_ADVICE}"
                ));
            }
            Some(source_position) => {
                self.0.insert(key("copy"), source_position.sequence);
                if !is_obsolete {
                    self.0.insert(source_position.generation.to_string(), source_position.sequence);
                    self.0.insert(format!("{topic}/last"), source_position.sequence);
                    self.0.insert(format!("{topic}/time"), time);
                }
            }
            None => {}
        }
        Ok(!is_obsolete)
    }

    /// Does the work of `admit` for an event of Debezium.
    fn admit_debezium(
        &mut self,
        topic: &str,
        index: i32,
        sequenced: &SequencedRecord<'_>,
    ) -> Result<bool, String> {
        let lsn = sequenced.lsn();
        let clock = sequenced.clock;
        let lsn_key = format!("{topic}/lsn");
        let clock_key = format!("{topic}/clock");
        let is_obsolete = match lsn {
            Some(mark) => self.get(&lsn_key).is_some_and(|last| is_at_or_before(mark, last)),
            None if self.is_surely_after_truncation(topic, sequenced) => false,
            None => self.is_obsolete_by_clock(topic, sequenced)?,
        };
        if is_obsolete {
            return Ok(false);
        }
        let partition_key = |key: &str| format!("{key}/{index}");
        if !self.admit_by_position(topic, index, sequenced) {
            return Ok(false);
        }
        if !sequenced.is_truncation {
            if let Some(mark) = lsn {
                let latest = self.0.entry(partition_key(&lsn_key)).or_insert(mark);
                *latest = std::cmp::max_by_key(*latest, mark, |(lsn, time_ms)| (*time_ms, *lsn));
            } else if let Some(mark) = clock {
                let latest = self.0.entry(partition_key(&clock_key)).or_insert(mark);
                *latest = (latest.0.max(mark.0), latest.1.max(mark.1));
            }
            return Ok(true);
        }
        if self
            .partition_marks(&lsn_key)
            .any(|(_, latest)| lsn.is_none_or(|mark| is_at_or_before(mark, *latest)))
        {
            return Err(would_delete_message("later rows"));
        }
        // A truncation with the same database time as the last one is a repeat. After a crash,
        // Debezium sends it again with a new connector time, and then sends the later events again
        // too.
        let is_repeat = |mark: Mark| self.get(&clock_key).is_some_and(|last| last.1 == mark.1);
        // The truncation is refused if another partition may have delivered a later row. Its own
        // partition is not checked, because those rows are earlier whatever the clocks say.
        for (_, latest) in
            self.partition_marks(&clock_key).filter(|(key, _)| **key != partition_key(&clock_key))
        {
            match clock {
                Some(mark) if latest.0 > mark.0 => return Err(would_delete_message("later rows")),
                Some(mark) if is_surely_before(*latest, mark) => {}
                Some(mark) if latest.0 < mark.0 && is_repeat(mark) => {}
                _ => return Err(would_delete_message("possibly later rows")),
            }
        }
        self.0.extend(lsn.map(|mark| (lsn_key, mark)));
        if let Some(mark) = clock {
            self.0.extend([(clock_key, mark), (format!("{topic}/origin"), sequenced.origin())]);
        }
        if let Some(position) =
            sequenced.position.filter(|position| Some(*position) != self.position(topic))
        {
            self.0.insert(format!("{topic}/position"), (position.number, position.time_ms));
            self.0.extend(clock.map(|mark| (format!("{topic}/first"), mark)));
        }
        Ok(true)
    }

    /// Returns the log position of the last truncation.
    fn position(&self, topic: &str) -> Option<LogPosition> {
        let (number, time_ms) = self.get(&format!("{topic}/position"))?;
        Some(LogPosition { number, time_ms })
    }

    /// Whether the event follows the last truncation, even if Debezium sent that truncation again
    /// after the event.
    fn is_surely_after_truncation(&self, topic: &str, sequenced: &SequencedRecord<'_>) -> bool {
        let Some((position, last)) = sequenced.position.zip(self.position(topic)) else {
            return false;
        };
        let sent = |mark: Option<Mark>| mark.map(|(handled_us, _)| handled_us);
        position.side_of(last) == Side::After
            && (position.number.min(last.number) > 0
                || sent(sequenced.clock) > sent(self.get(&format!("{topic}/first"))))
    }

    /// Returns false for an event whose log position is before the last truncation's. It also
    /// returns false if Debezium has sent that truncation again, unless the sink has since applied
    /// a row that may precede it, which the repeated truncation may have to delete.
    fn admit_by_position(
        &mut self,
        topic: &str,
        index: i32,
        sequenced: &SequencedRecord<'_>,
    ) -> bool {
        let Some((position, last)) = sequenced.position.zip(self.position(topic)) else {
            return true;
        };
        let mark = (last.number, last.time_ms);
        // This mark notes that a partition has delivered a row that may precede the truncation.
        let unclear_key = format!("{topic}/unclear");
        match position.side_of(last) {
            Side::Before => return false,
            Side::After => {}
            Side::Unclear if !sequenced.is_truncation => {
                self.0.insert(format!("{unclear_key}/{index}"), mark);
            }
            Side::Unclear => {
                let is_repeat = position == last && last.time_ms > 0;
                if is_repeat && self.partition_marks(&unclear_key).all(|(_, other)| *other != mark)
                {
                    self.0.extend(sequenced.clock.map(|clock| (format!("{topic}/clock"), clock)));
                    self.0.insert(format!("{topic}/origin"), sequenced.origin());
                    return false;
                }
            }
        }
        true
    }

    /// Whether this sink has applied the last truncation that `other` knows of, or a later one.
    pub fn has_reached(&self, other: &Self, topic: &str) -> bool {
        ["last", "lsn", "clock"].iter().any(|kind| {
            let key = format!("{topic}/{kind}");
            other.get(&key).is_some_and(|mark| self.get(&key) >= Some(mark))
        })
    }

    /// Whether an event without an LSN precedes the last truncation. Fails if the times do not
    /// tell.
    fn is_obsolete_by_clock(
        &self,
        topic: &str,
        sequenced: &SequencedRecord<'_>,
    ) -> Result<bool, String> {
        let Some((mark, last)) = sequenced.clock.zip(self.get(&format!("{topic}/clock"))) else {
            return Ok(false);
        };
        let (partition, offset) = sequenced.origin();
        match self.get(&format!("{topic}/origin")) {
            // In the truncation's own partition, offsets decide. The clock must agree, because
            // offsets start again if the topic is recreated.
            Some(origin) if origin.0 == partition => Ok(offset < origin.1 && mark.0 <= last.0),
            _ if mark.0 > last.0 => Ok(false),
            _ if is_surely_before(mark, last) || (sequenced.is_truncation && mark == last) => {
                Ok(true)
            }
            _ => Err(format!(
                "its times do not tell whether it is from before or after the table's last \
                 truncation; {RELOAD_ADVICE}"
            )),
        }
    }

    /// Returns the marks named `key/N`, where N is a partition's number.
    pub(super) fn partition_marks<'a>(
        &'a self,
        key: &str,
    ) -> impl Iterator<Item = (&'a String, &'a Mark)> + use<'a> {
        self.0.range(format!("{key}/")..format!("{key}0"))
    }

    fn get(&self, key: &str) -> Option<Mark> {
        self.0.get(key).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::TABLE_HEADER;

    /// From `PARTITION OP GENERATION LSN TIME`. Generation `-` is Debezium, `@` has the connector's
    /// time in place of an LSN, `+` has both as Protobuf does, and `?` neither. The op `f` is a
    /// flattened insert, `x` a tombstone, and `r` an insert that release 0.1.2 has flattened. A
    /// number after `@` is a position in the binlog.
    fn record(text: &str) -> Record {
        let [partition, op, generation, lsn, time] = text.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        let source = match generation {
            "-" => format!(r#"{{"lsn":{lsn},"ts_ms":{time}}}"#),
            "+" => format!(r#"{{"lsn":"{lsn}","ts_ms":"{time}"}},"ts_us":"0","ts_ms":"{lsn}""#),
            "@" => format!(r#"{{"lsn":null,"ts_ms":{time}}},"ts_ms":{lsn}"#),
            "?" => format!(r#"{{"ts_ms":{time}}}"#),
            _ if generation.starts_with('@') => {
                let pos = &generation[1..];
                format!(r#"{{"file":"bin.000002","pos":{pos},"ts_ms":{time}}},"ts_ms":{lsn}"#)
            }
            _ => format!(r#"{{"generation":"{generation}","sequence":"[\"{lsn}\",\"1\"]"}}"#),
        };
        let kind = if op == "t" { "t" } else { "c" };
        let value = format!(r#"{{"op":"{kind}","after":{{}},"source":{source}}}"#);
        let partition = partition.parse().expect(text);
        let origin = Origin::Topic { topic: "t".into(), partition, offset: 0 };
        let mut record = Record::new(None, Some(value.into()), origin);
        (record.timestamp_ms, record.has_other_partitions) = (time.parse().ok(), true);
        match op {
            "f" => keep_source_position(&mut record),
            "r" | "x" => {
                record.headers.push(Header { key: TABLE_HEADER.into(), value: Some("s.t".into()) })
            }
            _ => return record,
        }
        Record { value: (op != "x").then(|| "{}".into()), ..record }
    }

    fn sequenced(record: &Record) -> SequencedRecord<'_> {
        let value = Object::parse(record.value.as_deref().unwrap_or(b"{}")).expect("an object");
        SequencedRecord::new(record, Event::of(&value).expect("valid").as_ref())
    }

    #[test]
    fn only_what_precedes_a_truncation_is_dropped() {
        // Each record is applied (+), dropped (-) or bad (!).
        for (records, expected) in [
            ("0 t a 5 5, 1 c a 4 9, 1 f a 4 9, 1 t a 5 5, 1 f a 6 1", "+---+"),
            ("0 t a 5 5, 1 r a 4 5, 1 t a 5 5, 1 r a 6 5", "+--+"),
            // An earlier generation, with a truncation of its own, and a later one.
            ("0 t a 8 1, 0 t b 5 5, 1 t a 8 1, 1 c a 9 2, 1 t b 5 5, 1 c c 1 0", "++---+"),
            // Partition 2 was added after the truncation.
            ("0 t a 5 5, 2 c a 6 1, 2 c b 1 6, 2 r b 2 6, 2 t b 3 7, 0 c b 2 6", "+++++-"),
            ("0 t b 5 5, 1 c a 1 6, 1 t b 5 5", "++!"),
            // Tombstones before and after the copy, and in a partition that was added.
            ("1 x a 0 4, 0 t a 5 5, 1 x a 0 5, 1 t a 5 5, 1 x a 0 5, 2 x a 0 6", "++--++"),
            // Debezium repeats events after a crash, and then follows another database.
            (
                "0 t - 5 5, 1 c - 4 5, 1 f - 4 4, 1 c - 6 5, 0 t - 5 5, 1 c - 1 9, 0 t - 2 9",
                "+--+-++",
            ),
            ("1 c - 6 6, 0 t - 5 5", "+!"),
            ("1 c - 4 4, 0 t - 5 5", "++"),
            // Other databases. After a crash, the repeated events have new times.
            ("1 c @ 3 5, 0 t @ 5 5, 1 c @ 4 5, 1 f @ 4 4, 1 t @ 5 5, 1 f @ 6 5", "++---+"),
            ("0 t @ 5 5, 1 c @ 6 6, 1 c @ 7 4, 0 t @ 8 5, 1 c @ 9 6", "++--+"),
            ("0 t @ 5 5, 1 c @ 6 6, 1 f @ 7 4, 1 c @ 9 6, 0 t @ 8 5", "++-+-"),
            ("0 t @ 5 5, 0 t @ 8 5, 1 c @ 3 4, 1 c @ 6 6, 1 c @ 7 4, 1 c @ 9 6", "+--+-+"),
            // Within one second, only positions tell a repeat from a new truncation.
            ("0 t @2 5 5, 1 f @3 6 5, 1 f @1 7 5, 1 c @3 9 5, 0 t @2 8 5", "++-+-"),
            ("0 t @2 5 5, 1 c @3 6 5, 0 t @4 7 5, 0 t @2 8 5, 1 c @3 9 5", "+++--"),
            ("0 t @2 5 5, 1 c @5 9 5, 0 t @4 8 5", "++!"),
            ("0 t @ 5 5, 1 c @ 6 5, 0 t @ 7 5, 1 c @ 9 5, 0 t @ 8 5", "++++!"),
            // Another server has lower positions.
            ("0 t @9 5 5, 1 c @1 6 6, 0 t @2 7 7, 1 c @3 8 7", "++++"),
            ("1 f @ 6 5, 0 t @ 5 5, 0 t @ 6 5, 0 t @ 7 5", "+!!+"),
            // The same time, a clock that was set back, and no time at all.
            ("0 t @ 5 5, 1 c @ 5 5, 1 c @ 4 6, 1 t @ 4 6, 0 t ? 9 9", "+!!!!"),
            ("1 c @ 4 6, 1 c @ 5 5, 0 t @ 6 5", "++!"),
            ("1 c - 4 4, 0 t @ 5 5", "+!"),
            // The truncation's own partition needs no clock.
            ("0 c @ 5 5, 0 c @ 6 6, 0 t @ 5 5, 0 c @ 5 5, 0 c @ 4 5", "+++++"),
            // An incremental snapshot of PostgreSQL.
            ("1 c @ 3 3, 0 t + 5 5, 1 c @ 4 4, 1 c @ 8 8, 0 t + 7 7, 0 t + 9 9", "++-+!+"),
        ] {
            let mut state = Truncations::default();
            let classify = |text| match state.admit(&sequenced(&record(text))) {
                Ok(true) => '+',
                Ok(false) => '-',
                Err(_) => '!',
            };
            assert_eq!(
                records.split(", ").map(classify).collect::<String>(),
                expected,
                "{records}"
            );
        }
    }

    #[test]
    fn debeziums_truncation_overtakes_later_events_unless_it_has_the_only_partition() {
        let cases = [(true, [4, 5, 6]), (false, [4, 6, 5])];
        for ((has_other_partitions, expected), kind) in
            cases.into_iter().flat_map(|case| [(case, "-"), (case, "@")])
        {
            let records = ["1 c - 4 4", "1 c - 6 6", "0 t - 5 5"];
            let records = records
                .map(|text| Record { has_other_partitions, ..record(&text.replace('-', kind)) });
            let mut arrivals = records.each_ref().map(sequenced);
            let mut state = Truncations::default();
            move_truncations_before_later_events(&mut arrivals, |sequenced| (0, sequenced));
            assert!(arrivals.iter().all(|sequenced| state.admit(sequenced) == Ok(true)));
            assert_eq!(arrivals.map(|sequenced| sequenced.record.timestamp_ms), expected.map(Some));
        }
    }

    #[test]
    fn a_truncation_that_overtakes_its_own_partition_drops_only_what_precedes_it() {
        let mut records = ["1 c @ 6 5", "0 c @ 5 5", "0 t @ 5 5", "0 c @ 5 5"].map(record);
        for (record, offset) in records.iter_mut().zip(0..) {
            let partition = record.origin.partition().expect("a partition").1;
            record.origin = Origin::Topic { topic: "t".into(), partition, offset };
        }
        let mut arrivals = records.each_ref().map(sequenced);
        let mut state = Truncations::default();
        move_truncations_before_later_events(&mut arrivals, |sequenced| (0, sequenced));
        let applied =
            arrivals.iter().filter(|sequenced| state.admit(sequenced).expect("no bad record"));
        assert!(applied.map(|sequenced| sequenced.origin().1).eq([2, 0, 3]));
    }

    #[test]
    fn a_truncation_needs_no_order_in_the_only_partition() {
        let record = Record { has_other_partitions: false, ..record("0 t ? 0 0") };
        assert_eq!(Truncations::default().admit(&sequenced(&record)), Ok(true));
    }
}
