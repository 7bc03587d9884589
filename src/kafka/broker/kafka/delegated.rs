//! *Delegated* connections: Kafka connections that a node opens on behalf of an HTTP caller whom it
//! has authenticated itself. The *client port* is the node's server for Kafka clients.
//!
//! Delegated connections arrive from this process or from another node through the rpc port, never
//! through a listener. From then on they are served like any other, so ACLs, quotas and the audit
//! log apply to the caller.

use futures::future::BoxFuture;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_security::access::Session;
use purlin_security::tls::Pipe;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

const HOST_PREFIX: &str = "node-";

/// The entry point through which delegated connections reach the client port.
#[derive(Debug, Default)]
pub struct Delegated {
    /// The client port's acceptor, while that port runs.
    serving: Mutex<Option<Arc<dyn Acceptor>>>,
    /// Each connection of the HTTP port holds a clone of this `Arc`, so its reference count tells
    /// how many are open.
    sockets: Arc<()>,
}

/// Takes delegated connections while the client port runs. It is registered separately, because the
/// node hands out [`Delegated`] before that port exists.
pub(super) trait Acceptor: Debug + Send + Sync {
    /// Serves `pipe` as a connection of `caller`, or closes it if there are too many.
    fn accept(self: Arc<Self>, caller: Session, pipe: Pipe);

    /// Waits for the address's connection quota. False if the new connection must be closed.
    fn admit_connection(&self, address: IpAddr) -> BoxFuture<'_, bool>;
}

/// Unregisters the `Acceptor` when dropped. That releases the acceptor's reference to the broker,
/// even if the node is dropped without an orderly shutdown.
pub(super) struct Registration<'a>(&'a Delegated);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.serving.lock().take();
    }
}

impl Delegated {
    /// The listener name of delegated sessions, which see brokers by id and not by their advertised
    /// addresses. It cannot collide with a real listener, whose name is in upper case.
    pub const LISTENER: &str = "http";

    /// The host that stands for a node on [`Self::LISTENER`].
    pub fn host_of(node: NodeId) -> String {
        format!("{HOST_PREFIX}{node}")
    }

    /// The node that a host from `host_of` stands for.
    pub fn node_of(host: &str) -> Option<NodeId> {
        host.strip_prefix(HOST_PREFIX)?.parse().ok().map(NodeId)
    }

    /// Passes new connections to `acceptor`, until the result is dropped.
    pub(super) fn register(&self, acceptor: Arc<dyn Acceptor>) -> Registration<'_> {
        *self.serving.lock() = Some(acceptor);
        Registration(self)
    }

    /// Serves `pipe` as a connection of `caller`, or closes it if the node takes no more clients.
    pub fn accept(&self, caller: Session, pipe: Pipe) {
        let Some(serving) = self.serving.lock().clone() else { return };
        serving.accept(caller, pipe);
    }

    /// Applies the connection quota to a socket of the HTTP port, and returns `None` if it must
    /// close. Until the result is dropped, Kafka clients may use one file descriptor fewer.
    pub async fn admit_socket(&self, address: IpAddr) -> Option<Arc<()>> {
        let serving = self.serving.lock().clone();
        match serving {
            Some(serving) if !serving.admit_connection(address).await => None,
            _ => Some(Arc::clone(&self.sockets)),
        }
    }

    /// The open connections of the HTTP port.
    pub fn sockets(&self) -> usize {
        Arc::strong_count(&self.sockets) - 1
    }
}
