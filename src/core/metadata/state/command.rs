//! The commands that can be proposed to the metadata quorum.
//!
//! Commands are stored in the Raft log and travel between nodes, so the order of variants and of
//! fields is part of the format (docs/contributing/FORMAT.md): new ones go to the end, behind a new
//! version of the entry. A command must give the same state on every node. The proposing node
//! therefore writes into it every timestamp, random value and local setting that it depends on.

use super::configs::ConfigResource;
use purlin_base::types::{
    BrokerEpoch, DirectoryId, IncarnationId, LeaderEpoch, NodeId, PartitionEpoch, PartitionId,
    PartitionIndex, TimestampMs, TopicId,
};
use serde::{Deserialize, Serialize};

/// One change to the metadata. It is applied as one entry, with a result for each of its items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A broker registers, for the first time or as a new incarnation.
    RegisterBroker(RegisterBroker),
    /// Brokers are fenced or unfenced, or enter controlled shutdown.
    ChangeFencing(ChangeFencing),
    /// Topics are created. One that is refused does not hold back the others.
    CreateTopics(CreateTopics),
    /// Topics are deleted, with their partitions and configs.
    DeleteTopics(DeleteTopics),
    /// Topics get more partitions.
    CreatePartitions(CreatePartitions),
    /// Topic or broker configs change.
    AlterConfigs(AlterConfigs),
    /// A broker takes a block of producer ids that nobody else will ever get.
    AllocateProducerIds(AllocateProducerIds),
    /// Cluster-wide feature levels change (KIP-584).
    UpdateFeatures(UpdateFeatures),
    /// A data directory gets its node id.
    AdmitNode(AdmitNode),
    /// A node leaves for good.
    UnregisterBroker(UnregisterBroker),
    /// A leader changes the ISRs of partitions that it leads (KIP-497).
    AlterPartitions(AlterPartitions),
    /// Leaders are chosen anew (KIP-460).
    ElectLeaders(ElectLeaders),
    /// Partitions move to other replicas, or stop doing so (KIP-455).
    AlterReassignments(AlterReassignments),
    /// Replicas of a broker lost their storage, while the broker keeps running (KIP-858).
    ReplicasFailed(ReplicasFailed),
}

/// Where clients or nodes reach a broker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    /// Name of the listener, in Kafka's sense (`PLAINTEXT`).
    pub listener: String,
    /// Host name or address, as advertised.
    pub host: String,
    /// Port, as advertised.
    pub port: u16,
    /// Kafka's number of the security protocol: 0 for plaintext.
    pub security_protocol: i16,
}

/// See [`Command::RegisterBroker`]. The response is the broker's epoch: the Raft index of the
/// registration. The node must have been admitted with one of these directories
/// ([`AdmitNode`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterBroker {
    /// The broker that registers.
    pub node_id: NodeId,
    /// This start of the process. The same incarnation may register again (a retry) and gets the
    /// same epoch.
    pub incarnation: IncarnationId,
    /// Where clients connect.
    pub endpoints: Vec<Endpoint>,
    /// Where other nodes connect, as `host:port`.
    pub rpc: String,
    /// The rack, for placement and for fetching from followers.
    pub rack: Option<String>,
    /// The data directories.
    pub directories: Vec<DirectoryId>,
    /// Whether the previous incarnation stopped cleanly. If not, its unsynced records may be lost,
    /// so the broker also leaves the eligible leader replicas (ELR) of replicated topics with
    /// `write.caching`.
    pub clean_shutdown: bool,
    /// Highest feature level that this binary understands, by feature name.
    pub features: Vec<(String, i16)>,
    /// The proposer's clock.
    pub now: TimestampMs,
}

/// See [`Command::ChangeFencing`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeFencing {
    /// The changes. They are applied in this order, and then all elections are held at once.
    pub changes: Vec<FencingChange>,
}

