//! The admin port: `/livez`, `/readyz`, `/healthz`, `/can-stop`, `/metrics`, and the console.

mod auth;
mod can_stop;
mod responses;

use super::health::Health;
use super::health::readiness::not_serving;
use super::metrics::{self, Exporter};
use crate::endpoints::http::Gateway;
use crate::limits::trust::ADMIN_SILENCE_MS_MAX;
use crate::membership::broker::Broker;
use crate::network::admin_guard::Guard;
use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use purlin_admin_api::findings::{DISK_FULL, FENCED, NO_CONTROLLER, READ_ONLY};
use purlin_admin_api::health::{Finding, Impact, is_ready};
use purlin_base::env::descriptors::Shares;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::NodeId;
use purlin_broker::delivery::Delivery;
use purlin_broker::handles::Handles;
use purlin_http_server::Limits;
use purlin_metadata::state::succession;
use serde::Serialize;
use std::cmp::Reverse;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::runtime::Handle;

/// How long a TLS handshake on the admin port may take.
const ADMIN_HANDSHAKE_MS_MAX: u64 = 5_000;
/// The largest size of a request's line and headers on a secure admin port.
const ADMIN_REQUEST_BYTES_MAX: usize = 32 * 1024;

/// How long the data runtime may take to run an empty task before the node counts as stuck.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of the admin port, which responds before the rest of the node exists.
#[derive(Debug)]
pub(crate) struct Probes {
    /// When the node started.
    pub(crate) started: Instant,
    /// The data runtime, which `/livez` tests with an empty task.
    pub(crate) data: Handle,
    /// The stage of the node's start. While `sources` is unset, it is given as the reason why the
    /// node is not ready.
    pub(crate) stage: &'static str,
    /// The running node's components. They are set once the metadata is loaded.
    pub(crate) sources: OnceLock<Arc<Sources>>,
}

/// What the admin port and the console read, once the node has loaded its metadata.
#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) handles: Arc<Handles>,
    pub(crate) broker: Arc<Broker>,
    /// The node's HTTP service for records.
    pub(crate) http: Arc<Gateway>,
    /// The share-partitions that this node leads, and its share sessions.
    pub(crate) delivery: Arc<Delivery>,
    /// This node's part in mirroring other clusters.
    pub(crate) mirrors: Arc<purlin_mirror::Node>,
    pub(crate) health: Arc<Health>,
    pub(crate) metrics: Exporter,
}

impl Probes {
    /// The health findings to report while `sources` is unset.
    fn startup_findings(&self) -> Vec<Finding> {
        vec![not_serving(self.stage)]
    }
}

/// Serves the admin port, which is bound to `host`, until the shutdown begins.
pub(crate) async fn serve(
    listener: TcpListener,
    host: String,
    guard: Option<Guard>,
    probes: Arc<Probes>,
    mut shutdown: Shutdown,
) {
    let needs_login = guard.as_ref().is_some_and(|guard| !guard.allows_plaintext);
    let logins = auth::Logins::new(Arc::clone(&probes), needs_login, host);
    let routes = routes(probes, logins, &shutdown);
    let mut limits = Limits { connections: || Shares::current().admin, ..Limits::DEFAULT };
    if guard.is_some() {
        limits.head_bytes = ADMIN_REQUEST_BYTES_MAX;
        limits.handshake = Duration::from_millis(ADMIN_HANDSHAKE_MS_MAX);
        limits.idle = Duration::from_millis(ADMIN_SILENCE_MS_MAX);
    }
    tokio::select! {
        () = shutdown.wait() => {}
        () = purlin_http_server::serve(listener, routes, guard.map(Guard::into_tls), limits) => {}
    }
}

fn routes(probes: Arc<Probes>, logins: Arc<auth::Logins>, shutdown: &Shutdown) -> Router {
    // Orchestrators call these without a login.
    let open =
        Router::new().route("/livez", get(respond_livez)).route("/readyz", get(respond_readyz));
    let protected = Router::new()
        .route("/healthz", get(respond_healthz))
        .route("/can-stop", get(can_stop::respond))
        .route("/metrics", get(show_metrics))
        .merge(super::console::start(&probes, shutdown).with_state(()));
    let limiter = responses::ResponseLimiter::new(Arc::clone(&probes));
    let protected =
        protected.layer(axum::middleware::from_fn_with_state(limiter, responses::bound));
    let protected =
        protected.layer(axum::middleware::from_fn_with_state(logins, auth::authenticate));
    open.merge(protected).with_state(probes)
}

