//! What a log remembers of the idempotent and transactional producers that write to it (KIP-98).
//!
//! Invariants:
//! - The state follows from the last snapshot and the batches after it, apart from expiry. A
//!   truncation rolls it back.
//! - A retry of one of a producer's last five batches is recognised, unless that batch was aborted.
//! - Producers are forgotten by the local time of their last batch, never by the timestamps that
//!   they send.
//!
//! The idempotency keys of HTTP writes are stored in batches as producer ids, but have rules of
//! their own, in `keys`. Only snapshots, recovery checkpoints and compaction treat them as
//! producers.

mod fencing;
mod key_index;
mod key_queue;
mod keys;
mod packed;
mod snapshot;
mod stored;
mod table;

pub(crate) use key_index::KeyIndex;
pub use keys::{KeyError, Keys};
pub(crate) use snapshot::{decode, encode};
pub(crate) use stored::StoredProducers;

use crate::config::{ActiveProducer, Origin};
use crate::error::AppendError;
use crate::limits;
use purlin_base::protocol::records::{BatchHeader, ControlKind, ControlRecord};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

/// The most producers that a partition remembers. Beyond that, those that were idle the longest and
/// have no open transaction are forgotten.
const PRODUCERS_PER_LOG_MAX: usize = 100_000;
/// Completed transactions remembered until the high watermark has passed their markers.
const COMPLETED_TRANSACTIONS_MAX: usize = 10_000;

/// The sequences and offsets of an appended batch, by which a retry is recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchMetadata {
    pub(crate) first_sequence: Sequence,
    pub(crate) last_sequence: Sequence,
    pub(crate) first_offset: Offset,
    pub(crate) last_offset: Offset,
    pub(crate) timestamp: TimestampMs,
}

/// One producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Producer {
    pub(crate) epoch: ProducerEpoch,
    /// The coordinator epoch of the producer's last marker, or -1 if it has none.
    pub(crate) coordinator_epoch: i32,
    /// The timestamp of the producer's last batch or marker.
    pub(crate) timestamp: TimestampMs,
    /// The first offset of the producer's open transaction, if it has one.
    pub(crate) transaction_start: Option<Offset>,
    /// The last batches of this epoch, oldest first.
    pub(crate) batches: VecDeque<BatchMetadata>,
    /// This log has seen the epoch begin, so its first sequence is 0. Files do not record this.
    saw_epoch_begin: bool,
    /// Batches below this offset were aborted, so a retry must not count as their duplicate. It is
    /// `NONE` if the last marker is known only from a snapshot, because a snapshot does not say
    /// whether a marker was an abort.
    pub(crate) aborted_upto: Offset,
    /// When this replica last saw a batch or marker of the producer, by its own clock.
    last_seen: TimestampMs,
    /// When this replica first saw the open transaction, by our clock.
    transaction_opened_at: TimestampMs,
    /// The offset of the last marker that this replica appended as leader without an epoch bump.
    /// The epoch cannot fence a late write of the transaction that it ended, so `check_transaction`
    /// compares this offset instead.
    last_unbumped_marker: Offset,
}

impl Producer {
    const fn new(epoch: ProducerEpoch, now: TimestampMs) -> Self {
        Self {
            epoch,
            coordinator_epoch: -1,
            timestamp: TimestampMs::NONE,
            transaction_start: None,
            batches: VecDeque::new(),
            saw_epoch_begin: false,
            aborted_upto: Offset::ZERO,
            last_seen: now,
            transaction_opened_at: now,
            last_unbumped_marker: Offset::NONE,
        }
    }

    fn check_epoch(&self, id: ProducerId, epoch: ProducerEpoch) -> Result<(), AppendError> {
        if epoch < self.epoch {
            return Err(AppendError::InvalidProducerEpoch(format!(
                "producer {id} sent epoch {epoch}, but epoch {} has written here",
                self.epoch
            )));
        }
        Ok(())
    }

