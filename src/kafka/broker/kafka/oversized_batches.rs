//! Drops the batches of an arriving Produce request that the node has no memory for.
//!
//! Invariant: the request stays well-formed, and a dropped batch keeps its header. The Produce
//! handler can therefore return an error for that partition alone, and serve the other partitions.

use super::batch_size::BatchSizeLimits;
use crate::limits::memory::FRAME_STEP_BYTES;
use bytes::{Buf as _, BufMut as _, BytesMut};
use purlin_base::protocol::ApiKey;
use purlin_base::protocol::records::BatchHeader;

/// The smallest batch that can be dropped. A smaller one may have arrived whole before it is seen.
const DROPPED_BYTES_MIN: usize = 2 * FRAME_STEP_BYTES;
/// The most fields that one search for the arriving batch steps over. Each search starts at the
/// front of the request.
const SKIPPED_FIELDS_MAX: usize = 16 * 1024;
/// The first version of Produce with compact lengths and tagged fields.
const FLEXIBLE_SINCE: i16 = 9;
/// The first version of Produce that names topics by id.
const TOPIC_IDS_SINCE: i16 = 13;

/// The size that `batch` had, if only its header was kept.
pub(super) fn original_bytes(batch: &[u8]) -> Option<usize> {
    let header = (batch.len() == BatchHeader::SIZE).then(|| BatchHeader::parse(batch))?.ok()?;
    Some(header.total_bytes()).filter(|bytes| *bytes >= DROPPED_BYTES_MIN)
}

/// Truncates the arriving batch to its header, if it exceeds `sizes`. `frame` is the received part
/// of the request, and `missing` is the number of bytes that have yet to arrive. Returns how many
/// of them belong to the batch, and have to be discarded.
pub(super) fn truncate_oversized(
    frame: &mut BytesMut,
    missing: usize,
    sizes: BatchSizeLimits,
) -> Option<usize> {
    // `sizes` has the largest batch for a partition with several replicas (`replicated`), and for a
    // partition with one (`single`).
    if frame.len() + missing <= sizes.replicated {
        return None;
    }
    let mut fields =
        FieldCursor { rest: frame, is_flexible: false, skips_left: SKIPPED_FIELDS_MAX };
    let PartialBatch { received_from_length_field, bytes, earlier_large_batch_bytes, can_retry } =
        fields.find_partial_batch()?;
    let FieldCursor { rest, is_flexible, .. } = fields;
    let exceeds_request_total = can_retry
        && earlier_large_batch_bytes > 0
        && earlier_large_batch_bytes + bytes > sizes.replicated;
    let header = *rest.first_chunk::<{ BatchHeader::SIZE }>()?;
    let unread = bytes - rest.len();
    let is_consistent = original_bytes(&header) == Some(bytes) && unread <= missing;
    if !(is_consistent && (exceeds_request_total || bytes > sizes.single)) {
        return None;
    }
    frame.truncate(frame.len() - received_from_length_field);
    match is_flexible {
        true => frame.put_u8(BatchHeader::SIZE as u8 + 1),
        false => frame.put_u32(BatchHeader::SIZE as u32),
    }
    frame.put_slice(&header);
    Some(unread)
}

/// The batch within which a partial request ends.
struct PartialBatch {
    /// The distance from the start of its length field to the end of the received bytes.
    received_from_length_field: usize,
    /// The batch's full size, as its length field states it.
    bytes: usize,
    /// The bytes of the earlier batches in the request that have at least `DROPPED_BYTES_MIN`.
    /// Smaller ones do not count, or they could make this batch fail on every retry.
    earlier_large_batch_bytes: usize,
    /// Whether the producer reads the response (`acks` is not 0), and so can retry a dropped batch.
    can_retry: bool,
}

/// Steps over a partial request, which the protocol's decoder cannot do.
struct FieldCursor<'a> {
    rest: &'a [u8],
    is_flexible: bool,
    /// How many more fields may be skipped before the search gives up.
    skips_left: usize,
}

impl FieldCursor<'_> {
    /// Finds the batch that is arriving, and stops at its first byte.
    fn find_partial_batch(&mut self) -> Option<PartialBatch> {
        self.rest.try_get_i16().ok().filter(|key| *key == ApiKey::Produce.to_i16())?;
        let version = self.rest.try_get_i16().ok()?;
        self.skip(4)?; // correlation id
        self.skip_string()?; // client id
        self.is_flexible = version >= FLEXIBLE_SINCE;
        self.skip_tags()?;
        self.skip_string()?; // transactional id
        let can_retry = self.rest.try_get_i16().ok()? != 0;
        self.skip(4)?; // timeout
        let mut earlier_large_batch_bytes = 0;
        for _ in 0..self.length(4)? {
            let topic_bytes = if version >= TOPIC_IDS_SINCE { 16 } else { self.length(2)? };
            self.skip(topic_bytes)?;
            for _ in 0..self.length(4)? {
                self.skip(4)?; // partition
                let received_from_length_field = self.rest.len();
                let bytes = self.length(4)?;
                if bytes > self.rest.len() {
                    return Some(PartialBatch {
                        received_from_length_field,
                        bytes,
                        earlier_large_batch_bytes,
                        can_retry,
                    });
                }
                earlier_large_batch_bytes += if bytes >= DROPPED_BYTES_MIN { bytes } else { 0 };
                self.skip(bytes)?;
                self.skip_tags()?;
            }
            self.skip_tags()?;
        }
        None
    }

    fn skip(&mut self, bytes: usize) -> Option<()> {
        self.skips_left = self.skips_left.checked_sub(1)?;
        self.rest = self.rest.get(bytes..)?;
        Some(())
    }

    fn varint(&mut self) -> Option<usize> {
        let last = self.rest.iter().take(5).position(|byte| *byte < 0x80)?;
        let digits = self.rest.split_off(..=last)?;
        Some(digits.iter().rfold(0, |value, byte| (value << 7) | usize::from(byte & 0x7f)))
    }

    /// Reads a length. It is a varint in flexible versions, and has `width` bytes in older ones.
    /// Null counts as empty.
    fn length(&mut self, width: usize) -> Option<usize> {
        let length: i32 = match width {
            _ if self.is_flexible => return Some(self.varint()?.saturating_sub(1)),
            2 => self.rest.try_get_i16().ok()?.into(),
            _ => self.rest.try_get_i32().ok()?,
        };
        Some(usize::try_from(length).unwrap_or(0))
    }

    fn skip_string(&mut self) -> Option<()> {
        let bytes = self.length(2)?;
        self.skip(bytes)
    }

    /// Skips the tagged fields, which only flexible versions have.
    fn skip_tags(&mut self) -> Option<()> {
        let count = if self.is_flexible { self.varint()? } else { 0 };
        (0..count).try_for_each(|_| {
            let _tag = self.varint()?;
            let bytes = self.varint()?;
            self.skip(bytes)
        })
    }
}
