//! The parts of an event: what changed, and who or which rule changed it.
//!
//! These types are stored in the Raft log and in snapshots, so the order of their fields is part of
//! the format. So is that of the variants of `Actor` and `SubjectKind`.

use purlin_admin_api::events::{Actor, Event, Subject, SubjectKind};
use purlin_base::types::{NodeId, TimestampMs};
use purlin_security::access::Session;
use serde::{Deserialize, Serialize};
use std::fmt::Display;

/// The most bytes that are kept of a text. Names that ACLs are checked against are kept whole.
const TEXT_BYTES_MAX: usize = 512;

fn excerpt(text: impl Display) -> String {
    let mut text = text.to_string();
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX - '…'.len_utf8()));
        text.push('…');
        text.shrink_to_fit();
    }
    text
}

/// What changed, without when and by whom.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[must_use]
pub struct Draft {
    pub(crate) kind: String,
    pub(crate) subject: Subject,
    /// A topic that the event names besides its subject.
    pub(crate) topic: Option<String>,
    pub(crate) detail: Option<String>,
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
    pub(crate) reason: Option<String>,
    /// Whether the event stands for changes to topics that are not listed one by one.
    pub(crate) summarises_topics: bool,
}

impl Draft {
    /// An event of one of the kinds in [`purlin_admin_api::events::kind`].
    pub fn new(kind: &str, subject: SubjectKind, name: impl Display) -> Self {
        Self {
            kind: kind.to_owned(),
            subject: Subject { kind: subject, name: name.to_string() },
            topic: None,
            detail: None,
            from: None,
            to: None,
            reason: None,
            summarises_topics: false,
        }
    }

    /// Says what changed about the subject.
    pub fn detail(self, detail: impl Display) -> Self {
        Self { detail: Some(excerpt(detail)), ..self }
    }

    /// Sets the earlier value, if there was one.
    pub fn was(self, value: Option<impl Display>) -> Self {
        Self { from: value.map(excerpt), ..self }
    }

    /// Sets the later value, if there is one.
    pub fn became(self, value: Option<impl Display>) -> Self {
        Self { to: value.map(excerpt), ..self }
    }

    /// Gives a reason that is more precise than that of the whole change.
    pub fn because(self, reason: impl Display) -> Self {
        Self { reason: Some(excerpt(reason)), ..self }
    }

    /// Notes that the event also concerns a topic, which its reader must be allowed to describe.
    pub fn in_topic(self, topic: &str) -> Self {
        Self { topic: Some(topic.to_owned()), ..self }
    }

    /// One of the kinds in [`purlin_admin_api::events::kind`], or a kind of a later release.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// What the event is about.
    #[must_use]
    pub fn subject(&self) -> &Subject {
        &self.subject
    }

    /// The topic of [`Self::in_topic`].
    #[must_use]
    pub fn topic(&self) -> Option<&str> {
        self.topic.as_deref()
    }
}

/// Who or which rule asks for a change. The default is this node, for no particular reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct Cause {
    actor: Option<Actor>,
    reason: Option<String>,
    /// The reason for the change of each node, where one proposal changes several.
    node_reasons: Vec<(NodeId, String)>,
}

impl Cause {
    /// The user of a session.
    pub fn user(session: &Session, client_id: Option<&str>) -> Self {
        let actor = Actor::User {
            name: excerpt(session.principal.name()),
            host: session.address.to_string(),
            client_id: client_id.map(excerpt),
        };
        Self { actor: Some(actor), ..Self::default() }
    }

    /// A rule of the cluster, in words that complete "because".
    pub fn rule(reason: impl Display) -> Self {
        Self::default().because(reason)
    }

    /// Adds a reason, in words that complete "because".
    pub fn because(self, reason: impl Display) -> Self {
        Self { reason: Some(excerpt(reason)), ..self }
    }

    /// Rules that concern single nodes. Each reason calls its node "it".
    pub(crate) fn of_nodes(node_reasons: Vec<(NodeId, String)>) -> Self {
        let reasons = node_reasons.iter().map(|(node, reason)| format!("node {node}: {reason}"));
        let reason = excerpt(reasons.collect::<Vec<_>>().join("; "));
        Self { actor: None, reason: Some(reason), node_reasons }
    }

    /// Adds a reason, unless a user or another rule explains the change already.
    pub fn unless_explained(self, reason: impl Display) -> Self {
        let is_explained = self.reason.is_some() || matches!(self.actor, Some(Actor::User { .. }));
        if is_explained { self } else { self.because(reason) }
    }

    /// Names `node` as the actor, unless there is one.
    pub(crate) fn on(self, node: NodeId) -> Self {
        Self { actor: self.actor.or(Some(Actor::Cluster { node })), ..self }
    }

    /// The origin of a change that `node` makes at `time`.
    pub(crate) fn into_origin(self, node: NodeId, time: TimestampMs) -> Origin {
        let Self { actor, reason, node_reasons } = self;
        Origin { time, actor: actor.unwrap_or(Actor::Cluster { node }), reason, node_reasons }
    }
}

/// When and why a proposal was made. The fields are those of [`Cause`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    time: TimestampMs,
    actor: Actor,
    reason: Option<String>,
    node_reasons: Vec<(NodeId, String)>,
}

impl Origin {
    /// Whether neither a user nor a stated rule explains the change.
    pub(super) fn is_unexplained(&self) -> bool {
        self.reason.is_none() && matches!(self.actor, Actor::Cluster { .. })
    }

    pub(super) fn reason_for(&self, node: NodeId) -> Option<&str> {
        self.node_reasons.iter().find(|(id, _)| *id == node).map(|(_, reason)| reason.as_str())
    }

    /// Completes a draft with this origin.
    pub(crate) fn attribute(&self, mut draft: Draft) -> Occurrence {
        draft.reason = draft.reason.or_else(|| self.reason.clone());
        Occurrence { time: self.time, actor: self.actor.clone(), draft }
    }
}

/// An event without its place in the history.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Occurrence {
    pub(crate) time: TimestampMs,
    pub(crate) actor: Actor,
    pub(crate) draft: Draft,
}

impl Occurrence {
    pub(super) fn to_event(&self, sequence: u64) -> Event {
        let Draft { kind, subject, detail, from, to, reason, .. } = self.draft.clone();
        let actor = self.actor.clone();
        Event { sequence, time: self.time, kind, subject, detail, from, to, actor, reason }
    }
}
