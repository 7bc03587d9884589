//! The control calls between nodes, most of them to the controller, and their responses. An *entry*
//! is an entry of the metadata's Raft log. A *transfer* is the planned change of one partition's
//! leader, and its *successor* is the next leader.
//!
//! Each value travels inside an `rpc::Payload`, behind that payload's version byte; the order of
//! variants and fields is the format (docs/contributing/FORMAT.md).

use super::super::Error;
use super::super::messages::consensus::{History, Release};
use super::super::messages::types::LogId;
use super::super::state::bounds::AdvanceBounds;
use super::super::state::configs::named::NamedUpdate;
use super::super::state::handover::preparation::Readiness;
use super::super::state::rebalance::Change;
use super::super::state::recovery::LogReports;
use super::super::state::{Command, Refusal, RegisterBroker, Response, bucket};
use crate::state::events::{Cause, Occurrence};
use crate::state::handover::Transfer;
use crate::state::proposal::Extension;
use purlin_admin_api::quorum::{ControllerMove, ControllerOutcome, MoveOutcome, VoteMove};
use purlin_base::types::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, NodeId, Offset, PartitionIndex, TopicId,
    TopicPartition,
};
use serde::{Deserialize, Serialize};

/// A broker's heartbeat. It carries the broker epoch, so that a replaced process cannot keep the
/// new process's session alive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The broker.
    pub node_id: NodeId,
    /// The epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// The id that its process got when it started.
    pub incarnation: IncarnationId,
    /// How many Raft entries it has applied (one more than the last one's index).
    pub applied_count: u64,
    /// Whether it has opened its replicas and may lead.
    pub ready: bool,
    /// Whether it wants to stop, and waits for others to take over what it leads.
    pub wants_shutdown: bool,
}

/// The controller's response to a [`Heartbeat`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrokerHeartbeatResponse {
    /// The session goes on.
    Known {
        /// Whether the broker is fenced now.
        fenced: bool,
        /// Whether it may stop: it leads nothing that others could lead.
        may_stop: bool,
    },
    /// The registration is unknown or has been replaced: register again.
    RegisterAgain,
}

/// A node's request to join the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// The id of its data directory. The same directory gets the same node id again.
    pub directory: DirectoryId,
    /// The id that it wants, if any.
    pub wanted: Option<NodeId>,
    /// Where other nodes reach it, as `host:port`.
    pub rpc: String,
}

/// The response to an [`Admission`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admitted {
    /// The node's id.
    pub node_id: NodeId,
    /// The cluster.
    pub cluster_id: ClusterId,
}

/// One member of the metadata quorum, as the controller sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The member's id.
    pub node_id: NodeId,
    /// One more than the last entry known to be durable there; `None` when nothing is known yet.
    pub log_end_offset: Option<u64>,
    /// When the controller last heard from it, in milliseconds since 1970; -1 for never.
    pub last_fetch_ms: i64,
    /// When it last had everything the controller had, in milliseconds since 1970; -1 for never.
    pub last_caught_up_ms: i64,
}

/// The metadata's Raft group as its leader sees it: what DescribeQuorum shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    /// The controller.
    pub leader: NodeId,
    /// Its term.
    pub term: u64,
    /// One more than the last committed entry.
    pub high_watermark: u64,
    /// The members that vote.
    pub voters: Vec<Replica>,
    /// The members that replicate without voting.
    pub learners: Vec<Replica>,
}

/// The bytes of each replica on one node.
pub(crate) type ReplicaSizes = Vec<(TopicId, PartitionIndex, u64)>;

