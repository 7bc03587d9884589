//! Decides whether compaction keeps a batch, re-encodes it with fewer records, or drops it.
//!
//! The rules are those of Kafka's cleaner (KIP-98, KIP-534), and one of ours: the first batch of
//! each leader epoch stays, without records if need be, so that the epochs can always be derived
//! from the batches, here and on every replica that copies them.
//!
//! A round is one pass of compaction over a log. A marker is a transaction's commit or abort
//! record. A delete horizon is the time after which a batch's tombstones or marker may be removed.

use super::Expiry;
use super::keys::KeyMap;
use crate::batch::records;
use crate::config::AbortedTransaction;
use crate::limits::COMPACT_BATCH_BYTES_MAX;
use crate::state::delete_horizons::DeleteHorizons;
use crate::state::producers::Producers;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::records::{
    BatchError, BatchHeader, ControlKind, RawRecords, TimestampKind, pack_records, unpack_records,
};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};

/// What becomes of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BatchAction {
    /// The batch stays as it is.
    Keep,
    /// These bytes replace the batch: it has fewer records, none, or a delete horizon.
    Change(Vec<u8>),
    /// The batch is removed.
    Drop,
}

/// The action for a batch, and the largest timestamp of the records that stay.
#[derive(Debug)]
pub(super) struct FilteredBatch {
    pub(super) action: BatchAction,
    pub(super) timestamp: TimestampMs,
}

/// An active producer's state, which must still be recoverable from the log after compaction.
#[derive(Debug)]
struct ActiveProducerState {
    epoch: ProducerEpoch,
    /// Whether it has written data in this epoch.
    has_batches: bool,
    /// The last offset of its newest committed batch, which compaction keeps. A newer, uncommitted
    /// batch cannot be relied on to hold the producer's sequence, because a truncation may remove
    /// it.
    last_committed_offset: Option<Offset>,
}

/// The aborted transactions that overlap the compacted range, by producer and marker.
#[derive(Debug, Default)]
pub(super) struct AbortedTransactions(BTreeMap<(ProducerId, Offset), AbortedTransaction>);

impl AbortedTransactions {
    pub(super) fn new(transactions: Vec<AbortedTransaction>) -> Self {
        let by_marker = |transaction: AbortedTransaction| {
            ((transaction.producer_id, transaction.last_offset), transaction)
        };
        Self(transactions.into_iter().map(by_marker).collect_tree())
    }

    /// Whether the batch holds records of an aborted transaction.
    pub(super) fn covers(&self, header: &BatchHeader) -> bool {
        let id = header.producer_id;
        header.is_transactional()
            && self.0.range((id, header.base_offset)..).next().is_some_and(
                |((owner, _), transaction)| {
                    *owner == id && transaction.first_offset <= header.base_offset
                },
            )
    }

    /// Whether a transaction begins before `offset`, and has its marker there or later.
    pub(super) fn spans(&self, offset: Offset) -> bool {
        self.0.values().any(|transaction| {
            transaction.first_offset < offset && offset <= transaction.last_offset
        })
    }

    /// The aborted transaction whose marker is this batch, if there is one.
    fn ended_by(&self, header: &BatchHeader) -> Option<AbortedTransaction> {
        self.0.get(&(header.producer_id, header.last_offset())).copied()
    }
}

/// Decides what compaction keeps of each batch. It must see them in order, from the log's first.
#[derive(Debug)]
pub(super) struct Filter {
    /// The newest offset of each key.
    keys: KeyMap,
    /// Batches that end here or later are left alone, because their keys are not all in the map.
    upto: Offset,
    now: TimestampMs,
    /// Below which offset, if any, this round may remove expired tombstones and markers.
    expiry: Expiry,
    delete_retention_ms: i64,
    producers: HashMap<ProducerId, ActiveProducerState>,
    aborted: AbortedTransactions,
    /// The producers whose transaction has records so far, but no marker yet.
    in_transaction: HashSet<ProducerId>,
    /// The leader epoch of the previous batch.
    last_epoch: Option<LeaderEpoch>,
    /// The aborted transactions whose markers stay. They become the transaction index of the
    /// segment that is being written.
    pub(super) kept_aborted_transactions: Vec<AbortedTransaction>,
    /// The number of records that were removed.
    pub(super) records_removed: u64,
    /// Whether an expired tombstone or marker was among the removed records.
    pub(super) has_removed_expired: bool,
    /// The offset after the last expired tombstone that was removed.
    pub(super) tombstones_removed_below: Offset,
    /// The delete horizons of the batches that stay, which tell when a later round can remove more.
    pub(super) delete_horizons: DeleteHorizons,
    /// Whether the round skips earlier segments. They may hold the records that a tombstone or
    /// marker applies to, so no delete horizon may be set.
    pub(super) is_partial: bool,
}

