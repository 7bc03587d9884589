//! The error of every call to the metadata. Each variant says whether the command may have been
//! applied, because that decides whether the caller may retry.

use purlin_base::types::NodeId;

/// Why a proposal, a call to the controller or the start failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The command was not accepted. Retry on the node that is named, or later if none is.
    #[error("{} is not the controller{}", match *.here {
        NodeId::NONE => "the node that was asked".to_owned(),
        here => format!("node {here}"),
    }, match .controller {
        Some(node) => format!("; node {node} is"),
        None => "; no controller is known".to_owned(),
    })]
    NotController {
        /// The node that got the request, or [`NodeId::NONE`] if it did not identify itself.
        here: NodeId,
        /// The controller, if that node knows it.
        controller: Option<NodeId>,
    },
    /// Too many proposals are pending. The command was not accepted, and may be retried.
    #[error("too many metadata changes are waiting; try again")]
    Overloaded,
    /// The command is larger than an entry may be. It was not accepted; split it.
    #[error("the metadata change takes {bytes} bytes; at most {bytes_max} fit into one")]
    TooLarge {
        /// The size of the encoded command.
        bytes: usize,
        /// The size limit of an entry.
        bytes_max: usize,
    },
    /// No response came in time. The command may still be applied later.
    #[error("no response from the metadata quorum in {0} ms; the change may still happen")]
    Timeout(u64),
    /// The controller was asked and did not respond. The command may have been applied, or may be
    /// later.
    #[error("the controller did not respond, the change may have happened: {0}")]
    Unknown(String),
    /// This node's part of the metadata Raft group has been shut down.
    #[error("the metadata quorum has been shut down")]
    Stopped,
    /// This node's part of the metadata Raft group cannot go on. The node must be restarted after
    /// the cause is removed.
    #[error("the metadata quorum failed: {0}")]
    Failed(String),
}
