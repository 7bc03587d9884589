//! What the node's background tasks share: their handle, and pauses that a shutdown ends.

use purlin_base::env::coalesced_timer;
use purlin_base::env::shutdown::Shutdown;
use std::time::Duration;
use tokio::task::JoinHandle;

/// A background task; `None` as its result means that it panicked.
pub(super) type Task = JoinHandle<Option<()>>;

/// Sleeps for `span`. Returns false if the shutdown began first.
pub(super) async fn sleep(span: Duration, shutdown: &mut Shutdown) -> bool {
    completes(tokio::time::sleep(span), shutdown).await
}

/// As [`sleep`], but may end a little early, so that several periodic loops share one timer
/// wake-up.
pub(super) async fn next_round(period: Duration, shutdown: &mut Shutdown) -> bool {
    completes(coalesced_timer::sleep(period), shutdown).await
}

/// Awaits `wait`. Returns false if the shutdown began first.
async fn completes(wait: impl Future<Output = ()>, shutdown: &mut Shutdown) -> bool {
    tokio::select! {
        () = shutdown.wait() => false,
        () = wait => true,
    }
}
