//! Pings every other node, and relays connections through a third node when the direct link to a
//! peer is broken (decision 061).

mod routes;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::{IncarnationId, NodeId};
use purlin_metadata::Image;
use purlin_rpc::{Declined, Hop, Payload, Pool};
use routes::{Ping, Pong, Routes};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Milliseconds between two pings of a peer, at least.
const PING_MS_MIN: u64 = 250;
/// Pings that a node sends per second, at most. Large clusters ping less often.
const PINGS_PER_S_MAX: u64 = 160;
/// Milliseconds that one ping may take, connecting included.
const PING_MS_MAX: u64 = 4_000;

/// Knows which of this node's links to other nodes work, and which are relayed.
#[derive(Debug)]
pub(crate) struct Monitor(Mutex<Routes>);

/// A peer, and the relay through which it is pinged, if any.
type PingRoute = (NodeId, Option<NodeId>);

impl Monitor {
    pub(crate) fn new(own: NodeId) -> Self {
        Self(Mutex::new(Routes::new(own)))
    }

    fn routes(&self) -> MutexGuard<'_, Routes> {
        self.0.lock()
    }

    /// Handles a ping from `sender`, and returns the encoded response (the pong).
    pub(crate) fn respond(&self, sender: NodeId, ping: &Payload) -> Result<Payload, Declined> {
        Ok(Payload::encode(&self.routes().respond(sender, &ping.decode()?)))
    }

    /// The peers whose link is broken, each with the node that relays instead.
    pub(crate) fn detours(&self) -> Vec<(NodeId, NodeId)> {
        self.routes().detours()
    }

    /// Runs until the shutdown.
    pub(crate) async fn run(
        self: Arc<Self>,
        metadata: purlin_metadata::Handle,
        pool: Pool,
        mut shutdown: Shutdown,
    ) {
        let mut task =
            Pinger { monitor: self, pool, peers: BTreeMap::new(), in_flight: Vec::new() };
        let mut pings = FuturesUnordered::new();
        let mut due = Instant::now();
        loop {
            tokio::select! {
                // Responses are handled before the next tick, so that a busy process does not count
                // a peer as silent whose response has already arrived.
                biased;
                () = shutdown.wait() => return,
                Some((route, pong)) = pings.next() => task.on_pong(route, pong),
                () = sleep_until(due) => {
                    task.update_peers(&metadata.image());
                    pings.extend(task.tick_and_ping());
                    metadata.set_links(task.monitor.routes().links());
                    let pause_ms = task.peers.len() as u64 * 1000 / PINGS_PER_S_MAX;
                    due = Instant::now() + Duration::from_millis(pause_ms.max(PING_MS_MIN));
                }
            }
        }
    }
}

/// The state of the task that sends the pings.
struct Pinger {
    monitor: Arc<Monitor>,
    /// This node's connections to other nodes.
    pool: Pool,
    peers: BTreeMap<NodeId, Peer>,
    /// The pings in flight: at most one for each route.
    in_flight: Vec<PingRoute>,
}

/// Another node, as the metadata last described it.
#[derive(Default)]
struct Peer {
    address: String,
    incarnation: Option<IncarnationId>,
    /// The relay that was last set in the pool.
    via: Option<NodeId>,
}

impl Pinger {
    /// Updates the peers from the metadata, as nodes join, restart, move or are removed.
    fn update_peers(&mut self, image: &Image) {
        let state = image.state();
        let mut routes = self.monitor.routes();
        for node in state.nodes().filter(|node| node.id != self.pool.own().node_id) {
            if node.removed {
                self.peers.remove(&node.id);
                routes.forget(node.id);
                continue;
            }
            let incarnation = state.broker(node.id).map(|broker| broker.incarnation);
            let peer = self.peers.entry(node.id).or_default();
            if peer.address != node.rpc || peer.incarnation != incarnation {
                (peer.address, peer.incarnation) = (node.rpc.clone(), incarnation);
                routes.watch(node.id);
            }
        }
        drop(routes);
        self.apply_routes_to_pool();
    }

    /// Returns a ping for each route that has none in flight: the direct route to every peer, and
    /// the relayed one if there is any.
    fn tick_and_ping(&mut self) -> Vec<BoxFuture<'static, (PingRoute, Option<Pong>)>> {
        let ping: Ping = self.monitor.routes().tick();
        self.apply_routes_to_pool();
        let mut pings: Vec<BoxFuture<'static, _>> = Vec::new();
        for (node, peer) in &self.peers {
            for via in [None].into_iter().chain(peer.via.map(Some)) {
                let route = (*node, via);
                if self.in_flight.contains(&route) {
                    continue;
                }
                self.in_flight.push(route);
                let calls = match via {
                    None => self.pool.direct(*node, &peer.address),
                    Some(_) => self.pool.control(*node, &peer.address),
                };
                let ping = Payload::encode(&ping);
                pings.push(Box::pin(async move {
                    let pong = calls.ping(ping, Duration::from_millis(PING_MS_MAX)).await;
                    (route, pong.and_then(|pong| pong.decode()).ok())
                }));
            }
        }
        pings
    }

    fn on_pong(&mut self, route: PingRoute, pong: Option<Pong>) {
        self.in_flight.retain(|open| *open != route);
        let Some(pong) = pong else { return };
        let mut routes = self.monitor.routes();
        match route {
            (node, None) => routes.on_direct_pong(node, &pong),
            (node, Some(via)) => routes.on_relayed_pong(node, via, &pong),
        }
        let has_changed = self.peers.iter().any(|(node, peer)| routes.via(*node) != peer.via);
        drop(routes);
        if has_changed {
            self.apply_routes_to_pool();
        }
    }

    /// Tells the pool the current routes.
    fn apply_routes_to_pool(&mut self) {
        let routes = self.monitor.routes();
        for (node, peer) in &mut self.peers {
            let via = routes.via(*node);
            match (std::mem::replace(&mut peer.via, via) != via, via) {
                (false, _) => {}
                (true, Some(via)) => purlin_base::warn!(%node, %via, "a link is broken; relaying"),
                (true, None) => purlin_base::info!(%node, "connections to a node are direct again"),
            }
        }
        drop(routes);
        let mut hops = BTreeMap::new();
        for (target, peer) in &self.peers {
            let node = peer.via.filter(|via| self.peers.contains_key(via)).unwrap_or(*target);
            hops.insert(*target, Hop { node, address: self.peers[&node].address.clone() });
        }
        self.pool.set_routes(hops);
    }
}
