//! Parses the batches that one read of the log returned for a share group. A batch is *deliverable*
//! if it has records, and is neither aborted nor a control batch. A *scan* lists the keys and
//! delivery times of the records in those batches. A producer sets a record's delivery time with
//! the *delay header*, `DELIVER_AT`.

use super::state::{Batch, KeyHash, Scan, ScannedRecord};
use crate::limits::delivery::SCAN_RECORDS_MAX;
use bytes::Bytes;
use purlin_base::limits::DECOMPRESSED_BYTES_MAX;
use purlin_base::protocol::records::{
    BatchError, BatchHeader, BatchIter, Compression, RawRecords, RecordView, unpack_records,
};
use purlin_base::types::delays::{DELIVER_AT, parse_time};
use purlin_base::types::{Offset, ProducerId};
use std::collections::BTreeSet;
use std::hash::Hasher as _;
use std::ops::Range;

/// A share-partition's secret for hashing keys, so that no producer can choose keys that collide in
/// a hash table.
pub(super) type KeySeed = [u8; 16];

/// The batches that one read of the log returned, with their aborted transactions.
#[derive(Clone)]
pub struct Read {
    pub(super) bytes: Bytes,
    /// Aborted transactions by their first offset.
    aborted: Vec<(ProducerId, Offset)>,
}

/// The batches of a `Read`, and the byte range of each.
pub(super) struct ParsedBatches {
    pub(super) batches: Vec<Batch>,
    pub(super) byte_ranges: Vec<Range<usize>>,
}

/// The unusual delivery times that a scan has met. The health checks may report them.
#[derive(Debug, Default)]
pub(super) struct DelayAnomalies {
    /// The offset of the last record whose delay header could not be parsed.
    pub(super) malformed_at: Option<Offset>,
    /// The longest time in milliseconds from a record's timestamp to its delivery time, and that
    /// record's offset.
    pub(super) longest_delay: Option<(i64, Offset)>,
}

impl Read {
    pub fn new(bytes: Bytes, aborted: Option<Vec<(ProducerId, Offset)>>) -> Self {
        let mut aborted = aborted.unwrap_or_default();
        aborted.sort_unstable_by_key(|(_, first)| *first);
        Self { bytes, aborted }
    }

    /// Each batch, with whether it is deliverable.
    pub fn iter(&self) -> impl Iterator<Item = Result<(BatchHeader, &[u8], bool), BatchError>> {
        let mut upcoming = self.aborted.iter().peekable();
        let mut aborted_producers = BTreeSet::new();
        BatchIter::new(&self.bytes).map(move |batch| {
            let (header, bytes) = batch?;
            while let Some((producer, _)) =
                upcoming.next_if(|transaction| transaction.1 <= header.last_offset())
            {
                aborted_producers.insert(*producer);
            }
            let is_aborted =
                header.is_transactional() && aborted_producers.contains(&header.producer_id);
            if header.is_control() {
                aborted_producers.remove(&header.producer_id);
            }
            let is_deliverable = !is_aborted && !header.is_control() && header.record_count > 0;
            Ok((header, bytes, is_deliverable))
        })
    }

    pub(super) fn parse(&self) -> Result<ParsedBatches, BatchError> {
        let mut batches = Vec::new();
        let mut byte_ranges = Vec::new();
        let mut at = 0;
        for batch in self.iter() {
            let (header, bytes, is_deliverable) = batch?;
            // A batch that compaction has emptied counts as a gap.
            let first =
                if header.record_count == 0 { header.next_offset() } else { header.base_offset };
            batches.push(Batch { offsets: first..header.next_offset(), is_deliverable });
            byte_ranges.push(at..at + bytes.len());
            at += bytes.len();
        }
        Ok(ParsedBatches { batches, byte_ranges })
    }

