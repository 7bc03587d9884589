//! Broker settings under Kafka's names, with Kafka's defaults.

use crate::limits;
use crate::security::access::Policy;
use crate::settings::{ClusterWide, ReadOnly, Setting, Source, broker};
use crate::types::memory::MemoryBudget;
use purlin_base::env::usage;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The broker settings that this node was given. What is not in here is at its default.
///
/// Values were checked against their definitions when they were loaded; a value that does not
/// parse all the same (a test wrote it) counts as not given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BrokerConfig {
    given: BTreeMap<String, String>,
    pub(super) history: super::history::History,
}

impl BrokerConfig {
    /// The settings of `given`, by Kafka's names.
    #[must_use]
    pub fn new(given: BTreeMap<String, String>) -> Self {
        Self { given, ..Self::default() }
    }

    /// Sets one value.
    pub fn set(&mut self, name: &str, value: &str) {
        self.given.insert(name.to_owned(), value.to_owned());
    }

    /// What was given, by name. `DescribeConfigs` reports these as static broker configs.
    #[must_use]
    pub fn given(&self) -> &BTreeMap<String, String> {
        &self.given
    }

    /// The value of one setting, if it was given.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.given.get(name).map(String::as_str)
    }

    /// `purlin.memory.bytes`, or the budget that fits the container or the machine.
    pub fn memory_budget(&self) -> MemoryBudget {
        static LIMIT: std::sync::LazyLock<Option<u64>> =
            std::sync::LazyLock::new(usage::memory_limit_bytes);
        let default = LIMIT.map(MemoryBudget::within).unwrap_or_default();
        let budget = MemoryBudget::new(broker::MEMORY_BYTES.get(self).unwrap_or(default.bytes()));
        let has_http = self.get(broker::HTTP_LISTENER.name).is_some_and(|it| !it.is_empty());
        if has_http { budget.with_http() } else { budget }
    }

    /// `purlin.metadata.heartbeat.interval.ms`, at most a quarter of the election timeout.
    pub fn metadata_heartbeat_ms(&self) -> u64 {
        let most = broker::METADATA_ELECTION_TIMEOUT_MS.get(self) / 4;
        broker::METADATA_HEARTBEAT_INTERVAL_MS.get(self).min(most)
    }

    /// `authorizer.class.name`, `super.users` and `allow.everyone.if.no.acl.found`.
    pub fn access_policy(&self) -> Policy {
        Policy::from_settings(|name| self.get(name))
    }
}

impl Source<ReadOnly> for BrokerConfig {
    fn lookup(&self, row: &Setting) -> Option<Cow<'_, str>> {
        self.current(row.name())
    }
}

/// Misses what is set for the cluster. Only released getters do that, and tidy forbids calling them.
struct Own<'a>(&'a BrokerConfig);

impl Source<ClusterWide> for Own<'_> {
    fn lookup(&self, row: &Setting) -> Option<Cow<'_, str>> {
        self.0.lookup(row)
    }
}

