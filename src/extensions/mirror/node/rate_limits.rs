//! The state of each mirror's `--max-rate` on one node, which limits reading from its source.

use purlin_base::env::sync::Mutex;
use purlin_metadata::Image;
use purlin_replication::partition::fetcher::Throttle;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The state of each rate limit, by the mirror's name.
#[derive(Debug, Default)]
pub(crate) struct RateLimits(pub(crate) Mutex<BTreeMap<String, RateLimit>>);

#[derive(Debug, Default)]
pub(crate) struct RateLimit {
    /// The number of applied metadata entries when `limit` was computed. `limit` is computed again
    /// once more entries have been applied.
    pub(crate) applied: u64,
    /// This node's share of the rate in bytes per second, and the throttle that enforces it.
    pub(crate) limit: Option<(u64, Throttle)>,
    /// Until when the rate limit or the source's quota last delayed reading.
    pub(crate) throttled_until: Option<Instant>,
}

impl RateLimits {
    pub(crate) fn forget_deleted(&self, image: &Image) {
        self.0.lock().retain(|name, _| image.state().mirrors().get(name).is_some());
    }
}
