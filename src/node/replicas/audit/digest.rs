//! Computes digests of what a consumer would see in a log, which the replica audit compares between
//! a partition's replicas. The batches come from a function, so this module does no I/O.
//!
//! Nodes of different releases compare these digests, so their definition never changes.
//!
//! The *cost* of a read is the number of bytes that it is charged against the audit's rate limit.

use crate::limits::audit::STEP_BYTES;
use aws_lc_rs::digest::{Context, SHA256, digest};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::records::{BatchHeader, BatchIter, RawRecords, unpack_records};
use purlin_base::types::{Offset, ProducerId};
use purlin_replication::partition::inspect::{AuditReadError, Chunk};
use purlin_storage::is_filler;
use purlin_storage::limits::COMPACT_BATCH_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// Each record of a compacted log costs this many bytes on top of its size, because it is hashed on
/// its own.
const RECORD_COST_BYTES: u64 = 1024;

/// Reads batches from an offset on, up to about so many bytes.
pub(super) type Read<'a> = &'a dyn Fn(Offset, usize) -> Result<Chunk, AuditReadError>;

/// A hash of a log's contents, from the offset at which the hashing began up to `next`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Digest {
    pub(super) hash: u128,
    pub(super) next: Offset,
}

/// The first 128 bits of a SHA-256 hash.
fn first_128_bits(hash: &aws_lc_rs::digest::Digest) -> u128 {
    u128::from_be_bytes(*hash.as_ref().first_chunk().expect("invariant: SHA-256 has 32 bytes"))
}

/// The batches of a chunk, each with whether it belongs to an aborted transaction.
fn batches(chunk: &Chunk) -> impl Iterator<Item = (BatchHeader, &[u8], bool)> {
    let by_marker: BTreeMap<(ProducerId, Offset), Offset> = (chunk.aborted.iter())
        .map(|aborted| ((aborted.producer_id, aborted.last_offset), aborted.first_offset))
        .collect_tree();
    BatchIter::new(&chunk.batches).map_while(Result::ok).map(move |(header, bytes)| {
        let id = header.producer_id;
        let base = header.base_offset;
        let next_abort = by_marker.range((id, base)..).next();
        let is_aborted = header.is_transactional()
            && !header.is_control()
            && next_abort.is_some_and(|((owner, _), first)| *owner == id && *first <= base);
        (header, bytes, is_aborted)
    })
}

/// Hashes about [`STEP_BYTES`] of batches that compaction has not touched, and returns the digest
/// and the bytes hashed. Equal logs stop at the same offset, wherever their segments end.
pub(super) fn hash_batches(
    read: Read<'_>,
    range: Range<Offset>,
) -> Result<(Digest, u64), AuditReadError> {
    let mut hash = Context::new(&SHA256);
    let mut next = range.start;
    let mut bytes = 0;
    while next < range.end && bytes < STEP_BYTES {
        let chunk = read(next, (STEP_BYTES - bytes) as usize)?;
        next = range.end;
        for (header, batch, is_aborted) in batches(&chunk) {
            next = header.next_offset();
            if header.record_count > 0 {
                hash.update(&header.base_offset.0.to_be_bytes());
                hash.update(&[u8::from(is_aborted)]);
                hash.update(&batch[BatchHeader::CRC_COVERS_FROM..]);
                bytes += batch.len() as u64;
            }
            if bytes >= STEP_BYTES {
                break;
            }
        }
    }
    Ok((Digest { hash: first_128_bits(&hash.finish()), next }, bytes))
}

/// Searches about [`STEP_BYTES`] of batches for an offset gap that compaction explains. Returns
/// whether it found one, and the bytes read. The search ends at the first record without a key.
/// Compaction removes such records, so it has not passed this one, and cannot explain any later
/// gap.
pub(super) fn shows_compaction(
    read: Read<'_>,
    range: Range<Offset>,
) -> Result<(bool, u64), AuditReadError> {
    let mut next = range.start;
    let mut bytes = 0;
    let mut has_gap = false;
    let mut has_keyless = false;
    while next < range.end && bytes < STEP_BYTES && !has_gap && !has_keyless {
        let chunk = read(next, (STEP_BYTES - bytes) as usize)?;
        bytes += chunk.batches.len() as u64;
        has_gap = chunk.batches.is_empty();
        for (header, batch, _) in batches(&chunk) {
            let has_removed_records =
                header.record_count <= header.last_offset_delta && !is_filler(&header);
            has_gap = header.base_offset > next || has_removed_records;
            has_keyless =
                unpack_records(batch, COMPACT_BATCH_BYTES_MAX).is_ok_and(|(records, count)| {
                    RawRecords::new(&records, count).flatten().any(|record| record.key.is_none())
                });
            next = header.next_offset();
            if has_gap || has_keyless {
                break;
            }
        }
    }
    Ok((has_gap, bytes))
}

