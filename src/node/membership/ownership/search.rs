//! Looks for two processes with one node id, which shows that a data directory was copied. A node
//! that starts at a new address asks its seeds and the peers in its stored metadata who they are,
//! in rounds, and a [`CopyCheck`] judges the responses. The seeds are the configured addresses
//! through which a node finds its cluster.

use futures::future::join_all;
use purlin_base::types::{ClusterId, NodeId};
use purlin_metadata::ownership::{CopyCheck, CopyCheckOutcome, Process, Round};
use purlin_rpc::Identity;
use purlin_security::trust::Trust;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long the search waits for seeds that do not respond. Such a seed may be another copied node
/// that is still starting.
const SEEDS_WAIT: Duration = Duration::from_secs(1);
/// The most rounds of queries before the node starts voting in Raft. Later rounds run while it
/// registers as a broker.
const FIRST_ROUNDS_MAX: usize = 20;
/// The pause between rounds that hold up the start.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The pause between rounds while the node waits for its registration.
const LATER_PAUSE: Duration = Duration::from_millis(500);

/// One process's search for duplicates.
pub(super) struct Search {
    cluster_id: ClusterId,
    /// This process's node id and incarnation.
    own: Process,
    check: CopyCheck,
    seeds: Vec<String>,
    /// The other nodes' addresses in this node's stored metadata.
    peers: Vec<String>,
    /// The certificates for TLS between nodes, or `None` on a plaintext node.
    trust: Option<Arc<Trust>>,
    /// Who responded where in the latest round.
    responses: Vec<(String, Process)>,
}

impl Search {
    pub(super) fn new(
        identity: &Identity,
        seeds: Vec<String>,
        peers: Vec<String>,
        trust: Option<Arc<Trust>>,
    ) -> Self {
        let own = process(identity);
        let check = CopyCheck::new(own);
        let cluster_id = identity.cluster_id;
        Self { cluster_id, own, check, seeds, peers, trust, responses: Vec::new() }
    }

    /// Asks until the node may vote. Returns the evidence of a duplicate, if there is any.
    pub(super) async fn before_voting(&mut self) -> Option<String> {
        let begun = Instant::now();
        for _ in 0..FIRST_ROUNDS_MAX {
            let round = self.query().await;
            match self.check.observe(&round, begun.elapsed() < SEEDS_WAIT) {
                CopyCheckOutcome::Clear => break,
                CopyCheckOutcome::QueryAgain => sleep(FIRST_PAUSE).await,
                CopyCheckOutcome::Duplicate(node) => return Some(self.evidence(node)),
            }
        }
        None
    }

    /// Asks until it finds a duplicate, and returns the evidence.
    pub(super) async fn until_found(&mut self) -> String {
        loop {
            sleep(LATER_PAUSE).await;
            let round = self.query().await;
            if let CopyCheckOutcome::Duplicate(node) = self.check.observe(&round, false) {
                return self.evidence(node);
            }
        }
    }

    /// Runs one round: asks all seeds and peers who they are.
    async fn query(&mut self) -> Round {
        let mut addresses = BTreeSet::new();
        addresses.extend(self.seeds.iter().chain(&self.peers));
        let trust = self.trust.as_deref();
        let querying = addresses.iter().map(|address| purlin_rpc::who_responds(address, trust));
        let responses = join_all(querying).await;
        let mut round = Round::default();
        self.responses.clear();
        for (address, response) in addresses.into_iter().zip(responses) {
            let is_seed = self.seeds.contains(address);
            round.has_silent_seed |= is_seed && response.is_none();
            let Some(responder) =
                response.filter(|responder| responder.cluster_id == self.cluster_id)
            else {
                continue;
            };
            let responder = process(&responder);
            round.at_seeds.extend(is_seed.then_some(responder));
            round.at_stored_addresses.extend(self.peers.contains(address).then_some(responder));
            self.responses.push((address.clone(), responder));
        }
        round
    }

    /// Says, for an error message, where other processes with the id `node` responded.
    fn evidence(&self, node: NodeId) -> String {
        let others = self
            .responses
            .iter()
            .filter(|(_, responder)| responder.node == node && *responder != self.own);
        let addresses: Vec<&str> = others.map(|(address, _)| address.as_str()).collect();
        let also = if node == self.own.node { "also " } else { "" };
        format!("node {node} {also}ran at {}", addresses.join(" and at "))
    }
}

fn process(identity: &Identity) -> Process {
    Process { node: identity.node_id, incarnation: identity.incarnation }
}
