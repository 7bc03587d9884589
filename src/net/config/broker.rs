//! Broker settings under Kafka's names, with Kafka's defaults.

use crate::types::direct_writes::DirectWrites;
use crate::types::memory::{self, MemoryBudget};
use crate::{limits, settings};
use purlin_base::env::usage;
use std::collections::BTreeMap;
use std::str::FromStr;

const CONSOLE_ACTIONS: &str = "purlin.console.actions.enable";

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

    fn given_value<T: FromStr>(&self, name: &str) -> Option<T> {
        self.current(name)?.trim().to_ascii_lowercase().parse().ok()
    }

    /// The value that was given, or else the table's default.
    fn value<T: FromStr>(&self, name: &str) -> T {
        let default = || settings::fixed_default(&settings::broker(name)?.definition)?.parse().ok();
        self.given_value(name).or_else(default).expect("invariant: the table has its default")
    }

    /// `num.partitions`: partitions of a topic whose creator named no number.
    #[must_use]
    pub fn partitions_default(&self) -> i32 {
        self.value("num.partitions")
    }

    /// `default.replication.factor`: replicas of a topic whose creator named no number; -1 where
    /// nothing is set, and the number of brokers decides.
    #[must_use]
    pub fn replication_factor_default(&self) -> i16 {
        self.given_value("default.replication.factor").unwrap_or(-1)
    }

    /// `auto.create.topics.enable`: whether a metadata request may create the topics it names.
    #[must_use]
    pub fn auto_create_topics(&self) -> bool {
        self.value("auto.create.topics.enable")
    }

    /// `delete.topic.enable`: whether clients of this node may delete topics.
    #[must_use]
    pub fn topics_can_be_deleted(&self) -> bool {
        self.value("delete.topic.enable")
    }

    /// `max.connections`: client connections on the whole node.
    #[must_use]
    pub fn connections_max(&self) -> usize {
        self.value("max.connections")
    }

    /// `max.connections.per.ip`: client connections from one address.
    #[must_use]
    pub fn connections_per_address_max(&self) -> usize {
        self.value("max.connections.per.ip")
    }

    /// `socket.request.max.bytes`: bytes of one request frame.
    #[must_use]
    pub fn request_bytes_max(&self) -> usize {
        self.value::<usize>("socket.request.max.bytes").min(limits::REQUEST_BYTES_MAX)
    }

    /// `fetch.max.bytes`: bytes of one fetch response.
    #[must_use]
    pub fn fetch_bytes_max(&self) -> usize {
        self.value::<usize>("fetch.max.bytes").min(limits::FETCH_BYTES_MAX)
    }

    /// `connections.max.idle.ms`: how long a silent client connection is kept.
    #[must_use]
    pub fn connection_idle_ms_max(&self) -> u64 {
        self.value("connections.max.idle.ms")
    }

    /// `producer.id.expiration.ms`: how long the state of an idle producer is kept.
    #[must_use]
    pub fn producer_expiration_ms(&self) -> i64 {
        self.value("producer.id.expiration.ms")
    }

    /// `replica.lag.time.max.ms`: how long a follower may stay behind before it leaves the ISR.
    #[must_use]
    pub fn replica_lag_ms_max(&self) -> i64 {
        self.value("replica.lag.time.max.ms")
    }

    /// `broker.heartbeat.interval.ms`: time between two heartbeats to the controller.
    #[must_use]
    pub fn heartbeat_interval_ms(&self) -> u64 {
        self.value::<u64>("broker.heartbeat.interval.ms").max(1)
    }

    /// `broker.session.timeout.ms`: silence after which a node that is controller fences a broker.
    #[must_use]
    pub fn session_timeout_ms(&self) -> u64 {
        self.value::<u64>("broker.session.timeout.ms").max(1)
    }

    /// `follower.replication.throttled.rate`: bytes a second that this node copies with, all
    /// together, into replicas that are far behind.
    #[must_use]
    pub fn follower_throttled_rate(&self) -> u64 {
        self.value::<u64>("follower.replication.throttled.rate").max(1)
    }

    /// `purlin.reads.without.quorum.enable`: whether a node without a controller serves reads.
    #[doc(hidden)]
    pub fn reads_without_quorum(&self) -> bool {
        self.value("purlin.reads.without.quorum.enable")
    }

    /// `purlin.metrics.detail.enable`: whether requests, syncs and topic traffic are measured.
    #[doc(hidden)]
    pub fn has_detailed_metrics(&self) -> bool {
        self.value("purlin.metrics.detail.enable")
    }

    /// `purlin.console.remote.records.enable`: whether the console shows records to anyone.
    #[doc(hidden)]
    pub fn serves_remote_records(&self) -> bool {
        self.value("purlin.console.remote.records.enable")
    }

    /// `purlin.console.actions.enable`: whether the console may change the cluster. By default it
    /// may only for a caller that has logged in.
    #[doc(hidden)]
    pub fn takes_console_actions(&self, has_login: bool) -> bool {
        self.given_value(CONSOLE_ACTIONS).unwrap_or(has_login)
    }

    /// Turns the console's actions on, unless the setting is given.
    #[doc(hidden)]
    pub fn default_to_console_actions(&mut self) {
        self.given.entry(CONSOLE_ACTIONS.to_owned()).or_insert_with(|| "true".to_owned());
    }

    /// `purlin.scrub.bytes.per.second`: the read rate of the background scrub; 0 turns it off.
    #[doc(hidden)]
    pub fn scrub_bytes_per_second(&self) -> u64 {
        self.value("purlin.scrub.bytes.per.second")
    }

    /// `purlin.direct.writes`: which large writes to segments may bypass the page cache.
    #[doc(hidden)]
    pub fn direct_writes(&self) -> DirectWrites {
        let name = self.current(DirectWrites::CONFIG);
        name.and_then(|name| DirectWrites::named(&name)).unwrap_or_default()
    }

    /// `purlin.page.cache.bytes`: what of the log files is left in the system's page cache;
    /// `u64::MAX` if the system decides.
    #[must_use]
    pub fn page_cache_bytes(&self) -> u64 {
        self.given_value("purlin.page.cache.bytes").unwrap_or(u64::MAX)
    }

    /// `purlin.memory.bytes`, or the budget that fits the container or the machine.
    #[doc(hidden)]
    pub fn memory_budget(&self) -> MemoryBudget {
        static LIMIT: std::sync::LazyLock<Option<u64>> =
            std::sync::LazyLock::new(usage::memory_limit_bytes);
        let default = LIMIT.map(MemoryBudget::within).unwrap_or_default();
        MemoryBudget::new(self.given_value(memory::CONFIG).unwrap_or(default.bytes()))
    }

    /// `purlin.metadata.voters`: how many nodes vote in the metadata group, once there are so many.
    #[must_use]
    pub fn metadata_voters(&self) -> usize {
        self.value("purlin.metadata.voters")
    }

    /// `purlin.metadata.election.timeout.ms`: how long voters stay loyal to a silent controller.
    #[doc(hidden)]
    pub fn metadata_election_timeout_ms(&self) -> u64 {
        self.value("purlin.metadata.election.timeout.ms")
    }

    /// `purlin.metadata.heartbeat.interval.ms`, at most a quarter of the election timeout.
    #[doc(hidden)]
    pub fn metadata_heartbeat_ms(&self) -> u64 {
        self.value::<u64>("purlin.metadata.heartbeat.interval.ms")
            .min(self.metadata_election_timeout_ms() / 4)
    }

    /// `auto.leader.rebalance.enable`: whether leadership goes back to preferred replicas by itself.
    #[must_use]
    pub fn auto_leader_rebalance(&self) -> bool {
        self.value("auto.leader.rebalance.enable")
    }

    /// `leader.imbalance.check.interval.seconds`: time between two looks at that.
    #[must_use]
    pub fn leader_rebalance_interval_s(&self) -> u64 {
        self.value("leader.imbalance.check.interval.seconds")
    }

    /// `log.retention.check.interval.ms`: time between two looks for segments to delete.
    #[must_use]
    pub fn retention_check_interval_ms(&self) -> u64 {
        self.value::<u64>("log.retention.check.interval.ms").max(1)
    }

    /// `log.flush.offset.checkpoint.interval.ms`: time between two writes of the checkpoints.
    #[must_use]
    pub fn checkpoint_interval_ms(&self) -> u64 {
        self.value::<u64>("log.flush.offset.checkpoint.interval.ms").max(1)
    }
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
        assert_eq!(config.metadata_election_timeout_ms(), limits::RAFT_ELECTION_MS_MAX);
        assert_eq!(config.metadata_heartbeat_ms(), limits::RAFT_HEARTBEAT_MS);
        assert_eq!(config.leader_rebalance_interval_s(), limits::LEADER_REBALANCE_INTERVAL_S);
    }
}