/// Sums the hashes of each key's latest committed record, unless that is a tombstone. Compaction
/// within the range does not change the sum.
///
/// Keys that do not fit into memory are left to further passes, in the order of their hashes. The
/// sum does not depend on how many passes a replica needs.
#[derive(Debug)]
pub(super) struct KeyScan {
    range: Range<Offset>,
    /// The most keys that one pass keeps in memory.
    keys_max: usize,
    next: Offset,
    /// This pass covers the key hashes from here on; `None` after the last pass.
    pass_from: Option<u128>,
    /// The lowest key hash that did not fit into this pass.
    next_pass_from: Option<u128>,
    /// The hash of each key's latest record in this pass, by the key's hash.
    latest: BTreeMap<u128, u64>,
    /// The sum of the record hashes of the finished passes.
    sum: u128,
}

impl KeyScan {
    pub(super) fn new(range: Range<Offset>, keys_max: usize) -> Self {
        let next = range.start;
        let latest = BTreeMap::new();
        Self { range, keys_max, next, pass_from: Some(0), next_pass_from: None, latest, sum: 0 }
    }

    /// The result, once the scan is complete.
    pub(super) fn digest(&self) -> Option<Digest> {
        self.pass_from.is_none().then_some(Digest { hash: self.sum, next: self.range.end })
    }

    /// Does about [`STEP_BYTES`] of work. Returns the bytes that it read, and their cost.
    pub(super) fn step(&mut self, read: Read<'_>) -> Result<(u64, u64), AuditReadError> {
        let mut bytes = 0;
        let mut cost = 0;
        while let Some(pass_from) = self.pass_from
            && cost < STEP_BYTES
        {
            if self.next >= self.range.end {
                self.finish_pass();
                continue;
            }
            let chunk = read(self.next, STEP_BYTES as usize / 4)?;
            self.next = self.range.end;
            for (header, batch, is_aborted) in batches(&chunk) {
                self.next = header.next_offset();
                bytes += batch.len() as u64;
                cost += batch.len() as u64;
                if !is_aborted && !header.is_control() {
                    cost += self.add(pass_from, &header, batch);
                }
                if cost >= STEP_BYTES {
                    break;
                }
            }
        }
        Ok((bytes, cost))
    }

    /// Adds this pass to the sum, and starts another one if some keys did not fit.
    fn finish_pass(&mut self) {
        for record in std::mem::take(&mut self.latest).into_values() {
            self.sum = self.sum.wrapping_add(u128::from(record));
        }
        (self.pass_from, self.next) = (self.next_pass_from.take(), self.range.start);
    }

