//! The resources under `/api/v1`. docs/using/CONSOLE.md describes their parameters and fields.

mod connectors;
mod groups;
mod health;
mod nodes;
mod records;
mod topics;
mod transactions;

use super::error::Error;
use super::login::{self, Permissions};
use super::params::Params;
use super::session::Session;
use super::worker::Console;
use super::{Local, exposure};
use crate::security::trust::AdminCaller;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::json;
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
    async fn session(&self) -> Result<Arc<Session>, Error> {
        self.console.sessions.open(&self.local, self.caller).await
    }

    fn params(&self, known: &[&str]) -> Result<Params, Error> {
        Params::parse(&self.head.uri, known)
    }

    /// Fails unless record contents may leave the node by this request.
    fn check_exposure(&self) -> Result<(), Error> {
        if self.caller.login.is_some() || self.local.config.serves_remote_records() {
            return Ok(());
        }
        let reason = exposure::why_not_local(self.caller.address.ip(), &self.head.headers);
        reason.map_or(Ok(()), |reason| Err(Error::RecordsHidden(reason)))
    }
}

/// The JSON body for a request.
pub(super) async fn respond(console: &Console, head: &Parts) -> Result<String, Error> {
    let caller = head.extensions.get::<AdminCaller>().ok_or(Error::Internal)?;
    let local = console.host.local().map_err(|stage| Error::Unavailable(stage.to_owned()))?;
    let call = Call { console, caller, head, may: Permissions::of(&local, caller), local };
    // Topic names need no percent-encoding. Other names can be anything, and are parameters.
    let path = head.uri.path().strip_prefix("/api/v1/").unwrap_or_default();
    match path.trim_end_matches('/').split('/').collect::<Vec<_>>()[..] {
        ["info"] => info(&call),
        ["health"] => health::show(&call).await,
        ["nodes"] => nodes::list(&call).await,
        ["replicas"] => nodes::replicas(&call).await,
        ["topics"] => topics::list(&call).await,
        ["topics", name] => topics::show(&call, name).await,
        ["topics", name, "configs"] => topics::configs(&call, name).await,
        ["topics", name, "records"] => records::read(&call, name).await,
        ["groups"] => groups::list(&call).await,
        ["group"] => groups::show(&call).await,
        ["transactions"] => transactions::list(&call).await,
        ["transactions", "hanging"] => transactions::hanging(&call).await,
        ["connectors"] => connectors::list(&call).await,
        _ => Err(Error::NotFound("no such resource; docs/using/CONSOLE.md lists them".to_owned())),
    }
}

fn info(call: &Call<'_>) -> Result<String, Error> {
    call.params(&[])?;
    let listener = login::listener(&call.local, call.caller.login.is_some());
    to_json(&json!({
        "node": call.local.node,
        "cluster": call.local.image.cluster_id().to_string(),
        "version": env!("CARGO_PKG_VERSION"),
        "commit": crate::types::build::commit(),
        "bootstrap": listener.map(|endpoint| login::address(endpoint).to_string()),
        "user": call.caller.login.as_ref().map(|login| &login.user),
    }))
}

fn to_json(value: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string(value).map_err(|_| Error::Internal)
}

pub(super) fn json_response(body: String) -> Response {
    (StatusCode::OK, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
