//! After an outage, the brokers that it stopped are fenced in one command.
//!
//! Fenced one by one, the first would leave the ISR while it still has its minimum, and so not enter
//! the ELR. If another is dead, the third would be a sole witness, and wait for minutes.

use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use std::collections::BTreeSet;

/// The unfenced brokers whose fate a controller that has just started does not know yet.
#[derive(Debug, Default)]
pub(super) struct RollCall {
    awaited: BTreeSet<NodeId>,
}

impl RollCall {
    pub(super) fn of(brokers: impl Iterator<Item = NodeId>) -> Self {
        Self { awaited: brokers.collect_tree() }
    }

    /// Whether fencing has to wait.
    pub(super) fn is_open(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// The broker is known to run, or to have stopped.
    pub(super) fn account_for(&mut self, node: NodeId) {
        self.awaited.remove(&node);
    }

    /// Returns the brokers that stayed silent.
    pub(super) fn close(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.awaited)
    }
}
