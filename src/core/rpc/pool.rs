//! A node's connections to other nodes, which are opened when they are first used.
//!
//! Invariant: the pool has at most one connection of each class to a node, apart from the direct
//! ones that relaying needs.

use super::connect::dial::{self, Alive, Own, dial, hello_of_nobody, name_the_port};
use super::connect::peer::{
    BulkPeer, ControlPeer, Origin, RaftPeer, SlotsOf, call_over, fits, start,
};
use super::connect::relay::{Hop, Relay};
use super::handshake::{Class, Identity};
use super::live::{Disconnected, Live};
use super::protocol::Protocol;
use super::service::{
    ClusterRequest, ClusterResponse, RaftRequest, RaftResponse, ReplicaRequest, ReplicaResponse,
};
use super::transport::End;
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
    own: Arc<Own>,
    pub(super) live: Arc<Live>,
    pub(super) relay: Arc<Relay>,
    pub(super) tunnels: Arc<Tunnels>,
    slots: Arc<Slots>,
}

#[derive(Debug, Default)]
struct Slots {
    raft: SlotsOf<RaftRequest, RaftResponse>,
    control: SlotsOf<ClusterRequest, ClusterResponse>,
    bulk: SlotsOf<ReplicaRequest, ReplicaResponse>,
}

impl Pool {
    /// Makes new bulk connections take turns to receive responses that exceed their share of
    /// `budget`.
    pub fn limit_memory(&self, budget: MemoryBudget) {
        // Such a frame is too large to be cached, so its turn ends once its records are appended.
        self.live.take_turns_above(budget.share(memory::Pool::RESPONSES));
    }

    /// A pool without connections.
    #[must_use]
    pub fn new(own: Own) -> Self {
        Self::with_trust(own, None)
    }

    /// With `trust`, the pool and its [`Server`](super::Server) use mutual TLS.
    pub fn with_trust(own: Own, trust: Option<Arc<Trust>>) -> Self {
        let own = Arc::new(own);
        let live = Live::new(trust);
        let relay = Relay::new(Arc::clone(&own), Arc::clone(&live));
        Self { own, live, relay, tunnels: Arc::default(), slots: Arc::default() }
    }

    /// Sets the protocol versions of new connections, in both directions.
    pub fn speak(&self, protocol: Protocol) {
        *self.live.protocol.lock() = protocol;
    }

    /// The rpc address of the last member that called with no protocol version in common.
    pub fn older_caller(&self) -> Option<String> {
        self.live.older_caller.lock().clone()
    }

    pub(super) fn origin(&self) -> Origin<'_> {
        (&self.own, &self.live, Some(&self.relay))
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
        dial::identify(address, self.live.trust.as_deref()).await
    }

    /// The nodes with open connections, in either direction.
    pub fn connected(&self) -> Vec<NodeId> {
        self.live.nodes()
    }

    /// Who this process is.
    #[must_use]
    pub fn own(&self) -> &Own {
        &self.own
    }

    /// Who this process is, as it tells others.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity {
            cluster_id: self.own.cluster_id,
            node_id: self.own.node_id,
            incarnation: self.own.incarnation,
            version: dial::release(),
        }
    }

    /// Raft calls to `node`, which is reached at `address` (`host:port`). Nothing is connected until
    /// the first call; a lost connection is made again by the next one.
    #[must_use]
    pub fn raft(&self, node: NodeId, address: &str) -> RaftPeer {
        RaftPeer(self.slots.raft.of(node, address, Class::Raft, self.origin()))
    }

    /// Control calls to `node`, as [`Pool::raft`].
    #[must_use]
    pub fn control(&self, node: NodeId, address: &str) -> ControlPeer {
        ControlPeer(self.slots.control.of(node, address, Class::Control, self.origin()))
    }

    /// Replica calls to `node`, as [`Pool::raft`]. The connection's work is done on the runtime that
    /// its first call is made on.
    #[must_use]
    pub fn bulk(&self, node: NodeId, address: &str) -> BulkPeer {
        BulkPeer(self.slots.bulk.of(node, address, Class::Bulk, self.origin()))
    }

    /// Subscribes to lost connections. A subscriber that falls behind loses the oldest events.
    #[must_use]
    pub fn disconnections(&self) -> broadcast::Receiver<Disconnected> {
        self.live.events()
    }

    /// Checks which node is at `address`, within `RPC_PROBE_MS`, or twice that with TLS.
    pub async fn probe(&self, address: &str) -> Alive {
        dial::probe(address, self.live.trust.as_deref()).await
    }

    /// Closes all connections with a node, in both directions. No disconnection is reported.
    pub fn forget(&self, node: NodeId) {
        self.slots.raft.forget(node);
        self.slots.control.forget(node);
        self.slots.bulk.forget(node);
        self.relay.direct.forget(node);
        self.live.evict(node, None);
    }

    #[cfg(test)]
    pub(super) fn live_incarnations(&self) -> Vec<(NodeId, IncarnationId)> {
        self.live.all()
    }

    /// Resets the backoff towards a node that has just connected, because it is evidently up.
    pub(super) fn encourage(&self, node: NodeId) {
        self.slots.raft.encourage(node);
        self.slots.control.encourage(node);
        self.slots.bulk.encourage(node);
        self.relay.direct.encourage(node);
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
    fits(&request, Class::Control)?;
    let until = Instant::now() + deadline;
    let hello = hello_of_nobody(incarnation, rpc);
    let (socket, welcome) = match dial(seed, Class::Control, &hello, trust).await {
        Ok(dialled) => dialled,
        Err(error) => return Err(name_the_port(seed, error).await),
    };
    let channel = start(socket, Class::Control, End::default(), None);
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
