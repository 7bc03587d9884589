//! Batch headers that stand in for missing records, so that a segment stays a sequence of batches.
//!
//! A *placeholder* spans a corrupt range until it is repaired. Its checksum covers its header only,
//! so it fails the normal checksum test of a batch. Every reader, older releases included, can
//! therefore step over it by its length, but refuses to serve it. A *filler* is a valid batch
//! without records, like those that compaction leaves, and consumers skip it. It stands for records
//! that are lost for good.

use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use std::ops::Range;

/// The base timestamp that identifies a filler. Compaction's empty batches have -1.
const FILLER: TimestampMs = TimestampMs(-2);
/// The base timestamp that identifies a placeholder.
const PLACEHOLDER: TimestampMs = TimestampMs(-3);

type Encoded = [u8; BatchHeader::SIZE];

/// Builds the header of a batch of `bytes` bytes that has no records, and no checksum yet. `tag` is
/// `FILLER` or `PLACEHOLDER`.
fn header(offsets: Range<Offset>, bytes: u64, epoch: LeaderEpoch, tag: TimestampMs) -> BatchHeader {
    BatchHeader {
        base_offset: offsets.start,
        batch_length: i32::try_from(bytes - BatchHeader::LENGTH_PREFIX as u64).unwrap_or(i32::MAX),
        leader_epoch: epoch,
        crc: 0,
        attributes: 0,
        last_offset_delta: i32::try_from(offsets.end.since(offsets.start) - 1).unwrap_or(i32::MAX),
        base_timestamp: tag,
        max_timestamp: TimestampMs::NONE,
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch(-1),
        base_sequence: Sequence::NONE,
        record_count: 0,
    }
}

fn header_crc(header: &BatchHeader) -> u32 {
    crc32c::crc32c(&BatchHeader { crc: 0, ..header.clone() }.encode())
}

/// The placeholder header for a corrupt range of `bytes` bytes, which must be at least the size of
/// a header.
pub(crate) fn placeholder(offsets: Range<Offset>, bytes: u64) -> Encoded {
    let header = header(offsets, bytes, LeaderEpoch::NONE, PLACEHOLDER);
    BatchHeader { crc: header_crc(&header), ..header }.encode()
}

pub(crate) fn is_placeholder(header: &BatchHeader) -> bool {
    header.base_timestamp == PLACEHOLDER && header.crc == header_crc(header)
}

/// A valid batch without records that spans `offsets`.
pub(crate) fn filler(offsets: Range<Offset>, epoch: LeaderEpoch) -> Encoded {
    let header = header(offsets, BatchHeader::SIZE as u64, epoch, FILLER);
    let crc = crc32c::crc32c(&header.encode()[BatchHeader::CRC_COVERS_FROM..]);
    BatchHeader { crc, ..header }.encode()
}

/// Whether the batch stands for records that this replica has recorded as lost.
pub fn is_filler(header: &BatchHeader) -> bool {
    header.record_count == 0 && header.base_timestamp == FILLER
}