/// A call to the controller, unless its variant names another recipient.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ControlCall {
    /// Proposes a change of the metadata. The response is `Proposed`.
    Propose(Command),
    Heartbeat(Heartbeat),
    Register(RegisterBroker),
    /// Asks for a node id for a node that joins the cluster.
    Admit(Admission),
    /// Asks for the state of the metadata quorum.
    Quorum,
    /// Asks any node to respond once its replicas reflect the metadata as of this many entries.
    TakenUp {
        applied_count: u64,
    },
    /// Asks the controller for the digest of its state.
    Digest,
    /// Reports the sender's logs of leaderless partitions, so that the most complete can be
    /// elected.
    ReportLogs(LogReports),
    /// Proposes configs of groups or client metrics. The response is `Proposed`.
    SetNamedConfigs(Vec<NamedUpdate>),
    /// Proposes a step of a rebalance. The response is `Proposed`.
    Rebalance(Change),
    /// Asks any node for the sizes of its own replicas.
    ReplicaSizes,
    /// Proposes changes of ACLs, users or quotas. The response is `Proposed`.
    AlterAccess(Vec<purlin_security::access::Change>),
    /// Asks any node for the high watermarks of its own replicas.
    HighWatermarks(Vec<TopicPartition>),
    /// Proposes log start offsets or compaction horizons. The response is `Proposed`.
    AdvanceBounds(AdvanceBounds),
    /// Proposes a change of the metadata about the object storage bucket. The response is
    /// `Proposed`.
    Bucket(bucket::Change),
    /// Proposes a change of a mirror. The response is `Proposed`.
    Mirror(super::super::state::mirror::Change),
    /// Asks a leader to drain these partitions: to pause their writes until the successors have
    /// caught up. The recipient leads them in the metadata after `applied_count` entries. The
    /// response is `HandingOver`.
    HandOver {
        applied_count: u64,
        transfers: Vec<Transfer>,
    },
    /// Proposes to record that a node has applied entries which the cluster has lost. The response
    /// is `Proposed`.
    Diverged(NodeId),
    /// Tells any node that the sender is shutting down, although no controller has recorded the
    /// shutdown in the metadata.
    Stopping(NodeId, BrokerEpoch),
    /// Asks any member for a summary of its log. It carries the caller's last applied entry.
    History(Option<LogId>),
    /// Asks a leader whether its successors have nearly caught up, as `HandOver` requires. The call
    /// pauses no writes.
    Approach {
        applied_count: u64,
        transfers: Vec<Transfer>,
    },
    /// Proposes the leader changes that a stopping leader asks for. The response is `Proposed`.
    PassOn(Vec<Transfer>),
    /// Like `HandOver`, but sent by a stopping follower that wants to copy the leader's last
    /// records first, because it may be elected when it has restarted. `registration` is its broker
    /// epoch. The response is `Approaching`.
    Collect {
        applied_count: u64,
        registration: BrokerEpoch,
        transfers: Vec<Transfer>,
    },
    /// Asks the controller to make a learner a voter, in place of a present voter. It needs
    /// `Feature::StoredVoters`.
    MoveVote {
        order: VoteMove,
        is_dry_run: bool,
    },
    /// Asks the controller to hand over its role. It needs `Feature::LeaderTransfer`.
    MoveController {
        order: ControllerMove,
        is_dry_run: bool,
    },
    /// Tells each voter that the controller gives up its role. It needs `Feature::LeaderTransfer`.
    Release(Release),
    /// Wraps a call with who or which rule makes it. It needs `Feature::EventHistory`.
    Caused(Cause, Box<ControlCall>),
    /// Proposes events that happened outside the metadata. The response is `Proposed`. It needs
    /// `Feature::EventHistory`.
    RecordEvents(Vec<Occurrence>),
}

impl ControlCall {
    /// Whether the history attributes what the call changes to the caller's cause.
    pub(crate) fn needs_cause(&self) -> bool {
        matches!(
            self,
            Self::Propose(_)
                | Self::SetNamedConfigs(_)
                | Self::Rebalance(_)
                | Self::AlterAccess(_)
                | Self::Mirror(_)
                | Self::MoveVote { .. }
                | Self::MoveController { .. }
        )
    }

    /// Converts a call into the Raft entry that the controller proposes for it without validation.
    /// Returns `None` for a call that needs its own arm in the controller's service.
    pub(crate) fn into_extension(self) -> Option<Extension> {
        match self {
            Self::AlterAccess(changes) => Some(Extension::AlterAccess(changes)),
            Self::AdvanceBounds(command) => Some(Extension::AdvanceBounds(command)),
            Self::Bucket(change) => Some(Extension::Bucket(change)),
            Self::Mirror(change) => Some(Extension::Mirror(change)),
            Self::Diverged(node) => Some(Extension::Diverged(node)),
            Self::RecordEvents(occurrences) => Some(Extension::RecordEvents(occurrences)),
            Self::Propose(..)
            | Self::Heartbeat(..)
            | Self::Register(..)
            | Self::Admit(..)
            | Self::Quorum
            | Self::TakenUp { .. }
            | Self::Digest
            | Self::ReportLogs(..)
            | Self::SetNamedConfigs(..)
            | Self::Rebalance(..)
            | Self::ReplicaSizes
            | Self::HighWatermarks(..)
            | Self::HandOver { .. }
            | Self::Stopping(..)
            | Self::History(..)
            | Self::Approach { .. }
            | Self::PassOn(..)
            | Self::Collect { .. }
            | Self::MoveVote { .. }
            | Self::MoveController { .. }
            | Self::Release(..)
            | Self::Caused(..) => None,
        }
    }
}

