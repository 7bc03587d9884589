//! A node's connections to other nodes, which are opened when they are first used.
//!
//! A connection's *class* says whether it carries Raft, control or bulk (replication) calls. If a
//! node cannot be reached directly, other nodes *relay* the connections to it.
//!
//! Invariant: the pool has at most one connection of each class to a node. It may also have a
//! control connection that is never relayed (see `Pool::direct`), on which it tests the direct link
//! or asks that node to relay.

use super::connect::dial::{
    self, LocalIdentity, ProbeResponse, anonymous_hello, detect_kafka_port, dial,
};
use super::connect::peer::{
    BulkPeer, ControlPeer, DialContext, PeerSlots, RaftPeer, call_over, check_size, start_client,
};
use super::connect::relay::{Hop, Relay};
use super::connection_table::{ConnectionTable, Disconnected};
use super::handshake::{Class, Identity};
use super::protocol::Protocol;
use super::service::{
    ClusterRequest, ClusterResponse, RaftRequest, RaftResponse, ReplicaRequest, ReplicaResponse,
};
use super::transport::CloseSignal;
use super::tunnel::Tunnels;
use super::{Error, Payload};
use purlin_base::types::memory::{self, MemoryBudget};
use purlin_base::types::{IncarnationId, NodeId};
use purlin_security::trust::Trust;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;
use tokio::time::Instant;

/// Connections to other nodes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Pool {
    local: Arc<LocalIdentity>,
    pub(super) connection_table: Arc<ConnectionTable>,
    pub(super) relay: Arc<Relay>,
    /// The connections on which this node makes requests for its HTTP callers.
    pub(super) tunnels: Arc<Tunnels>,
    slots: Arc<Slots>,
}

/// For each class, the connection to each node and the state for opening it again.
#[derive(Debug, Default)]
struct Slots {
    raft: PeerSlots<RaftRequest, RaftResponse>,
    control: PeerSlots<ClusterRequest, ClusterResponse>,
    bulk: PeerSlots<ReplicaRequest, ReplicaResponse>,
}

impl Pool {
    /// Limits the memory of new bulk connections. A response may be larger than the whole
    /// `RESPONSES` share of `budget`. The connections then wait for each other, so that only one
    /// such response is in memory at a time.
    pub fn limit_memory(&self, budget: MemoryBudget) {
        // The next such response is read once the previous one is dropped. That happens as soon as
        // its records are appended, because they are too large to be cached.
        self.connection_table.limit_concurrent_frames_above(budget.share(memory::Pool::RESPONSES));
    }

    /// A pool without connections.
    #[must_use]
    pub fn new(local: LocalIdentity) -> Self {
        Self::with_trust(local, None)
    }

    /// A pool without connections. With `trust`, the pool and its [`Server`](super::Server) use
    /// mutual TLS.
    pub fn with_trust(local: LocalIdentity, trust: Option<Arc<Trust>>) -> Self {
        let local = Arc::new(local);
        let connection_table = ConnectionTable::new(trust);
        let relay = Relay::new(Arc::clone(&local), Arc::clone(&connection_table));
        Self { local, connection_table, relay, tunnels: Arc::default(), slots: Arc::default() }
    }

    /// Sets the protocol versions of new connections, in both directions.
    pub fn set_protocol(&self, protocol: Protocol) {
        *self.connection_table.protocol.lock() = protocol;
    }

    /// The rpc address of the last member whose handshake failed because it shares no protocol
    /// version with this node.
    pub fn last_incompatible_caller(&self) -> Option<String> {
        self.connection_table.last_incompatible_caller.lock().clone()
    }

