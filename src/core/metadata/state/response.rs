//! The responses to commands, and the reasons for which an item is refused.
//!
//! A refusal is a result like any other: its entry is committed, and the refused item changes
//! nothing.

use super::model::Partition;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, NodeId, PartitionIndex, ProducerId, TopicId};
use serde::{Deserialize, Serialize};

/// The response to one [`Command`](super::Command). Results are in the order of the command's
/// items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The response to Raft's own entries, which carry no command.
    Nothing,
    /// The broker epoch that [`RegisterBroker`](super::RegisterBroker) assigned.
    RegisterBroker(Result<BrokerEpoch, Refusal>),
    /// One result for each broker of [`ChangeFencing`](super::ChangeFencing).
    ChangeFencing(Vec<Result<(), Refusal>>),
    /// One result for each topic of [`CreateTopics`](super::CreateTopics).
    CreateTopics(Vec<TopicResult<CreatedTopic>>),
    /// One result for each topic of [`DeleteTopics`](super::DeleteTopics).
    DeleteTopics(Vec<DeletedTopic>),
    /// One result for each topic of [`CreatePartitions`](super::CreatePartitions).
    CreatePartitions(Vec<TopicResult<()>>),
    /// One result for each resource of [`AlterConfigs`](super::AlterConfigs).
    AlterConfigs(Vec<Result<(), Refusal>>),
    /// The block that [`AllocateProducerIds`](super::AllocateProducerIds) allocated.
    AllocateProducerIds(Result<ProducerIdBlock, Refusal>),
    /// One result for each feature of [`UpdateFeatures`](super::UpdateFeatures).
    UpdateFeatures(Vec<Result<(), Refusal>>),
    /// The node id that [`AdmitNode`](super::AdmitNode) assigned.
    AdmitNode(Result<NodeId, Refusal>),
    /// The result of [`UnregisterBroker`](super::UnregisterBroker).
    UnregisterBroker(Result<(), Refusal>),
    /// Each partition of [`AlterPartitions`](super::AlterPartitions) as it is now. The requester
    /// may no longer lead it, because a reassignment that completes can remove the leader.
    AlterPartitions(Vec<Result<Partition, Refusal>>),
    /// One result for each partition of [`ElectLeaders`](super::ElectLeaders).
    ElectLeaders(Vec<ElectionResult>),
    /// One result for each partition of [`AlterReassignments`](super::AlterReassignments).
    AlterReassignments(Vec<Result<(), Refusal>>),
    /// One result for each partition of [`ReplicasFailed`](super::ReplicasFailed).
    ReplicasFailed(Vec<Result<(), Refusal>>),
}

/// The outcome for one partition of an [`ElectLeaders`](super::ElectLeaders).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionResult {
    /// The topic, as the request named it.
    pub topic: String,
    /// Its partition.
    pub partition: PartitionIndex,
    /// Whether the election succeeded.
    pub outcome: Result<(), Refusal>,
}

/// The outcome for one topic, under the name in the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicResult<T> {
    /// The name in the request, which need not be a valid one.
    pub name: String,
    /// The topic's result, or why it was refused.
    pub outcome: Result<T, Refusal>,
}

/// A topic that was created (or would have been, when only validating).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedTopic {
    /// Its id; [`TopicId::ZERO`] when only validating.
    pub id: TopicId,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of replicas of each partition.
    pub replication_factor: i16,
    /// The configs that were set with it.
    pub configs: Vec<(String, String)>,
}

/// The outcome for one topic of a deletion: name and id as far as they are known.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    /// The name, or `None` if the request had an unknown id.
    pub name: Option<String>,
    /// The id, or [`TopicId::ZERO`] if the request had an unknown name.
    pub id: TopicId,
    /// Whether the topic was deleted.
    pub outcome: Result<(), Refusal>,
}

/// Producer ids `first .. first + count`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdBlock {
    /// The first of them.
    pub first: ProducerId,
    /// The number of ids.
    pub count: i32,
}

