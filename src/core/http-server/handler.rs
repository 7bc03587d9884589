//! The interface between the server and the code that responds to a port's requests.

use axum::extract::Request;
use axum::response::Response;
use futures::future::BoxFuture;
use std::any::Any;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The client of a connection. Routes get it as an extension of each request.
#[derive(Debug, Clone)]
pub struct Peer {
    pub address: SocketAddr,
    /// The subject of its verified certificate.
    pub subject: Option<Arc<str>>,
    /// When that certificate expires, in seconds since 1970.
    pub not_after: Option<i64>,
    pub is_tls: bool,
    /// Whether the port was at its connection limit when this client connected. The connection then
    /// closes after one response.
    pub is_surplus: bool,
}

impl Peer {
    /// The client's address as ACLs and logs name it.
    pub fn ip(&self) -> IpAddr {
        self.address.ip().to_canonical()
    }
}

/// Responds to the requests of one port.
pub trait Handler: Send + Sync {
    fn call(self: Arc<Self>, request: Request, peer: &Peer) -> BoxFuture<'static, Response>;

    /// At its connection limit, the server may close a connection to make room for a new one. If
    /// this returns `true`, it spares the connections that have a request or a response in
    /// progress.
    fn protects_requests(&self) -> bool {
        false
    }

    /// Limits on connections besides the server's own: the total, and the number from this address.
    fn connection_caps(&self, _address: IpAddr) -> (usize, usize) {
        (usize::MAX, usize::MAX)
    }

    /// Returns a guard that a new connection holds while it is open, or `None` to close it.
    fn admit(&self, _address: IpAddr) -> BoxFuture<'_, Option<Box<dyn Any + Send>>> {
        Box::pin(async { Some(Box::new(()) as _) })
    }

    /// Whether a request continues if its client closes the sending side after it. `true` takes
    /// effect only if [`Self::protects_requests`] also returns `true`. With `false`, the client
    /// counts as gone, and the request is dropped.
    fn outlasts_half_close(&self, _request: &Request) -> bool {
        false
    }

    /// Whether to disconnect a stalled client. The server calls this repeatedly once no byte of a
    /// response has moved for 2 s.
    fn evicts_stalled(&self, _stalled: Duration) -> bool {
        false
    }

    /// The server calls this when it disconnects a stalled client to free memory. That happens when
    /// other requests wait for the budget for response bodies, [`Responses`](crate::Responses).
    fn note_eviction(&self) {}
}
