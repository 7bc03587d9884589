//! Checks the records of an HTTP write against their topic's settings, and divides them among
//! partitions and batches. A `BatchPlan` lists the records of one batch, and is called a *part* in
//! variable names.

use super::{Fault, TopicRules};
use crate::Error;
use bytes::Bytes;
use purlin_base::protocol::records::{BatchBuilder, BatchHeader, Compression};
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence, TimestampMs};
use purlin_client_core::ProducerRecord;
use purlin_client_core::partitioner::Partitioner;

/// The size limit of a batch, even if the topic allows more. Larger batches gain nothing, and a
/// reader has to fetch each batch whole.
const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// The producer id, epoch and sequence by which a log recognises a retried batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProducerStamp {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
    pub(super) sequence: Sequence,
}

/// Records of one request that fit one batch.
#[derive(Debug, Clone, Default)]
pub(super) struct BatchPlan {
    pub(super) partition: i32,
    /// The indexes of the records in their request, in ascending order.
    pub(super) indexes: Vec<usize>,
    /// An upper bound on the encoded size of the records.
    pub(super) bytes: usize,
}

impl BatchPlan {
    /// Adds the planned records to `batch`. `records` are all records of the request.
    pub(super) fn append_to(
        &self,
        batch: &mut BatchBuilder,
        records: &[ProducerRecord],
        now: TimestampMs,
    ) {
        self.indexes.iter().for_each(|index| append(batch, &records[*index], now));
    }

    /// Encodes the planned records as one batch. `records` are all records of the request.
    pub(super) fn batch(
        &self,
        records: &[ProducerRecord],
        now: TimestampMs,
        stamp: Option<ProducerStamp>,
    ) -> Bytes {
        let mut batch = builder(self.bytes, stamp);
        // The base timestamp is the current time, because the age of an idempotency key is measured
        // from it and must not depend on the timestamps that a client chose.
        batch.set_base_timestamp(now);
        self.append_to(&mut batch, records, now);
        batch.build()
    }
}

/// Starts an uncompressed batch with room for `bytes`.
pub(super) fn builder(bytes: usize, stamp: Option<ProducerStamp>) -> BatchBuilder {
    let mut batch = BatchBuilder::with_capacity(Compression::None, bytes);
    if let Some(ProducerStamp { id, epoch, sequence }) = stamp {
        batch.set_producer(id, epoch, sequence);
    }
    batch
}

fn append(batch: &mut BatchBuilder, record: &ProducerRecord, now: TimestampMs) {
    let ProducerRecord { timestamp_ms, key, value, headers, .. } = record;
    batch.append(timestamp_ms.map_or(now, TimestampMs), key.as_deref(), value.as_deref(), headers);
}

/// Builds a batch of only this record.
pub(super) fn single_record_batch(record: &ProducerRecord, now: TimestampMs) -> Bytes {
    let mut batch = builder(record.bytes_max(), None);
    batch.set_base_timestamp(now);
    append(&mut batch, record, now);
    batch.build()
}

/// The most bytes of records that one batch of this topic may hold.
pub(super) fn capacity(topic: &TopicRules) -> usize {
    topic.batch_bytes_max.min(BATCH_BYTES_MAX).saturating_sub(BatchHeader::SIZE)
}

/// Checks a record, and fails if the partition's log would refuse it.
pub(super) fn check(
    topic: &TopicRules,
    record: &ProducerRecord,
    now: TimestampMs,
) -> Result<(), Error> {
    let name = &topic.name;
    let count = topic.leaders.len();
    let bytes_max = topic.batch_bytes_max;
    if let Some(partition) = record
        .partition
        .filter(|partition| !usize::try_from(*partition).is_ok_and(|index| index < count))
    {
        let topic = name.to_string();
        return Err(purlin_client_core::Error::UnknownPartition { topic, partition, count }.into());
    }
    if topic.is_compacted && record.key.is_none() {
        let message = format!("the record has no key, which the compacted topic '{name}' needs");
        return Err(Error::bad_request(message).with_advice("Give every record a key."));
    }
    if let Some(time) = record.timestamp_ms
        && !topic.timestamp_skew_ms.contains(&time.saturating_sub(now.0))
    {
        let side = if time > now.0 { "after" } else { "before" };
        let message =
            format!("timestamp {time} is beyond message.timestamp.{side}.max.ms of topic '{name}'");
        return Err(Error::bad_request(message)
            .with_advice("Write milliseconds since 1970, or no timestamp."));
    }
    if record.bytes_max() + BatchHeader::SIZE > bytes_max
        && let bytes = single_record_batch(record, now).len()
        && bytes > bytes_max
    {
        let message =
            format!("the record takes {bytes} bytes, and topic '{name}' allows {bytes_max}");
        return Err(Error::too_large(message).with_advice(
            "Raise the topic's max.message.bytes, and its segment.bytes if that is lower.",
        ));
    }
    Ok(())
}

