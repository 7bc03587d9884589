//! How long topics keep their records, and what follows for the topics that a pipeline writes.
//!
//! A copied record keeps its timestamp, and retention counts from there. So a new topic takes the
//! retention of its sources, and an existing topic may have a retention that is too short. If that
//! topic would delete a record at once while the source still keeps it, the pipeline stops at that
//! record.

use super::error::Error;
use super::origin::Origin;
use super::pipeline::{Pipeline, TopicSink};
use super::record::Record;
use super::retention_configs::{Limit, Retention, UNLIMITED};
use super::topics::{self, Topic};
use purlin_base::types::pauses::{PAUSES_CONFIG, Pauses};
use purlin_base::types::{Offset, PartitionIndex, TimestampMs};
use purlin_client_core::Cluster;
use purlin_client_core::admin::NewTopic;
use std::sync::Arc;

/// Kafka's default `retention.ms`. A dead-letter topic inherits only a longer retention, because a
/// person has to look at its records.
const DEAD_LETTERS_MS_MIN: i64 = 7 * 86_400_000;

/// The topics that a pipeline reads.
#[derive(Default)]
pub(super) struct Sources {
    topics: Vec<TopicRetention>,
    /// Whether the pipeline writes the records with their keys and values unchanged.
    is_plain_copy: bool,
}

/// A topic, with all that decides when a record in it expires.
pub(super) struct TopicRetention {
    topic: Topic,
    /// The topic's retention pauses: periods that do not count towards a record's age, so that a
    /// topic restored from a backup keeps its records longer.
    pauses: Pauses,
}

impl TopicRetention {
    pub(super) async fn load(cluster: &Cluster, topic: Topic) -> Result<Self, Error> {
        let configs = topics::configs(cluster, &topic.name, &[PAUSES_CONFIG]).await?;
        Ok(Self { topic, pauses: Pauses::of(&configs.unwrap_or_default()) })
    }

    /// Returns the topic's `retention.ms`. An unknown retention counts as unlimited.
    fn retention_ms(&self) -> i64 {
        self.topic.retention.as_ref().map_or(UNLIMITED, |retention| retention.ms.value)
    }

    /// Returns the age up to which the topic keeps the record with this partition, offset and
    /// timestamp.
    fn retention_ms_of(&self, partition: i32, offset: Offset, timestamp_ms: i64) -> i64 {
        let pauses = self.pauses.partition(PartitionIndex(partition));
        let aged_from = pauses.aged_from(offset, TimestampMs(timestamp_ms));
        self.retention_ms().saturating_add(aged_from.0 - timestamp_ms)
    }
}

impl Sources {
    /// Loads the retention of the source topics, and leaves out those that do not exist.
    pub(super) async fn load(cluster: &Arc<Cluster>, pipeline: &Pipeline) -> Result<Self, Error> {
        let is_plain_copy = pipeline.transform.is_none()
            && !pipeline.schemas.decodes()
            && !pipeline.schemas.encodes();
        let mut sources = Self { topics: Vec::new(), is_plain_copy };
        for name in pipeline.route.topics() {
            let Some(topic) = topics::find(cluster, name).await? else { continue };
            sources.topics.push(TopicRetention::load(cluster, topic).await?);
        }
        Ok(sources)
    }

    fn retentions(&self) -> impl Iterator<Item = &Retention> {
        self.topics.iter().filter_map(|source| source.topic.retention.as_ref())
    }

    /// Returns the longest `retention.ms` among the sources.
    fn longest(&self) -> Option<Limit> {
        self.retentions().map(|retention| retention.ms).max()
    }

    /// Returns the definition with which the sink's topic is created. The topic keeps a record as
    /// long as any of the sources would.
    pub(super) fn sink_topic(&self, sink: &TopicSink) -> NewTopic {
        let mut topic = topics::plain(&sink.topic, sink.partitions);
        topic.configs.extend(self.pauses().map(|pauses| (PAUSES_CONFIG.to_owned(), pauses)));
        if self.retentions().count() < self.topics.len() {
            // One source's configs are unreadable, and that source may keep records longer than the
            // others. The retention of the readable sources could then be too short, so
            // `retention.ms` is set only if it exceeds Kafka's default.
            topic.configs.extend(self.extended_retention());
            return topic;
        }
        topic.configs.extend(self.longest().and_then(|limit| limit.config("retention.ms")));
        let bytes = self.bytes_for(sink.partitions.unwrap_or(1));
        topic.configs.extend(bytes.and_then(|limit| limit.config("retention.bytes")));
        // Compaction is inherited only by a plain copy of one topic, because a transform or a
        // second source can give different records the same key.
        if self.is_plain_copy && self.topics.len() == 1 {
            topic
                .configs
                .extend(self.retentions().flat_map(|retention| retention.compaction.clone()));
        }
        topic
    }