/// The released getters. A new setting gets none.
macro_rules! getters {
    (|$config:ident| $($(#[$doc:meta])* $name:ident: $value:ty = $read:expr;)*) => {
        impl BrokerConfig {
            $($(#[$doc])*
            #[must_use]
            pub fn $name(&self) -> $value {
                let $config = self;
                $read
            })*
        }
    };
}

getters! { |it|
    /// `num.partitions`: partitions of a topic whose creator named no number.
    partitions_default: i32 = broker::NUM_PARTITIONS.get(it);
    /// `default.replication.factor`: replicas of a topic whose creator named no number; -1 where
    /// nothing is set, and the number of brokers decides.
    replication_factor_default: i16 = broker::DEFAULT_REPLICATION_FACTOR.given(it).unwrap_or(-1);
    /// `auto.create.topics.enable`: whether a metadata request may create the topics it names.
    auto_create_topics: bool = broker::AUTO_CREATE_TOPICS_ENABLE.get(it);
    /// `delete.topic.enable`: whether clients of this node may delete topics.
    topics_can_be_deleted: bool = broker::DELETE_TOPIC_ENABLE.get(it);
    /// `socket.request.max.bytes`: bytes of one request frame.
    request_bytes_max: usize = broker::SOCKET_REQUEST_MAX_BYTES.get(it).min(limits::REQUEST_BYTES_MAX);
    /// `fetch.max.bytes`: bytes of one fetch response.
    fetch_bytes_max: usize = broker::FETCH_MAX_BYTES.get(it).min(limits::FETCH_BYTES_MAX);
    /// `connections.max.idle.ms`: how long a silent client connection is kept.
    connection_idle_ms_max: u64 = broker::CONNECTIONS_MAX_IDLE_MS.get(it);
    /// `replica.lag.time.max.ms`: how long a follower may stay behind before it leaves the ISR.
    replica_lag_ms_max: i64 = broker::REPLICA_LAG_TIME_MAX_MS.get(it);
    /// `broker.heartbeat.interval.ms`: time between two heartbeats to the controller.
    heartbeat_interval_ms: u64 = broker::BROKER_HEARTBEAT_INTERVAL_MS.get(it).max(1);
    /// `broker.session.timeout.ms`: silence after which a node that is controller fences a broker.
    session_timeout_ms: u64 = broker::BROKER_SESSION_TIMEOUT_MS.get(it).max(1);
    /// `purlin.page.cache.bytes`: what of the log files is left in the system's page cache;
    /// `u64::MAX` if the system decides.
    page_cache_bytes: u64 = broker::PAGE_CACHE_BYTES.get(it).unwrap_or(u64::MAX);
    /// `purlin.metadata.voters`: how many nodes vote in the metadata group, once there are so many.
    metadata_voters: usize = broker::METADATA_VOTERS.get(it);
    /// `auto.leader.rebalance.enable`: whether leadership goes back to preferred replicas by itself.
    auto_leader_rebalance: bool = broker::AUTO_LEADER_REBALANCE_ENABLE.get(it);
    /// `leader.imbalance.check.interval.seconds`: time between two looks at that.
    leader_rebalance_interval_s: u64 = broker::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS.get(it);
    /// `log.retention.check.interval.ms`: time between two looks for segments to delete.
    retention_check_interval_ms: u64 = broker::LOG_RETENTION_CHECK_INTERVAL_MS.get(it).max(1);
    /// `log.flush.offset.checkpoint.interval.ms`: time between two writes of the checkpoints.
    checkpoint_interval_ms: u64 = broker::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS.get(it).max(1);
    /// `max.connections`: client connections on the whole node.
    connections_max: usize = broker::MAX_CONNECTIONS.get(&Own(it));
    /// `max.connections.per.ip`: client connections from one address.
    connections_per_address_max: usize = broker::MAX_CONNECTIONS_PER_IP.get(&Own(it));
    /// `producer.id.expiration.ms`: how long the state of an idle producer is kept.
    producer_expiration_ms: i64 = broker::PRODUCER_ID_EXPIRATION_MS.get(&Own(it));
    /// `follower.replication.throttled.rate`: bytes a second that this node copies with, all
    /// together, into replicas that are far behind.
    follower_throttled_rate: u64 = broker::FOLLOWER_REPLICATION_THROTTLED_RATE.get(&Own(it)).max(1);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn given_values_win_over_defaults_and_nonsense_counts_as_not_given() {
        let mut config = BrokerConfig::default();
        assert!(config.auto_create_topics());
        assert_eq!(config.partitions_default(), 1);
        config.set("num.partitions", " 6 ");
        config.set("auto.create.topics.enable", "FALSE");
        config.set("max.connections", "many");
        assert_eq!(config.partitions_default(), 6);
        assert!(!config.auto_create_topics());
        assert_eq!(config.connections_max(), limits::CLIENT_CONNECTIONS_MAX_DEFAULT);
    }

    #[test]
    fn the_released_limits_state_the_defaults() {
        let config = BrokerConfig::default();
        assert_eq!(config.request_bytes_max(), limits::REQUEST_BYTES_MAX);
        assert_eq!(config.fetch_bytes_max(), limits::FETCH_BYTES_MAX);
        assert_eq!(config.heartbeat_interval_ms(), limits::BROKER_HEARTBEAT_MS);
        assert_eq!(config.session_timeout_ms(), limits::BROKER_SESSION_TIMEOUT_MS);
        assert_eq!(
            config.follower_throttled_rate(),
            limits::REPLICA_CATCH_UP_BYTES_PER_SECOND_DEFAULT
        );
        assert_eq!(config.metadata_voters(), limits::METADATA_VOTERS);
        assert_eq!(broker::METADATA_ELECTION_TIMEOUT_MS.get(&config), limits::RAFT_ELECTION_MS_MAX);
        assert_eq!(config.metadata_heartbeat_ms(), limits::RAFT_HEARTBEAT_MS);
        assert_eq!(config.leader_rebalance_interval_s(), limits::LEADER_REBALANCE_INTERVAL_S);
    }
}
