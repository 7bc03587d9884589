//! Distinguishes the retry of a batch from a different batch with the same producer sequence
//! number.

use bytes::Bytes;
use purlin_base::protocol::records::{BatchHeader, Record, TimestampKind, decode_records};

/// The most bytes of each batch that a comparison reads, copies or decompresses. They are limited
/// because the comparison runs under a partition's lock.
pub(in crate::partition) const COMPARED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Whether two batches hold the same records. The broker may have changed the codec and the
/// timestamps of the stored one. Timestamps are ignored unless `keeps_times` is set, which says
/// that the client sends the same timestamps in a retry. KafkaJS, for example, sends new ones.
pub fn have_same_records(sent: &[u8], stored: &Bytes, keeps_times: bool) -> bool {
    let header = |batch: &[u8]| BatchHeader::parse(batch).ok();
    let Some((sent_header, stored_header)) = header(sent).zip(header(stored)) else { return false };
    let compares_times = keeps_times && stored_header.timestamp_kind() == TimestampKind::CreateTime;
    if sent.get(BatchHeader::SIZE..) == stored.get(BatchHeader::SIZE..) {
        return !compares_times || sent_header.base_timestamp == stored_header.base_timestamp;
    }
    let contents = |batch: &Bytes| {
        let base = header(batch)?.base_timestamp.0;
        let time = move |delta| if compares_times { base.wrapping_add(delta) } else { 0 };
        let absolute = move |record: Record| Record {
            timestamp_delta: time(record.timestamp_delta),
            ..record
        };
        Some(
            decode_records(batch, COMPARED_BYTES_MAX)
                .ok()?
                .map(move |record| record.map(absolute).ok()),
        )
    };
    sent.len() <= COMPARED_BYTES_MAX
        && contents(&Bytes::copy_from_slice(sent))
            .zip(contents(stored))
            .is_some_and(|(a, b)| a.eq(b))
}
