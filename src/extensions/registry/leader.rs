//! Runs a call on the leader.

use super::access::Rights;
use super::forward::{Call, ForwardResponse};
use super::route::{Needs, Op, Route};
use super::{Registry, to_json, validation};
use crate::limits::{COMPUTATIONS_MAX, RESPONSE_BYTES_MAX};
use purlin_base::encoding::text_without_bom;
use purlin_base::env::spawn;
use purlin_base::env::turns::Turns;
use purlin_coordinator::Coordinators;
use purlin_coordinator::schemas::subject::{Name, context_of, qualify, split_prefix};
use purlin_coordinator::schemas::{Change, Content, Error, Outcome, Referenced, Store, View, code};
use purlin_schema::{Reference, Schema};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Registrations under subjects with the same hash take turns.
const SUBJECT_LOCKS: usize = 64;

/// Bounds the slow work of a node.
#[derive(Debug)]
pub(super) struct Work {
    pub(super) parsing: WorkerPool,
    /// Separate, so that slow comparisons do not delay reads.
    pub(super) reading: WorkerPool,
    subjects: [Mutex<()>; SUBJECT_LOCKS],
}

/// A few threads of the blocking pool.
#[derive(Debug)]
pub(super) struct WorkerPool(Turns);

impl Default for Work {
    fn default() -> Self {
        let pool = || WorkerPool(Turns::new(COMPUTATIONS_MAX + 1, COMPUTATIONS_MAX));
        let subjects = std::array::from_fn(|_| Mutex::new(()));
        Self { parsing: pool(), reading: pool(), subjects }
    }
}

impl Work {
    /// Concurrent registrations under one subject would keep invalidating each other's checks.
    pub(super) async fn turn_of(&self, subject: &str) -> MutexGuard<'_, ()> {
        self.subjects[crc32c::crc32c(subject.as_bytes()) as usize % SUBJECT_LOCKS].lock().await
    }
}

impl WorkerPool {
    pub(super) async fn run<T: Send + 'static>(
        &self,
        owner: &str,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let slot = self.0.take(owner).await;
        let done = spawn::blocking("schema registry", move || {
            let _slot = slot;
            work()
        });
        let failed = || Err(Error::new(code::TIMEOUT, "The request failed; see the node's log."));
        done.await.unwrap_or_else(failed)
    }
}

/// One request, on the leader.
pub(super) struct Task<'a> {
    pub(super) view: &'a View,
    pub(super) work: &'a Work,
    pub(super) route: &'a Route,
    pub(super) rights: Rights,
    pub(super) user: &'a str,
    pub(super) coordinators: &'a Coordinators,
    pub(super) body: &'a str,
    pub(super) deadline: Instant,
}

/// A schema with all that it refers to, ready to be parsed without the store.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct Bundle {
    pub(super) context: Name,
    pub(super) content: Arc<Content>,
    pub(super) referenced: Referenced,
}

impl Bundle {
    pub(super) fn new(store: &Store, context: &str, content: Arc<Content>) -> Result<Self, Error> {
        let referenced = store.referenced(context, &content.references)?;
        Ok(Self { context: context.into(), content, referenced })
    }

    pub(super) fn bytes(&self) -> usize {
        self.referenced.values().chain([&self.content]).map(|content| content.bytes()).sum()
    }

    /// Parses a schema that a registry has accepted before.
    pub(super) fn parse(&self) -> Result<Schema, Error> {
        self.parse_as(false)
    }

    pub(super) fn parse_as(&self, is_new: bool) -> Result<Schema, Error> {
        let lookup = |reference: &Reference| {
            let key = (qualify(&self.context, &reference.subject), reference.version);
            let mut source = self.referenced.get(&key)?.source();
            // Its own references are relative to its own context.
            let context = context_of(&key.0);
            for nested in source.references.iter_mut().filter(|_| context != &*self.context) {
                if split_prefix(&nested.subject).0.is_none() {
                    let context = if context.is_empty() { "." } else { context };
                    nested.subject = format!(":{context}:{}", nested.subject);
                }
            }
            Some(source)
        };
        let parse = if is_new { Schema::parse } else { Schema::parse_registered };
        Ok(parse(&self.content.source(), &lookup)?)
    }
}

