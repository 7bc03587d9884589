//! Applies reloaded settings to the open partitions.

use super::{Fetchers, Reconciler};
use crate::metadata::state::configs::{ConfigResource, StaticConfigs};
use crate::metadata::{self, Delta};
use std::borrow::Cow;

impl<F: Fetchers> Reconciler<F> {
    /// The settings of the process, including reloaded ones.
    pub(in crate::node) fn statics(&self) -> Cow<'_, StaticConfigs> {
        let reloaded = self.config.with_reloads(&self.statics.0).map(StaticConfigs);
        reloaded.map_or(Cow::Borrowed(&*self.statics), Cow::Owned)
    }

    /// Configures every partition again, as after a change of this broker's dynamic configs.
    pub(in crate::node) fn reconfigure(&self, metadata: &metadata::Handle) {
        let _turn = self.turn.lock();
        let configs = [ConfigResource::Broker(self.node)].into();
        // The image is read under the lock, so it is no older than the last one applied.
        self.configure_changed(&metadata.image(), &Delta { configs, ..Delta::default() });
    }
}