    fn set_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches.clear();
            self.saw_epoch_begin = true;
            self.aborted_upto = Offset::ZERO;
        }
    }

    /// Whether the producer's next sequence is known. It is not if the log has only a marker,
    /// because the producer's batches may have expired, or lie below the offset at which this
    /// replica began.
    fn has_known_sequence(&self) -> bool {
        self.saw_epoch_begin || !self.batches.is_empty()
    }

    fn last_sequence(&self) -> Sequence {
        self.batches.back().map_or(Sequence::NONE, |batch| batch.last_sequence)
    }

    /// The offset below which a batch counts as aborted. After a snapshot, it may be unknown
    /// whether the last marker was an abort. A transactional producer's batches before its open
    /// transaction then all count as aborted, because the client no longer retries them.
    fn aborted_below(&self, is_transactional: bool) -> Offset {
        match self.aborted_upto {
            Offset::NONE if is_transactional => self.transaction_start.unwrap_or(Offset(i64::MAX)),
            known => known,
        }
    }

    /// Whether the batch has the producer's next sequence, or restarts at 0 after an abort.
    fn is_next_in_sequence(&self, header: &BatchHeader) -> bool {
        let last = self.last_sequence();
        let expected = if last == Sequence::NONE { Sequence(0) } else { last.plus(1) };
        let aborted_below = self.aborted_below(header.is_transactional());
        let all_aborted = self.batches.back().is_none_or(|batch| batch.last_offset < aborted_below);
        header.base_sequence == expected || (header.base_sequence == Sequence(0) && all_aborted)
    }
}

/// A transaction that a marker ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CompletedTransaction {
    pub(crate) producer_id: ProducerId,
    pub(crate) first_offset: Offset,
    /// The offset of the marker.
    pub(crate) last_offset: Offset,
    pub(crate) aborted: bool,
    /// The last stable offset once the marker is committed.
    pub(crate) last_stable_offset: Offset,
}

/// All producers of one log.
#[derive(Debug, Clone, Default)]
pub struct Producers {
    by_id: table::Table,
    /// The idempotency keys of HTTP writes.
    pub(crate) keys: Keys,
    /// Open transactions by first offset.
    open: BTreeMap<Offset, ProducerId>,
    /// The first offset of each ended transaction, by the offset of its marker. An entry stays
    /// until the high watermark has passed the marker.
    ended: BTreeMap<Offset, Offset>,
    /// Set while a corrupt range (a *hole*) may hide a transaction's marker. It has the
    /// transaction's first offset, and the end of the last such range. A repair replays the log,
    /// which clears it.
    undecided: Option<(Offset, Offset)>,
    /// The end of the last corrupt range that a replay skipped.
    last_skipped_hole_end: Option<Offset>,
    /// For each new producer whose transaction is being verified with the coordinator, its epoch
    /// and the lowest sequence that it has sent.
    being_verified: BTreeMap<ProducerId, (ProducerEpoch, Sequence)>,
    /// Whether the log has markers of producers that have expired. A snapshot stores this as a row
    /// without a producer id.
    had_markers: bool,
    /// The offset after the last marker that was appended or replayed.
    marker_end: Option<Offset>,
}

impl Producers {
    /// Whether the batch may be appended. `Ok` has the earlier batch that it repeats, if it does.
    pub(crate) fn check(
        &self,
        header: &BatchHeader,
        marker: Option<ControlRecord>,
        origin: Origin,
    ) -> Result<Option<BatchMetadata>, AppendError> {
        if header.has_idempotency_key() {
            return self.keys.check(header);
        }
        let id = header.producer_id;
        let Some(producer) = self.by_id.get(&id).filter(|_| header.has_producer()) else {
            return Ok(None);
        };
        let same_epoch = header.producer_epoch == producer.epoch;
        if origin == Origin::Client && same_epoch {
            let repeated = producer.batches.iter().find(|batch| {
                batch.first_sequence == header.base_sequence
                    && batch.last_sequence == header.last_sequence()
                    && batch.last_offset >= producer.aborted_below(header.is_transactional())
            });
            if let Some(batch) = repeated {
                return Ok(Some(*batch));
            }
        }
        producer.check_epoch(id, header.producer_epoch)?;
        if let Some(marker) = marker {
            return match producer.coordinator_epoch > marker.coordinator_epoch {
                false => Ok(None),
                true => Err(AppendError::CoordinatorFenced(format!(
                    "marker for producer {id} has coordinator epoch {}, but epoch {} has \
                     written here",
                    marker.coordinator_epoch, producer.coordinator_epoch
                ))),
            };
        }
        if origin == Origin::Client && !same_epoch && header.base_sequence != Sequence(0) {
            return Err(AppendError::OutOfOrderSequence(format!(
                "producer {id} begins epoch {} with sequence {}, not with 0",
                header.producer_epoch, header.base_sequence
            )));
        }
        let is_checked = origin == Origin::Client && same_epoch && producer.has_known_sequence();
        if is_checked && !producer.is_next_in_sequence(header) {
            return Err(AppendError::OutOfOrderSequence(format!(
                "producer {id} sent sequence {}, but its last one here is {}",
                header.base_sequence,
                producer.last_sequence()
            )));
        }
        if producer.transaction_start.is_some() && !header.is_transactional() {
            return Err(AppendError::InvalidTransactionState(format!(
                "producer {id} has an open transaction here, but the batch is not part of it"
            )));
        }
        Ok(None)
    }

