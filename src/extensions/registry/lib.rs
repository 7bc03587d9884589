//! Runs the schema registry, which serves Confluent's REST API and validates produced records.
//!
//! ```text
//! http, or the Kafka port → route → access → forward → leader → task → state
//! ```
//!
//! The node that receives a request authorises and audits it. The leader of `__purlin_schemas`
//! handles the request, so every node gives the same response. Only `validation` keeps a cache.
//!
//! [`start`] is the entry point.
//!
//! Invariant: schemas are parsed and compared on the blocking pool, a few at a time, and no lock is
//! held meanwhile.

mod access;
mod body;
mod call;
mod catalog;
mod forward;
mod health;
mod http;
mod launch;
mod leader;
mod limits;
mod lookup;
mod resolved_schema;
mod route;
pub mod state;
mod status;
mod task;
mod validation;
mod work;

pub use launch::{Port, start};

use crate::limits::{BODY_BYTES_MAX, REQUEST_MS_MAX};
use crate::state::{Error, Schemas, code};
use access::{Audit, Caller};
use body::{body_too_large, reply, to_json};
use call::{Call, ForwardResponse};
use forward::Forwarder;
use futures::future::BoxFuture;
use purlin_admin_api::registry::{NOT_ENABLED, Reply, Request};
use purlin_base::types::TopicPartition;
use purlin_broker::handles::Handles;
use purlin_broker::kafka::{self, Rejection};
use purlin_http_server::Responses;
use purlin_metadata::state::configs::advertised;
use purlin_metadata::state::configs::validation::Validation;
use purlin_rpc::{Declined, Payload};
use purlin_schema::Format;
use purlin_security::access::{Policy, Session};
use route::{Op, Probe, Route};
use serde_json::json;
use status::Status;
use std::sync::Arc;
use std::time::Duration;
use task::transfer;
use tokio::time::Instant;
use validation::Validator;
use work::WorkerPools;

/// One node's part of the registry. Every node has one, with or without an HTTP port.
#[derive(Debug)]
pub struct Registry {
    /// The parts of this node that the registry uses, such as its metadata and configuration.
    host: Arc<Handles>,
    /// The node's authorisation settings.
    policy: Policy,
    /// The URL of this node's HTTP port, or `None` without `--schema-registry`.
    url: Option<Url>,
    /// Gives access to the registry's state, which the leader of `__purlin_schemas` keeps.
    schemas: Arc<Schemas>,
    /// Has each call handled by the leader of `__purlin_schemas`, which may be this node.
    forwarder: Arc<Forwarder>,
    /// Checks produced records against their schemas.
    validator: Validator,
    /// The outcomes of requests, for metrics and the health check.
    status: Arc<Status>,
    /// Accounts for the memory of the HTTP port's responses.
    responses: Responses,
}

/// Where clients reach this node's HTTP port.
#[derive(Debug, Clone)]
pub enum Url {
    /// Every caller is given this URL.
    Fixed(String),
    /// The port listens on every interface, so the URL has the host that the caller's Kafka
    /// listener advertises.
    AnyHost { scheme: &'static str, port: u16 },
}

impl Registry {
    fn new(host: Arc<Handles>, url: Option<Url>) -> Self {
        let schemas = Arc::new(Schemas::new(&host.coordinators));
        let work = Arc::new(WorkerPools::default());
        let status = Arc::new(Status::default());
        let forwarder =
            Arc::new(Forwarder::new(Arc::clone(&host), Arc::clone(&schemas), Arc::clone(&work)));
        let validator =
            Validator::new(Arc::clone(&host), Arc::clone(&forwarder), work, Arc::clone(&status));
        Self {
            policy: host.config.access_policy(),
            url,
            schemas,
            responses: Responses::new(host.config.memory_budget()),
            host,
            forwarder,
            validator,
            status,
        }
    }

    /// Serves another node's call.
    pub fn serve_peer(&self, call: Payload) -> BoxFuture<'_, Result<Payload, Declined>> {
        Box::pin(self.forwarder.serve_peer(call))
    }

    /// The memory that the responses of the registry's HTTP port currently hold.
    pub fn response_bytes(&self) -> usize {
        self.responses.held()
    }

