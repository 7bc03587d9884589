//! Reads the candidates for a page from the partitions of one leader.

use super::decode::Decoding;
use super::seek::{Cursor, Seek};
use super::shown::Record;
use crate::limits::console::NODE_WAIT_MS;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::consumer::{Isolation, Lookup};
use purlin_client_core::{Cluster, Consumer, ConsumerOptions, Error, StartAt};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Bytes of one partition in one fetch.
const FETCH_PARTITION_BYTES: usize = 128 * 1024;

/// Compaction and aborted transactions leave gaps, so a backward read may have to look further.
/// Each round looks this many times as far.
const WIDENING: i64 = 8;
const ROUNDS_MAX: u32 = 6;

/// All records of one partition in the offsets `from..to`.
pub(super) struct PartitionRecords {
    pub(super) partition: i32,
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) is_read_only: bool,
    pub(super) from: i64,
    pub(super) to: i64,
    pub(super) records: VecDeque<Record>,
}

pub(super) struct Plan<'a> {
    pub(super) topic: &'a str,
    pub(super) seek: &'a Seek,
    pub(super) limit: usize,
    pub(super) isolation: Isolation,
    pub(super) field_bytes: usize,
    /// The most bytes held for each partition. At least one record is always held.
    pub(super) budget_bytes: usize,
    pub(super) decoding: &'a Decoding<'a>,
}

/// A run that is being read.
struct Reading {
    run: PartitionRecords,
    bytes: usize,
    /// A backward read goes no further than this.
    min_offset: i64,
    is_full: bool,
}

impl Plan<'_> {
    pub(super) async fn read(
        &self,
        cluster: &Arc<Cluster>,
        partitions: &[i32],
    ) -> Result<Vec<PartitionRecords>, Error> {
        let options = ConsumerOptions {
            isolation: self.isolation,
            partition_bytes_max: FETCH_PARTITION_BYTES,
            fetch_wait_ms_max: 100,
            patience_ms: NODE_WAIT_MS,
            ..ConsumerOptions::default()
        };
        let mut consumer = Consumer::new(Arc::clone(cluster), options);
        let mut all = self.locate(cluster, &mut consumer, partitions).await?;
        if !self.seek.is_backward() {
            self.scan(&mut consumer, &mut all).await?;
            return Ok(all.into_values().map(|one| one.run).collect());
        }
        let mut span = self.limit as i64;
        for _ in 0..ROUNDS_MAX {
            let mut wider = BTreeMap::new();
            for (partition, one) in std::mem::take(&mut all) {
                if one.is_full || one.run.from <= one.min_offset {
                    all.insert(partition, one);
                } else {
                    let from = one.run.to.saturating_sub(span).max(one.min_offset);
                    let run = PartitionRecords { from, records: VecDeque::new(), ..one.run };
                    wider.insert(partition, Reading { run, bytes: 0, ..one });
                }
            }
            if wider.is_empty() {
                break;
            }
            self.scan(&mut consumer, &mut wider).await?;
            all.append(&mut wider);
            span = span.saturating_mul(WIDENING);
        }
        Ok(all.into_values().map(|one| one.run).collect())
    }

    /// The offsets to read: up to the end for a forward read, and none yet for a backward one.
    async fn locate(
        &self,
        cluster: &Cluster,
        consumer: &mut Consumer,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, Reading>, Error> {
        let starts = self.resolve(consumer, partitions, StartAt::Earliest).await?;
        let timed = match self.seek {
            Seek::Time(ms) => {
                self.resolve(consumer, partitions, StartAt::Timestamp(TimestampMs(*ms))).await?
            }
            _ => BTreeMap::new(),
        };
        let topic = self.topic;
        let isolation = self.isolation;
        let ends = Lookup { cluster, topic, isolation, accepts_read_only: true }.ends(partitions);
        let mut all = BTreeMap::new();
        for (partition, found) in ends.await? {
            let end = found.offset.0;
            let start = starts.get(&partition).map_or(end, |start| end.min(*start));
            let at = |cursor: &Cursor, default: i64| {
                cursor.get(&partition).map_or(default, |offset| (*offset).clamp(start, end))
            };
            let (from, to, min_offset) = match self.seek {
                Seek::Earliest => (start, end, start),
                Seek::Offset(offset) => ((*offset).clamp(start, end), end, start),
                Seek::Time(_) => (at(&timed, end), end, start),
                Seek::After(cursor) => (at(cursor, start), end, start),
                Seek::Before(cursor) => (at(cursor, end), at(cursor, end), start),
                Seek::Latest(since) => (end, end, at(since, start)),
            };
            let is_read_only = found.is_provisional;
            let records = VecDeque::new();
            let run = PartitionRecords { partition, start, end, is_read_only, from, to, records };
            consumer.stop_at(topic, partition, Offset::ZERO);
            all.insert(partition, Reading { run, bytes: 0, min_offset, is_full: false });
        }
        Ok(all)
    }

    async fn resolve(
        &self,
        consumer: &mut Consumer,
        partitions: &[i32],
        start: StartAt,
    ) -> Result<Cursor, Error> {
        consumer.assign(self.topic, partitions, start).await?;
        Ok(consumer.progress().iter().map(|one| (one.partition, one.position.0)).collect_tree())
    }

    /// Reads `from..to` of each run, and narrows that range to the records that it keeps.
    async fn scan(
        &self,
        consumer: &mut Consumer,
        all: &mut BTreeMap<i32, Reading>,
    ) -> Result<(), Error> {
        let topic: Arc<str> = Arc::from(self.topic);
        for (partition, one) in all.iter() {
            consumer.seek(&topic, *partition, Offset(one.run.from));
            consumer.stop_at(self.topic, *partition, Offset(one.run.to));
        }
        while !consumer.is_finished() {
            let Some(batch) = consumer.next().await? else { continue };
            let (_, partition) = batch.place();
            let Some(one) = all.get_mut(&partition) else { continue };
            for record in batch {
                let record = record?;
                let parts = self.decoding.decode_with_timeout(&record).await;
                if !self.keep(one, Record::of(&record, parts, self.field_bytes)) {
                    consumer.stop_at(self.topic, partition, Offset(one.run.to));
                    break;
                }
            }
            // Batches that were already fetched come without a wait.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Adds a record, and returns whether later ones are wanted.
    fn keep(&self, one: &mut Reading, record: Record) -> bool {
        let run = &mut one.run;
        let next = record.offset + 1;
        one.bytes += record.held_bytes();
        run.records.push_back(record);
        one.is_full |= run.records.len() >= self.limit || one.bytes > self.budget_bytes;
        if !self.seek.is_backward() {
            run.to = if one.is_full { next } else { run.to };
            return !one.is_full;
        }
        while run.records.len() > self.limit
            || (one.bytes > self.budget_bytes && run.records.len() > 1)
        {
            let Some(oldest) = run.records.pop_front() else { break };
            one.bytes -= oldest.held_bytes();
            run.from = oldest.offset + 1;
        }
        true
    }
}
