//! Opens a connection to another node: resolves its name, connects and runs the handshake.
//!
//! In the handshake, the caller sends a *hello* that identifies it, and gets a *welcome* or a
//! refusal. A *probe* is a handshake that only finds out which process is at an address. A `trust`
//! argument holds this node's certificates, and turns on TLS.
//!
//! Invariant: no call is sent here, so after any error the caller knows that its call was not
//! carried out.

use super::relay::{Relay, RelayRequest};
use crate::Error;
use crate::handshake::{
    self, Class, Hello, Identity, NoResponse, Reason, Refusal, VERSIONS, Welcome,
};
use crate::limits::{RPC_CONNECT_MS_MAX, RPC_PROBE_MS};
use crate::protocol::ProbedNode;
use crate::tls::{self, Socket};
use purlin_base::types::{ClusterId, IncarnationId, NodeId};
use purlin_security::trust::Trust;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

/// The identity and address that this process gives to other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalIdentity {
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// Its node id.
    pub node_id: NodeId,
    /// The incarnation, which is new at each start of the process.
    pub incarnation: IncarnationId,
    /// Where other nodes reach it, as `host:port`.
    pub rpc: String,
}

/// The result of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeResponse {
    /// A node responds, of whatever cluster.
    Responds(Identity),
    /// Nothing listens there: the machine reported that the port is closed.
    Refused,
    /// No response in time, or one that says nothing about the process.
    Unknown,
}

/// This node's release, which the other node quotes in its error messages.
pub(crate) fn release() -> String {
    env!("CARGO_PKG_VERSION").to_owned()
}

/// The hello of a member of a cluster. `wanted` is the node that it expects to reach.
pub(crate) fn member_hello(local: &LocalIdentity, wanted: Option<NodeId>) -> Hello {
    Hello {
        cluster_id: Some(local.cluster_id),
        node_id: Some(local.node_id),
        incarnation: local.incarnation,
        rpc: local.rpc.clone(),
        release: release(),
        versions: VERSIONS,
        wanted,
    }
}

/// The hello of a process that belongs to no cluster.
pub(crate) fn anonymous_hello(incarnation: IncarnationId, rpc: &str) -> Hello {
    Hello {
        cluster_id: None,
        node_id: None,
        incarnation,
        rpc: rpc.to_owned(),
        release: release(),
        versions: VERSIONS,
        wanted: None,
    }
}

/// Connects and shakes hands, within `RPC_CONNECT_MS_MAX`.
///
/// # Errors
/// Every error means that nothing was sent but the hello.
pub(crate) async fn dial(
    address: &str,
    class: Class,
    hello: &Hello,
    trust: Option<&Trust>,
) -> Result<(Socket, Welcome), Error> {
    dial_with_route(address, class, hello, trust, None).await
}

/// The relay (a third node that forwards the connection) to connect through; `None` to connect
/// directly.
type RelayRoute<'a> = Option<(&'a Relay, RelayRequest)>;

/// As [`dial`], optionally through a relay. A relayed connection gets twice the time.
pub(crate) async fn dial_with_route(
    address: &str,
    class: Class,
    hello: &Hello,
    trust: Option<&Trust>,
    relay_route: RelayRoute<'_>,
) -> Result<(Socket, Welcome), Error> {
    match exchange_hello_in_time(address, class, hello, trust, relay_route).await? {
        (socket, Ok(welcome)) => {
            check_welcome(address, hello, welcome).map(|welcome| (socket, welcome))
        }
        (_, Err(refusal)) => Err(refused(address, hello, refusal)),
    }
}

type HelloOutcome = (Socket, Result<Welcome, Refusal>);

/// Why a hello got no response.
enum HelloError {
    Connect(io::Error),
    /// The connection ended during the TLS handshake, which happens if the other node speaks only
    /// plaintext.
    Closed(io::Error),
    /// TLS failed, or the certificate does not match the node. The text says why.
    Untrusted(String),
    /// The hello was sent, but no valid response came back.
    Response(NoResponse),
}

