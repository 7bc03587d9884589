//! Trims batches down to the records that a share group's member has acquired, so that delivering
//! one record does not send its whole batch. The result looks like a batch after compaction. A
//! batch is *unpacked* (decompressed and indexed) for that, and cached for later fetches.

use super::state::Acquired;
use bytes::Bytes;
use purlin_base::limits::DECOMPRESSED_BYTES_MAX;
use purlin_base::protocol::records::{
    BatchError, BatchHeader, RawRecords, pack_records, unpack_records,
};
use purlin_base::types::Offset;
use purlin_replication::partition::Isolation;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A smaller batch is always sent whole.
const TRIMMED_BYTES_MIN: usize = 512;
/// The most batches that one share-partition keeps unpacked, because it delivers them in parts.
const CACHED_BATCHES_MAX: usize = 64;
/// How long an unpacked batch stays cached. A record that compaction has removed may still be
/// delivered from the cache during that time.
const CACHE_AGE_MS_MAX: i64 = 5_000;

/// Returns the acquired ranges within a batch of size `bytes`. Returns `None` if trimming is not
/// worthwhile, because the batch is small or more than half of its offsets are acquired.
pub(super) fn ranges_to_trim_to(
    batch: &Range<Offset>,
    bytes: usize,
    acquired: &[Acquired],
) -> Option<Vec<Range<Offset>>> {
    let later = &acquired[acquired.partition_point(|range| range.offsets.end <= batch.start)..];
    let within = later.iter().take_while(|range| range.offsets.start < batch.end);
    let part =
        within.map(|range| range.offsets.start.max(batch.start)..range.offsets.end.min(batch.end));
    let count: i64 = part.clone().map(|offsets| offsets.end.since(offsets.start)).sum();
    (bytes >= TRIMMED_BYTES_MIN && 2 * count <= batch.end.since(batch.start))
        .then(|| part.collect())
}

/// A batch with an index of its records.
#[derive(Debug)]
pub(super) struct UnpackedBatch {
    /// The batch as the log has it.
    stored: Bytes,
    header: BatchHeader,
    /// The batch's records, decompressed.
    records: Bytes,
    /// Each record's offset delta, and its position in `records`.
    index: Vec<(i32, u32)>,
    /// The memory that the unpacked form takes in addition to `stored`.
    bytes: usize,
}

impl UnpackedBatch {
    pub(super) fn new(stored: Bytes) -> Result<Self, BatchError> {
        // The checksum is verified here, because a trimmed batch gets a new one, which would hide
        // corruption from the client.
        let header = BatchHeader::parse_checked(&stored)?;
        let (bytes, records, count) = match unpack_records(&stored, DECOMPRESSED_BYTES_MAX)? {
            (Cow::Borrowed(records), count) => (0, stored.slice_ref(records), count),
            (Cow::Owned(records), count) => (records.capacity(), records.into(), count),
        };
        let mut index = Vec::new();
        let mut at = 0;
        for record in RawRecords::new(&records, count) {
            let record = record?;
            index.push((record.offset_delta, at));
            at += record.bytes.len() as u32;
        }
        Ok(Self { bytes: bytes + 8 * index.capacity(), stored, header, records, index })
    }

    pub(super) fn stored(&self) -> Bytes {
        self.stored.clone()
    }

    /// Builds an uncompressed batch with only the records in `part`. Returns the stored batch
    /// instead if it is no larger than that.
    pub(super) fn trimmed(&self, part: &[Range<Offset>]) -> Result<Bytes, BatchError> {
        let index_of = |offset: Offset| {
            self.index
                .partition_point(|entry| i64::from(entry.0) < offset.since(self.header.base_offset))
        };
        let position = |index_of| {
            self.index
                .get(index_of)
                .map_or(self.records.len(), |entry: &(i32, u32)| entry.1 as usize)
        };
        let mut records = Vec::new();
        let mut record_count = 0;
        for offsets in part {
            let first = index_of(offsets.start);
            let end = index_of(offsets.end);
            let more = &self.records[position(first)..position(end)];
            if BatchHeader::SIZE + records.len() + more.len() >= self.stored.len() {
                return Ok(self.stored());
            }
            records.extend_from_slice(more);
            record_count += (end - first) as i32;
        }
        if record_count == 0 {
            return Ok(self.stored());
        }
        let attributes = self.header.attributes & !self.header.compression()?.bits();
        pack_records(&BatchHeader { attributes, record_count, ..self.header.clone() }, &records)
            .map(Bytes::from)
    }
}

#[derive(Debug)]
struct CachedBatch {
    batch: UnpackedBatch,
    /// The isolation level under which the batch is deliverable.
    isolation: Isolation,
    /// When the batch was cached, on the monotonic clock.
    since_ms: i64,
    /// The batch's share of the node's memory budget, which is returned on drop.
    _memory: OwnedSemaphorePermit,
}

/// A share-partition's recently trimmed batches, in unpacked form and oldest first.
#[derive(Debug)]
pub(super) struct UnpackedCache {
    cached: VecDeque<CachedBatch>,
    /// The node's memory budget for unpacked batches, in bytes.
    memory: Arc<Semaphore>,
}

impl UnpackedCache {
    pub(super) fn new(memory: Arc<Semaphore>) -> Self {
        Self { cached: VecDeque::new(), memory }
    }

    pub(super) fn get(&self, offset: Offset, isolation: Isolation) -> Option<&UnpackedBatch> {
        let has = |cached: &&CachedBatch| {
            cached.isolation == isolation
                && (cached.batch.header.base_offset..cached.batch.header.next_offset())
                    .contains(&offset)
        };
        self.cached.iter().find(has).map(|cached| &cached.batch)
    }

    /// Keeps a batch if there is memory for it.
    pub(super) fn keep(&mut self, batch: UnpackedBatch, isolation: Isolation, since_ms: i64) {
        let bytes = u32::try_from(batch.bytes + batch.stored.len()).unwrap_or(u32::MAX);
        while (self.cached.len() >= CACHED_BATCHES_MAX
            || self.memory.available_permits() < bytes as usize)
            && self.cached.pop_front().is_some()
        {}
        if let Ok(_memory) = Arc::clone(&self.memory).try_acquire_many_owned(bytes) {
            self.cached.push_back(CachedBatch { batch, isolation, since_ms, _memory });
        }
    }

    pub(super) fn expire(&mut self, now_ms: i64) {
        self.cached.retain(|cached| now_ms - cached.since_ms < CACHE_AGE_MS_MAX);
    }
}
