//! The records between the committed offsets and the reader: bookkeeping without I/O.
//!
//! Invariants:
//! - A record starts only once all earlier ones with its key have finished.
//! - A record leaves only once it and all earlier ones of its partition have finished. So the
//!   window's size also bounds what a crash repeats.

use crate::connect::record::{Origin, Record};
use crate::types::Offset;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The memory of the records at which it is full.
const BYTES_MAX: usize = 32 * 1024 * 1024;

/// The numbers and offsets of a partition's records.
type Pending = VecDeque<(u64, Offset)>;

/// Records are numbered in the order in which they come.
#[derive(Default)]
pub(in crate::connect) struct Window {
    records: BTreeMap<u64, Record>,
    partitions: BTreeMap<(Arc<str>, i32), Pending>,
    /// The unfinished records of each key. The first is ready, or has started.
    keys: BTreeMap<Option<Bytes>, VecDeque<u64>>,
    /// Whether the records without a key count as having the same one.
    orders_keyless: bool,
    ready: BTreeSet<u64>,
    /// Also those that have finished.
    started: BTreeSet<u64>,
    finished: BTreeSet<u64>,
    /// Those that a closed window does not start.
    withheld: BTreeSet<u64>,
    next: u64,
    bytes: usize,
}

impl Window {
    pub(in crate::connect) fn new(orders_keyless: bool) -> Self {
        Self { orders_keyless, ..Self::default() }
    }

    pub(in crate::connect) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    pub(in crate::connect) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Whether it has records, which all wait only for a commit.
    pub(in crate::connect) fn is_finished(&self) -> bool {
        !self.is_empty() && self.finished.len() == self.records.len()
    }

    /// Whether a finished record lies behind an unfinished one, so that a stop would repeat it.
    pub(in crate::connect) fn has_overtaken(&self) -> bool {
        self.partitions.values().any(|queue| {
            let finished = queue.iter().map(|(number, _)| self.finished.contains(number));
            finished.skip_while(|it| *it).any(|it| it)
        })
    }

    /// Adds a record of a topic.
    pub(in crate::connect) fn push(&mut self, mut record: Record) {
        detach(&mut record);
        let Origin::Topic { topic, partition, offset } = &record.origin else {
            unreachable!("a webhook's source is a topic")
        };
        let number = self.next;
        self.partitions
            .entry((topic.clone(), *partition))
            .or_default()
            .push_back((number, Offset(*offset)));
        let is_first = (record.key.is_none() && !self.orders_keyless) || {
            let queue = self.keys.entry(record.key.clone()).or_default();
            queue.push_back(number);
            queue.len() == 1
        };
        self.ready.extend(is_first.then_some(number));
        (self.next, self.bytes) = (number + 1, self.bytes + record.memory());
        self.records.insert(number, record);
    }

    /// Starts the oldest record that may be sent.
    pub(in crate::connect) fn start(&mut self) -> Option<u64> {
        self.start_at(0)
    }

    /// Starts one of the records that may be sent, from the oldest at 0 to the newest at 100.
    pub(in crate::connect) fn start_at(&mut self, percent: u64) -> Option<u64> {
        let (oldest, newest) = self.ready.first().zip(self.ready.last())?;
        let number = *self.ready.range(oldest + (newest - oldest) * percent / 100..).next()?;
        self.ready.remove(&number);
        self.started.insert(number);
        Some(number)
    }

    /// A record that has started, and has not finished.
    pub(in crate::connect) fn record(&mut self, number: u64) -> &mut Record {
        self.records.get_mut(&number).expect("invariant: an unfinished record stays")
    }

    /// The record was delivered, or is a dead letter.
    pub(in crate::connect) fn finish(&mut self, number: u64) {
        self.finished.insert(number);
        let key = &self.records[&number].key;
        if key.is_none() && !self.orders_keyless {
            return;
        }
        let queue = self.keys.get_mut(key).expect("invariant: an unfinished record is queued");
        assert_eq!(queue.pop_front(), Some(number), "the records of a key finish in order");
        self.ready.extend(queue.front().filter(|next| !self.withheld.contains(*next)));
        if queue.is_empty() {
            self.keys.remove(key);
        }
    }

