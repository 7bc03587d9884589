//! The rpc port of a node that has no cluster yet, and the query by which other new nodes find that
//! out.
//!
//! Such a node refuses each hello (a caller's first message) as busy, with a cluster id of zero.
//! Another new node reads the zero id as "no cluster yet". Any other caller sees only a busy node,
//! and tries again later.

use super::connect::dial::{
    self, anonymous_hello, detect_kafka_port, exchange_hello_in_time, refused,
};
use super::handshake::{Class, Identity, Reason, Refusal, read_hello, write_response};
use super::{Error, starting};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use purlin_base::types::{ClusterId, IncarnationId, NodeId};
use tokio::net::{TcpListener, TcpStream};

/// A newcomer has no node id, so it sends this value as its node id if it waits to create a
/// cluster.
const WOULD_FOUND: NodeId = NodeId(-2);
/// The value that a newcomer sends as its node id if it waits to join a cluster.
const WOULD_JOIN: NodeId = NodeId(-1);

/// A process that belongs to no cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Newcomer {
    /// The random id of this run of the process.
    pub incarnation: IncarnationId,
    /// Whether it waits to create a cluster. Otherwise it waits to join one.
    pub would_create_cluster: bool,
}

/// Whether the process at a queried address belongs to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterMembership {
    /// The process is a node of this cluster.
    Member(ClusterId),
    /// The process has no cluster yet.
    None(Newcomer),
}

impl Newcomer {
    /// Tells callers that this process has no cluster, until the future is dropped.
    pub fn respond(self, listener: &TcpListener) -> BoxFuture<'_, ()> {
        Box::pin(starting::accept_each(listener, move |socket, _| {
            self.serve_connection(socket).boxed()
        }))
    }

    async fn serve_connection(self, mut socket: TcpStream) -> Option<()> {
        let (class, hello) = read_hello(&mut socket).await.ok()?;
        // A probe is a connection that only asks who is here. One with a zero incarnation id is not
        // from another newcomer, and gets no response, because its sender would take even a refusal
        // as proof that a node runs here.
        if class == Class::Probe && hello.incarnation == IncarnationId::ZERO {
            return None;
        }
        let identity = Identity {
            cluster_id: ClusterId::ZERO,
            node_id: if self.would_create_cluster { WOULD_FOUND } else { WOULD_JOIN },
            incarnation: self.incarnation,
            version: dial::release(),
        };
        let refusal = Refusal::new(identity, Reason::Busy, "it has no cluster yet");
        write_response(&mut socket, &Err(refusal)).await.ok()
    }

    /// Asks the process at `address` for its cluster. The response is not authenticated.
    ///
    /// # Errors
    /// See [`Error`]. After an error, it is unknown whether the process has a cluster.
    pub fn query(self, address: &str) -> BoxFuture<'_, Result<ClusterMembership, Error>> {
        Box::pin(async move {
            let hello = anonymous_hello(self.incarnation, "");
            let identity =
                match exchange_hello_in_time(address, Class::Probe, &hello, None, None).await {
                    Ok((_, Ok(welcome))) => welcome.identity,
                    Ok((_, Err(refusal))) if refusal.reason() == Some(Reason::Version) => {
                        return Err(refused(address, &hello, refusal));
                    }
                    Ok((_, Err(refusal))) => refusal.identity,
                    Err(error) => return Err(detect_kafka_port(address, error).await),
                };
            if identity.cluster_id != ClusterId::ZERO {
                return Ok(ClusterMembership::Member(identity.cluster_id));
            }
            let would_create_cluster = identity.node_id == WOULD_FOUND;
            Ok(ClusterMembership::None(Self {
                incarnation: identity.incarnation,
                would_create_cluster,
            }))
        })
    }
}