    /// Applies an appended batch. Returns the transaction that it ended, if it is a marker.
    pub(crate) fn apply(
        &mut self,
        header: &BatchHeader,
        marker: Option<(ControlRecord, TimestampMs)>,
        now: TimestampMs,
    ) -> Option<CompletedTransaction> {
        if !header.has_producer() {
            return None;
        }
        if header.has_idempotency_key() {
            let batch =
                batch_metadata(header, header.idempotency_key_time().unwrap_or(TimestampMs::NONE));
            self.keys.insert(header.producer_id, header.producer_epoch, batch, now);
            return None;
        }
        self.ensure_capacity(header.producer_id);
        self.being_verified.remove(&header.producer_id);
        let producer =
            self.by_id.get_or_insert(header.producer_id, Producer::new(header.producer_epoch, now));
        producer.set_epoch(header.producer_epoch);
        producer.last_seen = now;
        if header.is_control() {
            let (marker, timestamp) = marker?;
            let ends_transaction = matches!(marker.kind, ControlKind::Abort | ControlKind::Commit);
            if !ends_transaction {
                return None;
            }
            self.marker_end = Some(header.next_offset());
            producer.coordinator_epoch = marker.coordinator_epoch;
            producer.timestamp = timestamp;
            let aborted = marker.kind == ControlKind::Abort;
            producer.aborted_upto = match aborted {
                true => header.next_offset(),
                false => producer.aborted_below(producer.transaction_start.is_some()),
            };
            let first_offset = producer.transaction_start.take()?;
            return Some(self.complete_transaction(header, first_offset, aborted));
        }
        producer.timestamp = header.max_timestamp;
        if producer.batches.len() == limits::PRODUCER_BATCHES_KEPT {
            producer.batches.pop_front();
        }
        producer.batches.push_back(batch_metadata(header, header.max_timestamp));
        if header.is_transactional() && producer.transaction_start.is_none() {
            producer.transaction_start = Some(header.base_offset);
            producer.transaction_opened_at = now;
            self.open.insert(header.base_offset, header.producer_id);
        }
        None
    }

    /// Ends the transaction that began at `first`. `header` is that of its marker.
    fn complete_transaction(
        &mut self,
        header: &BatchHeader,
        first: Offset,
        aborted: bool,
    ) -> CompletedTransaction {
        let marker = header.last_offset();
        self.open.remove(&first);
        self.ended.insert(marker, first);
        if self.ended.len() > COMPLETED_TRANSACTIONS_MAX {
            self.ended.pop_first();
        }
        CompletedTransaction {
            producer_id: header.producer_id,
            first_offset: first,
            last_offset: marker,
            aborted,
            last_stable_offset: self
                .open
                .first_key_value()
                .map_or(header.next_offset(), |(first, _)| *first),
        }
    }

    /// The open transactions that begin in `range`.
    pub(crate) fn open_within(&self, range: std::ops::Range<Offset>) -> Vec<(Offset, ProducerId)> {
        self.open.range(range).map(|(start, id)| (*start, *id)).collect()
    }

