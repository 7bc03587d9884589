//! Reports this node's disk usage to the controller, which uses it to place and move replicas.

use crate::replicas::reconcile::Reconciler;
use purlin_base::env::{spawn, usage};
use purlin_metadata::Image;
use purlin_metadata::state::rebalance::Disk;
use purlin_settings::broker::{REBALANCE_DISK_CAPACITY_BYTES, REBALANCE_DISK_THRESHOLD_PERCENT};
use purlin_storage::limits::DISK_RESERVE_BYTES;
use std::cell::LazyCell;
use std::sync::Arc;
use std::time::Duration;

/// Milliseconds between two measurements of a node's disk.
const DISK_MEASURE_MS: u64 = 1_000;

/// Reports changes in disk usage to the controller, until the future is dropped.
pub(super) async fn report(reconciler: &Arc<Reconciler>, metadata: &purlin_metadata::Handle) {
    loop {
        let image = metadata.image();
        // A single node does not report, because it has nowhere else to put a replica.
        if image.state().broker_count() > 1 && image.is_alive(reconciler.node) {
            let local = Arc::clone(reconciler);
            if let Some(Some(disk)) =
                spawn::blocking("disk usage", move || changed_usage(&local, &image)).await
                && let Err(error) = metadata.rebalance().report_disk(reconciler.node, disk).await
            {
                purlin_base::debug!(%error, "cannot report the disk usage; retrying");
            }
        }
        tokio::time::sleep(Duration::from_millis(DISK_MEASURE_MS)).await;
    }
}

/// The disk's usage, if it has changed since the last report. May block on the disk.
fn changed_usage(reconciler: &Reconciler, image: &Image) -> Option<Disk> {
    let state = image.state();
    let node = reconciler.node;
    // These are the node's static configs, which do not come from the metadata.
    let statics = reconciler.statics();
    let configs = image.config_layers(None, node, &statics);
    // The sum takes every partition's lock, so it is computed only when needed.
    let log_bytes = LazyCell::new(|| {
        reconciler.table.all().iter().map(|partition| partition.size_bytes()).sum::<u64>()
    });
    // The last `DISK_RESERVE_BYTES` do not count as available, because writes stop when only that
    // much is free.
    let measured = usage::disk(&reconciler.logs_dir)
        .map(|(used, available)| (used, available.saturating_sub(DISK_RESERVE_BYTES)));
    let (used, available) = match REBALANCE_DISK_CAPACITY_BYTES.get(&configs) {
        Some(capacity) => {
            let left = capacity.saturating_sub(*log_bytes);
            (*log_bytes, measured.map_or(left, |(_, available)| left.min(available)))
        }
        None => measured.unwrap_or_default(),
    };
    let threshold = REBALANCE_DISK_THRESHOLD_PERCENT.given(&configs);
    let mut disk = Disk::measured(state, node, used, available, threshold);
    disk.needs_report(state, node).then(|| {
        disk.log_bytes = *log_bytes;
        disk
    })
}
