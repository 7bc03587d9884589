//! The requests and responses of `purlin quorum move-vote` and `move-controller`.
//!
//! They travel as JSON on the client port. Between nodes, fields and variants are identified by
//! their position, so reordering them would change the wire format.

use purlin_base::types::NodeId;
use serde::{Deserialize, Serialize};

/// A request to make a learner of the metadata quorum a voter, in place of a present voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteMove {
    /// The voter.
    pub from: NodeId,
    /// The learner.
    pub to: NodeId,
}

/// What became of a [`VoteMove`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveOutcome {
    /// These are the voters now, or would be after a dry run.
    Moved(Vec<NodeId>),
    /// The vote had moved already, and these are the voters.
    Unchanged(Vec<NodeId>),
    /// Nothing was changed. The text names the cause and the remedy.
    Refused(String),
}

/// A request to hand the controller's role to another voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerMove {
    /// The successor. Without one, the controller chooses.
    pub to: Option<NodeId>,
}

/// What became of a [`ControllerMove`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ControllerOutcome {
    /// The role has moved, or would after a dry run.
    Moved {
        /// The previous controller.
        from: NodeId,
        /// Its successor.
        to: NodeId,
    },
    /// The named node is the controller already.
    Unchanged(NodeId),
    /// The request was refused, or the successor did not take over. The text gives the next step.
    Failed(String),
}
