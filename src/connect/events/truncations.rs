//! Orders a table's events around its truncations, although partitions are read at different speeds.
//!
//! Purlin's source writes a truncation to every partition. Its first copy is applied, before any later
//! event can have been. The other copies and all earlier events are dropped. Within a generation,
//! sequences tell what is earlier. Otherwise it is what precedes the copy in its partition. A partition
//! that was added later never gets a copy, so such an event must not be newer than the truncation either.
//!
//! Debezium writes a truncation to one partition. Earlier events are dropped by their LSN and time. If
//! a later one has been applied already, the truncation would delete its row, and is refused.

use super::{Action, Event, Name, Object, Place};
use crate::connect::record::Record;
use crate::protocol::records::Header;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Keeps an event's place through a transform, as `GENERATION:COMMIT:CHANGE`, or Debezium's as `:LSN:TIME`.
const PLACE_HEADER: &str = "purlin.place";

const REMEDY: &str = "empty the table and load it again, from a topic with one partition";

type Mark = (u64, i64);

/// A record of a table, with what orders it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arrival<'a> {
    record: &'a Record,
    /// Debezium's has no generation, and its LSN and time as the sequence.
    place: Option<Place<'a>>,
    is_truncation: bool,
}

impl<'a> Arrival<'a> {
    /// `event` is the record's value, unless that is a plain row or a tombstone.
    pub fn new(record: &'a Record, event: Option<&Event<'a>>) -> Self {
        let place = event.and_then(|event| event.place.clone()).or_else(|| in_header(record));
        Self {
            record,
            place: place.or_else(|| of_debezium(event?)),
            is_truncation: event.is_some_and(|event| event.action == Action::Truncate),
        }
    }

    /// If not, [`Truncations::admit`] admits it whatever the state. A tombstone follows its key's rows.
    pub fn needs_order(&self) -> bool {
        let is_captured = || Name::in_header(self.record).is_some();
        self.record.value.is_some()
            && (self.own().is_some()
                || (self.record.has_siblings
                    && (self.place.is_some() || self.is_truncation || is_captured())))
    }

    fn own(&self) -> Option<&Place<'a>> {
        self.place.as_ref().filter(|place| !place.generation.is_empty())
    }

    fn foreign(&self) -> Option<Mark> {
        let place = self.place.as_ref().filter(|_| self.record.has_siblings)?;
        place.generation.is_empty().then_some(place.sequence)
    }
}

fn in_header(record: &Record) -> Option<Place<'_>> {
    let header = record.headers.iter().find(|header| header.key == PLACE_HEADER)?;
    let mut parts = str::from_utf8(header.value.as_deref()?).ok()?.rsplitn(3, ':');
    let (change, commit) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    let generation = parts.next().filter(|name| !name.contains('\0'))?;
    Some(Place { generation: generation.into(), sequence: (commit, change) })
}

