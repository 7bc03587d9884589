//! Reads records for a page of the web console's record browser, from the partitions of one leader.
//! Each partition yields a *run* of up to a page of consecutive records, and the caller merges the
//! runs.

use super::decode::RequestDecoder;
use super::seek::Seek;
use super::shown::Record;
use crate::limits::console::NODE_WAIT_MS;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::consumer::{Isolation, Lookup};
use purlin_client_core::{Cluster, Consumer, ConsumerOptions, Error, StartAt};
use purlin_records::search::cursor::Cursor;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Bytes of one partition in one fetch.
const FETCH_PARTITION_BYTES: usize = 128 * 1024;

/// Compaction and aborted transactions leave gaps, so a backward read may have to look further. The
/// first round reads the last `limit` offsets, and each further round multiplies that span by this
/// factor: with a limit of 50, the spans are 50, 400, 3200 and so on.
const WIDENING_FACTOR: i64 = 8;
/// The most rounds of a backward read.
const ROUNDS_MAX: u32 = 6;

/// A run: all records of one partition in the offsets `from..to`.
pub(super) struct PartitionRecords {
    pub(super) partition: i32,
    /// The log start offset.
    pub(super) start: i64,
    /// The offset after the last record that can be read.
    pub(super) end: i64,
    /// Whether `end` comes from a read-only replica, so that newer records may exist.
    pub(super) is_read_only: bool,
    pub(super) from: i64,
    pub(super) to: i64,
    pub(super) records: VecDeque<Record>,
}

/// The parameters with which the records of a page are read.
pub(super) struct PageRead<'a> {
    pub(super) topic: &'a str,
    /// Where the page begins, and whether it is read forward or backward.
    pub(super) seek: &'a Seek,
    /// The most records on the page.
    pub(super) limit: usize,
    pub(super) isolation: Isolation,
    /// Keys and values are truncated to this many bytes.
    pub(super) field_bytes: usize,
    /// The most bytes held for each partition. At least one record is always held.
    pub(super) budget_bytes: usize,
    /// Decodes the records' keys and values for display.
    pub(super) decoding: &'a RequestDecoder<'a>,
}

/// The state of the read of one partition.
struct PartitionRead {
    run: PartitionRecords,
    /// The memory that the records in `run` take.
    bytes: usize,
    /// A backward read goes no further than this.
    min_offset: i64,
    /// Whether the run has reached the page's limit of records, or its budget of bytes.
    is_full: bool,
}

