//! Broker settings under Kafka's names, with Kafka's defaults.

use crate::{ReadOnly, Setting, Source, broker, limits};
use purlin_base::env::usage;
use purlin_base::types::memory::MemoryBudget;
use purlin_security::access::Policy;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The broker settings that this node was given. What is not in here is at its default.
///
/// The values were checked when they were loaded. A value that does not parse anyway, which a test
/// may set directly, counts as not given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BrokerConfig {
    given: BTreeMap<String, String>,
    /// Where the values came from, and what reloads have changed since the start.
    pub(super) history: super::history::History,
}

impl BrokerConfig {
    /// Creates a config from values that are keyed by Kafka's setting names.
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
        let has_http =
            self.get(broker::HTTP_LISTENER.name).is_some_and(|listener| !listener.is_empty());
        if has_http { budget.with_http() } else { budget }
    }

    /// `purlin.metadata.heartbeat.interval.ms`, at most a quarter of the election timeout.
    pub fn metadata_heartbeat_ms(&self) -> u64 {
        let interval_max = broker::METADATA_ELECTION_TIMEOUT_MS.get(self) / 4;
        broker::METADATA_HEARTBEAT_INTERVAL_MS.get(self).min(interval_max)
    }

    /// `default.replication.factor`; -1 if it is not set, in which case the number of brokers
    /// decides.
    pub fn replication_factor_default(&self) -> i16 {
        broker::DEFAULT_REPLICATION_FACTOR.given(self).unwrap_or(-1)
    }

    /// `socket.request.max.bytes`, within the limit on a request frame.
    pub fn request_bytes_max(&self) -> usize {
        broker::SOCKET_REQUEST_MAX_BYTES.get(self).min(purlin_base::limits::REQUEST_BYTES_MAX)
    }

    /// `fetch.max.bytes`, within the limit on a fetch response.
    pub fn fetch_bytes_max(&self) -> usize {
        broker::FETCH_MAX_BYTES.get(self).min(limits::FETCH_BYTES_MAX)
    }

    /// `broker.heartbeat.interval.ms`, at least 1.
    pub fn heartbeat_interval_ms(&self) -> u64 {
        broker::BROKER_HEARTBEAT_INTERVAL_MS.get(self).max(1)
    }

    /// `broker.session.timeout.ms`, at least 1.
    pub fn session_timeout_ms(&self) -> u64 {
        broker::BROKER_SESSION_TIMEOUT_MS.get(self).max(1)
    }

    /// `log.retention.check.interval.ms`, at least 1.
    pub fn retention_check_interval_ms(&self) -> u64 {
        broker::LOG_RETENTION_CHECK_INTERVAL_MS.get(self).max(1)
    }

    /// `log.flush.offset.checkpoint.interval.ms`, at least 1.
    pub fn checkpoint_interval_ms(&self) -> u64 {
        broker::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS.get(self).max(1)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn given_values_win_over_defaults_and_nonsense_counts_as_not_given() {
        let mut config = BrokerConfig::default();
        assert!(broker::AUTO_CREATE_TOPICS_ENABLE.get(&config));
        assert_eq!(broker::NUM_PARTITIONS.get(&config), 1);
        config.set("num.partitions", " 6 ");
        config.set("auto.create.topics.enable", "FALSE");
        config.set("fetch.max.bytes", "many");
        assert_eq!(broker::NUM_PARTITIONS.get(&config), 6);
        assert!(!broker::AUTO_CREATE_TOPICS_ENABLE.get(&config));
        assert_eq!(config.fetch_bytes_max(), limits::FETCH_BYTES_MAX);
    }

    #[test]
    fn the_limits_state_the_defaults() {
        let config = BrokerConfig::default();
        assert_eq!(config.request_bytes_max(), purlin_base::limits::REQUEST_BYTES_MAX);
        assert_eq!(config.fetch_bytes_max(), limits::FETCH_BYTES_MAX);
        assert_eq!(config.heartbeat_interval_ms(), limits::BROKER_HEARTBEAT_MS);
        assert_eq!(config.session_timeout_ms(), limits::BROKER_SESSION_TIMEOUT_MS);
        assert_eq!(broker::METADATA_VOTERS.get(&config), limits::METADATA_VOTERS);
        assert_eq!(broker::METADATA_ELECTION_TIMEOUT_MS.get(&config), limits::RAFT_ELECTION_MS_MAX);
        assert_eq!(config.metadata_heartbeat_ms(), limits::RAFT_HEARTBEAT_MS);
        assert_eq!(
            broker::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS.get(&config),
            limits::LEADER_REBALANCE_INTERVAL_S
        );
    }
}