    pub(super) fn dial_context(&self) -> DialContext<'_> {
        (&self.local, &self.connection_table, Some(&self.relay))
    }

    /// Sets the next hop to each peer. Calls in flight to a peer whose hop changes fail.
    pub fn set_routes(&self, routes: BTreeMap<NodeId, Hop>) {
        for node in self.relay.set_routes(routes) {
            self.slots.raft.reroute(node);
            self.slots.control.reroute(node);
            self.slots.bulk.reroute(node);
            self.tunnels.close(node);
        }
    }

    /// Control calls to `node` on a connection of their own, which is never relayed.
    pub fn direct(&self, node: NodeId, address: &str) -> ControlPeer {
        self.relay.direct(node, address)
    }

    /// Asks which node is at `address`. On a secure node the response is authenticated.
    pub async fn identify(&self, address: &str) -> Result<Identity, Error> {
        dial::identify(address, self.connection_table.trust.as_deref()).await
    }

    /// The nodes with open connections, in either direction.
    pub fn connected(&self) -> Vec<NodeId> {
        self.connection_table.nodes()
    }

    /// The identity and rpc address of this process.
    #[must_use]
    pub fn own(&self) -> &LocalIdentity {
        &self.local
    }

    /// The identity that this process sends when it accepts a connection.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity {
            cluster_id: self.local.cluster_id,
            node_id: self.local.node_id,
            incarnation: self.local.incarnation,
            version: dial::release(),
        }
    }

    /// Raft calls to `node`, which is reached at `address` (`host:port`). Nothing is connected
    /// until the first call; a lost connection is made again by the next one.
    #[must_use]
    pub fn raft(&self, node: NodeId, address: &str) -> RaftPeer {
        RaftPeer(self.slots.raft.of(node, address, Class::Raft, self.dial_context()))
    }

    /// Control calls to `node`, as [`Pool::raft`].
    #[must_use]
    pub fn control(&self, node: NodeId, address: &str) -> ControlPeer {
        ControlPeer(self.slots.control.of(node, address, Class::Control, self.dial_context()))
    }

    /// Replica calls to `node`, as [`Pool::raft`]. The connection's work is done on the runtime
    /// that its first call is made on.
    #[must_use]
    pub fn bulk(&self, node: NodeId, address: &str) -> BulkPeer {
        BulkPeer(self.slots.bulk.of(node, address, Class::Bulk, self.dial_context()))
    }

    /// Subscribes to lost connections. A subscriber that falls behind loses the oldest events.
    #[must_use]
    pub fn disconnections(&self) -> broadcast::Receiver<Disconnected> {
        self.connection_table.events()
    }

    /// Checks which node is at `address`, within `RPC_PROBE_MS`, or twice that with TLS.
    pub async fn probe(&self, address: &str) -> ProbeResponse {
        dial::probe(address, self.connection_table.trust.as_deref()).await
    }

    /// Closes all connections with a node, in both directions. No disconnection is reported.
    pub fn forget(&self, node: NodeId) {
        self.slots.raft.forget(node);
        self.slots.control.forget(node);
        self.slots.bulk.forget(node);
        self.relay.direct.forget(node);
        self.connection_table.evict(node, None);
    }

    #[cfg(test)]
    pub(super) fn live_incarnations(&self) -> Vec<(NodeId, IncarnationId)> {
        self.connection_table.all()
    }

    /// Resets the backoff towards a node that has just connected, because it is evidently up.
    pub(super) fn reset_backoff(&self, node: NodeId) {
        self.slots.raft.reset_backoff(node);
        self.slots.control.reset_backoff(node);
        self.slots.bulk.reset_backoff(node);
        self.relay.direct.reset_backoff(node);
    }
}

/// Asks the node at `seed` to admit a process that has no node id or cluster id yet. Returns the
/// seed's identity and the response of its [`ControlHandler::admit`](super::ControlHandler::admit).
/// With `trust`, the call uses mutual TLS.
///
/// # Errors
/// See [`Error`].
pub async fn admit(
    seed: &str,
    incarnation: IncarnationId,
    rpc: &str,
    request: Payload,
    deadline: Duration,
    trust: Option<&Trust>,
) -> Result<(Identity, Payload), Error> {
    check_size(&request, Class::Control)?;
    let until = Instant::now() + deadline;
    let hello = anonymous_hello(incarnation, rpc);
    let (socket, welcome) = match dial(seed, Class::Control, &hello, trust).await {
        Ok(dialled) => dialled,
        Err(error) => return Err(detect_kafka_port(seed, error).await),
    };
    let channel = start_client(socket, Class::Control, CloseSignal::default(), None);
    let reply = call_over(
        &channel,
        seed,
        &request,
        until,
        |call| ClusterRequest::Admit { call },
        |response| match response {
            ClusterResponse::Admit(reply) => Some(reply),
            _ => None,
        },
    );
    Ok((welcome.identity, reply.await?))
}
