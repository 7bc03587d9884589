//! Appends batches that come from a backup or from another cluster's log, and keeps their original
//! offsets.

use super::log::Log;
use crate::batch::validate::invalid;
use crate::config::Origin;
use crate::error::AppendError;
use bytes::{Bytes, BytesMut};
use purlin_base::protocol::records::{BatchError, BatchHeader, BatchIter, scan_records};
use purlin_base::types::restore::RESTORED_PRODUCER_MIN;
use purlin_base::types::{LeaderEpoch, Offset};

/// The most segments that one restore request may fill. A larger request is refused, and has to be
/// sent in parts.
const SEGMENTS_PER_REQUEST_MAX: usize = 16;

/// Valid batches with contiguous offsets. They are checked without the log's lock, because the
/// check has to decompress them.
#[derive(Debug)]
pub struct RestoredBatches {
    bytes: BytesMut,
    /// The base offset and position of each batch.
    starts: Vec<(Offset, usize)>,
    end: Offset,
    /// Whether another broker has validated the batches. They may then be from any producer, and
    /// fill any number of segments.
    is_prevalidated: bool,
}

impl RestoredBatches {
    /// Fully validates the batches, of which there must be at least one.
    pub fn check(bytes: &[u8]) -> Result<Self, AppendError> {
        Self::new(bytes.into(), false)
    }

    /// Accepts batches that another broker has validated. As on a follower, they are not
    /// decompressed.
    pub fn prevalidated(bytes: Vec<u8>) -> Result<Self, AppendError> {
        Self::new(Bytes::from(bytes).into(), true)
    }

    fn new(bytes: BytesMut, is_prevalidated: bool) -> Result<Self, AppendError> {
        let corrupt = |error: BatchError| AppendError::Corrupt(error.to_string());
        let mut starts = Vec::new();
        let mut position = 0;
        let mut end = None;
        for batch in BatchIter::new(&bytes) {
            let (header, batch) = batch.map_err(corrupt)?;
            if !is_prevalidated {
                check_batch(&BatchHeader::parse_checked(batch).map_err(corrupt)?, batch)?;
            }
            if end.is_some_and(|end| end != header.base_offset) {
                return Err(invalid("restored batches must have contiguous offsets"));
            }
            starts.push((header.base_offset, position));
            position += batch.len();
            end = Some(header.next_offset());
        }
        let end = end.ok_or_else(|| invalid("there is no record batch"))?;
        Ok(Self { bytes, starts, end, is_prevalidated })
    }

    /// The offset after the last batch.
    pub fn end(&self) -> Offset {
        self.end
    }
}

/// Checks one batch from a backup. A transactional batch must have a producer id from the range
/// that is reserved for restores, which begins at `RESTORED_PRODUCER_MIN`.
fn check_batch(header: &BatchHeader, batch: &[u8]) -> Result<(), AppendError> {
    if header.base_offset < Offset::ZERO || header.last_offset_delta < 0 {
        return Err(invalid("the batch has a negative offset"));
    }
    let has_allowed_producer = if header.is_transactional() {
        header.producer_id >= RESTORED_PRODUCER_MIN
    } else {
        header.has_idempotency_key() || (!header.has_producer() && !header.is_control())
    };
    if !has_allowed_producer {
        return Err(invalid(format!("producer {} cannot be restored", header.producer_id)));
    }
    let mut previous = -1;
    let mut ascends = true;
    scan_records(batch, purlin_base::limits::DECOMPRESSED_BYTES_MAX, |record| {
        ascends &= previous < record.offset_delta;
        previous = record.offset_delta;
    })
    .map_err(|error| invalid(error.to_string()))?;
    if !ascends || previous > header.last_offset_delta {
        return Err(invalid("the records' offsets do not ascend within the batch"));
    }
    Ok(())
}

impl Log {
    /// Appends the batches that the log lacks, in `epoch`. Repeating a call changes nothing.
    pub fn append_restored(
        &mut self,
        batches: RestoredBatches,
        epoch: LeaderEpoch,
    ) -> Result<(), AppendError> {
        // The restore fails if an ordinary producer has written here. Produce requests are rejected
        // during a restore, but a transaction marker can still arrive and take an offset. The
        // restored record at that offset would then be skipped as a duplicate.
        if let Some((id, _)) = self.producers.iter().next()
            && id < RESTORED_PRODUCER_MIN
            && !batches.is_prevalidated
        {
            return Err(invalid(format!(
                "producer {id} wrote to the partition during the restore"
            )));
        }
        let RestoredBatches { mut bytes, starts, end, is_prevalidated } = batches;
        if end <= self.segments.end() {
            return Ok(());
        }
        let Ok(first) = starts.binary_search_by_key(&self.segments.end(), |(base, _)| *base) else {
            return Err(invalid(format!(
                "the log ends at {}, where no batch begins",
                self.segments.end()
            )));
        };
        // The number of new segments is limited, by offsets as well as by bytes. A batch of 61
        // bytes can span a whole segment's offsets, so a small request could otherwise create many
        // files.
        let size = bytes.len() - starts[first].1;
        let bytes_max = self.config.segment_bytes as usize;
        let segments = size / bytes_max.max(1)
            + (end.since(self.segments.end()) / i64::from(i32::MAX)) as usize;
        if !is_prevalidated && segments.min(starts.len() - first) > SEGMENTS_PER_REQUEST_MAX {
            return Err(AppendError::LargerThanSegment { bytes: size, bytes_max });
        }
        for (base, position) in &starts[first..] {
            BatchHeader::stamp(&mut bytes[*position..], *base, epoch);
        }
        let missing: Bytes = bytes.freeze().slice(starts[first].1..);
        self.append_as_follower(missing, Origin::Client).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::records::{BatchBuilder, Compression};
    use purlin_base::types::{ProducerEpoch, ProducerId, Sequence, TimestampMs};

    fn batch(base: i64, producer: ProducerId, transactional: bool) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_position(Offset(base), LeaderEpoch(9));
        builder.set_producer(producer, ProducerEpoch(0), Sequence(0));
        builder.set_transactional(transactional);
        builder.append_at(1, TimestampMs(5), None, Some(b"value"), &[]);
        builder.build().to_vec()
    }

    #[test]
    fn only_contiguous_intact_batches_without_live_producers_pass() {
        let plain = |base| batch(base, ProducerId::NONE, false);
        let good = [plain(4), batch(6, RESTORED_PRODUCER_MIN, true)].concat();
        assert_eq!(RestoredBatches::check(&good).expect("valid").end(), Offset(8));

        let mut flipped = plain(0);
        flipped[70] ^= 1;
        for bad in [
            Vec::new(),
            flipped,
            good[..good.len() - 1].to_vec(),
            [plain(0), plain(3)].concat(),
            [plain(0), plain(1)].concat(),
            plain(-1),
            batch(0, ProducerId(7), false),
            batch(0, ProducerId(7), true),
            batch(0, ProducerId::NONE, true),
        ] {
            assert!(RestoredBatches::check(&bad).is_err(), "{bad:?}");
        }
    }
}