async fn respond_livez(State(probes): State<Arc<Probes>>) -> Response {
    let empty_task = {
        let _runtime_guard = probes.data.enter();
        spawn::spawn("liveliness", async {})
    };
    match tokio::time::timeout(LIVENESS_TIMEOUT, empty_task).await {
        Ok(Ok(Some(()))) => "alive\n".into_response(),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "the data runtime does not turn\n").into_response(),
    }
}

/// Whether an orchestrator may rely on this node while it stops another. That holds if the node's
/// replicas are in sync, and it is a voter of the metadata quorum if it should be one.
///
/// If no node meets that test, the controller counts as in sync anyway. Otherwise every readiness
/// probe would fail, and the orchestrator would route clients to no node. The other nodes' failing
/// probes still keep it from evicting a node.
fn counts_as_in_sync(metadata: &purlin_metadata::Handle) -> bool {
    let image = metadata.image();
    let status = metadata.status();
    let is_in_sync = |id| succession::is_in_sync(image.state(), &status.voters, id);
    is_in_sync(status.node_id)
        || (status.controller == Some(status.node_id)
            && !image.brokers().any(|broker| is_in_sync(broker.id)))
}

async fn respond_readyz(State(probes): State<Arc<Probes>>, RawQuery(query): RawQuery) -> Response {
    let sources = probes.sources.get();
    let mut findings = sources
        .map_or_else(|| probes.startup_findings(), |sources| sources.health.readiness.findings());
    if let Some(sources) = sources.filter(|_| query.as_deref() == Some("in-sync")) {
        // A full disk is ignored for `?in-sync`, because the node still serves reads, and the
        // deletions that free its disk.
        findings.retain(|finding| finding.code != DISK_FULL.name);
        if is_ready(&findings) && !counts_as_in_sync(&sources.handles.metadata) {
            let reason = "catching up: it lacks replicas or a vote that belong here; see `purlin cluster health`\n";
            return (StatusCode::SERVICE_UNAVAILABLE, reason).into_response();
        }
    }
    if sources.is_some() && query.as_deref() == Some("serving") {
        // `?serving` ignores these findings, because a restart cures none of them, and would end
        // the reads that the node still serves.
        let ignored_codes = [DISK_FULL.name, FENCED.name, NO_CONTROLLER.name, READ_ONLY.name];
        findings.retain(|finding| !ignored_codes.iter().any(|name| finding.code == *name));
    }
    if is_ready(&findings) {
        return "ready\n".into_response();
    }
    let text: String = findings.into_iter().map(|finding| finding.message + "\n").collect();
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

/// The body of `/healthz`.
#[derive(Serialize)]
struct HealthResponse {
    status: &'static str,
    healthy: bool,
    ready: bool,
    /// This node's id. It is absent until the metadata is loaded.
    node: Option<NodeId>,
    /// What the health checks found, with the most severe finding first.
    findings: Vec<Finding>,
}

async fn respond_healthz(State(probes): State<Arc<Probes>>) -> Response {
    let (node, mut findings) = match probes.sources.get() {
        Some(sources) => (Some(sources.broker.node_id()), sources.health.findings().await),
        None => (None, probes.startup_findings()),
    };
    findings.sort_dyn_by_key(|finding| Reverse(finding.impact));
    let status = match findings.first().map(|worst| worst.impact) {
        None | Some(Impact::Notice) => "healthy",
        Some(Impact::Degraded) => "degraded",
        Some(Impact::Impaired) => "impaired",
        Some(Impact::Unready | Impact::Unwritable) => "unready",
    };
    let healthy = status == "healthy";
    let assessment = HealthResponse { status, healthy, ready: is_ready(&findings), node, findings };
    let code = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = serde_json::to_string_pretty(&assessment).expect("invariant: plain data");
    (code, [(header::CONTENT_TYPE, "application/json")], body + "\n").into_response()
}

async fn show_metrics(State(probes): State<Arc<Probes>>) -> Response {
    let content_type = [(header::CONTENT_TYPE, purlin_base::metrics::CONTENT_TYPE)];
    let Some(sources) = probes.sources.get().cloned() else {
        let text = metrics::render_starting(probes.started, &probes.startup_findings());
        return (content_type, text).into_response();
    };
    let findings = sources.health.findings().await;
    match spawn::blocking("metrics", move || sources.metrics.render(&findings)).await {
        Some(text) => (content_type, text).into_response(),
        None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