/// Reads a request's body.
pub(super) fn from_json<T: DeserializeOwned>(body: &str) -> Result<T, Error> {
    serde_json::from_str(text_without_bom(body)).map_err(|error| {
        let is_empty = body.trim().is_empty();
        let code =
            if error.is_data() || is_empty { code::UNPROCESSABLE } else { code::BAD_REQUEST };
        Error::new(code, format!("The request's body is not the expected JSON: {error}."))
    })
}

impl Registry {
    pub(super) async fn execute(
        &self,
        view: &View,
        call: &Call,
        deadline: Instant,
    ) -> Result<ForwardResponse, Error> {
        let (caller, request) = match call {
            Call::Api { caller, request } | Call::ApiWithGroups { caller, request, .. } => {
                (caller, request)
            }
            Call::Lookup(lookup) => {
                let found = view.read(|store| validation::find(store, lookup));
                // A miss is certain only on the current leader.
                let is_hit = found.as_ref().is_ok_and(|found| lookup.is_settled_by(found));
                view.confirm(!is_hit).await?;
                return found.map(ForwardResponse::Found);
            }
        };
        let route = Route::parse(&request.method, &request.path)?;
        let rights = caller.rights(&self.host.metadata);
        let task = Task {
            view,
            work: &self.work,
            route: &route,
            rights,
            user: caller.user(),
            coordinators: &self.host.coordinators,
            body: &request.body,
            deadline,
        };
        let result = task.run().await;
        match (&result, &route.op) {
            (Err(error), _) if error.status() >= 500 => {}
            // An id never changes its meaning, so consumers can read it without a quorum.
            (Ok(_), Op::SchemaById { .. } | Op::SchemaByGuid(_)) => view.confirm(false).await?,
            (Ok(_), _) if route.needs() == Needs::Deletion => {}
            _ => view.confirm(true).await?,
        }
        let body = result?;
        if body.len() > RESPONSE_BYTES_MAX {
            return Err(response_too_large());
        }
        Ok(ForwardResponse::Body(body))
    }
}

pub(super) fn response_too_large() -> Error {
    let message = format!("The response exceeds {RESPONSE_BYTES_MAX} bytes; use offset and limit.");
    Error::new(code::TOO_LARGE, message)
}

impl Task<'_> {
    async fn run(&self) -> Result<String, Error> {
        let permanent = self.route.flag("permanent");
        match &self.route.op {
            Op::Probe(_) => Err(Error::new(code::NO_ROUTE, "Probes are not forwarded.")),
            Op::List(listing) => self.list(listing.clone()).await,
            Op::SchemaById { id, is_bare } => self.schema_by_id(*id, *is_bare).await,
            Op::SchemaByGuid(guid) => self.schema_by_guid(*guid).await,
            Op::Version { subject, version, is_bare } => {
                self.version(subject, *version, *is_bare).await
            }
            Op::Register(subject) => self.register(subject).await,
            Op::LookUp(subject) => self.look_up(subject).await,
            Op::Check(subject, version) => self.check(subject, *version).await,
            Op::DeleteSubject(subject) => {
                let change = || Change::DeleteSubject { subject: Arc::clone(subject), permanent };
                Ok(to_json(&self.delete(&change).await?))
            }
            Op::DeleteVersion(subject, version) => {
                let version = *version;
                let change =
                    || Change::DeleteVersion { subject: Arc::clone(subject), version, permanent };
                Ok(to_json(&self.delete(&change).await?.first()))
            }
            Op::Config(scope, verb) => self.config(scope, *verb).await,
            Op::Mode(scope, verb) => self.mode(scope, *verb).await,
            Op::Export => self.export().await,
            Op::Import => self.import().await,
        }
    }

    /// Repeats a deletion until it is complete, and returns the versions.
    async fn delete(&self, change: &(dyn Fn() -> Change + Sync)) -> Result<Vec<i32>, Error> {
        let mut all = Vec::new();
        while let Outcome::Deleted { versions, has_more } = self.view.write(change()).await? {
            all.extend(versions);
            if !has_more {
                break;
            }
        }
        Ok(all)
    }
}
