//! Finds the offset at which the last N records of a partition begin, for `StartAt::Tail`.
//!
//! Transaction markers, aborted transactions and compaction leave offsets without a record, so the
//! records are counted, in windows from the end backwards.

use super::{Consumer, ConsumerOptions, Lookup};
use crate::Error;
use futures::future::BoxFuture;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::Offset;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The fetch sizes are small, because the records are only counted.
const FETCH_BYTES: usize = 1024 * 1024;
const PARTITION_BYTES: usize = 256 * 1024;

/// The search for the offset at which one partition's last records begin.
#[derive(Debug)]
pub struct Search {
    log_start: Offset,
    /// The offsets to read next.
    window: Range<Offset>,
    /// How many records are wanted before the window's end.
    wanted: i64,
    /// How many records at the start of the window precede the wanted ones. It is set when a window
    /// turns out to have too many records, and that window is then read again.
    records_to_skip: i64,
}

/// What reading a window found.
#[derive(Debug, Default, Clone, Copy)]
pub struct Count {
    /// How many records the window has.
    records: i64,
    /// The offset of the window's first record after `Search::records_to_skip` were skipped.
    first: Option<Offset>,
}

impl Search {
    pub fn new(log_range: Range<Offset>, wanted: i64) -> Self {
        let log_start = log_range.start.min(log_range.end);
        let start = Offset(log_range.end.0.saturating_sub(wanted.max(0))).max(log_start);
        Self { log_start, window: start..log_range.end, wanted, records_to_skip: 0 }
    }

    /// The offset that is searched for, if it is known without counting. That is so if no record is
    /// wanted, or if all remaining records are wanted.
    pub fn known(&self) -> Option<Offset> {
        if self.wanted <= 0 {
            return Some(self.window.end);
        }
        (self.window.end.0 - self.log_start.0 <= self.wanted).then_some(self.log_start)
    }

    pub fn window(&self) -> Range<Offset> {
        self.window.clone()
    }

    /// Adds the window's next record to `count`.
    pub fn note(&self, count: &mut Count, offset: Offset) {
        if count.records == self.records_to_skip {
            count.first = Some(offset);
        }
        count.records += 1;
    }

    /// Takes the count of the window, and returns the offset that is searched for if it is now
    /// known. Otherwise the caller has to count the records of `window` next.
    pub fn advance(&mut self, count: Count) -> Option<Offset> {
        if self.records_to_skip > 0 || count.records == self.wanted {
            return Some(count.first.unwrap_or(self.window.start));
        }
        if count.records > self.wanted {
            self.records_to_skip = count.records - self.wanted;
            return None;
        }
        self.wanted -= count.records;
        let Range { start, end } = self.window;
        // The window doubles while it yields few records, to cross a long gap in few steps.
        let width = if count.records < self.wanted { 2 * (end.0 - start.0) } else { self.wanted };
        self.window = Offset(start.0 - width.max(self.wanted)).max(self.log_start)..start;
        self.known()
    }

    /// Moves the search up to a log start that retention has raised. Returns whether that changed
    /// it.
    pub fn skip_to(&mut self, log_start: Offset) -> bool {
        if log_start <= self.log_start {
            return false;
        }
        (self.log_start, self.records_to_skip) = (log_start, 0);
        self.window = self.window.start.max(log_start)..self.window.end.max(log_start);
        true
    }
}

/// The offset of the `wanted`th record before the end of each range, or its start if it has fewer.
pub(super) fn find<'a>(
    lookup: Lookup<'a>,
    log_ranges: BTreeMap<i32, Range<Offset>>,
    wanted: i64,
) -> BoxFuture<'a, Result<BTreeMap<i32, Offset>, Error>> {
    let mut searches: BTreeMap<i32, Search> = log_ranges
        .into_iter()
        .map(|(partition, range)| (partition, Search::new(range, wanted)))
        .collect_tree();
    // The future is boxed because it is recursive: a consumer's offset reset can call this.
    Box::pin(async move {
        let mut starts = BTreeMap::new();
        let mut counts = BTreeMap::new();
        loop {
            searches.retain(|partition, search| {
                let start = match counts.remove(partition) {
                    Some(count) => search.advance(count),
                    None => search.known(),
                };
                starts.extend(start.map(|start| (*partition, start)));
                start.is_none()
            });
            if searches.is_empty() {
                return Ok(starts);
            }
            match count_windows(lookup, &searches).await {
                Ok(read) => counts = read,
                Err(Error::OffsetOutOfRange { partition, earliest, .. })
                    if searches
                        .get_mut(&partition)
                        .is_some_and(|search| search.skip_to(earliest)) => {}
                Err(error) => return Err(error),
            }
        }
    })
}

