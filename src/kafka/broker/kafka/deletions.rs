//! Signals that a user may have been deleted, so that the connections that logged in with a
//! password can check whether their user still exists.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Signals possible deletions of users. A single task watches the metadata for all connections, so
/// that other metadata changes wake none of them.
#[derive(Debug, Default)]
pub(super) struct UserDeletions(watch::Sender<()>);

impl UserDeletions {
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.0.subscribe()
    }

    /// Signals whenever a user may have been deleted, and never returns. It checks each new image
    /// itself, because a metadata subscription omits changes of users.
    pub(super) async fn follow(&self, metadata: &purlin_metadata::Handle) {
        let mut earlier = Arc::clone(metadata.image().state().access());
        loop {
            let applied_count = {
                let image = metadata.image();
                let rules = image.state().access();
                if !rules.has_no_deleted_users_since(&earlier) {
                    self.0.send_replace(());
                }
                earlier = Arc::clone(rules);
                image.applied_count()
            };
            metadata.wait_applied_beyond(applied_count, Duration::MAX).await;
        }
    }
}
