//! Applies ACLs to a consumer group's regex subscriptions. As in Kafka, a regex matches only the
//! topics that one of the subscribing members may describe. A `Viewer` holds that member's rights.
//!
//! Viewers are not stored. After a failover, the next heartbeats supply them again.

use std::fmt;
use std::sync::Arc;

/// The topics that one principal may describe, under one revision of the ACLs.
#[derive(Clone)]
pub struct Viewer {
    pub(super) revision: u64,
    /// Tells whether the principal may describe the topic with this name.
    sees: Arc<dyn Fn(&str) -> bool + Send + Sync>,
}

impl fmt::Debug for Viewer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Viewer").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl Viewer {
    pub fn new(revision: u64, sees: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self { revision, sees: Arc::new(sees) }
    }

    pub(super) fn sees(&self, topic: &str) -> bool {
        (self.sees)(topic)
    }
}
