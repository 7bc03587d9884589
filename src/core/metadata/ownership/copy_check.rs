//! How a node at a new address tells whether it is a copy: it asks its seeds and its stored peers
//! who they are, in rounds that do not overlap.

use super::Process;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_base::types::mutant::Mutant;
use std::collections::BTreeSet;

/// The processes of this cluster that responded in one round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Round {
    pub at_seeds: BTreeSet<Process>,
    /// The processes at the addresses in the directory's metadata, which include the node's former
    /// address.
    pub at_stored_addresses: BTreeSet<Process>,
    pub has_silent_seed: bool,
}

/// What the rounds so far have shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyCheckOutcome {
    /// Nothing suggests a copy.
    Clear,
    /// Another round is needed before the node may vote.
    QueryAgain,
    /// Two processes with this id were alive at the same time.
    Duplicate(NodeId),
}

/// Detects, over several rounds, whether this process runs on a copied data directory.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CopyCheck {
    local_process: Process,
    previous: BTreeSet<Process>,
}

impl CopyCheck {
    pub fn new(local_process: Process) -> Self {
        Self { local_process, previous: BTreeSet::new() }
    }

    /// Evaluates the next round. `may_wait` is false once silent seeds have had their time to
    /// start.
    pub fn observe(&mut self, round: &Round, may_wait: bool) -> CopyCheckOutcome {
        let responded = round.at_seeds.union(&round.at_stored_addresses).copied();
        let others: BTreeSet<Process> =
            responded.filter(|process| *process != self.local_process).collect_tree();
        // This process was alive throughout, so one response proves the overlap.
        if others.iter().any(|process| process.node == self.local_process.node) {
            return CopyCheckOutcome::Duplicate(self.local_process.node);
        }
        if Mutant::OnlyOwnIdCompared.is_active() {
            return CopyCheckOutcome::Clear;
        }
        // A node that restarts during a round responds as two processes. Those that respond in two
        // rounds were both alive between them.
        let is_confirmed = |process: &&Process| {
            self.previous.contains(process) || Mutant::RestartTakenForCopy.is_active()
        };
        if let Some(node) = shared_id(others.iter().filter(is_confirmed)) {
            return CopyCheckOutcome::Duplicate(node);
        }
        let is_suspected = shared_id(others.iter()).is_some();
        self.previous = others;
        if is_suspected || (may_wait && self.may_have_starting_copies(round)) {
            CopyCheckOutcome::QueryAgain
        } else {
            CopyCheckOutcome::Clear
        }
    }

    /// Whether the cluster runs at its stored addresses, and no seed leads to it. The silent seeds
    /// may then be other copies, which are the only evidence while this node's original is down.
    fn may_have_starting_copies(&self, round: &Round) -> bool {
        let peers =
            || round.at_stored_addresses.iter().filter(|process| **process != self.local_process);
        round.has_silent_seed
            && peers().next().is_some()
            && !peers().any(|process| round.at_seeds.contains(process))
            && !Mutant::SeedsNotAwaited.is_active()
    }
}

/// An id that two of these distinct processes have.
fn shared_id<'a>(processes: impl Iterator<Item = &'a Process>) -> Option<NodeId> {
    let mut seen = BTreeSet::new();
    processes.map(|process| process.node).find(|node| !seen.insert(*node))
}