impl Filter {
    pub(super) fn new(
        keys: KeyMap,
        upto: Offset,
        (now, delete_retention_ms, expiry): (TimestampMs, i64, Expiry),
        (producers, committed_upto): (&Producers, Offset),
        aborted: AbortedTransactions,
    ) -> Self {
        let active = |producer: &crate::state::producers::Producer| ActiveProducerState {
            epoch: producer.epoch,
            has_batches: !producer.batches.is_empty(),
            last_committed_offset: (producer.batches.iter().map(|batch| batch.last_offset))
                .rfind(|offset| *offset < committed_upto),
        };
        Self {
            keys,
            upto,
            now,
            expiry,
            delete_retention_ms,
            producers: producers
                .iter_with_keys()
                .map(|(id, producer)| (id, active(&producer)))
                .collect(),
            aborted,
            in_transaction: HashSet::new(),
            last_epoch: None,
            kept_aborted_transactions: Vec::new(),
            records_removed: 0,
            has_removed_expired: false,
            tombstones_removed_below: Offset::ZERO,
            delete_horizons: DeleteHorizons::default(),
            is_partial: false,
        }
    }

    /// Filters the next batch, whose checksum was verified. A batch that would grow by more than
    /// `growth_max` bytes stays as it is.
    pub(super) fn filter_batch(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        growth_max: usize,
    ) -> FilteredBatch {
        let begins_epoch = self.last_epoch != Some(header.leader_epoch);
        self.last_epoch = Some(header.leader_epoch);
        let fits = |bytes: &Vec<u8>| bytes.len() <= batch.len().saturating_add(growth_max);
        let filtered = if header.is_control() {
            self.filter_control(header, batch)
        } else {
            self.filter_data(header, batch)
        };
        let filtered = match filtered.action {
            BatchAction::Drop if begins_epoch => without_records(header, KeepReason::Placeholder),
            _ => filtered,
        };
        let filtered = match filtered.action {
            BatchAction::Change(bytes) if bytes == batch => {
                FilteredBatch { action: BatchAction::Keep, ..filtered }
            }
            BatchAction::Change(bytes) if !fits(&bytes) => keep(header),
            action => FilteredBatch { action, ..filtered },
        };
        let kept = match &filtered.action {
            BatchAction::Keep => Some(header.clone()),
            BatchAction::Change(bytes) => BatchHeader::parse(bytes).ok(),
            BatchAction::Drop => None,
        };
        // A horizon that has already expired is not noted. A batch keeps its delete horizon after
        // its tombstones are gone. If that horizon were noted, the log would always seem to have
        // tombstones for a later round to remove.
        if let Some(kept) =
            kept.filter(|kept| kept.has_delete_horizon() && !self.has_expired(header))
        {
            self.delete_horizons.note(kept.base_timestamp, kept.next_offset());
        }
        filtered
    }

    fn filter_data(&mut self, header: &BatchHeader, batch: &[u8]) -> FilteredBatch {
        if header.is_transactional() {
            self.in_transaction.insert(header.producer_id);
        }
        if header.last_offset() >= self.upto {
            return keep(header);
        }
        let holds_producer_state = self.holds_last_sequence(header);
        if header.record_count == 0 {
            return if holds_producer_state { keep(header) } else { dropped() };
        }
        let remaining = if self.aborted.covers(header) {
            self.records_removed += u64::from(header.record_count.unsigned_abs());
            None
        } else {
            match self.filter_records(header, batch) {
                Ok(filtered) => filtered,
                Err(error) => {
                    // The log accepted this batch as it is, so compaction must not discard it.
                    purlin_base::warn!(
                        offset = %header.base_offset, %error,
                        "records that cannot be decompressed are left as they are by compaction"
                    );
                    return keep(header);
                }
            }
        };
        match remaining {
            Some(filtered) => filtered,
            None if holds_producer_state => without_records(header, KeepReason::Producer),
            None => dropped(),
        }
    }

