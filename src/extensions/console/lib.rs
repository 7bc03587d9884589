//! The web console and its JSON API, served on the admin port.
//!
//! Cluster data comes through a Kafka client whose connections carry the caller's principal and
//! address. The brokers therefore apply their ACLs, quotas and audit log.
//!
//! Invariants:
//! - Only `api::actions` changes the cluster. Looking up a coordinator can create its internal
//!   topic, so other requests look up only ids from a listing.
//! - A node that does not respond leaves a marked gap; it does not fail the response.
//! - API work runs on threads of its own, and never delays Raft or clients.

mod api;
mod assets;
mod cached;
mod error;
mod exposure;
mod fan_out;
mod fields;
pub mod limits;
mod login;
mod origin;
mod params;
mod searches;
mod session;
mod worker;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::future::BoxFuture;
use purlin_admin_api::health::Finding;
use purlin_admin_api::queues::ClusterQueues;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::NodeId;
use purlin_client_core::{Cluster, ClusterOptions};
use purlin_metadata::Image;
use purlin_metadata::state::Endpoint;
use purlin_security::access::Session;
use purlin_settings::config::BrokerConfig;
use std::sync::Arc;
use worker::Worker;

/// The node that serves the console.
pub trait Host: Send + Sync {
    /// The node's current state, or the stage of its start while it has none.
    fn local(&self) -> Result<Local, &'static str>;

    /// The node's own findings, for when the cluster cannot be asked.
    fn findings(&self) -> BoxFuture<'_, Vec<Finding>>;

    /// The figures of all share groups, from their partitions' leaders. No ACLs are applied.
    fn queues(&self) -> BoxFuture<'_, ClusterQueues>;
    /// All mirrors, as the nodes that respond see them, in the JSON of `purlin mirror describe`.
    fn mirrors(&self) -> BoxFuture<'_, Vec<serde_json::Value>>;
}

/// Opens a Kafka client that acts as a caller.
pub type Connect = dyn Fn(
        &Session,
        ClusterOptions,
    ) -> BoxFuture<'static, Result<Arc<Cluster>, purlin_client_core::Error>>
    + Send
    + Sync;

/// What the console uses of its node.
#[derive(Clone)]
pub struct Local {
    pub node: NodeId,
    pub image: Arc<Image>,
    pub config: Arc<BrokerConfig>,
    /// Its Kafka listeners, as advertised.
    pub endpoints: Vec<Endpoint>,
    pub connect: Arc<Connect>,
    /// Whether a schema was ever stored in this cluster.
    pub has_schemas: bool,
    /// The commit that its binary was built from.
    pub commit: Option<&'static str>,
}

/// The page, its assets and the API.
pub fn routes(host: Arc<dyn Host>, shutdown: Shutdown) -> Router {
    Router::new()
        .route("/", get(assets::serve))
        .route("/assets/{*name}", get(assets::serve))
        .route("/api/{*path}", get(serve_api).post(serve_api))
        .with_state(Arc::new(Worker::new(host, shutdown)))
}

async fn serve_api(State(worker): State<Arc<Worker>>, request: Request) -> Response {
    let mut response = worker.call(request).await.into_response();
    assets::protect(response.headers_mut(), "no-store");
    response
}
