//! The traits that other crates implement to respond to rpc calls from other nodes.
//!
//! Invariant: a handler returns [`Declined`] only if the call had no effect, because the caller may
//! then send it again.

use super::replica::{
    FetchRequest, FetchResponse, RangeRequest, ReplicaError, Report, ReportResponse,
};
use super::{Error, Payload};
use bytes::Bytes;
use purlin_base::types::{IncarnationId, NodeId, TimestampMs};
use std::future::Future;
use std::sync::Arc;

/// The caller, as the handshake has verified it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The calling node. It is `None` for a process without a node id, which may only request
    /// admission.
    pub node: Option<NodeId>,
    /// The incarnation, which is new at each start of the process.
    pub incarnation: IncarnationId,
    /// The address that the caller advertises to other nodes, as `host:port`.
    pub rpc: String,
}

/// A handler's refusal of a call, which promises that the call had no effect. The caller gets it as
/// [`Error::Declined`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Declined(pub String);

impl From<Error> for Declined {
    /// Declines a call whose payload could not be decoded.
    fn from(error: Error) -> Self {
        Self(error.to_string())
    }
}

/// Responds to the members of the Raft group.
pub trait RaftHandler: Send + Sync + 'static {
    /// Entries of the leader, or its heartbeat.
    fn append_entries(
        &self,
        caller: Caller,
        request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send;

    /// A candidate asks for this node's vote.
    fn vote(
        &self,
        caller: Caller,
        request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send;

    /// A piece of the leader's snapshot.
    fn install_snapshot(
        &self,
        caller: Caller,
        request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send;
}

/// Responds to control calls: registration, heartbeats, forwarded proposals, admission.
pub trait ControlHandler: Send + Sync + 'static {
    /// Responds to a control call from a node that already belongs to this cluster.
    fn control(
        &self,
        caller: Caller,
        request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send;

    /// A process without a node id requests admission to the cluster.
    fn admit(
        &self,
        caller: Caller,
        request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send;

    /// A call between a transaction coordinator and a partition leader. Declined by default.
    fn transaction(
        &self,
        _caller: Caller,
        _request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send {
        std::future::ready(Err(Declined("this node serves no transactions".to_owned())))
    }

    /// A partition leader's call in a replica audit, which compares the logs of a partition's
    /// replicas. Declined by default.
    fn audit(
        &self,
        _caller: Caller,
        _request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send {
        std::future::ready(Err(Declined("this node audits no replicas".to_owned())))
    }

    /// A call between partition leaders about share groups. Declined by default.
    fn delivery(
        &self,
        _caller: Caller,
        _request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send {
        std::future::ready(Err(Declined("this node serves no share groups".to_owned())))
    }

    /// Another node checks its link to this one. Declined by default.
    ///
    /// # Errors
    /// Returns the reason if the ping is declined.
    fn ping(&self, _caller: Caller, _request: Payload) -> Result<Payload, Declined> {
        Err(Declined("this node monitors no links".to_owned()))
    }

    /// A call to the schema registry's leader. Declined by default.
    fn registry(
        &self,
        _caller: Caller,
        _request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send {
        std::future::ready(Err(Declined("this node serves no schemas".to_owned())))
    }

    /// A call about the copying of topics from another cluster. Declined by default.
    fn cluster_copy(
        &self,
        _caller: Caller,
        _request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send {
        std::future::ready(Err(Declined("this node copies no other cluster".to_owned())))
    }

    /// A call that probes the object storage bucket, or does part of the work of creating a restore
    /// point (a saved state to which the cluster can be restored). Declined by default.
    fn bucket(
        &self,
        _caller: Caller,
        _request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send {
        std::future::ready(Err(Declined("this node has no bucket".to_owned())))
    }

    /// A call that reads the end offsets and next records of partitions, to work out the positions
    /// and lag of consumer groups. Declined by default.
    fn lag(
        &self,
        _caller: Caller,
        _request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send {
        std::future::ready(Err(Declined("this node has no partitions".to_owned())))
    }

    /// A node that lacks the administrator's login asks this node for it. Declined by default.
    fn login(
        &self,
        _caller: Caller,
        _request: Payload,
    ) -> impl Future<Output = Result<Payload, Declined>> + Send {
        std::future::ready(Err(Declined("this node has no login".to_owned())))
    }

    /// The time that other nodes compare their clocks with. By default there is none.
    fn wall_clock(&self) -> Option<TimestampMs> {
        None
    }

    /// Gives the reason if a node may not connect at all, because it was removed from the cluster.
    /// Every handshake calls this, so it must be quick. A node that is merely unknown must be let
    /// in, because this node's metadata may lag.
    fn refuses(&self, _node: NodeId) -> Option<String> {
        None
    }
}

/// Responds to followers.
pub trait ReplicaHandler: Send + Sync + 'static {
    /// A follower wants records. `caller.node` is the proven sender; the handler compares it with
    /// the replica that the request names.
    fn fetch(
        &self,
        caller: Caller,
        request: FetchRequest,
    ) -> impl Future<Output = FetchResponse> + Send;

    /// A follower reports how far it has flushed its logs.
    fn report(&self, caller: Caller, report: Report)
    -> impl Future<Output = ReportResponse> + Send;

    /// Another replica asks for batches, to repair a range of its log that it cannot read. By
    /// default there is nothing to supply.
    fn read_range(
        &self,
        _caller: Caller,
        _request: RangeRequest,
    ) -> impl Future<Output = Result<Bytes, ReplicaError>> + Send {
        std::future::ready(Err(ReplicaError::UnknownPartition))
    }
}

/// The handlers of a node.
#[derive(Debug)]
pub struct Handlers<R, C, P> {
    /// The handler of the metadata quorum's Raft calls.
    pub raft: Arc<R>,
    /// The handler of control calls.
    pub control: Arc<C>,
    /// The handler of partition replication.
    pub replica: Arc<P>,
}

impl<R, C, P> Clone for Handlers<R, C, P> {
    fn clone(&self) -> Self {
        Self {
            raft: Arc::clone(&self.raft),
            control: Arc::clone(&self.control),
            replica: Arc::clone(&self.replica),
        }
    }
}
