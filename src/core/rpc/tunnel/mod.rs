//! *Delegated* connections, which a node opens to itself or another node on behalf of a caller of
//! its HTTP port or console.
//!
//! Each carries the caller's principal, address and the user groups that its login token lists. All
//! such connections to one node are streams in a single connection to its rpc port, the *tunnel*,
//! so they need no file descriptors or TLS handshakes of their own.
//!
//! Invariant: only a peer that passes the handshake as a member of the cluster can name the
//! principal that a connection acts as.

mod streams;

use super::Payload;
use super::connect::dial::{dial_with_route, member_hello};
use super::connect::peer::{DialContext, claim};
use super::connect::relay::RelayRequest;
use super::handshake::{Class, Hello};
use super::tls::Socket;
use super::transport::CloseSignal;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_security::access::{Principal, Session, TokenGroups};
use purlin_security::tls::Pipe;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};
use streams::Tunnel;
use tokio::runtime::Handle;

/// The protocol of a delegated connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DelegatedProtocol {
    Kafka = 1,
    /// One request of the HTTP port.
    Http = 2,
}

/// Serves delegated connections.
pub trait Delegate: Send + Sync {
    /// Serves the connection in `pipe` as if `caller` had connected. Dropping `pipe` refuses it.
    fn accept(self: Arc<Self>, protocol: DelegatedProtocol, caller: Session, pipe: Pipe);
}

/// An attempt to open a tunnel, which all waiting callers share.
type SharedDialAttempt = Shared<BoxFuture<'static, Result<Arc<Tunnel>, String>>>;

/// This node's tunnels to other nodes, and the server of the delegated connections to this node.
#[derive(Debug, Default)]
pub(super) struct Tunnels {
    /// Serves the delegated connections to this node, once it is set.
    pub(super) delegate: OnceLock<Weak<dyn Delegate>>,
    /// The tunnel to each other node, as the signal that closes it and the future that opens it.
    outgoing: Mutex<BTreeMap<NodeId, (CloseSignal, SharedDialAttempt)>>,
}

/// Whether a handshake asks for a tunnel. It does if it has the probe class and names a cluster and
/// a node. Real probes, which only ask who listens, name neither.
pub(super) fn is_requested(class: Class, hello: &Hello) -> bool {
    class == Class::Probe && hello.cluster_id.is_some() && hello.node_id.is_some()
}

/// The first message of a stream: its `DelegatedProtocol`, and the caller's user name, address and
/// listener.
type Opening = (u8, String, IpAddr, String);

/// Encodes the first message of a stream. The caller's token groups follow the `Opening` only if
/// there are any.
fn encode(protocol: DelegatedProtocol, caller: &Session) -> Bytes {
    let Session { principal, address, listener, groups } = caller;
    let opening = (protocol as u8, principal.name(), address, &**listener);
    let payload = match groups.is_none() {
        true => Payload::encode(&opening),
        false => Payload::encode(&(opening, groups)),
    };
    payload.into_parts().0
}

/// Decodes the first message of a stream. Returns `None` if it is malformed.
fn decode(opening: Bytes) -> Option<(DelegatedProtocol, Session)> {
    let payload = Payload::from_parts(opening, Vec::new());
    let plain = payload.decode::<Opening>().map(|opening| (opening, TokenGroups::default()));
    let ((protocol, user, address, listener), groups) = plain.or_else(|_| payload.decode()).ok()?;
    let protocol = [DelegatedProtocol::Kafka, DelegatedProtocol::Http]
        .into_iter()
        .find(|kind| *kind as u8 == protocol)?;
    Some((
        protocol,
        Session { principal: Principal::user(&user), address, listener: listener.into(), groups },
    ))
}

impl Tunnels {
    /// Passes the connection to the delegate. Without a delegate, the connection is refused.
    pub(super) fn accept(&self, protocol: DelegatedProtocol, caller: Session, pipe: Pipe) {
        if let Some(delegate) = self.delegate.get().and_then(Weak::upgrade) {
            delegate.accept(protocol, caller, pipe);
        }
    }