impl PageRead<'_> {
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
        let mut reads = self.locate(cluster, &mut consumer, partitions).await?;
        if !self.seek.is_backward() {
            self.scan(&mut consumer, &mut reads).await?;
            return Ok(reads.into_values().map(|partition_read| partition_read.run).collect());
        }
        let mut span = self.limit as i64;
        for _ in 0..ROUNDS_MAX {
            let mut wider = BTreeMap::new();
            for (partition, partition_read) in std::mem::take(&mut reads) {
                if partition_read.is_full || partition_read.run.from <= partition_read.min_offset {
                    reads.insert(partition, partition_read);
                } else {
                    let from =
                        partition_read.run.to.saturating_sub(span).max(partition_read.min_offset);
                    let run =
                        PartitionRecords { from, records: VecDeque::new(), ..partition_read.run };
                    wider.insert(partition, PartitionRead { run, bytes: 0, ..partition_read });
                }
            }
            if wider.is_empty() {
                break;
            }
            self.scan(&mut consumer, &mut wider).await?;
            reads.append(&mut wider);
            span = span.saturating_mul(WIDENING_FACTOR);
        }
        Ok(reads.into_values().map(|partition_read| partition_read.run).collect())
    }

    /// Finds each partition's range `from..to`. A forward read gets everything up to the log end. A
    /// backward read starts with an empty range, which `read` widens.
    async fn locate(
        &self,
        cluster: &Cluster,
        consumer: &mut Consumer,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, PartitionRead>, Error> {
        let starts = self.resolve(consumer, partitions, StartAt::Earliest).await?;
        let offsets_at_time = match self.seek {
            Seek::Time(ms) => {
                self.resolve(consumer, partitions, StartAt::Timestamp(TimestampMs(*ms))).await?
            }
            _ => BTreeMap::new(),
        };
        let topic = self.topic;
        let isolation = self.isolation;
        let ends = Lookup { cluster, topic, isolation, accepts_read_only: true }.ends(partitions);
        let mut reads = BTreeMap::new();
        for (partition, log_end) in ends.await? {
            let end = log_end.offset.0;
            let start = starts.get(&partition).map_or(end, |start| end.min(*start));
            let at = |cursor: &Cursor, default: i64| {
                cursor.get(&partition).map_or(default, |offset| (*offset).clamp(start, end))
            };
            let (from, to, min_offset) = match self.seek {
                Seek::Earliest => (start, end, start),
                Seek::Offset(offset) => ((*offset).clamp(start, end), end, start),
                Seek::Time(_) => (at(&offsets_at_time, end), end, start),
                Seek::After(cursor) => (at(cursor, start), end, start),
                // A partition that was added after the cursor was made has only newer records.
                Seek::Before(cursor) if cursor.range(partition..).next().is_none() => {
                    (start, start, start)
                }
                Seek::Before(cursor) => (at(cursor, end), at(cursor, end), start),
                Seek::Latest(since) => (end, end, at(since, start)),
            };
            let is_read_only = log_end.is_provisional;
            let records = VecDeque::new();
            let run = PartitionRecords { partition, start, end, is_read_only, from, to, records };
            consumer.stop_at(topic, partition, Offset::ZERO);
            reads.insert(partition, PartitionRead { run, bytes: 0, min_offset, is_full: false });
        }
        Ok(reads)
    }

    /// The offset that `start` stands for in each partition.
    async fn resolve(
        &self,
        consumer: &mut Consumer,
        partitions: &[i32],
        start: StartAt,
    ) -> Result<Cursor, Error> {
        consumer.assign(self.topic, partitions, start).await?;
        Ok(consumer
            .progress()
            .iter()
            .map(|assigned| (assigned.partition, assigned.position.0))
            .collect_tree())
    }

    /// Reads `from..to` of each run, and narrows that range to the records that it keeps.
    async fn scan(
        &self,
        consumer: &mut Consumer,
        reads: &mut BTreeMap<i32, PartitionRead>,
    ) -> Result<(), Error> {
        let topic: Arc<str> = Arc::from(self.topic);
        for (partition, partition_read) in reads.iter() {
            consumer.seek(&topic, *partition, Offset(partition_read.run.from));
            consumer.stop_at(self.topic, *partition, Offset(partition_read.run.to));
        }
        while !consumer.is_finished() {
            let Some(batch) = consumer.next().await? else { continue };
            let (_, partition) = batch.place();
            let Some(partition_read) = reads.get_mut(&partition) else { continue };
            for record in batch {
                let record = record?;
                let parts = self.decoding.decode_with_timeout(&record).await;
                if !self.add_record(partition_read, Record::of(&record, parts, self.field_bytes)) {
                    consumer.stop_at(self.topic, partition, Offset(partition_read.run.to));
                    break;
                }
            }
            // The task yields so that other requests can run, because `next` does not wait for
            // batches that were already fetched.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Adds a record, and returns whether later ones are wanted.
    fn add_record(&self, partition_read: &mut PartitionRead, record: Record) -> bool {
        let run = &mut partition_read.run;
        let next = record.offset + 1;
        partition_read.bytes += record.held_bytes();
        run.records.push_back(record);
        partition_read.is_full |=
            run.records.len() >= self.limit || partition_read.bytes > self.budget_bytes;
        if !self.seek.is_backward() {
            run.to = if partition_read.is_full { next } else { run.to };
            return !partition_read.is_full;
        }
        while run.records.len() > self.limit
            || (partition_read.bytes > self.budget_bytes && run.records.len() > 1)
        {
            let Some(oldest) = run.records.pop_front() else { break };
            partition_read.bytes -= oldest.held_bytes();
            run.from = oldest.offset + 1;
        }
        true
    }
}
