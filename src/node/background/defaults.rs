//! Publishes two things in the cluster's metadata: this node's default settings for retention,
//! cleanup and expiry, and whether its storage is slow or has failed.

use crate::replicas::reconcile::{Fetchers, Reconciler};
use crate::vitals::Vitals;
use purlin_base::env::coalesced_timer;
use purlin_base::env::shutdown::Shutdown;
use purlin_metadata::limits::CONTROL_RETRY_MS;
use purlin_metadata::state::configs::condition::Condition;
use purlin_metadata::state::configs::defaults;
use purlin_metadata::{Command, Image};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Milliseconds between two checks whether a node's published defaults are current.
const DEFAULTS_CHECK_MS: u64 = 1_000;

/// The command to propose, unless `image` has this node's current defaults.
pub(crate) fn publication<F: Fetchers>(
    reconciler: &Reconciler<F>,
    image: &Image,
) -> Option<Command> {
    defaults::publication(image.state(), reconciler.node, &reconciler.statics())
}

/// Proposes this node's defaults if they have changed, and retries until the controller responds.
/// If the controller refuses them, [`maintain`] tries again later.
pub(crate) async fn publish(reconciler: &Reconciler, metadata: &purlin_metadata::Handle) {
    loop {
        let Some(command) = publication(reconciler, &metadata.image()) else { return };
        let Err(error) = metadata.propose(command).await else { return };
        purlin_base::debug!(%error, "cannot publish this node's defaults; retrying");
        sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
    }
}

/// Keeps the published storage condition and defaults current, for example after the configuration
/// is reloaded, until the shutdown.
pub(crate) async fn maintain(
    reconciler: Arc<Reconciler>,
    metadata: purlin_metadata::Handle,
    vitals: Arc<Vitals>,
    mut shutdown: Shutdown,
) {
    let publishing = async {
        loop {
            // The storage counts as failed while the write-ahead log of the previous run cannot be
            // read.
            let failed = reconciler.shared.wal_stats().is_unread.then_some(Condition::Failed);
            let condition = failed.or(vitals.conditions.slow_sync_ms().map(|_| Condition::Slow));
            if let Some(command) =
                Condition::publication(metadata.image().state(), reconciler.node, condition)
                && let Err(error) = metadata.propose(command).await
            {
                purlin_base::debug!(%error, "cannot publish the condition of the storage; retrying");
            }
            coalesced_timer::sleep(Duration::from_millis(DEFAULTS_CHECK_MS)).await;
            publish(&reconciler, &metadata).await;
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        () = publishing => {}
    }
}
