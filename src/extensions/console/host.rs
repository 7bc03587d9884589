//! What the web console needs from the node that serves it.

use futures::future::BoxFuture;
use purlin_admin_api::health::Finding;
use purlin_admin_api::queues::ClusterQueues;
use purlin_base::types::NodeId;
use purlin_client_core::{Cluster, ClusterOptions};
use purlin_metadata::Image;
use purlin_metadata::state::Endpoint;
use purlin_security::access::Session;
use purlin_settings::config::BrokerConfig;
use std::sync::Arc;

/// The node that serves the console.
pub trait Host: Send + Sync {
    /// The node's current state. While the node is still starting, the error names the stage that
    /// it has reached.
    fn local(&self) -> Result<Local, &'static str>;

    /// The health problems that the node reports about itself. They are shown when the rest of the
    /// cluster cannot be reached.
    fn findings(&self) -> BoxFuture<'_, Vec<Finding>>;

    /// The backlog and delivery counts of all share groups, from their partitions' leaders. No ACLs
    /// are applied.
    fn queues(&self) -> BoxFuture<'_, ClusterQueues>;
    /// All mirrors (copies of topics from other clusters), as the nodes that respond see them, in
    /// the JSON of `purlin mirror describe`.
    fn mirrors(&self) -> BoxFuture<'_, Vec<serde_json::Value>>;
}

/// Opens a Kafka client that has the identity and permissions of the console user's `Session`.
pub type Connect = dyn Fn(
        &Session,
        ClusterOptions,
    ) -> BoxFuture<'static, Result<Arc<Cluster>, purlin_client_core::Error>>
    + Send
    + Sync;

/// The metadata, config and listeners of the node that serves the console.
#[derive(Clone)]
pub struct Local {
    pub node: NodeId,
    /// The node's current snapshot of the cluster metadata.
    pub image: Arc<Image>,
    pub config: Arc<BrokerConfig>,
    /// Its Kafka listeners, as advertised.
    pub endpoints: Vec<Endpoint>,
    /// Opens Kafka clients on behalf of console users.
    pub connect: Arc<Connect>,
    /// Whether a schema was ever stored in this cluster.
    pub has_schemas: bool,
    /// The commit that its binary was built from.
    pub commit: Option<&'static str>,
}
