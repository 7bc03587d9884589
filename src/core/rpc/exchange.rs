//! Two exchanges between nodes carry the private key of the cluster's built-in certificate
//! authority (CA). In a join, a new node shows a token or the cluster secret and gets the
//! *keyring*, which holds the CAs. During a CA rotation, a member offers its keyring to another.
//!
//! Each has a TLS connection of its own, chosen by ALPN, so neither can happen in plaintext.
//! Request and response are a big-endian `u16` length and a [`Payload`].

use super::connect::dial;
use super::{Error, Payload, tls};
use crate::limits::trust::KEYRING_BYTES_MAX;
use purlin_base::env::spawn;
use purlin_base::metrics;
use purlin_base::types::NodeId;
use purlin_security::access::audit;
use purlin_security::login::Throttle;
use purlin_security::trust::join::{BINDING_LABEL, Grant, JoinCredential, Request};
use purlin_security::trust::{
    JOIN_PROTOCOL, KEYRING_PROTOCOL, Keyring, Revision, Trust, joining_config, now_s,
};
use rustls::{AlertDescription, CertificateError, ConnectionCommon};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::server::TlsStream;

/// The size limit of a join request, which is all that is read from an unauthenticated peer after
/// the TLS handshake.
const JOIN_REQUEST_BYTES_MAX: usize = 256;
/// How long a join or a CA update may take, including the time to connect.
const EXCHANGE_MS_MAX: u64 = 5_000;

#[derive(Serialize, Deserialize)]
enum JoinResponse {
    /// The node may join, and the `Grant` carries the keyring.
    Granted(Grant),
    /// The node may not join, for this reason.
    Denied(String),
    /// Too many attempts from the address have failed.
    Throttled,
}

async fn send(io: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let (head, _) = Payload::encode(message).into_parts();
    let length = u16::try_from(head.len()).map_err(io::Error::other)?;
    io.write_all(&[&length.to_be_bytes()[..], &head].concat()).await?;
    io.flush().await
}

async fn receive<T: DeserializeOwned>(
    io: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> io::Result<T> {
    let length = usize::from(io.read_u16().await?);
    if length > bytes_max {
        return Err(io::Error::other(format!("a message of {length} bytes is too large")));
    }
    let mut head = vec![0; length];
    io.read_exact(&mut head).await?;
    Payload::from_parts(head.into(), Vec::new()).decode().map_err(io::Error::other)
}

/// A value that is unique to this TLS session. In a join, the proofs of knowing the token or the
/// secret include this value, so that they cannot be replayed on another connection.
fn channel_binding<Side>(session: &ConnectionCommon<Side>) -> io::Result<[u8; 32]> {
    session.export_keying_material([0; 32], BINDING_LABEL, None).map_err(io::Error::other)
}

/// Gets the cluster's CAs from the member at `seed`. `pass` is the join token or the cluster
/// secret.
///
/// # Errors
/// [`Error::Refused`] and [`Error::NotANode`] are final; after others, try again.
pub async fn enrol(seed: &str, pass: &JoinCredential) -> Result<Keyring, Error> {
    let until = Instant::now() + Duration::from_millis(EXCHANGE_MS_MAX);
    let address = || seed.to_owned();
    let unreachable =
        |reason: &str| Error::Unreachable { address: address(), reason: reason.into() };
    let refused = |reason: &str| Error::Refused { address: address(), reason: reason.into() };
    let broken = |error: io::Error| unreachable(&dial::describe_io_error(&error));
    let config = joining_config(pass.pin()).map_err(|error| refused(&error.0))?;
    let exchange = async {
        let socket = dial::connect(seed, until).await.map_err(broken)?;
        let mut stream = match tls::connect(socket, config).await {
            Ok(stream) => stream,
            Err(error) => return Err(diagnose_handshake(seed, &error).await),
        };
        if stream.get_ref().1.alpn_protocol() != Some(JOIN_PROTOCOL) {
            let reason = "another TLS server listens there, such as a Kafka listener".to_owned();
            return Err(Error::NotANode { address: address(), reason });
        }
        let binding = channel_binding(stream.get_ref().1).map_err(broken)?;
        send(&mut stream, &pass.request(&binding)).await.map_err(broken)?;
        match receive(&mut stream, KEYRING_BYTES_MAX).await.map_err(broken)? {
            JoinResponse::Granted(grant) => {
                pass.accept(&binding, grant).map_err(|error| refused(&error.0))
            }
            JoinResponse::Denied(reason) => Err(refused(&reason)),
            JoinResponse::Throttled => Err(unreachable("too many joins from here have failed")),
        }
    };
    timeout_at(until, exchange).await.unwrap_or_else(|_| Err(unreachable("timed out")))
}

/// Why the handshake of a join failed.
async fn diagnose_handshake(seed: &str, error: &io::Error) -> Error {
    let address = seed.to_owned();
    let reason = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "its CA is not the one that the token pins: the token is of another cluster, or older \
             than a CA rotation; check --seed, or get a new token with `purlin node token`"
                .to_owned()
        }
        Some(rustls::Error::InvalidCertificate(problem)) => {
            format!("its certificate is not valid ({problem}); check the clocks of both machines")
        }
        Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            "it has no built-in CA; if this is an rpc port, join with --peer-cert, --peer-key and \
             --peer-ca"
                .to_owned()
        }
        _ => {
            return match dial::probe_plaintext_node(seed).await {
                Ok(Some(node)) => Error::Unreachable {
                    address,
                    reason: format!("node {node} is not secure, and takes no token or secret"),
                },
                Ok(None) => Error::Unreachable { address, reason: dial::describe_io_error(error) },
                Err(error) => error,
            };
        }
    };
    Error::Refused { address, reason }
}

