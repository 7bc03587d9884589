//! This node's part in rebalancing: it reports replica sizes, and removes moved replicas.

use super::reconcile::Reconciler;
use crate::env::shutdown::Shutdown;
use crate::env::spawn;
use crate::limits::rebalance::LEFTOVER_CHECK_MS;
use crate::metadata::state::configs::StaticConfigs;
use crate::metadata::{self, LocalNode};
use crate::partition::{Partition, Table};
use crate::types::{Offset, PartitionIndex, TopicId, TopicPartition};
use std::sync::{Arc, Weak};
use std::time::Duration;

#[derive(Debug)]
struct Local {
    table: Weak<Table>,
    statics: Arc<StaticConfigs>,
}

impl LocalNode for Local {
    fn replica_sizes(&self) -> Vec<(TopicId, PartitionIndex, u64)> {
        let size = |partition: Arc<Partition>| {
            (partition.topic_id(), partition.topic_partition().partition, partition.size_bytes())
        };
        self.table.upgrade().iter().flat_map(|table| table.all()).map(size).collect()
    }

    fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        Some(self.table.upgrade()?.get(partition)?.offsets().ok()?.high_watermark)
    }

    fn setting(&self, name: &str) -> Option<&str> {
        self.statics.0.get(name).map(String::as_str)
    }
}

/// Returns once no directory is left of replicas that moved away while this node was down.
pub(super) async fn run(
    reconciler: Arc<Reconciler>,
    metadata: metadata::Handle,
    mut shutdown: Shutdown,
) {
    let (table, statics) = (Arc::downgrade(&reconciler.table), Arc::clone(&reconciler.statics));
    metadata.enable_rebalancing(Arc::new(Local { table, statics }));
    loop {
        tokio::select! {
            () = shutdown.wait() => return,
            () = tokio::time::sleep(Duration::from_millis(LEFTOVER_CHECK_MS)) => {}
        }
        let (reconciler, metadata) = (Arc::clone(&reconciler), metadata.clone());
        let check = move || reconciler.remove_moved(|| metadata.image());
        if spawn::blocking("moved replicas", check).await == Some(true) {
            return;
        }
    }
}
