//! Reaches a single-node cluster through its bootstrap address when the advertised address does not
//! work, as behind a mapped port.

use super::reach::HEAD_START;
use super::{Cluster, State};
use crate::connection::{Connection, ConnectionOptions};
use crate::{Address, Error};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::api_versions::ApiVersionsRequest;
use purlin_base::protocol::messages::metadata::MetadataRequest;
use std::time::Duration;

/// From this version of ApiVersions on, a broker checks the cluster id and node id that the request
/// names (KIP-1242).
const IDENTITY_SINCE: i16 = 5;

/// The only node's advertised address, and the address at which it was verified to listen.
#[derive(Debug)]
pub(super) struct Detour {
    advertised: Address,
    actual: Address,
}

impl State {
    /// The address to connect to for a broker that advertises `address`.
    pub(super) fn route(&self, address: &Address) -> Address {
        let detour = self
            .detour
            .as_ref()
            .filter(|detour| detour.advertised == *address && self.snapshot.brokers.len() == 1);
        detour.map_or(address, |detour| &detour.actual).clone()
    }

    /// Returns a bootstrap address that may lead to the node that advertises `address`. The
    /// returned ApiVersions request names the cluster and node, so it succeeds only at that node.
    fn alternative(&self, address: &Address) -> Option<(Address, ApiVersionsRequest)> {
        let node_id =
            self.snapshot.node_at(address).filter(|_| self.snapshot.brokers.len() == 1)?;
        let other = self.any.as_ref().filter(|connection| {
            connection.address() != address && can_verify_identity(connection)
        })?;
        let identity_check = ApiVersionsRequest {
            client_software_name: "purlin".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            cluster_id: Some(self.snapshot.cluster_id.as_deref()?.into()),
            node_id,
            ..Default::default()
        };
        Some((other.address().clone(), identity_check))
    }
}

/// Whether the broker can confirm its cluster id and node id in ApiVersions.
fn can_verify_identity(connection: &Connection) -> bool {
    connection.version_of::<ApiVersionsRequest>(i16::MAX) >= Some(IDENTITY_SINCE)
}

/// Connects to the broker that advertises `address`. If that is the only node, and the attempt
/// fails or is slow, this tries the bootstrap address, and remembers it if the same node responds
/// there.
pub(super) async fn open(cluster: &Cluster, address: &Address) -> Result<Connection, Error> {
    let address = cluster.lock().route(address);
    let options = cluster.connection_options();
    let alternative = cluster.lock().alternative(&address);
    let Some((other, identity_check)) = alternative else {
        return Connection::open(&address, &options, &cluster.security).await;
    };
    let options = &options;
    let identity_check = &identity_check;
    let verified = |address: Address| async move {
        let connection = Connection::open(&address, options, &cluster.security).await?;
        if can_verify_identity(&connection)
            && connection.call(identity_check).await?.error_code == ErrorCode::None
        {
            return Ok(connection);
        }
        Err(wrong_broker_error(address))
    };
    let mut direct = Box::pin(verified(address.clone()));
    let failure = match tokio::time::timeout(HEAD_START, &mut direct).await {
        Ok(Ok(connection)) => return Ok(connection),
        Ok(Err(error)) => Some(error),
        Err(_) => None,
    };
    match (Box::pin(verified(other.clone())).await, failure) {
        (Ok(connection), _) => {
            cluster.lock().detour = Some(Detour { advertised: address, actual: other });
            Ok(connection)
        }
        (Err(_), Some(error)) => Err(error),
        (Err(_), None) => direct.await,
    }
}

fn wrong_broker_error(address: Address) -> Error {
    Error::Disconnected { address, cause: "another broker listens there".to_owned() }
}

/// Connects to `address` itself, without redirecting to a bootstrap address. In a single-node
/// cluster, the advertised address may lead to a different cluster, so the cluster id is checked
/// unless `address` is in the bootstrap list.
pub(super) async fn open_direct(
    cluster: &Cluster,
    address: &Address,
    options: &ConnectionOptions,
) -> Result<Connection, Error> {
    let connection = Connection::open(address, options, &cluster.security).await?;
    let expected = {
        let state = cluster.lock();
        let is_uncertain =
            state.snapshot.brokers.len() == 1 && !cluster.options.bootstrap.contains(address);
        state.snapshot.cluster_id.clone().filter(|_| is_uncertain)
    };
    let Some(expected) = expected else { return Ok(connection) };
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let waited_ms = options.connect_timeout_ms;
    let response = tokio::time::timeout(
        Duration::from_millis(waited_ms),
        connection.call(&request),
    )
    .await
    .map_err(|_| Error::Timeout {
        address: address.clone(),
        what: "Metadata",
        waited_ms,
    })??;
    if response.cluster_id.as_deref() != Some(&*expected) {
        return Err(wrong_broker_error(address.clone()));
    }
    Ok(connection)
}

/// The advertised address that this client replaced with a bootstrap address. The advertised
/// address is tried once more, and the result is `None` if it works now.
pub async fn bypassed(cluster: &Cluster) -> Option<Address> {
    let address = cluster.lock().detour.as_ref()?.advertised.clone();
    open_direct(cluster, &address, &cluster.connection_options()).await.is_err().then_some(address)
}
