//! Carries calls between the nodes of a cluster.
//!
//! A node has one TCP port for them. Every connection begins with a [`handshake`], which states the
//! connection's class (see below), both nodes, the cluster and the protocol version. Each class has
//! its own connections and its own tarpc service, so that replication never delays a heartbeat.
//! Other crates call through a [`Pool`], and respond through the handlers that they give to a
//! [`Server`].
//!
//! ```text
//! RaftPeer    ── Class::Raft ────▶ RaftHandler      the metadata quorum
//! ControlPeer ── Class::Control ─▶ ControlHandler   heartbeats, proposals, features
//! BulkPeer    ── Class::Bulk ────▶ ReplicaHandler   fetches and flush reports
//! ```
//!
//! Invariants:
//! - No call is made or served until both sides have shown that they are of one cluster, and are
//!   the nodes that the other expects. The exception is a process without a node id, which may only
//!   call `identify` and `admit`.
//! - On a secure node the proof is mutual TLS, and the identity that a caller states in the
//!   handshake must match its certificate.
//! - A failed call says whether it was certainly not carried out. If the deadline passes after the
//!   call was sent, the outcome is unknown.
//! - Every payload begins with a version byte, so that nodes of different versions understand or
//!   refuse each other.
//! - Frames, connections, handshakes, calls in flight and waits are bounded. Memory grows with the
//!   bytes that have arrived, not with a length that was announced.
//!
//! This crate decides nothing about metadata or partitions. It only carries the calls.

mod bulk;
mod calls;
mod connect;
mod connection_table;
mod dispatch;
mod envelope;
mod error;
mod exchange;
pub mod frame;
mod frame_semaphore;
pub mod fuzzing;
mod gate;
mod handlers;
pub mod handshake;
pub mod limits;
mod newcomer;
mod pool;
mod protocol;
pub mod replica;
mod server;
mod service;
mod starting;
#[cfg(test)]
mod tests;
mod tls;
mod transport;
mod tunnel;

pub use calls::{Addresses, Message, Peers, Reply, Request};
pub use connect::dial::who_responds;
pub use connect::dial::{LocalIdentity, ProbeResponse, identify, probe_upgrade_stage};
pub use connect::peer::is_duplicate;
pub use connect::peer::{BulkPeer, ControlPeer, RaftPeer};
pub use connect::relay::Hop;
pub use connect::relay::is_relayed;
pub use connect::relay::preface;
pub use connect::relay::read_preface;
pub use connection_table::Disconnected;
pub use envelope::Payload;
pub use error::Error;
pub use exchange::enrol;
pub use exchange::offer;
pub use handlers::{Caller, ControlHandler, Declined, Handlers, RaftHandler, ReplicaHandler};
pub use handshake::{Class, Identity};
pub use newcomer::{ClusterMembership, Newcomer};
pub use pool::{Pool, admit};
pub use protocol::{ProbedNode, Protocol, Stage};
pub use server::Server;
pub use service::Service;
pub use starting::respond_while_starting;
pub use tls::FROM_PREFIX;
pub use tunnel::{Delegate, DelegatedProtocol};

use crate::limits::{RPC_BULK_FRAME_BYTES_MAX, RPC_FRAME_BYTES_MAX};

/// The size limit of a frame on a connection of this class.
fn frame_bytes_max(class: Class) -> usize {
    match class {
        Class::Bulk => RPC_BULK_FRAME_BYTES_MAX,
        Class::Raft | Class::Control | Class::Probe => RPC_FRAME_BYTES_MAX,
    }
}
