//! The parts of a node that its services use.

use crate::config::BrokerConfig;
use crate::coordinator::Coordinators;
use crate::env::clock::Clock;
use crate::env::shutdown::Shutdown;
use crate::metadata;
use crate::metadata::state::configs::StaticConfigs;
use crate::partition::Table;
use crate::rpc::Peers;
use crate::types::NodeId;
use std::ops::Deref;
use std::sync::Arc;

/// The parts that need no network, which a simulated node has too.
#[derive(Debug)]
pub struct Core {
    pub node: NodeId,
    pub table: Arc<Table>,
    pub clock: Arc<dyn Clock>,
    pub config: Arc<BrokerConfig>,
    /// The settings at the start of the process.
    pub statics: Arc<StaticConfigs>,
}

impl Core {
    /// The settings of the process, including reloaded ones.
    pub fn statics(&self) -> Arc<StaticConfigs> {
        let reloaded = self.config.with_reloads(&self.statics.0).map(StaticConfigs);
        reloaded.map_or_else(|| Arc::clone(&self.statics), Arc::new)
    }
}

/// Built once for each node.
#[derive(Debug)]
pub struct Handles {
    pub core: Arc<Core>,
    pub metadata: metadata::Handle,
    pub coordinators: Arc<Coordinators>,
    pub peers: Peers,
    /// Ends the background work.
    pub stop: Shutdown,
}

impl Deref for Handles {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.core
    }
}
