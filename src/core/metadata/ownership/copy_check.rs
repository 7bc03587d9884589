//! How a node that starts at a new address tells whether its data directory is a copy of another
//! node's. In rounds that do not overlap, it asks which process runs at each seed (a configured
//! address for finding the cluster) and at each address in its stored metadata.
//!
//! A `Process` is one run of a node: its node id and incarnation id. A seed is *silent* if it does
//! not respond. A `Mutant` is a deliberate bug that only tests can switch on.

use super::Process;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_base::types::mutant::Mutant;
use std::collections::BTreeSet;

/// The processes of this cluster that responded in one round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Round {
    /// The processes that responded at the seeds' addresses.
    pub at_seeds: BTreeSet<Process>,
    /// The processes at the addresses in the directory's metadata, which include the node's former
    /// address.
    pub at_stored_addresses: BTreeSet<Process>,
    /// Whether a seed did not respond.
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
    /// The other processes that responded in the previous round.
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
        // One response from another process with this node's id proves a duplicate, because this
        // process was alive during the whole round.
        if others.iter().any(|process| process.node == self.local_process.node) {
            return CopyCheckOutcome::Duplicate(self.local_process.node);
        }
        if Mutant::OnlyOwnIdCompared.is_active() {
            return CopyCheckOutcome::Clear;
        }
        // A duplicate of another node's id counts only if both processes responded in two rounds,
        // which proves that both were alive in between. A node that merely restarts during a round
        // also responds as two processes.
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

    /// Whether a silent seed may be another copy that is still starting: peers respond at their
    /// stored addresses, but none of them is at a seed. Waiting for that seed matters if the node
    /// from which this directory was copied is down. This node's own id then has no duplicate, so
    /// the only evidence is a second copied node that responds at the same time as its original.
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