    /// Starts only the records that others have overtaken, so that a commit can pass all that was sent.
    pub(in crate::connect) fn close(&mut self) {
        for queue in self.partitions.values() {
            let last = queue.iter().rposition(|(number, _)| self.started.contains(number));
            let rest = queue.range(last.map_or(0, |last| last + 1)..).map(|(number, _)| *number);
            // The results of one record share its offset.
            self.withheld.extend(rest.skip_while(|number| self.records[number].result > 0));
        }
        self.ready.retain(|number| !self.withheld.contains(number));
    }

    /// Removes the records that a commit may pass, and shows each to `leave`. Returns the offset of
    /// the first that remains in each partition.
    pub(in crate::connect) fn retire(
        &mut self,
        mut leave: impl FnMut(&Record),
    ) -> BTreeMap<(Arc<str>, i32), Offset> {
        let mut unfinished = BTreeMap::new();
        for (place, queue) in &mut self.partitions {
            while let Some(number) =
                queue.front().and_then(|(number, _)| self.finished.take(number))
            {
                queue.pop_front();
                self.started.remove(&number);
                let record = self.records.remove(&number).expect("invariant: it leaves once");
                self.bytes -= record.memory();
                leave(&record);
            }
            unfinished.extend(queue.front().map(|(_, offset)| (place.clone(), *offset)));
        }
        self.partitions.retain(|_, queue| !queue.is_empty());
        unfinished
    }
}

/// Copies the record's bytes. One that a filter has picked would keep its whole fetch in memory.
fn detach(record: &mut Record) {
    let headers = record.headers.iter_mut().flat_map(|it| it.value.iter_mut().chain([&mut it.key]));
    for bytes in headers.chain(&mut record.key).chain(&mut record.value) {
        *bytes = Bytes::copy_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::rng::Seeded;

    fn record(key: u8, offset: u64, bytes: usize) -> Record {
        let origin =
            Origin::Topic { topic: "t".into(), partition: (key % 2).into(), offset: offset as i64 };
        Record::new((key > 0).then(|| vec![key].into()), Some(vec![0; bytes].into()), origin)
    }

    #[test]
    fn keys_keep_their_order_and_offsets_stay_at_the_first_unfinished_record() {
        let (mut rng, mut window) = (Seeded::new(81), Window::default());
        let (mut unfinished, mut started) = (BTreeMap::new(), Vec::new());
        for number in 0..1_000 {
            let key = rng.below(6) as u8;
            window.push(record(key, number, 1));
            unfinished.insert(number, key);
            started.extend(std::iter::from_fn(|| window.start()));
            let mut seen = BTreeSet::new();
            let firsts = unfinished.iter().filter(|(_, key)| **key == 0 || seen.insert(**key));
            started.sort_unstable();
            assert!(firsts.map(|(number, _)| number).eq(&started));
            while !started.is_empty() && rng.chance(52) {
                let done = started.swap_remove(rng.below(started.len() as u64) as usize);
                window.finish(done);
                unfinished.remove(&done);
            }
            let mut expected = BTreeMap::new();
            for (number, key) in unfinished.iter().rev() {
                expected.insert((Arc::from("t"), i32::from(key % 2)), Offset(*number as i64));
            }
            assert_eq!(window.retire(|_| ()), expected);
        }
    }

    #[test]
    fn a_closed_window_starts_only_what_was_overtaken_in_its_partition() {
        let mut window = Window::default();
        for (offset, key) in (0..).zip([2, 2, 1, 1, 3, 1]) {
            window.push(record(key, offset, 1));
        }
        let started = Vec::from_iter(std::iter::from_fn(|| window.start()));
        assert_eq!(started, [0, 2, 4]);
        window.close();
        started.into_iter().for_each(|number| window.finish(number));
        assert_eq!(window.start(), Some(3));
        window.finish(3);
        assert_eq!(window.start(), None);
        assert!(window.retire(|_| ()).into_values().eq([Offset(1), Offset(5)]));
    }

    #[test]
    fn only_the_partition_of_a_slow_record_fills_the_window() {
        let mut window = Window::default();
        window.push(record(1, 0, 1));
        assert_eq!(window.start(), Some(0));
        for (number, key, is_full) in [(1, 2, false), (2, 3, true)] {
            window.push(record(key, number, BYTES_MAX));
            assert_eq!(window.start(), Some(number));
            window.finish(number);
            window.retire(|_| ());
            assert_eq!(window.is_full(), is_full);
        }
        window.finish(0);
        assert!(window.retire(|_| ()).is_empty() && !window.is_full());
    }
}
