//! Records in the metadata what this node's leaders commit of older epochs (decision 010).

use crate::env::shutdown::Shutdown;
use crate::env::spawn;
use crate::limits::{CONTROL_RETRY_MS, METADATA_PROPOSAL_TIMEOUT_MS};
use crate::metadata::state::bounds::{Advance, AdvanceBounds};
use crate::metadata::{Handle, Image};
use crate::partition::{Partition, Table};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The commits that leaders wait for, and that `image` lacks.
pub(super) fn withheld(table: &Table, image: &Image) -> Vec<AdvanceBounds> {
    let advance = |partition: Arc<Partition>| {
        let commit = partition.withheld_commit()?;
        let (topic_id, index) = (partition.topic_id(), partition.topic_partition().partition);
        let is_new = image.topic_by_id(topic_id)?.bounds(index).commit < Some(commit);
        is_new.then(|| Advance::commit(topic_id, index, commit))
    };
    AdvanceBounds::batches(table.active().into_iter().filter_map(advance).collect())
}

/// Proposes them whenever `wanted` is notified, until the shutdown.
pub(super) async fn record(
    wanted: &Notify,
    table: &Arc<Table>,
    metadata: &Handle,
    mut shutdown: Shutdown,
) {
    let recording = async {
        loop {
            wanted.notified().await;
            let (table, image) = (Arc::clone(table), metadata.image());
            // A partition's lock can be held across a hung write.
            let commands = spawn::blocking("commits", move || withheld(&table, &image)).await;
            let deadline = Instant::now() + Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
            if let Err(error) =
                metadata.advance_bounds(commands.unwrap_or_default(), deadline).await
            {
                purlin_base::debug!(%error, "commits were not recorded; retrying");
                wanted.notify_one();
            }
            sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        () = recording => {}
    }
}
