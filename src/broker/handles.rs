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
use std::sync::Arc;

/// Built once for each node.
#[derive(Debug)]
pub struct Handles {
    pub node_id: NodeId,
    pub metadata: metadata::Handle,
    pub partitions: Arc<Table>,
    pub coordinators: Arc<Coordinators>,
    pub clock: Arc<dyn Clock>,
    pub config: BrokerConfig,
    pub statics: StaticConfigs,
    pub peers: Peers,
    /// Ends the background work.
    pub stop: Shutdown,
}