/// Responds to a node that asks for the CAs.
pub(super) async fn serve_join(
    mut stream: TlsStream<TcpStream>,
    from: SocketAddr,
    trust: &Trust,
    throttle: &Throttle,
) -> io::Result<()> {
    let ip = from.ip().to_canonical();
    let request: Request = receive(&mut stream, JOIN_REQUEST_BYTES_MAX).await?;
    let keyring = trust.keyring().ok_or(io::ErrorKind::Unsupported)?;
    let binding = channel_binding(stream.get_ref().1)?;
    let mechanism = request.mechanism();
    if !throttle.admit(ip) {
        metrics::authentication_failed(mechanism, "throttled");
        return send(&mut stream, &JoinResponse::Throttled).await;
    }
    let response = match request.decide(&binding, &keyring, trust.secret(), now_s()) {
        Ok(grant) => {
            let token = request.claim.map(|claim| claim.id());
            tracing::info!(target: "purlin::audit", address = %ip, mechanism, token, "node enrolled");
            JoinResponse::Granted(grant)
        }
        Err(denial) => {
            throttle.failed(ip);
            metrics::authentication_failed(mechanism, denial.reason);
            audit::login_failed(ip, "rpc", mechanism, None, denial.reason);
            JoinResponse::Denied(denial.message)
        }
    };
    send(&mut stream, &response).await
}

/// Sends `keyring` to a member, and returns the revision of the keyring that the member then has.
pub async fn offer(
    trust: &Trust,
    keyring: &Keyring,
    node: NodeId,
    address: &str,
) -> Result<Revision, String> {
    let until = Instant::now() + Duration::from_millis(EXCHANGE_MS_MAX);
    let broken =
        |error: io::Error| tls::explain(&error).unwrap_or_else(|| dial::describe_io_error(&error));
    let exchange = async {
        let credentials = trust.credentials();
        let socket = dial::connect(address, until).await.map_err(broken)?;
        let config = credentials.client(vec![KEYRING_PROTOCOL.to_vec()]);
        let mut stream = tls::connect(socket, config).await.map_err(broken)?;
        let peer = tls::peer(&credentials, stream.get_ref().1)?;
        if peer.node != Some(node) || stream.get_ref().1.alpn_protocol().is_none() {
            return Err(format!("{peer} answers at {address}"));
        }
        send(&mut stream, &*keyring.to_bytes()).await.map_err(broken)?;
        receive(&mut stream, KEYRING_BYTES_MAX).await.map_err(broken)?
    };
    timeout_at(until, exchange).await.unwrap_or_else(|_| Err("timed out".to_owned()))
}

/// Receives and adopts the keyring that a member offers. The response never carries a key.
pub(super) async fn serve_offer(
    mut stream: TlsStream<TcpStream>,
    trust: Arc<Trust>,
) -> io::Result<()> {
    let bytes: Vec<u8> = receive(&mut stream, KEYRING_BYTES_MAX).await?;
    let bytes = zeroize::Zeroizing::new(bytes);
    let adopting = spawn::blocking("CA update", move || trust.adopt(Keyring::parse(&bytes)?));
    let outcome = adopting.await.ok_or(io::ErrorKind::Interrupted)?;
    send(&mut stream, &outcome.map_err(|error| error.0)).await
}
