//! The first bytes of every connection between nodes: who calls whom, for what, and in which
//! version.
//!
//! ```text
//! the caller                          the called node
//! 0  magic    "PRLN"                  0  magic    "PRLN"
//! 4  layout   u8, 1                   4  layout   u8, 1
//! 5  class    u8                      5  outcome  u8   0 welcome, 1 refused
//! 6  length   u16, big-endian         6  length   u16, big-endian
//! 8  hello    payload                 8  welcome or refusal, payload
//! ```
//!
//! This layout never changes, so that any two releases can tell each other why they are
//! incompatible. The hello and the welcome negotiate the version of everything that follows.
//!
//! Invariants:
//! - Nothing past the hello is read until the hello has been accepted.
//! - Input that does not begin with the magic is not parsed. Its first bytes only serve to guess
//!   the sender for a message.

use super::{Error, Payload};
use crate::limits::{RPC_ADDRESS_BYTES_MAX, RPC_HELLO_BYTES_MAX, RPC_REASON_BYTES_MAX};
use bytes::Bytes;
use purlin_base::types::{ClusterId, IncarnationId, NodeId};
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// What every connection between nodes begins with, from both sides.
pub const MAGIC: [u8; 4] = *b"PRLN";

/// The version of the byte layout that the module's header shows.
const LAYOUT_VERSION: u8 = 1;

/// The protocol versions that this release speaks, oldest and newest. A node's
/// [`Protocol`](super::Protocol) says which of them it offers.
pub const VERSIONS: (u16, u16) = (1, 3);

/// Bytes before the hello, and before its response.
const PREAMBLE_BYTES: usize = 8;

/// What a connection is for. Each class has its own TCP connection, so that replication never
/// delays a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// The Raft group's calls.
    Raft,
    /// Registration, heartbeats, metadata changes that are forwarded to the controller, and the
    /// admission of joining nodes.
    Control,
    /// Replicated records, and reports of how far replicas have flushed them.
    Bulk,
    /// A check of which node is there. The connection closes after the response.
    Probe,
}

impl Class {
    fn number(self) -> u8 {
        match self {
            Self::Raft => 1,
            Self::Control => 2,
            Self::Bulk => 3,
            Self::Probe => 4,
        }
    }

    fn from_number(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Raft),
            2 => Some(Self::Control),
            3 => Some(Self::Bulk),
            4 => Some(Self::Probe),
            _ => None,
        }
    }
}

/// The identity of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// Its node id.
    pub node_id: NodeId,
    /// The incarnation, which is new at each start of the process.
    pub incarnation: IncarnationId,
    /// Its software release, which is used only in messages for the operator.
    pub version: String,
}

/// The caller's first message, which identifies it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The caller's cluster; `None` for a process that belongs to none yet.
    pub cluster_id: Option<ClusterId>,
    /// The caller's node id; `None` for a process that has none yet.
    pub node_id: Option<NodeId>,
    /// The incarnation, which is new at each start of the process.
    pub incarnation: IncarnationId,
    /// Where other nodes reach it, as `host:port`.
    pub rpc: String,
    /// The caller's software release, which is used only in messages for the operator.
    pub release: String,
    /// The protocol versions that it speaks, oldest and newest.
    pub versions: (u16, u16),
    /// The node that the caller expects at this address, if it knows.
    pub wanted: Option<NodeId>,
}

/// The response by which the called node accepts a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The identity of the called node.
    pub identity: Identity,
    /// The protocol version that both will speak: the newest that both know.
    pub version: u16,
}

/// Why a connection is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The caller belongs to another cluster.
    OtherCluster,
    /// The caller expects another node.
    OtherNode,
    /// There is no protocol version in common.
    Version,
    /// Another process with the caller's node id is running.
    Duplicate,
    /// The caller was removed from the cluster.
    Removed,
    /// Only members of the cluster may use this class of connection.
    NotAdmitted,
    /// Too many connections.
    Busy,
    /// The hello is invalid.
    Malformed,
    /// The caller sent plaintext to a secure node.
    TlsRequired,
}

impl Reason {
    const ALL: [Self; 9] = [
        Self::OtherCluster,
        Self::OtherNode,
        Self::Version,
        Self::Duplicate,
        Self::Removed,
        Self::NotAdmitted,
        Self::Busy,
        Self::Malformed,
        Self::TlsRequired,
    ];

    fn number(self) -> u16 {
        match self {
            Self::OtherCluster => 1,
            Self::OtherNode => 2,
            Self::Version => 3,
            Self::Duplicate => 4,
            Self::Removed => 5,
            Self::NotAdmitted => 6,
            Self::Busy => 7,
            Self::Malformed => 8,
            Self::TlsRequired => 9,
        }
    }
}

