//! The times that do not count towards the retention of a topic's records.
//!
//! Retention goes by timestamps, so records that waited longer than their retention time in a
//! backup, in an object store, or on a mirror that could not reach its source would be deleted as
//! soon as they are served again. Such a wait is a *pause*. The records that it covers expire later
//! by its length.
//!
//! Invariant: a pause only keeps records longer, and never beyond one retention period after its
//! end.

use super::{Offset, PartitionIndex, TimestampMs};
use std::collections::BTreeMap;
use std::ops::Range;

/// The topic config that holds [`Pauses`] as `FROM-TO:END,END;FROM-TO:END,END`, oldest first. They
/// are stored as a config so that backups, the remote tier and mirrors copy them with the topic.
pub const PAUSES_CONFIG: &str = "purlin.retention.pauses";

/// The longest value of `PAUSES_CONFIG` that is written. It is limited because each partition's
/// leader scans the value whenever it applies retention.
const VALUE_BYTES_MAX: usize = 4096;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Pause {
    time: Range<TimestampMs>,
    /// For each partition, by index, the offset below which the pause applies. If the list is
    /// empty, the pause covers every offset.
    ends: Vec<Offset>,
}

/// The pauses of a topic, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pauses(Vec<Pause>);

impl Pause {
    fn parse(entry: &str) -> Option<Self> {
        let (time, ends) = entry.split_once(':')?;
        let (from, to) = time.split_once('-')?;
        let time = TimestampMs(from.parse().ok()?)..TimestampMs(to.parse().ok()?);
        let ends = ends.split_terminator(',').map(|end| Offset(end.parse().unwrap_or(0)));
        (!time.is_empty()).then(|| Self { time, ends: ends.collect() })
    }
}

impl Pauses {
    /// Reads the pauses from a topic's own configs, and skips malformed entries.
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        configs.get(PAUSES_CONFIG).map(|value| Self::parse(value)).unwrap_or_default()
    }

    fn parse(value: &str) -> Self {
        Self(value.split(';').filter_map(Pause::parse).collect())
    }

    /// The number of pauses.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The same pauses, but covering every offset, for a copy that assigns new offsets to its
    /// records.
    #[must_use]
    pub fn for_all_offsets(&self) -> Self {
        let widen = |pause: &Pause| Pause { time: pause.time.clone(), ends: Vec::new() };
        Self(self.0.iter().map(widen).collect())
    }

    /// The pauses that apply to one partition. A partition that was added after a pause is not
    /// covered by it.
    pub fn partition(&self, index: PartitionIndex) -> PartitionPauses {
        let pauses = self.0.iter().filter_map(|Pause { time, ends }| {
            if ends.is_empty() {
                return Some((time.clone(), Offset(i64::MAX)));
            }
            Some((time.clone(), *ends.get(usize::try_from(index.0).ok()?)?))
        });
        PartitionPauses(pauses.collect())
    }

    /// Adds a pause for partitions that end at `ends`. Time that is covered already is left out, so
    /// the call can be repeated. An earlier pause that reaches beyond `ends` is cut back to `ends`,
    /// so that it does not cover the new records that will be written there.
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

    /// Whether every pause of `other` is among these, compared by time alone.
    pub fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|pause| self.0.iter().any(|known| known.time == pause.time))
    }

    /// Encodes the pauses as the value of `PAUSES_CONFIG`. If space is short, the older pauses lose
    /// their end offsets, and so cover every offset. Only beyond a hundred pauses are the oldest
    /// left out.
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
    /// The time from which retention counts for a segment that begins at `first` and whose latest
    /// timestamp is `newest`. Each pause that covers `first` moves that time later by its length,
    /// but not beyond the pause's end. A pause therefore has no effect on a segment whose latest
    /// timestamp is after the pause's end.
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
        let pauses = Pauses::parse(value).partition(PartitionIndex(partition));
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
    fn a_copy_gets_the_pauses_for_all_its_offsets() {
        let configs = BTreeMap::from([(PAUSES_CONFIG.to_owned(), "1-9:5,6;x;20-30:".to_owned())]);
        assert_eq!(Pauses::of(&configs).for_all_offsets().value(), "1-9:;20-30:");
        assert_eq!(Pauses::of(&BTreeMap::new()).count(), 0);
    }

    #[test]
    fn a_pause_whose_ends_do_not_fit_covers_every_partition() {
        let value = pushed("", 100..900, &[1_000_000; 1_000]);
        assert_eq!((value.as_str(), aged_from(&value, 999, 5, 70)), ("100-900:", 870));
    }
}
