//! Connections through other nodes, for peers that cannot be reached directly.
//!
//! The caller gets a ticket (a random one-time token) from the next node over an authenticated
//! call, and presents it on a new connection. That node connects onwards in the same way, and
//! copies bytes. The last node treats what follows as a new connection, so TLS and the handshake
//! stay end to end.
//!
//! ```text
//! 0   magic   0xF7 "PRL"
//! 4   ticket  16 bytes
//! 20  length  u16, big-endian
//! 22  the caller's rpc address; unauthenticated, for proxies that tell callers apart
//! ```
//!
//! The response is one zero byte, once the whole path is connected.
//!
//! Invariants:
//! - A ticket is issued only to a member, and works once.
//! - A relay connects only to addresses from its own routes.

use super::dial;
use super::peer::{ControlPeer, PeerSlots};
use crate::connection_table::ConnectionTable;
use crate::handshake::Class;
use crate::limits::{RELAYS_MAX, RPC_ADDRESS_BYTES_MAX};
use crate::service::{ClusterRequest, ClusterResponse};
use crate::{Declined, LocalIdentity};
use futures::future::BoxFuture;
use purlin_base::env::rng;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// The most tickets that may be issued and not yet used at one time.
const TICKETS_MAX: usize = 1_024;
/// Milliseconds for which a ticket is valid.
const TICKET_LIFETIME_MS: u64 = 3_000;
/// Bytes that a relayed connection buffers in each direction.
const RELAY_BUFFER_BYTES: usize = 64 * 1024;
/// Milliseconds without progress after which a relayed connection is closed. A healthy idle
/// connection stays open, because both ends send pings.
const RELAY_SILENCE_MS: u64 = 10_000;

/// Begins a relayed connection. Its first byte differs from that of a direct connection, whether
/// plaintext or TLS, so the rpc port can tell them apart.
const MAGIC: [u8; 4] = *b"\xF7PRL";

pub(crate) type Ticket = [u8; 16];

/// The next node on the way to a peer: the peer itself if the link works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hop {
    pub node: NodeId,
    pub address: String,
}

/// The relayed connection that a ticket allows.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct RelayRequest {
    pub(crate) target: NodeId,
    /// Whether the connection carries bulk traffic, such as replicated records.
    pub(crate) is_bulk: bool,
    /// How many more nodes may relay it. While nodes update their routes, those can form a loop, in
    /// which the connection would otherwise be passed on without end.
    relays_left: u8,
}

impl RelayRequest {
    pub(crate) fn new(target: NodeId, class: Class) -> Self {
        Self { target, is_bulk: class == Class::Bulk, relays_left: RELAYS_MAX }
    }
}

/// The routes of one node, and the tickets that it has issued.
#[derive(Debug)]
pub(crate) struct Relay {
    local: Arc<LocalIdentity>,
    /// This node's table of RPC connections.
    connection_table: Arc<ConnectionTable>,
    /// Connections that are never relayed.
    pub(crate) direct: PeerSlots<ClusterRequest, ClusterResponse>,
    /// The next hop towards each peer.
    routes: Mutex<BTreeMap<NodeId, Hop>>,
    /// The unused tickets, each with its expiry time and the connection that it allows.
    tickets: Mutex<BTreeMap<Ticket, (Instant, RelayRequest)>>,
}

impl Relay {
    pub(crate) fn new(
        local: Arc<LocalIdentity>,
        connection_table: Arc<ConnectionTable>,
    ) -> Arc<Self> {
        let routes = Mutex::default();
        let tickets = Mutex::default();
        Arc::new(Self { local, connection_table, direct: PeerSlots::default(), routes, tickets })
    }

    /// Returns a client for control calls to `node`, on a connection that is never relayed.
    pub(crate) fn direct(&self, node: NodeId, address: &str) -> ControlPeer {
        ControlPeer(self.direct.of(
            node,
            address,
            Class::Control,
            (&self.local, &self.connection_table, None),
        ))
    }

    /// The node that connections to `target` go through, if any.
    pub(crate) fn via(&self, target: NodeId) -> Option<NodeId> {
        self.routes.lock().get(&target).map(|hop| hop.node).filter(|node| *node != target)
    }

    /// Replaces the routes, and returns the peers whose connections must be made again.
    pub(crate) fn set_routes(&self, routes: BTreeMap<NodeId, Hop>) -> Vec<NodeId> {
        let mut current = self.routes.lock();
        let mut changed = Vec::new();
        for (target, hop) in &routes {
            if current.get(target).map_or(*target, |before| before.node) != hop.node {
                changed.push(*target);
            }
        }
        *current = routes;
        changed
    }

    /// Issues a ticket for the requested connection.
    pub(crate) fn issue(&self, relay_request: RelayRequest) -> Result<Ticket, Declined> {
        let mut tickets = self.tickets.lock();
        let now = Instant::now();
        tickets.retain(|_, (until, _)| *until > now);
        if tickets.len() >= TICKETS_MAX {
            return Err(Declined("too many relayed connections are being made".to_owned()));
        }
        let ticket = rng::id_bytes();
        tickets.insert(ticket, (now + Duration::from_millis(TICKET_LIFETIME_MS), relay_request));
        Ok(ticket)
    }

