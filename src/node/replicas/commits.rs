//! Proposes a `Commit` to the cluster metadata when a leader on this node is ready to commit
//! records that are at least two leader epochs old (decision 010).
//!
//! That entry replaces Raft's no-op entry: it tells later elections that the newer epoch committed
//! those records. Until the metadata has the entry, the leader *withholds* the commit, which means
//! that its high watermark stays below those records.

use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::PartitionId;
use purlin_metadata::limits::{CONTROL_RETRY_MS, METADATA_PROPOSAL_TIMEOUT_MS};
use purlin_metadata::state::bounds::{Advance, AdvanceBounds};
use purlin_metadata::{Handle, Image};
use purlin_replication::partition::{Partition, Table};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The partitions whose leaders wait for a commit to be recorded. A leader adds its partition again
/// and again until the metadata has the commit.
#[derive(Debug, Default)]
pub(crate) struct PendingCommits {
    partition_ids: Mutex<BTreeSet<PartitionId>>,
    /// Wakes the `record` task when partitions are added.
    added: Notify,
}

impl PendingCommits {
    pub(crate) fn add(&self, partition_ids: impl IntoIterator<Item = PartitionId>) {
        self.partition_ids.lock().extend(partition_ids);
        self.added.notify_one();
    }

    async fn take(&self) -> BTreeSet<PartitionId> {
        self.added.notified().await;
        std::mem::take(&mut self.partition_ids.lock())
    }
}

/// Returns the metadata commands that store the withheld commits of `partitions`. Commits that
/// `image` already has are left out.
pub(crate) fn withheld(partitions: Vec<Arc<Partition>>, image: &Image) -> Vec<AdvanceBounds> {
    let advance = |partition: Arc<Partition>| {
        let commit = partition.commits().withheld_commit()?;
        let topic_id = partition.topic_id();
        let index = partition.topic_partition().partition;
        let is_new = image.topic_by_id(topic_id)?.bounds(index).commit < Some(commit);
        is_new.then(|| Advance::commit(topic_id, index, commit))
    };
    AdvanceBounds::batches(partitions.into_iter().filter_map(advance).collect())
}

/// Proposes the commits that leaders wait for, until the shutdown.
pub(crate) async fn record(
    pending: &PendingCommits,
    table: &Table,
    metadata: &Handle,
    mut shutdown: Shutdown,
) {
    let recording = async {
        loop {
            let partition_ids = pending.take().await;
            let partitions = partition_ids
                .iter()
                .filter_map(|id| table.by_id(id.topic_id, id.partition))
                .collect();
            let image = metadata.image();
            // This runs on a blocking thread, because a partition's lock can be held across a hung
            // write.
            let commands = spawn::blocking("commits", move || withheld(partitions, &image)).await;
            let deadline = Instant::now() + Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
            if let Err(error) =
                metadata.advance_bounds(commands.unwrap_or_default(), deadline).await
            {
                purlin_base::debug!(%error, "commits were not recorded; retrying");
                pending.add(partition_ids);
            }
            sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        () = recording => {}
    }
}
