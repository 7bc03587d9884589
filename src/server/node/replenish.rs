//! Restores the replication factors that a forced recovery reduced. The controller's node does it.

use crate::env::pulse;
use crate::env::shutdown::Shutdown;
use crate::limits::recovery::{BATCH_PARTITIONS_MAX, REPLENISH_MS};
use crate::metadata::state::{AlterReassignments, forced};
use crate::metadata::{self, Command};
use crate::types::NodeId;
use std::time::Duration;

pub(super) async fn run(node: NodeId, metadata: metadata::Handle, mut shutdown: Shutdown) {
    let replenishing = async {
        loop {
            pulse::sleep(Duration::from_millis(REPLENISH_MS)).await;
            let image = metadata.image();
            if image.controller() != Some(node) {
                continue;
            }
            let partitions = forced::replenish(image.state(), BATCH_PARTITIONS_MAX);
            if partitions.is_empty() {
                continue;
            }
            purlin_base::info!(
                partitions = partitions.len(),
                "restoring replicas lost in a recovery"
            );
            let command = AlterReassignments { partitions, allow_replication_factor_change: true };
            if let Err(error) = metadata.propose(Command::AlterReassignments(command)).await {
                purlin_base::warn!(%error, "cannot restore the replicas yet; retrying");
            }
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        () = replenishing => {}
    }
}
