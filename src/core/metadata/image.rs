//! An immutable view of the metadata at one Raft index, like Kafka's `MetadataImage`.
//!
//! A request takes one image and reads everything from it, so it sees a consistent state without a
//! lock.
//!
//! The bucket is the cluster's object storage, which holds tiered segments and restore points
//! (backups to which topics can be restored). A parameter `statics` holds the configs that a node
//! has from its own settings, not from the metadata.

use super::state::{Broker, INTERNAL_TOPICS, Partition, State, Topic, record};
use crate::state::configs::{
    ConfigLayers, ConfigResource, StaticConfigs, TopicConfig, defaults, tier,
};
use purlin_base::env::spawn;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::pauses::{PartitionPauses, Pauses};
use purlin_base::types::restore::RESTORE_CONFIG;
use purlin_base::types::tier::{TierConfig, TierSettings};
use purlin_base::types::{ClusterId, NodeId, PartitionIndex, TopicId, TopicName, TopicPartition};
use purlin_security::access::EnforcedRules;
use purlin_settings::broker::ACL_GROUPS_ENABLE;
use purlin_settings::{ReadOnly, SingleLayer, Source, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Milliseconds for which Metadata responses still list a broker that has just been fenced.
/// librdkafka 2.12 ends the thread of a broker that is no longer listed. If the same response moves
/// that broker's partitions, they stall until the client's next refresh, a second later.
const METADATA_DEPARTED_LISTED_MS: u64 = 3_000;

/// The applied metadata at one Raft index, and who the controller is. Making one costs a few
/// reference counts.
#[derive(Debug, Clone)]
pub struct Image {
    pub(super) cluster_id: ClusterId,
    pub(super) state: State,
    /// One more than the index of the last applied entry.
    pub(super) applied_count: u64,
    pub(super) controller: Option<NodeId>,
    /// When this node saw each recently fenced broker become fenced.
    pub(super) departed: BTreeMap<NodeId, Instant>,
    /// The digest of `state`, computed on first use.
    pub(super) digest: Arc<OnceLock<u64>>,
}

impl Image {
    /// The image before any entry is applied.
    #[must_use]
    pub fn empty(cluster_id: ClusterId) -> Self {
        Self::of(cluster_id, State::default(), 0, None)
    }

    /// Builds an image in which no broker counts as recently fenced.
    pub fn of(
        cluster_id: ClusterId,
        state: State,
        applied_count: u64,
        controller: Option<NodeId>,
    ) -> Self {
        Self {
            cluster_id,
            state,
            applied_count,
            controller,
            departed: BTreeMap::new(),
            digest: Arc::default(),
        }
    }

    /// A hash of the state. Computing it encodes the whole state, so the work is done off the async
    /// workers.
    pub(super) async fn digest(&self) -> Result<u64, super::Error> {
        if let Some(digest) = self.digest.get() {
            return Ok(*digest);
        }
        let cell = Arc::clone(&self.digest);
        let state = self.state.clone();
        let compute = move || *cell.get_or_init(|| record::digest(&state));
        spawn::blocking("metadata digest", compute).await.ok_or(super::Error::Stopped)
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    /// The whole state.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The number of Raft entries that are applied in this image.
    #[must_use]
    pub fn applied_count(&self) -> u64 {
        self.applied_count
    }

    /// The node that leads the metadata group, as far as this node knows.
    #[must_use]
    pub fn controller(&self) -> Option<NodeId> {
        self.controller
    }

    /// The id of the restore that keeps a topic read-only, if there is one.
    pub fn running_restore(&self, topic: &TopicName) -> Option<&str> {
        let configs = self.state.configs(&ConfigResource::Topic(topic.clone()))?;
        configs.get(RESTORE_CONFIG).map(String::as_str).filter(|id| !id.is_empty())
    }

    /// A topic by name.
    #[must_use]
    pub fn topic_by_name(&self, name: &str) -> Option<&Topic> {
        self.state.topic_by_name(name)
    }

    /// A topic by id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Topic> {
        self.state.topic_by_id(id)
    }

    /// All topics, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.state.topics()
    }

    /// One partition.
    #[must_use]
    pub fn partition(&self, partition: &TopicPartition) -> Option<&Partition> {
        self.topic_by_name(partition.topic.as_str())?.partition(partition.partition)
    }

    /// All registered brokers by id, fenced ones included.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.state.brokers()
    }

    /// The brokers that clients may be told of: registered and unfenced.
    pub fn brokers_alive(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.state.brokers().filter(|broker| !broker.fenced)
    }

    /// One broker.
    #[must_use]
    pub fn broker(&self, id: NodeId) -> Option<&Arc<Broker>> {
        self.state.broker(id)
    }

    /// Whether a broker is registered, and this node saw it become fenced a moment ago.
    #[must_use]
    pub fn was_recently_fenced(&self, id: NodeId) -> bool {
        let span = Duration::from_millis(METADATA_DEPARTED_LISTED_MS);
        self.broker(id).is_some() && self.departed.get(&id).is_some_and(|at| at.elapsed() < span)
    }

    /// Records which brokers became fenced between `before` and this image, and which returned.
    pub fn note_departures(&mut self, before: &Self, brokers: &BTreeSet<NodeId>) {
        for id in brokers {
            if before.is_alive(*id) && !self.is_alive(*id) {
                self.departed.insert(*id, Instant::now());
            } else if self.is_alive(*id) || self.broker(*id).is_none() {
                self.departed.remove(id);
            }
        }
    }

    /// Whether a broker is registered and unfenced.
    #[must_use]
    pub fn is_alive(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| !broker.fenced)
    }

    /// The layers that decide a topic's configs on a node. Without a topic, they give the defaults
    /// of new ones.
    #[must_use]
    pub fn config_layers<'a>(
        &'a self,
        topic: Option<&Topic>,
        node_id: NodeId,
        statics: &'a StaticConfigs,
    ) -> ConfigLayers<'a> {
        ConfigLayers {
            topic: topic
                .and_then(|topic| self.state.configs(&ConfigResource::Topic(topic.name.clone()))),
            broker: self.state.configs(&ConfigResource::Broker(node_id)),
            broker_default: self.state.configs(&ConfigResource::BrokerDefault),
            statics,
            replicas: usize::try_from(match topic {
                Some(topic) => topic.replication_factor(),
                None => self.state.fallback_replication_factor(),
            })
            .unwrap_or(1),
            brokers: self.state.broker_count(),
        }
    }

    /// The effective `min.insync.replicas` of a partition, which is the same on every node.
    #[must_use]
    pub fn insync_replicas_min(&self, topic: &Topic, partition: &Partition) -> usize {
        self.state.insync_replicas_min(&topic.name, partition)
    }

    /// Calls `read` with the effective config layers. Where the nodes' defaults for retention and
    /// cleanup differ, the ones that keep more records apply.
    pub fn in_force<T>(
        &self,
        topic: Option<&Topic>,
        node_id: NodeId,
        statics: &StaticConfigs,
        read: impl FnOnce(&ConfigLayers<'_>) -> T,
    ) -> T {
        let own = self.config_layers(topic, node_id, statics);
        let kept = defaults::safest_broker_layer(&self.state, node_id, statics);
        read(&ConfigLayers { broker: kept.as_ref().or(own.broker), ..own })
    }

    /// The effective config of a topic on a node. Where the nodes' defaults for retention and
    /// cleanup differ, the ones that keep more records apply.
    #[must_use]
    pub fn topic_config(
        &self,
        topic: &Topic,
        node_id: NodeId,
        statics: &StaticConfigs,
    ) -> TopicConfig {
        let mut config = self.in_force(Some(topic), node_id, statics, TopicConfig::effective);
        // Retention is off for a mirrored topic that follows its source's deletions, because it may
        // hold the only remaining records if the source cluster is lost.
        if self.follows_source_start(topic) {
            (config.retention_ms, config.retention_bytes) = (-1, -1);
        }
        // Write caching is turned off for internal topics, because topics that sync every write
        // depend on them. A crash must not lose the committed offsets or the transaction state that
        // belong to such a topic's records.
        if config.write_caching && INTERNAL_TOPICS.contains(&topic.name.as_str()) {
            // A `Mutant` is a deliberate bug, which is inactive except in tests.
            config.write_caching = Mutant::InternalTopicsCached.is_active();
        }
        config
    }

    /// Whether the topic is mirrored from another cluster, and deletes whatever its source has
    /// deleted. It is false if the topic is protected from deletion. Such a topic deletes a record
    /// only once the source has deleted it and its own retention is over.
    pub fn follows_source_start(&self, topic: &Topic) -> bool {
        self.state.mirrors().is_mirrored(topic.id)
            && (self.state.deletion_refusal(&topic.name).is_none()
                || Mutant::ProtectedCopyFollows.is_active())
    }

    /// The periods that do not count towards the retention of a partition's records.
    pub fn retention_pauses(&self, topic: &Topic, index: PartitionIndex) -> PartitionPauses {
        let own = self.state.configs(&ConfigResource::Topic(topic.name.clone()));
        let own = own.filter(|_| !Mutant::PausesIgnored.is_active());
        own.map(Pauses::of).unwrap_or_default().partition(index)
    }

    /// Whether the topic has `remote.storage.enable`.
    pub fn is_tiered(&self, topic: &Topic) -> bool {
        tier::is_tiered(&self.state, &topic.name)
    }

    /// Whether the topic's records are copied to the bucket for restore points. Such a topic is not
    /// tiered.
    pub fn has_snapshots(&self, topic: &Topic) -> bool {
        tier::has_snapshots(&self.state, &topic.name)
    }

    /// Whether the topic is tiered or has snapshots.
    pub fn uses_bucket(&self, topic: &Topic) -> bool {
        tier::uses_bucket(&self.state, &topic.name)
    }

    /// The node that writes the bucket's catalog and removes the objects of deleted topics. The
    /// catalog describes the cluster for a restore. The node is the controller, unless that cannot
    /// reach the bucket and another live broker can.
    pub fn bucket_keeper(&self) -> Option<NodeId> {
        let controller = self.controller?;
        let others = self.brokers().map(|broker| broker.id);
        let mut all = std::iter::once(controller).chain(others.filter(|id| self.is_alive(*id)));
        all.find(|id| !self.state.bucket().is_cut_off(*id)).or(self.controller)
    }

    /// The directory in the bucket under which this cluster writes.
    pub fn bucket_prefix(&self) -> ClusterId {
        self.state.bucket().prefix(self.cluster_id())
    }

    /// The topic's tiering config, or `None` if it is not tiered.
    pub fn tier_config(
        &self,
        topic: &Topic,
        node_id: NodeId,
        statics: &StaticConfigs,
    ) -> Option<TierConfig> {
        let mut config = self
            .is_tiered(topic)
            .then(|| self.in_force(Some(topic), node_id, statics, tier::config))?;
        if self.follows_source_start(topic) {
            (config.total.ms, config.total.bytes) = (-1, -1);
        }
        Some(config)
    }

    /// The broker configs of tiering on a node, with the URL of the cluster's bucket.
    pub fn tier_settings(&self, node_id: NodeId, statics: &StaticConfigs) -> TierSettings {
        tier::settings(&self.state, &self.config_layers(None, node_id, statics))
    }

    /// Whether ACLs that name a group of users apply on `node`, whose own settings are `settings`.
    pub fn applies_groups(&self, node: NodeId, settings: &dyn Source<ReadOnly>) -> bool {
        // This runs for client requests, so it avoids the copy of the settings that `config_layers`
        // needs.
        let stored =
            |resource| ACL_GROUPS_ENABLE.given(&SingleLayer(self.state.configs(&resource)));
        let own = || <bool as Value>::read(settings.lookup(ACL_GROUPS_ENABLE.row)?.trim());
        stored(ConfigResource::Broker(node))
            .or_else(|| stored(ConfigResource::BrokerDefault))
            .or_else(own)
            .unwrap_or_else(|| ACL_GROUPS_ENABLE.default())
    }

    /// The access rules that `node` enforces.
    pub fn enforced(&self, node: NodeId, settings: &dyn Source<ReadOnly>) -> EnforcedRules<'_> {
        let rules = &**self.state.access();
        let applies_groups = rules.acls().has_groups() && self.applies_groups(node, settings);
        EnforcedRules { rules, applies_groups }
    }
}
