//! Rewrites a partition's batches, from a backup or a mirror's source, for the log of another
//! cluster (the *target*). Records and their offsets stay the same. An *idempotency key* is stored
//! in a batch's header, and lets a cluster recognise the retry of an HTTP write.
//!
//! - Empty batches fill every gap, so the log is contiguous from offset 0.
//! - Producer ids are removed, because the target gives the same ids to its own producers.
//!   Transactional batches need an id, and get one from a range that no cluster allocates.
//!   Idempotency keys are the same in every cluster, so they stay if the target supports them, even
//!   in a batch that has no records left.
//! - Delete horizons are removed, so readers of the target get the full `delete.retention.ms` to
//!   see a tombstone. They need it, because an earlier part of an incremental backup may bring back
//!   the records that the tombstone deletes.
//! - A transaction that is open at the end is aborted there. No coordinator would ever end it.
//!
//! Invariant: the output depends only on the input, so a restore can resume at any batch.

use purlin_base::protocol::records::{
    BatchBuilder, BatchHeader, Compression, ControlKind, ControlRecord,
};
use purlin_base::types::restore::RESTORED_PRODUCER_MIN;
use purlin_base::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use std::collections::BTreeMap;

/// Offsets that one empty batch spans at most: a segment's relative offsets have 31 bits.
const EMPTY_BATCH_SPAN_MAX: i32 = i32::MAX;

/// Rewrites the batches of one partition, in offset order.
#[derive(Debug, Default)]
pub struct Rewriter {
    /// The log start offset. Batches below it are left out.
    start: Offset,
    /// The target's log end. Earlier batches are not output, except the last. A resumed restore
    /// sends that one again, so that even for a complete partition the broker checks that no other
    /// producer has written to it.
    target_end: Offset,
    /// The offset after the last batch.
    next: Offset,
    /// The epoch and last timestamp of each open transaction.
    open: BTreeMap<ProducerId, (ProducerEpoch, TimestampMs)>,
    /// Whether batches keep their idempotency keys.
    keeps_keys: bool,
    /// The rewritten batches that have not been taken yet.
    output: Vec<u8>,
}

impl Rewriter {
    pub fn new(start: Offset, target_end: Offset) -> Self {
        Self { start, target_end, ..Self::default() }
    }

    /// Creates a rewriter for a log whose records below `attached` stay in the backup's bucket, and
    /// are not copied. Only empty batches cover those offsets, from the target's log end
    /// `target_end` on.
    pub fn attaching(target_end: Offset, attached: Offset) -> Self {
        Self { target_end, next: target_end.min(attached), ..Self::default() }
    }

    /// Continues a log that ends at `end`, and has these open transactions.
    pub fn continuing(
        end: Offset,
        open: BTreeMap<ProducerId, (ProducerEpoch, TimestampMs)>,
    ) -> Self {
        Self { next: end, open, ..Self::default() }
    }

    /// Keeps idempotency keys, so that the target recognises the retry of an HTTP write that the
    /// source has stored.
    #[must_use]
    pub fn keeping_keys(self, keeps_keys: bool) -> Self {
        Self { keeps_keys, ..self }
    }

    /// Returns the offset after the last batch that was added.
    pub fn end(&self) -> Offset {
        self.next
    }

    pub fn open_transactions(&self) -> usize {
        self.open.len()
    }

    pub fn reserve(&mut self, bytes: usize) {
        self.output.reserve_exact(bytes);
    }

    /// Maps a producer id into the range for restored producers, which no cluster allocates. But if
    /// the log has an open transaction under the original id, that id is used, so that the copied
    /// marker ends the transaction. This happens when mirroring returns to the cluster that the
    /// records first came from.
    fn map_producer_id(&self, id: ProducerId) -> ProducerId {
        let original_id = ProducerId(id.0 & !RESTORED_PRODUCER_MIN.0);
        if self.open.contains_key(&original_id) {
            original_id
        } else {
            ProducerId(id.0 | RESTORED_PRODUCER_MIN.0)
        }
    }