/// The response by which the called node refuses a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The identity of the called node.
    pub identity: Identity,
    /// The number of its [`Reason`]. A newer release may know more reasons than this one.
    pub reason: u16,
    /// The reason in words.
    pub text: String,
    /// The protocol versions that it speaks, oldest and newest.
    pub versions: (u16, u16),
}

impl Refusal {
    /// A refusal by `identity`.
    #[must_use]
    pub fn new(identity: Identity, reason: Reason, text: impl Into<String>) -> Self {
        let mut text = text.into();
        if text.len() > RPC_REASON_BYTES_MAX {
            let end = (0..=RPC_REASON_BYTES_MAX).rev().find(|at| text.is_char_boundary(*at));
            text.truncate(end.unwrap_or(0));
        }
        Self { identity, reason: reason.number(), text, versions: VERSIONS }
    }

    /// The refusal of a plaintext hello on a secure node.
    pub(super) fn tls_required(identity: Identity) -> Self {
        let text = "the cluster is secure, and its rpc port requires TLS; give this node a token \
                    from `purlin node token` with --token, or the cluster secret";
        Self::new(identity, Reason::TlsRequired, text)
    }

    /// Its reason, if this release knows it.
    #[must_use]
    pub fn reason(&self) -> Option<Reason> {
        Reason::ALL.into_iter().find(|reason| reason.number() == self.reason)
    }
}

/// Why a caller's hello could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    /// The bytes are of another protocol.
    #[error("{0}")]
    Other(&'static str),
    /// The bytes are of a layout or class that this release does not know.
    #[error("its layout or class is newer than this release")]
    TooNew,
    /// The bytes are of this protocol, but malformed.
    #[error("its hello makes no sense: {0}")]
    Malformed(String),
    /// The hello did not arrive in full.
    #[error("its first bytes did not come: {0}")]
    Incomplete(String),
}

impl From<io::Error> for HelloError {
    fn from(error: io::Error) -> Self {
        Self::Incomplete(error.to_string())
    }
}

/// Reads a caller's hello.
///
/// # Errors
/// [`HelloError`].
pub async fn read_hello<Io: AsyncRead + Unpin>(io: &mut Io) -> Result<(Class, Hello), HelloError> {
    let mut preamble = [0; PREAMBLE_BYTES];
    io.read_exact(&mut preamble).await?;
    let [m0, m1, m2, m3, layout, class, l0, l1] = preamble;
    if [m0, m1, m2, m3] != MAGIC {
        return Err(HelloError::Other(guess_client(preamble)));
    }
    let class =
        Class::from_number(class).filter(|_| layout == LAYOUT_VERSION).ok_or(HelloError::TooNew)?;
    let head = read_payload_bytes(io, u16::from_be_bytes([l0, l1])).await?;
    let hello: Hello = match Payload::from_parts(head, Vec::new()).decode() {
        Ok(hello) => hello,
        Err(Error::Version { .. }) => return Err(HelloError::TooNew),
        Err(error) => return Err(HelloError::Malformed(error.to_string())),
    };
    if hello.rpc.len() > RPC_ADDRESS_BYTES_MAX {
        return Err(HelloError::Malformed("its address is too long".to_owned()));
    }
    Ok((class, hello))
}

/// Reads the `length` bytes of an encoded hello, welcome or refusal.
async fn read_payload_bytes<Io: AsyncRead + Unpin>(io: &mut Io, length: u16) -> io::Result<Bytes> {
    let length = usize::from(length);
    if length > RPC_HELLO_BYTES_MAX {
        return Err(io::Error::other(format!("{length} bytes of hello were announced")));
    }
    let mut head = vec![0; length];
    io.read_exact(&mut head).await?;
    Ok(head.into())
}

/// Puts the preamble before `payload`. `tag` is the class of a hello, or the outcome of a response.
fn with_preamble(tag: u8, payload: Payload) -> Vec<u8> {
    let (head, _) = payload.into_parts();
    assert!(head.len() <= RPC_HELLO_BYTES_MAX, "invariant: the parts of a hello are bounded");
    let mut bytes = MAGIC.to_vec();
    bytes.extend([LAYOUT_VERSION, tag]);
    bytes.extend((head.len() as u16).to_be_bytes());
    bytes.extend_from_slice(&head);
    bytes
}

/// The bytes that a caller begins with.
#[must_use]
pub fn hello_bytes(class: Class, hello: &Hello) -> Vec<u8> {
    with_preamble(class.number(), Payload::encode(hello))
}