/// Why an item of a command was refused. Nothing of that item was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The reason, for code that branches on it.
    pub kind: RefusalKind,
    /// The reason, as a message for the user.
    pub message: String,
}

impl Refusal {
    /// A refusal.
    #[must_use]
    pub fn new(kind: RefusalKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

/// What a [`Refusal`] means. Each has exactly one Kafka error code (named in its line), to which
/// the client port translates it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RefusalKind {
    /// UNKNOWN_TOPIC_OR_PARTITION (3).
    UnknownTopic,
    /// UNKNOWN_TOPIC_ID (100).
    UnknownTopicId,
    /// INVALID_TOPIC_EXCEPTION (17): a name that breaks the rules or collides with another.
    InvalidTopic,
    /// TOPIC_ALREADY_EXISTS (36).
    TopicExists,
    /// INVALID_PARTITIONS (37).
    InvalidPartitions,
    /// INVALID_REPLICATION_FACTOR (38).
    InvalidReplicationFactor,
    /// INVALID_REPLICA_ASSIGNMENT (39).
    InvalidReplicaAssignment,
    /// INVALID_CONFIG (40).
    InvalidConfig,
    /// INVALID_REQUEST (42).
    InvalidRequest,
    /// POLICY_VIOLATION (44): the request breaks one of Purlin's own limits or rules.
    PolicyViolation,
    /// STALE_BROKER_EPOCH (77).
    StaleBrokerEpoch,
    /// DUPLICATE_BROKER_REGISTRATION (101): the node id belongs to another data directory.
    DuplicateBroker,
    /// BROKER_ID_NOT_REGISTERED (102).
    BrokerNotRegistered,
    /// FEATURE_UPDATE_FAILED (96).
    FeatureUpdateFailed,
    /// UNSUPPORTED_VERSION (35): the broker doesn't understand a feature level in use.
    UnsupportedVersion,
    /// FENCED_LEADER_EPOCH (74): the requester is not the leader, or named another leader epoch.
    FencedLeaderEpoch,
    /// INVALID_UPDATE_VERSION (95): the partition epoch is outdated, or the metadata version cannot
    /// be finalised.
    InvalidUpdateVersion,
    /// INELIGIBLE_REPLICA (107): a broker that is fenced, stopping, named with an old broker epoch
    /// or without storage cannot join the ISR (KIP-841, KIP-903).
    IneligibleReplica,
    /// ELECTION_NOT_NEEDED (84).
    ElectionNotNeeded,
    /// PREFERRED_LEADER_NOT_AVAILABLE (80).
    PreferredLeaderNotAvailable,
    /// ELIGIBLE_LEADERS_NOT_AVAILABLE (83).
    EligibleLeadersNotAvailable,
    /// NO_REASSIGNMENT_IN_PROGRESS (85).
    NoReassignmentInProgress,
    /// REASSIGNMENT_IN_PROGRESS (60).
    ReassignmentInProgress,
    /// OPERATION_NOT_ATTEMPTED (55).
    NotAttempted,
}

impl RefusalKind {
    /// Whether this refusal of an ISR change is final. The leader may then forget the change, and
    /// use the committed ISR alone again.
    ///
    /// That is safe only if the change can have had no effect, now or earlier. A refusal for an old
    /// epoch may be the response to a retry whose first attempt was applied. The leader then uses
    /// the union of both ISRs until the metadata shows the outcome (KIP-497).
    #[must_use]
    pub fn settles_isr_change(self) -> bool {
        self == Self::IneligibleReplica || Mutant::AnyRefusalSettles.is_active()
    }
}

/// The refusal of a validated change whose `subject` was changed after the validation.
pub(super) fn conflict(subject: &str) -> Refusal {
    Refusal::new(RefusalKind::NotAttempted, format!("{subject} changed concurrently; try again"))
}