/// The response to a [`ControlCall`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ControlResponse {
    /// The result of a proposal, and the number of applied entries up to and including it.
    Proposed {
        response: Response,
        applied_count: u64,
    },
    Heartbeat(BrokerHeartbeatResponse),
    /// The broker's epoch or the refusal, and the number of entries that the controller has
    /// applied.
    Registered {
        outcome: Result<BrokerEpoch, Refusal>,
        applied_count: u64,
    },
    Admitted(Result<Admitted, Refusal>),
    Quorum(Quorum),
    /// The call failed. This can be the response to any call.
    Failed(Failure),
    /// The node has reconciled its replicas with the requested number of entries.
    TakenUp,
    /// The digest of the controller's state after `applied_count` entries.
    Digest {
        applied_count: u64,
        digest: u64,
    },
    /// Acknowledges `ReportLogs`.
    LogsReported,
    /// The sizes of the node's replicas, or `None` while the node is starting or its disk is slow.
    ReplicaSizes(Option<ReplicaSizes>),
    /// One offset for each partition, in the order of the call.
    HighWatermarks(Vec<Option<Offset>>),
    /// The transfers that are not drained yet.
    HandingOver(Vec<Transfer>),
    /// Acknowledges `Stopping`.
    StopNoted,
    /// The summary of the member's Raft log.
    History(History),
    /// One readiness for each transfer, in the order of the call.
    Approaching(Vec<Readiness>),
    VoteMoved(MoveOutcome),
    ControllerMoved(ControllerOutcome),
    /// Acknowledges `Release`, by which the controller gives up its role.
    ReleaseNoted,
}

impl ControlResponse {
    /// The response that reports `error` to the caller.
    pub(crate) fn failed(error: &Error) -> Self {
        Self::Failed(Failure::of(error))
    }
}

/// The wire form of an [`Error`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Failure {
    /// The node is not the controller. It names the controller and its address, if it knows them.
    NotController { controller: Option<NodeId>, address: Option<String> },
    /// Too many proposals are pending. The call was not accepted.
    Overloaded,
    /// No response came within this many milliseconds. The call may still take effect.
    Timeout(u64),
    /// The node that was asked stops; nothing happened.
    Stopped,
    /// The outcome is unknown: the call may have taken effect.
    Unknown(String),
    /// The proposal has `bytes`, which exceeds the limit `bytes_max`.
    TooLarge { bytes: u64, bytes_max: u64 },
    /// The node's Raft member has failed. The call may have taken effect.
    Broken(String),
}

impl Failure {
    pub(crate) fn of(error: &Error) -> Self {
        match error {
            Error::NotController { controller, .. } => {
                Self::NotController { controller: *controller, address: None }
            }
            Error::Overloaded => Self::Overloaded,
            Error::Timeout(after_ms) => Self::Timeout(*after_ms),
            Error::Stopped => Self::Stopped,
            Error::TooLarge { bytes, bytes_max } => {
                Self::TooLarge { bytes: *bytes as u64, bytes_max: *bytes_max as u64 }
            }
            Error::Failed(what) => Self::Broken(what.clone()),
            Error::Unknown(what) => Self::Unknown(what.clone()),
        }
    }

    /// The error for a caller on node `here`.
    pub(crate) fn into_error(self, here: NodeId) -> Error {
        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        match self {
            Self::NotController { controller, .. } => Error::NotController { here, controller },
            Self::Overloaded => Error::Overloaded,
            Self::Timeout(after_ms) => Error::Timeout(after_ms),
            Self::Stopped => Error::NotController { here, controller: None },
            Self::Unknown(what) => Error::Unknown(what),
            Self::TooLarge { bytes, bytes_max } => {
                Error::TooLarge { bytes: size(bytes), bytes_max: size(bytes_max) }
            }
            Self::Broken(what) => Error::Failed(what),
        }
    }
}
