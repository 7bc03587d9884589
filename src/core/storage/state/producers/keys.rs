//! The idempotency keys of HTTP writes, by which their retries are recognised. In the log, a key
//! looks like a producer that sends one batch. That producer's epoch and sequence hold a digest of
//! the request.
//!
//! Keys are many and short-lived, so their table, lifetime and memory limit are separate from those
//! of real producers.
//!
//! Invariant: keys are forgotten in the order of the log, and a leader whose table is full refuses
//! a new key rather than forget an old one early. A leader thus never has more than the newest
//! `KEYS_PER_LOG_MAX` keys, and a follower that keeps that many has all of the leader's.

use super::key_index::{KeyIndex, KeyIndexLink};
use super::key_queue::{Entry, KeyQueue};
use super::{BatchMetadata, Producer};
use crate::error::AppendError;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::idempotency::{CLOCK_SLACK_MS, KEY_PRODUCER_MIN, KEY_SEQUENCE_MIN};
use purlin_base::types::{PartitionIndex, ProducerEpoch, ProducerId, TimestampMs};
use std::sync::Arc;

/// The most keys of one log. This bounds the size of a producer snapshot file, which stores them,
/// and the time to write it.
const KEYS_PER_LOG_MAX: usize = 250_000;

/// Why a leader does not accept a batch with an idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyError {
    /// The key is new, and the table is full until a key of this age has expired.
    TooMany { age_ms: u32 },
    /// The key is new, and the node that sent the batch does not know yet of partitions that were
    /// added to the topic.
    SenderLags,
    /// The key is new, and this node does not know of the topic's added partitions.
    LeaderLags,
}

/// The keys of one log.
#[derive(Debug, Clone, Default)]
pub struct Keys {
    /// The keys, oldest first. One that the leader forgot and received again may be here twice.
    entries: KeyQueue,
    /// How many of the newest entries have no usable timestamp.
    undated_count: usize,
    /// Reports these keys to the node's `KeyIndex`, which says which partitions know a key.
    index_link: KeyIndexLink,
}

impl Drop for Keys {
    fn drop(&mut self) {
        self.entries.ids().for_each(|id| self.index_link.remove(id));
    }
}

impl Entry {
    fn batch_metadata(&self) -> BatchMetadata {
        BatchMetadata {
            first_sequence: self.sequence,
            last_sequence: self.sequence.plus(self.last_offset_delta),
            first_offset: self.first_offset,
            last_offset: self.first_offset.plus(self.last_offset_delta.into()),
            timestamp: self.timestamp,
        }
    }
}

impl Keys {
    /// About the memory of one key in one log.
    pub const BYTES_EACH: usize = 32;

    /// The most memory that a key adds to the node's `KeyIndex`. Neighbouring partitions that have
    /// the same key share it.
    pub const INDEX_BYTES_EACH: usize = 24;