    /// Lists the deliverable records from offset `from` on, which is where the read began. Their
    /// keys are hashed only if there is a `seed`.
    pub(super) fn scan(
        &self,
        from: Offset,
        seed: Option<KeySeed>,
    ) -> Result<(Scan, DelayAnomalies), BatchError> {
        let mut scan = Scan { offsets: from..from, records: Vec::new() };
        let mut anomalies = DelayAnomalies::default();
        for batch in self.iter() {
            let (header, bytes, is_deliverable) = batch?;
            scan.offsets.end = header.next_offset();
            if !is_deliverable {
                continue;
            }
            let (records, count) = unpack_records(bytes, DECOMPRESSED_BYTES_MAX)?;
            for record in RawRecords::new(&records, count) {
                let mut record = record?;
                let offset = header.base_offset.plus(record.offset_delta.into());
                if offset < from {
                    continue;
                }
                if scan.records.len() == SCAN_RECORDS_MAX {
                    scan.offsets.end = offset;
                    return Ok((scan, anomalies));
                }
                let text = RecordView::take(&mut record.bytes)?.last_header(DELIVER_AT)?;
                let deliver_at = text.and_then(parse_time);
                if let Some(at) = deliver_at {
                    let delay_ms =
                        at.0.saturating_sub(header.record_timestamp(record.timestamp_delta).0);
                    anomalies.longest_delay = anomalies.longest_delay.max(Some((delay_ms, offset)));
                } else if text.is_some() {
                    anomalies.malformed_at = Some(offset);
                }
                scan.records.push(ScannedRecord {
                    offset,
                    key: record.key.zip(seed).map(|(key, seed)| hash(key, seed)),
                    deliver_at,
                });
            }
        }
        Ok((scan, anomalies))
    }

    /// The offsets from the first batch to the last. `None` without a whole batch.
    pub(super) fn offsets(&self) -> Option<Range<Offset>> {
        let mut headers = BatchIter::new(&self.bytes).flatten().map(|(header, _)| header);
        let first = headers.next()?;
        let start = first.base_offset;
        Some(start..headers.last().unwrap_or(first).next_offset())
    }

    /// Whether the name of the delay header appears in a batch outside `searched`, the offsets that
    /// were already checked. A batch that cannot be unpacked is skipped, and its consumer reports
    /// the error.
    pub(super) fn has_delay_header(&self, searched: &Range<Offset>) -> bool {
        BatchIter::new(&self.bytes).flatten().any(|(header, bytes)| {
            let is_searched =
                searched.start <= header.base_offset && header.next_offset() <= searched.end;
            !is_searched
                && unpack_records(bytes, DECOMPRESSED_BYTES_MAX)
                    .is_ok_and(|(records, _)| find_delay_header(&records).is_some())
        })
    }

    /// Whether compaction has removed records from within a batch.
    pub(super) fn has_holes(&self) -> bool {
        let mut headers = BatchIter::new(&self.bytes).flatten().map(|(header, _)| header);
        headers.any(|header| (1..=header.last_offset_delta).contains(&header.record_count))
    }

    pub(super) fn is_compressed(&self) -> bool {
        let mut headers = BatchIter::new(&self.bytes).flatten();
        headers.any(|(header, _)| header.compression() != Ok(Compression::None))
    }
}

/// Finds the position of the delay header's name by Horspool's search, which skips most bytes.
fn find_delay_header(bytes: &[u8]) -> Option<usize> {
    const NAME: &[u8] = DELIVER_AT.as_bytes();
    const LAST: usize = NAME.len() - 1;
    static SHIFTS: [u8; 256] = {
        let mut shifts = [NAME.len() as u8; 256];
        let mut at = 0;
        while at < LAST {
            shifts[NAME[at] as usize] = (LAST - at) as u8;
            at += 1;
        }
        shifts
    };
    let mut end = LAST;
    while end < bytes.len() {
        if bytes[end] == NAME[LAST] && bytes[..=end].ends_with(NAME) {
            return Some(end - LAST);
        }
        end += usize::from(SHIFTS[usize::from(bytes[end])]);
    }
    None
}

/// SipHash-2-4. The hashes are stored, so they must be the same in every build.
#[expect(deprecated, reason = "its replacement takes no seed, and may change its algorithm")]
fn hash(key: &[u8], seed: KeySeed) -> KeyHash {
    let seed = u128::from_le_bytes(seed);
    let mut hasher = std::hash::SipHasher::new_with_keys(seed as u64, (seed >> 64) as u64);
    hasher.write(key);
    KeyHash::new(hasher.finish()).unwrap_or(KeyHash::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_is_found_at_any_place() {
        let noise = "purlin-deliver-a_urlin-deliver-at...";
        assert_eq!(find_delay_header(noise.as_bytes()), None);
        for at in 0..noise.len() {
            assert_eq!(find_delay_header([&noise[..at], DELIVER_AT].concat().as_bytes()), Some(at));
        }
    }

    #[test]
    fn the_stored_hash_matches_the_published_vector() {
        let seed: KeySeed = std::array::from_fn(|at| at as u8);
        assert_eq!(hash(&seed[..15], seed).get(), 0xa129_ca61_49be_45e5);
    }
}
