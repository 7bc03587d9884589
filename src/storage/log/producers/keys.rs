//! The idempotency keys of HTTP writes: producers that send one batch, with a digest of the request
//! as their epoch and sequence.
//!
//! They are many and short-lived, so they have a table, a lifetime and an allowance of their own.
//!
//! Invariant: keys leave in the order of the log, and a leader refuses a key rather than forget one
//! early. So a follower's newest `KEYS_PER_LOG_MAX` include all that its leader knows.

use super::key_index::{KeyIndex, Listing};
use super::{Producer, Seen};
use crate::log::error::AppendError;
use crate::protocol::records::BatchHeader;
use crate::types::idempotency::{CLOCK_SLACK_MS, KEY_PRODUCER_MIN, KEY_SEQUENCE_MIN};
use crate::types::{Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Bounds the time and size of a snapshot.
const KEYS_PER_LOG_MAX: usize = 250_000;

/// Why a leader does not accept a batch with an idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyError {
    /// The metadata version is too low: another replica might apply other rules.
    Disabled,
    /// The key is new, and the table is full.
    TooMany,
    /// The key is new, and its sender has not heard of the topic's added partitions.
    SenderLags,
    /// The key is new, and this node has not heard of them.
    LeaderLags,
}

/// The keys of one log.
#[derive(Debug, Clone, Default)]
pub struct Keys {
    /// Oldest first. A key that the leader forgot and got again may be here twice.
    entries: VecDeque<Entry>,
    /// The position of each key's newest entry, counted from the first that ever was.
    positions: BTreeMap<ProducerId, usize>,
    removed: usize,
    listing: Listing,
}

impl Drop for Keys {
    fn drop(&mut self) {
        self.positions.keys().for_each(|id| self.listing.remove(*id));
    }
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    id: ProducerId,
    epoch: ProducerEpoch,
    sequence: Sequence,
    first_offset: Offset,
    last_offset_delta: i32,
    /// When a node wrote it, if `is_dated`.
    timestamp: TimestampMs,
    is_dated: bool,
    /// By our clock. Much later than the write, if it was replayed or copied late.
    heard: TimestampMs,
    /// This replica appended it as leader, so `heard` is exact.
    is_own: bool,
}

impl Entry {
    fn seen(&self) -> Seen {
        Seen {
            first_sequence: self.sequence,
            last_sequence: self.sequence.plus(self.last_offset_delta),
            first_offset: self.first_offset,
            last_offset: self.first_offset.plus(self.last_offset_delta.into()),
            timestamp: self.timestamp,
        }
    }
}

impl Keys {
    /// About the memory of one key.
    pub const BYTES_EACH: usize = 112;

    /// Whether a client's batch only asks about its key. It has no records, and is never appended.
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

    pub(in crate::log) fn knows(&self, id: ProducerId) -> bool {
        self.positions.contains_key(&id)
    }

    /// Shows these keys in the node's index, for as long as they are known. Repeating it is free.
    pub(in crate::log) fn list_in(&mut self, index: &Arc<KeyIndex>, partition: PartitionIndex) {
        if !self.listing.is_linked() {
            self.listing = Listing::new(index, partition);
            self.positions.keys().for_each(|id| self.listing.add(*id));
        }
    }

    /// The earlier batch with this key. Fails if that was another request's. Its length may differ,
    /// since a retry divides its records by the limits and the schema of its own time.
    pub(in crate::log) fn check(&self, header: &BatchHeader) -> Result<Option<Seen>, AppendError> {
        let Some(position) = self.positions.get(&header.producer_id) else { return Ok(None) };
        let entry = &self.entries[position - self.removed];
        if (entry.epoch, entry.sequence) != (header.producer_epoch, header.base_sequence) {
            let cause = "the idempotency key was used for another request";
            return Err(AppendError::InvalidProducerEpoch(cause.to_owned()));
        }
        Ok(Some(entry.seen()))
    }

    pub(super) fn insert(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        batch: Seen,
        now: TimestampMs,
    ) {
        if self.count() >= KEYS_PER_LOG_MAX {
            self.remove_oldest();
        }
        // Compaction replaces the time by a delete horizon. Such a key is no younger than the next.
        let is_dated = (0..=now.0.saturating_add(CLOCK_SLACK_MS)).contains(&batch.timestamp.0);
        for earlier in self.entries.iter_mut().rev().take_while(|it| is_dated && !it.is_dated) {
            (earlier.timestamp, earlier.is_dated) = (batch.timestamp, true);
        }
        self.positions.insert(id, self.removed + self.count());
        self.listing.add(id);
        self.entries.push_back(Entry {
            id,
            epoch,
            sequence: batch.first_sequence,
            first_offset: batch.first_offset,
            last_offset_delta: batch.last_offset.since(batch.first_offset) as i32,
            timestamp: batch.timestamp,
            is_dated,
            heard: now,
            is_own: false,
        });
    }

    /// Notes that this replica appended the newest key as leader.
    pub(in crate::log) fn claim_newest(&mut self) {
        if let Some(entry) = self.entries.back_mut() {
            entry.is_own = true;
        }
    }

    /// Takes a producer that was read from a file, if it stands for a key.
    pub(super) fn adopt(&mut self, id: ProducerId, producer: &Producer) -> bool {
        let is_key = id >= KEY_PRODUCER_MIN
            && producer.coordinator_epoch < 0
            && producer.transaction_start.is_none();
        let batch =
            producer.batches.back().filter(|it| is_key && it.first_sequence.0 >= KEY_SEQUENCE_MIN);
        batch.inspect(|batch| self.insert(id, producer.epoch, **batch, producer.heard)).is_some()
    }

    /// The keys as files and compaction see them, oldest first.
    pub(super) fn as_producers(&self) -> impl Iterator<Item = (ProducerId, Producer)> {
        self.entries.iter().map(|entry| {
            let (timestamp, batches) = (entry.timestamp, [entry.seen()].into());
            (entry.id, Producer { timestamp, batches, ..Producer::new(entry.epoch, entry.heard) })
        })
    }

    /// Forgets the keys that were heard `lifetime_ms` ago.
    ///
    /// A restart or a new replica hears old keys again, which must not crowd out new ones. So a table
    /// that is half full judges those by the time in their batches as well.
    pub(in crate::log) fn expire(&mut self, now: TimestampMs, lifetime_ms: i64, count_max: usize) {
        let is_old = |time: TimestampMs| now.0.saturating_sub(time.0) >= lifetime_ms;
        let half = count_max.min(KEYS_PER_LOG_MAX) / 2;
        while self.entries.front().is_some_and(|oldest| {
            let was_written_long_ago = oldest.is_dated && is_old(oldest.timestamp);
            is_old(oldest.heard) || (self.count() > half && !oldest.is_own && was_written_long_ago)
        }) {
            self.remove_oldest();
        }
        if self.count() < self.entries.capacity() / 3 {
            self.entries.shrink_to_fit();
        }
    }

    fn remove_oldest(&mut self) {
        let Some(oldest) = self.entries.pop_front() else { return };
        if self.positions.get(&oldest.id) == Some(&self.removed) {
            self.positions.remove(&oldest.id);
            self.listing.remove(oldest.id);
        }
        self.removed += 1;
    }
}
