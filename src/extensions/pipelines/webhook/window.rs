//! The webhook sink's *window*: the records between the committed offsets and the reader's
//! position. The module does no I/O.
//!
//! A record *starts* when it is first picked to be sent, and *finishes* when it was delivered or
//! became a dead letter. A *skipped* record, such as a tombstone, is only counted and never sent.
//!
//! Invariants:
//! - A record starts only once all earlier ones with its key have finished.
//! - A record leaves only once it and all earlier ones of its partition have finished. So the
//!   window's size also bounds what a crash repeats.
//! - A partition whose oldest record does not finish cannot take the memory of the others. Every
//!   partition may hold `RESERVED_BYTES / partitions`, so only records that are larger than that
//!   can bring the window to `BYTES_MAX`.

use crate::origin::Origin;
use crate::record::Record;
use bytes::Bytes;
use purlin_base::types::Offset;
use purlin_client_core::consumer::AssignedPartition;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// While all records together take less memory than this, any partition may add more.
const UNRESTRICTED_BYTES: usize = 32 * 1024 * 1024;

/// Above `UNRESTRICTED_BYTES`, a partition may add records while it holds less than
/// `(SHARED_BYTES - bytes) / 4`, where `bytes` is the memory of the whole window.
const SHARED_BYTES: usize = 2 * UNRESTRICTED_BYTES;

/// Each partition may hold its equal part of this budget, even if `SHARED_BYTES` is used up.
const RESERVED_BYTES: usize = UNRESTRICTED_BYTES;

/// At this memory, no partition adds more.
const BYTES_MAX: usize = 4 * UNRESTRICTED_BYTES;

/// The records of a partition.
#[derive(Default)]
struct PartitionQueue {
    /// The number and the offset of each record.
    queue: VecDeque<(u64, Offset)>,
    bytes: usize,
}

/// The records that were read and are not committed. They are numbered in the order of arrival.
#[derive(Default)]
pub(crate) struct Window {
    /// The records, by their number.
    records: BTreeMap<u64, Record>,
    partitions: BTreeMap<AssignedPartition, PartitionQueue>,
    /// Each partition's part of [`RESERVED_BYTES`].
    reserved_bytes: usize,
    /// The unfinished records of each key. The first is ready, or has started.
    keys: BTreeMap<Option<Bytes>, VecDeque<u64>>,
    /// Whether records without a key are sent in order, as if they all had the same key.
    orders_keyless: bool,
    /// The records that may start now.
    ready: BTreeSet<u64>,
    /// The records that have started, including those that have finished.
    started: BTreeSet<u64>,
    /// The records that have finished, and are still in the window.
    finished: BTreeSet<u64>,
    /// The records that must not start, because `close` was called.
    withheld: BTreeSet<u64>,
    /// For each record, how many skipped records follow it. They count as committed only once that
    /// record is.
    skipped_after: BTreeMap<u64, u64>,
    /// The number of skipped records that no unfinished record precedes.
    committable_skipped: u64,
    /// The number that the next record gets.
    next_number: u64,
    bytes: usize,
}

impl Window {
    pub(crate) fn new(orders_keyless: bool, partitions: usize) -> Self {
        Self {
            orders_keyless,
            reserved_bytes: RESERVED_BYTES / partitions.max(1),
            ..Self::default()
        }
    }

    /// Whether no partition may add records.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// Whether the window has enough ready records to keep `slots` concurrent requests busy, so
    /// that reading can wait.
    pub(crate) fn has_backlog(&self, slots: usize) -> bool {
        self.bytes >= UNRESTRICTED_BYTES && self.ready.len() >= slots
    }

    /// Whether the partition may add a record.
    pub(crate) fn accepts(&self, topic_partition: &AssignedPartition) -> bool {
        !self.is_full()
            && (self.bytes < UNRESTRICTED_BYTES
                || self.bytes_of(topic_partition) < self.partition_bytes_max())
    }

    /// Whether a partition that was refused has so much capacity again that a fetch is worth it.
    pub(crate) fn should_resume(&self, topic_partition: &AssignedPartition) -> bool {
        self.bytes <= UNRESTRICTED_BYTES / 2
            || self.bytes_of(topic_partition) <= self.partition_bytes_max() / 2
    }

    fn bytes_of(&self, topic_partition: &AssignedPartition) -> usize {
        self.partitions.get(topic_partition).map_or(0, |pending| pending.bytes)
    }