/// One broker of a [`ChangeFencing`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencingChange {
    /// The broker to change.
    pub node_id: NodeId,
    /// The broker's epoch. The change is refused if the broker has registered again since.
    pub broker_epoch: BrokerEpoch,
    /// Whether the broker is to be fenced.
    pub fenced: bool,
    /// Whether the broker is about to stop: it keeps its registration and leads nothing new.
    pub in_controlled_shutdown: bool,
}

/// See [`Command::CreateTopics`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopics {
    /// The topics.
    pub topics: Vec<NewTopic>,
    /// Partitions of a topic that asks for -1 (the proposer's `num.partitions`).
    pub partitions_default: i32,
    /// Replicas of a topic that asks for -1 (the proposer's `default.replication.factor`). It is -1
    /// if that is not set, which means one replica per registered broker, up to 3.
    pub replication_factor_default: i16,
    /// Whether to check the request without changing anything.
    pub validate_only: bool,
    /// The proposer's clock.
    pub now: TimestampMs,
}

/// One topic of a [`CreateTopics`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// The name, not checked yet.
    pub name: String,
    /// A random id from the proposer. It also seeds the placement.
    pub id: TopicId,
    /// How many partitions; -1 for the default, or when `assignments` are given.
    pub partitions: i32,
    /// How many replicas of each; -1 for the default, or when `assignments` are given.
    pub replication_factor: i16,
    /// Replicas by partition, chosen by hand; empty to have them placed.
    pub assignments: Vec<(PartitionIndex, Vec<NodeId>)>,
    /// The topic's configs. A value of `None` is refused, as in Kafka.
    pub configs: Vec<(String, Option<String>)>,
}

/// A topic by name or by id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TopicSelector {
    /// The topic that has this name when the command is applied.
    Name(String),
    /// The topic with this id, and no later one of its name.
    Id(TopicId),
}

/// See [`Command::DeleteTopics`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopics {
    /// The topics.
    pub topics: Vec<TopicSelector>,
}

/// See [`Command::CreatePartitions`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitions {
    /// The topics, each once.
    pub topics: Vec<MorePartitions>,
    /// Whether to check the request without changing anything.
    pub validate_only: bool,
}

/// One topic of a [`CreatePartitions`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MorePartitions {
    /// The topic.
    pub name: String,
    /// How many partitions it shall have in all.
    pub count: i32,
    /// Replicas of each new partition, chosen by hand; `None` to have them placed.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// See [`Command::AlterConfigs`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterConfigs {
    /// The resources, each named once. A resource whose change is refused keeps all its configs.
    pub resources: Vec<ConfigAlteration>,
    /// Whether to check the request without changing anything.
    pub validate_only: bool,
}

/// One resource of an [`AlterConfigs`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigAlteration {
    /// The resource whose configs change.
    pub resource: ConfigResource,
    /// How they change.
    pub change: ConfigChange,
}

/// How the configs of one resource change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigChange {
    /// IncrementalAlterConfigs (KIP-339): only the named keys change.
    Incremental(Vec<ConfigOp>),
    /// AlterConfigs: these replace all configs, so keys that are not named return to their
    /// defaults.
    Replace(Vec<(String, Option<String>)>),
}

/// One key of a [`ConfigChange::Incremental`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigOp {
    /// The config's name.
    pub name: String,
    /// The operation.
    pub kind: ConfigOpKind,
    /// The operand, which every operation but [`ConfigOpKind::Delete`] needs.
    pub value: Option<String>,
}

/// What a [`ConfigOp`] does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigOpKind {
    /// Takes the value.
    Set,
    /// Falls back to the default.
    Delete,
    /// Adds the entries of a list that are not in it yet.
    Append,
    /// Takes entries out of a list.
    Subtract,
}

/// See [`Command::AllocateProducerIds`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocateProducerIds {
    /// The broker that gets the block.
    pub node_id: NodeId,
    /// Its broker epoch.
    pub broker_epoch: BrokerEpoch,
}

/// See [`Command::UpdateFeatures`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateFeatures {
    /// New level by feature; 0 takes the feature away.
    pub levels: Vec<(String, i16)>,
    /// Whether to check the request without changing anything.
    pub validate_only: bool,
}

