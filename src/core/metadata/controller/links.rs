//! Tracks broken links between nodes for one controller term, to move leaders away from them.

use super::super::raft::{Contacts, raft_id};
use super::super::state::links::LeaderMove;
use super::super::{Image, Links};
use purlin_base::types::{NodeId, PartitionIndex, TimestampMs};
use std::sync::Arc;

/// Milliseconds for which the broken links must be unchanged before leaders move.
const SETTLE_MS: u64 = 500;

/// The state of the links as the controller last saw it, and when it next plans leader moves.
pub(super) struct LinkWatch {
    /// What this node knows of the others from their calls and responses.
    contacts: Arc<Contacts>,
    links: Arc<Links>,
    /// The earliest time at which `tick` plans leader moves again.
    due_ms: u64,
    /// The number of applied metadata entries when planning last found no leader to move. Planning
    /// is skipped until that number or the links change.
    idle_at_count: Option<u64>,
    /// The nodes that miss pings, each with the time of its last Raft response when the pings began
    /// to fail.
    silent: Vec<(NodeId, Option<TimestampMs>)>,
}

impl LinkWatch {
    pub(super) fn new(contacts: Arc<Contacts>) -> Self {
        let (links, silent) = Default::default();
        Self { contacts, links, due_ms: 0, idle_at_count: None, silent }
    }

    /// Records the voters whose heartbeats are overdue.
    pub(super) fn note_missed(&self, missed: Vec<NodeId>) {
        self.contacts.set_missed(missed);
    }

    pub(super) fn current(&self) -> &Links {
        &self.links
    }

    fn last_response(&self, node: NodeId) -> (NodeId, Option<TimestampMs>) {
        (node, self.contacts.of(raft_id(node)).map(|contact| contact.last_response))
    }

    /// Whether a node responds neither to pings nor to Raft. That is so if the node's last Raft
    /// response is still the one that `silent` recorded. Failed pings are not enough, because a
    /// live node's port may just have no room for another connection.
    pub(super) fn is_unreachable(&self, node: NodeId) -> bool {
        !self.silent.is_empty() && self.silent.contains(&self.last_response(node))
    }

    /// Returns the leaders to move. Nodes report one fault at different times, so this waits until
    /// the links stop changing.
    pub(super) fn tick(&mut self, now_ms: u64, image: &Image) -> Vec<LeaderMove> {
        let links = self.contacts.links();
        if links != self.links {
            let recorded = |node: &NodeId| self.silent.iter().find(|(id, _)| id == node).copied();
            let silent_since =
                |node: &NodeId| recorded(node).unwrap_or_else(|| self.last_response(*node));
            self.silent = links.unreachable.iter().map(silent_since).collect();
            (self.links, self.due_ms, self.idle_at_count) = (links, now_ms + SETTLE_MS, None);
        }
        if now_ms < self.due_ms || self.idle_at_count == Some(image.applied_count()) {
            return Vec::new();
        }
        let moves = self.links.leader_moves(image.state());
        self.due_ms = now_ms + SETTLE_MS;
        self.idle_at_count = moves.is_empty().then(|| image.applied_count());
        moves
    }

    /// Whether the preferred replica could become leader without `tick` moving the leadership away
    /// again because of a broken link.
    pub(super) fn may_prefer(&self, image: &Image, topic: &str, index: PartitionIndex) -> bool {
        let better = || {
            let topic = image.state().topic_by_name(topic)?;
            let partition = topic.partition(index)?;
            self.links.better_leader(image.state(), topic, partition, *partition.replicas.first()?)
        };
        better().is_none()
    }
}