    /// Whether this batch holds its producer's last sequence number.
    fn holds_last_sequence(&self, header: &BatchHeader) -> bool {
        let active = self.producers.get(&header.producer_id);
        active.is_some_and(|active| active.last_committed_offset == Some(header.last_offset()))
    }

    /// Picks the records that stay; `None` when there are none.
    fn filter_records(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<Option<FilteredBatch>, BatchError> {
        let (records, count) = unpack_records(batch, COMPACT_BATCH_BYTES_MAX)?;
        // Most large batches stay as they are, so `kept` borrows the records, and copies them only
        // once a kept record follows a removed one.
        let mut kept = Cow::Borrowed(&records[..0]);
        let mut read_bytes = 0;
        let mut kept_count = 0;
        let mut has_tombstone = false;
        let mut max = TimestampMs::NONE;
        for record in RawRecords::new(&records, count) {
            let record = record?;
            let follows_gap = kept.len() < read_bytes;
            read_bytes += record.bytes.len();
            let offset = header.base_offset.plus(i64::from(record.offset_delta));
            // A record without a key is dropped from a compacted log, as in Kafka.
            let Some(key) = record.key else { continue };
            let is_newest = self.keys.newest(key).is_none_or(|newest| {
                // A `Mutant` is a deliberate bug that only tests turn on.
                (offset >= newest) != Mutant::NewestRecordCompacted.is_active()
            });
            let is_past_horizon = self.has_expired(header);
            if !is_newest || (!record.has_value && is_past_horizon) {
                if is_newest {
                    (self.has_removed_expired, self.tombstones_removed_below) =
                        (true, offset.next());
                }
                continue;
            }
            if !record.has_value {
                let at = header.has_delete_horizon().then_some(header.base_timestamp);
                self.delete_horizons.note_tombstone(at.unwrap_or(TimestampMs::NONE), offset);
            }
            kept_count += 1;
            has_tombstone |= !record.has_value;
            max = max.max(header.record_timestamp(record.timestamp_delta));
            if follows_gap {
                kept.to_mut().extend_from_slice(record.bytes);
            } else {
                kept = Cow::Borrowed(&records[..read_bytes]);
            }
        }
        self.records_removed += (count - kept_count) as u64;
        if kept_count == 0 {
            return Ok(None);
        }
        let needs_horizon = has_tombstone && !header.has_delete_horizon() && !self.is_partial;
        if kept_count == count && !needs_horizon {
            return Ok(Some(FilteredBatch { action: BatchAction::Keep, timestamp: max }));
        }
        let mut changed = BatchHeader {
            record_count: i32::try_from(kept_count).unwrap_or(header.record_count),
            ..header.clone()
        };
        if header.timestamp_kind() == TimestampKind::CreateTime {
            changed.max_timestamp = max;
        }
        let bytes = if needs_horizon {
            self.pack_with_delete_horizon(&changed, &kept, kept_count)?
        } else {
            pack_records(&changed, &kept)?
        };
        Ok(Some(FilteredBatch { action: BatchAction::Change(bytes), timestamp: max }))
    }

    /// Whether the batch's delete horizon has passed, and this round may remove its tombstones.
    fn has_expired(&self, header: &BatchHeader) -> bool {
        let is_allowed = match self.expiry {
            Expiry::Below(horizon) => header.last_offset() < horizon,
            Expiry::Deferred => false,
        };
        is_allowed && header.has_delete_horizon() && header.base_timestamp <= self.now
    }

    /// Packs records with a delete horizon as their base timestamp (KIP-534): until then readers
    /// get to see the tombstones.
    fn pack_with_delete_horizon(
        &self,
        header: &BatchHeader,
        records: &[u8],
        count: usize,
    ) -> Result<Vec<u8>, BatchError> {
        let horizon = TimestampMs(self.now.0.saturating_add(self.delete_retention_ms));
        let mut rebased = Vec::with_capacity(records.len() + 8 * count);
        for record in RawRecords::new(records, count) {
            let record = record?;
            let time = header.base_timestamp.0.wrapping_add(record.timestamp_delta);
            record.write_with_delta(time.wrapping_sub(horizon.0), &mut rebased);
        }
        let header = BatchHeader {
            attributes: header.attributes | BatchHeader::DELETE_HORIZON_BIT,
            base_timestamp: horizon,
            ..header.clone()
        };
        pack_records(&header, &rebased)
    }

    /// Filters a control batch. A marker stays as long as records of its transaction do, and then
    /// for `delete.retention.ms`, like a tombstone. A reader that has seen some of the records must
    /// also see how the transaction ended.
    fn filter_control(&mut self, header: &BatchHeader, batch: &[u8]) -> FilteredBatch {
        let marker = records::marker(header, batch).ok().flatten().map(|(marker, _)| marker.kind);
        let ends_transaction = matches!(marker, Some(ControlKind::Abort | ControlKind::Commit));
        let has_records = ends_transaction && self.in_transaction.remove(&header.producer_id);
        let is_in_range = header.last_offset() < self.upto;
        if has_records || !is_in_range {
            self.kept_aborted_transactions.extend(self.aborted.ended_by(header));
            return keep(header);
        }
        let holds_producer_state = self.producers.get(&header.producer_id).is_some_and(|active| {
            // If the producer has written no data in its current epoch, only this marker records
            // that epoch, which is needed to fence older ones.
            !active.has_batches && active.epoch == header.producer_epoch
        });
        match marker {
            _ if header.record_count == 0 && holds_producer_state => keep(header),
            _ if header.record_count == 0 => dropped(),
            Some(ControlKind::Other(_)) | None => keep(header),
            _ if self.is_partial => keep(header),
            _ if !header.has_delete_horizon() => self.marker_with_horizon(header, batch),
            _ if !self.has_expired(header) => keep(header),
            _ => {
                self.has_removed_expired = true;
                if holds_producer_state {
                    without_records(header, KeepReason::Producer)
                } else {
                    dropped()
                }
            }
        }
    }

    fn marker_with_horizon(&self, header: &BatchHeader, batch: &[u8]) -> FilteredBatch {
        let changed = unpack_records(batch, COMPACT_BATCH_BYTES_MAX)
            .and_then(|(records, count)| self.pack_with_delete_horizon(header, &records, count));
        let kept = keep(header);
        match changed {
            Ok(bytes) => FilteredBatch { action: BatchAction::Change(bytes), ..kept },
            Err(_) => kept,
        }
    }
}

fn keep(header: &BatchHeader) -> FilteredBatch {
    FilteredBatch { action: BatchAction::Keep, timestamp: header.max_timestamp }
}

fn dropped() -> FilteredBatch {
    FilteredBatch { action: BatchAction::Drop, timestamp: TimestampMs::NONE }
}

/// Why a batch stays without records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeepReason {
    /// The batch holds the state of its producer.
    Producer,
    /// The batch preserves its offsets and its leader epoch.
    Placeholder,
}

