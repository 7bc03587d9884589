//! Divides a large Produce request's buffer among its batches, so that they are appended without a
//! copy. A batch that shares the buffer in this way is a *part*.
//!
//! An appended batch stays in memory in two places: in the *write stage* until it is written to its
//! segment file, and in the *tail cache*, which serves recent batches to readers.
//!
//! Invariant: a stored part keeps the whole buffer in memory, so the rest of the buffer also counts
//! against the tail cache's memory budget.

use bytes::{Buf as _, Bytes};
use purlin_base::protocol::messages::produce::TopicProduceData;
use purlin_replication::partition::Partition;
use purlin_storage::{IncomingBatch, WalBounds};
use std::collections::VecDeque;
use std::sync::Arc;

/// A smaller batch is copied out of its request, which costs less than sharing it.
const PRODUCE_PART_BYTES_MIN: usize = 8 * 1024;
/// A batch is also copied if its request is over this many times its size. As a part, the batch
/// would keep the whole request in memory for as long as the write stage holds the batch.
const PRODUCE_PARTS_MAX: usize = 50;
/// In a request larger than this, only a batch that makes up at least half of it becomes a part.
/// This bounds the memory that a smaller part can keep alive.
const PRODUCE_DIVIDED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A request's batches. A *part* is a batch that shares the request's buffer.
#[derive(Default)]
pub(super) struct Parts {
    /// One batch for each partition of the request, or none if the request is not divided.
    batches: VecDeque<IncomingBatch>,
    /// The size from which a batch is a part. Smaller ones are copied. It is zero if undivided.
    part_bytes_min: usize,
    /// The bytes of the buffer that belong to no stored part. The tail cache is charged for them.
    unstored_bytes: usize,
    /// One of the partitions that have stored a part. `Drop` uses its log to reach the tail cache's
    /// budget, which all logs share, and adds `unstored_bytes` to it.
    holder: Option<Arc<Partition>>,
}

impl Parts {
    /// Divides `body`, from which `topics` were decoded, if large batches make up most of it. The
    /// topic names are copied out in any case, because a buffer that they still referred to could
    /// not be divided without a copy.
    pub(super) fn of(body: Bytes, topics: &mut [TopicProduceData]) -> Self {
        topics.iter_mut().for_each(|topic| topic.name = topic.name.detach());
        let sizes = topics
            .iter()
            .flat_map(|topic| &topic.partition_data)
            .flat_map(|partition| &partition.records);
        let sizes = sizes.map(Bytes::len);
        let unstored_bytes = body.len();
        // Only a batch that is most of a huge buffer may keep it in memory.
        let is_huge = unstored_bytes > PRODUCE_DIVIDED_BYTES_MAX;
        let parts_max = if is_huge { 2 } else { PRODUCE_PARTS_MAX };
        // Batches above `staged_max` skip the write stage. If there is one, the smaller batches are
        // copied, so that they do not keep the large batch's buffer in memory while they are in the
        // stage.
        let staged_max = WalBounds::ENTRY_BYTES_MAX as usize;
        let has_unstaged = sizes.clone().any(|size| size > staged_max);
        let part_bytes_floor = if has_unstaged { staged_max + 1 } else { PRODUCE_PART_BYTES_MIN };
        let part_bytes_min = (unstored_bytes / parts_max).max(part_bytes_floor);
        let large: usize = sizes.filter(|size| *size >= part_bytes_min).sum();
        if 2 * large <= unstored_bytes {
            return Self::default();
        }
        let mut batches = VecDeque::new();
        let mut byte_ranges = Vec::new();
        for data in topics.iter_mut().flat_map(|topic| &mut topic.partition_data) {
            let mut batch = data.records.take().unwrap_or_default();
            if batch.len() >= part_bytes_min {
                let start = batch.as_ptr().addr() - body.as_ptr().addr();
                byte_ranges.push((batches.len(), start..start + batch.len()));
                batch.clear();
            }
            batches.push_back(IncomingBatch::from(batch).detached());
        }
        // This copies only if a tagged field still refers to the buffer.
        let mut rest = bytes::BytesMut::from(body);
        let mut consumed = 0;
        for (at, byte_range) in byte_ranges {
            rest.advance(byte_range.start - consumed);
            batches[at] = IncomingBatch::part(rest.split_to(byte_range.len()));
            consumed = byte_range.end;
        }
        Self { batches, part_bytes_min, unstored_bytes, holder: None }
    }