/// See [`Command::AdmitNode`]. The response is the node id. The same directory gets the same id
/// again, so that a retry is harmless; no other directory ever gets it, not even after the node
/// was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitNode {
    /// The id of the data directory, which is the node's identity.
    pub directory: DirectoryId,
    /// The requested node id, or `None` for the next free one.
    pub wanted: Option<NodeId>,
    /// Where other nodes connect, as `host:port`.
    pub rpc: String,
    /// The proposer's clock.
    pub now: TimestampMs,
}

/// See [`Command::UnregisterBroker`]. Refused while the node holds replicas, or is the last that is
/// active. Its directory cannot come back, and its id is not given out again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnregisterBroker {
    /// The node to remove. It need not have registered: one that was only admitted is removed too.
    pub node_id: NodeId,
}

/// See [`Command::AlterPartitions`]. The response has one result per change, in their order. When
/// the broker's epoch is not the current one, each is refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartitions {
    /// The leader that sends the request.
    pub node_id: NodeId,
    /// Its broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The requested ISR of each partition.
    pub changes: Vec<IsrChange>,
}

/// One partition of an [`AlterPartitions`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrChange {
    /// The topic.
    pub topic_id: TopicId,
    /// Its partition.
    pub partition: PartitionIndex,
    /// The leader epoch in which the request was made.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the leader last saw; anything may have changed in a later one.
    pub partition_epoch: PartitionEpoch,
    /// The whole new ISR, including the leader. Each member comes with its broker epoch, as the
    /// leader knows it (KIP-903).
    pub isr: Vec<(NodeId, BrokerEpoch)>,
    /// The replicas outside the new ISR that the leader knows to lack committed records. They may
    /// not be elected, so they also leave the eligible leader replicas (ELR).
    pub lost: Vec<NodeId>,
    /// [`Recovered`](LeaderRecoveryState::Recovered), unless the leader is still recovering from
    /// an unclean election (KIP-704).
    pub recovery: LeaderRecoveryState,
}

/// Whether a leader may lack records that were committed (KIP-704). The numbers are Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(i8)]
pub enum LeaderRecoveryState {
    /// The leader was elected from the ISR or the ELR, or has finished its recovery.
    Recovered = 0,
    /// The leader was elected uncleanly. It is the ISR's only member until it reports its recovery.
    Recovering = 1,
}

/// See [`Command::ElectLeaders`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectLeaders {
    /// Which kind of election.
    pub kind: ElectionKind,
    /// The partitions, by topic name; `None` for all. With `None`, those that need no election are
    /// left out of the response.
    pub partitions: Option<Vec<(String, PartitionIndex)>>,
}

/// The kinds of election that can be requested. The numbers are Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(i8)]
pub enum ElectionKind {
    /// The first replica leads, if it is in sync.
    Preferred = 0,
    /// Any active replica may lead a leaderless partition, whatever its topic allows. Records may
    /// be lost.
    Unclean = 1,
}

/// See [`Command::AlterReassignments`]. The response has one result per item, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterReassignments {
    /// The partitions to move.
    pub partitions: Vec<Reassignment>,
    /// Whether a reassignment may change the partition's number of replicas.
    pub allow_replication_factor_change: bool,
}

/// Where one partition is to go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    /// The topic.
    pub topic: String,
    /// Its partition.
    pub partition: PartitionIndex,
    /// The target replicas, with the preferred leader first. `None` cancels the reassignment that
    /// is under way.
    pub replicas: Option<Vec<NodeId>>,
}

/// See [`Command::ReplicasFailed`]. The response has one result per partition, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicasFailed {
    /// The broker that holds the replicas.
    pub node_id: NodeId,
    /// Its broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The partitions whose replicas failed.
    pub partitions: Vec<PartitionId>,
    /// Whether the storage works and only records were lost. Such replicas are ineligible until
    /// they are in sync again. Otherwise they are offline until they are reported as usable, or the
    /// broker registers again.
    pub usable: bool,
}