/// The batch without its records. Its offsets, its epoch and its largest timestamp stay.
fn without_records(header: &BatchHeader, reason: KeepReason) -> FilteredBatch {
    let producer_bits = BatchHeader::TRANSACTIONAL_BIT | BatchHeader::CONTROL_BIT;
    let mut remaining = BatchHeader {
        attributes: header.attributes & (BatchHeader::LOG_APPEND_TIME_BIT | producer_bits),
        base_timestamp: TimestampMs::NONE,
        record_count: 0,
        ..header.clone()
    };
    if reason == KeepReason::Placeholder {
        remaining.attributes &= !producer_bits;
        remaining.producer_id = ProducerId::NONE;
        remaining.producer_epoch = ProducerEpoch::NONE;
        remaining.base_sequence = Sequence::NONE;
    } else if let Some(time) = header.idempotency_key_time() {
        // `idempotency_key_time` is when a node wrote the batch with an idempotency key.
        remaining.base_timestamp = time;
    }
    let timestamp = match header.timestamp_kind() {
        TimestampKind::CreateTime => TimestampMs::NONE,
        TimestampKind::LogAppendTime => header.max_timestamp,
    };
    match pack_records(&remaining, &[]) {
        Ok(bytes) => FilteredBatch { action: BatchAction::Change(bytes), timestamp },
        // Packing cannot fail without a codec and without records, and keeping the batch is safe.
        Err(_) => FilteredBatch { action: BatchAction::Keep, timestamp },
    }
}

/// An empty batch that keeps only the offsets and the leader epoch of `header`.
pub(super) fn placeholder(header: &BatchHeader) -> FilteredBatch {
    without_records(header, KeepReason::Placeholder)
}
