//! Counts this process's requests to buckets (object stores), so that a command can notice that
//! they have stopped responding.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

static REQUESTS_STARTED: AtomicU64 = AtomicU64::new(0);
static REQUESTS_ENDED: AtomicU64 = AtomicU64::new(0);

/// Counts a request as ended when it is dropped, also if the request was cancelled.
struct InFlight;

impl Drop for InFlight {
    fn drop(&mut self) {
        REQUESTS_ENDED.fetch_add(1, Relaxed);
    }
}

/// Runs `request`, and counts its start and end for `progress`.
pub(super) async fn tracked<T>(request: impl Future<Output = T>) -> T {
    REQUESTS_STARTED.fetch_add(1, Relaxed);
    let _counted = InFlight;
    request.await
}

/// The number of requests that have ended so far, or `None` if no request is in flight.
pub fn progress() -> Option<u64> {
    Some(REQUESTS_ENDED.load(Relaxed)).filter(|ended| *ended < REQUESTS_STARTED.load(Relaxed))
}
