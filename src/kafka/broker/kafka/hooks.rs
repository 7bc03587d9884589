//! The services and state that the server for Kafka clients (the *client port*) shares with the
//! rest of the node.

use super::tiered_storage::{Saver, TieredStorage};
use futures::future::BoxFuture;
use purlin_admin_api::audit;
use purlin_admin_api::health::Report;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{Offset, PartitionId};
use purlin_security::access::Session;
use std::fmt;
use std::net::Shutdown;
use std::sync::{Arc, Weak};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;

/// What the node gives to [`super::serve`] besides the context. An absent service is `None`.
#[derive(Debug, Default)]
pub struct Hooks {
    /// The schema registry, which validates produced records.
    pub registry: Option<Arc<dyn super::Registry>>,
    /// The open client connections, which the node can close.
    pub sockets: Arc<ClientSockets>,
    /// Accepts the connections that a node opens for a caller whom it has authenticated itself,
    /// such as a client of the HTTP port.
    pub delegated: Arc<super::Delegated>,
    /// The memory budgets that all clients share.
    pub pools: Arc<super::Pools>,
    /// Records the clients' load and slow requests.
    pub activity: Arc<super::Activity>,
    /// Says whether an outage, such as a lost metadata quorum, limits this node to reads.
    pub read_only: Arc<super::ReadOnly>,
    /// Provides the node's health report, and the measurements that are made on demand.
    pub reporter: Option<Arc<dyn Reporter>>,
    /// Issues join tokens and rotates the CA, on a secure node.
    pub trust: Option<Arc<dyn purlin_security::trust::control::Handler>>,
    /// Serves share groups.
    pub delivery: Option<Arc<crate::delivery::Delivery>>,
    /// Serves the requests that concern tiered storage, such as a restore from it.
    pub tiering: Option<Arc<dyn TieredStorage>>,
    /// Uploads records to the object store before they are deleted, so that the deletion can be
    /// undone.
    pub saver: Option<Arc<dyn Saver>>,
    /// Observes requests and drops responses, under `purlin dev --chaos` only.
    pub tap: Option<Arc<dyn super::Tap>>,
}

/// A partition, and an offset that was committed for it.
pub type CommittedAt = (PartitionId, Offset);

/// The source of the node's health report, and of what is measured on demand.
pub trait Reporter: fmt::Debug + Send + Sync {
    fn report(self: Arc<Self>) -> BoxFuture<'static, Report>;
    /// Serves `purlin cluster verify`, which compares a partition's replicas, and `purlin partition
    /// acknowledge-loss`.
    fn verify(&self, request: audit::Request) -> BoxFuture<'static, audit::Reply>;
    /// The age of the next record after each of these offsets, in milliseconds, where that is
    /// known.
    fn ages_ms(self: Arc<Self>, offsets: Vec<CommittedAt>) -> BoxFuture<'static, Vec<Option<i64>>>;
    /// Authorises and serves a command of an extension. The request and the reply are both JSON.
    fn extension_command(
        &self,
        session: Arc<Session>,
        request: &[u8],
    ) -> BoxFuture<'static, Vec<u8>>;
}

/// Open client connections, which any thread can close even while their tasks are blocked.
#[derive(Debug, Default)]
pub struct ClientSockets {
    clients: Mutex<Vec<Client>>,
    /// Counts the connections that have produced, each of which holds a clone.
    producers: Arc<()>,
}

#[derive(Debug)]
struct Client {
    socket: Weak<OwnedWriteHalf>,
    /// Whether the previous `sweep` ran with `evict` set while this connection was open.
    marked: bool,
}

impl ClientSockets {
    pub(super) fn add(&self, socket: &Arc<OwnedWriteHalf>) {
        let mut clients = self.clients.lock();
        if clients.len() == clients.capacity() {
            clients.retain(|client| client.socket.strong_count() > 0);
        }
        clients.push(Client { socket: Arc::downgrade(socket), marked: false });
    }

    /// Counts a connection as a producer's, until the result is dropped.
    pub(super) fn count_producer(&self) -> Arc<()> {
        Arc::clone(&self.producers)
    }

    /// Whether any open connection has produced records.
    pub fn has_producers(&self) -> bool {
        Arc::strong_count(&self.producers) > 1
    }

    /// Closes the connections that have been open during two consecutive calls with `evict` set. So
    /// a transient reason to evict closes nothing, and short requests such as health checks still
    /// finish.
    pub fn sweep(&self, evict: bool) {
        for client in self.clients.lock().iter_mut() {
            if std::mem::replace(&mut client.marked, evict)
                && evict
                && let Some(socket) = client.socket.upgrade()
            {
                let stream: &TcpStream = (*socket).as_ref();
                // Fails only if the connection is closed already.
                let _ = socket2::SockRef::from(stream).shutdown(Shutdown::Both);
            }
        }
    }
}
