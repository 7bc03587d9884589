//! Dispatches the RPC calls of other nodes to this node's services.

use crate::membership::clock::CheckedClock;
use crate::network::links;
use crate::replicas::audit::Auditor;
use crate::secure::AdminFile;
use purlin_base::types::{NodeId, TimestampMs};
use purlin_broker::delivery::Delivery;
use purlin_broker::handles::Handles;
use purlin_catalog::CatalogService;
use purlin_registry::Registry;
use purlin_rpc::{Caller, ControlHandler, Declined, Payload};
use std::sync::{Arc, OnceLock, Weak};

/// Answers registrations, heartbeats, forwarded proposals, transaction calls, replica audits,
/// requests to join the cluster, and the calls of extensions such as the schema registry.
#[derive(Debug)]
pub(crate) struct ControlService {
    /// The node's core services, such as its metadata and coordinators.
    pub(crate) handles: Arc<Handles>,
    /// The share-partitions that this node leads, and its share sessions.
    pub(crate) delivery: Arc<Delivery>,
    /// This node's part in copying topics from other clusters.
    pub(crate) mirrors: Arc<purlin_mirror::Node>,
    pub(crate) clock: Arc<CheckedClock>,
    /// Answers pings, and knows which of this node's connections to other nodes work.
    pub(crate) links: Arc<links::Monitor>,
    /// Compares the replicas of partitions. It is set once the node has partitions.
    pub(crate) auditor: OnceLock<Arc<Auditor>>,
    pub(crate) registry: Arc<Registry>,
    /// Answers calls about the catalog and the restore points in the bucket, the cluster's object
    /// store. It is unset while the node starts.
    pub(crate) catalog: OnceLock<Weak<CatalogService>>,
    /// Answers other nodes' calls about the administrator's login. It is present only on a secure
    /// node.
    pub(crate) admin_file: Option<AdminFile>,
}

impl ControlHandler for ControlService {
    async fn control(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        self.handles.metadata.serve_control_boxed(&request).await
    }

    /// Answers a node's request to join the cluster.
    async fn admit(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        self.handles.metadata.serve_admission(&request).await
    }

    async fn transaction(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        self.handles.coordinators.transactions().serve_peer(&request).await
    }

    async fn audit(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        let starting = || Declined("this node is starting".to_owned());
        self.auditor.get().ok_or_else(starting)?.serve_peer(&request).await
    }

    async fn bucket(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        let starting = || Declined("this node is starting".to_owned());
        let catalog = self.catalog.get().and_then(Weak::upgrade).ok_or_else(starting)?;
        catalog.serve_peer(&request).await
    }

    async fn cluster_copy(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        self.mirrors.serve_peer(&request).await
    }

    async fn lag(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        crate::background::lag::serve_peer(&self.handles, &request).await
    }

    async fn login(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        let not_secure = || Declined("this node is not secure".to_owned());
        self.admin_file.as_ref().ok_or_else(not_secure)?.serve_peer(&request).await
    }

    async fn delivery(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        self.delivery.serve_peer(&request).await
    }

    fn ping(&self, caller: Caller, request: Payload) -> Result<Payload, Declined> {
        self.links.respond(caller.node.unwrap_or(NodeId::NONE), &request)
    }

    async fn registry(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        self.registry.serve_peer(request).await
    }

    fn wall_clock(&self) -> Option<TimestampMs> {
        Some(self.clock.own_time())
    }

    /// The reason to refuse `node` as a peer, if it has been removed from the cluster.
    fn refuses(&self, node: NodeId) -> Option<String> {
        let image = self.handles.metadata.image();
        let removed = image.state().node(node).is_some_and(|node| node.removed);
        removed.then(|| format!("node {node} was removed from the cluster"))
    }
}