/// How many records these offsets of the partitions hold.
pub(crate) async fn records_in(
    lookup: Lookup<'_>,
    ranges: BTreeMap<i32, Range<Offset>>,
) -> Result<i64, Error> {
    let count_all = |(partition, range)| (partition, Search::new(range, i64::MAX));
    let counts = count_windows(lookup, &ranges.into_iter().map(count_all).collect_tree()).await?;
    Ok(counts.values().map(|count| count.records).sum())
}

/// Reads the window of each search.
async fn count_windows(
    lookup: Lookup<'_>,
    searches: &BTreeMap<i32, Search>,
) -> Result<BTreeMap<i32, Count>, Error> {
    let options = ConsumerOptions {
        isolation: lookup.isolation,
        fetch_bytes_max: FETCH_BYTES,
        partition_bytes_max: PARTITION_BYTES,
        patience_ms: lookup.cluster.options().request_timeout_ms,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::new(lookup.cluster.shared(), options);
    let topic: Arc<str> = Arc::from(lookup.topic);
    let mut counts = BTreeMap::new();
    for (&partition, Search { window, .. }) in searches {
        consumer.assign_range(&topic, partition, window.clone());
        counts.insert(partition, Count::default());
    }
    while let Some(batch) = consumer.next().await? {
        let partition = batch.partition;
        let Some(search) = searches.get(&partition) else { continue };
        let count = counts.entry(partition).or_default();
        for record in batch {
            search.note(count, record?.offset);
        }
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::rng::Seeded;

    /// The result for a log of these records, and how many windows it took.
    fn search(records: &[i64], held: Range<i64>, wanted: i64) -> (i64, usize) {
        let mut search = Search::new(Offset(held.start)..Offset(held.end), wanted);
        let mut found = search.known();
        let mut windows = 0;
        loop {
            if let Some(start) = found {
                return (start.0, windows);
            }
            let within = records.iter().map(|offset| Offset(*offset));
            let within = Vec::from_iter(within.filter(|offset| search.window.contains(offset)));
            let first = within.get(search.records_to_skip as usize).copied();
            found = search.advance(Count { records: within.len() as i64, first });
            windows += 1;
        }
    }

    #[test]
    fn exactly_the_wanted_records_follow_the_result() {
        for seed in 0..2_000 {
            let mut random = Seeded::new(seed);
            let start = random.below(20) as i64;
            let held = start..start + random.below(200) as i64;
            let one_in = 1 + random.below(8);
            let records = Vec::from_iter(held.clone().filter(|_| random.below(one_in) == 0));
            let wanted = random.below(60) as usize;
            let (found, _) = search(&records, held.clone(), wanted as i64);
            let following = records.iter().filter(|offset| **offset >= found).count();
            assert_eq!(following, wanted.min(records.len()), "seed {seed}");
            assert!((held.start..=held.end).contains(&found), "seed {seed}");
        }
    }

    #[test]
    fn a_long_gap_takes_few_reads_and_a_full_log_one() {
        let (found, windows) = search(&[5, 7], 0..1_000_000_000, 1);
        assert!(found == 7 && windows <= 32, "{found} after {windows}");
        assert_eq!(search(&[7, 8, 9], 0..10, 2), (8, 1));
        assert_eq!(search(&[7, 8, 9], 0..10, i64::MAX), (0, 0));
    }

    #[test]
    fn a_search_that_retention_overtakes_ends_at_the_new_start() {
        let mut search = Search::new(Offset(0)..Offset(100), 10);
        assert!(search.skip_to(Offset(95)) && !search.skip_to(Offset(95)));
        assert_eq!(search.known(), Some(Offset(95)));
    }
}
