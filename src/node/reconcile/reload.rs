//! Applies reloaded settings to the open partitions.

use super::{Fetchers, Reconciler};
use crate::metadata::state::configs::ConfigResource;
use crate::metadata::{self, Delta};
use purlin_base::ordered::Tree;

impl<F: Fetchers> Reconciler<F> {
    /// Configures every partition again, as after a change of this broker's dynamic configs.
    pub(in crate::node) fn reconfigure(&self, metadata: &metadata::Handle) {
        let _turn = self.take_turn();
        let configs = Tree::of([ConfigResource::Broker(self.node)]);
        // The image is read under the lock, so it is no older than the last one applied.
        self.configure_changed(&metadata.image(), &Delta { configs, ..Delta::default() });
    }
}
