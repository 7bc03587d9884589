//! The TLS checks that a secure node applies to a connection on its rpc port before it reads the
//! hello, the message in which the caller identifies itself.

use super::exchange;
use super::handshake::{Identity, Refusal, read_hello, write_response};
use super::tls::{self, Socket};
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_security::login::Throttle;
use purlin_security::tls::is_tls;
use purlin_security::trust::{JOIN_PROTOCOL, KEYRING_PROTOCOL, Subject, Trust};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// TLS handshakes that one address may begin on the rpc port per second.
const HANDSHAKES_PER_ADDRESS_PER_S_MAX: u32 = 200;

/// A connection that may send its hello, with the identity in its certificate if it uses TLS.
pub(super) type AcceptedSocket = (Socket, Option<Subject>);

/// Limits the rates of handshakes and of failed joins.
#[derive(Default)]
pub(super) struct TlsGate {
    /// The start of the current second, and the handshakes begun in it.
    handshakes: Mutex<Option<(Instant, BTreeMap<IpAddr, u32>)>>,
    /// Limits how often attempts to join the cluster may fail.
    joins: Throttle,
}

impl std::fmt::Debug for TlsGate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsGate")
    }
}

impl TlsGate {
    /// Counts a handshake from `address`, and returns whether it is within the limit.
    fn admit_handshake(&self, address: IpAddr) -> bool {
        let mut window = self.handshakes.lock();
        window.take_if(|(since, _)| since.elapsed() >= Duration::from_secs(1));
        let (_, counts) = window.get_or_insert_with(|| (Instant::now(), BTreeMap::new()));
        let count = counts.entry(address).or_default();
        *count += 1;
        *count <= HANDSHAKES_PER_ADDRESS_PER_S_MAX
    }

    /// Applies these checks to a new connection. Returns `Ok(None)` if no hello will follow. Either
    /// the peer closed the connection without sending anything, or the connection's only purpose
    /// was served here: to hand the cluster's CAs to a joining node, or to receive updated CAs.
    /// `is_refused` says whether a node is barred from sending updated CAs.
    pub(super) async fn pass(
        &self,
        mut socket: TcpStream,
        from: SocketAddr,
        trust: &Arc<Trust>,
        local: &Identity,
        is_refused: impl Fn(NodeId) -> bool,
    ) -> Result<Option<AcceptedSocket>, String> {
        let mut first = [0];
        if !matches!(socket.peek(&mut first).await, Ok(1..)) {
            return Ok(None);
        }
        if !is_tls(first[0]) {
            if trust.allows_plaintext() {
                return Ok(Some((Box::new(socket), None)));
            }
            let reason =
                tls::count_failure("plaintext", "it sent plaintext, but this port requires TLS");
            if read_hello(&mut socket).await.is_ok() {
                let _ =
                    write_response(&mut socket, &Err(Refusal::tls_required(local.clone()))).await;
            }
            return Err(reason);
        }
        if !self.admit_handshake(from.ip().to_canonical()) {
            return Err(tls::count_failure(
                "throttled",
                "too many TLS handshakes from this address",
            ));
        }
        let broken = |error: io::Error| tls::explain(&error).unwrap_or_else(|| error.to_string());
        let credentials = trust.credentials();
        let stream = tls::accept(socket, &credentials).await.map_err(broken)?;
        let session = stream.get_ref().1;
        if session.alpn_protocol() == Some(JOIN_PROTOCOL) {
            exchange::serve_join(stream, from, trust, &self.joins).await.map_err(broken)?;
            return Ok(None);
        }
        let peer = tls::peer(&credentials, session)?;
        if session.alpn_protocol() != Some(KEYRING_PROTOCOL) {
            return Ok(Some((Box::new(stream), Some(peer))));
        }
        if peer.node.is_none_or(is_refused) {
            return Err(format!("{peer} offers a CA, but is not a member"));
        }
        exchange::serve_offer(stream, Arc::clone(trust)).await.map_err(broken)?;
        Ok(None)
    }
}
