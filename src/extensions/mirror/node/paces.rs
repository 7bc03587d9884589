//! The state of each mirror's rate limit on one node.

use purlin_base::env::sync::Mutex;
use purlin_metadata::Image;
use purlin_replication::partition::fetcher::Throttle;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// By mirror.
#[derive(Debug, Default)]
pub(super) struct Paces(pub(super) Mutex<BTreeMap<String, Pace>>);

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The count of applied metadata entries for which `limit` holds.
    pub(super) applied: u64,
    /// This node's bytes per second.
    pub(super) limit: Option<(u64, Throttle)>,
    pub(super) held_until: Option<Instant>,
}

impl Paces {
    pub(super) fn forget_deleted(&self, image: &Image) {
        self.0.lock().retain(|name, _| image.state().mirrors().get(name).is_some());
    }
}
