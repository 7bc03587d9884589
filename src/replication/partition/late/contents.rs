//! Tells the retry of a batch from another batch with its sequence.

use crate::protocol::records::{BatchHeader, Record, decode_records};
use bytes::Bytes;

/// Bytes that a comparison reads, copies or unpacks of each batch. It runs under a partition's lock.
pub(in crate::partition) const COMPARED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Whether two batches hold the same keys, values and headers. The broker may have changed the
/// timestamps and the codec of the stored one, and KafkaJS gives a retry new timestamps.
pub fn have_same_records(sent: &[u8], stored: &Bytes) -> bool {
    if sent.get(BatchHeader::SIZE..) == stored.get(BatchHeader::SIZE..) {
        return true;
    }
    let contents = |batch: &Bytes| {
        let records = decode_records(batch, COMPARED_BYTES_MAX).ok()?;
        Some(records.map(|record| record.map(|it| Record { timestamp_delta: 0, ..it }).ok()))
    };
    sent.len() <= COMPARED_BYTES_MAX
        && contents(&Bytes::copy_from_slice(sent))
            .zip(contents(stored))
            .is_some_and(|(a, b)| a.eq(b))
}
