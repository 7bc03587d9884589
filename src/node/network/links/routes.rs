//! Decides which links are broken, and which peer relays around each. Its inputs are ticks and ping
//! responses, and it does no I/O.
//!
//! A node asks its peers about the nodes that it cannot reach. In its response, the peer *offers*
//! to relay traffic to those that it can reach. It offers only nodes that have just responded to
//! it. Otherwise the survivors of a dead node would keep offering each other ever longer routes to
//! it. A *tick* is one ping interval, and a *pong* is the response to a ping. A link is the direct
//! connection between two nodes.

use crate::limits::links::{BROKEN_PINGS, SUSPECT_PINGS, UNREACHABLE_PINGS};
use purlin_base::types::NodeId;
use purlin_metadata::Links;
use purlin_rpc::limits::RELAYS_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A relay is given up after this many pings through it without a response, even if its peer still
/// offers it.
const RELAY_SILENT_PINGS_MAX: u32 = 16;
/// How many direct responses in a row a peer must give before this node offers to relay traffic to
/// it.
const STEADY_PINGS: u32 = 4;
/// Traffic returns to a link that was broken after this many direct responses in a row.
const RETURN_TO_DIRECT_PINGS: u32 = 20;

/// A ping request. The order of fields is the wire format, as for [`Pong`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Ping {
    /// The nodes that the sender does not reach directly.
    missed: Vec<NodeId>,
}

/// The response to a `Ping`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Pong {
    /// Those of the ping's `missed` nodes that the responder reaches, and through how many relays.
    offers: Vec<(NodeId, u8)>,
    /// The nodes that the responder reaches through a relay.
    relayed: Vec<NodeId>,
    /// Whether the responder's own pings to the sender get responses.
    reaches_sender: bool,
}

/// What one node knows of the route to each other node.
#[derive(Debug)]
pub(super) struct Routes {
    /// This node's id.
    own: NodeId,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug, Default)]
struct Peer {
    /// Ticks since the last direct response.
    silent_ticks: u32,
    /// Direct responses since the link was last silent for `SUSPECT_PINGS` ticks.
    consecutive_pongs: u32,
    /// Ticks since the last response, direct or relayed.
    unreachable_ticks: u32,
    relay: Option<Relay>,
    /// The nodes that the peer reaches through a relay, according to its last response.
    relayed: Vec<NodeId>,
    /// Responses in a row in which the peer said that it cannot reach this node.
    unreachable_reports: u32,
}

/// The peer through which traffic to another node goes.
#[derive(Debug, Clone, Copy)]
struct Relay {
    via: NodeId,
    /// Nodes on the way, `via` included.
    length: u8,
    /// Ticks since it was chosen, or since the last response through it.
    silent_ticks: u32,
    /// Whether a response has come through this relay.
    is_confirmed: bool,
}

impl Peer {
    /// The relay, if a response has come through it recently.
    fn working_relay(&self) -> Option<Relay> {
        self.relay.filter(|relay| relay.is_confirmed && relay.silent_ticks < UNREACHABLE_PINGS)
    }

    /// The number of relays on the route to the peer, if that route is stable enough to offer.
    fn offer(&self) -> Option<u8> {
        match self.relay {
            None => (self.consecutive_pongs >= STEADY_PINGS).then_some(0),
            Some(Relay { is_confirmed, silent_ticks, length, .. }) => {
                (is_confirmed && silent_ticks < SUSPECT_PINGS && length < RELAYS_MAX)
                    .then_some(length)
            }
        }
    }

    /// Records a response from the peer, whether it was direct or relayed.
    fn record_pong(&mut self, pong: &Pong) {
        self.unreachable_ticks = 0;
        self.relayed.clone_from(&pong.relayed);
        self.unreachable_reports =
            if pong.reaches_sender { 0 } else { self.unreachable_reports.saturating_add(1) };
    }
}

impl Routes {
    pub(super) fn new(own: NodeId) -> Self {
        Self { own, peers: BTreeMap::new() }
    }

