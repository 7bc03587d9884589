//! The requests of `purlin node token` and `purlin node ca`.
//!
//! They travel as JSON in a tagged field of an empty UpdateFeatures request, and so need Alter on
//! the cluster.

use super::Stage;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The tag in both request and response.
pub(crate) const CONTROL_TAG: u32 = 10_200;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    Token { lifetime_s: i64 },
    Describe,
    BeginRotation,
    FinishRotation,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Response {
    Token(IssuedToken),
    Authorities(Authorities),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct IssuedToken {
    pub(crate) token: String,
    /// Names the token in the audit log.
    pub(crate) id: String,
    pub(crate) expires: String,
    /// The rpc address of the node that issued it.
    pub(crate) seed: String,
}

/// The built-in CAs, as one node has them.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Authorities {
    pub(crate) stage: Stage,
    pub(crate) authorities: Vec<AuthorityRow>,
    /// Their certificates.
    pub(crate) pem: String,
    /// The members that did not confirm this stage, each with the reason.
    pub(crate) waiting_for: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AuthorityRow {
    pub(crate) sha256: String,
    pub(crate) expires: String,
    pub(crate) signs: bool,
}

/// Carries requests out. An error names the cause and the next step.
pub(crate) trait Handler: fmt::Debug + Send + Sync {
    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, Result<Response, String>>;
}
