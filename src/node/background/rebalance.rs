//! This node's part in rebalancing: it reports its disk and replica sizes, and removes moved replicas.
//!
//! The *reconciler* owns this node's replicas, and keeps them in step with the metadata.

mod disk;
mod report;

pub(crate) use report::{findings, metrics, rack_findings};

use crate::replicas::handover::readiness;
use crate::replicas::reconcile::Reconciler;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::types::{BrokerEpoch, NodeId, Offset, PartitionIndex, TopicId, TopicPartition};
use purlin_metadata::state::configs::StaticConfigs;
use purlin_metadata::state::handover::Transfer;
use purlin_metadata::state::handover::preparation::{HandoverRequest, Readiness};
use purlin_metadata::{Image, LocalNode};
use purlin_replication::partition::Partition;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Milliseconds between two checks of directories whose replicas moved while the node was down.
const LEFTOVER_CHECK_MS: u64 = 2_000;

/// Gives the metadata layer's rebalancer access to this node's replicas, without keeping their
/// owner, the reconciler, alive.
#[derive(Debug)]
struct ReconcilerHandle(Weak<Reconciler>);

impl LocalNode for ReconcilerHandle {
    fn replica_sizes(&self) -> Vec<(TopicId, PartitionIndex, u64)> {
        let size = |partition: Arc<Partition>| {
            (partition.topic_id(), partition.topic_partition().partition, partition.size_bytes())
        };
        self.0.upgrade().iter().flat_map(|node| node.table.all()).map(size).collect()
    }

    fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        Some(self.0.upgrade()?.table.get(partition)?.offsets().ok()?.high_watermark)
    }

    /// Serves one step of a planned leader change, and says whether the successor is ready.
    fn hand_over(&self, request: HandoverRequest, transfer: &Transfer) -> Option<Readiness> {
        readiness(&self.0.upgrade()?.table, request, transfer)
    }

    /// Records that another node is stopping on purpose.
    fn note_stop(&self, node: NodeId, epoch: BrokerEpoch, image: &dyn Fn() -> Arc<Image>) {
        if let Some(reconciler) = self.0.upgrade() {
            reconciler.note_stop(node, epoch, image);
        }
    }

    /// The node's static configs, including changes from reloads.
    fn statics(&self) -> Arc<StaticConfigs> {
        self.0.upgrade().map(|node| node.statics()).unwrap_or_default()
    }
}

/// Reports disk usage and removes moved replicas, until the shutdown.
pub(crate) async fn run(
    reconciler: &Arc<Reconciler>,
    metadata: &purlin_metadata::Handle,
    mut shutdown: Shutdown,
) {
    metadata.rebalance().enable(Arc::new(ReconcilerHandle(Arc::downgrade(reconciler))));
    let work = async {
        tokio::join!(remove_moved(reconciler, metadata), disk::report(reconciler, metadata))
    };
    tokio::select! {
        () = shutdown.wait() => {}
        _ = work => {}
    }
}

/// Removes the directories of replicas that moved away or were deleted while this node was down.
async fn remove_moved(reconciler: &Arc<Reconciler>, metadata: &purlin_metadata::Handle) {
    loop {
        tokio::time::sleep(Duration::from_millis(LEFTOVER_CHECK_MS)).await;
        let reconciler = Arc::clone(reconciler);
        let metadata = metadata.clone();
        let check = move || reconciler.remove_moved(|| metadata.image());
        spawn::blocking("moved replicas", check).await;
    }
}
