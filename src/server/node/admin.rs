//! The admin port: `/livez`, `/readyz`, `/healthz`, `/metrics`, and the console.

mod auth;
mod guard;

pub(super) use guard::Guard;

use super::audit::Auditor;
use super::broker::Broker;
use super::clock::CheckedClock;
use super::health::{self, Conditions};
use super::lag::Lags;
use super::metrics;
use super::outage;
use super::reconcile::Reconciler;
use crate::coordinator::Coordinators;
use crate::delivery::Delivery;
use crate::env::descriptors::Shares;
use crate::env::shutdown::Shutdown;
use crate::env::spawn;
use crate::http::{self, Limits};
use crate::kafka;
use crate::limits::trust::{ADMIN_HANDSHAKE_MS_MAX, ADMIN_REQUEST_BYTES_MAX, ADMIN_SILENCE_MS_MAX};
use crate::metadata;
use crate::tiering::{self, Tiering};
use crate::types::NodeId;
use crate::types::health::{Finding, Impact, is_ready};
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde::Serialize;
use std::cmp::Reverse;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::runtime::Handle;

/// How long the data runtime may take to run an empty task before the node counts as stuck.
const LIVELINESS_MAX: Duration = Duration::from_secs(5);

/// Where a node is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Phase {
    Starting = 0,
    Ready = 1,
    Stopping = 2,
}

/// What probes and metrics look at.
#[derive(Debug)]
pub(super) struct Vitals {
    phase: AtomicU8,
    pub(super) started: Instant,
    pub(super) handles: Arc<crate::handles::Handles>,
    pub(super) kafka: Arc<kafka::Metrics>,
    pub(super) pools: Arc<kafka::Pools>,
    pub(super) reconciler: Arc<Reconciler>,
    pub(super) metadata: metadata::Handle,
    pub(super) broker: Arc<Broker>,
    pub(super) coordinators: Arc<Coordinators>,
    pub(super) delivery: Arc<Delivery>,
    pub(super) mirrors: Arc<crate::mirror::Node>,
    pub(super) tiering: Arc<Tiering>,
    pub(super) catalog: super::catalog::Shared,
    pub(super) auditor: Arc<Auditor>,
    pub(super) clock: Arc<CheckedClock>,
    pub(super) links: Arc<super::links::Monitor>,
    /// How far groups are behind.
    pub(super) lags: Arc<Lags>,
    pub(super) conditions: Conditions,
    pub(super) memory: super::memory::State,
    pub(super) outage: outage::State,
    pub(super) registry: OnceLock<super::registry::Running>,
    /// Where its Kafka listeners are bound, in the order of its endpoints.
    pub(super) listeners: OnceLock<Vec<std::net::SocketAddr>>,
}

pub(super) fn tiering<F>(node: &Reconciler<F>, metadata: Arc<dyn tiering::Quorum>) -> Arc<Tiering> {
    Tiering::new(tiering::Host {
        node_id: node.node,
        metadata,
        partitions: Arc::clone(&node.table),
        clock: Arc::clone(&node.clock),
        statics: Arc::clone(&node.statics),
        config: Arc::clone(&node.config),
    })
}

impl Vitals {
    pub(super) fn new(
        started: Instant,
        reconciler: Arc<Reconciler>,
        broker: Arc<Broker>,
        auditor: Arc<Auditor>,
        control: &super::services::ControlService,
    ) -> Self {
        let metadata = broker.metadata.clone();
        let phase = AtomicU8::new(Phase::Starting as u8);
        let lags = Arc::default();
        let tiering = tiering(&reconciler, Arc::new(metadata.clone()));
        Self {
            tiering,
            catalog: Default::default(),
            handles: Arc::clone(&control.handles),
            phase,
            started,
            kafka: Arc::default(),
            pools: Arc::new(kafka::Pools::new(reconciler.config.memory_budget())),
            memory: super::memory::State::default(),
            reconciler,
            metadata,
            broker,
            coordinators: Arc::clone(&control.handles.coordinators),
            delivery: Arc::clone(&control.delivery),
            mirrors: Arc::clone(&control.mirrors),
            auditor,
            clock: Arc::clone(&control.clock),
            links: Arc::clone(&control.links),
            lags,
            conditions: Conditions::default(),
            outage: outage::State::default(),
            registry: OnceLock::new(),
            listeners: OnceLock::new(),
        }
    }

    pub(super) fn enter(&self, phase: Phase) {
        self.phase.store(phase as u8, Ordering::Relaxed);
    }

    pub(super) fn is_starting(&self) -> bool {
        self.phase.load(Ordering::Relaxed) == Phase::Starting as u8
    }