    /// Adds verified batches while the output stays within `bytes_max`, but always one if the
    /// output is empty. Returns the remaining batches.
    pub fn push_within<'a>(&mut self, mut batches: &'a [u8], bytes_max: usize) -> &'a [u8] {
        while !batches.is_empty() {
            let header = BatchHeader::parse(batches).expect("invariant: it was verified");
            let (batch, rest) = batches.split_at(header.total_bytes());
            if !self.output.is_empty() && self.output.len() + batch.len() > bytes_max {
                break;
            }
            self.push(&header, batch);
            batches = rest;
        }
        batches
    }

    /// Adds the next saved batch, whose checksum was verified.
    pub fn push(&mut self, header: &BatchHeader, batch: &[u8]) {
        let in_transaction = header.is_transactional() && header.has_producer();
        let is_key = self.keeps_keys && header.has_idempotency_key();
        if header.next_offset() <= self.start
            || (header.record_count == 0 && !is_key)
            || (header.is_control() && !in_transaction)
        {
            return;
        }
        self.fill(header.base_offset);
        let mut header = header.clone();
        header.attributes &= !BatchHeader::DELETE_HORIZON_BIT;
        if in_transaction {
            header.producer_id = self.map_producer_id(header.producer_id);
            if header.is_control() {
                self.open.remove(&header.producer_id);
            } else {
                self.open.insert(header.producer_id, (header.producer_epoch, header.max_timestamp));
            }
        } else if !is_key {
            header.attributes &= !BatchHeader::TRANSACTIONAL_BIT;
            header.strip_producer_id();
        }
        self.emit(&header, &batch[BatchHeader::SIZE..]);
    }

    /// Takes the header of a batch whose records stay in the backup's bucket. If it has an
    /// idempotency key to keep, this adds an empty batch with only that key.
    pub fn push_key(&mut self, header: &BatchHeader) {
        if self.keeps_keys && header.has_idempotency_key() && header.base_offset >= self.next {
            self.fill(header.base_offset);
            let key = BatchHeader {
                attributes: header.attributes & BatchHeader::LOG_APPEND_TIME_BIT,
                base_timestamp: header.idempotency_key_time().unwrap_or(TimestampMs::NONE),
                max_timestamp: header.max_timestamp,
                producer_id: header.producer_id,
                producer_epoch: header.producer_epoch,
                base_sequence: header.base_sequence,
                ..empty_batch_header(header.base_offset, header.last_offset_delta)
            };
            self.emit(&key, &[]);
        }
    }

    /// Extends the log to `end` and aborts the open transactions. Returns their number.
    pub fn finish(&mut self, end: Offset) -> usize {
        self.fill(end);
        let open = self.open.clone();
        for (id, (epoch, timestamp)) in &open {
            self.mark(*id, *epoch, ControlKind::Abort, *timestamp);
        }
        open.len()
    }

    /// Adds the marker that ends a producer's transaction.
    pub fn mark(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        kind: ControlKind,
        timestamp: TimestampMs,
    ) {
        let id = self.map_producer_id(id);
        self.open.remove(&id);
        let record = ControlRecord { kind, coordinator_epoch: 0 };
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_position(self.next, LeaderEpoch::NONE);
        builder.set_producer(id, epoch, Sequence::NONE);
        builder.set_transactional(true);
        builder.set_control(true);
        builder.append(timestamp, Some(&record.key()), Some(&record.value()), &[]);
        let marker = builder.build();
        let header = BatchHeader::parse(&marker).expect("invariant: it was just built");
        self.emit(&header, &marker[BatchHeader::SIZE..]);
    }

    /// Bytes of output that were not taken yet.
    pub fn buffered(&self) -> usize {
        self.output.len()
    }

    /// Takes the batches that were output since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    /// Extends the log to `until` with empty batches.
    pub fn fill(&mut self, until: Offset) {
        while self.next < until {
            let span = i32::try_from(until.since(self.next)).unwrap_or(EMPTY_BATCH_SPAN_MAX);
            self.emit(&empty_batch_header(self.next, span - 1), &[]);
        }
    }

    /// Advances past a batch, and outputs it with a new checksum unless it ends before
    /// `target_end`.
    fn emit(&mut self, header: &BatchHeader, records: &[u8]) {
        self.next = header.next_offset();
        if self.next < self.target_end {
            return;
        }
        let crc = crc32c::crc32c(&header.encode()[BatchHeader::CRC_COVERS_FROM..]);
        let crc = crc32c::crc32c_append(crc, records);
        self.output.extend_from_slice(&BatchHeader { crc, ..header.clone() }.encode());
        self.output.extend_from_slice(records);
    }
}

/// Returns the header of an empty batch that covers these offsets.
fn empty_batch_header(base_offset: Offset, last_offset_delta: i32) -> BatchHeader {
    BatchHeader {
        base_offset,
        batch_length: (BatchHeader::SIZE - BatchHeader::LENGTH_PREFIX) as i32,
        leader_epoch: LeaderEpoch::NONE,
        crc: 0,
        attributes: 0,
        last_offset_delta,
        base_timestamp: TimestampMs::NONE,
        max_timestamp: TimestampMs::NONE,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: Sequence::NONE,
        record_count: 0,
    }
}
