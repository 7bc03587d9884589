//! Lets a newly started controller delay fencing until it knows which brokers still run. The
//! brokers that an outage stopped are then fenced together, in one command.
//!
//! Take a partition on the stopped brokers A, B and C, with a minimum ISR of two. If they were
//! fenced one by one, the ISR would still have its minimum size without A, so only B and C would
//! become eligible leader replicas (ELR). If B then never returns, C is the only ELR member that
//! can report its log to the controller, and the election would wait minutes for a second report.

use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use std::collections::BTreeSet;

/// The unfenced brokers whose liveness a newly started controller has not confirmed yet.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedBrokers {
    /// The brokers that are not yet known to run or to have stopped.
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

    /// Ends the wait, and returns the brokers that were never confirmed.
    pub(super) fn take_remaining(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.awaited)
    }
}
