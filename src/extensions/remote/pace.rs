//! Limits the bytes per second that tiered storage uploads or downloads.

use purlin_base::env::rate::Limiter;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// Admits transfers one at a time. Each delays the next by its size divided by the rate.
#[derive(Debug)]
pub(super) struct RateLimit {
    /// The limit in bytes per second. It is outside the lock, so that it can change while a
    /// transfer waits.
    rate: AtomicU64,
    /// A transfer holds this lock while it waits, so transfers are admitted in order.
    limiter: tokio::sync::Mutex<Limiter>,
}

impl Default for RateLimit {
    fn default() -> Self {
        Self {
            rate: AtomicU64::new(u64::MAX),
            limiter: Limiter::new(u64::MAX as f64, now()).into(),
        }
    }
}

impl RateLimit {
    pub(super) fn set(&self, rate: u64) {
        self.rate.store(rate.max(1), Relaxed);
    }

    /// Waits until a transfer of `bytes` may start, and charges it to the limit.
    pub(super) async fn admit(&self, bytes: u64) {
        let mut limiter = self.limiter.lock().await;
        loop {
            limiter.set_rate(self.rate.load(Relaxed) as f64, now());
            let left = limiter.delay(now());
            if left.is_zero() {
                return limiter.spend(bytes as f64, now());
            }
            // The wait is split into steps, so that a raised limit takes effect.
            tokio::time::sleep(left.min(Duration::from_secs(1))).await;
        }
    }
}

/// The current time by tokio's clock, which tests can pause.
fn now() -> std::time::Instant {
    Instant::now().into_std()
}
