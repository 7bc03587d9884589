//! Runs the coordinators without a metadata quorum or sockets, for the deterministic simulation.

pub use super::runtime::simulation::{PeerCall, SimulatedEnvironment};

use super::runtime::LocalNode;
use super::runtime::source::Source;
use super::runtime::topics::change;
use super::transactions::Network;
use super::{Coordinators, Settings};
use purlin_base::env::clock::Clock;
use purlin_metadata::{Delta, Image};
use purlin_replication::partition::Table;
use purlin_settings::config::BrokerConfig;
use std::sync::Arc;

impl Coordinators {
    /// Coordinators that [`Self::follow`] keeps current, in place of [`Self::run_shards`].
    pub fn simulated(
        environment: &Arc<SimulatedEnvironment>,
        partitions: Arc<Table>,
        clock: Arc<dyn Clock>,
        config: &BrokerConfig,
    ) -> Arc<Self> {
        let metadata = Source::Simulated(Arc::clone(environment));
        let local = LocalNode { node_id: environment.node_id, metadata, partitions, clock };
        let network = Network::Simulated(Arc::clone(environment));
        Self::assemble(local, Settings::of(config), config, Some(network))
    }

    /// Does one round of [`Self::run_shards`]: tells the shards about the topics that changed in
    /// `delta`, and starts or stops shards as this node gains or loses their partitions. A shard is
    /// a coordinator's state for one partition of its internal topic.
    pub fn follow(&self, image: &Image, delta: &Delta) {
        if let Some(change) = change(image, delta) {
            self.groups.all().iter().for_each(|shard| shard.topics_changed(&change));
            self.shares.runtime.all().iter().for_each(|shard| shard.topics_changed(&change));
        }
        self.groups.follow_leaderships();
        self.shares.runtime.follow_leaderships();
        self.transactions.runtime.follow_leaderships();
    }
}
