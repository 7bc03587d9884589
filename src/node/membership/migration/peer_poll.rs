//! Asks the other nodes for their release and their cluster's metadata version, so that a starting
//! node can decide whether its metadata must and may be migrated.

use super::decision::{Decision, OlderNodes, VersionFacts};
use crate::Error;
use crate::release::{self, PREVIOUS_RELEASE};
use futures::future::join_all;
use purlin_base::types::ClusterId;
use purlin_base::types::version::MetadataVersion;
use purlin_rpc::{LocalIdentity, Pool, ProbedNode, Stage};
use purlin_security::trust::Trust;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause between two rounds of questions.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// How long nodes of the previous release get to elect a controller, because only a controller can
/// report the metadata version.
const ELECTION_WAIT: Duration = Duration::from_secs(10);

/// A node that runs, and the address at which it has responded.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) address: String,
    /// The node's response to the probe: its identity, its release and its stage.
    pub(super) sighting: ProbedNode,
}

/// What one process has found out about the others.
#[derive(Debug)]
pub(super) struct PeerPoll {
    /// The identity of the caller. With the cluster id zero, a node of any cluster counts.
    own: LocalIdentity,
    /// The TLS credentials for connections between nodes, if the cluster uses TLS.
    trust: Option<Arc<Trust>>,
    /// The nodes of the latest round, of whatever cluster.
    peers: Vec<Peer>,
    /// The highest metadata version that other nodes have shown the cluster to have reached.
    reported: Option<MetadataVersion>,
    /// When this node began to wait for nodes of the previous release to report the version.
    awaiting_version_since: Option<Instant>,
}

impl PeerPoll {
    pub(super) fn new(own: LocalIdentity, trust: Option<Arc<Trust>>) -> Self {
        Self { own, trust, peers: Vec::new(), reported: None, awaiting_version_since: None }
    }

    /// The nodes of other clusters that responded in the latest round.
    pub(super) fn foreign_nodes(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter().filter(|peer| !self.is_of_own_cluster(peer))
    }

    /// The other members that responded in the latest round.
    pub(super) fn members(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter().filter(|peer| {
            self.is_of_own_cluster(peer) && peer.sighting.identity.node_id != self.own.node_id
        })
    }

    fn is_of_own_cluster(&self, peer: &Peer) -> bool {
        [ClusterId::ZERO, peer.sighting.identity.cluster_id].contains(&self.own.cluster_id)
    }

    /// The members that run release 0.1.4 or an earlier one.
    fn older_members(&self) -> impl Iterator<Item = &Peer> {
        self.members().filter(|peer| peer.sighting.stage == Stage::Older)
    }

    /// Asks at each address once, and adds what it has learnt to `facts`.
    pub(super) async fn round(
        &mut self,
        addresses: &BTreeSet<String>,
        facts: VersionFacts,
    ) -> VersionFacts {
        let peers = join_all(addresses.iter().map(|address| self.probe_peer(address))).await;
        self.peers = peers.into_iter().flatten().collect();
        if self.members().any(|peer| peer.sighting.stage == Stage::Serving) {
            self.reported = self.reported.max(Some(MetadataVersion::PREVIOUS));
        }
        if self.reported.is_none_or(MetadataVersion::needs_migration) {
            let responses =
                join_all(self.previous_release_members().map(|peer| self.query_version(peer)))
                    .await;
            self.reported = self.reported.max(responses.into_iter().flatten().max());
        }
        let is_awaiting_response =
            self.reported.is_none() && self.previous_release_members().next().is_some();
        self.awaiting_version_since =
            is_awaiting_response.then(|| self.awaiting_version_since.unwrap_or_else(Instant::now));
        let older =
            if self.awaiting_version_since.is_some_and(|since| since.elapsed() < ELECTION_WAIT) {
                OlderNodes::BeingQueried
            } else if self.older_members().next().is_some() {
                OlderNodes::Running
            } else {
                OlderNodes::Absent
            };
        VersionFacts { reported: self.reported, older, ..facts }
    }

    /// Repeats `round` until it is clear whether the node may start.
    ///
    /// # Errors
    /// [`Error::OlderRelease`].
    pub(super) async fn settle(
        &mut self,
        addresses: &BTreeSet<String>,
        facts: VersionFacts,
    ) -> Result<(), Error> {
        loop {
            match self.round(addresses, facts).await.decide() {
                Decision::QueryAgain => tokio::time::sleep(PAUSE).await,
                Decision::Refuse => return Err(self.refusal()),
                Decision::Serve | Decision::CatchUp | Decision::Migrate => return Ok(()),
            }
        }
    }

    /// Whether nodes of the previous release are running, but none has reported the cluster's
    /// metadata version yet.
    pub(super) fn is_awaiting_response(&self) -> bool {
        self.awaiting_version_since.is_some()
    }

    /// The error that names the older nodes of the latest round.
    pub(super) fn refusal(&self) -> Error {
        let describe = |peer: &Peer| {
            let node = &peer.sighting.identity;
            let release = node.version.escape_debug();
            format!("node {} at {} runs release {release}", node.node_id, peer.address)
        };
        let nodes: Vec<String> = self.older_members().map(describe).collect();
        Error::OlderRelease { nodes: nodes.join(", ") }
    }

    /// The older members that run at least `PREVIOUS_RELEASE`. Only their cluster can be at the
    /// previous metadata version, so only they are asked for it.
    fn previous_release_members(&self) -> impl Iterator<Item = &Peer> {
        self.older_members()
            .filter(|peer| release::is_at_least(&peer.sighting.identity.version, PREVIOUS_RELEASE))
    }

    /// Probes `address` for a node's identity and release. Returns `None` if no node responds.
    async fn probe_peer(&self, address: &str) -> Option<Peer> {
        let mut sighting = purlin_rpc::probe_upgrade_stage(address, self.trust.as_deref()).await;
        // If the TLS probe fails, a plaintext one follows, so that a running node of an older
        // release does not count as stopped. Such a node names its release to any caller.
        if sighting.is_none() && self.trust.is_some() {
            sighting = purlin_rpc::probe_upgrade_stage(address, None)
                .await
                .filter(|other| other.stage == Stage::Older);
        }
        Some(Peer { address: address.to_owned(), sighting: sighting? })
    }

    /// Asks a peer for the cluster's version. This uses a separate connection pool, because the
    /// node's own pool may refuse to talk to older releases.
    async fn query_version(&self, peer: &Peer) -> Option<MetadataVersion> {
        let requested = &peer.sighting.identity;
        let own = LocalIdentity { cluster_id: requested.cluster_id, ..self.own.clone() };
        let pool = Pool::with_trust(own, self.trust.clone());
        let version = purlin_metadata::query_version(&pool, requested.node_id, &peer.address).await;
        for node in pool.connected() {
            pool.forget(node);
        }
        version
    }
}