    /// The batch of the request's next partition. `records` is that partition's field in the
    /// request, which is used only if the request is not divided.
    pub(super) fn next(&mut self, records: Option<Bytes>) -> IncomingBatch {
        self.batches.pop_front().unwrap_or_else(|| records.unwrap_or_default().into())
    }

    /// Whether `batch` can be stored without a copy: as a part, or because it is a copy already.
    pub(super) fn needs_no_copy(&self, batch: &IncomingBatch) -> bool {
        batch.is_part() || batch.bytes().len() < self.part_bytes_min
    }

    /// Records that `partition` has appended a part of this many bytes.
    pub(super) fn stored(&mut self, partition: &Arc<Partition>, bytes: usize) {
        self.unstored_bytes -= bytes;
        self.holder = Some(Arc::clone(partition));
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        self.holder.iter().for_each(|partition| {
            partition.inspect_log(|log| log.log_dir().charge_tail(self.unstored_bytes))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::messages::produce::PartitionProduceData;

    #[test]
    fn java_batches_stay_in_their_request_unless_one_would_hold_too_much() {
        const BATCH: usize = 16_000;
        for (count, are_parts) in [(6, true), (PRODUCE_PARTS_MAX + 1, false)] {
            let body = Bytes::from(vec![0; count * BATCH]);
            let row = |at: usize| PartitionProduceData {
                records: Some(body.slice(at * BATCH..(at + 1) * BATCH)),
                ..Default::default()
            };
            let partition_data = (0..count).map(row).collect();
            let mut parts =
                Parts::of(body, &mut [TopicProduceData { partition_data, ..Default::default() }]);
            assert!((0..count).all(|_| parts.next(None).is_part() == are_parts), "{count}");
        }
    }

    #[test]
    fn a_small_batch_does_not_hold_a_neighbour_that_is_written_at_once() {
        let body = Bytes::from(vec![0; 924_000]);
        let row = |at| PartitionProduceData { records: Some(body.slice(at)), ..Default::default() };
        let partition_data = [0..900_000, 900_000..924_000].map(row).into();
        let mut parts =
            Parts::of(body, &mut [TopicProduceData { partition_data, ..Default::default() }]);
        assert_eq!([parts.next(None).is_part(), parts.next(None).is_part()], [true, false]);
    }

    #[test]
    fn large_batches_stay_where_they_are_unless_the_buffer_is_shared() {
        const LARGE: usize = PRODUCE_PART_BYTES_MIN;
        let sent = Vec::from_iter((0..3 * LARGE).map(|at| (at % 251) as u8));
        let byte_ranges = [5..5 + LARGE, 0..0, LARGE + 9..LARGE + 99, 2 * LARGE..3 * LARGE];
        for is_shared in [false, true] {
            let body = Bytes::from(sent.clone());
            let start = body.as_ptr().addr();
            let _other = is_shared.then(|| body.clone());
            let row =
                |at| PartitionProduceData { records: Some(body.slice(at)), ..Default::default() };
            let partition_data = byte_ranges.clone().map(row).into();
            let mut parts =
                Parts::of(body, &mut [TopicProduceData { partition_data, ..Default::default() }]);
            for byte_range in byte_ranges.clone() {
                let batch = parts.next(None);
                let is_in_place = batch.bytes().as_ptr().addr() == start + byte_range.start;
                assert_eq!(is_in_place, byte_range.len() == LARGE && !is_shared);
                assert!(parts.needs_no_copy(&batch) && batch.bytes() == &sent[byte_range]);
            }
        }
    }
}
