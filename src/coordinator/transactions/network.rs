//! Calls between the coordinators of different nodes.

use super::Transactions;
use super::attempts::Attempt;
use crate::coordinator::share::ShareCall;
use crate::coordinator::simulated::Surroundings;
use crate::coordinator::txn::Producer;
use crate::env::spawn;
use crate::limits::txn::{PEER_CALL_MS, PEER_CALLS_MAX};
use crate::metadata::Image;
use crate::partition::Marker;
use crate::rpc::{Payload, Pool};
use crate::types::positions::{OffsetsCursor, OffsetsPage};
use crate::types::{LeaderEpoch, NodeId, PartitionIndex, TopicPartition};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// A call to another node. Variants are only ever appended. Errors travel as Kafka's codes.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum PeerRequest {
    /// From a partition leader to a coordinator. The response is
    /// `Result<Vec<TopicPartition>, i16>`: the partitions that are not in the transaction.
    Enlist(Enlistment),
    /// From a coordinator to a partition leader. The response is `Vec<i16>`, one per partition.
    WriteMarkers { marker: Marker, partitions: Vec<TopicPartition> },
    /// As `WriteMarkers`, but rejected once it was retried. Needs `Feature::ReplicaAudit`.
    WriteFencedMarkers {
        marker: Marker,
        attempt: Attempt,
        partitions: Vec<(TopicPartition, LeaderEpoch)>,
    },
    /// Needs `Feature::ShareGroups`.
    Share(ShareCall),
    /// From the controller to a group coordinator. The response is `Option<OffsetsPage>`. Needs
    /// `Feature::Tiering`.
    Offsets { shard: PartitionIndex, from: OffsetsCursor },
}

/// Adds partitions to a transaction, or verifies that they were added.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Enlistment {
    pub(super) transactional_id: String,
    pub(super) producer: Producer,
    pub(super) add: bool,
    pub(super) partitions: Vec<TopicPartition>,
}

/// The route to other nodes.
#[derive(Debug)]
pub enum Network {
    Rpc(Box<Connections>),
    Simulated(Arc<Surroundings>),
}

/// The connections to other nodes, and the node's two runtimes.
#[derive(Debug)]
pub struct Connections {
    pool: Pool,
    control: Handle,
    data: Handle,
    /// Slots by node, and by whether the call writes markers: enlistments wait for markers, so they
    /// must not take their slots.
    slots: Mutex<BTreeMap<(NodeId, bool), Arc<Semaphore>>>,
}

impl Network {
    pub fn new(pool: Pool, control: Handle, data: Handle) -> Self {
        Self::Rpc(Box::new(Connections { pool, control, data, slots: Mutex::default() }))
    }

    pub(in crate::coordinator) fn node_id(&self) -> NodeId {
        match self {
            Self::Rpc(rpc) => rpc.pool.own().node_id,
            Self::Simulated(surroundings) => surroundings.node_id,
        }
    }

    /// Calls a node. After `None`, whether it acted is unknown.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        image: &Image,
        node: NodeId,
        request: &PeerRequest,
    ) -> Option<T> {
        match self {
            Self::Rpc(rpc) => rpc.call(image, node, request).await,
            Self::Simulated(surroundings) => {
                surroundings.call(node, Payload::encode(request)).await?.decode().ok()
            }
        }
    }

    /// As [`Self::call`], for the state of share groups.
    pub(in crate::coordinator) async fn call_shares<T: DeserializeOwned>(
        &self,
        image: &Image,
        node: NodeId,
        call: ShareCall,
    ) -> Option<T> {
        self.call(image, node, &PeerRequest::Share(call)).await
    }

    /// Runs work that takes partition locks away from the threads that serve Raft.
    pub(super) async fn on_data_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        match self {
            Self::Rpc(rpc) => spawn::run_on(&rpc.data, "transaction call", work).await,
            Self::Simulated(_) => Some(work.await),
        }
    }
}

impl Transactions {
    /// A page of the offsets in another node's shard.
    pub(in crate::coordinator) async fn offsets_from(
        &self,
        node: NodeId,
        shard: PartitionIndex,
        from: OffsetsCursor,
    ) -> Option<OffsetsPage> {
        let (image, request) =
            (self.runtime.local.metadata.image(), PeerRequest::Offsets { shard, from });
        self.markers.network.as_ref()?.call(&image, node, &request).await?
    }
}

impl Connections {
    async fn call<T: DeserializeOwned>(
        &self,
        image: &Image,
        node: NodeId,
        request: &PeerRequest,
    ) -> Option<T> {
        let peer = self.pool.control(node, &image.broker(node)?.rpc);
        let slots = {
            let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
            let key = (node, !matches!(request, PeerRequest::Enlist(_)));
            Arc::clone(slots.entry(key).or_insert_with(|| Arc::new(Semaphore::new(PEER_CALLS_MAX))))
        };
        let deadline = Duration::from_millis(PEER_CALL_MS);
        let slot = timeout(deadline, slots.acquire_owned()).await.ok()?.ok()?;
        let payload = Payload::encode(request);
        // The call may open the connection, which heartbeats share and a hung disk must not block.
        let response = spawn::run_on(&self.control, "transaction call", async move {
            let _slot = slot;
            peer.transaction(payload, deadline).await
        });
        let response = response.await?.and_then(|payload| payload.decode());
        response
            .inspect_err(|error| purlin_base::debug!(%node, %error, "transaction call failed"))
            .ok()
    }
}
