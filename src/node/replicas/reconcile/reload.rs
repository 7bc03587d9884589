//! Applies reloaded settings to the open partitions.

use super::{Fetchers, Reconciler};
use purlin_base::ordered::Tree;
use purlin_metadata::Delta;
use purlin_metadata::state::configs::ConfigResource;

impl<F: Fetchers> Reconciler<F> {
    /// Configures every partition again, as after a change of this broker's dynamic configs.
    pub(crate) fn reconfigure(&self, metadata: &purlin_metadata::Handle) {
        let _changes_guard = self.lock_changes();
        let configs = Tree::of([ConfigResource::Broker(self.node)]);
        // The metadata image is read under the lock, so that it cannot be older than the last image
        // that was applied to the partitions.
        self.configure_changed(&metadata.image(), &Delta { configs, ..Delta::default() });
    }
}
