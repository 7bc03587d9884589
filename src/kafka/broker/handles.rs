//! The parts of a node that its services use.

use purlin_base::env::clock::Clock;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::NodeId;
use purlin_coordinator::Coordinators;
use purlin_metadata::state::configs::StaticConfigs;
use purlin_replication::partition::Table;
use purlin_rpc::Peers;
use purlin_security::access::{EnforcedRules, Rules};
use purlin_settings::config::BrokerConfig;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

/// The parts that need no network, which a simulated node has too.
#[derive(Debug)]
pub struct Core {
    pub node: NodeId,
    /// The partitions that have a replica on this node.
    pub table: Arc<Table>,
    pub clock: Arc<dyn Clock>,
    pub config: Arc<BrokerConfig>,
    /// The settings at the start of the process.
    pub statics: Arc<StaticConfigs>,
}

impl Core {
    /// The access rules in the metadata `image`, as this node enforces them.
    pub fn enforced<'a>(&self, image: &'a purlin_metadata::Image) -> EnforcedRules<'a> {
        image.enforced(self.node, &self.config)
    }

    /// The settings of the process, including reloaded ones.
    pub fn statics(&self) -> Arc<StaticConfigs> {
        let reloaded = self.config.with_reloads(&self.statics.0).map(StaticConfigs);
        reloaded.map_or_else(|| Arc::clone(&self.statics), Arc::new)
    }
}

/// What a node's services share: its core, the metadata, the coordinators and its peers.
#[derive(Debug)]
pub struct Handles {
    pub core: Arc<Core>,
    pub metadata: purlin_metadata::Handle,
    pub coordinators: Arc<Coordinators>,
    /// The connections to the other nodes.
    pub peers: Peers,
    /// Ends the background work.
    pub stop: Shutdown,
}

impl Handles {
    /// Waits until this node has applied all that the quorum has committed by now.
    pub async fn catch_up(&self, wait: Duration) -> Result<(), String> {
        let quorum = tokio::time::timeout(wait, self.metadata.quorum()).await;
        let quorum = quorum.map_err(|_| "the controller does not respond")?;
        let committed = quorum.map_err(|error| error.to_string())?.high_watermark;
        let is_current = self.metadata.wait_applied_beyond(committed.saturating_sub(1), wait).await;
        if is_current { Ok(()) } else { Err("this node's metadata lags".to_owned()) }
    }

    /// The ACLs, users and quotas, or `None` while they may be outdated because this node has
    /// restarted and not yet replayed the metadata log.
    pub fn current_rules(&self) -> Option<Arc<Rules>> {
        let is_current = !self.metadata.has_outdated_access();
        is_current.then(|| Arc::clone(self.metadata.image().state().access()))
    }
}

impl Deref for Handles {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.core
    }
}