/// Runs `exchange_hello` within the connect timeout, and describes a failure for the operator.
pub(crate) async fn exchange_hello_in_time(
    address: &str,
    class: Class,
    hello: &Hello,
    trust: Option<&Trust>,
    relay_route: RelayRoute<'_>,
) -> Result<HelloOutcome, Error> {
    let limit_ms = RPC_CONNECT_MS_MAX * if relay_route.is_some() { 2 } else { 1 };
    let until = Instant::now() + Duration::from_millis(limit_ms);
    let reason =
        match timeout_at(until, exchange_hello(address, class, hello, trust, relay_route, until))
            .await
        {
            Ok(Ok(hello_outcome)) => return Ok(hello_outcome),
            Err(_) => format!("no response within {limit_ms} ms"),
            Ok(Err(HelloError::Connect(error))) => describe_io_error(&error),
            Ok(Err(HelloError::Untrusted(reason))) => reason,
            Ok(Err(HelloError::Closed(error))) => format!(
                "the TLS handshake was cut off ({}); if that node serves, and is not secure yet, \
             start this one with --allow-plaintext",
                describe_io_error(&error)
            ),
            Ok(Err(HelloError::Response(NoResponse::Nothing(error)))) => format!(
                "it closed the connection without a response ({}); \
             if that goes on, it may not be a node's rpc port",
                describe_io_error(&error)
            ),
            Ok(Err(HelloError::Response(NoResponse::Other(reason)))) => {
                return Err(Error::NotANode { address: address.to_owned(), reason });
            }
            Ok(Err(HelloError::Response(NoResponse::TooNew))) => {
                return Err(Error::ProtocolVersion {
                    address: address.to_owned(),
                    theirs: "newer than this release knows".to_owned(),
                    ours: describe_versions(VERSIONS),
                    ours_is_older: true,
                });
            }
        };
    Err(Error::Unreachable { address: address.to_owned(), reason })
}

/// Sends the hello and reads the response. With `trust` it uses TLS, and falls back to plaintext
/// only where that is permitted.
async fn exchange_hello(
    address: &str,
    class: Class,
    hello: &Hello,
    trust: Option<&Trust>,
    relay_route: RelayRoute<'_>,
    until: Instant,
) -> Result<HelloOutcome, HelloError> {
    let bytes = handshake::hello_bytes(class, hello);
    let open = || async {
        match relay_route {
            Some((relay, relay_request)) => relay.connect(relay_request, until).await,
            None => connect(address, until).await,
        }
    };
    if let Some(trust) = trust {
        let socket = open().await.map_err(HelloError::Connect)?;
        match exchange_hello_over_tls(socket, &bytes, &hello.rpc, trust).await {
            Err(HelloError::Closed(_)) if trust.allows_plaintext() => {}
            outcome => return outcome,
        }
    }
    let mut socket = open().await.map_err(HelloError::Connect)?;
    socket.write_all(&bytes).await.map_err(HelloError::Connect)?;
    let response = handshake::read_response(&mut socket).await.map_err(HelloError::Response)?;
    Ok((Box::new(socket), response))
}

async fn exchange_hello_over_tls(
    socket: TcpStream,
    hello: &[u8],
    own_rpc: &str,
    trust: &Trust,
) -> Result<HelloOutcome, HelloError> {
    let credentials = trust.credentials();
    let connecting = tls::connect(socket, credentials.client(tls::peer_protocols(own_rpc)));
    let mut stream = connecting.await.map_err(|error| {
        tls::explain(&error).map_or(HelloError::Closed(error), HelloError::Untrusted)
    })?;
    let peer = tls::peer(&credentials, stream.get_ref().1).map_err(HelloError::Untrusted)?;
    // Write errors are ignored. A TLS 1.3 server rejects a client certificate after the handshake,
    // and only the read below returns its reason.
    if stream.write_all(hello).await.is_ok() {
        let _ = stream.flush().await;
    }
    let response = handshake::read_response(&mut stream).await.map_err(|missing| {
        let rejection = match &missing {
            NoResponse::Nothing(error) => tls::explain(error),
            _ => None,
        };
        rejection.map_or(HelloError::Response(missing), HelloError::Untrusted)
    })?;
    let claimed = identity_in(&response).node_id;
    if peer.node != Some(claimed) {
        let reason = format!("it claims to be node {claimed}, but its certificate is for {peer}");
        return Err(HelloError::Untrusted(tls::count_failure("wrong_name", reason)));
    }
    Ok((Box::new(stream), response))
}

fn identity_in(response: &Result<Welcome, Refusal>) -> &Identity {
    match response {
        Ok(Welcome { identity, .. }) | Err(Refusal { identity, .. }) => identity,
    }
}

