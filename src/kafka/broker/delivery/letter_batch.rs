//! Builds one batch of dead letters within the size limit of the dead-letter topic. A *letter*
//! stands for a record that a share group has given up, and may contain a *copy* of that record.
//!
//! A letter that is too large is sent compressed, in a batch of its own. If it is still too large,
//! it is sent without its copy.

use super::batches::Read;
use super::letter::{ABORTED, COPY_OMITTED, OptionalHeader, Source, UNDECIDED};
use super::state::DeadLetter;
use bytes::Bytes;
use purlin_base::limits::DECOMPRESSED_BYTES_MAX;
use purlin_base::protocol::records::{
    BatchBuilder, BatchError, BatchHeader, Compression, Record, decode_records, record_bytes,
};
use purlin_base::types::{Offset, TimestampMs, TopicId};
use purlin_replication::partition::Isolation;
use std::collections::VecDeque;

/// The most bytes of letters in one batch, unless a single letter is larger. Each batch is sent to
/// the dead-letter partition's leader in one call.
const DEAD_LETTER_CALL_BYTES: usize = 1 << 20;

/// A placeholder timestamp. The leader of the dead-letter partition sets the real one.
const NO_TIME: TimestampMs = TimestampMs(0);

/// Fills one batch with the letters that wait to be sent (`due`), in order of offset. `source` is
/// the share group and the partition that they come from, and `source_id` is the id of that topic.
pub(super) struct LetterBatchBuilder {
    source: Source,
    source_id: TopicId,
    due: VecDeque<DeadLetter>,
    batch: BatchBuilder,
    /// A compressed batch with one large letter, which is sent instead of `batch`.
    compressed: Option<Bytes>,
    bytes_max: usize,
}

impl LetterBatchBuilder {
    pub(super) fn new(
        source: Source,
        source_id: TopicId,
        due: VecDeque<DeadLetter>,
        bytes_max: usize,
    ) -> Self {
        Self {
            source,
            source_id,
            due,
            batch: BatchBuilder::new(Compression::None),
            compressed: None,
            bytes_max,
        }
    }

    /// The offset of the next letter's record, or `None` if no more letters will be added.
    pub(super) fn next_offset(&self) -> Option<Offset> {
        self.due.front().map(|due| due.offset)
    }

    /// Adds the next letter. If the batch is full, the remaining letters are left for a later
    /// batch.
    fn add(&mut self, copy: Option<Record>, extra_header: Option<OptionalHeader>) {
        let Some(&due) = self.due.front() else { return };
        let has_copy = copy.is_some();
        let Record { key, value, headers, .. } =
            self.source.letter(self.source_id, due, copy.unwrap_or_default(), extra_header);
        let key = key.as_deref();
        let value = value.as_deref();
        let bytes = record_bytes(key, value, &headers);
        let fits =
            self.batch.estimated_bytes() + bytes <= self.bytes_max.min(DEAD_LETTER_CALL_BYTES);
        if !fits && !self.batch.is_empty() {
            return self.due.clear();
        }
        if !has_copy || BatchHeader::SIZE + bytes <= self.bytes_max {
            self.batch.append(NO_TIME, key, value, &headers);
            self.due.pop_front();
            return;
        }
        let mut single_letter_batch = BatchBuilder::new(Compression::Zstd);
        single_letter_batch.append(NO_TIME, key, value, &headers);
        self.compressed = Some(single_letter_batch.build())
            .filter(|batch| batch.len() <= self.bytes_max && bytes <= DECOMPRESSED_BYTES_MAX);
        match self.compressed {
            Some(_) => self.due.clear(),
            None => self.add(None, Some(COPY_OMITTED)),
        }
    }

    /// Adds the letters below `end` with their headers alone.
    pub(super) fn add_headers_only(&mut self, end: Offset) {
        while self.next_offset().is_some_and(|next| next < end) {
            self.add(None, None);
        }
    }

    /// Adds the letters whose records lie before the end of `read`, with copies of those records. A
    /// record that compaction has removed gets a letter without a copy.
    pub(super) fn add_copies(
        &mut self,
        read: &Read,
        isolation: Isolation,
    ) -> Result<(), BatchError> {
        for batch in read.iter() {
            let (header, bytes, is_committed) = batch?;
            if self.next_offset().is_none_or(|next| next >= header.next_offset()) {
                continue;
            }
            // The header marks a record whose transaction was aborted, or has no known outcome.
            let extra_header = match isolation {
                Isolation::ReadUncommitted => header.is_transactional().then_some(UNDECIDED),
                Isolation::ReadCommitted => (!is_committed).then_some(ABORTED),
            };
            for record in decode_records(&read.bytes.slice_ref(bytes), DECOMPRESSED_BYTES_MAX)? {
                let record = record?;
                let offset = header.base_offset.plus(record.offset_delta.into());
                self.add_headers_only(offset);
                match self.next_offset() {
                    Some(next) if next == offset => self.add(Some(record), extra_header),
                    Some(_) => {}
                    None => break,
                }
            }
            self.add_headers_only(header.next_offset());
        }
        Ok(())
    }

    /// Returns the batch, which is empty if there is no letter.
    pub(super) fn build(self) -> Bytes {
        if self.batch.is_empty() { self.compressed.unwrap_or_default() } else { self.batch.build() }
    }
}
