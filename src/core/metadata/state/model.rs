//! The applied metadata: nodes, brokers, topics and partitions, like KRaft's metadata image.
//!
//! Maps are persistent (`rpds`) and ordered: a clone costs one reference count per map, and
//! iteration is the same on every node.

use super::broker_flags::BrokerFlags;
use super::bucket::BucketState;
use super::command::{Endpoint, LeaderRecoveryState};
use super::configs::named::NamedResource;
use super::configs::{ConfigMap, ConfigResource};
use super::node_registry::{Node, NodeRegistry};
use super::rebalance::{Healing, Pins, Rebalancing};
use super::receipts::Receipts;
use super::recovery::RiskyElection;
use purlin_base::types::bounds::LogBounds;
use purlin_base::types::version::{FEATURE_NAME, MetadataVersion};
use purlin_base::types::{
    BrokerEpoch, DirectoryId, IncarnationId, LeaderEpoch, NodeId, PartitionEpoch, PartitionIndex,
    ProducerId, TimestampMs, TopicId, TopicName,
};
use purlin_security::access::Rules;
use rpds::{RedBlackTreeMapSync, VectorSync};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Everything that the metadata quorum has agreed on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State {
    /// The nodes that were ever admitted to the cluster, removed ones included.
    pub(super) nodes: NodeRegistry,
    pub(super) brokers: RedBlackTreeMapSync<NodeId, Arc<Broker>>,
    /// The last broker epoch in which each broker was unfenced, and so could serve.
    pub(super) served: RedBlackTreeMapSync<NodeId, BrokerEpoch>,
    pub(super) topics: RedBlackTreeMapSync<TopicName, Topic>,
    pub(super) topic_names: RedBlackTreeMapSync<TopicId, TopicName>,
    /// The topic that owns each name when `.` and `_` count as equal. It is derived from `topics`.
    pub(super) collision_keys: RedBlackTreeMapSync<String, TopicName>,
    pub(super) configs: RedBlackTreeMapSync<ConfigResource, Arc<ConfigMap>>,
    /// The configs of resources other than topics and brokers, such as groups.
    pub(super) named_configs: RedBlackTreeMapSync<NamedResource, Arc<ConfigMap>>,
    pub(super) features: RedBlackTreeMapSync<String, i16>,
    pub(super) producer_id_next: ProducerId,
    /// The latest rebalance of replicas, and what starts the next one.
    pub(super) rebalancing: Arc<Rebalancing>,
    /// Whether the two settings that came with metadata version 11 are on by default:
    /// `REBALANCE_SOFT_PINS_ENABLE` and `HTTP_CONFLUENT_BYTES_ENABLE`. See [`super::migration`].
    pub(super) has_defaults_of_version_11: bool,
    /// The nodes' downtimes and disk reports, by which replicas are moved off dead or full nodes.
    pub(super) healing: Arc<Healing>,
    /// What the cluster has decided about its bucket, which is its object store.
    pub(super) bucket: Arc<BucketState>,
    /// The ids of recently deleted topics.
    pub(super) deletions: super::deletions::Deletions,
    /// The leader epochs at which new topics start. A new topic starts above the epochs of any
    /// deleted topic that had the same name, because clients remember epochs by name, and ignore
    /// metadata with a lower one.
    pub(super) first_epochs: super::first_epochs::FirstEpochs,
    /// The nodes that came back with committed Raft entries that the rest of the cluster has lost.
    pub(super) diverged: BTreeSet<NodeId>,
    /// The outcome of each recent deletion: whether the deleted records had been uploaded to the
    /// bucket.
    pub(super) receipts: Arc<Receipts>,
    /// The rules of access control, such as the ACLs.
    pub(super) access: Arc<Rules>,
    /// The mirrors, which copy topics from other clusters.
    pub(super) mirrors: super::mirror::Mirrors,
    /// The newest events. No rule reads them.
    pub(super) history: super::events::History,
    /// The number of partitions of all topics. It is derived from `topics`.
    pub(super) partition_count: usize,
    /// The changes of leader that the Raft entry being applied allows, if it restricts them. The
    /// field is set only while that entry is applied, and is never stored.
    pub(super) approved_transfers: Option<Arc<super::handover::ApprovedTransfers>>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            nodes: NodeRegistry::default(),
            brokers: RedBlackTreeMapSync::new_sync(),
            served: RedBlackTreeMapSync::new_sync(),
            topics: RedBlackTreeMapSync::new_sync(),
            topic_names: RedBlackTreeMapSync::new_sync(),
            collision_keys: RedBlackTreeMapSync::new_sync(),
            configs: RedBlackTreeMapSync::new_sync(),
            named_configs: RedBlackTreeMapSync::new_sync(),
            features: RedBlackTreeMapSync::new_sync(),
            producer_id_next: ProducerId(0),
            rebalancing: Arc::default(),
            has_defaults_of_version_11: false,
            healing: Arc::default(),
            bucket: Arc::default(),
            deletions: Default::default(),
            first_epochs: Default::default(),
            diverged: BTreeSet::new(),
            receipts: Arc::default(),
            access: Arc::default(),
            mirrors: Default::default(),
            history: Default::default(),
            partition_count: 0,
            approved_transfers: None,
        }
    }
}