/// The bytes of the response to a hello.
#[must_use]
pub fn response_bytes(response: &Result<Welcome, Refusal>) -> Vec<u8> {
    match response {
        Ok(welcome) => with_preamble(0, Payload::encode(welcome)),
        Err(refusal) => with_preamble(1, Payload::encode(refusal)),
    }
}

/// Writes the response to a hello.
///
/// # Errors
/// When the connection broke.
pub async fn write_response<Io: AsyncWrite + Unpin>(
    io: &mut Io,
    response: &Result<Welcome, Refusal>,
) -> io::Result<()> {
    io.write_all(&response_bytes(response)).await?;
    io.flush().await
}

/// Why the response to a hello could not be read.
#[derive(Debug, thiserror::Error)]
pub enum NoResponse {
    /// The connection broke or was closed before a single byte came.
    #[error("{0}")]
    Nothing(io::Error),
    /// The bytes that arrived are not a node's response.
    #[error("{0}")]
    Other(String),
    /// A node responds, but in a layout that this release does not know.
    #[error("it responds in a format that this release does not know")]
    TooNew,
}

/// Reads the response to a hello.
///
/// # Errors
/// [`NoResponse`].
pub async fn read_response<Io: AsyncRead + Unpin>(
    io: &mut Io,
) -> Result<Result<Welcome, Refusal>, NoResponse> {
    let mut preamble = [0; PREAMBLE_BYTES];
    let mut received = 0;
    while let Some(rest) = preamble.get_mut(received..).filter(|rest| !rest.is_empty()) {
        match io.read(rest).await {
            Ok(0) if received == 0 => {
                return Err(NoResponse::Nothing(io::ErrorKind::UnexpectedEof.into()));
            }
            Err(error) if received == 0 => return Err(NoResponse::Nothing(error)),
            Ok(0) | Err(_) => break,
            Ok(count) => received += count,
        }
        // The magic is checked as it arrives, because another kind of server may send no more
        // bytes.
        let seen = preamble.get(..received.min(MAGIC.len())).unwrap_or_default();
        if !MAGIC.starts_with(seen) {
            return Err(NoResponse::Other(guess_server(
                preamble.get(..received).unwrap_or_default(),
            )));
        }
    }
    let [_, _, _, _, layout, outcome, l0, l1] = preamble;
    if received < PREAMBLE_BYTES {
        return Err(NoResponse::Other("its response ends too early".to_owned()));
    }
    if layout != LAYOUT_VERSION || outcome > 1 {
        return Err(NoResponse::TooNew);
    }
    let broken =
        |error: io::Error| NoResponse::Other(format!("its response is truncated: {error}"));
    let head = read_payload_bytes(io, u16::from_be_bytes([l0, l1])).await.map_err(broken)?;
    let payload = Payload::from_parts(head, Vec::new());
    let malformed = |error: Error| match error {
        Error::Version { .. } => NoResponse::TooNew,
        error => NoResponse::Other(format!("its response is malformed: {error}")),
    };
    Ok(match outcome {
        0 => Ok(payload.decode().map_err(malformed)?),
        _ => Err(payload.decode().map_err(malformed)?),
    })
}

/// Guesses which kind of client has connected to a node's rpc port, for the log.
fn guess_client(bytes: [u8; PREAMBLE_BYTES]) -> &'static str {
    match bytes {
        [0x16, 0x03, ..] => "it speaks TLS, which this port does not",
        [b'G', b'E', b'T', b' ', ..]
        | [b'H', b'E', b'A', b'D', ..]
        | [b'P', b'U', b'T', b' ', ..]
        | [b'P', b'O', b'S', b'T', ..]
        | [b'O', b'P', b'T', b'I', ..] => {
            "it speaks HTTP; the admin port (9644 by default) serves that"
        }
        // A request's length, an API key and a version, all of them small.
        [0, _, _, _, 0, key, 0, version] if key < 100 && version < 30 => {
            "it is a Kafka client; the kafka port (9092 by default) serves those"
        }
        _ => "it does not speak the protocol of nodes",
    }
}

/// Guesses which kind of server listens where a node's rpc port should be, for the error.
fn guess_server(bytes: &[u8]) -> String {
    if bytes.starts_with(b"HTTP") {
        "an HTTP server listens there".to_owned()
    } else if matches!(bytes, [0x15 | 0x16, 0x03, ..]) {
        "a TLS server listens there".to_owned()
    } else if bytes.starts_with(b"SSH-") {
        "an SSH server listens there".to_owned()
    } else {
        format!("something else listens there, beginning with \"{}\"", bytes.escape_ascii())
    }
}
