//! A limit on bytes per second.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// Transfers take turns, and each delays the next by its own time at the rate.
#[derive(Debug)]
pub(super) struct Pace {
    rate: AtomicU64,
    /// The start and size of the last transfer.
    last: tokio::sync::Mutex<Option<(Instant, u64)>>,
}

impl Default for Pace {
    fn default() -> Self {
        Self { rate: AtomicU64::new(u64::MAX), last: tokio::sync::Mutex::default() }
    }
}

impl Pace {
    pub(super) fn set(&self, rate: u64) {
        self.rate.store(rate.max(1), Relaxed);
    }

    pub(super) async fn admit(&self, bytes: u64) {
        let mut last = self.last.lock().await;
        while let Some((begun, size)) = *last {
            let rate = self.rate.load(Relaxed);
            let time = Duration::from_micros(size.saturating_mul(1_000_000) / rate);
            let left = time.saturating_sub(begun.elapsed());
            if left.is_zero() {
                break;
            }
            // In steps, so that a raised limit takes effect.
            tokio::time::sleep(left.min(Duration::from_secs(1))).await;
        }
        *last = Some((Instant::now(), bytes));
    }
}
