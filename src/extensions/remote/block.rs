//! Builds and decodes *blocks*, the units in which tiered storage uploads a partition's log. A
//! block holds record batches as the log has them, followed by the aborted transactions that
//! overlap them, so one download serves a reader of either isolation level.
//!
//! A *manifest* lists a partition's blocks. A batch has an *idempotency key* if it comes from an
//! HTTP write with the header `Idempotency-Key`.

use super::format::{self, Entry, UnfinishedTransaction};
use super::key_spans::KeySpan;
use bytes::Bytes;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::remote_tier::Aborted;
use purlin_base::types::restore::RESTORED_PRODUCER_MIN;
use purlin_base::types::tier::ObjectId;
use purlin_base::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};
use std::collections::{BTreeMap, BTreeSet};

/// Collects the batches of one block.
#[derive(Debug)]
pub struct BlockBuilder {
    /// The block's entry in the manifest: its location, offsets and timestamps.
    entry: Entry,
    /// The block's bytes so far, in the pieces in which they were added.
    chunks: Vec<Bytes>,
    /// Each leader epoch in the block, with the offset of its first batch there.
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// Each producer that has a transactional batch in the block, with its epoch if its transaction
    /// is still open, or `None` if its last such batch is a marker.
    transactions: BTreeMap<ProducerId, Option<ProducerEpoch>>,
    /// The offset after the last transactional batch, or zero if there is none.
    transactions_end: Offset,
    /// The span from the block's first batch with an idempotency key to its last.
    keys: Option<KeySpan>,
    /// The number of records so far.
    records: i64,
}

/// What a manifest learns from a new block.
#[derive(Debug, Clone)]
pub struct Summary {
    pub entry: Entry,
    /// Whether some of its offsets have no record.
    pub has_gaps: bool,
    /// Each leader epoch in the block, with the offset of its first batch there.
    pub(super) epochs: Vec<(LeaderEpoch, Offset)>,
    /// Each producer with a transactional batch in the block, and its transaction if that is still
    /// open at the block's end.
    pub(super) transactions: BTreeMap<ProducerId, Option<UnfinishedTransaction>>,
    /// The offset after the last transactional batch, or zero if there is none.
    pub(super) transactions_end: Offset,
    /// The span from the block's first batch with an idempotency key to its last.
    pub(super) keys: Option<KeySpan>,
}

impl BlockBuilder {
    /// A block at `position` of an object, for the offsets from `start` on.
    pub fn new(object: ObjectId, position: u32, start: Offset) -> Self {
        let entry = Entry {
            level: 0,
            home: None,
            object,
            position,
            length: 0,
            crc: 0,
            ends_object: false,
            start,
            end: start,
            bytes: 0,
            max_timestamp: TimestampMs::NONE,
            newest: TimestampMs::NONE,
        };
        Self {
            entry,
            chunks: Vec::new(),
            epochs: Vec::new(),
            transactions: BTreeMap::new(),
            transactions_end: Offset::ZERO,
            keys: None,
            records: 0,
        }
    }

    pub fn end(&self) -> Offset {
        self.entry.end
    }

    pub fn bytes(&self) -> u64 {
        self.entry.bytes
    }

    /// Adds the next batches of the log.
    pub fn push(&mut self, batches: Bytes) {
        let entry = &mut self.entry;
        for (header, _) in BatchIter::new(&batches).map_while(Result::ok) {
            if self.epochs.last().is_none_or(|last| last.0 != header.leader_epoch) {
                self.epochs.push((header.leader_epoch, header.base_offset));
            }
            if header.is_transactional() {
                let open = (!header.is_control()).then_some(header.producer_epoch);
                self.transactions.insert(header.producer_id, open);
                self.transactions_end = header.next_offset();
            }
            if header.has_idempotency_key() {
                let newest = header.idempotency_key_time().unwrap_or(TimestampMs(i64::MAX));
                let key = KeySpan { start: header.base_offset, end: header.next_offset(), newest };
                self.keys = Some(self.keys.map_or(key, |keys| keys.join(key)));
            }
            if !header.is_control() {
                entry.max_timestamp = entry.max_timestamp.max(header.max_timestamp);
            }
            entry.newest = entry.newest.max(header.max_timestamp);
            entry.end = header.next_offset();
            self.records += i64::from(header.record_count);
        }
        entry.bytes += batches.len() as u64;
        self.add(batches);
    }

