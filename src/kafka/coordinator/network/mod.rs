//! Calls between the coordinators of different nodes.

pub(crate) mod attempts;

use super::network::attempts::Attempt;
use crate::limits::txn::{PEER_CALL_MS, PEER_CALLS_MAX};
use crate::runtime::simulation::SimulatedEnvironment;
use crate::share_state::api::{Key, ListedPartition, Operation};
use crate::share_state::machine::Outcomes;
use crate::txn::Producer;
use purlin_admin_api::positions::{OffsetsCursor, OffsetsPage};
use purlin_base::env::sync::Mutex;
use purlin_base::types::{
    LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, TopicPartition,
};
use purlin_replication::partition::Marker;
use purlin_rpc::{Declined, Message, Payload, Peers, Reply, Request, Service};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The longest time for a call, and separately for the wait for a permit to make it.
const LIMIT: Duration = Duration::from_millis(PEER_CALL_MS);

/// A call to another node. Errors travel as Kafka's codes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum PeerRequest {
    /// A partition leader asks the transaction coordinator to add partitions to a transaction, or
    /// to verify them. The reply lists the partitions that are not in the transaction.
    Enlist(Enlistment, Reply<Result<Vec<TopicPartition>, i16>>),
    /// Replaced by `WriteFencedMarkers`. The variant remains so that later ones keep their encoded
    /// index, and such a call is refused.
    WriteMarkers { marker: Marker, partitions: Vec<TopicPartition>, reply: Reply<Vec<i16>> },
    /// A transaction coordinator asks a partition leader to write commit or abort markers. The
    /// reply has one code per partition. `attempt` orders the coordinator's calls, so that the
    /// leader can reject a delayed call that the coordinator has since retried.
    WriteFencedMarkers {
        marker: Marker,
        attempt: Attempt,
        partitions: Vec<(TopicPartition, LeaderEpoch)>,
        reply: Reply<Vec<i16>>,
    },
    /// A call about share groups.
    Share(ShareCall),
    /// The controller reads one page of the committed offsets in `shard`, a partition of
    /// `__consumer_offsets`, for a backup.
    Offsets { shard: PartitionIndex, from: OffsetsCursor, reply: Reply<Option<OffsetsPage>> },
}

impl Message for PeerRequest {
    const SERVICE: Service = Service::Transaction;

    fn limit(&self) -> Duration {
        LIMIT
    }
}

/// Adds partitions to a transaction, or verifies that they were added.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Enlistment {
    pub(crate) transactional_id: String,
    pub(crate) producer: Producer,
    /// Whether to add the partitions. If false, they are only verified.
    pub(crate) add: bool,
    pub(crate) partitions: Vec<TopicPartition>,
}

/// A call about share groups. Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ShareCall {
    /// Applies operations to the share state in one partition of `__share_group_state`.
    Apply { shard: PartitionIndex, operations: Vec<Operation>, reply: Reply<Option<Outcomes>> },
    /// Lists the stored share-partitions whose topic partitions the node `leader` leads.
    List { leader: NodeId, reply: Reply<Vec<ListedPartition>> },
    /// Asks a leader for the log start and high watermark of its partitions.
    Bounds(Vec<PartitionId>, Reply<Vec<Option<Bounds>>>),
    /// Tells a group coordinator in which share-partitions the members do not keep up.
    Backlogs(Vec<Key>, Reply<()>),
}

/// A partition's log start and high watermark.
pub(crate) type Bounds = (Offset, Offset);

/// The route to other nodes.
#[derive(Debug)]
pub enum Network {
    /// The connections of a real node.
    Rpc(Box<Connections>),
    /// The network of a simulation.
    Simulated(Arc<SimulatedEnvironment>),
}

/// The RPC connections to other nodes, with limits on the calls in flight.
#[derive(Debug)]
pub struct Connections {
    peers: Peers,
    /// Limits the calls in flight to each node, separately for `Enlist` calls (`true`) and all
    /// others. An `Enlist` may wait for markers, so it must not use up the permits that marker
    /// calls need.
    call_permits: Mutex<BTreeMap<(NodeId, bool), Arc<Semaphore>>>,
}

impl Network {
    pub fn new(peers: Peers) -> Self {
        Self::Rpc(Box::new(Connections { peers, call_permits: Mutex::default() }))
    }

    pub(crate) fn node_id(&self) -> NodeId {
        match self {
            Self::Rpc(rpc) => rpc.peers.node_id(),
            Self::Simulated(environment) => environment.node_id,
        }
    }

    /// Calls a node. `None` means that no reply arrived, so it is unknown whether the node acted.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        message: impl FnOnce(Reply<T>) -> PeerRequest,
    ) -> Option<T> {
        let mut is_enlistment = false;
        let request = Request::new(|reply| {
            let message = message(reply);
            is_enlistment = matches!(message, PeerRequest::Enlist(..));
            message
        });
        match self {
            Self::Rpc(rpc) => {
                let slot =
                    timeout(LIMIT, rpc.call_permits(node, is_enlistment).acquire_owned()).await;
                let response = rpc.peers.call(node, request.holding(slot.ok()?.ok()?));
                let log = |error: &purlin_rpc::Error| purlin_base::debug!(%node, %error, "transaction call failed");
                response.await.inspect_err(log).ok()
            }
            Self::Simulated(environment) => {
                request.call_local_handler(|request| environment.call(node, request)).await
            }
        }
    }

    /// Runs `handler`, which computes the reply to another node's call, for at most `LIMIT`.
    pub(crate) async fn serve(
        &self,
        handler: impl Future<Output = Option<Payload>> + Send + 'static,
    ) -> Result<Payload, Declined> {
        match self {
            Self::Rpc(rpc) => rpc.peers.serve(LIMIT, handler).await,
            Self::Simulated(_) => {
                timeout(LIMIT, handler).await.ok().flatten().ok_or_else(not_completed_error)
            }
        }
    }
}

pub(crate) fn not_completed_error() -> Declined {
    Declined("the transaction call was not completed".to_owned())
}

impl Connections {
    fn call_permits(&self, node: NodeId, is_enlistment: bool) -> Arc<Semaphore> {
        let mut call_permits = self.call_permits.lock();
        let new = || Arc::new(Semaphore::new(PEER_CALLS_MAX));
        Arc::clone(call_permits.entry((node, is_enlistment)).or_insert_with(new))
    }
}