    /// Whether a client's batch only asks if its key is known. Such a batch has no records, and is
    /// never appended.
    pub fn is_probe(header: &BatchHeader) -> bool {
        header.record_count == 0 && header.has_idempotency_key()
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// Whether a leader has to refuse new keys.
    pub fn is_full(&self, count_max: usize) -> bool {
        self.count() >= count_max.min(KEYS_PER_LOG_MAX)
    }

    /// The age of the key whose expiry frees a slot in a full table.
    pub(crate) fn blocking_age_ms(&self, now: TimestampMs, count_max: usize) -> u32 {
        let index = self.count().saturating_sub(count_max.min(KEYS_PER_LOG_MAX));
        let Some(entry) = self.entries.iter_from(index).next() else { return 0 };
        let since = now.0.saturating_sub(self.lifetime_start(index, &entry, count_max).0);
        u32::try_from(since.max(0)).unwrap_or(u32::MAX)
    }

    /// The time from which the age of the entry at `index` is counted. The entries before it are
    /// assumed to have expired.
    ///
    /// That is usually `last_seen`, the time at which this replica added the key. But after a
    /// restart or on a new replica, old keys have a recent `last_seen`, and could crowd out new
    /// ones. So while the table is more than half full, the batch's timestamp is used if it is
    /// earlier. Keys that this replica appended as leader always use `last_seen`.
    fn lifetime_start(&self, index: usize, entry: &Entry, count_max: usize) -> TimestampMs {
        let remaining = self.count() - index;
        let is_half_full = remaining > count_max.min(KEYS_PER_LOG_MAX) / 2;
        match is_half_full && !entry.is_leader_append && remaining > self.undated_count {
            true => entry.last_seen.min(entry.timestamp),
            false => entry.last_seen,
        }
    }

    pub(crate) fn knows(&self, id: ProducerId) -> bool {
        self.entries.find(id).is_some()
    }

    /// Adds these keys to the node's index of which partitions know a key, and keeps that up to
    /// date from now on. Later calls do nothing.
    pub(crate) fn link_index(&mut self, index: &Arc<KeyIndex>, partition: PartitionIndex) {
        if !self.index_link.is_linked() {
            self.index_link = KeyIndexLink::new(index, partition);
            self.entries.ids().for_each(|id| self.index_link.add(id));
        }
    }

    /// The earlier batch with this key. Fails if the key was used for another request. The number
    /// of records is not compared, because a retry may divide its records into batches differently
    /// if limits or the schema have changed.
    pub(crate) fn check(&self, header: &BatchHeader) -> Result<Option<BatchMetadata>, AppendError> {
        let index = self.entries.find(header.producer_id);
        let Some(entry) = index.and_then(|index| self.entries.iter_from(index).next()) else {
            return Ok(None);
        };
        if (entry.epoch, entry.sequence) != (header.producer_epoch, header.base_sequence) {
            let cause = "the idempotency key was used for another request";
            return Err(AppendError::InvalidProducerEpoch(cause.to_owned()));
        }
        Ok(Some(entry.batch_metadata()))
    }

    pub(super) fn insert(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        batch: BatchMetadata,
        now: TimestampMs,
    ) {
        if self.count() >= KEYS_PER_LOG_MAX {
            self.remove_oldest();
        }
        // The batch's timestamp is unusable if compaction has replaced it by a delete horizon. Such
        // a key later takes the timestamp of the next key that has one, which is at least as new.
        let is_dated = (0..=now.0.saturating_add(CLOCK_SLACK_MS)).contains(&batch.timestamp.0);
        if !is_dated {
            self.undated_count += 1;
        } else if self.undated_count > 0 {
            self.entries
                .set_newest_timestamps(std::mem::take(&mut self.undated_count), batch.timestamp);
        }
        self.index_link.add(id);
        self.entries.push(&Entry {
            id,
            epoch,
            sequence: batch.first_sequence,
            first_offset: batch.first_offset,
            last_offset_delta: batch.last_offset.since(batch.first_offset) as i32,
            timestamp: batch.timestamp,
            last_seen: now,
            is_leader_append: false,
        });
    }

    /// Notes that this replica appended the newest key as leader.
    pub(crate) fn mark_newest_as_leader_append(&mut self) {
        self.entries.mark_newest_as_leader_append();
    }

    /// Takes a producer that was read from a file. If it represents an idempotency key, adds that
    /// key and returns true.
    pub(super) fn insert_if_key(&mut self, id: ProducerId, producer: &Producer) -> bool {
        let is_key = id >= KEY_PRODUCER_MIN
            && producer.coordinator_epoch < 0
            && producer.transaction_start.is_none();
        let batch = producer
            .batches
            .back()
            .filter(|batch| is_key && batch.first_sequence.0 >= KEY_SEQUENCE_MIN);
        batch
            .inspect(|batch| self.insert(id, producer.epoch, **batch, producer.last_seen))
            .is_some()
    }

    /// The keys in the form of producers, as snapshot files and compaction need them, oldest first.
    pub(super) fn as_producers(&self) -> impl Iterator<Item = (ProducerId, Producer)> {
        self.entries.iter_from(0).map(|entry| {
            let timestamp = entry.timestamp;
            let batches = [entry.batch_metadata()].into();
            (
                entry.id,
                Producer { timestamp, batches, ..Producer::new(entry.epoch, entry.last_seen) },
            )
        })
    }

    /// Forgets the keys that have lived for `lifetime_ms`.
    pub(crate) fn expire(&mut self, now: TimestampMs, lifetime_ms: i64, count_max: usize) {
        let is_old = |(index, entry): &(usize, Entry)| {
            now.0.saturating_sub(self.lifetime_start(*index, entry, count_max).0) >= lifetime_ms
        };
        let old = self.entries.iter_from(0).enumerate().take_while(is_old).count();
        (0..old).for_each(|_| self.remove_oldest());
    }

    fn remove_oldest(&mut self) {
        if let Some(id) = self.entries.pop().filter(|id| !self.knows(*id)) {
            self.index_link.remove(id);
        }
        self.undated_count = self.undated_count.min(self.count());
    }
}