    /// Serves another node's tunnel until it ends.
    pub(super) fn serve(&self, socket: Socket, close_signal: CloseSignal) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let accept = |opening, pipe| {
                if let Some((protocol, caller)) = decode(opening) {
                    self.accept(protocol, caller, pipe);
                }
            };
            let (tunnel, outbox) = Tunnel::new(close_signal);
            tunnel.run(socket, outbox, Some(&accept)).await;
        })
    }

    /// Closes this node's tunnel to `node`, if there is one.
    pub(super) fn close(&self, node: NodeId) {
        if let Some((close_signal, _)) = self.outgoing.lock().remove(&node) {
            streams::close(&close_signal);
        }
    }

    /// Opens a connection to `node`. Its tunnel works on `runtime`.
    pub(super) async fn open(
        &self,
        (identity, connection_table, relay): DialContext<'_>,
        (node, address): (NodeId, String),
        runtime: &Handle,
        protocol: DelegatedProtocol,
        caller: &Session,
    ) -> Result<Pipe, String> {
        let dialling = {
            let mut outgoing = self.outgoing.lock();
            outgoing.retain(|_, (close_signal, _)| close_signal.reason().is_none());
            let (_, dialling) = outgoing.entry(node).or_insert_with(|| {
                let identity = Arc::clone(identity);
                let connection_table = Arc::clone(connection_table);
                let relay = relay.cloned();
                let close_signal = CloseSignal::default();
                let _runtime_guard = runtime.enter();
                let task_close_signal = close_signal.clone();
                let task = spawn::spawn("tunnel connect", async move {
                    let dial_context = (&identity, &connection_table, relay.as_ref());
                    dial(dial_context, node, &address, &task_close_signal)
                        .await
                        .inspect_err(|_| streams::close(&task_close_signal))
                });
                let stopped = || Err("this node is stopping".to_owned());
                (
                    close_signal,
                    task.map(move |joined| joined.ok().flatten().unwrap_or_else(stopped))
                        .boxed()
                        .shared(),
                )
            });
            dialling.clone()
        };
        dialling
            .await?
            .open(encode(protocol, caller))
            .await
            .ok_or_else(|| "its tunnel closed".to_owned())
    }
}

/// Connects to `node`, through a relay if one is in use for it, and spawns the tunnel's task.
async fn dial(
    (identity, connection_table, relay): DialContext<'_>,
    node: NodeId,
    address: &str,
    close_signal: &CloseSignal,
) -> Result<Arc<Tunnel>, String> {
    let hello =
        Hello { versions: connection_table.versions(), ..member_hello(identity, Some(node)) };
    let trust = connection_table.trust.as_deref();
    let relay = relay.filter(|relay| relay.via(node).is_some());
    let relay_route = relay.map(|relay| (&**relay, RelayRequest::new(node, Class::Bulk)));
    let dialled = dial_with_route(address, Class::Probe, &hello, trust, relay_route).await;
    let (socket, welcome) = dialled.map_err(|error| error.to_string())?;
    let incarnation = welcome.identity.incarnation;
    let slot =
        claim(connection_table, node, incarnation, address, Class::Bulk, close_signal).await?;
    let (tunnel, outbox) = Tunnel::new(close_signal.clone());
    let task_tunnel = Arc::clone(&tunnel);
    spawn::spawn("tunnel", async move {
        task_tunnel.run(socket, outbox, None).await;
        drop(slot);
    });
    Ok(tunnel)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_opening_keeps_its_old_form_without_groups_and_fits_a_frame_with_the_most() {
        let user = "u".repeat(4096);
        let plain = Session::new(Principal::user(&user), [10, 0, 0, 1].into(), "http".into());
        let old = Payload::encode(&(1_u8, &user, plain.address, "http")).into_parts().0;
        assert_eq!(encode(DelegatedProtocol::Kafka, &plain), old);
        let names = Vec::from_iter((0..2000).map(|number| format!("{number:040}")));
        let most = TokenGroups::new(names.iter().map(String::as_str), false);
        for groups in [TokenGroups::default(), TokenGroups::new([], true), most] {
            let caller = Session { groups, ..plain.clone() };
            let opening = encode(DelegatedProtocol::Http, &caller);
            assert!(opening.len() <= Pipe::CHUNK_BYTES_MAX);
            assert_eq!(decode(opening), Some((DelegatedProtocol::Http, caller)));
        }
    }
}
