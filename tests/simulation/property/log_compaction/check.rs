//! What must hold of a compacted log.

use super::world::{Entry, PLAIN_PRODUCERS, World};
use bytes::Bytes;
use purlin_base::env::clock::Clock as _;
use purlin_base::protocol::records::{
    BatchHeader, BatchIter, ControlKind, ControlRecord, decode_records,
};
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use purlin_storage::{AppendError, Origin};
use std::collections::{BTreeMap, BTreeSet};

const ALL: Offset = Offset(i64::MAX);

/// Every record of a log.
type Contents = BTreeMap<Offset, Entry>;

impl World {
    /// Reads the log from its start to its end.
    fn contents(&mut self) -> Contents {
        let (start, end) = (self.start, self.end);
        let mut found = BTreeMap::new();
        let mut at = start;
        while at < end {
            let bytes_max = self.rng.below(1_500) as usize;
            let plan = self.log().read(at, ALL, bytes_max, true).expect("in range");
            let bytes = plan.execute().expect("undamaged");
            assert!(!bytes.is_empty(), "nothing at {at}, before the end at {end}");
            for batch in BatchIter::new(&bytes) {
                let (header, bytes) = batch.expect("whole batches");
                assert!(header.last_offset() >= at, "read at {at}, got {}", header.last_offset());
                at = header.next_offset();
                let records = decode_records(&Bytes::copy_from_slice(bytes), 1 << 20);
                for record in records.expect("unpacks") {
                    let record = record.expect("whole");
                    let offset = header.base_offset.plus(i64::from(record.offset_delta));
                    let text = |bytes: &Option<Bytes>| {
                        bytes.as_ref().map(|text| String::from_utf8_lossy(text).into_owned())
                    };
                    let marker = header.is_control().then(|| {
                        ControlRecord::parse(record.key.as_deref(), record.value.as_deref())
                            .expect("a marker")
                            .kind
                    });
                    let is_marker = marker.is_some();
                    let entry = Entry {
                        key: text(&record.key).filter(|_| !is_marker).unwrap_or_default(),
                        value: text(&record.value).filter(|_| !is_marker),
                        time: header.record_timestamp(record.timestamp_delta),
                        epoch: header.leader_epoch,
                        transactional: header.is_transactional().then_some(header.producer_id.0),
                        marker,
                    };
                    if offset >= start {
                        found.insert(offset, entry);
                    }
                }
            }
        }
        assert_eq!(at, end, "the batches reach to the end");
        found
    }

    /// The records of transactions that were aborted.
    fn aborted(&self) -> BTreeSet<Offset> {
        let mut open: BTreeMap<i64, Vec<Offset>> = BTreeMap::new();
        let mut aborted = BTreeSet::new();
        for (offset, entry) in &self.history {
            let Some(id) = entry.transactional else { continue };
            match entry.marker {
                None => open.entry(id).or_default().push(*offset),
                Some(kind) => {
                    let records = open.remove(&id).unwrap_or_default();
                    if kind == ControlKind::Abort {
                        aborted.extend(records);
                    }
                }
            }
        }
        aborted
    }

    pub fn check(&mut self) {
        if !self.has_power() {
            return;
        }
        let contents = self.contents();
        for (offset, entry) in &contents {
            assert_eq!(Some(entry), self.history.get(offset), "what was written at {offset}");
        }
        let aborted = self.aborted();
        self.check_values(&contents, &aborted);
        self.check_committed(&contents, &aborted);
        self.check_epochs();
        self.check_times(&contents);
        self.check_unique();
    }

    /// The last value of every key is there, a deleted key does not come back, and what no round
    /// has looked at is complete.
    fn check_values(&mut self, contents: &Contents, aborted: &BTreeSet<Offset>) {
        let now = self.clock.now();
        let mut last: BTreeMap<&str, (Offset, &Entry)> = BTreeMap::new();
        for (offset, entry) in self.history.range(self.start..) {
            if *offset >= self.untouched_from {
                assert!(contents.contains_key(offset), "{offset} was not compacted, and is gone");
            }
            if entry.marker.is_none() && !aborted.contains(offset) {
                last.insert(&entry.key, (*offset, entry));
            }
        }
        for (key, (offset, entry)) in last {
            if contents.contains_key(&offset) {
                continue;
            }
            assert!(entry.value.is_none(), "the last value of {key}, at {offset}, is gone");
            let kept_until = self.seen_first[&offset].0 + self.config.delete_retention_ms;
            assert!(now.0 >= kept_until, "the tombstone at {offset} went too early");
            let older = contents.range(..offset).find(|(offset, entry)| {
                entry.marker.is_none() && entry.key == key && !aborted.contains(offset)
            });
            assert_eq!(older, None, "{key} was deleted at {offset}, and is back");
        }
    }

