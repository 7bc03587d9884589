//! The resources under `/api/v1`. docs/reference/CONSOLE_API.md describes their parameters and
//! fields.

mod access;
mod actions;
mod connectors;
mod dead_letters;
mod groups;
mod health;
mod mirrors;
mod nodes;
mod records;
mod schemas;
mod share_groups;
mod topics;
mod transactions;

use super::error::Error;
use super::login::{self, Permissions};
use super::params::Form;
use super::session::Session;
use super::state::Console;
use super::{Local, exposure, origin};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use purlin_admin_api::risks;
use purlin_base::ordered::Tree as _;
use purlin_http_server::check_transfer_coding;
use purlin_security::access::{Operation, Resource, ResourceType};
use purlin_security::trust::AdminCaller;
use purlin_settings::broker::CONSOLE_REMOTE_RECORDS_ENABLE;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One request.
struct Call<'a> {
    console: &'a Console,
    caller: &'a AdminCaller,
    head: &'a Parts,
    local: Local,
    may: Permissions,
}

impl Call<'_> {
    /// The user to whom shared resources are accounted. It is empty without a login.
    fn user(&self) -> &str {
        self.caller.login.as_ref().map_or("", |login| &login.user)
    }

    async fn session(&self) -> Result<Arc<Session>, Error> {
        self.console.sessions.open(&self.local, self.caller).await
    }

    fn params(&self, known: &[&'static str]) -> Result<Form, Error> {
        Form::parse(&self.head.uri, known)
    }

    /// Fails if a page of another site may have sent this request.
    fn check_origin(&self) -> Result<(), Error> {
        origin::why_foreign(&self.head.headers).map_or(Ok(()), |why| Err(Error::CrossSite(why)))
    }

    /// Fails unless record contents may leave the node by this request.
    fn check_exposure(&self) -> Result<(), Error> {
        if self.caller.login.is_some() || CONSOLE_REMOTE_RECORDS_ENABLE.get(&self.local.config) {
            return Ok(());
        }
        let reason = exposure::why_not_local(self.caller.address.ip(), &self.head.headers);
        reason.map_or(Ok(()), |reason| Err(Error::RecordsHidden(reason)))
    }
}

pub(super) async fn respond(
    console: &Console,
    head: &Parts,
    body: Body,
) -> Result<Response, Error> {
    let caller = head.extensions.get::<AdminCaller>().ok_or(Error::Internal)?;
    let local = console.host.local().map_err(|stage| Error::Unavailable(stage.to_owned()))?;
    let call = Call { console, caller, head, may: Permissions::of(&local, caller), local };
    // Topic names need no percent-encoding. Other names can be anything, and are parameters.
    let path = head.uri.path().strip_prefix("/api/v1/").unwrap_or_default();
    let path: Vec<&str> = path.trim_end_matches('/').split('/').collect();
    check_transfer_coding(&head.headers).map_err(|cause| Error::BadRequest(cause.to_owned()))?;
    let is_post = head.method == Method::POST;
    match path[..] {
        ["actions", name] if is_post => {
            call.check_origin()?;
            actions::run(&call, name, body).await.map(json_response)
        }
        ["topics", name, "search"] if is_post => {
            call.check_origin()?;
            records::search::start(&call, name, body).await
        }
        ["actions", _] | ["topics", _, "search"] => Ok(only("POST")),
        _ if is_post => Ok(only("GET,HEAD")),
        _ => read(&call, &path).await.map(json_response),
    }
}

fn only(methods: &'static str) -> Response {
    (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, methods)]).into_response()
}

/// The JSON body for a GET request.
async fn read(call: &Call<'_>, path: &[&str]) -> Result<String, Error> {
    match *path {
        ["info"] => info(call),
        ["permissions"] => access::permissions(call),
        ["health"] => health::show(call).await,
        ["nodes"] => nodes::list(call).await,
        ["nodes", id, "configs"] => nodes::all_configs(call, id).await,
        ["replicas"] => nodes::replicas(call).await,
        ["topics"] => topics::list(call).await,
        ["topics", name] => topics::show(call, name).await,
        ["topics", name, "configs"] => topics::configs(call, name).await,
        ["topics", name, "risk"] => topics::risk(call, name).await,
        ["topics", name, "records"] => records::read(call, name).await,
        ["topics", name, "groups"] => groups::of_topic(call, name).await,
        ["groups"] => groups::list(call).await,
        ["group"] => groups::show(call).await,
        ["share-groups"] => share_groups::list(call).await,
        ["share-group"] => share_groups::show(call).await,
        ["dead-letters"] => dead_letters::list(call).await,
        ["subjects"] => schemas::list(call).await,
        ["subject"] => schemas::show(call).await,
        ["transactions"] => transactions::list(call).await,
        ["transactions", "hanging"] => transactions::hanging(call).await,
        ["connectors"] => connectors::list(call).await,
        ["mirrors"] => mirrors::list(call).await,
        ["users"] => access::users(call).await,
        ["acls"] => access::acls(call).await,
        ["quotas"] => access::quotas(call).await,
        _ => Err(Error::NotFound(
            "no such resource; docs/reference/CONSOLE_API.md lists them".to_owned(),
        )),
    }
}

fn info(call: &Call<'_>) -> Result<String, Error> {
    call.params(&[])?;
    let listener = login::listener(&call.local, call.caller.login.is_some());
    let sees = |kind| call.may.allows_any(Operation::Describe, kind);
    let connectors = Resource::topic(purlin_pipelines::STATE_TOPIC);
    to_json(&json!({
        "node": call.local.node,
        "cluster": call.local.image.cluster_id().to_string(),
        "version": env!("CARGO_PKG_VERSION"),
        "commit": call.local.commit,
        "bootstrap": listener.map(|endpoint| login::address(endpoint).to_string()),
        "user": call.caller.login.as_ref().map(|login| &login.user),
        "nodes": call.local.image.brokers().map(|broker| broker.id).collect::<Vec<_>>(),
        "has_schemas": call.local.has_schemas,
        "actions_refused": actions::check_enabled(call).err().map(|error| error.to_json()),
        "risks": BTreeMap::of(risks::ALL.iter().map(|risk| (risk.name, risk.text))),
        "may": {
            "cluster": call.may.operations(Resource::CLUSTER),
            "see_topics": sees(ResourceType::Topic),
            "see_groups": sees(ResourceType::Group),
            "see_schemas": sees(ResourceType::Subject),
            "see_transactions": sees(ResourceType::TransactionalId),
            "see_connectors": call.may.allows(Operation::Read, connectors),
            "create_topics": call.may.allows(Operation::Create, Resource::CLUSTER)
                || call.may.allows_any(Operation::Create, ResourceType::Topic),
        },
    }))
}

fn to_json(value: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string(value).map_err(|_| Error::Internal)
}

fn json_response(body: String) -> Response {
    (StatusCode::OK, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
