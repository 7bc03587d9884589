//! A topic's effective configs as typed values, so that their readers parse no text.

use super::effective::ConfigLayers;
use super::shared::SharedConfig;
use super::tier;
use purlin_settings::topic;

/// The effective configs of one topic. As in Kafka, -1 means "no limit".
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
    /// `write.caching`: `acks=all` is acknowledged from the page cache.
    pub write_caching: bool,
}

impl TopicConfig {
    /// Resolves the effective values from all layers.
    #[must_use]
    pub fn effective(layers: &ConfigLayers<'_>) -> Self {
        let shared = SharedConfig::of(layers.topic, layers.broker_default);
        let internal_segment_bytes = topic::INTERNAL_SEGMENT_BYTES.get(layers);
        Self {
            delete: topic::CLEANUP_POLICY.has(layers, "delete"),
            // A tiered topic is never compacted, even if the default policy has since become
            // `compact`.
            compact: topic::CLEANUP_POLICY.has(layers, "compact")
                && !tier::is_enabled(layers.topic),
            delete_retention_ms: topic::DELETE_RETENTION_MS.get(layers),
            index_interval_bytes: topic::INDEX_INTERVAL_BYTES.get(layers),
            compaction_lag_ms_max: topic::MAX_COMPACTION_LAG_MS.get(layers),
            message_bytes_max: topic::MAX_MESSAGE_BYTES.get(layers),
            timestamp_after_ms_max: topic::MESSAGE_TIMESTAMP_AFTER_MAX_MS.get(layers),
            timestamp_before_ms_max: topic::MESSAGE_TIMESTAMP_BEFORE_MAX_MS.get(layers),
            log_append_time: topic::MESSAGE_TIMESTAMP_TYPE.has(layers, "LogAppendTime"),
            cleanable_dirty_ratio_min: topic::MIN_CLEANABLE_DIRTY_RATIO.get(layers),
            compaction_lag_ms_min: topic::MIN_COMPACTION_LAG_MS.get(layers),
            insync_replicas_min: shared.insync_replicas_min,
            retention_bytes: topic::RETENTION_BYTES.get(layers),
            retention_ms: topic::RETENTION_MS.get(layers),
            segment_bytes: internal_segment_bytes
                .unwrap_or_else(|| topic::SEGMENT_BYTES.get(layers)),
            segment_index_bytes: topic::SEGMENT_INDEX_BYTES.get(layers),
            segment_ms: topic::SEGMENT_MS.get(layers),
            unclean_leader_election: shared.unclean_leader_election,
            write_caching: shared.write_caching,
        }
    }
}