    pub(super) fn is_serving(&self) -> bool {
        self.phase.load(Ordering::Relaxed) == Phase::Ready as u8
    }
}

/// The state of the admin port, which responds before the rest of the node exists.
#[derive(Debug)]
pub(super) struct Probes {
    pub(super) started: Instant,
    pub(super) data: Handle,
    /// Why the node is not ready until it has `vitals`.
    pub(super) stage: &'static str,
    pub(super) vitals: OnceLock<Arc<Vitals>>,
}

impl Probes {
    fn starting(&self) -> Vec<Finding> {
        vec![health::not_serving(self.stage)]
    }
}

/// Serves the admin port until the shutdown begins.
pub(super) async fn serve(
    listener: TcpListener,
    guard: Option<Guard>,
    probes: Arc<Probes>,
    mut shutdown: Shutdown,
) {
    let needs_login = guard.as_ref().is_some_and(|guard| !guard.allows_plaintext);
    let logins = auth::Logins::new(Arc::clone(&probes), needs_login);
    let routes = routes(probes, logins, &shutdown);
    let mut limits = Limits { connections: || Shares::current().admin, ..Limits::DEFAULT };
    if guard.is_some() {
        limits.head_bytes = ADMIN_REQUEST_BYTES_MAX;
        limits.handshake = Duration::from_millis(ADMIN_HANDSHAKE_MS_MAX);
        limits.idle = Duration::from_millis(ADMIN_SILENCE_MS_MAX);
    }
    tokio::select! {
        () = shutdown.wait() => {}
        () = http::serve(listener, routes, guard.map(Guard::into_tls), limits) => {}
    }
}

fn routes(probes: Arc<Probes>, logins: Arc<auth::Logins>, shutdown: &Shutdown) -> Router {
    // Orchestrators call these without a login.
    let open = Router::new().route("/livez", get(live)).route("/readyz", get(ready));
    let protected = Router::new()
        .route("/healthz", get(assess))
        .route("/metrics", get(show_metrics))
        .merge(super::console::start(&probes, shutdown).with_state(()));
    let protected =
        protected.layer(axum::middleware::from_fn_with_state(logins, auth::authenticate));
    open.merge(protected).with_state(probes)
}

async fn live(State(probes): State<Arc<Probes>>) -> Response {
    let turn = {
        let _inside = probes.data.enter();
        spawn::spawn("liveliness", async {})
    };
    match tokio::time::timeout(LIVELINESS_MAX, turn).await {
        Ok(Ok(Some(()))) => "alive\n".into_response(),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "the data runtime does not turn\n").into_response(),
    }
}

async fn ready(State(probes): State<Arc<Probes>>) -> Response {
    let findings = probes
        .vitals
        .get()
        .map_or_else(|| probes.starting(), |vitals| health::node_findings(vitals));
    if is_ready(&findings) {
        return "ready\n".into_response();
    }
    let text: String = findings.into_iter().map(|finding| finding.message + "\n").collect();
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

/// The body of `/healthz`.
#[derive(Serialize)]
struct Assessment {
    status: &'static str,
    healthy: bool,
    ready: bool,
    /// Absent until the metadata is loaded.
    node: Option<NodeId>,
    /// The most severe first.
    findings: Vec<Finding>,
}

async fn assess(State(probes): State<Arc<Probes>>) -> Response {
    let (node, mut findings) = match probes.vitals.get() {
        Some(vitals) => (Some(vitals.broker.node_id()), health::findings(vitals).await),
        None => (None, probes.starting()),
    };
    findings.sort_by_key(|finding| Reverse(finding.impact));
    let status = match findings.first().map(|worst| worst.impact) {
        None | Some(Impact::Notice) => "healthy",
        Some(Impact::Degraded) => "degraded",
        Some(Impact::Impaired) => "impaired",
        Some(Impact::Unready | Impact::Unwritable) => "unready",
    };
    let healthy = status == "healthy";
    let assessment = Assessment { status, healthy, ready: is_ready(&findings), node, findings };
    let code = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = serde_json::to_string_pretty(&assessment).expect("invariant: plain data");
    (code, [(header::CONTENT_TYPE, "application/json")], body + "\n").into_response()
}

async fn show_metrics(State(probes): State<Arc<Probes>>) -> Response {
    let content_type = [(header::CONTENT_TYPE, crate::metrics::CONTENT_TYPE)];
    let Some(vitals) = probes.vitals.get().cloned() else {
        let text = metrics::render_starting(probes.started, &probes.starting());
        return (content_type, text).into_response();
    };
    let findings = health::findings(&vitals).await;
    match spawn::blocking("metrics", move || metrics::render(&vitals, &findings)).await {
        Some(text) => (content_type, text).into_response(),
        None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
