//! The times that do not count towards the retention of a topic's records.
//!
//! Retention goes by timestamps, so records that waited for eight days in a backup, in a bucket or on
//! a standby without a source would be deleted as soon as they are back. Such a wait is a *pause*.
//! The records that it covers expire later by its length.
//!
//! Invariant: a pause only keeps records longer, and never beyond one retention period after its end.

use super::{Offset, PartitionIndex, TimestampMs};
use std::ops::Range;

/// The topic config that holds [`Pauses`] as `FROM-TO:END,END;FROM-TO:END,END`, oldest first. As a
/// config, it reaches backups, buckets and mirrors.
pub const PAUSES_CONFIG: &str = "purlin.retention.pauses";

/// The longest value that is written. Each partition's leader scans it whenever it applies retention.
const VALUE_BYTES_MAX: usize = 4096;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Pause {
    time: Range<TimestampMs>,
    /// The pause covers the offsets below these. Without any, it covers every offset.
    ends: Vec<Offset>,
}

/// The pauses of a topic, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pauses(Vec<Pause>);

/// The time and the unparsed ends of each well-formed entry.
fn entries(value: &str) -> impl Iterator<Item = (Range<TimestampMs>, &str)> {
    value.split(';').filter_map(|entry| {
        let (time, ends) = entry.split_once(':')?;
        let (from, to) = time.split_once('-')?;
        let time = TimestampMs(from.parse().ok()?)..TimestampMs(to.parse().ok()?);
        (!time.is_empty()).then_some((time, ends))
    })
}

fn parse_end(text: &str) -> Offset {
    Offset(text.parse().unwrap_or(0))
}

impl Pauses {
    /// Reads the config, and skips malformed entries.
    pub fn parse(value: &str) -> Self {
        let pause = |(time, ends): (_, &str)| Pause {
            time,
            ends: ends.split_terminator(',').map(parse_end).collect(),
        };
        Self(entries(value).map(pause).collect())
    }

    /// Adds a pause for partitions that end at `ends`. Time that is covered already is left out, so
    /// the call can be repeated. Earlier pauses lose the offsets that other records will get.
    pub fn push(&mut self, time: Range<TimestampMs>, ends: Vec<Offset>) {
        for (end, limit) in self.0.iter_mut().flat_map(|pause| pause.ends.iter_mut().zip(&ends)) {
            *end = (*end).min(*limit);
        }
        let covered = self.0.last().map_or(TimestampMs(0), |pause| pause.time.end);
        let time = time.start.max(covered)..time.end;
        if !time.is_empty() && ends.iter().any(|end| *end > Offset::ZERO) {
            self.0.push(Pause { time, ends });
        }
    }

    /// Whether these have the time of every pause of `other`.
    pub fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|pause| self.0.iter().any(|own| own.time == pause.time))
    }

    /// The config's value. If space is short, the older pauses lose their ends, and so cover more
    /// offsets. Only beyond a hundred pauses are the oldest left out.
    pub fn value(&self) -> String {
        let times = |pause: &Pause| format!("{}-{}:", pause.time.start, pause.time.end);
        let mut entries = Vec::new();
        let mut spare_bytes = VALUE_BYTES_MAX;
        for entry in self.0.iter().rev().map(times) {
            let Some(rest) = spare_bytes.checked_sub(entry.len() + 1) else { break };
            spare_bytes = rest;
            entries.push(entry);
        }
        for (entry, pause) in entries.iter_mut().zip(self.0.iter().rev()) {
            let ends = Vec::from_iter(pause.ends.iter().map(|end| end.0.to_string())).join(",");
            if let Some(rest) = spare_bytes.checked_sub(ends.len()) {
                spare_bytes = rest;
                entry.push_str(&ends);
            }
        }
        entries.reverse();
        entries.join(";")
    }
}

/// The pauses of one partition, each with the offset below which it applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionPauses(Vec<(Range<TimestampMs>, Offset)>);

impl PartitionPauses {
    /// Reads one partition's part of the config. A partition that was added later has no pause.
    pub fn parse(value: &str, index: PartitionIndex) -> Self {
        let own = entries(value).filter_map(|(time, ends)| {
            if ends.is_empty() {
                return Some((time, Offset(i64::MAX)));
            }
            Some((time, parse_end(ends.split(',').nth(usize::try_from(index.0).ok()?)?)))
        });
        Self(own.collect())
    }

    /// The time from which retention counts for the records from `first` on, whose latest timestamp
    /// is `newest`. A segment that also has records from after a pause gains nothing by it.
    pub fn aged_from(&self, first: Offset, newest: TimestampMs) -> TimestampMs {
        self.0.iter().filter(|(_, end)| first < *end).fold(newest, |time, (pause, _)| {
            let later = TimestampMs(time.0.saturating_add(pause.end.since(pause.start).0));
            later.min(pause.end).max(time)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aged_from(value: &str, partition: i32, first: i64, newest: i64) -> i64 {
        let pauses = PartitionPauses::parse(value, PartitionIndex(partition));
        pauses.aged_from(Offset(first), TimestampMs(newest)).0
    }

    fn pushed(value: &str, time: Range<i64>, ends: &[i64]) -> String {
        let mut pauses = Pauses::parse(value);
        let ends = ends.iter().copied().map(Offset).collect();
        pauses.push(TimestampMs(time.start)..TimestampMs(time.end), ends);
        pauses.value()
    }

    #[test]
    fn only_the_records_of_a_pause_expire_later() {
        let value = "100-900:10,0";
        assert_eq!(aged_from(value, 0, 9, 70), 870);
        assert_eq!(aged_from(value, 0, 10, 70), 70, "a new record with an old timestamp");
        assert_eq!(aged_from(value, 0, 5, 950), 950, "a segment that ends with a new record");
        assert_eq!(aged_from(value, 0, 5, 400), 900, "one that ends with a backdated record");
        assert_eq!([1, 2].map(|partition| aged_from(value, partition, 0, 70)), [70, 70]);
        assert_eq!(aged_from(";x;9-1:5;1-2;-5-9:3", 0, 0, 1), 1);
    }

    #[test]
    fn pauses_add_up_and_none_counts_twice() {
        let value = pushed("100-900:10", 1_000..3_000, &[20, 5]);
        assert_eq!(value, "100-900:10;1000-3000:20,5");
        assert_eq!([aged_from(&value, 0, 0, 70), aged_from(&value, 0, 10, 950)], [2_870, 2_950]);
        assert_eq!(pushed(&value, 1_000..3_000, &[20, 5]), value);
        assert_eq!(pushed("100-900:10", 100..950, &[7]), "100-900:7;900-950:7");
        assert_eq!(pushed("", 100..950, &[0, 0]), "");
    }

    #[test]
    fn a_pause_whose_ends_do_not_fit_covers_every_partition() {
        let value = pushed("", 100..900, &[1_000_000; 1_000]);
        assert_eq!((value.as_str(), aged_from(&value, 999, 5, 70)), ("100-900:", 870));
    }
}