/// Connects to the first of the name's addresses that responds. Each gets a fair share of the time,
/// so that one that swallows packets does not hide the next.
pub(crate) async fn connect(address: &str, until: Instant) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
    let mut failure = io::Error::other("the name has no address");
    for (tried, socket_address) in addresses.iter().enumerate() {
        let left = until.saturating_duration_since(Instant::now());
        let share = left / u32::try_from(addresses.len() - tried).unwrap_or(1);
        failure = match timeout(share, TcpStream::connect(socket_address)).await {
            Ok(Ok(socket)) => {
                socket.set_nodelay(true)?;
                return Ok(socket);
            }
            Ok(Err(error)) => error,
            Err(_) => io::Error::new(io::ErrorKind::TimedOut, "no answer"),
        };
    }
    Err(failure)
}

/// Describes an I/O error for a message.
pub(crate) fn describe_io_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "the port is closed".to_owned(),
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
            "the connection was reset".to_owned()
        }
        io::ErrorKind::UnexpectedEof => "it ended".to_owned(),
        _ => error.to_string(),
    }
}

fn describe_versions((oldest, newest): (u16, u16)) -> String {
    if oldest == newest { oldest.to_string() } else { format!("{oldest} to {newest}") }
}

/// Verifies the welcome against the hello, because the dialling node does not rely on the other
/// node's checks.
fn check_welcome(address: &str, hello: &Hello, welcome: Welcome) -> Result<Welcome, Error> {
    let address = || address.to_owned();
    let (oldest, newest) = hello.versions;
    if !(oldest..=newest).contains(&welcome.version) {
        return Err(Error::ProtocolVersion {
            address: address(),
            theirs: describe_versions((welcome.version, welcome.version)),
            ours: describe_versions(hello.versions),
            ours_is_older: welcome.version > newest,
        });
    }
    match (hello.cluster_id, hello.wanted) {
        (Some(ours), _) if ours != welcome.identity.cluster_id => Err(Error::OtherCluster {
            address: address(),
            theirs: welcome.identity.cluster_id,
            ours,
        }),
        (_, Some(wanted)) if wanted != welcome.identity.node_id => {
            Err(Error::OtherNode { address: address(), found: welcome.identity.node_id, wanted })
        }
        _ => Ok(welcome),
    }
}

/// Converts the other node's refusal into this side's error.
pub(crate) fn refused(address: &str, hello: &Hello, refusal: Refusal) -> Error {
    let address = address.to_owned();
    match (refusal.reason(), hello.cluster_id, hello.wanted) {
        (Some(Reason::OtherCluster), Some(ours), _) => {
            Error::OtherCluster { address, theirs: refusal.identity.cluster_id, ours }
        }
        (Some(Reason::OtherNode), _, Some(wanted)) => {
            Error::OtherNode { address, found: refusal.identity.node_id, wanted }
        }
        (Some(Reason::Version), _, _) => Error::ProtocolVersion {
            address,
            theirs: format!(
                "{} (release {})",
                describe_versions(refusal.versions),
                refusal.identity.version
            ),
            ours: format!("{} (release {})", describe_versions(hello.versions), hello.release),
            ours_is_older: refusal.versions.1 > hello.versions.1,
        },
        (Some(Reason::Removed), _, _) => Error::Removed { address, reason: refusal.text },
        (Some(Reason::Busy), _, _) => Error::Unreachable { address, reason: refusal.text },
        _ => Error::Refused { address, reason: refusal.text },
    }
}

/// Asks who is at `address`, as a process that belongs to no cluster. With `trust`, the response is
/// authenticated.
///
/// # Errors
/// See [`Error`].
pub async fn identify(address: &str, trust: Option<&Trust>) -> Result<Identity, Error> {
    let hello = anonymous_hello(IncarnationId::ZERO, "");
    match exchange_hello_in_time(address, Class::Probe, &hello, trust, None).await {
        Ok((_, Ok(welcome))) => Ok(check_welcome(address, &hello, welcome)?.identity),
        Ok((_, Err(refusal))) if refusal.reason() == Some(Reason::TlsRequired) => {
            Ok(refusal.identity)
        }
        Ok((_, Err(refusal))) => Err(refused(address, &hello, refusal)),
        Err(error) => Err(detect_kafka_port(address, error).await),
    }
}

/// Returns the identity of the process at `address`, even if it responds with a refusal. An address
/// that drops packets costs little time, while a busy process that has accepted the connection gets
/// `RPC_CONNECT_MS_MAX`.
pub async fn who_responds(address: &str, trust: Option<&Trust>) -> Option<Identity> {
    Some(probe_upgrade_stage(address, trust).await?.identity)
}

