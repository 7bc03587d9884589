//! Routes the web console's requests under `/api/v1`. docs/reference/CONSOLE_API.md describes their
//! parameters and fields.

mod access;
mod actions;
mod call;
mod configs;
mod connectors;
mod dead_letters;
mod groups;
mod health;
mod inspect;
mod mirrors;
mod nodes;
mod records;
mod replicas;
mod schemas;
mod share_groups;
mod topics;
mod transactions;

use super::error::Error;
use super::login::{self, Permissions};
use super::state::Console;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use call::{Call, to_json};
use purlin_admin_api::risks;
use purlin_base::ordered::Tree as _;
use purlin_http_server::check_transfer_coding;
use purlin_metadata::state::configs::advertised;
use purlin_security::access::{Operation, Resource, ResourceType};
use purlin_security::trust::AdminCaller;
use serde_json::json;
use std::collections::BTreeMap;

pub(super) async fn respond(
    console: &Console,
    head: &Parts,
    body: Body,
) -> Result<Response, Error> {
    let caller = head.extensions.get::<AdminCaller>().ok_or(Error::Internal)?;
    let local = console.host.local().map_err(|stage| Error::Unavailable(stage.to_owned()))?;
    let call = Call { console, caller, head, permissions: Permissions::of(&local, caller), local };
    // The path is not percent-decoded, because the only names in it are those of topics, which need
    // no escapes. Other names can have any character, and are passed as query parameters.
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
        ["actions", _] | ["topics", _, "search"] => Ok(method_not_allowed("POST")),
        _ if is_post => Ok(method_not_allowed("GET,HEAD")),
        _ => read(&call, &path).await.map(json_response),
    }
}

fn method_not_allowed(methods: &'static str) -> Response {
    (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, methods)]).into_response()
}

/// The JSON body for a GET request.
async fn read(call: &Call<'_>, path: &[&str]) -> Result<String, Error> {
    match *path {
        ["info"] => info(call),
        ["permissions"] => access::permissions(call),
        ["health"] => health::show(call).await,
        ["traffic"] => health::traffic(call).await,
        ["nodes"] => nodes::list(call).await,
        ["nodes", id, "configs"] => configs::of_node(call, id).await,
        ["replicas"] => replicas::map(call).await,
        ["top"] => inspect::top(call).await,
        ["clients"] => inspect::clients(call).await,
        ["slow"] => inspect::slow(call).await,
        ["events"] => inspect::events(call).await,
        ["event-kinds"] => inspect::event_kinds(call),
        ["topics"] => topics::list(call).await,
        ["topics", name] => topics::show(call, name).await,
        ["topics", name, "configs"] => configs::of_topic(call, name).await,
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
        ["transaction"] => transactions::show(call).await,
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

/// The body of `GET info`: this node and its cluster, the logged-in user, and what that user may
/// do.
fn info(call: &Call<'_>) -> Result<String, Error> {
    call.params(&[])?;
    let listener = login::listener(&call.local, call.caller.login.is_some());
    let can_describe_any = |kind| call.permissions.allows_any(Operation::Describe, kind);
    let connectors = Resource::topic(purlin_pipelines::STATE_TOPIC);
    let hosts = call.local.image.brokers().filter_map(|broker| {
        let endpoint = advertised::endpoint(call.local.image.state(), broker, &listener?.listener)?;
        Some(json!({ "node": broker.id, "host": endpoint.host }))
    });
    to_json(&json!({
        "node": call.local.node,
        "cluster": call.local.image.cluster_id().to_string(),
        "version": env!("CARGO_PKG_VERSION"),
        "commit": call.local.commit,
        "bootstrap": listener.map(|endpoint| login::address(endpoint).to_string()),
        "user": call.caller.login.as_ref().map(|login| &login.user),
        "nodes": call.local.image.brokers().map(|broker| broker.id).collect::<Vec<_>>(),
        "hosts": hosts.collect::<Vec<_>>(),
        "has_schemas": call.local.has_schemas,
        "actions_refused": actions::check_enabled(call).err().map(|error| error.to_json()),
        "risks": BTreeMap::of(risks::ALL.iter().map(|risk| (risk.name, risk.text))),
        "may": {
            "cluster": call.permissions.operations(Resource::CLUSTER),
            "see_topics": can_describe_any(ResourceType::Topic),
            "see_groups": can_describe_any(ResourceType::Group),
            "see_schemas": can_describe_any(ResourceType::Subject),
            "see_transactions": can_describe_any(ResourceType::TransactionalId),
            "see_connectors": call.permissions.allows(Operation::Read, connectors),
            "create_topics": call.permissions.allows(Operation::Create, Resource::CLUSTER)
                || call.permissions.allows_any(Operation::Create, ResourceType::Topic),
        },
    }))
}

fn json_response(body: String) -> Response {
    (StatusCode::OK, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
