//! The settings of the group coordinator, with their Kafka names.

use super::Topics;
use purlin_settings::group::{CONSUMER_HEARTBEAT_INTERVAL_MS, CONSUMER_SESSION_TIMEOUT_MS};
use purlin_settings::{ReadOnly, SingleLayer, Source, broker};

/// Settings of all groups of a node. Times in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`: shortest session of a classic member.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`: longest session of a classic member.
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`: how long an empty classic group waits for more members.
    /// A negative value stands for a default that depends on the cluster's size; see
    /// `initial_delay_ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.max.size`: members of a classic group.
    pub size_max: usize,
    /// `group.consumer.session.timeout.ms`: session of a member of a consumer group.
    pub consumer_session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`: time between its heartbeats.
    pub consumer_heartbeat_interval_ms: i32,
    /// `group.consumer.max.size`: members of a consumer group.
    pub consumer_size_max: usize,
    /// `group.consumer.assignors`: the assignors that a member may ask for; the first is the
    /// default.
    pub consumer_assignors: Vec<String>,
    /// `group.consumer.migration.policy`: whether groups may change from classic to consumer.
    pub may_upgrade: bool,
    /// `group.consumer.migration.policy`: whether groups may change from consumer to classic.
    pub may_downgrade: bool,
    /// `offset.metadata.max.bytes`: the longest metadata of a committed offset.
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`, in milliseconds: how long offsets are kept that nobody uses.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`: the time between two scans for expired offsets.
    pub offsets_retention_check_ms: i64,
}

impl GroupConfig {
    pub(crate) fn of(node: &dyn Source<ReadOnly>) -> Self {
        let migrates = |policy| broker::GROUP_CONSUMER_MIGRATION_POLICY.has(node, policy);
        let assignors = broker::GROUP_CONSUMER_ASSIGNORS.get(node);
        let heartbeat_ms = broker::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS.get(node);
        let metadata_bytes = broker::OFFSET_METADATA_MAX_BYTES.get(node);
        let retention_minutes = broker::OFFSETS_RETENTION_MINUTES.get(node);
        Self {
            session_timeout_ms_min: broker::GROUP_MIN_SESSION_TIMEOUT_MS.get(node),
            session_timeout_ms_max: broker::GROUP_MAX_SESSION_TIMEOUT_MS.get(node),
            initial_rebalance_delay_ms: broker::GROUP_INITIAL_REBALANCE_DELAY_MS.get(node).max(0),
            size_max: broker::GROUP_MAX_SIZE.given(node).unwrap_or(usize::MAX),
            consumer_session_timeout_ms: broker::GROUP_CONSUMER_SESSION_TIMEOUT_MS.get(node).max(1),
            consumer_heartbeat_interval_ms: heartbeat_ms.max(1),
            consumer_size_max: broker::GROUP_CONSUMER_MAX_SIZE.given(node).unwrap_or(usize::MAX),
            consumer_assignors: assignors.iter().map(|name| name.to_ascii_lowercase()).collect(),
            may_upgrade: migrates("bidirectional") || migrates("upgrade"),
            may_downgrade: migrates("bidirectional") || migrates("downgrade"),
            offset_metadata_bytes_max: usize::try_from(metadata_bytes).unwrap_or(0),
            offsets_retention_ms: retention_minutes.max(1).saturating_mul(60_000),
            offsets_retention_check_ms: broker::OFFSETS_RETENTION_CHECK_INTERVAL_MS
                .get(node)
                .max(1),
        }
    }

    /// How long the first rebalance of a classic group waits.
    ///
    /// By default, a cluster of one node does not wait. It does wait if a subscribed topic is
    /// missing, so that the topic has time to appear: kafka-go assigns partitions once, and never
    /// notices a topic that is created later.
    pub(super) fn initial_delay_ms(&self, cluster: &dyn Topics, has_missing_topic: bool) -> i64 {
        i64::from(match self.initial_rebalance_delay_ms {
            given @ 0.. => given,
            _ if cluster.is_single_node() && !has_missing_topic => 0,
            _ => broker::GROUP_INITIAL_REBALANCE_DELAY_MS.default(),
        })
    }

    /// The session timeout of a consumer group's members.
    pub(super) fn consumer_session_ms(&self, cluster: &dyn Topics, group: &str) -> i32 {
        let group_override = cluster.group_config(group, CONSUMER_SESSION_TIMEOUT_MS.name);
        group_override.unwrap_or(self.consumer_session_timeout_ms)
    }

    /// The heartbeat interval of a consumer group's members.
    pub(super) fn consumer_heartbeat_ms(&self, cluster: &dyn Topics, group: &str) -> i32 {
        let group_override = cluster.group_config(group, CONSUMER_HEARTBEAT_INTERVAL_MS.name);
        group_override.unwrap_or(self.consumer_heartbeat_interval_ms)
    }

    /// The most members that a consumer group may have.
    pub(super) fn consumer_members_max(&self) -> usize {
        self.consumer_size_max.min(crate::limits::GROUP_MEMBERS_MAX)
    }
}

impl Default for GroupConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self::of(&SingleLayer(None))
    }
}
