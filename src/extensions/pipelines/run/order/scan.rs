//! Reads ahead of a sink that keeps one row for each key, to find the keys that are in several
//! partitions. The sink must get their records in order.
//!
//! Such a key has a *displaced* record, which is outside the partition that the key hashes to. So a
//! first scan only hashes the keys. The records are then compared only for the keys that it found
//! displaced.
//!
//! A truncation event of a source table concerns every key. Its writer put it into each partition
//! that it knew, so it is out of order only with partitions that were added later. The sink could
//! apply a newer row from such a partition first, and the truncation would then delete that row.
//!
//! A key is a *suspect* if a scan has found that it may be in several partitions. A *truncation*
//! deletes all rows of a table, and its *copies* are its events in the different partitions.

use super::super::read_ahead::ReadAhead;
use super::super::reader::Reader;
use super::gates::Gates;
use super::moves::{Identity, MovedKeyOrder, RecordOrderInfo, Rules, Runs};
use crate::error::Error;
use crate::events::{self, Action, is_raw_truncation_copy, table_of};
use crate::origin::Origin;
use crate::record::Record;
use crate::run::attempt::Attempt;
use purlin_base::types::Offset;
use purlin_client_core::partitioner::{Partitioner, murmur2};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// The partitioners of the Java client and of librdkafka. With any other, most keys count as
/// displaced.
const PARTITIONERS: [Partitioner; 2] = [Partitioner::Murmur2, Partitioner::Crc32];

/// The number of 64-bit words in `KeyHashScan::suspects`, the bit set of displaced keys.
const SUSPECT_SET_WORDS: usize = 1 << 17;

/// The most tables whose truncations one scan keeps. A source has far fewer.
const TRUNCATED_TABLES_MAX: usize = 1 << 14;

/// The partition and the offset of a record of a topic.
pub(super) fn partition_and_offset(record: &Record) -> (usize, Offset) {
    match record.origin {
        Origin::Topic { partition, offset, .. } => (partition as usize, Offset(offset)),
        Origin::File { .. } | Origin::Table { .. } => (0, Offset::NONE),
    }
}

/// Returns the record's source table and key, which together identify its row.
pub(super) fn identity(record: &Record) -> Identity {
    Identity {
        table: table_of(record).unwrap_or_default().into(),
        key: record.key.as_deref().map(Box::from),
    }
}

/// Hashes the record's key, or else its table. Returns `None` for a record with neither, which
/// needs no order.
fn hash(record: &Record) -> Option<usize> {
    record.key.as_deref().or_else(|| table_of(record)).map(|bytes| murmur2(bytes) as usize)
}

/// Whether a record is outside the partition, among `count`, that its key hashes to.
pub(super) fn is_displaced(record: &Record, partitioner: Partitioner, count: usize) -> bool {
    let hashed_partition = partitioner.by_key(record.key.as_deref(), count);
    hashed_partition.is_some_and(|hashed_partition| {
        hashed_partition.0 as usize != partition_and_offset(record).0
    }) && !is_raw_truncation_copy(record)
}

/// What the record does to its row, and the facts by which it is ordered among other records.
fn order_info(record: &Record) -> (Action, RecordOrderInfo) {
    let (partition, offset) = partition_and_offset(record);
    let (action, sequence) = events::sequence_of(record);
    let timestamp_ms = record.timestamp_ms;
    let deletes = action == Action::Delete;
    (action, RecordOrderInfo { partition, offset, timestamp_ms, sequence, deletes })
}

/// A table's truncations in a scan.
struct TableTruncations {
    /// The last truncation in the first partition that has any.
    last: RecordOrderInfo,
    /// The partitions in which a truncation of the table was found.
    partitions: BTreeSet<usize>,
}

/// The result of hashing the keys of some records: which may be in several partitions.
#[derive(Default)]
pub(super) struct KeyHashScan {
    /// The number of displaced records under each of [`PARTITIONERS`].
    displaced: [u64; 2],
    /// Whether the scan found a change event that has no key.
    pub(super) has_keyless: bool,
    /// A bit for the hash of each key that may be in several partitions. Empty if there is none.
    suspects: Vec<u64>,
    /// The earliest timestamp of the records that made a key suspect.
    pub(super) since_ms: Option<i64>,
    /// The truncations that were found, by source table.
    truncated: BTreeMap<Box<[u8]>, TableTruncations>,
}

