//! Checks what the HTTP clients of a torture run saw of the "growing topic", which gains partitions
//! during the run. Its offsets have no gaps, and none of its records expires.
//!
//! The "v2 consumer" is the client that reads the topic in a consumer group, through the v2 REST
//! API.

use super::results::{Anomaly, CheckResults};
use super::state::marks;
use crate::history::Op;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The name of the history entries whose text is an `Event` in JSON.
pub(crate) const HTTP: &str = "http";

/// The unusual situations that this workload should reach. The report says how often each occurred,
/// even if that is never.
pub(super) const EXPECTED: [&str; 5] = [
    "HTTP request abandoned",
    "partitions added",
    "read slowly",
    "v2 poll abandoned",
    "v2 response cut",
];

/// The next offset in each partition.
pub(crate) type Offsets = BTreeMap<i32, i64>;

/// A record of the growing topic. Each value is written only once in a run.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) value: u64,
}

/// An observation of an HTTP client.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    /// A write with an `Idempotency-Key` was acknowledged.
    Written(Vec<Row>),
    /// A reader that began at the start of the topic has moved its cursor.
    Read { reader: u32, rows: Vec<Row> },
    /// The v2 consumer has received a whole response.
    Delivered(Vec<Row>),
    /// The v2 consumer's group has committed these offsets.
    Committed(Offsets),
}

/// Collects what the HTTP clients saw, with the index of the history entry that first showed each
/// record.
#[derive(Default)]
struct HttpChecker {
    /// The value at each partition and offset, and the index of the history entry that first showed
    /// it.
    values: BTreeMap<(i32, i64), (u64, u64)>,
    /// The partition and offset of each value, and its entry.
    positions: BTreeMap<u64, ((i32, i64), u64)>,
    /// The next offset of each reader and partition.
    cursors: BTreeMap<(u32, i32), i64>,
    /// The first offset of each partition that the v2 consumer has not received.
    undelivered: Offsets,
    /// The kinds of anomaly whose check has had data to compare. Only these count as checked.
    covered: BTreeSet<Anomaly>,
}

impl HttpChecker {
    fn observe(&mut self, entry: u64, event: Event, results: &mut CheckResults) {
        match event {
            Event::Written(rows) => {
                results.totals.acknowledged += rows.len() as u64;
                rows.iter().for_each(|row| self.compare(entry, row, results));
            }
            Event::Read { reader, rows } => {
                results.totals.read += rows.len() as u64;
                for row in &rows {
                    self.compare(entry, row, results);
                    self.advance_cursor(entry, reader, row, results);
                }
            }
            Event::Delivered(rows) => {
                results.totals.read += rows.len() as u64;
                for row in &rows {
                    self.compare(entry, row, results);
                    let next = self.undelivered.entry(row.partition).or_default();
                    *next += i64::from(*next == row.offset);
                }
            }
            Event::Committed(offsets) => self.check_commits(entry, offsets, results),
        }
    }

    /// Checks a record against those seen before: each offset has one value, and each value one
    /// offset.
    fn compare(&mut self, entry: u64, row: &Row, results: &mut CheckResults) {
        let Row { partition, offset, value } = *row;
        let (other, first) = *self.values.entry((partition, offset)).or_insert((value, entry));
        if first != entry {
            self.covered.extend([Anomaly::InconsistentOffsets, Anomaly::Duplicate]);
        }
        if other != value {
            results.add_finding(Anomaly::InconsistentOffsets, &[first, entry], || {
                format!("{} had the values {other} and {value}", name(partition, offset))
            });
        }
        let (position, first) =
            *self.positions.entry(value).or_insert(((partition, offset), entry));
        if position != (partition, offset) {
            results.add_finding(Anomaly::Duplicate, &[first, entry], || {
                let other = name(position.0, position.1);
                format!("value {value} is at {other}, and at {}", name(partition, offset))
            });
        }
    }

