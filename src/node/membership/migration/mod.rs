//! Starts a node whose directory has a metadata version from before the previous release (decision
//! 013). Such a cluster needs a migration: one Raft entry that raises its version. The node applies
//! that entry, records the version in `meta.properties`, and only then serves.
//!
//! ```text
//! check_directory ──> Raft only ──> the entry ──> meta.properties ──> snapshot ──> the broker
//!        │                │
//!        └────────────────┴──> exit 2, if an older release runs in a cluster that needs the migration
//! ```
//!
//! `peer_poll` asks the other nodes, `decision` decides, and `waiting` acts. Every step can be
//! repeated, so the next start continues after a crash.
//!
//! Invariant: the checks in this file write nothing.
//!
//! A *joiner* is a node that is joining a cluster, and its *seeds* are the members whose addresses
//! it was given.

mod decision;
mod peer_poll;
mod waiting;

pub(crate) use waiting::Migration;

use crate::Error;
use crate::data_dir::{self, DataDir};
use decision::{Decision, VersionFacts};
use peer_poll::PeerPoll;
use purlin_base::env::disk::Disk;
use purlin_base::env::rng;
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{ClusterId, IncarnationId, NodeId};
use purlin_metadata::Survivor;
use purlin_metadata::state::State;
use purlin_rpc::LocalIdentity;
use purlin_security::trust::{Issuance, Source, Trust};
use purlin_settings::config::{HostPort, NodeConfig};
use purlin_storage::checkpoint::MetaProperties;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

/// The node id with which a joining node asks for a cluster's version before it has an id of its
/// own. An id is needed, because the previous release answers only callers that have one.
const GUEST_NODE_ID: NodeId = NodeId(i32::MAX);

/// Whether the directory belongs to a member, and has a metadata version that needs a migration. A
/// joiner's directory never counts as old, because a joiner gets its metadata from a cluster that
/// needs no migration.
pub(crate) fn has_old_metadata_version(dir: &DataDir) -> bool {
    dir.version_gate().version().needs_migration() && dir.joining().is_none()
}

/// Refuses to start from an old directory while another node runs an older release, unless the
/// cluster needs no migration. Faults of the directory are left to the steps that open it.
pub(crate) async fn check_directory(
    config: &NodeConfig,
    disk: &Arc<dyn Disk>,
) -> Result<(), Error> {
    let root = &config.data_dir;
    let Ok(Some((identity, recorded))) = MetaProperties::read_versioned(disk, root) else {
        return Ok(());
    };
    if !recorded.needs_migration() {
        return Ok(());
    }
    let log = read_log(&**disk, root, &identity);
    let mut addresses = seed_addresses(&config.seeds);
    addresses.extend(log.iter().flat_map(|log| member_addresses(log.state())));
    let logged = log.map_or(recorded, |log| log.state().metadata_version());
    let trust = Trust::load_for_stopped_node(root, identity.node_id).ok().flatten();
    let mut poll = PeerPoll::new(caller_identity(identity.cluster_id, identity.node_id), trust);
    poll.settle(&addresses, VersionFacts::of_directory(recorded, logged)).await
}

/// A joiner that asks about a cluster before it has an id there.
pub(crate) struct Guest {
    /// The id that it calls with: that of its certificate, or else `GUEST_NODE_ID`.
    node: NodeId,
    trust: Option<Arc<Trust>>,
}

impl Guest {
    /// A secure joiner asks with a certificate from `source`, which stays in memory.
    pub(crate) fn new(root: &Path, source: Option<Source>, allows_plaintext: bool) -> Self {
        // A caller must have the id that its certificate names.
        let node = match &source {
            Some(Source::Files(files)) => files.node().ok().flatten().unwrap_or(GUEST_NODE_ID),
            _ => GUEST_NODE_ID,
        };
        // Faults of the certificate are left to the steps that load it.
        let trust = source
            .and_then(|source| Trust::new(root, source, Some(node), Issuance::default()).ok())
            .map(|trust| Arc::new(trust.with_plaintext(allows_plaintext)));
        Self { node, trust }
    }

    /// Refuses to join a cluster that needs a migration, before that cluster admits the node.
    pub(crate) async fn wait_and_check_seeds(&self, seeds: &[HostPort]) -> Result<(), Error> {
        let mut poll = self.poll();
        match poll.settle(&seed_addresses(seeds), joiner_version_facts()).await {
            // No seed has told the version, so the join goes on. The admission request then waits
            // for a controller, or says why the seeds reject this node.
            Err(_) if poll.is_awaiting_response() => Ok(()),
            outcome => outcome,
        }
    }

    /// As [`Self::wait_and_check_seeds`], but asks only once, because the join itself waits for a
    /// controller.
    pub(crate) async fn check_seed_once(&self, seed: &HostPort) -> Result<(), Error> {
        let mut poll = self.poll();
        let facts =
            poll.round(&seed_addresses(std::slice::from_ref(seed)), joiner_version_facts()).await;
        if matches!(facts.decide(), Decision::Refuse) { Err(poll.refusal()) } else { Ok(()) }
    }

    fn poll(&self) -> PeerPoll {
        PeerPoll::new(caller_identity(ClusterId::ZERO, self.node), self.trust.clone())
    }
}

/// As [`Guest::wait_and_check_seeds`], for a node that `seed` has admitted. The check is repeated,
/// because the seed's controller may have been down during the first one.
pub(crate) async fn check_admission(
    own: LocalIdentity,
    seed: HostPort,
    trust: Option<Arc<Trust>>,
) -> Result<(), Error> {
    let node = own.node_id;
    let begun = Instant::now();
    let mut poll = PeerPoll::new(own, trust);
    match poll.settle(&seed_addresses(&[seed]), joiner_version_facts()).await {
        Ok(()) => Ok(()),
        Err(_) if poll.is_awaiting_response() => Err(Error::NoController {
            tried: "the seed has not told the cluster's metadata version".to_owned(),
            waited_s: begun.elapsed().as_secs(),
        }),
        Err(refusal) => Err(Error::NotAMember(format!(
            "{refusal}. This node was admitted as node {node}, and finishes joining after a \
             migration. To finalise with the older release instead, first run `purlin node remove \
             {node}`, and empty this directory"
        ))),
    }
}

/// The version facts of a joining node, which has no metadata of its own.
fn joiner_version_facts() -> VersionFacts {
    VersionFacts::of_directory(MetadataVersion::INITIAL, MetadataVersion::INITIAL)
}

/// The identity with which this process calls other nodes before it has an rpc port.
fn caller_identity(cluster_id: ClusterId, node_id: NodeId) -> LocalIdentity {
    LocalIdentity {
        cluster_id,
        node_id,
        incarnation: IncarnationId(rng::id_bytes()),
        rpc: String::new(),
    }
}

/// The metadata in the Raft log and the snapshots, if it can be read.
fn read_log(disk: &dyn Disk, root: &Path, identity: &MetaProperties) -> Option<Survivor> {
    // An empty path skips the state store, because reading it would write a copy of it into the
    // directory.
    let no_store = Path::new("");
    Survivor::read(disk, &data_dir::raft_dir(root), no_store, identity).ok()
}

fn seed_addresses(seeds: &[HostPort]) -> BTreeSet<String> {
    let mut addresses = BTreeSet::new();
    addresses.extend(seeds.iter().map(HostPort::to_string));
    addresses
}

fn member_addresses(state: &State) -> impl Iterator<Item = String> {
    let members = state.nodes().filter(|node| !node.removed && !node.rpc.is_empty());
    members.map(|node| node.rpc.clone())
}
