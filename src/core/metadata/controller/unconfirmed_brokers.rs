//! After an outage, the brokers that it stopped are fenced in one command.
//!
//! If they were fenced one by one, the first would leave the ISR while that still has its minimum
//! size, and so would not enter the ELR. If another is dead, the third would be the only ELR member
//! that can report, and its election would wait for minutes.

use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use std::collections::BTreeSet;

/// The unfenced brokers whose liveness a newly started controller has not confirmed yet.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedBrokers {
    awaited: BTreeSet<NodeId>,
}

impl UnconfirmedBrokers {
    pub(super) fn of(brokers: impl Iterator<Item = NodeId>) -> Self {
        Self { awaited: brokers.collect_tree() }
    }

    /// Whether fencing has to wait, because a broker is still unconfirmed.
    pub(super) fn is_waiting(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Records that the broker is known to run, or to have stopped.
    pub(super) fn confirm(&mut self, node: NodeId) {
        self.awaited.remove(&node);
    }

    /// Ends the wait, and returns the brokers that stayed silent.
    pub(super) fn take_remaining(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.awaited)
    }
}
