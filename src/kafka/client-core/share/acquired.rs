//! Picks the acquired records out of the whole batches that a ShareFetch returns. Acquired records
//! are those that the broker has locked to this member.

use super::acks::Pending;
use super::{Lock, Partition, ShareRecord};
use crate::Error;
use crate::consumer::{Batch, ConsumerRecord};
use bytes::Bytes;
use purlin_base::protocol::records::{BatchHeader, decode_records};
use purlin_base::types::Offset;
use std::collections::VecDeque;

/// Acquired offsets with one delivery count.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) delivery_count: i16,
}

/// One partition of a fetch response.
#[derive(Debug, Default)]
pub(super) struct Acquired {
    /// The ranges of offsets that this member has acquired.
    pub(super) spans: Vec<Span>,
    /// The encoded batches, which may also contain records outside `spans`.
    pub(super) batches: Bytes,
}

impl Acquired {
    /// Adds the records to `ready`. Each carries `lock`, which says where and when it was acquired.
    /// Offsets without a record, such as markers and compacted records, are added to the `pending`
    /// acknowledgements as gaps. If a batch is corrupt, the acquired offsets from that batch on are
    /// released, because another delivery may be intact.
    pub(super) fn unpack(
        mut self,
        partition: &Partition,
        lock: Lock,
        ready: &mut VecDeque<ShareRecord>,
        pending: &mut Pending,
    ) -> Result<(), Error> {
        self.spans.sort_by_key(|span| span.first);
        let mut spans = VecDeque::from(self.spans);
        let mut result = Ok(());
        while let Some(next) = spans.front().filter(|_| !self.batches.is_empty()) {
            let records = match take_batch(&mut self.batches, partition, Offset(next.first)) {
                Ok(records) => records,
                Err(error) => {
                    result = Err(error);
                    break;
                }
            };
            for record in records {
                let offset = record.offset.0;
                while let Some(span) = spans.front().filter(|span| span.last < offset) {
                    pending.add_gap_or_release(partition, (span.first, span.last), true);
                    spans.pop_front();
                }
                let Some(span) = spans.front_mut().filter(|span| span.first <= offset) else {
                    continue;
                };
                if span.first < offset {
                    pending.add_gap_or_release(partition, (span.first, offset - 1), true);
                }
                ready.push_back(ShareRecord { record, delivery_count: span.delivery_count, lock });
                if offset < span.last {
                    span.first = offset + 1;
                } else {
                    spans.pop_front();
                }
            }
        }
        for span in spans {
            pending.add_gap_or_release(partition, (span.first, span.last), result.is_ok());
        }
        result
    }
}

/// Removes the first batch from `batches`, and returns its records from the offset `from` on.
fn take_batch(
    batches: &mut Bytes,
    partition: &Partition,
    from: Offset,
) -> Result<Vec<ConsumerRecord>, Error> {
    let Partition { topic, index, .. } = partition;
    let corrupt =
        |cause| Error::Corrupt { topic: topic.to_string(), partition: *index, offset: from, cause };
    let header = BatchHeader::parse_checked(batches).map_err(corrupt)?;
    let bytes = batches.split_to(header.total_bytes());
    if header.is_control() || header.next_offset() <= from {
        return Ok(Vec::new());
    }
    let records =
        decode_records(&bytes, purlin_base::limits::DECOMPRESSED_BYTES_MAX).map_err(corrupt)?;
    Batch { topic: topic.clone(), partition: *index, header, from, upto: None, records }.collect()
}
