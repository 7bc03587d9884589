//! What this node answers to other nodes.

use super::audit::Auditor;
use super::catalog::CatalogService;
use super::clock::CheckedClock;
use super::links;
use super::secure::AdminFile;
use purlin_base::types::{NodeId, TimestampMs};
use purlin_broker::delivery::Delivery;
use purlin_broker::handles::Handles;
use purlin_registry::Registry;
use purlin_rpc::{Caller, ControlHandler, Declined, Payload};
use std::sync::{Arc, OnceLock, Weak};

/// Answers registrations, heartbeats, forwarded proposals, transaction calls, audits, and those who
/// want to join.
#[derive(Debug)]
pub(super) struct ControlService {
    pub(super) handles: Arc<Handles>,
    pub(super) delivery: Arc<Delivery>,
    pub(super) mirrors: Arc<purlin_mirror::Node>,
    pub(super) clock: Arc<CheckedClock>,
    pub(super) links: Arc<links::Monitor>,
    /// Set once the node has partitions.
    pub(super) auditor: OnceLock<Arc<Auditor>>,
    pub(super) registry: Arc<Registry>,
    pub(super) catalog: OnceLock<Weak<CatalogService>>,
    /// Present on a secure node.
    pub(super) admin_file: Option<AdminFile>,
}

impl ControlHandler for ControlService {
    async fn control(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        self.handles.metadata.serve_control_boxed(&request).await
    }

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
        super::catalog::serve_peer(
            &self.catalog.get().and_then(Weak::upgrade).ok_or_else(starting)?,
            &request,
        )
        .await
    }

    async fn mirror(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        purlin_mirror::peers::serve_peer(&self.mirrors, &request).await
    }

    async fn lag(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        super::lag::serve_peer(&self.handles, &request).await
    }

    async fn login(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        let is_open = || Declined("this node is not secure".to_owned());
        self.admin_file.as_ref().ok_or_else(is_open)?.serve_peer(&request).await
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

    fn refuses(&self, node: NodeId) -> Option<String> {
        let image = self.handles.metadata.image();
        let removed = image.state().node(node).is_some_and(|node| node.removed);
        removed.then(|| format!("node {node} was removed from the cluster"))
    }
}
