//! Removes from a consumer's Fetch response the batches that compaction has left without records.
//!
//! Only followers, and clients that copy the log, need empty batches. kafka-go crashes on several
//! in a row, and kafkajs and Sarama before 1.46 never get past a response that ends with one.

use bytes::Bytes;
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::types::Offset;
use std::ops::Range;

/// The kind of client that fetches, which decides which empty batches it gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReaderKind {
    /// An ordinary consumer, which needs no empty batch.
    Consumer,
    /// A client that copies the log, and so also needs the empty batches that hold the idempotency
    /// keys of HTTP writes.
    Copier,
}

impl ReaderKind {
    fn needs(self, header: &BatchHeader) -> bool {
        header.record_count > 0 || (self == Self::Copier && header.has_idempotency_key())
    }
}

/// The batches that remain for a reader after the empty ones are removed.
pub enum VisibleBatches {
    /// The input had no batches at all.
    Nothing,
    /// The batches that the reader needs. The reader continues at the offset `next`.
    Some { batches: Bytes, next: Offset },
    /// All batches were removed. `last` is the last of them. If the log has no later batch to send,
    /// sending `last` advances the reader to the offset `next`.
    None { last: Bytes, next: Offset },
}

/// Removes the empty batches that `audience` does not need. It copies bytes only if a removed batch
/// lies between two batches that are kept.
pub fn without_empty_batches(batches: &Bytes, audience: ReaderKind) -> VisibleBatches {
    let mut runs: Vec<Range<usize>> = Vec::new();
    let mut last = 0..0;
    let mut next = Offset::ZERO;
    for (header, batch) in BatchIter::new(batches).map_while(Result::ok) {
        last = last.end..last.end + batch.len();
        let is_needed = audience.needs(&header);
        match runs.last_mut() {
            _ if !is_needed => {}
            Some(run) if run.end == last.start => run.end = last.end,
            _ => runs.push(last.clone()),
        }
        if is_needed || runs.is_empty() {
            next = header.next_offset();
        }
    }
    match &runs[..] {
        [] if last.is_empty() => VisibleBatches::Nothing,
        [] => VisibleBatches::None { last: batches.slice(last), next },
        [run] => VisibleBatches::Some { batches: batches.slice(run.clone()), next },
        runs => {
            let parts: Vec<&[u8]> = runs.iter().map(|run| &batches[run.clone()]).collect();
            VisibleBatches::Some { batches: Bytes::from(parts.concat()), next }
        }
    }
}
