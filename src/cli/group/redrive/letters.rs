//! Dead letters (KIP-1191), and the records that they stand for.

use crate::client::admin::TopicPartition;
use crate::client::consumer::{ConsumerRecord, Isolation, OffsetQuery, list_offsets};
use crate::client::{Cluster, Consumer, ConsumerOptions, Error, ProducerRecord, StartAt};
use crate::types::{Offset, TimestampMs, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The prefix of the headers that the broker adds.
const PREFIX: &[u8] = b"__dlq.errors.";

/// Offsets between two wanted records that are read rather than skipped with a new fetch.
const READ_THROUGH_MAX: i64 = 1_000;

pub(super) struct Letter {
    pub(super) source: TopicPartition,
    /// None in Kafka's dead letters.
    source_id: Option<String>,
    offset: Offset,
    written_at: TimestampMs,
    /// What to send back. None if the dead letter has no copy.
    pub(super) record: Option<ProducerRecord>,
}

impl Letter {
    /// None if the record is no dead letter of this group.
    pub(super) fn of(group: &str, mut record: ConsumerRecord) -> Option<Self> {
        let header = |name: &str| {
            let mut last_first = record.headers.iter().rev();
            let found = last_first.find(|it| it.key.strip_prefix(PREFIX) == Some(name.as_bytes()));
            std::str::from_utf8(found?.value.as_deref()?).ok()
        };
        if header("group")? != group {
            return None;
        }
        let source: TopicPartition =
            (header("topic")?.to_owned(), header("partition")?.parse().ok()?);
        let offset = Offset(header("offset")?.parse().ok()?);
        let (source_id, written_at) = (header("topic.id").map(str::to_owned), record.timestamp);
        record.headers.retain(|header| !header.key.starts_with(PREFIX));
        let is_copy = record.key.is_some() || record.value.is_some() || !record.headers.is_empty();
        let record = is_copy.then(|| addressed(&source, record));
        Some(Self { source, source_id, offset, written_at, record })
    }

    /// Whether `found`, which has the letter's offset, is its record, and not one of a later topic
    /// of that name. A restore changes the topic's id too, but keeps the timestamps.
    fn stands_for(&self, topic: TopicId, found: &ConsumerRecord) -> bool {
        self.source_id.as_ref().is_none_or(|id| *id == topic.to_string())
            || found.timestamp.0 <= self.written_at.0
    }
}

/// It gets a new timestamp, or retention might delete it at once.
fn addressed((topic, partition): &TopicPartition, record: ConsumerRecord) -> ProducerRecord {
    let ConsumerRecord { key, value, headers, .. } = record;
    let (topic, partition) = (Arc::from(topic.as_str()), Some(*partition));
    ProducerRecord { topic, partition, timestamp_ms: None, key, value, headers }
}

/// Fits the letters to their topics as those are now. Reads the records of letters without a copy,
/// as far as the topics have them.
pub(super) async fn fill_in(cluster: &Arc<Cluster>, letters: &mut [Letter]) -> Result<(), Error> {
    let mut wanted: BTreeMap<TopicPartition, BTreeSet<Offset>> = BTreeMap::new();
    for letter in letters.iter() {
        let offsets = wanted.entry(letter.source.clone()).or_default();
        offsets.extend(letter.record.is_none().then_some(letter.offset));
    }
    for (source, offsets) in wanted {
        let topic = cluster.require_topic(&source.0).await?;
        if topic.partition(source.1).is_none() {
            // The topic was created again with fewer partitions, so the partitioner chooses one.
            let own = letters.iter_mut().filter(|it| it.source == source);
            own.filter_map(|it| it.record.as_mut()).for_each(|record| record.partition = None);
        } else if !offsets.is_empty() {
            let found = read(cluster, &source, offsets).await?;
            for letter in letters.iter_mut().filter(|it| it.record.is_none() && it.source == source)
            {
                let record = found.get(&letter.offset).filter(|it| letter.stands_for(topic.id, it));
                letter.record = record.map(|it| addressed(&source, it.clone()));
            }
        }
    }
    Ok(())
}

async fn read(
    cluster: &Arc<Cluster>,
    (topic, partition): &TopicPartition,
    mut wanted: BTreeSet<Offset>,
) -> Result<BTreeMap<Offset, ConsumerRecord>, Error> {
    let mut found = BTreeMap::new();
    // The group may have read uncommitted records.
    let (isolation, partitions) = (Isolation::ReadUncommitted, [*partition]);
    let offsets = |query| list_offsets(cluster, topic, &partitions, query, isolation);
    let start = offsets(OffsetQuery::Earliest).await?.remove(partition);
    let end = offsets(OffsetQuery::Latest).await?.remove(partition);
    wanted.retain(|offset| (start..end).contains(&Some(*offset)));
    let (Some(&first), Some(&last)) = (wanted.first(), wanted.last()) else { return Ok(found) };
    let mut consumer =
        Consumer::new(cluster.clone(), ConsumerOptions { isolation, ..Default::default() });
    consumer.assign(topic, &partitions, StartAt::Offset(first)).await?;
    consumer.stop_at(topic, *partition, Offset(last.0 + 1));
    while let Some(batch) = consumer.next().await? {
        let (name, mut reached) = (batch.place().0, batch.from());
        for record in batch {
            let record = record?;
            reached = record.offset;
            if wanted.remove(&reached) {
                found.insert(reached, record);
            }
        }
        match wanted.range(reached..).next() {
            Some(&next) if next.since(reached) > READ_THROUGH_MAX => {
                consumer.seek(&name, *partition, next);
            }
            Some(_) => {}
            None => break,
        }
    }
    Ok(found)
}