    /// Begins to watch a peer, or begins again because it has restarted or moved.
    pub(super) fn watch(&mut self, node: NodeId) {
        let peer = self.peers.entry(node).or_default();
        *peer = Peer { relay: peer.relay, silent_ticks: peer.silent_ticks, ..Peer::default() };
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    /// One ping interval has passed. Returns the next ping.
    pub(super) fn tick(&mut self) -> Ping {
        let mut broken = Vec::new();
        for (node, peer) in &mut self.peers {
            peer.silent_ticks = peer.silent_ticks.saturating_add(1);
            peer.unreachable_ticks = peer.unreachable_ticks.saturating_add(1);
            if peer.silent_ticks >= SUSPECT_PINGS {
                peer.consecutive_pongs = 0;
            }
            if peer.silent_ticks >= BROKEN_PINGS {
                broken.push(*node);
            }
        }
        let mut missed = Vec::new();
        for (node, peer) in &mut self.peers {
            peer.relay.take_if(|relay| {
                relay.silent_ticks += 1;
                let has_failed =
                    relay.silent_ticks >= RELAY_SILENT_PINGS_MAX || broken.contains(&relay.via);
                has_failed || peer.consecutive_pongs >= RETURN_TO_DIRECT_PINGS
            });
            if peer.relay.is_some() || peer.silent_ticks >= BROKEN_PINGS {
                missed.push(*node);
            }
        }
        Ping { missed }
    }

    /// The response to a ping of `sender`.
    pub(super) fn respond(&self, sender: NodeId, ping: &Ping) -> Pong {
        let mut pong = Pong { offers: Vec::new(), relayed: Vec::new(), reaches_sender: true };
        for (node, peer) in &self.peers {
            let leads_back = peer.relay.is_some_and(|relay| relay.via == sender);
            if !leads_back && ping.missed.contains(node) {
                pong.offers.extend(peer.offer().map(|length| (*node, length)));
            }
            pong.relayed.extend(peer.working_relay().map(|_| *node));
            pong.reaches_sender &= *node != sender || peer.unreachable_ticks < UNREACHABLE_PINGS;
        }
        pong
    }

    /// Takes a response that came over the link to `from`.
    pub(super) fn on_direct_pong(&mut self, from: NodeId, pong: &Pong) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.record_pong(pong);
        (peer.silent_ticks, peer.consecutive_pongs) = (0, peer.consecutive_pongs.saturating_add(1));
        // A relay that does not work is dropped at once, without waiting for `RETURN_TO_DIRECT_PINGS`.
        peer.relay.take_if(|relay| !relay.is_confirmed || relay.silent_ticks >= SUSPECT_PINGS);
        for (node, peer) in self.peers.iter_mut().filter(|(node, _)| **node != from) {
            let offer = pong.offers.iter().find(|(offered, _)| offered == node);
            let length = offer.map(|(_, length)| length.saturating_add(1));
            match (&mut peer.relay, length) {
                (Some(relay), Some(length)) if relay.via == from => relay.length = length,
                (Some(relay), None) if relay.via == from && relay.silent_ticks >= SUSPECT_PINGS => {
                    peer.relay = None;
                }
                (relay, Some(length))
                    if peer.silent_ticks >= BROKEN_PINGS
                        && relay.is_none_or(|current| length < current.length) =>
                {
                    *relay =
                        Some(Relay { via: from, length, silent_ticks: 0, is_confirmed: false });
                }
                _ => {}
            }
        }
    }

    /// Takes a response that came from `from` through `via`.
    pub(super) fn on_relayed_pong(&mut self, from: NodeId, via: NodeId, pong: &Pong) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.record_pong(pong);
        if let Some(relay) = peer.relay.as_mut().filter(|relay| relay.via == via) {
            (relay.silent_ticks, relay.is_confirmed) = (0, true);
        }
    }

    /// The node that connections to `node` go through, if any.
    pub(super) fn via(&self, node: NodeId) -> Option<NodeId> {
        Some(self.peers.get(&node)?.relay?.via)
    }

    /// The peers whose link is silent now, each with the relay that works instead.
    pub(super) fn detours(&self) -> Vec<(NodeId, NodeId)> {
        let broken = self.peers.iter().filter(|(_, peer)| peer.silent_ticks >= BROKEN_PINGS);
        broken.filter_map(|(node, peer)| Some((*node, peer.working_relay()?.via))).collect()
    }

    /// The state of all links, as far as this node has been told.
    pub(super) fn links(&self) -> Links {
        let mut links = Links::default();
        for (node, peer) in &self.peers {
            if peer.unreachable_ticks >= UNREACHABLE_PINGS {
                links.unreachable.push(*node);
                continue;
            }
            // This node is "locked out" by a peer that responds to it, but cannot connect to it.
            if peer.unreachable_reports >= STEADY_PINGS {
                links.locked_out.push(*node);
            }
            let own = peer.working_relay().map(|_| self.own);
            peer.relayed.iter().copied().chain(own).for_each(|other| links.cut(*node, other));
        }
        links
    }
}

#[cfg(test)]
mod tests;