    /// Adds a batch's keys to this pass, and returns the cost beyond the batch's stored size.
    fn add(&mut self, pass_from: u128, header: &BatchHeader, batch: &[u8]) -> u64 {
        // Like the cleaner, this takes no keys from a batch that it cannot decode.
        let Ok((records, count)) = unpack_records(batch, COMPACT_BATCH_BYTES_MAX) else { return 0 };
        let mut encoded = Vec::new();
        let is_whole = RawRecords::new(&records, count).all(|record| record.is_ok());
        for record in RawRecords::new(&records, count).flatten().take_while(|_| is_whole) {
            let offset = header.base_offset.0.saturating_add(i64::from(record.offset_delta));
            let Some(key) = record.key.filter(|_| offset >= self.range.start.0) else { continue };
            let key = first_128_bits(&digest(&SHA256, key));
            if key < pass_from
                || self.next_pass_from.is_some_and(|next_pass_from| key >= next_pass_from)
            {
                continue;
            }
            if !record.has_value {
                self.latest.remove(&key);
                continue;
            }
            // The record is hashed with its absolute timestamp instead of its delta, because
            // compaction may change a batch's base timestamp.
            encoded.clear();
            encoded.extend(offset.to_be_bytes());
            record
                .write_with_delta(header.record_timestamp(record.timestamp_delta).0, &mut encoded);
            self.latest.insert(key, first_128_bits(&digest(&SHA256, &encoded)) as u64);
            if self.latest.len() > self.keys_max {
                self.next_pass_from = self.latest.pop_last().map(|(key, _)| key);
            }
        }
        records.len().saturating_sub(batch.len()) as u64 + count as u64 * RECORD_COST_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::rng::Seeded;
    use purlin_base::protocol::records::{BatchBuilder, Compression};
    use purlin_base::types::{LeaderEpoch, ProducerEpoch, Sequence, TimestampMs};
    use purlin_storage::AbortedTransaction;

    /// A batch of one record. Each is a transaction of its own.
    #[derive(Clone, Copy)]
    struct Write {
        offset: i64,
        key: u64,
        value: Option<u64>,
        is_aborted: bool,
    }

    const END: Offset = Offset(400);

    fn history(rng: &mut Seeded) -> Vec<Write> {
        let write = |offset| Write {
            offset,
            key: rng.below(60),
            value: rng.chance(80).then(|| rng.next_u64()),
            is_aborted: rng.chance(15),
        };
        (0..END.0).map(write).collect()
    }

    /// Reads `count` batches at a time.
    fn chunk(log: &[Write], from: Offset, count: usize) -> Result<Chunk, AuditReadError> {
        let mut batches = Vec::new();
        let mut aborted = Vec::new();
        for write in log.iter().filter(|write| write.offset >= from.0).take(count) {
            let offset = Offset(write.offset);
            let producer_id = ProducerId(7);
            let mut builder = BatchBuilder::new(Compression::None);
            builder.set_producer(producer_id, ProducerEpoch(0), Sequence(0));
            builder.set_transactional(true);
            let value = write.value.map(u64::to_be_bytes);
            let value = value.as_ref().map(|value| &value[..]);
            builder.append(TimestampMs(1), Some(&write.key.to_be_bytes()), value, &[]);
            let mut batch = builder.build().to_vec();
            BatchHeader::stamp(&mut batch, offset, LeaderEpoch(0));
            batches.extend(batch);
            aborted.extend(write.is_aborted.then_some(AbortedTransaction {
                first_offset: offset,
                producer_id,
                last_offset: offset,
                last_stable_offset: offset,
            }));
        }
        Ok(Chunk { batches: batches.into(), aborted })
    }

    fn of_keys(log: &[Write], start: i64, keys_max: usize) -> Digest {
        let mut scan = KeyScan::new(Offset(start)..END, keys_max);
        loop {
            scan.step(&|from, _| chunk(log, from, 50)).expect("readable");
            assert!(scan.latest.len() <= keys_max);
            if let Some(digest) = scan.digest() {
                return digest;
            }
        }
    }

    /// The log after compaction up to an offset, with its tombstones expired.
    fn compacted(log: &[Write], upto: i64) -> Vec<Write> {
        let committed = || log.iter().filter(|write| write.offset < upto && !write.is_aborted);
        let latest: BTreeMap<u64, i64> = committed().map(|one| (one.key, one.offset)).collect();
        let stays = |one: &&Write| one.value.is_some() && latest[&one.key] == one.offset;
        committed()
            .filter(stays)
            .chain(log.iter().filter(|one| one.offset >= upto))
            .copied()
            .collect()
    }

    #[test]
    fn the_key_digest_ignores_compaction_and_memory_but_no_visible_change() {
        for seed in 0..10 {
            let mut rng = Seeded::new(seed);
            let log = history(&mut rng);
            let start = rng.below(100) as i64;
            let upto = rng.below(401) as i64;
            let expected = of_keys(&log, start, 1_000);
            assert_eq!(of_keys(&compacted(&log, upto), start, 7), expected, "seed {seed}");

            let last = compacted(&log, END.0).last().expect("a live key").offset as usize;
            let changes: [fn(&mut Write); 4] = [
                |write| write.value = Some(0),
                |write| write.value = None,
                |write| write.key = 1_000,
                |write| write.is_aborted = true,
            ];
            for change in changes {
                let mut other = log.clone();
                change(&mut other[last]);
                assert_ne!(of_keys(&other, start, 7), expected, "seed {seed}");
            }
        }
    }

    #[test]
    fn gaps_show_compaction_unless_a_record_without_a_key_precedes_them() {
        let log = history(&mut Seeded::new(1));
        let shows = |log: &[Write], start| {
            let read = |from, _| match from {
                Offset(-1) => {
                    let mut builder = BatchBuilder::new(Compression::None);
                    builder.append(TimestampMs(1), None, Some(b"value"), &[]);
                    let mut batch = builder.build().to_vec();
                    BatchHeader::stamp(&mut batch, from, LeaderEpoch(0));
                    Ok(Chunk { batches: batch.into(), aborted: Vec::new() })
                }
                _ => chunk(log, from, 50),
            };
            shows_compaction(&read, Offset(start)..END).expect("readable").0
        };
        assert!(!shows(&log, 0));
        assert!(shows(&compacted(&log, 200), 0));
        assert!(shows(&log[..399], 0), "a gap at the end");
        assert!(!shows(&compacted(&log, 200), -1));
    }

    #[test]
    fn the_batch_digest_ignores_how_the_log_is_read_but_no_change() {
        let log = history(&mut Seeded::new(1));
        let digest = |log: &[Write], count| {
            hash_batches(&|from, _| chunk(log, from, count), Offset(0)..END).expect("readable").0
        };
        assert_eq!(digest(&log, 1), digest(&log, 333));
        let changes: [fn(&mut Vec<Write>); 3] = [
            |log| log[9].value = Some(0),
            |log| log[9].is_aborted ^= true,
            |log| log.retain(|write| write.offset != 9),
        ];
        for change in changes {
            let mut other = log.clone();
            change(&mut other);
            assert_ne!(digest(&other, 50), digest(&log, 50));
        }
    }
}
