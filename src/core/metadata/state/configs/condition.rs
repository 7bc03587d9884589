//! The condition of each node's storage, as that node publishes it in one of its broker configs.
//!
//! A node with slow or failed storage is chosen as a leader, or for a new replica, only if no other
//! node can be. A slow node also stays out of the ISRs that do not need it.

use super::ConfigResource;
use crate::state::State;
use purlin_base::types::NodeId;
use purlin_settings::broker::PUBLISHED_CONDITION;

/// A problem with a node's storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The node's disk syncs are so slow that they delay writes.
    Slow,
    /// The node can open no log.
    Failed,
}

impl Condition {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Slow => "slow",
            Self::Failed => "failed",
        }
    }

    fn is_published(self, state: &State, node: NodeId) -> bool {
        let configs = state.configs(&ConfigResource::Broker(node));
        configs
            .and_then(|configs| configs.get(PUBLISHED_CONDITION.name))
            .is_some_and(|text| text == self.name())
    }

    /// The condition that the node has published. `Slow` is ignored if most nodes are slow, because
    /// avoiding them then gains nothing.
    pub(crate) fn of(state: &State, node: NodeId) -> Option<Self> {
        let published = [Self::Slow, Self::Failed]
            .into_iter()
            .find(|condition| condition.is_published(state, node))?;
        let count_with_condition =
            || state.brokers().filter(|broker| published.is_published(state, broker.id)).count();
        (published == Self::Failed || 2 * count_with_condition() <= state.broker_count())
            .then_some(published)
    }
}
