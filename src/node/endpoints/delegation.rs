//! Kafka clients within the node, which act for a caller of its HTTP port or console.

use futures::future::BoxFuture;
use purlin_base::types::NodeId;
use purlin_broker::handles::Handles;
use purlin_broker::kafka::Delegated;
use purlin_client_core::security::{self, Dialer};
use purlin_client_core::{Address, Cluster, ClusterOptions};
use purlin_metadata::state::configs::advertised;
use purlin_rpc::DelegatedProtocol;
use purlin_security::access::Session;
use purlin_security::tls::Pipe;
use std::io;
use std::sync::Arc;

/// Opens connections to nodes. Requests on those connections run with one caller's session.
struct DelegatingDialer {
    handles: Arc<Handles>,
    /// The caller's identity, and the listener through which it came.
    caller: Session,
}

impl DelegatingDialer {
    /// The node that advertises `address` on the caller's listener. Live nodes are preferred,
    /// because a dead one may have had the same address.
    fn node_at(&self, address: &Address) -> Option<NodeId> {
        // Port 0 marks a made-up address, whose host name contains the node id.
        if address.port == 0 {
            return Delegated::node_of(&address.host);
        }
        let image = self.handles.metadata.image();
        let matching = image.brokers().filter(|broker| {
            advertised::endpoint(image.state(), broker, &self.caller.listener).is_some_and(
                |endpoint| endpoint.host == address.host && endpoint.port == address.port,
            )
        });
        matching
            .map(|broker| broker.id)
            .max_by_key(|id| (*id == self.handles.node, image.is_alive(*id)))
    }
}

impl Dialer for DelegatingDialer {
    fn dial<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Pipe>> {
        Box::pin(async move {
            let node = self
                .node_at(address)
                .ok_or_else(|| io::Error::other("no node has this address"))?;
            self.handles.peers.open_as(node, DelegatedProtocol::Kafka, &self.caller).await
        })
    }
}

/// A client that starts at this node, and whose connections all act as `caller`.
pub(crate) fn connect(
    handles: &Arc<Handles>,
    caller: &Session,
    options: ClusterOptions,
) -> BoxFuture<'static, Result<Arc<Cluster>, purlin_client_core::Error>> {
    let bootstrap = vec![Address::new(Delegated::host_of(handles.node), 0)];
    let dialer =
        Box::new(DelegatingDialer { handles: Arc::clone(handles), caller: caller.clone() });
    Box::pin(Cluster::connect_with(
        ClusterOptions { bootstrap, ..options },
        security::delegated(dialer),
    ))
}
