//! The configs of one topic, as numbers.

use super::effective::ConfigLayers;
use super::shared::SharedConfig;
use super::tier;

const INTERNAL_SEGMENT_BYTES: &str = "internal.segment.bytes";

/// The values that count for one topic, as numbers. -1 means "no limit" where Kafka has it so.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicConfig {
    /// `cleanup.policy` contains `delete`.
    pub delete: bool,
    /// `cleanup.policy` contains `compact`.
    pub compact: bool,
    /// `delete.retention.ms`
    pub delete_retention_ms: i64,
    /// `index.interval.bytes`
    pub index_interval_bytes: i32,
    /// `max.compaction.lag.ms`
    pub compaction_lag_ms_max: i64,
    /// `max.message.bytes`
    pub message_bytes_max: i32,
    /// `message.timestamp.after.max.ms`
    pub timestamp_after_ms_max: i64,
    /// `message.timestamp.before.max.ms`
    pub timestamp_before_ms_max: i64,
    /// `message.timestamp.type` is `LogAppendTime`.
    pub log_append_time: bool,
    /// `min.cleanable.dirty.ratio`
    pub cleanable_dirty_ratio_min: f64,
    /// `min.compaction.lag.ms`
    pub compaction_lag_ms_min: i64,
    /// `min.insync.replicas`, where it is set. What counts for a partition is
    /// [`State::insync_replicas_min`](super::super::State::insync_replicas_min).
    pub insync_replicas_min: Option<i32>,
    /// `retention.bytes`
    pub retention_bytes: i64,
    /// `retention.ms`
    pub retention_ms: i64,
    /// `segment.bytes`
    pub segment_bytes: i32,
    /// `segment.index.bytes`
    pub segment_index_bytes: i32,
    /// `segment.ms`
    pub segment_ms: i64,
    /// `unclean.leader.election.enable`
    pub unclean_leader_election: bool,
    /// `write.caching`: answer `acks=all` from the page cache.
    pub write_caching: bool,
}

impl TopicConfig {
    /// The values that count, given all that is set.
    #[must_use]
    pub fn effective(layers: &ConfigLayers<'_>) -> Self {
        let read = |name: &str| layers.topic_value(name);
        let shared = SharedConfig::of(layers.topic, layers.broker_default);
        let policies = read("cleanup.policy");
        let has_policy = |policy: &str| {
            policies.split(',').any(|entry| entry.trim().eq_ignore_ascii_case(policy))
        };
        let long = |name: &str| number(&read(name));
        let int = |name: &str| clamp(number(&read(name)));
        Self {
            delete: has_policy("delete"),
            // The default policy can change after a topic was tiered.
            compact: has_policy("compact") && !tier::is_enabled(layers.topic),
            delete_retention_ms: long("delete.retention.ms"),
            index_interval_bytes: int("index.interval.bytes"),
            compaction_lag_ms_max: long("max.compaction.lag.ms"),
            message_bytes_max: int("max.message.bytes"),
            timestamp_after_ms_max: long("message.timestamp.after.max.ms"),
            timestamp_before_ms_max: long("message.timestamp.before.max.ms"),
            log_append_time: read("message.timestamp.type").trim() == "LogAppendTime",
            cleanable_dirty_ratio_min: read("min.cleanable.dirty.ratio")
                .trim()
                .parse()
                .unwrap_or(0.5),
            compaction_lag_ms_min: long("min.compaction.lag.ms"),
            insync_replicas_min: shared.insync_replicas_min,
            retention_bytes: long("retention.bytes"),
            retention_ms: long("retention.ms"),
            segment_bytes: int(if layers.topic_sets(INTERNAL_SEGMENT_BYTES) {
                INTERNAL_SEGMENT_BYTES
            } else {
                "segment.bytes"
            }),
            segment_index_bytes: int("segment.index.bytes"),
            segment_ms: long("segment.ms"),
            unclean_leader_election: shared.unclean_leader_election,
            write_caching: shared.write_caching,
        }
    }
}

/// A number that was checked when it was set, or is a default; anything else counts as 0.
fn number(text: &str) -> i64 {
    text.trim().parse().unwrap_or(0)
}

fn clamp(value: i64) -> i32 {
    i32::try_from(value).unwrap_or(if value < 0 { i32::MIN } else { i32::MAX })
}
