//! `purlin dev --set`: sorts broker settings into those of nodes, those of the cluster and those
//! without effect, so that a Kafka test container's settings can be copied as they are.

use purlin_client_core::admin::ConfigChange;
use purlin_metadata::state::configs::belongs_to_cluster;
use purlin_node::settings::definitions;
use purlin_settings::broker::names::GROUP_COORDINATOR_REBALANCE_PROTOCOLS as REBALANCE_PROTOCOLS;
use purlin_settings::{BROKER, Setting, listed};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::units::config_value;

/// Prefixes of Kafka's settings for parts that Purlin lacks, or that `dev` sets up by itself. Login
/// and certificate settings are not listed, because ignoring them would let a security test pass
/// against a cluster that is not secured.
#[rustfmt::skip]
const IGNORED_PREFIXES: &[&str] = &[
    "add.partitions.to.txn.", "background.threads", "broker.id", "cluster.id", "confluent.",
    "control.plane.", "controlled.shutdown.", "controller.", "delete.records.purgatory.",
    "early.start.listeners", "fetch.purgatory.", "group.consumer.assignment.",
    "group.consumer.assignor.offload.", "group.consumer.max.assignment.",
    "group.consumer.min.assignment.", "group.consumer.regex.", "group.coordinator.", "group.share.",
    "group.streams.", "initial.broker.registration.", "inter.broker.", "internal.metadata.",
    "kafka.metrics.", "log.cleaner.io.buffer.", "log.dir", "log.flush.start.", "log.initial.task.",
    "log.message.downconversion.", "log.message.format.", "metadata.", "metric", "node.id",
    "num.replica.alter.", "offsets.commit.", "offsets.load.", "offsets.topic.compression.",
    "process.roles", "producer.id.expiration.check.", "producer.purgatory.", "queued.max.",
    "quota.window.", "replica.fetch.", "replica.high.watermark.", "replica.selector.",
    "replica.socket.", "replication.quota.", "request.timeout.ms", "reserved.broker.",
    "sasl.mechanism.controller.", "sasl.mechanism.inter.", "security.inter.broker.",
    "server.max.startup.", "share.", "socket.connection.", "socket.listen.", "telemetry.",
    "transaction.state.log.load.", "unclean.leader.election.interval.", "unstable.", "zookeeper.",
];

/// The `--set` values that have an effect, sorted by where they apply.
#[derive(Debug, Default)]
pub(super) struct Settings {
    /// The settings of each node, as `KEY=VALUE`. The nodes check these, and suggest a name for one
    /// that is unknown.
    pub(super) node_settings: Vec<String>,
    /// The settings that all nodes must agree on, which are stored in the metadata.
    pub(super) cluster_settings: Vec<ConfigChange>,
    /// The value of `group.coordinator.rebalance.protocols`, which only the nodes of `dev` accept.
    pub(super) protocols: Option<String>,
}

impl Settings {
    pub(super) fn sort(pairs: &[String]) -> Result<Self, Failure> {
        let mut settings = Self::default();
        let mut ignored = Vec::new();
        for pair in pairs {
            match pair.split_once('=').map(|(key, value)| (key.trim(), value.trim())) {
                Some((key, value)) if belongs_to_cluster(key) => {
                    let value = validated_value(key, value).map_err(Failure::Usage)?;
                    settings.cluster_settings.retain(|setting| setting.name() != key);
                    settings.cluster_settings.push(ConfigChange::Set(key.to_owned(), value));
                }
                Some((REBALANCE_PROTOCOLS, value)) => {
                    settings.protocols = Some(protocols(value).map_err(Failure::Usage)?);
                }
                Some((key, _)) if has_no_effect(key) => ignored.push(key),
                _ => settings.node_settings.push(pair.clone()),
            }
        }
        if !ignored.is_empty() {
            warn(&format!("ignoring Kafka settings that do not apply: {}", ignored.join(", ")));
        }
        Ok(settings)
    }

    /// Shortens the heartbeat interval of KIP-848 groups, unless the user has given a
    /// `group.consumer.` setting. A member learns of a rebalance from a heartbeat, and could
    /// otherwise miss a brief rebalance that `--chaos` causes.
    pub(super) fn shorten_heartbeat_interval(&mut self) {
        if !self
            .node_settings
            .iter()
            .any(|setting| setting.trim_start().starts_with("group.consumer."))
        {
            self.node_settings.push("group.consumer.heartbeat.interval.ms=1000".to_owned());
        }
    }
}

fn validated_value(key: &str, value: &str) -> Result<String, String> {
    let value = config_value(key, value)?;
    definitions()
        .filter(|row| row.name() == key)
        .try_for_each(|definition| definition.check(&value))?;
    Ok(value)
}

/// Validates a list of group protocols. Like Kafka, it ignores upper and lower case.
fn protocols(value: &str) -> Result<String, String> {
    let value = value.to_ascii_lowercase();
    let mut named = listed(BROKER).filter(|row| row.name() == REBALANCE_PROTOCOLS);
    named.try_for_each(|definition| definition.check_setting(&value))?;
    Ok(value)
}

/// Whether a key can be ignored. A key whose spelling is close to one of Purlin's settings is not
/// ignored, because it is probably a misspelling.
fn has_no_effect(key: &str) -> bool {
    let mut names = definitions().map(Setting::name).chain([REBALANCE_PROTOCOLS]);
    IGNORED_PREFIXES.iter().any(|start| key.starts_with(start))
        && !names.any(|name| strsim::osa_distance(key, name) <= 2)
}
