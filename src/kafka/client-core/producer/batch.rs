//! One batch of a producer, from its first record until it is acknowledged or fails.

use super::ProducerRecord;
use super::accumulator::Identity;
use super::outcome::Outcome;
use crate::Error;
use bytes::{Bytes, BytesMut};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{
    BatchBuilder, BatchHeader, Compression, Record, decode_records,
};
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence, TimestampMs};
use std::sync::Arc;
use tokio::time::Instant;

/// The key that orders the batches of a partition: `Batch::number`, then `Batch::first_index`.
pub(super) type BatchOrder = (u64, u32);

/// The producer id, epoch and first sequence number of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProducerSequence {
    /// The producer id and epoch.
    pub(super) identity: Identity,
    pub(super) sequence: Sequence,
}

#[derive(Debug)]
pub(super) struct Batch {
    /// The producer numbers its batches in order of creation. The parts of a split share a number.
    pub(super) number: u64,
    /// The index of its first record in the original batch, which is not 0 only after a split.
    pub(super) first_index: u32,
    pub(super) created: Instant,
    /// Reports the batch's result to the callers that sent its records.
    pub(super) outcome: Arc<Outcome>,
    /// The bytes of the producer's buffer that the batch holds.
    pub(super) memory: usize,
    /// How often the batch has been sent.
    pub(super) attempts: u32,
    /// The producer id, epoch and first sequence, once an idempotent producer has assigned them.
    pub(super) stamp: Option<ProducerSequence>,
    pub(super) last_error: Option<String>,
    pub(super) is_transactional: bool,
    compression: Compression,
    /// The number of records.
    count: u32,
    records: Records,
}

#[derive(Debug)]
enum Records {
    /// The batch still takes records.
    Open(BatchBuilder),
    /// The batch takes no more records, and is not encoded yet.
    Closed(BatchBuilder),
    /// The encoded batch, and the producer id, epoch and sequence in its header.
    Encoded(Bytes, Option<ProducerSequence>),
}

impl Batch {
    /// An empty batch, with capacity for `capacity_hint` bytes.
    pub(super) fn open(number: u64, compression: Compression, capacity_hint: usize) -> Self {
        Self {
            number,
            first_index: 0,
            created: Instant::now(),
            outcome: Arc::default(),
            memory: 0,
            attempts: 0,
            stamp: None,
            last_error: None,
            is_transactional: false,
            compression,
            count: 0,
            records: Records::Open(BatchBuilder::with_capacity(compression, capacity_hint)),
        }
    }

    pub(super) fn order(&self) -> BatchOrder {
        (self.number, self.first_index)
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.records, Records::Open(_))
    }

    /// Whether the batch has room for a record of `record_bytes`. An empty batch always has.
    pub(super) fn fits(&self, record_bytes: usize, batch_bytes: usize) -> bool {
        self.count == 0 || self.bytes() + record_bytes <= batch_bytes
    }

    /// Adds a record and returns its index. `memory` is the bytes of the producer's buffer that the
    /// record holds.
    ///
    /// # Panics
    /// When the batch is closed.
    pub(super) fn append(
        &mut self,
        record: &ProducerRecord,
        timestamp_ms: i64,
        memory: usize,
    ) -> u32 {
        let Records::Open(builder) = &mut self.records else {
            panic!("only an open batch takes records");
        };
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        builder.append(TimestampMs(timestamp_ms), key, value, &record.headers);
        self.memory += memory;
        self.count += 1;
        self.count - 1
    }

    pub(super) fn close(&mut self) {
        let empty = Records::Encoded(Bytes::new(), None);
        self.records = match std::mem::replace(&mut self.records, empty) {
            Records::Open(builder) => Records::Closed(builder),
            other => other,
        };
    }

    pub(super) fn count(&self) -> u32 {
        self.count
    }

    /// The batch's size, which is an upper bound until `pack` has encoded it.
    pub(super) fn bytes(&self) -> usize {
        match &self.records {
            Records::Open(builder) | Records::Closed(builder) => builder.estimated_bytes(),
            Records::Encoded(bytes, _) => bytes.len(),
        }
    }

    /// Returns the bytes to send. The first call encodes the batch. A later call rewrites the
    /// header if the producer id, epoch or sequence has changed.
    pub(super) fn pack(&mut self) -> Bytes {
        let placeholder = Records::Encoded(Bytes::new(), None);
        let packed = match std::mem::replace(&mut self.records, placeholder) {
            Records::Open(mut builder) | Records::Closed(mut builder) => {
                if let Some(stamp) = self.stamp {
                    let identity = stamp.identity;
                    builder.set_producer(identity.id, identity.epoch, stamp.sequence);
                }
                builder.set_transactional(self.is_transactional);
                builder.build()
            }
            Records::Encoded(bytes, stamp) if stamp == self.stamp => bytes,
            Records::Encoded(bytes, _) => rewrite_producer_sequence(bytes, self.stamp),
        };
        self.records = Records::Encoded(packed.clone(), self.stamp);
        packed
    }

    /// Splits the batch into two halves, in which every record keeps its sequence number.
    ///
    /// # Errors
    /// Returns the batch with the error to report if it has only one record.
    pub(super) fn split(mut self) -> Result<(Self, Self), Box<(Self, Error)>> {
        let bytes = self.pack();
        let records = BatchHeader::parse(&bytes).and_then(|header| {
            let records = decode_records(&bytes, purlin_base::limits::DECOMPRESSED_BYTES_MAX)?;
            Ok((header, records.collect::<Result<Vec<Record>, _>>()?))
        });
        let (header, records) = match records {
            Ok((header, records)) if records.len() > 1 => (header, records),
            _ => {
                let what = "a record is too large for its topic".to_owned();
                let code = ErrorCode::MessageTooLarge;
                return Err(Box::new((self, Error::Refused { what, code, message: None })));
            }
        };
        let (front, back) = records.split_at(records.len() / 2);
        let memory_front = self.memory / 2;
        let first = self.build_half(&header, front, 0, memory_front);
        let second = self.build_half(&header, back, front.len() as u32, self.memory - memory_front);
        Ok((first, second))
    }

    /// Builds one half of a split. `skip` is how many of this batch's records precede `records`.
    fn build_half(
        &self,
        header: &BatchHeader,
        records: &[Record],
        skip: u32,
        memory: usize,
    ) -> Self {
        let mut builder = BatchBuilder::new(self.compression);
        for record in records {
            let timestamp = header.record_timestamp(record.timestamp_delta);
            builder.append(
                timestamp,
                record.key.as_deref(),
                record.value.as_deref(),
                &record.headers,
            );
        }
        let stamp = self
            .stamp
            .map(|stamp| ProducerSequence { sequence: stamp.sequence.plus(skip as i32), ..stamp });
        Self {
            number: self.number,
            first_index: self.first_index + skip,
            created: self.created,
            outcome: self.outcome.clone(),
            memory,
            attempts: self.attempts,
            stamp,
            last_error: None,
            is_transactional: self.is_transactional,
            compression: self.compression,
            count: records.len() as u32,
            records: Records::Closed(builder),
        }
    }
}

