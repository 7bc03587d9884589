//! Adds replicas, as nodes join, to partitions that have fewer than their target replication
//! factor. Only the controller's node does this.
//!
//! The new replicas copy at `follower.replication.throttled.rate`, like any that are far behind.

use purlin_base::env::coalesced_timer;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::NodeId;
use purlin_metadata::state::{AlterReassignments, replenish};
use purlin_metadata::{Cause, Command};
use std::time::Duration;

/// Interval at which the controller raises replication factors to their targets.
const REPLENISH_MS: u64 = 1_000;
/// No more reassignments are started while this many partitions are moving.
const REPLENISH_MOVES_MAX: usize = 1_000;

pub(crate) async fn run(node: NodeId, metadata: purlin_metadata::Handle, mut shutdown: Shutdown) {
    let replenishing = async {
        loop {
            coalesced_timer::sleep(Duration::from_millis(REPLENISH_MS)).await;
            let image = metadata.image();
            if image.controller() != Some(node) {
                continue;
            }
            let partitions = replenish::plan(image.state(), REPLENISH_MOVES_MAX);
            if partitions.is_empty() {
                continue;
            }
            purlin_base::info!(partitions = partitions.len(), "raising replication factors");
            let command = AlterReassignments { partitions, allow_replication_factor_change: true };
            let cause = Cause::rule("the replication factor grows as nodes join");
            let proposal = metadata.propose(Command::AlterReassignments(command));
            if let Err(error) = cause.scope(proposal).await {
                purlin_base::warn!(%error, "cannot add the replicas yet; retrying");
            }
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        () = replenishing => {}
    }
}