/// A registered broker.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Broker {
    /// Its node id.
    pub id: NodeId,
    /// The process that registered.
    pub incarnation: IncarnationId,
    /// The broker epoch: the Raft index of its registration.
    pub epoch: BrokerEpoch,
    /// Where clients connect.
    pub endpoints: Vec<Endpoint>,
    /// Where other nodes connect, as `host:port`.
    pub rpc: String,
    /// Its rack.
    pub rack: Option<String>,
    /// Its data directories.
    pub directories: Vec<DirectoryId>,
    /// The highest level of each feature that it supports.
    pub features: Vec<(String, i16)>,
    /// Whether it is kept from leading, because its heartbeats stopped or it has not caught up yet.
    pub fenced: bool,
    /// Whether it is in controlled shutdown, and hands its partitions over.
    pub in_controlled_shutdown: bool,
    /// When it registered.
    pub registered_at: TimestampMs,
}

impl Broker {
    /// Whether it may lead partitions and join ISRs.
    #[must_use]
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// The endpoint of a listener, by name.
    #[must_use]
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.listener == listener)
    }
}

/// A topic with its partitions. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Topic {
    /// Its name.
    pub name: TopicName,
    /// Its id, which differs from that of an earlier topic of the same name.
    pub id: TopicId,
    /// When it was created.
    pub created_at: TimestampMs,
    /// The leader epoch at which the topic's partitions start.
    pub(super) first_epoch: LeaderEpoch,
    pub(super) partitions: VectorSync<Arc<Partition>>,
    /// Each partition's latest election that may have lost acknowledged records.
    pub(super) risky_elections: RedBlackTreeMapSync<PartitionIndex, RiskyElection>,
    /// The replication factor that the topic [grows to](super::replenish) as nodes join.
    pub(super) replenish_to: Option<i16>,
    /// The partitions that a rebalance must not move.
    pub(super) pins: Arc<Pins>,
    /// Each partition's log start, compaction horizon and tiered range. They are kept in the
    /// metadata, so that all replicas discard the same records.
    pub(super) bounds: RedBlackTreeMapSync<PartitionIndex, LogBounds>,
}

impl Topic {
    /// How many partitions it has.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// One partition.
    #[must_use]
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(usize::try_from(index.0).ok()?).map(Arc::as_ref)
    }

    /// All partitions, by index.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionIndex, &Partition)> {
        (0..).zip(self.partitions.iter()).map(|(i, partition)| (PartitionIndex(i), &**partition))
    }

    /// Whether an election of this partition is on record as possibly having lost records.
    pub fn had_risky_election(&self, index: PartitionIndex) -> bool {
        self.risky_elections.contains_key(&index)
    }

    /// The number of replicas of partition 0, without those that a reassignment removes. Tools show
    /// this as the topic's replication factor.
    #[must_use]
    pub fn replication_factor(&self) -> i16 {
        let count = self.partitions.first().map_or(0, |first| first.target().len());
        i16::try_from(count).unwrap_or(i16::MAX)
    }
}

/// One partition's replicas, leader and epochs.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Partition {
    /// All replicas; the first is the preferred leader.
    pub replicas: Vec<NodeId>,
    /// In-sync replicas, in the order of `replicas`.
    pub isr: Vec<NodeId>,
    /// Eligible leader replicas: not in sync now, but known to hold everything committed
    /// (KIP-966). In the order of `replicas`.
    pub elr: Vec<NodeId>,
    /// The leader, or `None` while the ISR is empty.
    pub leader: Option<NodeId>,
    /// The leader epoch, which rises with each change of leader and each removal of a replica,
    /// among other events.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which rises with every change, so that outdated requests can be
    /// refused.
    pub partition_epoch: PartitionEpoch,
    /// Replicas that a reassignment is adding.
    pub adding: Vec<NodeId>,
    /// Replicas that a reassignment is removing.
    pub removing: Vec<NodeId>,
    /// Replicas whose storage failed. They are out of the ISR and the ELR until their broker
    /// registers again or reports them usable. A partition's only replica stays in the ELR, because
    /// no better copy exists.
    pub offline: Vec<NodeId>,
    /// The last known leader (KIP-966), which is set only while the partition has no leader. It is
    /// the next best candidate once the ELR is empty.
    pub leader_last_known: Option<NodeId>,
    /// Whether the leader may lack committed records (KIP-704).
    pub recovery: LeaderRecoveryState,
}

