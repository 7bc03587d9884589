//! The cluster's metadata, replicated by a Raft group among the nodes.
//!
//! This crate has the role of KRaft in Kafka. Every node is a voter or a learner of the group, and
//! the group's leader is the controller. The rest of a node uses only a [`Handle`] and the
//! [`Image`]s that it publishes.
//!
//! ```text
//!         any node                          the controller
//!  Handle::propose --ControlCall--> controller: validate, propose
//!                                                |
//!                                                v
//!                                   raft: replicate, sync, commit
//!         every node                             |
//!  Image <-- publisher <-- state::apply <--------+
//! ```
//!
//! Read `state` first: it is the pure state machine. `raft` runs openraft on this node's disk,
//! `messages` defines the calls between nodes, and `peers` carries them. `controller` is what the
//! leader does besides replicating. `journal` attributes changes for the history of events.
//!
//! Three invariants hold. The applied state depends only on the committed prefix of the Raft log. A
//! vote or an entry is acknowledged only once it is durable. The log is purged only behind a
//! durable snapshot.
//!
//! This crate knows nothing of partition replicas: the node reconciles them with each image.

pub mod controller;
mod error;
mod handle;
mod image;
mod journal;
pub mod limits;
pub mod liveness;
mod messages;
mod options;
pub mod ownership;
mod peers;
mod publisher;
mod raft;
#[cfg(test)]
mod random_lives;
mod session_lease;
pub mod state;
pub mod stop_check;
mod suspicion;
mod wire;

pub use controller::{
    Admission, Admitted, BrokerHeartbeatResponse, Heartbeat, LocalNode, Quorum, QuorumReplica,
    admission_call, admission_response,
};
pub use error::Error;
pub use handle::{
    Handle, HandoverClient, Migration, RebalanceClient, Status, query_version, start, start_node,
};
pub use image::Image;
pub use options::{ControllerOptions, MetadataOptions, RaftTiming, SnapshotOptions, StartAs};
pub use peers::{NoPeers, Peers, RaftCall, ResponseFuture};
pub use publisher::Subscription;
pub use raft::dump::{describe_entry, describe_file, without_login};
pub use raft::repair::repair_log;
pub use raft::survivor::{LogComparison, Survivor};
pub use state::events::{Cause, Draft};
pub use state::links::Links;
pub use state::{Command, Delta, Response};
