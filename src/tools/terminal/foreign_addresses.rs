//! Finds bootstrap addresses that lead to another cluster than the one that was reached.
//!
//! A client uses the first address that responds, so such a list works until that node is down, and
//! then silently leads to the other cluster. Only the addresses that the cluster does not advertise
//! are probed. An address that does not respond to the probe is ignored.

use futures::future::join_all;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::metadata::MetadataRequest;
use purlin_client_core::connection::Connection;
use purlin_client_core::{Address, Cluster, Error};
use std::time::Duration;

/// The advice for a bootstrap list that names several clusters.
pub const ADVICE: &str = "list the nodes of one cluster only; to make one cluster of them, \
    keep one, and on each other machine stop the node, empty its data directory, which deletes its \
    records, and run purlin node join --seed HOST:PORT with the rpc address of a node that you kept";

/// The addresses that do not belong to the cluster.
pub struct ForeignAddresses {
    /// The message for the user, which names each address and its cluster.
    pub cause: String,
    /// Whether an address reported another cluster id. If it only rejected this client's CA or
    /// login, the conflict is merely suspected.
    pub(super) is_proven: bool,
}

/// Probes, in parallel, the bootstrap addresses that the cluster does not advertise, each for at
/// most `within`.
pub async fn find(cluster: &Cluster, within: Duration) -> Option<ForeignAddresses> {
    let listed = &cluster.options().bootstrap;
    if listed.len() < 2 {
        return None;
    }
    let known = cluster.snapshot();
    let cluster_id = known.cluster_id.as_deref()?;
    let mut probes = Vec::new();
    for address in listed {
        let is_advertised = known.brokers.values().any(|broker| broker.address == *address);
        probes.push(async move {
            if is_advertised {
                return Some(Ok(Some(cluster_id.to_owned())));
            }
            tokio::time::timeout(within, cluster_at(cluster, address)).await.ok()
        });
    }
    let mut same_cluster = Vec::new();
    let mut others = Vec::new();
    let mut is_proven = false;
    for (address, response) in listed.iter().zip(join_all(probes).await) {
        match response {
            Some(Ok(Some(id))) if id == cluster_id => same_cluster.push(address.to_string()),
            Some(Ok(Some(id))) => {
                is_proven = true;
                others.push(format!("{address} is in cluster {id}"));
            }
            // A rejection is reported only if the list has more addresses than the cluster has
            // nodes. Otherwise the address may be an alias of one of the cluster's nodes, and TLS
            // may have failed only because the node's certificate does not list that alias.
            Some(Err(error)) if is_rejection(&error) && known.brokers.len() < listed.len() => {
                others.push(format!("{address} does not share its CA or login ({error})"));
            }
            _ => {}
        }
    }
    let lead = if is_proven { "lead" } else { "seem to lead" };
    let at = same_cluster.first().map(|address| format!(" at {address}")).unwrap_or_default();
    let cause = format!(
        "the bootstrap addresses {lead} to different clusters: this is cluster {cluster_id}{at}, but {}",
        others.join(", and ")
    );
    (!others.is_empty()).then_some(ForeignAddresses { cause, is_proven })
}

/// Asks the broker at `address` for its cluster id.
async fn cluster_at(cluster: &Cluster, address: &Address) -> Result<Option<String>, Error> {
    let options = cluster.connection_options();
    let connection = Connection::open(address, &options, cluster.security()).await?;
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    Ok(connection.call(&request).await?.cluster_id.as_deref().map(str::to_owned))
}

/// Whether a connection failed because of this client's security settings or login.
fn is_rejection(error: &Error) -> bool {
    matches!(error, Error::Settings(_)) || error.code() == Some(ErrorCode::SaslAuthenticationFailed)
}