    /// Returns the retention pauses of the source that has the most pauses, as a config value. Each
    /// pause is widened to cover all offsets, because copied records get new offsets.
    fn pauses(&self) -> Option<String> {
        let all = self.topics.iter().map(|source| &source.pauses);
        let most = all.max_by_key(|pauses| pauses.count())?;
        (most.count() > 0).then(|| most.for_all_offsets().value())
    }

    /// Returns a `retention.bytes` at which `partitions` partitions hold as much as all sources
    /// together, and each holds at least as much as any source partition.
    fn bytes_for(&self, partitions: i32) -> Option<Limit> {
        let largest = self.retentions().map(|retention| retention.bytes).max()?;
        let sizes = self.topics.iter().filter_map(|TopicRetention { topic, .. }| {
            Some(topic.retention.as_ref()?.bytes.value.saturating_mul(topic.partitions as i64))
        });
        let value = match sizes.fold(0, i64::saturating_add) {
            UNLIMITED => UNLIMITED,
            total => largest.value.max(total / i64::from(partitions)),
        };
        Some(Limit { value, ..largest })
    }

    /// The dead-letter topic as it is created.
    pub(super) fn dead_letter_topic(&self, name: &str) -> NewTopic {
        NewTopic { configs: Vec::from_iter(self.extended_retention()), ..topics::plain(name, None) }
    }

    /// The sources' longest `retention.ms` as a topic config, if it is longer than Kafka's default.
    fn extended_retention(&self) -> Option<(String, String)> {
        self.longest().filter(|limit| limit.value > DEAD_LETTERS_MS_MIN)?.config("retention.ms")
    }

    /// Whether `target` may delete a record earlier than its source does.
    pub(super) fn retain_longer_than(&self, target: &TopicRetention) -> bool {
        let target_ms = target.retention_ms();
        let retains_longer = |source: &TopicRetention| {
            source.retention_ms() > target_ms || source.pauses.count() > 0
        };
        target_ms != UNLIMITED
            && !target.topic.sets_timestamps
            && self.topics.iter().any(retains_longer)
    }

    /// The first of `records` that has expired in `target` but not in its source, with the error.
    pub(super) fn first_expired(
        &self,
        target: &TopicRetention,
        records: &[Record],
        now_ms: i64,
    ) -> Option<(usize, Error)> {
        if !self.retain_longer_than(target) {
            return None;
        }
        let target_ms = target.retention_ms();
        let (index, source_ms) = records.iter().enumerate().find_map(|(index, record)| {
            let timestamp_ms = record.timestamp_ms.filter(|_| record.fault.is_none())?;
            let age_ms = now_ms.saturating_sub(timestamp_ms);
            // The record has no offset in `target` yet. Asking about the highest offset applies
            // only the pauses that cover all offsets.
            if age_ms <= target_ms
                || age_ms <= target.retention_ms_of(0, Offset(i64::MAX - 1), timestamp_ms)
            {
                return None;
            }
            let Origin::Topic { topic, partition, offset } = &record.origin else { return None };
            let source = self.topics.iter().find(|source| source.topic.name == *topic)?;
            let source_ms = source.retention_ms_of(*partition, Offset(*offset), timestamp_ms);
            (age_ms <= source_ms).then_some((index, source_ms))
        })?;
        let enough_ms = if source_ms == UNLIMITED { -1 } else { source_ms };
        let name = &target.topic.name;
        let cause = format!(
            "the record in {} is older than retention.ms of topic {name} ({target_ms}), which would \
             delete it at once; to keep such records, run `purlin topic alter {name} -c \
             retention.ms={enough_ms}`; to let them expire, add to [sink]: expired_records = \"write\"",
            records[index].origin
        );
        Some((index, Error::Fatal(cause)))
    }
}
