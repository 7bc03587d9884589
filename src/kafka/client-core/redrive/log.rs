//! Reads a range or single offsets of one partition, for a redrive. A *redrive* sends a share
//! group's dead letters (records that it gave up on) back to be processed again.

use crate::consumer::{ConsumerRecord, Isolation, OffsetQuery, list_offsets};
use crate::partition::TopicPartition;
use crate::{Cluster, Consumer, ConsumerOptions, Error, StartAt};
use purlin_base::protocol::records::Compression;
use purlin_base::types::Offset;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// A gap of up to this many offsets between two wanted records is read through, and not skipped.
pub(super) const READ_THROUGH_MAX: i64 = 1_000;

/// A partition, as far as it reached when it was opened.
pub(super) struct Log {
    cluster: Arc<Cluster>,
    topic_partition: TopicPartition,
    isolation: Isolation,
    /// The partition's start and end offsets when it was opened.
    offsets: Range<Offset>,
}

/// A record, and the compression of its batch.
pub(super) type StoredRecord = (ConsumerRecord, Compression);

impl Log {
    pub(super) async fn open(
        cluster: &Arc<Cluster>,
        topic_partition: &TopicPartition,
        isolation: Isolation,
    ) -> Result<Self, Error> {
        let mut bounds = [Offset::ZERO; 2];
        for (bound, query) in bounds.iter_mut().zip([OffsetQuery::Earliest, OffsetQuery::Latest]) {
            let offsets =
                list_offsets(cluster, &topic_partition.0, &[topic_partition.1], query, isolation)
                    .await?;
            *bound = offsets.into_values().next().unwrap_or(Offset::ZERO);
        }
        Ok(Self {
            cluster: Arc::clone(cluster),
            topic_partition: topic_partition.clone(),
            isolation,
            offsets: bounds[0]..bounds[1],
        })
    }

    pub(super) fn offsets(&self) -> Range<Offset> {
        self.offsets.clone()
    }

    /// Returns a consumer that reads from `from` to the end that the partition had when opened.
    pub(super) async fn consumer(&self, from: Offset) -> Result<Consumer, Error> {
        let options = ConsumerOptions {
            isolation: self.isolation,
            fetch_wait_ms_max: 50,
            ..Default::default()
        };
        let mut consumer = Consumer::new(Arc::clone(&self.cluster), options);
        let start = StartAt::Offset(from.min(self.offsets.end).max(self.offsets.start));
        consumer.assign(&self.topic_partition.0, &[self.topic_partition.1], start).await?;
        consumer.stop_at(&self.topic_partition.0, self.topic_partition.1, self.offsets.end);
        Ok(consumer)
    }

    /// Reads the records that the partition has at these offsets. Records of transactions are left
    /// out unless `with_transactions` is set.
    pub(super) async fn records(
        &self,
        wanted: BTreeSet<Offset>,
        with_transactions: bool,
    ) -> Result<BTreeMap<Offset, StoredRecord>, Error> {
        self.find(wanted, with_transactions, std::convert::identity).await
    }

    /// As [`Self::records`], but keeps only what `keep` returns for each record.
    pub(super) async fn find<T>(
        &self,
        mut wanted: BTreeSet<Offset>,
        with_transactions: bool,
        keep: fn(StoredRecord) -> T,
    ) -> Result<BTreeMap<Offset, T>, Error> {
        let mut records = BTreeMap::new();
        wanted.retain(|offset| self.offsets.contains(offset));
        let Some(&first) = wanted.first() else { return Ok(records) };
        let mut consumer = self.consumer(first).await?;
        while let Some(batch) = consumer.next().await? {
            let name = batch.place().0;
            let reached = batch.header.next_offset();
            let compression = batch.header.compression().unwrap_or(Compression::None);
            let is_wanted = with_transactions || !batch.header.is_transactional();
            for record in batch.take_while(|_| is_wanted) {
                let record = record?;
                if wanted.contains(&record.offset) {
                    records.insert(record.offset, keep((record, compression)));
                }
            }
            match wanted.range(reached..).next() {
                Some(&next) if next.since(reached) > READ_THROUGH_MAX => {
                    consumer.seek(&name, self.topic_partition.1, next)
                }
                Some(_) => {}
                None => break,
            }
        }
        Ok(records)
    }
}