    /// Appends bytes to the block, and updates its length and checksum.
    fn add(&mut self, chunk: Bytes) {
        self.entry.crc = crc32c::crc32c_append(self.entry.crc, &chunk);
        self.entry.length += u32::try_from(chunk.len()).expect("invariant: a batch fits a request");
        self.chunks.push(chunk);
    }

    /// Returns the block's summary and bytes. If the block has no timestamps, retention counts its
    /// age from `now`.
    pub fn finish(mut self, aborted: &[Aborted], now: TimestampMs) -> (Summary, Vec<Bytes>) {
        // Sealing encodes the list with a checksum.
        self.add(format::seal(&aborted));
        let Self { mut entry, chunks, epochs, transactions, transactions_end, keys, records } =
            self;
        let keys = keys.map(|keys| KeySpan { newest: keys.newest.min(now), ..keys });
        if entry.newest <= TimestampMs::NONE {
            entry.newest = now;
        }
        let aborted_later =
            aborted.iter().filter(|transaction| transaction.last_offset >= entry.end);
        let aborted_later: BTreeSet<ProducerId> =
            aborted_later.map(|transaction| transaction.producer_id).collect_tree();
        let transactions = transactions.into_iter().map(|(producer_id, open)| {
            let is_aborted = aborted_later.contains(&producer_id);
            let unfinished =
                |producer_epoch| UnfinishedTransaction { producer_id, producer_epoch, is_aborted };
            (producer_id, open.map(unfinished))
        });
        let has_gaps = records < entry.end.since(entry.start);
        let transactions = transactions.collect_tree();
        (Summary { entry, has_gaps, epochs, transactions, transactions_end, keys }, chunks)
    }
}

/// A downloaded block.
#[derive(Debug, Default)]
pub(super) struct Block {
    pub(super) batches: Bytes,
    pub(super) aborted: Vec<Aborted>,
}

impl Block {
    pub(super) fn decode(entry: &Entry, bytes: &Bytes) -> Option<Self> {
        let split = usize::try_from(entry.bytes).ok()?;
        let aborted = format::unseal(bytes.get(split..)?)?;
        let batches = bytes.slice(..split);
        let is_complete = BatchIter::new(&batches).all(|batch| batch.is_ok());
        is_complete.then_some(Self { batches, aborted })
    }

    /// Rewrites the block for a cluster that was restored from the bucket. That cluster counts
    /// leader epochs and producer ids from zero again, so clients would mistake the old ones for
    /// new ones. Epochs become 0, transactional producer ids move to a reserved range, and other
    /// producer ids are removed. Batches with an idempotency key keep their producer fields.
    pub(super) fn restored(mut self) -> Self {
        let restored_id = |id: ProducerId| ProducerId(id.0 | RESTORED_PRODUCER_MIN.0);
        let mut out = Vec::with_capacity(self.batches.len());
        for (mut header, batch) in BatchIter::new(&self.batches).map_while(Result::ok) {
            let records = &batch[BatchHeader::SIZE..];
            header.leader_epoch = LeaderEpoch(0);
            if header.has_producer() && !header.has_idempotency_key() {
                if header.is_transactional() {
                    header.producer_id = restored_id(header.producer_id);
                } else {
                    header.strip_producer_id();
                }
                let crc = crc32c::crc32c(&header.encode()[BatchHeader::CRC_COVERS_FROM..]);
                header.crc = crc32c::crc32c_append(crc, records);
            }
            out.extend_from_slice(&header.encode());
            out.extend_from_slice(records);
        }
        self.aborted
            .iter_mut()
            .for_each(|transaction| transaction.producer_id = restored_id(transaction.producer_id));
        Self { batches: out.into(), ..self }
    }
}
