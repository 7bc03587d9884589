//! Compares this node's applied metadata with the controller's.

use crate::vitals::Vitals;
use purlin_base::env::running;
use purlin_base::env::shutdown::Shutdown;
use std::sync::Arc;
use std::time::Duration;

/// Milliseconds between two comparisons of a node's metadata with the controller's.
const METADATA_CHECK_MS: u64 = 2_000;

/// Checks periodically that this node still applies committed metadata entries, and that the digest
/// of its state equals the controller's, until the shutdown.
pub(crate) async fn run(
    metadata: purlin_metadata::Handle,
    vitals: Arc<Vitals>,
    mut shutdown: Shutdown,
) {
    loop {
        tokio::select! {
            () = shutdown.wait() => return,
            () = check(&metadata, &vitals) => {}
        }
    }
}

/// Runs one check, which takes at least `METADATA_CHECK_MS`, and stores the result in `vitals`,
/// from which the node's health is reported.
async fn check(metadata: &purlin_metadata::Handle, vitals: &Vitals) {
    let committed = metadata.quorum().await.map_or(0, |quorum| quorum.high_watermark);
    let applied = metadata.image().applied_count();
    running::sleep(Duration::from_millis(METADATA_CHECK_MS)).await;
    let stalled = applied < committed && metadata.image().applied_count() == applied;
    let stalled_at = stalled.then_some(applied);
    let before = std::mem::replace(&mut vitals.conditions.lock().stalled_at, stalled_at);
    if stalled {
        if before != stalled_at {
            purlin_base::error!(applied, committed, "this node has stopped applying metadata");
        }
    } else if let Some(matches) = metadata.matches_controller().await {
        let reported = std::mem::replace(&mut vitals.conditions.lock().diverged, !matches);
        if !matches && !reported {
            purlin_base::error!("this node's metadata differs from the controller's");
        }
    }
}
