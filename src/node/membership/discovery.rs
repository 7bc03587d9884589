//! Finds members that returned at new addresses, and notices when `node recover` has rebuilt the
//! cluster without this node. Such a recovery gives the cluster a new id, from which a node can
//! tell that the cluster is a later *generation* of its own.

use super::broker::{Broker, ExitReason};
use futures::future::{join, join_all};
use purlin_base::env::coalesced_timer;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::ClusterId;
use purlin_settings::config::HostPort;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which a node without a controller asks its seeds who they are.
const DISCOVERY_MS: u64 = 300;

/// Until the shutdown, asks the seeds for their cluster and node ids whenever this node is fenced
/// or has lost the controller. The seeds are the configured addresses of other nodes.
pub(crate) async fn run(broker: Arc<Broker>, seeds: Vec<HostPort>, mut shutdown: Shutdown) {
    let checking = broker.seeds.watch(&broker, &seeds);
    let seeds: Vec<String> = seeds.iter().map(HostPort::to_string).collect();
    let searching = async {
        loop {
            if let Some(exit_reason) = broker.peers.superseded() {
                broker.require_exit(exit_reason);
            }
            let unfenced = broker.status().borrow().unfenced;
            if !unfenced || broker.metadata.is_isolated() {
                join_all(seeds.iter().map(|seed| query(&broker, seed))).await;
            }
            coalesced_timer::sleep(Duration::from_millis(DISCOVERY_MS)).await;
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        ((), ()) = join(searching, checking) => {}
    }
}

/// Identifies one seed. Notes its address if it is a member, and makes this node exit if the seed's
/// cluster is a later generation.
async fn query(broker: &Broker, seed: &str) {
    let Ok(identity) = broker.peers.identify(seed).await else { return };
    let ours = broker.metadata.image().cluster_id();
    if identity.cluster_id == ours {
        broker.metadata.note_node_address(identity.node_id, seed);
    } else if let Some(exit_reason) = superseded(seed, identity.cluster_id, ours) {
        broker.require_exit(exit_reason);
    }
}

/// Why this node must stop, if the cluster at `address` is a later generation of its own.
pub(crate) fn superseded(address: &str, theirs: ClusterId, ours: ClusterId) -> Option<ExitReason> {
    theirs.supersedes(ours).then(|| {
        ExitReason::Permanent(format!(
            "the cluster was recovered as {theirs}, and this node belongs to the previous \
             generation. If it was kept as a survivor, run `purlin node recover --data-dir DIR \
             --seed {address}`; otherwise join with an empty directory"
        ))
    })
}