/// Refuses a record whose timestamp is already older than the topic's retention. The log would
/// accept it, but retention would delete it within minutes.
pub(super) fn refuse_expired(
    topic: &TopicRules,
    records: &[ProducerRecord],
    now: TimestampMs,
) -> Result<(), Fault> {
    let Some(retention) = topic.retention.filter(|_| topic.keeps_timestamps) else {
        return Ok(());
    };
    let is_expired = |record: &ProducerRecord| {
        record.timestamp_ms.is_some_and(|ms| retention.has_expired(TimestampMs(ms), now))
    };
    let Some(index) = records.iter().position(is_expired) else { return Ok(()) };
    let message = format!(
        "the timestamp is older than the retention.ms of topic '{}', so the record would be deleted",
        topic.name
    );
    let advice = "Raise retention.ms, leave the timestamp out, or add allow_expired=true.";
    Err(Fault { record: Some(index), error: Error::bad_request(message).with_advice(advice) })
}

/// Divides records among `count` partitions, and then into batches. A record that names no
/// partition goes where Java's client would put its key, or to the partition `keyless` if it has no
/// key. The result is ordered by partition, and keeps the order of each partition's records.
pub(super) fn partition_records(
    topic: &TopicRules,
    records: &[ProducerRecord],
    count: usize,
    keyless: i32,
) -> Vec<BatchPlan> {
    let partition_of = |record: &ProducerRecord| {
        let by_key = || Partitioner::Murmur2.by_key(record.key.as_deref(), count);
        record.partition.unwrap_or_else(|| by_key().map_or(keyless, |index| index.0))
    };
    let mut assignments: Vec<(i32, usize)> = records.iter().map(partition_of).zip(0..).collect();
    assignments.sort_unstable();
    pack(topic, records, assignments)
}

/// Fills batches in the order of `assignments`, which pairs a partition with an index into
/// `records`.
pub(super) fn pack(
    topic: &TopicRules,
    records: &[ProducerRecord],
    assignments: impl IntoIterator<Item = (i32, usize)>,
) -> Vec<BatchPlan> {
    let mut parts: Vec<BatchPlan> = Vec::new();
    for (partition, index) in assignments {
        let bytes = records[index].bytes_max();
        match parts.last_mut() {
            Some(last) if last.partition == partition && last.bytes + bytes <= capacity(topic) => {
                last.indexes.push(index);
                last.bytes += bytes;
            }
            _ => parts.push(BatchPlan { partition, indexes: vec![index], bytes }),
        }
    }
    parts
}

/// Groups the plans by partition. They must be ordered by partition.
pub(super) fn by_partition(parts: &[BatchPlan]) -> impl Iterator<Item = &[BatchPlan]> {
    parts.chunk_by(|part, next| part.partition == next.partition)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use purlin_base::types::TopicId;

    pub(in crate::produce) fn topic(partitions: usize) -> TopicRules {
        TopicRules {
            name: "t".into(),
            id: TopicId::ZERO,
            leaders: vec![None; partitions],
            growths: Vec::new(),
            key_lifetime_ms: 600_000,
            batch_bytes_max: 500,
            is_compacted: false,
            timestamp_skew_ms: i64::MIN..=i64::MAX,
            retention: None,
            keeps_timestamps: true,
            validates_schemas: false,
        }
    }

    #[test]
    fn every_accepted_record_is_in_one_batch_that_fits_and_in_order() {
        let topic = topic(3);
        let now = TimestampMs(0);
        let record = |bytes: usize| ProducerRecord {
            topic: topic.name.clone(),
            partition: None,
            timestamp_ms: Some(1 << (bytes % 60)),
            key: Some(bytes.to_string().into()),
            value: Some(vec![0; bytes].into()),
            headers: Vec::new(),
        };
        let records: Vec<_> =
            (0..600).map(record).filter(|record| check(&topic, record, now).is_ok()).collect();
        let parts = partition_records(&topic, &records, 3, 0);
        let largest = parts.iter().map(|part| part.batch(&records, now, None).len()).max();
        assert_eq!(largest, Some(topic.batch_bytes_max));
        assert!(
            by_partition(&parts)
                .all(|parts| parts.iter().flat_map(|part| &part.indexes).is_sorted())
        );
        let mut all: Vec<_> = parts.into_iter().flat_map(|part| part.indexes).collect();
        all.sort_unstable();
        assert!(all.into_iter().eq(0..records.len()));
    }
}
