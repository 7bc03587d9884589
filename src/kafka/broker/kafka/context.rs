//! What the *client port*, the server for Kafka clients, needs of the rest of the node.

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;

use super::metrics::Metrics;
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::types::NodeId;
use purlin_coordinator::Coordinators;
use purlin_coordinator::roles::Roles;
use purlin_metadata::state::configs::StaticConfigs;
use purlin_replication::partition;
use purlin_settings::config::BrokerConfig;

/// Handles to the services that the client port calls. They are cheap to clone.
#[derive(Debug, Clone)]
pub struct Context {
    /// This node.
    pub node_id: NodeId,
    /// The cluster's metadata, and the Raft group that replicates it.
    pub metadata: purlin_metadata::Handle,
    /// The partitions that this node holds.
    pub partitions: Arc<partition::Table>,
    /// The coordinators of the groups whose partitions this node leads.
    pub coordinators: Arc<Coordinators>,
    /// Wall-clock time.
    pub clock: Arc<dyn Clock>,
    /// The settings of this process, by Kafka's names.
    pub config: Arc<BrokerConfig>,
    /// The same settings, as the layer that topic configs fall back to.
    pub static_configs: Arc<StaticConfigs>,
    /// Where the partitions lie, for DescribeLogDirs.
    pub data_dir: PathBuf,
    /// The file system of the data directory.
    pub disk: Arc<dyn Disk>,
    /// The client port's counters, shared with the code that exports them.
    pub metrics: Arc<Metrics>,
}

impl Context {
    /// Returns a handle with which a request can wait for a local replica to become the leader, if
    /// the metadata already names this node as the leader.
    pub(crate) fn roles(&self) -> Roles<'_> {
        Roles::new(self.node_id, &self.metadata, &self.partitions)
    }

    /// [`Self::static_configs`], with the changes applied that reloads of the node's configuration
    /// have made.
    pub(crate) fn statics(&self) -> Cow<'_, StaticConfigs> {
        let reloaded = self.config.with_reloads(&self.static_configs.0).map(StaticConfigs);
        reloaded.map_or(Cow::Borrowed(&*self.static_configs), Cow::Owned)
    }
}
