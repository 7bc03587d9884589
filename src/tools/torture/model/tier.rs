//! The reference model's checks of partitions whose segments are uploaded to object storage.
//!
//! Local retention, which deletes uploaded segments from a node's disk, must be invisible to
//! readers. It needs no check here: the model's [`super::Policy`] does not allow for it, so the
//! general checks already fail if it moves the log start or hides a record. The checks in this file
//! run once all requests, responses and reads are known.

use super::{Anomaly, Kind, Model, Partition, PartitionFacts, Time, View};
use std::collections::BTreeMap;

/// The offsets that one leader reported for a partition. They are requested one after another, in
/// the order of the fields. No offset ever falls, so one that was requested earlier can be compared
/// with one that was requested later.
#[derive(Debug, Clone)]
pub struct TierRead {
    /// Who made the read, for the report of an anomaly.
    pub observer: String,
    pub partition: Partition,
    pub leader_epoch: i32,
    /// When the first request was sent.
    pub began: Time,
    pub log_start: i64,
    /// The first offset that is still on the leader's disk.
    pub local_start: i64,
    /// The first offset that is not uploaded; -1 before the first upload.
    pub pending: i64,
    /// The last offset that is uploaded; -1 before the first upload.
    pub tiered: i64,
    /// The last stable offset.
    pub stable: i64,
    /// The log start offset, requested again after the other offsets.
    pub later_log_start: i64,
    /// When the last response arrived.
    pub ended: Time,
}

/// A look-up of the first record at or after a timestamp.
#[derive(Debug, Clone)]
pub struct Seek {
    pub observer: String,
    pub partition: Partition,
    pub timestamp: i64,
    /// The offset that the look-up returned, or -1 for none.
    pub found: i64,
    /// Offsets and timestamps of some records that the log held before and after the look-up.
    pub records: Vec<(i64, i64)>,
}

fn anomaly(observer: &str, partition: &Partition, (kind, detail): (Kind, String)) -> Anomaly {
    Anomaly { kind, observer: observer.to_owned(), partition: partition.clone(), detail }
}

impl Seek {
    /// Reports an anomaly if the look-up skipped a matching record, or returned one that is too
    /// old.
    pub fn validate(&self) -> Option<Anomaly> {
        let Self { timestamp, found, .. } = *self;
        let (offset, time) =
            self.records.iter().find(|&&(offset, time)| match time >= timestamp {
                true => found < 0 || offset < found,
                false => offset == found,
            })?;
        let detail = format!("time {timestamp} gave offset {found}, but {offset} has time {time}");
        Some(anomaly(&self.observer, &self.partition, (Kind::WrongSeek, detail)))
    }
}

impl Model {
    /// Checks that only uploaded records have left the disk, that only stable records are uploaded,
    /// and that the uploaded offset has not fallen since the `earlier` reads.
    pub fn validate_tier(&self, read: &TierRead, earlier: &[TierRead]) -> Option<Anomaly> {
        let TierRead { log_start, local_start, pending, tiered, stable, .. } = *read;
        // Reads from a later leader epoch are not compared, because a deposed leader may not know
        // of its successor's uploads.
        let is_ahead = |other: &&TierRead| {
            other.tiered > tiered
                && other.ended < read.began
                && other.leader_epoch <= read.leader_epoch
                && other.partition == read.partition
        };
        let end = if pending < 0 { read.later_log_start } else { pending };
        let finding = if !(log_start..=end).contains(&local_start) {
            (Kind::EvictedEarly, format!("local start {local_start} is not in {log_start}..={end}"))
        } else if tiered >= stable {
            (Kind::UploadedEarly, format!("{tiered} is uploaded, but {stable} is not stable"))
        } else if let Some(open) = self.uploaded_while_open(read) {
            (Kind::UploadedEarly, format!("{tiered} is uploaded, but {open} is undecided"))
        } else {
            let before = earlier.iter().find(is_ahead)?.tiered;
            (Kind::TierRegressed, format!("the tiered offset went from {before} to {tiered}"))
        };
        Some(anomaly(&read.observer, &read.partition, finding))
    }

    /// Finds an offset that `read` reports as uploaded, although the commit of its transaction was
    /// sent only after `read` ended.
    fn uploaded_while_open(&self, read: &TierRead) -> Option<i64> {
        let partition_facts = self.partitions.get(&read.partition)?;
        partition_facts.offsets.range(..=read.tiered).find_map(|(offset, id)| {
            let transaction = partition_facts.writes.get(id)?.write.transaction;
            self.committed_since(transaction)?;
            (!self.may_be_committed(transaction, read.ended)).then_some(*offset)
        })
    }

    /// Checks what a `read_uncommitted` reader saw of a partition that is not compacted.
    pub fn validate_uncommitted(&self, view: &View) -> Option<Anomaly> {
        let finding = uncommitted_violation(self.partitions.get(&view.partition)?, view)?;
        Some(anomaly(&view.observer, &view.partition, finding))
    }
}

/// The first fault in what a reader saw: a record that is unknown, out of order, at the wrong
/// offset, or missing.
fn uncommitted_violation(partition_facts: &PartitionFacts, view: &View) -> Option<(Kind, String)> {
    let mut shown = BTreeMap::new();
    for seen in &view.records {
        let fault = |kind| Some((kind, format!("write {} is at offset {}", seen.id, seen.offset)));
        let Some(entry) =
            partition_facts.writes.get(&seen.id).filter(|entry| entry.write.key == seen.key)
        else {
            return fault(Kind::Phantom);
        };
        if shown.last_key_value().is_some_and(|(last, _)| *last >= seen.offset) {
            return fault(Kind::Disordered);
        }
        if entry.offset.is_some_and(|known| known != seen.offset) {
            return fault(Kind::Diverged);
        }
        shown.insert(seen.offset, seen.id);
    }
    let mut known = partition_facts.offsets.range(view.start..view.end.max(view.start));
    let (offset, id) = known.find(|(offset, id)| shown.get(*offset) != Some(*id))?;
    Some((Kind::Lost, format!("an uncommitted read lacks write {id} at offset {offset}")))
}
