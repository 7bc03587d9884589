//! After an outage, the brokers that it stopped are fenced in one command.
//!
//! If they were fenced one by one, the first would leave the ISR while that still has its minimum
//! size, and so would not enter the ELR. If another is dead, the third would be the only ELR member
//! that can report, and its election would wait for minutes.

use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use std::collections::BTreeSet;

/// The unfenced brokers of which a newly started controller does not know yet whether they run.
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

    /// Records that the broker is known to run, or to have stopped.
    pub(super) fn account_for(&mut self, node: NodeId) {
        self.awaited.remove(&node);
    }

    /// Returns the brokers that stayed silent.
    pub(super) fn close(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.awaited)
    }
}
