//! Records in the metadata that this node is *cut off*: it cannot use the bucket, the object store
//! of tiered storage, although another node can. The controller then moves the leadership of tiered
//! partitions away from this node. An outage of the whole bucket moves nothing.

use super::peers::{Call, call};
use super::service::CatalogService;
use purlin_metadata::state::bucket::Change;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The time between two probes of a failing bucket.
const PROBE_MS: u64 = 3_000;
/// The additional wait after a successful probe by a node that is not recorded as cut off.
const PROBE_BACKOFF_MS: u64 = 30_000;
/// Probes in a row that have to fail, or to succeed, before leaders move.
const PROBES_NEEDED: u32 = 2;

/// Probes the bucket while it seems to fail, and records in the metadata whether this node is cut
/// off from it.
pub(super) async fn watch(service: &Arc<CatalogService>) {
    let node = service.node;
    // The number of consecutive probes whose result contradicts what the metadata records.
    let mut streak = 0;
    let mut errors = 0;
    loop {
        sleep(Duration::from_millis(PROBE_MS)).await;
        let (is_recorded, has_other_brokers) = {
            let image = service.metadata.image();
            let state = image.state();
            (state.bucket().is_cut_off(node), state.broker_count() > 1)
        };
        if !(is_recorded || (has_other_brokers && is_bucket_failing(service, &mut errors))) {
            streak = 0;
            continue;
        }
        let cause = service
            .tiering
            .probe()
            .await
            .err()
            .filter(|error| error.is_unavailable())
            .map(|error| error.to_string());
        let is_cut_off =
            cause.is_some() && (is_recorded || other_node_reaches_bucket(service).await);

        service.shared.reach.end(cause.clone().filter(|_| is_cut_off));
        streak = if is_cut_off == is_recorded { 0 } else { streak + 1 };
        if streak >= PROBES_NEEDED
            && service.metadata.change_bucket(Change::CutOff(node, is_cut_off)).await.is_ok()
        {
            purlin_base::warn!(is_cut_off, cause, "this node's access to the bucket has changed");
            streak = 0;
        } else if cause.is_none() && !is_recorded {
            sleep(Duration::from_millis(PROBE_BACKOFF_MS)).await;
        }
    }
}

/// Whether the bucket seems to fail. `errors` has the error count of the last call, and is updated.
fn is_bucket_failing(service: &CatalogService, errors: &mut u64) -> bool {
    let status = service.tiering.status();
    status.counts.errors > std::mem::replace(errors, status.counts.errors)
        || status.problem.is_some()
        || service
            .shared
            .updates
            .get()
            .is_some_and(|problem| problem.0 > Duration::from_millis(PROBE_MS))
}

/// Asks every other live node to probe the bucket, and returns whether any succeeds.
async fn other_node_reaches_bucket(service: &Arc<CatalogService>) -> bool {
    let image = service.metadata.image();
    let others = image
        .brokers()
        .map(|broker| broker.id)
        .filter(|id| *id != service.node && image.is_alive(*id));
    let probes = Vec::from_iter(others.map(|id| call(service, id, Call::Probe)));
    futures::future::join_all(probes).await.iter().any(Result::is_ok)
}