/// As [`who_responds`], but also returns the process's release, and the stage of an upgrade that
/// its protocol versions show.
pub async fn probe_upgrade_stage(address: &str, trust: Option<&Trust>) -> Option<ProbedNode> {
    let hello = anonymous_hello(IncarnationId::ZERO, "");
    let connected_by = Instant::now() + Duration::from_millis(2 * RPC_PROBE_MS);
    let exchange = exchange_hello(address, Class::Probe, &hello, trust, None, connected_by);
    let within = Duration::from_millis(RPC_CONNECT_MS_MAX);
    let (_, response) = timeout(within, exchange).await.ok()?.ok()?;
    Some(ProbedNode::of(response))
}

/// Returns the id of the node at `address` if that node accepts plaintext, and `None` if the
/// handshake fails. It is an error only if something other than a node's rpc port responds.
pub(crate) async fn probe_plaintext_node(address: &str) -> Result<Option<NodeId>, Error> {
    let hello = anonymous_hello(IncarnationId::ZERO, "");
    match dial(address, Class::Probe, &hello, None).await {
        Ok((_, welcome)) => Ok(Some(welcome.identity.node_id)),
        Err(error) => match detect_kafka_port(address, error).await {
            error @ Error::NotANode { .. } => Err(error),
            _ => Ok(None),
        },
    }
}

/// Checks which node is at `address`, within `RPC_PROBE_MS`, or twice that for the round trips of
/// TLS.
pub(crate) async fn probe(address: &str, trust: Option<&Trust>) -> ProbeResponse {
    let time_limit = Duration::from_millis(RPC_PROBE_MS) * if trust.is_some() { 2 } else { 1 };
    let until = Instant::now() + time_limit;
    timeout(time_limit, probe_without_timeout(address, trust, until))
        .await
        .unwrap_or(ProbeResponse::Unknown)
}

/// Does the work of `probe`, whose timeout bounds it.
async fn probe_without_timeout(
    address: &str,
    trust: Option<&Trust>,
    until: Instant,
) -> ProbeResponse {
    let hello = anonymous_hello(IncarnationId::ZERO, "");
    // A dying process resets the connections that wait to be accepted, and only the next attempt is
    // refused. So a reset is retried.
    for _ in 0..3 {
        match exchange_hello(address, Class::Probe, &hello, trust, None, until).await {
            Ok((_, response)) => return ProbeResponse::Responds(identity_in(&response).clone()),
            Err(HelloError::Connect(error)) => match error.kind() {
                io::ErrorKind::ConnectionRefused => return ProbeResponse::Refused,
                io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => continue,
                _ => return ProbeResponse::Unknown,
            },
            Err(HelloError::Closed(_) | HelloError::Response(NoResponse::Nothing(_))) => {}
            Err(_) => return ProbeResponse::Unknown,
        }
        tokio::time::sleep(probe_pause()).await;
    }
    ProbeResponse::Unknown
}

fn probe_pause() -> Duration {
    Duration::from_millis(RPC_PROBE_MS / 25)
}

/// Improves the error if `address` is a Kafka client port, which is the commonest mix-up. Such a
/// port closes without a response, so this sends it an ApiVersions request.
pub(crate) async fn detect_kafka_port(address: &str, error: Error) -> Error {
    let silent =
        matches!(&error, Error::Unreachable { reason, .. } if reason.starts_with("it closed"));
    let time_limit = Duration::from_millis(RPC_CONNECT_MS_MAX);
    if silent && timeout(time_limit, speaks_kafka(address)).await.unwrap_or(false) {
        return Error::NotANode {
            address: address.to_owned(),
            reason: "a Kafka client port listens there".to_owned(),
        };
    }
    error
}

async fn speaks_kafka(address: &str) -> bool {
    // ApiVersions, version 0, correlation id "PRLN", no client id.
    const API_VERSIONS_REQUEST: [u8; 14] =
        [0, 0, 0, 10, 0, 18, 0, 0, b'P', b'R', b'L', b'N', 0xff, 0xff];
    let until = Instant::now() + Duration::from_millis(RPC_CONNECT_MS_MAX);
    let Ok(mut socket) = connect(address, until).await else { return false };
    let mut response = [0; 8];
    let is_sent = socket.write_all(&API_VERSIONS_REQUEST).await.is_ok();
    is_sent && socket.read_exact(&mut response).await.is_ok() && response.ends_with(b"PRLN")
}
