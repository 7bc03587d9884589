//! Serves the web console and its JSON API on the admin port.
//!
//! Cluster data comes through a Kafka client whose connections carry the caller's principal and
//! address. The brokers therefore apply their ACLs, quotas and audit log.
//!
//! Invariants:
//! - Only `api::actions` changes the cluster. Looking up a coordinator can create its internal
//!   topic, so other requests look up coordinators only for ids that the cluster has listed.
//! - A node that does not respond leaves a marked gap; it does not fail the response.
//! - API work runs on threads of its own, and never delays Raft or clients.

mod api;
mod assets;
mod cached;
mod error;
mod exposure;
mod fan_out;
mod fields;
mod host;
pub mod limits;
mod login;
mod origin;
mod params;
mod searches;
mod session;
mod state;
mod traffic;
mod worker;

pub use host::{Connect, Host, Local};

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use purlin_base::env::shutdown::Shutdown;
use std::sync::Arc;
use worker::Worker;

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
    assets::add_security_headers(response.headers_mut(), "no-store");
    response
}
