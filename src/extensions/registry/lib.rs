//! The schema registry: Confluent's REST API, and the validation of produced records.
//!
//! ```text
//! http, or the Kafka port → route → access → forward → the leader: read, register, settings, transfer
//! ```
//!
//! The node that receives a request authorises and audits it. The leader of `__purlin_schemas`
//! answers it, so every node gives the same answer. Only `validation` keeps a cache.
//!
//! Invariant: parsing and comparing run on the blocking pool, a few at a time, without a lock.

mod access;
mod catalog;
mod forward;
pub mod http;
mod leader;
mod limits;
mod read;
mod register;
mod route;
mod settings;
mod status;
mod transfer;
mod validation;

use crate::limits::{BODY_BYTES_MAX, REQUEST_MS_MAX};
use access::{Audit, Caller};
use forward::Call;
use futures::future::BoxFuture;
use purlin_admin_api::registry::{NOT_ENABLED, Reply, Request};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::TopicPartition;
use purlin_broker::handles::Handles;
use purlin_broker::kafka::{self, Rejection};
use purlin_coordinator::SCHEMAS_TOPIC;
use purlin_coordinator::schemas::{Error, Schemas, code};
use purlin_http_server::Responses;
use purlin_metadata::state::configs::advertised;
use purlin_metadata::state::configs::validation::Validation;
use purlin_schema::Format;
use purlin_security::access::{Policy, Session};
use route::{Op, Probe, Route};
use serde::Serialize;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// One node's part of the registry. Every node has one, with or without an HTTP port.
#[derive(Debug)]
pub struct Registry {
    host: Arc<Handles>,
    policy: Policy,
    /// `None` without `--schema-registry`.
    url: Option<Url>,
    schemas: Schemas,
    slots: forward::Slots,
    work: leader::Work,
    validator: validation::Validator,
    status: status::Status,
    /// Those of its HTTP port.
    responses: Responses,
}

/// Where clients reach this node's HTTP port.
#[derive(Debug, Clone)]
pub enum Url {
    Fixed(String),
    /// On every interface: the host is the one that the caller's Kafka listener advertises.
    AnyHost {
        scheme: &'static str,
        port: u16,
    },
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("invariant: plain data encodes")
}

fn reply(result: Result<String, Error>) -> Reply {
    match result {
        Ok(body) => Reply { status: 200, body },
        Err(error) => Reply { status: error.status(), body: to_json(&error) },
    }
}

impl Registry {
    pub fn new(host: Arc<Handles>, url: Option<Url>) -> Self {
        Self {
            policy: host.config.access_policy(),
            url,
            schemas: Schemas::new(&host.coordinators),
            responses: Responses::new(host.config.memory_budget()),
            host,
            slots: forward::Slots::default(),
            work: leader::Work::default(),
            validator: validation::Validator::default(),
            status: status::Status::default(),
        }
    }

    /// Loads the schemas whenever this node leads their partition, until the shutdown.
    pub async fn oversee(&self, shutdown: Shutdown) {
        self.schemas.oversee(shutdown).await;
    }

    /// The memory that is charged for the responses of its HTTP port.
    pub fn response_bytes(&self) -> usize {
        self.responses.held()
    }

    fn has_topic(&self) -> bool {
        self.host.metadata.image().topic_by_name(SCHEMAS_TOPIC).is_some()
    }

    /// Answers a client's request.
    async fn serve(&self, session: &Session, request: Request) -> Reply {
        let result = self.serve_request(session, request).await;
        self.status.count(result.as_ref().err());
        reply(result)
    }

    async fn serve_request(&self, session: &Session, request: Request) -> Result<String, Error> {
        let route = Route::parse(&request.method, &request.path)?;
        let is_enabled = self.url.is_some() || self.has_topic();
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
        let applies_groups = self.host.enforced(&self.host.metadata.image()).applies_groups;
        let caller = Caller::new(&self.policy, session, applies_groups);
        caller.authorize(&self.host.metadata, &route.op)?;
        let audit = Audit::begin(session, &route);
        let deadline = Instant::now() + Duration::from_millis(REQUEST_MS_MAX);
        let call = Call::api(caller, request);
        let result = self.on_leader(call, route.needs(), deadline).await;
        let result = result.and_then(forward::ForwardResponse::into_body);
        // A user's own costly requests can time out on a registry that works.
        if !(self.policy.restricts(&session.principal)
            && result.as_ref().is_err_and(|error| error.code == code::TIMEOUT))
        {
            self.status.note(result.as_ref().err());
        }
        audit.finish(result.as_ref().err());
        result
    }

    /// A backup must also work without a quorum, and on a cluster that never had a registry.
    async fn has_nothing_to_export(&self) -> bool {
        if !self.has_topic() {
            let _ = self.catch_up().await;
        }
        !self.has_topic()
    }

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
                        let own = image.broker(self.host.node)?;
                        let listener =
                            &own.endpoint(&session.listener).or(own.endpoints.first())?.listener;
                        let host =
                            advertised::endpoint(image.state(), own, listener)?.into_owned().host;
                        let address = purlin_settings::config::HostPort { host, port: *port };
                        Some(format!("{scheme}://{address}"))
                    }
                });
                json!({ "url": url })
            }
        })
    }
}

fn body_too_large() -> Error {
    Error::new(code::TOO_LARGE, format!("The request has more than {BODY_BYTES_MAX} bytes."))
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
        Box::pin(self.validate_batch(partition, rules, batch, decoder))
    }
}