impl KeyHashScan {
    /// The partitioner that fits best, and whether it fits every record.
    pub(super) fn best_partitioner(&self, current: Partitioner) -> (Partitioner, bool) {
        let all = PARTITIONERS.into_iter().zip(self.displaced);
        let best_partitioner =
            all.min_by_key(|(partitioner, count)| (*count, *partitioner != current));
        best_partitioner.map_or((current, true), |(partitioner, count)| (partitioner, count == 0))
    }

    pub(super) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// Whether records in these ranges could overtake a truncation.
    pub(super) fn has_partial_truncation(&self, ranges: &[Range<Offset>]) -> bool {
        let mut non_empty = ranges.iter().enumerate().filter(|(_, range)| !range.is_empty());
        non_empty.any(|(partition, _)| !self.truncations_outside(partition).is_empty())
    }

    /// The last truncation of each table that has no truncation in `partition`.
    fn truncations_outside(&self, partition: usize) -> BTreeMap<&[u8], RecordOrderInfo> {
        let all = self
            .truncated
            .iter()
            .filter(|(_, truncated)| !truncated.partitions.contains(&partition));
        all.map(|(table, truncated)| (&**table, truncated.last)).collect()
    }

    /// Notes one copy of a truncation of `table`.
    fn add_truncation(&mut self, table: &[u8], copy: RecordOrderInfo) {
        if self.truncated.len() < TRUNCATED_TABLES_MAX || self.truncated.contains_key(table) {
            let first = || TableTruncations { last: copy, partitions: BTreeSet::new() };
            let truncated = self.truncated.entry(table.into()).or_insert_with(first);
            truncated.partitions.insert(copy.partition);
            if copy.partition <= truncated.last.partition {
                truncated.last = copy;
            }
        }
    }

    /// Hashes one record's key for `count` partitions. The key becomes a suspect if the `current`
    /// partitioner would put it elsewhere. So does the table of an event without a key.
    fn add(&mut self, record: &Record, current: Partitioner, count: usize) {
        if let Some(table) = table_of(record).filter(|_| is_raw_truncation_copy(record)) {
            self.add_truncation(table, order_info(record).1);
        }
        let mut is_suspect = record.key.is_none() && table_of(record).is_some();
        self.has_keyless |= is_suspect;
        for (partitioner, displaced) in PARTITIONERS.into_iter().zip(&mut self.displaced) {
            if is_displaced(record, partitioner, count) {
                *displaced += 1;
                is_suspect |= partitioner == current;
            }
        }
        if let Some(hash) = is_suspect.then(|| hash(record)).flatten() {
            if self.suspects.is_empty() {
                self.suspects = vec![0; SUSPECT_SET_WORDS];
            }
            self.suspects[hash / 64 % SUSPECT_SET_WORDS] |= 1 << (hash % 64);
            self.since_ms = self.since_ms.into_iter().chain(record.timestamp_ms).min();
        }
    }

    /// Whether the key with this hash may be in several partitions.
    fn is_suspect_hash(&self, hash: usize) -> bool {
        self.suspects
            .get(hash / 64 % SUSPECT_SET_WORDS)
            .is_some_and(|word| word >> (hash % 64) & 1 == 1)
    }
}

/// Scans one topic. Its methods return `None` if a shutdown interrupts them.
pub(super) struct Scanner<'a, 'b> {
    /// The pipeline's current try at running, which has its cluster client and its transform steps.
    pub(super) attempt: &'a mut Attempt<'b>,
    /// The pipeline's own reader of the topic. A scan reads through a separate consumer.
    pub(super) reader: &'a mut Reader,
    pub(super) topic: &'a str,
}

impl Scanner<'_, '_> {
    /// Hashes the keys in `ranges`. `count` is the number of partitions that the records' producers
    /// should have known.
    pub(super) async fn key_scan(
        &mut self,
        ranges: &[Range<Offset>],
        partitioner: Partitioner,
        count: usize,
    ) -> Result<Option<KeyHashScan>, Error> {
        let mut consumer = self.open(ranges).await?;
        let mut key_scan = KeyHashScan::default();
        while let Some(batch) = self.next(&mut consumer).await? {
            batch.iter().for_each(|record| key_scan.add(record, partitioner, count));
        }
        Ok(consumer.is_finished().then_some(key_scan))
    }

