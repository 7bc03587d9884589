//! Requests that the node itself makes to the schema registry. They skip authorisation, the audit
//! log and the metrics.
//!
//! Mirrors, which replicate another cluster, make such requests. The node also exports the schemas
//! to save them in the catalog, the description of the cluster in the tiered storage bucket.

use super::Registry;
use super::access::Caller;
use super::body::{from_json, reply};
use super::call::Call;
use super::route::{CallKind, Route};
use crate::limits::REQUEST_MS_MAX;
use crate::state::Error;
use purlin_admin_api::registry::{Reply, Request};
use purlin_coordinator::limits::backup::CATALOG_CALL_MS;
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

/// One page of the registry's export.
#[derive(Deserialize)]
struct Page {
    entries: Vec<Value>,
    /// The `after` parameter that requests the next page, if there is one.
    next: Option<u64>,
}

impl Registry {
    /// Serves a request of one of this node's mirrors.
    pub async fn serve_own(&self, request: Request) -> Reply {
        let result = async {
            let call_kind = Route::parse(&request.method, &request.path)?.call_kind();
            let deadline = Instant::now() + Duration::from_millis(REQUEST_MS_MAX);
            self.forwarder
                .on_leader(Call::Api { caller: Caller::node(), request }, call_kind, deadline)
                .await?
                .into_body()
        };
        reply(result.await)
    }

    /// Exports all schemas, versions and settings, in the form in which a backup saves them.
    pub async fn entries(&self) -> Result<Vec<Value>, Error> {
        let mut entries = Vec::new();
        let mut next = self.forwarder.has_topic().then_some(0);
        while let Some(after) = next {
            let path = format!("/purlin/v1/export?after={after}");
            let request = Request { method: "GET".to_owned(), path, body: String::new() };
            let call = Call::Api { caller: Caller::node(), request };
            let deadline = Instant::now() + Duration::from_millis(CATALOG_CALL_MS);
            let body =
                self.forwarder.on_leader(call, CallKind::Read, deadline).await?.into_body()?;
            let page: Page = from_json(&body)?;
            entries.extend(page.entries);
            next = page.next.filter(|next| *next > after);
        }
        Ok(entries)
    }
}