impl Partition {
    /// This new partition, for a topic that starts at `first_epoch`.
    pub(super) fn starting_at(self, first_epoch: LeaderEpoch) -> Arc<Self> {
        Arc::new(Self { leader_epoch: first_epoch, ..self })
    }

    /// Whether a reassignment is under way.
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas once the reassignment under way is complete; without one, all.
    #[must_use]
    pub fn target(&self) -> Vec<NodeId> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }
}

impl State {
    /// The nodes that were ever admitted, by id, removed ones included.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.iter()
    }

    /// One of [`Self::nodes`].
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(id)
    }

    /// What an operator has set to keep leaders or replicas away from a broker.
    #[must_use]
    pub fn broker_flags(&self, id: NodeId) -> BrokerFlags<'_> {
        BrokerFlags::new(self.configs(&ConfigResource::Broker(id)))
    }

    /// Whether the broker leads and gets replicas only as a last resort: it is drained, or its
    /// storage is slow or has failed.
    pub fn is_avoided(&self, id: NodeId) -> bool {
        self.broker_flags(id).is_draining()
            || super::configs::condition::Condition::of(self, id).is_some()
    }

    /// The replication factor of a new topic if neither the request nor a config sets one: one
    /// replica per registered broker, up to 3.
    #[must_use]
    pub fn fallback_replication_factor(&self) -> i16 {
        i16::try_from(self.brokers.size()).unwrap_or(i16::MAX).clamp(1, REPLICATION_FACTOR_DEFAULT)
    }

    /// The partitions that are being reassigned, by topic.
    pub fn reassignments(&self) -> impl Iterator<Item = (&Topic, PartitionIndex, &Partition)> {
        self.topics().flat_map(|topic| {
            let moving = topic.partitions().filter(|(_, partition)| partition.is_reassigning());
            moving.map(move |(index, partition)| (topic, index, partition))
        })
    }

    /// The brokers, by id, fenced ones included.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values()
    }

    /// How many brokers are registered.
    #[must_use]
    pub fn broker_count(&self) -> usize {
        self.brokers.size()
    }

    /// One broker.
    #[must_use]
    pub fn broker(&self, id: NodeId) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// Whether a broker is registered, unfenced and not about to stop.
    #[must_use]
    pub fn is_active(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| broker.is_active())
    }

    /// The topics, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.values()
    }

    /// How many topics there are.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.size()
    }

    /// How many partitions all topics have together.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// A topic by name.
    #[must_use]
    pub fn topic_by_name(&self, name: &str) -> Option<&Topic> {
        self.topics.get(name)
    }

    /// A topic by id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(self.topic_names.get(&id)?)
    }

    /// The configs that are set for a resource, or `None` if it has none.
    #[must_use]
    pub fn configs(&self, resource: &ConfigResource) -> Option<&ConfigMap> {
        self.configs.get(resource).map(Arc::as_ref)
    }

    /// Every resource that has configs.
    pub fn all_configs(&self) -> impl Iterator<Item = (&ConfigResource, &ConfigMap)> {
        self.configs.iter().map(|(resource, map)| (resource, &**map))
    }

    /// The replicated state of rebalancing.
    #[must_use]
    pub fn rebalancing(&self) -> &Rebalancing {
        &self.rebalancing
    }

    /// The finalized feature levels.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.features.iter().map(|(name, level)| (name.as_str(), *level))
    }

    /// The finalised metadata version.
    #[must_use]
    pub fn metadata_version(&self) -> MetadataVersion {
        self.features.get(FEATURE_NAME).copied().map_or(MetadataVersion::INITIAL, MetadataVersion)
    }

    /// The value of `purlin.http.confluent.bytes.enable` that is in force.
    #[must_use]
    pub fn is_confluent_bytes_enabled(&self) -> bool {
        let cluster = purlin_settings::SingleLayer(self.configs(&ConfigResource::BrokerDefault));
        let given = purlin_settings::broker::HTTP_CONFLUENT_BYTES_ENABLE.given(&cluster);
        given.unwrap_or(self.has_defaults_of_version_11)
    }

    /// The first producer id that has not been handed out.
    #[must_use]
    pub fn producer_id_next(&self) -> ProducerId {
        self.producer_id_next
    }
}

/// The topics in which the cluster keeps its own state.
pub const INTERNAL_TOPICS: [&str; 4] =
    ["__consumer_offsets", "__purlin_schemas", "__share_group_state", "__transaction_state"];

/// The replication factor of a topic whose creator chose none, in a cluster with enough nodes.
pub(super) const REPLICATION_FACTOR_DEFAULT: i16 = 3;

impl State {
    /// What the cluster has decided about its bucket.
    pub fn bucket(&self) -> &Arc<BucketState> {
        &self.bucket
    }

    /// Says for each recent deletion whether the deleted records had been uploaded to the bucket. A
    /// deletion is recent while the bucket still keeps its objects.
    pub fn receipts(&self) -> &Receipts {
        &self.receipts
    }
}
