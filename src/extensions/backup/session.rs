//! The state of one backup or restore command: its cluster client, its progress and its rate limit.

use super::Meter;
use crate::limits::REQUEST_BYTES;
use purlin_client_core::Cluster;
use purlin_client_core::bulk::{Bulk, CONCURRENCY};
use purlin_client_core::reader::Quota;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// One command's use of a cluster.
pub struct Session<'a> {
    /// The client that sends and retries the command's requests.
    bulk: Bulk,
    /// Receives the command's progress and warnings.
    pub(super) meter: &'a Meter<'a>,
    /// Tracks the brokers that have throttled this command's fetches.
    pub(super) quota: Quota,
    /// The rate limit, in bytes per second.
    rate: Option<u64>,
    /// The time at which the bytes transferred so far would be done at the rate limit. The command
    /// waits until then.
    throttled_until: Cell<Instant>,
}

impl std::ops::Deref for Session<'_> {
    type Target = Bulk;

    fn deref(&self) -> &Bulk {
        &self.bulk
    }
}

impl<'a> Session<'a> {
    /// A failing request is retried for `retry_timeout`. `rate` limits record bytes per second.
    pub fn new(
        cluster: Arc<Cluster>,
        meter: &'a Meter<'a>,
        retry_timeout: Duration,
        rate: Option<u64>,
    ) -> Self {
        let bulk = Bulk::new(cluster, retry_timeout);
        Self {
            bulk,
            meter,
            quota: Quota::default(),
            rate,
            throttled_until: Cell::new(Instant::now()),
        }
    }

    /// Record bytes per request: small enough to keep a limited rate smooth.
    pub(super) fn request_bytes(&self) -> usize {
        let share = self.rate.map_or(u64::MAX, |rate| rate / CONCURRENCY as u64);
        usize::try_from(share).unwrap_or(usize::MAX).clamp(1, REQUEST_BYTES)
    }

    /// Waits until `bytes` more are within the rate.
    pub(super) async fn throttle(&self, bytes: usize) {
        let Some(rate) = self.rate else { return };
        let cost = Duration::from_secs_f64(bytes as f64 / rate as f64);
        let until = self.throttled_until.get().max(Instant::now()) + cost;
        self.throttled_until.set(until);
        tokio::time::sleep_until(until).await;
    }
}
