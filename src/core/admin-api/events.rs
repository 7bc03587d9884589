//! The cluster's history: what changed, when, from what to what, and who or which rule changed it.

use purlin_base::types::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

/// The most events in one reply.
pub const EVENTS_MAX: usize = 1_000;

/// One change. It holds no secret, and no record's content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The event's position in the history, which is the same on every node. The numbers rise, with
    /// gaps.
    pub sequence: u64,
    pub time: TimestampMs,
    /// One of [`KINDS`], or a kind of a later release.
    pub kind: String,
    pub subject: Subject,
    /// What changed about the subject, such as a config's name or a list of partitions.
    pub detail: Option<String>,
    pub from: Option<String>,
    pub to: Option<String>,
    pub actor: Actor,
    /// Why the cluster acted, if it did so by itself.
    pub reason: Option<String>,
}

/// Declares [`kind`] and [`KINDS`] from one list.
macro_rules! kinds {
    ($($constant:ident = $name:literal, $meaning:literal;)*) => {
        /// The values of [`Event::kind`].
        pub mod kind {
            $(#[doc = $meaning] pub const $constant: &str = $name;)*
        }

        /// Every kind of event, with its meaning.
        pub const KINDS: &[(&str, &str)] = &[$(($name, $meaning)),*];
    };
}

kinds! {
    TOPIC_CREATED = "topic_created", "A topic was created.";
    TOPIC_DELETED = "topic_deleted", "A topic was deleted.";
    PARTITIONS_ADDED = "partitions_added", "A topic got more partitions.";
    RECORDS_DELETED = "records_deleted", "A user deleted the oldest records of partitions.";
    CONFIG_CHANGED = "config_changed",
        "A config of a topic, a node, a group or the cluster changed.";
    ACL_ADDED = "acl_added", "An ACL was added.";
    ACL_REMOVED = "acl_removed", "An ACL was removed.";
    USER_CHANGED = "user_changed", "A user was created, or its credentials changed.";
    USER_DELETED = "user_deleted", "A user lost its last credential.";
    QUOTA_CHANGED = "quota_changed", "A quota was set, changed or removed.";
    SCHEMA_CHANGED = "schema_changed", "A schema was registered or deleted, or its rules changed.";
    MIRROR_CHANGED = "mirror_changed", "A mirror was created, changed or deleted.";
    OFFSETS_RESET = "offsets_reset", "A group's offsets were set by someone who was not consuming.";
    OFFSETS_DELETED = "offsets_deleted", "A group's offsets for a topic were deleted.";
    GROUP_DELETED = "group_deleted", "A group was deleted.";
    NODE_JOINED = "node_joined", "A new node was admitted to the cluster.";
    NODE_REGISTERED = "node_registered", "A node's process started, and registered.";
    NODE_STOPPING = "node_stopping",
        "A node began to hand over its partitions, to stop or for a bad disk.";
    NODE_FENCED = "node_fenced", "A node may no longer lead partitions or be in sync.";
    NODE_UNFENCED = "node_unfenced", "A node may lead partitions again.";
    NODE_DRAINED = "node_drained", "A node was drained, or its drain ended.";
    NODE_DEAD = "node_dead", "A node stayed down so long that its replicas are replaced.";
    NODE_REMOVED = "node_removed", "A node left the cluster for good.";
    CONTROLLER_CHANGED = "controller_changed", "A node became the controller.";
    VOTERS_CHANGED = "voters_changed", "The voters of the metadata quorum changed.";
    LEADER_CHANGED = "leader_changed", "Partitions got another leader, or lost theirs.";
    UNCLEAN_ELECTION = "unclean_election",
        "Partitions got a leader that may lack acknowledged records.";
    ISR_SHRUNK = "isr_shrunk", "Replicas fell out of sync.";
    ISR_EXPANDED = "isr_expanded", "Replicas came back in sync.";
    REASSIGNMENT_STARTED = "reassignment_started", "Partitions began to move to other nodes.";
    REASSIGNMENT_FINISHED = "reassignment_finished", "Partitions reached their new replicas.";
    REASSIGNMENT_CANCELLED = "reassignment_cancelled", "A move of partitions was given up.";
    VERSION_CHANGED = "version_changed", "The metadata version, or another feature level, changed.";
    TRANSACTION_TIMED_OUT = "transaction_timed_out",
        "A transaction outlasted its timeout, and was aborted.";
    TRANSACTION_ABORTED = "transaction_aborted", "An operator aborted a transaction.";
}

/// What an event is about. It decides who may see the event.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Subject {
    pub kind: SubjectKind,
    /// The name or id, which is empty for the cluster.
    pub name: String,
}

/// The metadata stores it, so the order of the variants is a format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubjectKind {
    Cluster,
    Node,
    Topic,
    Group,
    Transaction,
    User,
    Acl,
    Quota,
    Schema,
    Mirror,
}

/// Who made a change. The metadata stores it, so the order of variants and fields is a format.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Actor {
    User {
        name: String,
        host: String,
        client_id: Option<String>,
    },
    /// The cluster itself, on this node.
    Cluster {
        node: NodeId,
    },
}

/// Asks for the events that match all of its filters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    /// Asks for the oldest events after this sequence number. Without it, the newest are returned.
    pub after: Option<u64>,
    /// Keeps the events before this sequence number, for paging backwards.
    pub before: Option<u64>,
    pub since: Option<TimestampMs>,
    pub until: Option<TimestampMs>,
    /// An empty list stands for every kind.
    pub kinds: Vec<String>,
    /// Keeps the events about this subject. For a topic, it also keeps the resets of its offsets,
    /// and the summaries of changes to more topics than the history lists one by one.
    pub subject: Option<Subject>,
    /// Keeps the changes that this user made.
    pub user: Option<String>,
    /// The most events to return, up to [`EVENTS_MAX`].
    pub limit: usize,
}

/// One node's reply to a [`Query`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The oldest comes first.
    pub events: Vec<Event>,
    /// Whether the limit left out further matches.
    pub has_more: bool,
    /// The last sequence number that this node has applied. The node with the highest is the most
    /// current.
    pub latest: u64,
    /// The history is complete from this time on. It is `None` if no event was ever discarded.
    pub complete_since: Option<TimestampMs>,
    /// How many of this node's events wait for the metadata quorum, or were dropped while waiting.
    pub unrecorded: u64,
    /// Why the cluster records no history, such as an upgrade that is not finalised.
    pub disabled: Option<String>,
}