    /// Orders the records of the keys that `key_scan` suspects to be in several partitions. The
    /// sink has already applied the records below `positions`. Keys that do not fit into memory
    /// together are divided among several passes.
    pub(super) async fn compare(
        &mut self,
        ranges: &[Range<Offset>],
        positions: &[Offset],
        key_scan: &KeyHashScan,
        rules: Rules<'_>,
    ) -> Result<Option<MovedKeyOrder>, Error> {
        // Each entry of `passes` is a remainder and a modulus, and selects the keys for which `hash
        // % modulus == remainder`.
        let mut moves = MovedKeyOrder::default();
        let mut passes = vec![(0, 1)];
        'passes: while let Some((remainder, modulus)) = passes.pop() {
            let is_wanted =
                |hash: usize| hash % modulus == remainder && key_scan.is_suspect_hash(hash);
            let mut consumer = self.open(ranges).await?;
            let mut runs = Runs::default();
            while let Some(mut batch) = self.next(&mut consumer).await? {
                batch.retain(|record| hash(record).is_some_and(is_wanted));
                self.process_into_runs(batch, positions, &mut runs).await?;
                if runs.is_full() && modulus < SUSPECT_SET_WORDS {
                    passes.extend([(remainder, 2 * modulus), (remainder + modulus, 2 * modulus)]);
                    continue 'passes;
                }
            }
            if !consumer.is_finished() {
                return Ok(None);
            }
            moves.extend(runs, rules);
        }
        Ok(Some(moves))
    }

    /// Makes each table's events wait for an earlier truncation that their partition lacks. Each
    /// entry that is added to `gates` holds a partition at an offset until another partition has
    /// been read past the truncation.
    pub(super) async fn add_truncation_gates(
        &mut self,
        ranges: &[Range<Offset>],
        key_scan: &KeyHashScan,
        gates: &mut Gates,
    ) -> Result<Option<()>, Error> {
        for (partition, range) in ranges.iter().enumerate() {
            let mut awaited = key_scan.truncations_outside(partition);
            if awaited.is_empty() || range.is_empty() {
                continue;
            }
            let cluster = self.attempt.cluster;
            let mut consumer =
                ReadAhead::open_one(cluster, self.topic, partition, range.clone()).await?;
            while !awaited.is_empty() && !consumer.is_finished() {
                let Some(batch) = self.next(&mut consumer).await? else { break };
                for record in &batch {
                    if let Some(table) = table_of(record)
                        && let Some(&truncation) = awaited.get(table)
                        && order_info(record).1.follows(truncation)
                    {
                        let passed = truncation.offset.next();
                        gates.add(
                            partition,
                            partition_and_offset(record).1,
                            truncation.partition,
                            passed,
                        );
                        awaited.remove(table);
                    }
                }
            }
            if !awaited.is_empty() && !consumer.is_finished() {
                return Ok(None);
            }
        }
        Ok(Some(()))
    }

    /// Runs a batch through the pipeline's steps, and adds the records that would reach the sink to
    /// `runs`, which groups them by key and partition.
    async fn process_into_runs(
        &mut self,
        mut batch: VecDeque<Record>,
        positions: &[Offset],
        runs: &mut Runs,
    ) -> Result<(), Error> {
        // The original keys are saved first, because they decided the partition and a transform may
        // replace them.
        let mut keys = BTreeMap::new();
        keys.extend(batch.iter().map(|record| (partition_and_offset(record).1, identity(record))));
        while !batch.is_empty() {
            for record in self.attempt.steps.process(&mut batch).await? {
                let (partition, offset) = partition_and_offset(&record);
                let Some(key) = keys.remove(&offset) else { continue };
                let (action, order_info) = order_info(&record);
                if record.fault.is_none() && action != Action::Truncate {
                    runs.add(key, order_info, offset < positions[partition]);
                }
            }
        }
        Ok(())
    }

    async fn open(&self, ranges: &[Range<Offset>]) -> Result<ReadAhead, Error> {
        ReadAhead::open(self.attempt.cluster, self.topic, ranges).await
    }

    /// Returns the next batch, or `None` at the end or after a shutdown.
    async fn next(&mut self, ahead: &mut ReadAhead) -> Result<Option<VecDeque<Record>>, Error> {
        ahead.next(Some((self.attempt, self.reader))).await
    }
}