    /// A reader of committed records, with the list of aborted transactions, sees them all and no
    /// other.
    fn check_committed(&mut self, contents: &Contents, aborted: &BTreeSet<Offset>) {
        let (start, end) = (self.start, self.end);
        let list = self.log().segments().aborted_transactions(start, end).expect("undamaged");
        let mut list = list.into_iter().peekable();
        let mut ignored = BTreeSet::new();
        for (offset, entry) in contents {
            while let Some(next) = list.next_if(|next| next.first_offset <= *offset) {
                ignored.insert(next.producer_id.0);
            }
            let Some(id) = entry.transactional else { continue };
            match entry.marker {
                Some(ControlKind::Abort) => {
                    ignored.remove(&id);
                }
                Some(_) => {}
                None => assert_eq!(
                    ignored.contains(&id),
                    aborted.contains(offset),
                    "whether a reader leaves out {offset} of producer {id}"
                ),
            }
        }
    }

    /// The epoch of every offset is known, also where the records are gone.
    fn check_epochs(&mut self) {
        let epochs: Vec<(Offset, LeaderEpoch)> = self
            .history
            .range(self.start..)
            .map(|(offset, entry)| (*offset, entry.epoch))
            .collect();
        for (offset, epoch) in epochs {
            assert_eq!(self.log().epochs().epoch_for(offset), Some(epoch), "at {offset}");
        }
    }

    fn check_times(&mut self, contents: &Contents) {
        let records = || contents.iter().filter(|(_, entry)| entry.marker.is_none());
        let target = TimestampMs(self.clock.now().0 - self.rng.below(20_000) as i64);
        let expected = records().find(|(_, entry)| entry.time >= target);
        let found = self.log().by_time().offset_for_timestamp(target, ALL).expect("undamaged");
        let found = found.map(|found| (found.offset, found.timestamp));
        assert_eq!(found, expected.map(|(offset, entry)| (*offset, entry.time)), "at {target}");
        let newest = contents.iter().rev().max_by_key(|(_, entry)| entry.time);
        let found = self.log().by_time().max_timestamp(ALL).expect("undamaged");
        let found = found.map(|found| (found.offset, found.timestamp));
        assert_eq!(found, newest.map(|(offset, entry)| (*offset, entry.time)), "the largest");
    }

    /// Where the log is compacted, no key is there twice.
    pub fn check_unique(&mut self) {
        if !self.has_power() {
            return;
        }
        let upto = self.log().compaction_progress().upto();
        let aborted = self.aborted();
        let mut seen: BTreeMap<String, Offset> = BTreeMap::new();
        for (offset, entry) in self.contents().range(..upto) {
            if entry.marker.is_some() || aborted.contains(offset) {
                continue;
            }
            let before = seen.insert(entry.key.clone(), *offset);
            assert_eq!(before, None, "{} is there twice, below {upto}", entry.key);
        }
    }

    /// The last batches of every idempotent producer are recognised when they come again. As in
    /// Kafka, those up to one that compaction removed may be rejected instead, except the last.
    pub fn check_retries(&mut self) {
        for id in 0..PLAIN_PRODUCERS {
            let start = self.start;
            let mine = self.sent.iter().rev().filter(|sent| sent.producer == id).take(5);
            let mine: Vec<_> =
                mine.take_while(|sent| sent.base >= start && !sent.forgotten).cloned().collect();
            let mut is_removed = false;
            for (age, sent) in mine.into_iter().enumerate() {
                let epoch = self.log().epochs().latest().expect("there are records");
                let stored = self.log().read(sent.base, sent.last.plus(1), 1, true).expect("plan");
                let stored = BatchHeader::parse(&stored.execute().expect("read"));
                is_removed |= !stored.is_ok_and(|header| header.has_producer());
                let again = self.log().append_as_leader(sent.bytes, epoch, Origin::Client);
                if age > 0 && is_removed && matches!(again, Err(AppendError::OutOfOrderSequence(_)))
                {
                    continue;
                }
                let again = again.unwrap_or_else(|error| panic!("{} again: {error}", sent.base));
                assert!(again.duplicate, "the batch at {} was stored twice", sent.base);
                assert_eq!((again.base_offset, again.last_offset), (sent.base, sent.last));
            }
        }
    }
}
