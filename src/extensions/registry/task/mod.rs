//! Handles one request of the REST API from the leader's state.

pub(crate) mod read;
pub(crate) mod register;
pub(crate) mod settings;
pub(crate) mod transfer;

use crate::access::Rights;
use crate::body::to_json;
use crate::route::{Op, Route};
use crate::state::{Change, Error, Outcome, View, code};
use crate::work::WorkerPools;
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_coordinator::Coordinators;
use purlin_metadata::Draft;
use std::sync::Arc;
use tokio::time::Instant;

/// One request, on the leader.
pub(super) struct RequestHandler<'a> {
    /// Reads and writes the registry's state.
    pub(super) view: &'a View,
    /// The pools that run slow work, such as parsing schemas.
    pub(super) work: &'a WorkerPools,
    /// The request's operation and query parameters.
    pub(super) route: &'a Route,
    /// What the caller's ACLs allow.
    pub(super) rights: Rights,
    pub(super) user: &'a str,
    /// Adds a change that the caller has made to the cluster's history.
    pub(super) record: &'a (dyn Fn(Draft) + Sync),
    pub(super) coordinators: &'a Coordinators,
    pub(super) body: &'a str,
    pub(super) deadline: Instant,
}

/// Begins an event about a subject, or about the whole registry if `scope` is empty.
fn event(kind: &str, scope: &str) -> Draft {
    let subject = if scope.is_empty() { SubjectKind::Cluster } else { SubjectKind::Schema };
    Draft::new(kind, subject, scope)
}

impl RequestHandler<'_> {
    pub(super) async fn run(&self) -> Result<String, Error> {
        let permanent = self.route.flag("permanent");
        match &self.route.op {
            // A probe is answered by the node that receives it, and so should never reach this
            // code.
            Op::Probe(_) => Err(Error::new(code::NO_ROUTE, "Probes are not forwarded.")),
            Op::List(listing) => self.list(listing.clone()).await,
            Op::SchemaById { id, is_text_only } => self.schema_by_id(*id, *is_text_only).await,
            Op::SchemaByGuid(guid) => self.schema_by_guid(*guid).await,
            Op::Version { subject, version, is_text_only } => {
                self.version(subject, *version, *is_text_only).await
            }
            Op::Register(subject) => self.register(subject).await,
            Op::LookUp(subject) => self.look_up(subject).await,
            Op::Check(subject, version) => self.check(subject, *version).await,
            Op::DeleteSubject(subject) => {
                let change = || Change::DeleteSubject { subject: Arc::clone(subject), permanent };
                Ok(to_json(&self.delete(subject, &change).await?))
            }
            Op::DeleteVersion(subject, version) => {
                let version = *version;
                let change =
                    || Change::DeleteVersion { subject: Arc::clone(subject), version, permanent };
                Ok(to_json(&self.delete(subject, &change).await?.first()))
            }
            Op::Config(scope, verb) => self.config(scope, *verb).await,
            Op::Mode(scope, verb) => self.mode(scope, *verb).await,
            Op::Export => self.export().await,
            Op::Import => self.import().await,
        }
    }

    /// Writes a deletion, and repeats it while versions remain, because one write deletes only a
    /// limited number. Returns the deleted version numbers.
    async fn delete(
        &self,
        subject: &str,
        change: &(dyn Fn() -> Change + Sync),
    ) -> Result<Vec<i32>, Error> {
        let mut all = Vec::new();
        while let Outcome::Deleted { versions, has_more } = self.view.write(change()).await? {
            all.extend(versions);
            if !has_more {
                break;
            }
        }
        if !all.is_empty() {
            let how = if self.route.flag("permanent") { "deleted permanently" } else { "deleted" };
            let plural = if all.len() == 1 { "" } else { "s" };
            let versions = all.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
            let draft = event(kind::SCHEMA_CHANGED, subject).detail(how);
            (self.record)(draft.was(Some(format!("version{plural} {versions}"))));
        }
        Ok(all)
    }
}