    /// Moves the start of the open transaction of `id` to `start`, or closes it if that is `None`.
    pub(crate) fn move_transaction(&mut self, id: ProducerId, start: Option<Offset>) {
        let Some(producer) = self.by_id.get_mut(&id) else { return };
        if let Some(before) = std::mem::replace(&mut producer.transaction_start, start) {
            self.open.remove(&before);
        }
        self.open.extend(start.map(|start| (start, id)));
    }

    /// Notes that a replay has skipped a corrupt range. A later marker may then belong to another
    /// transaction than the one that seems open.
    pub(crate) fn note_hole(&mut self, end: Offset) {
        self.last_skipped_hole_end = Some(end);
        if let Some((open, _)) = self.open.first_key_value() {
            self.undecided = Some((self.undecided.map_or(*open, |(first, _)| first), end));
        }
    }

    /// Whether the outcome of a transaction is unknown until a corrupt range is repaired.
    pub(crate) fn has_undecided_transaction(&self) -> bool {
        self.undecided.is_some()
    }

    /// Notes that the records below `start` are deleted.
    pub(crate) fn note_start(&mut self, start: Offset) {
        self.undecided.take_if(|(_, end)| *end <= start);
        // A corrupt range that a replay skipped is now deleted, so no repair will show what was
        // written there. The producers whose last batch is older are forgotten, because their
        // sequences and the state of their transactions are unknown.
        if let Some(end) = self.last_skipped_hole_end.take_if(|end| *end <= start) {
            self.by_id.retain(|producer| {
                producer.batches.back().is_none_or(|batch| batch.last_offset >= end)
            });
            self.open.retain(|_, id| self.by_id.contains_key(id));
        }
    }

    /// Forgets the longest idle producers if `id` is new and the table is full.
    fn ensure_capacity(&mut self, id: ProducerId) {
        if self.by_id.len() < PRODUCERS_PER_LOG_MAX || self.by_id.contains_key(&id) {
            return;
        }
        // A sixteenth of the producers is evicted at once, so that this search is rare.
        let mut idle: Vec<(TimestampMs, ProducerId)> = self
            .by_id
            .iter()
            .filter(|(_, producer)| producer.transaction_start.is_none())
            .map(|(id, producer)| (producer.last_seen, id))
            .collect();
        idle.sort_unstable();
        for (_, id) in idle.into_iter().take(PRODUCERS_PER_LOG_MAX / 16) {
            self.by_id.remove(&id);
        }
    }

    /// Puts an older batch in front of a producer's remembered batches, of which a snapshot keeps
    /// only the last. Batches must come newest first. Returns false if there is no room, or if the
    /// batch does not directly precede them.
    pub(crate) fn prepend_batch(&mut self, header: &BatchHeader, timestamp: TimestampMs) -> bool {
        let Some(producer) = self.by_id.get_mut(&header.producer_id) else {
            return false;
        };
        let fits = producer.epoch == header.producer_epoch
            && producer.batches.len() < limits::PRODUCER_BATCHES_KEPT
            && producer.batches.front().is_some_and(|first| {
                header.last_offset() < first.first_offset
                    && header.last_sequence().plus(1) == first.first_sequence
            });
        if fits {
            producer.batches.push_front(batch_metadata(header, timestamp));
        }
        fits
    }

    /// Forgets producers that were idle for `expiration_ms` and have no open transaction, and ended
    /// transactions that the high watermark has passed.
    pub(crate) fn expire(&mut self, now: TimestampMs, expiration_ms: i64, high_watermark: Offset) {
        self.by_id.retain(|producer| {
            producer.transaction_start.is_some() || now.since(producer.last_seen).0 < expiration_ms
        });
        self.ended.retain(|marker, _| *marker >= high_watermark);
    }

    /// The offset below which every transaction has ended, and its marker is committed.
    pub(crate) fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        if Mutant::OpenTransactionsStable.is_active() {
            return high_watermark;
        }
        let open = self.open.first_key_value().map(|(first, _)| *first);
        let ended = self.ended.range(high_watermark..).map(|(_, first)| *first).min();
        let undecided = self.undecided.map(|(first, _)| first);
        open.into_iter().chain(ended).chain(undecided).fold(high_watermark, Offset::min)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// The number of known producers, and an estimate of their memory in bytes.
    pub fn memory(&self) -> (usize, usize) {
        (self.len(), self.by_id.bytes())
    }