    /// Opens a relayed connection to the request's target. The future is boxed because it is
    /// recursive: fetching the ticket is a call, which itself connects.
    pub(crate) fn connect(
        &self,
        relay_request: RelayRequest,
        until: Instant,
    ) -> BoxFuture<'_, io::Result<TcpStream>> {
        Box::pin(async move {
            let hop = self.routes.lock().get(&relay_request.target).cloned();
            let Hop { node, address } = hop.ok_or_else(|| io::Error::other("no route"))?;
            let failed = |cause: &dyn std::fmt::Display| {
                io::Error::other(format!("node {node} does not relay: {cause}"))
            };
            let left = until.saturating_duration_since(Instant::now());
            let ticket = self.direct(node, &address).ticket(relay_request, left).await;
            let ticket = ticket.map_err(|error| failed(&error))?;
            let presenting = async {
                let mut socket = dial::connect(&address, until).await?;
                socket.write_all(&preface(&ticket, &self.local.rpc)).await?;
                match socket.read_u8().await? {
                    0 => Ok(socket),
                    // Any other byte begins a handshake refusal. An rpc port sends one before the
                    // handshake only if it has reached its connection limit.
                    _ => {
                        Err(io::Error::other("it is out of connections; raise its open file limit"))
                    }
                }
            };
            presenting.await.map_err(|error| failed(&dial::describe_io_error(&error)))
        })
    }

    /// Redeems the ticket of a new connection. Returns the onward connection, unless this node is
    /// the target.
    pub(crate) async fn accept(
        &self,
        socket: &mut TcpStream,
        until: Instant,
    ) -> io::Result<Option<(TcpStream, RelayRequest)>> {
        let (ticket, _) = read_preface(socket).await?;
        let issued = self.tickets.lock().remove(&ticket);
        let issued = issued.filter(|(valid_until, _)| *valid_until > Instant::now());
        let (_, relay_request) =
            issued.ok_or_else(|| io::Error::other("its relay ticket is not valid"))?;
        let mut onward = None;
        if relay_request.target != self.local.node_id {
            let left = relay_request.relays_left.min(RELAYS_MAX).checked_sub(1);
            let relays_left = left.ok_or_else(|| io::Error::other("the route is too long"))?;
            onward = Some((
                self.connect(RelayRequest { relays_left, ..relay_request }, until).await?,
                relay_request,
            ));
        }
        socket.write_u8(0).await?;
        Ok(onward)
    }
}

/// Whether a connection that begins with this byte presents a ticket.
pub fn is_relayed(first: u8) -> bool {
    first == MAGIC[0]
}

/// The first bytes of a relayed connection.
pub fn preface(ticket: &[u8; 16], rpc: &str) -> Vec<u8> {
    let rpc = &rpc.as_bytes()[..rpc.len().min(RPC_ADDRESS_BYTES_MAX)];
    [&MAGIC[..], ticket, &(rpc.len() as u16).to_be_bytes(), rpc].concat()
}

/// Reads the ticket and the caller's address.
pub async fn read_preface(
    socket: &mut (dyn AsyncRead + Unpin + Send),
) -> io::Result<([u8; 16], String)> {
    let mut magic = [0; 4];
    let mut ticket = [0; 16];
    socket.read_exact(&mut magic).await?;
    if magic != MAGIC {
        return Err(io::Error::other("it does not speak the protocol of nodes"));
    }
    socket.read_exact(&mut ticket).await?;
    let length = usize::from(socket.read_u16().await?);
    if length > RPC_ADDRESS_BYTES_MAX {
        return Err(io::Error::other("its address is too long"));
    }
    let mut rpc = vec![0; length];
    socket.read_exact(&mut rpc).await?;
    Ok((ticket, String::from_utf8(rpc).map_err(io::Error::other)?))
}

/// Copies bytes both ways, until either side closes or falls silent.
pub(crate) async fn splice(mut inbound: TcpStream, mut outbound: TcpStream) {
    let (mut from_inbound, mut to_inbound) = inbound.split();
    let (mut from_outbound, mut to_outbound) = outbound.split();
    let ended = tokio::select! {
        ended = copy_until_silent(&mut from_inbound, &mut to_outbound) => ended,
        ended = copy_until_silent(&mut from_outbound, &mut to_inbound) => ended,
    };
    purlin_base::debug!(?ended, "a relayed connection ended");
}

async fn copy_until_silent(
    from: &mut (dyn AsyncRead + Unpin + Send),
    to: &mut (dyn AsyncWrite + Unpin + Send),
) -> io::Result<()> {
    let time_limit = Duration::from_millis(RELAY_SILENCE_MS);
    let mut buffer = vec![0; RELAY_BUFFER_BYTES];
    loop {
        match timeout(time_limit, from.read(&mut buffer)).await?? {
            0 => return Ok(()),
            count => timeout(time_limit, to.write_all(&buffer[..count])).await??,
        }
    }
}
