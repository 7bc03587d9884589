//! Why a call to another node failed.
//!
//! Invariant: every error says whether the call may have had an effect
//! ([`Error::is_certainly_not_done`]), because that decides whether a retry is safe.

use purlin_base::types::{ClusterId, NodeId};

/// Why a call to another node failed. The variants differ in what the caller does next.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Nobody responds at the address, or the call could not be handed over in time. Nothing was
    /// sent: try again later.
    #[error("no node responds at {address}: {reason}")]
    Unreachable {
        /// The address that was tried.
        address: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The other side belongs to another cluster. Nothing was sent: never try again.
    #[error("the node at {address} belongs to cluster {theirs}, this one to {ours}")]
    OtherCluster {
        /// The address that was tried.
        address: String,
        /// Its cluster.
        theirs: ClusterId,
        /// Our cluster.
        ours: ClusterId,
    },
    /// Another node than expected responds at the address. Nothing was sent: wait for metadata that
    /// knows the right address.
    #[error("node {found} responds at {address}, where node {wanted} was expected")]
    OtherNode {
        /// The address that was tried.
        address: String,
        /// The node that responds.
        found: NodeId,
        /// The node that was expected.
        wanted: NodeId,
    },
    /// The other side refuses this process, for instance because another live process has the same
    /// node id. Nothing was sent.
    #[error("the node at {address} refuses this one: {reason}")]
    Refused {
        /// The address that was tried.
        address: String,
        /// The reason that was given.
        reason: String,
    },
    /// The node was removed from the cluster. Nothing was sent: never try again.
    #[error("the node at {address} refuses this one: {reason}")]
    Removed {
        /// The address that was tried.
        address: String,
        /// The reason that the other node gave.
        reason: String,
    },
    /// The two nodes have no protocol version in common: upgrade the older of the two. Nothing was
    /// sent.
    #[error("the node at {address} speaks protocol versions {theirs}, this one {ours}")]
    ProtocolVersion {
        /// The address that was tried.
        address: String,
        /// The versions that the other node speaks.
        theirs: String,
        /// The versions that this node speaks.
        ours: String,
        /// Whether this side is the older of the two.
        ours_is_older: bool,
    },
    /// What responds at the address does not speak the protocol of nodes. Nothing was sent.
    #[error("{address} is not the rpc port of a node: {reason}")]
    NotANode {
        /// The address that was tried.
        address: String,
        /// A description of what responds there.
        reason: String,
    },
    /// The call is larger than the other side would accept. Nothing was sent.
    #[error("a call of {bytes} bytes is larger than the {bytes_max} that nodes accept")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The largest call that this kind of connection accepts.
        bytes_max: usize,
    },
    /// The other side got the call and did nothing with it.
    #[error("the node at {address} declined the call: {reason}")]
    Declined {
        /// The address that was called.
        address: String,
        /// The reason that was given.
        reason: String,
    },
    /// The call was sent, or may have been, and no response came: whether it was carried out is not
    /// known.
    #[error("no response from the node at {address}: {reason}")]
    Unknown {
        /// The address that was called.
        address: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The payload has a version that this node does not know: upgrade the older of the two.
    #[error("payload has version {found}; this node understands up to {known}")]
    Version {
        /// The version byte.
        found: u8,
        /// The newest version known here.
        known: u8,
    },
    /// The payload is not what its version says.
    #[error("payload is malformed: {0}")]
    Malformed(String),
}

impl Error {
    /// Whether the call certainly had no effect: it was never sent, or the other side said that it
    /// did nothing. Anything else may have happened.
    #[must_use]
    pub fn is_certainly_not_done(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::OtherCluster { .. }
            | Self::OtherNode { .. }
            | Self::Refused { .. }
            | Self::Removed { .. }
            | Self::NotANode { .. }
            | Self::ProtocolVersion { .. }
            | Self::TooLarge { .. }
            | Self::Declined { .. } => true,
            // `Version` and `Malformed` mean that a response arrived but could not be decoded, so
            // the other node has carried out the call.
            Self::Unknown { .. } | Self::Version { .. } | Self::Malformed(_) => false,
        }
    }

    /// The remedy that a message suggests to the operator.
    #[must_use]
    pub fn next_step(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => {
                "see that the node runs and that its rpc port (9192 by default) can be reached"
            }
            Self::OtherCluster { .. } => {
                "give the rpc address of a node of this cluster, or join with an empty --data-dir"
            }
            Self::OtherNode { .. } => {
                "see which node has the address: `purlin node list` shows what the cluster knows"
            }
            Self::Refused { .. } => {
                "stop the other process, or join with an empty --data-dir and without --node-id"
            }
            Self::Removed { .. } => "join with an empty --data-dir and without --node-id",
            Self::ProtocolVersion { .. } | Self::Version { .. } => {
                "upgrade the older of the two nodes"
            }
            Self::NotANode { .. } => {
                "give a node's rpc address (port 9192 by default), which `purlin node list` shows"
            }
            Self::TooLarge { .. } => "split the request",
            Self::Declined { .. } => "fix the cause, and try again",
            Self::Unknown { .. } => "look whether it took effect before you try again",
            Self::Malformed(_) => "see that both nodes run releases that are meant for each other",
        }
    }
}