/// A truncation locks its table, so the LSNs of the changes order them around it.
fn of_debezium(event: &Event<'_>) -> Option<Place<'static>> {
    let lsn = event.source.get("lsn")?.get().parse().ok()?;
    let time_ms = event.source.get("ts_ms").and_then(|json| json.get().parse().ok());
    Some(Place { generation: "".into(), sequence: (lsn, time_ms.unwrap_or(0)) })
}

/// LSNs start again in another database, and a clock can be wrong, so both must agree.
fn is_up_to(event: Mark, other: Mark) -> bool {
    event.0 <= other.0 && event.1 <= other.1
}

/// Whether it is a copy of a truncate event of Purlin's source.
pub(in crate::connect) fn is_truncation_copy(record: &Record) -> bool {
    let value = record.value.as_deref().filter(|_| Name::in_header(record).is_some());
    let value = value.filter(|value| memchr::memmem::find(value, br#""op":"t""#).is_some());
    let event = value.and_then(|value| Event::of(&Object::parse(value).ok()?).ok()?);
    event.is_some_and(|event| event.action == Action::Truncate)
}

/// Copies the place of an event to a header, before a transform replaces the value.
pub(in crate::connect) fn keep_place(record: &mut Record) {
    let header = |value: &[u8]| {
        memchr::memmem::find(value, br#""source""#)?;
        let event = Event::of(&Object::parse(value).ok()?).ok()??;
        let Place { generation, sequence } = event.place.clone().or_else(|| of_debezium(&event))?;
        let text = format!("{generation}:{}:{}", sequence.0, sequence.1);
        Some(Header { key: PLACE_HEADER.into(), value: Some(text.into()) })
    };
    if in_header(record).is_none() {
        record.headers.extend(record.value.as_deref().and_then(header));
    }
}

/// Moves each of Debezium's truncations before the later events of its table in one write. `key`
/// gives an item's table and arrival.
pub fn advance_truncations<'a, T>(items: &mut [T], key: impl Fn(&T) -> (usize, &Arrival<'a>)) {
    for index in 0..items.len() {
        let (table, arrival) = key(&items[index]);
        let Some(own) = arrival.foreign().filter(|_| arrival.is_truncation) else { continue };
        let is_later = |(other, arrival): (usize, &Arrival<'a>)| {
            other == table && arrival.foreign().is_some_and(|it| it != own && is_up_to(own, it))
        };
        if let Some(first) = items[..index].iter().position(|item| is_later(key(item))) {
            items[first..=index].rotate_right(1);
        }
    }
}

/// What a sink stores about one table. docs/contributing/FORMAT.md lists the keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Truncations(pub BTreeMap<String, Mark>);

impl Truncations {
    /// Whether a record is to be applied. An error is the record's fault, and changes nothing.
    pub fn admit(&mut self, arrival: &Arrival<'_>) -> Result<bool, String> {
        let Arrival { record, is_truncation, .. } = *arrival;
        let Some((topic, index)) = record.origin.partition().filter(|_| arrival.needs_order())
        else {
            return Ok(true);
        };
        if let Some(mark) = arrival.foreign() {
            return self.admit_foreign(topic, index, mark, is_truncation);
        }
        let (own, time) = (arrival.own(), (0, record.timestamp_ms.unwrap_or(0)));
        let before = own.and_then(|place| self.get(&place.generation));
        let is_obsolete = own.is_some_and(|place| Some(place.sequence) <= before);
        let key = |kind: &str| format!("{topic}/{kind}/{index}");
        let last = self.get(&format!("{topic}/last"));
        if let Some(last) =
            last.filter(|last| record.has_siblings && !is_obsolete && before != Some(*last))
            && self.get(&key("copy")) != Some(last)
        {
            if Some(time) <= self.get(&format!("{topic}/time")) {
                return Ok(false);
            }
            self.0.insert(key("newer"), last);
        }
        match own.filter(|_| is_truncation) {
            Some(place) if self.get(&key("newer")) == Some(place.sequence) => {
                return Err(format!(
                    "rows from before this truncation were applied after it, because their \
                     timestamps are later; {REMEDY}"
                ));
            }
            Some(place) => {
                self.0.insert(key("copy"), place.sequence);
                if !is_obsolete {
                    self.0.insert(place.generation.to_string(), place.sequence);
                    self.0.insert(format!("{topic}/last"), place.sequence);
                    self.0.insert(format!("{topic}/time"), time);
                }
            }
            None if is_truncation => purlin_base::warn!(
                "the truncation in {} has no `source.lsn` to order it among the other partitions, so \
                 earlier rows may stay and later ones be deleted; to be sure, {REMEDY}",
                record.origin
            ),
            None => {}
        }
        Ok(!is_obsolete)
    }

    fn admit_foreign(
        &mut self,
        topic: &str,
        index: i32,
        mark: Mark,
        is_truncation: bool,
    ) -> Result<bool, String> {
        let last = format!("{topic}/lsn");
        if self.get(&last).is_some_and(|last| is_up_to(mark, last)) {
            return Ok(false);
        }
        if !is_truncation {
            let latest = self.0.entry(format!("{last}/{index}")).or_insert(mark);
            *latest = std::cmp::max_by_key(*latest, mark, |(lsn, time_ms)| (*time_ms, *lsn));
            return Ok(true);
        }
        let mut latest = self.0.range(format!("{last}/")..format!("{last}0"));
        if latest.any(|(_, latest)| is_up_to(mark, *latest)) {
            return Err(format!(
                "the truncation is in one partition, and would delete later rows that other \
                 partitions have delivered already; {REMEDY}"
            ));
        }
        self.0.insert(last, mark);
        Ok(true)
    }

    fn get(&self, key: &str) -> Option<Mark> {
        self.0.get(key).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::events::TABLE_HEADER;
    use crate::connect::record::Origin;

    /// From `PARTITION OP GENERATION LSN TIME`. Generation `-` is Debezium. The op `f` is a flattened
    /// insert, and `r` one that release 0.1.2 has flattened.
    fn record(text: &str) -> Record {
        let [partition, op, generation, lsn, time] = text.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        let source = match generation {
            "-" => format!(r#"{{"lsn":{lsn},"ts_ms":{time}}}"#),
            _ => format!(r#"{{"generation":"{generation}","sequence":"[\"{lsn}\",\"1\"]"}}"#),
        };
        let kind = if op == "t" { "t" } else { "c" };
        let value = format!(r#"{{"op":"{kind}","after":{{}},"source":{source}}}"#);
        let partition = partition.parse().expect(text);
        let origin = Origin::Topic { topic: "t".into(), partition, offset: 0 };
        let mut record = Record::new(None, Some(value.into()), origin);
        (record.timestamp_ms, record.has_siblings) = (time.parse().ok(), true);
        match op {
            "f" => keep_place(&mut record),
            "r" => {
                record.headers.push(Header { key: TABLE_HEADER.into(), value: Some("s.t".into()) })
            }
            _ => return record,
        }
        Record { value: Some("{}".into()), ..record }
    }

    fn arrival(record: &Record) -> Arrival<'_> {
        let value = Object::parse(record.value.as_deref().expect("a value")).expect("an object");
        Arrival::new(record, Event::of(&value).expect("valid").as_ref())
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
            // Debezium repeats events after a crash, and then follows another database.
            (
                "0 t - 5 5, 1 c - 4 5, 1 f - 4 4, 1 c - 6 5, 0 t - 5 5, 1 c - 1 9, 0 t - 2 9",
                "+--+-++",
            ),
            ("1 c - 6 6, 0 t - 5 5", "+!"),
            ("1 c - 4 4, 0 t - 5 5", "++"),
        ] {
            let mut state = Truncations::default();
            let judge = |text| match state.admit(&arrival(&record(text))) {
                Ok(true) => '+',
                Ok(false) => '-',
                Err(_) => '!',
            };
            assert_eq!(records.split(", ").map(judge).collect::<String>(), expected, "{records}");
        }
    }

    #[test]
    fn debeziums_truncation_overtakes_later_events_unless_it_has_the_only_partition() {
        for (has_siblings, expected) in [(true, [4, 5, 6]), (false, [4, 6, 5])] {
            let records = ["1 c - 4 4", "1 c - 6 6", "0 t - 5 5"];
            let records = records.map(|text| Record { has_siblings, ..record(text) });
            let (mut arrivals, mut state) =
                (records.each_ref().map(arrival), Truncations::default());
            advance_truncations(&mut arrivals, |arrival| (0, arrival));
            assert!(arrivals.iter().all(|arrival| state.admit(arrival) == Ok(true)));
            assert_eq!(arrivals.map(|it| it.record.timestamp_ms), expected.map(Some));
        }
    }
}