    /// Handles a client's request.
    async fn serve(&self, session: &Session, request: Request) -> Reply {
        let result = self.serve_request(session, request).await;
        self.status.count(result.as_ref().err());
        reply(result)
    }

    async fn serve_request(&self, session: &Session, request: Request) -> Result<String, Error> {
        let route = Route::parse(&request.method, &request.path)?;
        let is_enabled = self.url.is_some() || self.forwarder.has_topic();
        if !is_enabled && !matches!(route.op, Op::Export | Op::Import | Op::Probe(Probe::Url)) {
            let message = "This node has no schema registry; start it with --schema-registry.";
            return Err(Error::new(NOT_ENABLED, message));
        }
        if request.body.len() > BODY_BYTES_MAX {
            return Err(body_too_large());
        }
        match route.op {
            Op::Probe(probe) => return Ok(self.probe(probe, session)),
            Op::Export if self.has_nothing_to_export().await => return Ok(transfer::empty_page()),
            _ => {}
        }
        // This tells whether ACLs for groups of users (`Group:NAME`) are in force.
        let applies_groups = self.host.enforced(&self.host.metadata.image()).applies_groups;
        let caller = Caller::new(&self.policy, session, applies_groups);
        caller.authorize(&self.host.metadata, &route.op)?;
        let audit = Audit::begin(session, &route);
        let deadline = Instant::now() + Duration::from_millis(REQUEST_MS_MAX);
        let call = Call::api(caller, request);
        let result = self.forwarder.on_leader(call, route.call_kind(), deadline).await;
        let result = result.and_then(ForwardResponse::into_body);
        // The outcome is recorded for the health check, unless the request timed out and its user
        // is restricted by ACLs. Otherwise an unprivileged user could make a working registry look
        // unhealthy by sending costly requests.
        if !(self.policy.restricts(&session.principal)
            && result.as_ref().is_err_and(|error| error.code == code::TIMEOUT))
        {
            self.status.note(result.as_ref().err());
        }
        audit.finish(result.as_ref().err());
        result
    }

    /// Whether the registry's topic does not exist, even after this node has tried to update its
    /// metadata. A failed update is ignored, because a backup must also work without a quorum, and
    /// on a cluster that never had a registry.
    async fn has_nothing_to_export(&self) -> bool {
        if !self.forwarder.has_topic() {
            let _ = self.forwarder.catch_up().await;
        }
        !self.forwarder.has_topic()
    }

    /// Answers a request about the server itself, which does not need the leader.
    fn probe(&self, probe: Probe, session: &Session) -> String {
        let image = self.host.metadata.image();
        to_json(&match probe {
            Probe::Root => json!({}),
            Probe::Types => json!(Format::ALL),
            Probe::Version => json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "" }),
            Probe::ClusterId => {
                let id = image.cluster_id().to_string();
                let clusters = json!({ "kafka-cluster": id, "schema-registry-cluster": id });
                json!({ "id": "", "scope": { "path": [], "clusters": clusters } })
            }
            Probe::Url => {
                let url = self.url.as_ref().and_then(|url| match url {
                    Url::Fixed(url) => Some(url.clone()),
                    Url::AnyHost { scheme, port } => {
                        let broker = image.broker(self.host.node)?;
                        let listener = &broker
                            .endpoint(&session.listener)
                            .or(broker.endpoints.first())?
                            .listener;
                        let host = advertised::endpoint(image.state(), broker, listener)?
                            .into_owned()
                            .host;
                        let address = purlin_settings::config::HostPort { host, port: *port };
                        Some(format!("{scheme}://{address}"))
                    }
                });
                json!({ "url": url })
            }
        })
    }
}

impl kafka::Registry for Registry {
    fn call<'a>(&'a self, session: &'a Session, request: Request) -> BoxFuture<'a, Reply> {
        Box::pin(self.serve(session, request))
    }

    fn validate<'a>(
        &'a self,
        partition: &'a TopicPartition,
        rules: Validation,
        batch: &'a [u8],
        decoder: kafka::Decoder<'a>,
    ) -> BoxFuture<'a, Result<(), Rejection>> {
        Box::pin(self.validator.validate_batch(partition, rules, batch, decoder))
    }
}
