//! The cluster's history: what changed, when, from what to what, and who or which rule changed it.

use purlin_base::types::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

/// The most events in one reply.
pub const EVENTS_MAX: usize = 1_000;

/// One change. It holds no secret, and no record's content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The event's position in the history, which is the same on every node.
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

/// Every kind of event, with its meaning.
pub const KINDS: &[(&str, &str)] = &[
    ("config_changed", "A config of a topic, a node, a group or the cluster changed."),
    ("leader_changed", "Partitions got another leader, or lost theirs."),
];

/// What an event is about. It decides who may see the event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    pub kind: SubjectKind,
    /// The name or id, which is empty for the cluster.
    pub name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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

/// Who made a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