    /// Checks that `row` has the reader's next offset, and moves the reader past it.
    fn advance_cursor(&mut self, entry: u64, reader: u32, row: &Row, results: &mut CheckResults) {
        self.covered.extend([Anomaly::PollSkip, Anomaly::NonmonotonicPoll]);
        let next = self.cursors.insert((reader, row.partition), row.offset + 1).unwrap_or(0);
        if row.offset != next {
            let anomaly =
                if row.offset > next { Anomaly::PollSkip } else { Anomaly::NonmonotonicPoll };
            results.add_finding(anomaly, &[entry], || {
                let position = name(row.partition, row.offset);
                format!("reader {reader} got {position}, where its next offset was {next}")
            });
        }
    }

    /// Checks that the v2 consumer has committed no offset beyond the records that it has received.
    fn check_commits(&mut self, entry: u64, offsets: Offsets, results: &mut CheckResults) {
        for (partition, committed) in offsets {
            self.covered.extend((committed > 0).then_some(Anomaly::Unhandled));
            let next = self.undelivered.entry(partition).or_default();
            if committed > *next {
                let missed = name(partition, std::mem::replace(next, committed));
                results.add_finding(Anomaly::Unhandled, &[entry], || {
                    format!("the v2 consumer committed {committed}, but never got {missed}")
                });
            }
        }
    }
}

fn name(partition: i32, offset: i64) -> String {
    format!("offset {offset} of the growing topic's partition {partition}")
}

/// Checks the history's HTTP entries, and adds them to the totals. Returns the anomalies that it
/// looked for.
pub(super) fn check(ops: &[Op], results: &mut CheckResults) -> BTreeSet<Anomaly> {
    let mut checker = HttpChecker::default();
    for (op, text) in marks(ops, HTTP) {
        results.totals.ops += 1;
        match serde_json::from_str(text) {
            Ok(event) => checker.observe(op.index, event, results),
            Err(error) => results.caveats.push(format!("entry {}: {error}", op.index)),
        }
    }
    checker.covered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(offsets: &[i64]) -> Vec<Row> {
        let row = |offset: &i64| Row { partition: 1, offset: *offset, value: *offset as u64 };
        offsets.iter().map(row).collect()
    }

    fn found(events: impl IntoIterator<Item = Event>) -> Vec<Anomaly> {
        let mut checker = HttpChecker::default();
        let mut results = CheckResults::default();
        events.into_iter().for_each(|event| checker.observe(0, event, &mut results));
        results.counts.into_keys().collect()
    }

    #[test]
    fn a_v2_consumer_may_get_records_again_but_commits_only_what_it_got() {
        let got = |offsets| Event::Delivered(rows(offsets));
        let commit = |offset| Event::Committed([(1, offset)].into());
        assert_eq!(found([commit(0), got(&[0, 1]), commit(1), got(&[1, 2]), commit(3)]), []);
        assert_eq!(found([got(&[0]), got(&[2]), commit(3)]), [Anomaly::Unhandled]);
        assert_eq!(found([got(&[0]), commit(2), got(&[1])]), [Anomaly::Unhandled]);
    }

    #[test]
    fn a_cursor_reads_a_new_partition_from_its_start_and_each_record_once() {
        let read = |reader, offsets| Event::Read { reader, rows: rows(offsets) };
        assert_eq!(found([read(1, &[0, 1]), read(2, &[0]), read(1, &[2])]), []);
        assert_eq!(found([read(1, &[1])]), [Anomaly::PollSkip]);
        assert_eq!(found([read(1, &[0, 1]), read(1, &[1])]), [Anomaly::NonmonotonicPoll]);
    }

    #[test]
    fn a_retry_that_went_to_a_new_partition_is_a_duplicate() {
        let written = Event::Written(rows(&[0]));
        let got = |partition, value| Event::Delivered(vec![Row { partition, offset: 0, value }]);
        assert_eq!(found([written.clone(), got(1, 0)]), []);
        assert_eq!(found([written.clone(), got(0, 0)]), [Anomaly::Duplicate]);
        assert_eq!(found([written, got(1, 7)]), [Anomaly::InconsistentOffsets]);
    }
}
