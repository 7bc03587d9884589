//! Lets a command notice that the buckets of its process have stopped responding.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

static BEGUN: AtomicU64 = AtomicU64::new(0);
static ENDED: AtomicU64 = AtomicU64::new(0);

struct InFlight;

impl Drop for InFlight {
    fn drop(&mut self) {
        ENDED.fetch_add(1, Relaxed);
    }
}

/// Runs `request`, and counts its start and end for `progress`.
pub(super) async fn noted<T>(request: impl Future<Output = T>) -> T {
    BEGUN.fetch_add(1, Relaxed);
    let _counted = InFlight;
    request.await
}

/// The number of requests that have ended so far, or `None` if no request is in flight.
pub fn progress() -> Option<u64> {
    Some(ENDED.load(Relaxed)).filter(|ended| *ended < BEGUN.load(Relaxed))
}
