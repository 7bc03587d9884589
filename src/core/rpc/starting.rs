//! The rpc port of a node that does not know yet whether it may start.
//!
//! The port already answers *probes*, which are connections that only ask for the node's identity.
//! Nodes that start together can thus see each other without waiting for the other's start to
//! finish. The port refuses all other connections, so no other node counts this one as the owner of
//! its node id yet.

use super::gate::TlsGate;
use super::handshake::{Class, Identity, Reason, Refusal, Welcome, read_hello, write_response};
use super::protocol::STARTING;
use super::tls::Socket;
use crate::limits::{RPC_HANDSHAKE_MS_MAX, RPC_HANDSHAKES_MAX};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use purlin_security::trust::Trust;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// The pause after a failed accept, which most likely lacked a file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Responds to probes, and refuses other connections as busy, until the returned future is dropped.
pub fn respond_while_starting<'a>(
    listener: &'a TcpListener,
    local: &'a Identity,
    trust: Option<&'a Arc<Trust>>,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let gate = TlsGate::default();
        let responding = |socket, from| respond(socket, from, &gate, local, trust).boxed();
        accept_each(listener, responding).await;
    })
}

/// Gives each connection to `respond`, a bounded number at a time and each for a bounded time.
pub(super) async fn accept_each<'a>(
    listener: &TcpListener,
    respond: impl Fn(TcpStream, SocketAddr) -> BoxFuture<'a, Option<()>>,
) {
    let mut open = stream::FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(_) = open.next() => {}
            accepted = listener.accept(), if open.len() < RPC_HANDSHAKES_MAX => match accepted {
                Ok((socket, from)) => {
                    let limit = Duration::from_millis(RPC_HANDSHAKE_MS_MAX);
                    open.push(timeout(limit, respond(socket, from)));
                }
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
        }
    }
}

/// Answers the hello, which is the first message, of one connection. Returns `None` on a failure.
async fn respond(
    socket: TcpStream,
    from: SocketAddr,
    gate: &TlsGate,
    local: &Identity,
    trust: Option<&Arc<Trust>>,
) -> Option<()> {
    socket.set_nodelay(true).ok()?;
    let mut socket: Socket = match trust {
        // The closure refuses CA updates from every node, because this node cannot tell who is a
        // member until it has its metadata.
        Some(trust) => gate.pass(socket, from, trust, local, |_| true).await.ok()??.0,
        None => Box::new(socket),
    };
    let (class, hello) = read_hello(&mut socket).await.ok()?;
    let response = if class == Class::Probe && hello.cluster_id.is_none() {
        // `STARTING` is the protocol version that is offered while the node starts.
        Ok(Welcome { identity: local.clone(), version: hello.versions.1.min(STARTING) })
    } else {
        Err(Refusal::new(local.clone(), Reason::Busy, "the node is starting"))
    };
    write_response(&mut socket, &response).await.ok()
}