    fn partition_bytes_max(&self) -> usize {
        self.reserved_bytes.max(SHARED_BYTES.saturating_sub(self.bytes) / 4)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Whether it has records, which all wait only for a commit.
    pub(crate) fn is_finished(&self) -> bool {
        !self.is_empty() && self.finished.len() == self.records.len()
    }

    /// Whether a finished record lies behind an unfinished one, so that it cannot be committed, and
    /// would be sent again after a stop.
    pub(crate) fn has_finished_out_of_order(&self) -> bool {
        self.partitions.values().any(|PartitionQueue { queue, .. }| {
            let finished = queue.iter().map(|(number, _)| self.finished.contains(number));
            finished.skip_while(|is_finished| *is_finished).any(|is_finished| is_finished)
        })
    }

    /// Adds a record of a topic.
    pub(crate) fn push(&mut self, mut record: Record) {
        detach_bytes(&mut record);
        let Origin::Topic { topic, partition, offset } = &record.origin else {
            unreachable!("a webhook's source is a topic")
        };
        let number = self.next_number;
        let pending = self.partitions.entry((topic.clone(), *partition)).or_default();
        pending.queue.push_back((number, Offset(*offset)));
        pending.bytes += record.memory();
        let is_first = (record.key.is_none() && !self.orders_keyless) || {
            let queue = self.keys.entry(record.key.clone()).or_default();
            queue.push_back(number);
            queue.len() == 1
        };
        self.ready.extend(is_first.then_some(number));
        (self.next_number, self.bytes) = (number + 1, self.bytes + record.memory());
        self.records.insert(number, record);
    }

    /// Counts records that are not sent: tombstones, and those for which jq had no result.
    pub(crate) fn skip(&mut self, topic_partition: &AssignedPartition, count: usize) {
        match self.partitions.get(topic_partition).and_then(|pending| pending.queue.back()) {
            _ if count == 0 => {}
            Some((last, _)) => *self.skipped_after.entry(*last).or_default() += count as u64,
            None => self.committable_skipped += count as u64,
        }
    }

    /// Returns and resets the number of skipped records that the next commit covers.
    pub(crate) fn take_skipped(&mut self) -> u64 {
        std::mem::take(&mut self.committable_skipped)
    }

    /// Starts the oldest record that may be sent.
    pub(crate) fn start(&mut self) -> Option<u64> {
        self.start_at(0)
    }

    /// Starts one of the records that may be sent, from the oldest at 0 to the newest at 100.
    pub(crate) fn start_at(&mut self, percent: u64) -> Option<u64> {
        let (oldest, newest) = self.ready.first().zip(self.ready.last())?;
        let number = *self.ready.range(oldest + (newest - oldest) * percent / 100..).next()?;
        self.ready.remove(&number);
        self.started.insert(number);
        Some(number)
    }

    /// A record that has started, and has not finished.
    pub(crate) fn record(&mut self, number: u64) -> &mut Record {
        self.records.get_mut(&number).expect("invariant: an unfinished record stays")
    }

    /// Notes that a record was delivered, or is a dead letter.
    pub(crate) fn finish(&mut self, number: u64) {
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

    /// Stops starting records, except those that precede a started one in their partition, so that
    /// a commit can cover all that was sent.
    pub(crate) fn close(&mut self) {
        for PartitionQueue { queue, .. } in self.partitions.values() {
            let last = queue.iter().rposition(|(number, _)| self.started.contains(number));
            let rest = queue.range(last.map_or(0, |last| last + 1)..).map(|(number, _)| *number);
            // A transform can turn one input record into several, which share its offset. Once one
            // of them has started, the rest (`result > 0`) are not withheld, because a commit can
            // pass that offset only when all have finished.
            self.withheld.extend(rest.skip_while(|number| self.records[number].result > 0));
        }
        self.ready.retain(|number| !self.withheld.contains(number));
    }

    /// Removes the records that a commit may pass, and passes each to `on_remove`. Returns the
    /// offset of the first that remains in each partition.
    pub(crate) fn remove_finished(
        &mut self,
        mut on_remove: impl FnMut(&Record),
    ) -> BTreeMap<AssignedPartition, Offset> {
        let mut unfinished = BTreeMap::new();
        for (topic_partition, PartitionQueue { queue, bytes }) in &mut self.partitions {
            while let Some(number) =
                queue.front().and_then(|(number, _)| self.finished.take(number))
            {
                queue.pop_front();
                self.started.remove(&number);
                self.committable_skipped += self.skipped_after.remove(&number).unwrap_or(0);
                let record = self.records.remove(&number).expect("invariant: it leaves once");
                self.bytes -= record.memory();
                *bytes -= record.memory();
                on_remove(&record);
            }
            unfinished.extend(queue.front().map(|(_, offset)| (topic_partition.clone(), *offset)));
        }
        self.partitions.retain(|_, pending| !pending.queue.is_empty());
        unfinished
    }
}

/// Copies the record's bytes into buffers of their own. Otherwise a single record that a filter has
/// picked would keep its whole fetch response in memory.
fn detach_bytes(record: &mut Record) {
    let headers = record
        .headers
        .iter_mut()
        .flat_map(|header| header.value.iter_mut().chain([&mut header.key]));
    for bytes in headers.chain(&mut record.key).chain(&mut record.value) {
        *bytes = Bytes::copy_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::rng::Seeded;
    use std::sync::Arc;

    fn record(key: u8, offset: u64, bytes: usize) -> Record {
        let origin =
            Origin::Topic { topic: "t".into(), partition: (key % 2).into(), offset: offset as i64 };
        Record::new((key > 0).then(|| vec![key].into()), Some(vec![0; bytes].into()), origin)
    }

    #[test]
    fn keys_keep_their_order_and_offsets_stay_at_the_first_unfinished_record() {
        let mut rng = Seeded::new(81);
        let mut window = Window::default();
        let mut unfinished = BTreeMap::new();
        let mut started = Vec::new();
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
            assert_eq!(window.remove_finished(|_| ()), expected);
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
        assert!(window.remove_finished(|_| ()).into_values().eq([Offset(1), Offset(5)]));
    }

    #[test]
    fn stuck_partitions_leave_room_for_the_others_within_the_bound() {
        let mut window = Window::new(false, 100);
        let topic_partition = |partition| (Arc::from("t"), partition);
        for partition in 0..100 {
            assert!(
                window.accepts(&topic_partition(partition))
                    && window.should_resume(&topic_partition(partition))
            );
            let before = window.bytes;
            while window.accepts(&topic_partition(partition)) {
                let origin = Origin::Topic { topic: "t".into(), partition, offset: 0 };
                window.push(Record::new(None, Some(vec![0; 50_000].into()), origin));
            }
            assert!(window.bytes - before >= RESERVED_BYTES / 100);
            assert!(!window.should_resume(&topic_partition(0)) && !window.is_full());
        }
        while let Some(number) = window.start() {
            window.finish(number);
        }
        assert!(
            window.remove_finished(|_| ()).is_empty() && window.should_resume(&topic_partition(0))
        );
    }
}