    /// Packs the producers to save memory, without dropping any.
    pub fn pack(&mut self) {
        self.by_id.pack();
    }

    /// Whether the batch is from a new producer, and `count_max` are known already.
    pub(crate) fn exceeds_producer_limit(&self, header: &BatchHeader, count_max: usize) -> bool {
        self.len() >= count_max
            && header.has_producer()
            && !self.by_id.contains_key(&header.producer_id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Describes every remembered producer, as DescribeProducers reports it.
    pub(crate) fn active(&self) -> Vec<ActiveProducer> {
        self.by_id
            .iter()
            .map(|(id, producer)| ActiveProducer {
                producer_id: id,
                producer_epoch: producer.epoch,
                last_sequence: producer.last_sequence(),
                last_timestamp: producer.timestamp,
                coordinator_epoch: producer.coordinator_epoch,
                transaction_start: producer.transaction_start,
            })
            .collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ProducerId, Cow<'_, Producer>)> {
        self.by_id.iter()
    }

    /// The producers, followed by the idempotency keys in the form of producers.
    pub(crate) fn iter_with_keys(&self) -> impl Iterator<Item = (ProducerId, Cow<'_, Producer>)> {
        self.iter().chain(self.keys.as_producers().map(|(id, key)| (id, Cow::Owned(key))))
    }

    /// Whether a producer that is still remembered has written a transaction marker.
    pub(crate) fn has_producer_with_marker(&self) -> bool {
        self.by_id.iter().any(|(_, producer)| producer.coordinator_epoch >= 0)
    }

    /// The rows of a snapshot or a recovery checkpoint.
    fn rows(&self) -> impl Iterator<Item = (ProducerId, Cow<'_, Producer>)> {
        static PLACEHOLDER_PRODUCER: Producer =
            Producer::new(ProducerEpoch::NONE, TimestampMs::NONE);
        self.iter_with_keys().chain(
            self.had_markers.then_some((ProducerId::NONE, Cow::Borrowed(&PLACEHOLDER_PRODUCER))),
        )
    }

    /// Adds a producer that a snapshot remembers.
    fn restore(&mut self, row: snapshot::Row, now: TimestampMs) {
        if row.id == ProducerId::NONE {
            self.had_markers = true;
            return;
        }
        let mut producer = Producer::new(row.epoch, now);
        producer.coordinator_epoch = row.coordinator_epoch;
        producer.timestamp = row.timestamp;
        producer.transaction_start = row.transaction_start;
        if row.coordinator_epoch >= 0 {
            producer.aborted_upto = Offset::NONE;
        }
        // Batches from this producer's earlier rows are kept, because a leader's snapshot for a new
        // replica has one row for each remembered batch.
        producer.batches =
            self.by_id.remove(&row.id).map(|known| known.batches).unwrap_or_default();
        producer.batches.truncate(limits::PRODUCER_BATCHES_KEPT - 1);
        producer.batches.extend(row.last);
        if let Some(first) = row.transaction_start {
            self.open.insert(first, row.id);
        }
        if !self.keys.insert_if_key(row.id, &producer) {
            self.by_id.get_or_insert(row.id, producer);
        }
    }

    /// Records whether the next snapshot must show that the log has transaction indexes. A producer
    /// with a marker shows that already, so the extra row is stored only if there is none.
    pub(crate) fn note_txn_indexes(&mut self, has_indexes: bool) {
        self.had_markers = has_indexes && !self.has_producer_with_marker();
    }

    /// Whether any producer, remembered or expired, has written a transaction marker.
    pub(crate) fn has_markers(&self) -> bool {
        self.had_markers || self.has_producer_with_marker()
    }
}

fn batch_metadata(header: &BatchHeader, timestamp: TimestampMs) -> BatchMetadata {
    BatchMetadata {
        first_sequence: header.base_sequence,
        last_sequence: header.last_sequence(),
        first_offset: header.base_offset,
        last_offset: header.last_offset(),
        timestamp,
    }
}

#[cfg(test)]
mod tests;
