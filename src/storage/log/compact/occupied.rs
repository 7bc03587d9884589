//! Hides the empty batches that compaction leaves from consumers.
//!
//! Only replicas need them. kafka-go crashes on several in a row, and kafkajs and Sarama before
//! 1.46 never get past a response that ends with one.

use crate::protocol::records::BatchIter;
use crate::types::Offset;
use bytes::Bytes;
use std::ops::Range;

/// Stored batches as a consumer gets them.
pub enum Occupied {
    /// There are no batches.
    Nothing,
    /// The batches with records. The consumer continues at `next`.
    Some { batches: Bytes, next: Offset },
    /// No batch has records. If none follows either, `last` moves the consumer to `next`.
    None { last: Bytes, next: Offset },
}

/// Copies only where an empty batch lies between two with records.
pub fn occupied(batches: &Bytes) -> Occupied {
    let mut runs: Vec<Range<usize>> = Vec::new();
    let (mut last, mut next) = (0..0, Offset::ZERO);
    for (header, batch) in BatchIter::new(batches).map_while(Result::ok) {
        last = last.end..last.end + batch.len();
        let has_records = header.record_count > 0;
        match runs.last_mut() {
            _ if !has_records => {}
            Some(run) if run.end == last.start => run.end = last.end,
            _ => runs.push(last.clone()),
        }
        if has_records || runs.is_empty() {
            next = header.next_offset();
        }
    }
    match &runs[..] {
        [] if last.is_empty() => Occupied::Nothing,
        [] => Occupied::None { last: batches.slice(last), next },
        [run] => Occupied::Some { batches: batches.slice(run.clone()), next },
        runs => {
            let parts: Vec<&[u8]> = runs.iter().map(|run| &batches[run.clone()]).collect();
            Occupied::Some { batches: Bytes::from(parts.concat()), next }
        }
    }
}