/// Writes another producer id, epoch and sequence into an encoded batch.
fn rewrite_producer_sequence(bytes: Bytes, stamp: Option<ProducerSequence>) -> Bytes {
    let Ok(mut header) = BatchHeader::parse(&bytes) else { return bytes };
    let (id, epoch, sequence) = match stamp {
        Some(stamp) => (stamp.identity.id, stamp.identity.epoch, stamp.sequence),
        None => (ProducerId::NONE, ProducerEpoch::NONE, Sequence::NONE),
    };
    header.producer_id = id;
    header.producer_epoch = epoch;
    header.base_sequence = sequence;
    // Nobody else holds the bytes once their request is done; if somebody does, they are copied.
    let mut bytes = bytes.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    bytes[..BatchHeader::SIZE].copy_from_slice(&header.encode());
    let crc = crc32c::crc32c(&bytes[BatchHeader::CRC_COVERS_FROM..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(id: i64, sequence: i32) -> ProducerSequence {
        let identity = Identity { id: ProducerId(id), epoch: ProducerEpoch(0) };
        ProducerSequence { identity, sequence: Sequence(sequence) }
    }

    fn batch(records: u32, compression: Compression) -> Batch {
        let mut batch = Batch::open(7, compression, 0);
        for number in 0..records {
            let record = ProducerRecord::new(Arc::from("t"), number.to_string());
            assert_eq!(batch.append(&record, 1_000 + i64::from(number), 10), number);
        }
        batch
    }

    #[test]
    fn a_batch_keeps_its_records_under_another_stamp() {
        let mut batch = batch(3, Compression::Zstd);
        batch.stamp = Some(stamp(5, 40));
        let first = batch.pack();
        let header = BatchHeader::parse_checked(&first).expect("valid");
        assert_eq!((header.producer_id, header.base_sequence), (ProducerId(5), Sequence(40)));
        batch.stamp = Some(stamp(6, 0));
        let second = batch.pack();
        let header = BatchHeader::parse_checked(&second).expect("valid");
        assert_eq!((header.producer_id, header.base_sequence), (ProducerId(6), Sequence(0)));
        assert_eq!(first[BatchHeader::SIZE..], second[BatchHeader::SIZE..]);
    }

    #[test]
    fn halves_carry_on_the_sequences_times_and_places_of_the_whole() {
        let mut whole = batch(5, Compression::Lz4);
        whole.stamp = Some(stamp(5, i32::MAX));
        let (mut first, mut second) = whole.split().expect("five records");
        assert_eq!((first.count(), second.count()), (2, 3));
        assert_eq!((first.first_index, second.first_index), (0, 2));
        assert_eq!(first.memory + second.memory, 50);
        assert!(first.order() < second.order());
        let header = BatchHeader::parse_checked(&first.pack()).expect("valid");
        assert_eq!(header.base_sequence, Sequence(i32::MAX));
        let bytes = second.pack();
        let header = BatchHeader::parse_checked(&bytes).expect("valid");
        assert_eq!(header.base_sequence, Sequence(1), "sequences wrap");
        assert_eq!(header.base_timestamp, TimestampMs(1_002));
        let values: Vec<_> = decode_records(&bytes, 1_000)
            .expect("valid")
            .map(|record| record.expect("valid").value.expect("has one"))
            .collect();
        assert_eq!(values, ["2", "3", "4"]);
    }

    #[test]
    fn a_single_record_is_not_split() {
        assert!(batch(1, Compression::None).split().is_err());
    }
}
