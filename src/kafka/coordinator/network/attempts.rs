//! Fences calls that write transaction markers, once the sending coordinator has given up on them.
//!
//! A call without a response may still arrive after its retry has ended the transaction. A marker
//! of transaction version 1 has the same epochs as the producer's next transaction, and would
//! wrongly end that transaction too. So a retry has a higher [`Attempt`] than the call that it
//! replaces, and a leader rejects markers whose attempt is below the highest that it has seen from
//! their sender. A call also names the partition's leader epoch, which fences the old call if the
//! retry went to a new leader.

use purlin_base::env::sync::Mutex;
use purlin_base::types::{BrokerEpoch, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// Orders the marker calls of one node. Rejecting one is always safe, because its sender retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Attempt {
    sender: NodeId,
    broker_epoch: BrokerEpoch,
    /// How many calls this process had given up on before.
    abandoned: u64,
}

/// One node's state as a sender of markers (`abandoned`) and as their receiver (`highest`).
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    /// How many of its own calls this process has given up on.
    abandoned: AtomicU64,
    /// The highest attempt of each node that has sent markers here.
    highest: Mutex<BTreeMap<NodeId, Attempt>>,
}

impl Attempts {
    /// The attempt of this node's next call.
    pub(crate) fn current(&self, sender: NodeId, broker_epoch: BrokerEpoch) -> Attempt {
        Attempt { sender, broker_epoch, abandoned: self.abandoned.load(Ordering::SeqCst) }
    }

    /// Notes that a call of this node ended without a response.
    pub(crate) fn abandon(&self) {
        self.abandoned.fetch_add(1, Ordering::SeqCst);
    }

    /// Whether a marker may be appended. Must be called under the partition's lock, so that the
    /// retry's marker cannot land between this check and the append.
    pub(crate) fn admit(&self, attempt: Attempt) -> bool {
        let mut highest = self.highest.lock();
        let highest = highest.entry(attempt.sender).or_insert(attempt);
        *highest = attempt.max(*highest);
        *highest == attempt
    }
}
