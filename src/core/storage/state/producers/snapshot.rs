//! The layout of `.snapshot`: the producers of a log at an offset.
//!
//! ```text
//! version i16 = 1 | CRC-32C of all that follows it  u32 | count  i32 | rows
//! row: producer id i64 | epoch i16 | last sequence i32 | last offset i64 | offset delta i32
//!      | timestamp i64 | coordinator epoch i32 | transaction start i64
//! ```
//!
//! A log's own snapshot keeps only the last batch of each producer; -1 stands for none. A leader's
//! snapshot for a new replica may have several rows for one producer.

use super::{BatchMetadata, Producers};
use bytes::Buf as _;
use purlin_base::limits::SEED_BATCHES_MAX;
use purlin_base::types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

const VERSION: i16 = 1;
/// The size of the version and the checksum.
const HEAD_BYTES: usize = 6;
const ROW_BYTES: usize = 46;

/// One producer of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) coordinator_epoch: i32,
    /// The timestamp of the producer's latest write that this row covers.
    pub(crate) timestamp: TimestampMs,
    /// The first offset of the producer's open transaction, if it has one.
    pub(crate) transaction_start: Option<Offset>,
    /// The batch that this row describes, which is usually the producer's last.
    pub(crate) last: Option<BatchMetadata>,
}

/// Encodes the producers as a snapshot file, with the last batch of each.
pub(crate) fn encode(producers: &Producers) -> Vec<u8> {
    encode_rows(producers.rows().map(|(id, producer)| Row {
        id,
        epoch: producer.epoch,
        coordinator_epoch: producer.coordinator_epoch,
        timestamp: producer.timestamp,
        transaction_start: producer.transaction_start,
        last: producer.batches.back().copied(),
    }))
}

impl Producers {
    /// Rebuilds the producers from the rows of a snapshot.
    pub(crate) fn restored(rows: Vec<Row>, now: TimestampMs) -> Self {
        let mut producers = Self::default();
        rows.into_iter().for_each(|row| producers.restore(row, now));
        producers
    }

    /// A snapshot for a new replica that copies the log from `start` on. It has one row for each of
    /// the latest remembered batches below that offset, and is `None` if there are none. It shows
    /// no transaction as open, because the batches that the replica copies open them again.
    pub fn snapshot_below(&self, start: Offset) -> Option<Vec<u8>> {
        let rows = self.iter_with_keys().flat_map(|(id, producer)| {
            let wanted = producer.aborted_below(true)..start;
            let batches = producer.batches.clone().into_iter();
            batches.filter(move |batch| wanted.contains(&batch.last_offset)).map(move |batch| Row {
                id,
                epoch: producer.epoch,
                coordinator_epoch: -1,
                timestamp: batch.timestamp,
                transaction_start: None,
                last: Some(batch),
            })
        });
        // `keys` are the rows of idempotency keys, which are stored in the form of producers. They
        // are all sent. Only the other rows are limited in number.
        let (keys, mut rows): (Vec<Row>, Vec<Row>) = rows.partition(|row| self.keys.knows(row.id));
        rows.sort_unstable_by_key(|row| row.last.map(|batch| batch.last_offset));
        rows.drain(..rows.len().saturating_sub(SEED_BATCHES_MAX));
        rows.extend(keys);
        (!rows.is_empty()).then(|| encode_rows(rows.into_iter()))
    }
}

fn encode_rows(producers: impl Iterator<Item = Row>) -> Vec<u8> {
    let mut rows = Vec::new();
    let mut count: i32 = 0;
    for producer in producers {
        count += 1;
        let Row { id, last, .. } = producer;
        let sequence = last.map_or(Sequence::NONE, |batch| batch.last_sequence);
        let offset = last.map_or(Offset::NONE, |batch| batch.last_offset);
        let delta = last.map_or(0, |batch| batch.last_offset.since(batch.first_offset));
        // A batch spans fewer than 2^31 offsets.
        let delta = i32::try_from(delta).unwrap_or(0);
        let start = producer.transaction_start.unwrap_or(Offset::NONE);
        rows.extend_from_slice(&id.0.to_be_bytes());
        rows.extend_from_slice(&producer.epoch.0.to_be_bytes());
        rows.extend_from_slice(&sequence.0.to_be_bytes());
        rows.extend_from_slice(&offset.0.to_be_bytes());
        rows.extend_from_slice(&delta.to_be_bytes());
        rows.extend_from_slice(&producer.timestamp.0.to_be_bytes());
        rows.extend_from_slice(&producer.coordinator_epoch.to_be_bytes());
        rows.extend_from_slice(&start.0.to_be_bytes());
    }
    let mut bytes = VERSION.to_be_bytes().to_vec();
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(&count.to_be_bytes());
    bytes.append(&mut rows);
    let crc = crc32c::crc32c(&bytes[HEAD_BYTES..]);
    bytes[2..HEAD_BYTES].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Decodes the file's bytes. `None` when they are corrupt or of another version.
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<Row>> {
    let mut rest = bytes;
    if rest.try_get_i16().ok()? != VERSION {
        return None;
    }
    let crc = rest.try_get_u32().ok()?;
    if crc32c::crc32c(rest) != crc {
        return None;
    }
    let count = usize::try_from(rest.try_get_i32().ok()?).ok()?;
    if rest.len() != count.checked_mul(ROW_BYTES)? {
        return None;
    }
    (0..count).map(|_| decode_row(&mut rest)).collect()
}

fn decode_row(rest: &mut &[u8]) -> Option<Row> {
    let id = ProducerId(rest.try_get_i64().ok()?);
    let epoch = ProducerEpoch(rest.try_get_i16().ok()?);
    let last_sequence = rest.try_get_i32().ok()?;
    let last_offset = Offset(rest.try_get_i64().ok()?);
    let delta = rest.try_get_i32().ok()?;
    let timestamp = TimestampMs(rest.try_get_i64().ok()?);
    let coordinator_epoch = rest.try_get_i32().ok()?;
    let start = Offset(rest.try_get_i64().ok()?);
    let last = (last_offset >= Offset::ZERO).then(|| {
        // Sequences wrap from the largest to 0, and back.
        let first = i64::from(last_sequence) - i64::from(delta);
        let wrapped = if first < 0 { first + i64::from(i32::MAX) + 1 } else { first };
        BatchMetadata {
            first_sequence: Sequence(i32::try_from(wrapped).unwrap_or(last_sequence)),
            last_sequence: Sequence(last_sequence),
            first_offset: last_offset.plus(-i64::from(delta)),
            last_offset,
            timestamp,
        }
    });
    Some(Row {
        id,
        epoch,
        coordinator_epoch,
        timestamp,
        transaction_start: (start >= Offset::ZERO).then_some(start),
        last,
    })
}
