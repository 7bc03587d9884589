//! What every handler of the web console's API gets: the request, its caller and the node that
//! serves it.

use crate::error::Error;
use crate::login::Permissions;
use crate::params::QueryParams;
use crate::session::Session;
use crate::state::Console;
use crate::{Local, exposure, origin};
use axum::http::request::Parts;
use purlin_security::trust::AdminCaller;
use purlin_settings::broker::CONSOLE_REMOTE_RECORDS_ENABLE;
use serde::Serialize;
use std::sync::Arc;

/// One request to the API, with its context.
pub(super) struct Call<'a> {
    pub(super) console: &'a Console,
    pub(super) caller: &'a AdminCaller,
    /// The request's method, URI and headers.
    pub(super) head: &'a Parts,
    /// The metadata and config of the node that serves the request.
    pub(super) local: Local,
    /// What the ACLs allow this caller, at the address of its browser.
    pub(super) permissions: Permissions,
}

impl Call<'_> {
    /// The user to whom shared resources are accounted. It is empty without a login.
    pub(super) fn user(&self) -> &str {
        self.caller.login.as_ref().map_or("", |login| &login.user)
    }

    /// The Kafka client that acts as the caller, with its cached metadata.
    pub(super) async fn session(&self) -> Result<Arc<Session>, Error> {
        self.console.sessions.open(&self.local, self.caller).await
    }

    /// Parses the query string. `known` lists the parameters that the handler accepts.
    pub(super) fn params(&self, known: &[&'static str]) -> Result<QueryParams, Error> {
        QueryParams::parse(&self.head.uri, known)
    }

    /// Fails if a page of another site may have sent this request.
    pub(super) fn check_origin(&self) -> Result<(), Error> {
        origin::cross_site_reason(&self.head.headers)
            .map_or(Ok(()), |why| Err(Error::CrossSite(why)))
    }

    /// Fails unless the response may include record contents. That needs a login, a request from
    /// this machine, or `purlin.console.remote.records.enable`.
    pub(super) fn check_exposure(&self) -> Result<(), Error> {
        if self.caller.login.is_some() || CONSOLE_REMOTE_RECORDS_ENABLE.get(&self.local.config) {
            return Ok(());
        }
        let reason = exposure::non_local_reason(self.caller.address.ip(), &self.head.headers);
        reason.map_or(Ok(()), |reason| Err(Error::RecordsHidden(reason)))
    }
}

pub(super) fn to_json(value: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string(value).map_err(|_| Error::Internal)
}
