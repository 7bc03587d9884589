//! The records of one partition in a fetch response, which need not be in one buffer.

use super::stream::RecordStream;
use super::{ReadPlan, Source, join};
use bytes::Bytes;
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::types::Offset;

/// A batch of at least this size is sent without a copy, from the buffer of the tail cache, which
/// keeps a log's newest batches in memory. Adjacent smaller batches are copied into one buffer,
/// because that costs less than giving each its own slice in a vectored write.
const SHARED_BATCH_BYTES_MIN: usize = 4 * 1024;

/// Whole batches on their way to a consumer.
#[derive(Debug)]
pub struct OutgoingRecords {
    /// The first batches, which are verified. It is empty only if there are no records.
    pub first: Bytes,
    /// The batches that follow `first`, in order.
    pub rest: Vec<Part>,
    /// The offset after the last batch.
    pub next: Option<Offset>,
}

/// A run of batches in a response.
#[derive(Debug)]
pub enum Part {
    /// The batches are in memory, and may share their buffer with the tail cache.
    Memory(Bytes),
    /// The batches are read from a segment while the response is written.
    Stream(Box<RecordStream>),
}

impl Part {
    /// The bytes that have yet to be sent.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Memory(batches) => batches.len(),
            Self::Stream(stream) => stream.bytes_left(),
        }
    }
}

impl From<Bytes> for OutgoingRecords {
    fn from(batches: Bytes) -> Self {
        let last = BatchIter::new(&batches).map_while(Result::ok).last();
        let next = last.map(|(header, _)| header.next_offset());
        Self { first: batches, rest: Vec::new(), next }
    }
}

impl ReadPlan {
    /// Returns the offset after the planned batches, if there are at least two, they are in the
    /// tail cache, and each has records. No empty batch has to be filtered out then, so `share` can
    /// send them as they are.
    #[must_use]
    pub fn shareable_upto(&self) -> Option<Offset> {
        let Source::Cached(batches) = &self.source else { return None };
        if batches.len() < 2 {
            return None;
        }
        batches.iter().try_fold(self.from, |_, batch| {
            let header = BatchHeader::parse(batch).ok()?;
            (header.record_count > 0).then(|| header.next_offset())
        })
    }

    /// The batches, if the tail cache holds them. Only small ones are copied.
    #[must_use]
    pub fn share(&self) -> Option<OutgoingRecords> {
        let Source::Cached(batches) = &self.source else { return None };
        let next = BatchHeader::parse(batches.last()?).ok().map(|header| header.next_offset());
        let is_small = |batch: &Bytes| batch.len() < SHARED_BATCH_BYTES_MIN;
        let mut runs = batches.chunk_by(|left, right| is_small(left) && is_small(right)).map(join);
        Some(OutgoingRecords { first: runs.next()?, rest: runs.map(Part::Memory).collect(), next })
    }
}
