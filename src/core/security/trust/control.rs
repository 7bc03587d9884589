//! The requests of `purlin node token` and `purlin node ca`.
//!
//! They travel as JSON in a tagged field of an empty UpdateFeatures request, and so need Alter on
//! the cluster.

use super::Stage;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Token { lifetime_s: i64 },
    Describe,
    BeginRotation,
    FinishRotation,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Token(IssuedToken),
    Authorities(Authorities),
}

#[derive(Serialize, Deserialize)]
pub struct IssuedToken {
    pub token: String,
    /// Names the token in the audit log.
    pub id: String,
    pub expires: String,
    /// The rpc address of the node that issued it.
    pub seed: String,
}

/// The built-in CAs, as one node has them.
#[derive(Debug, Serialize, Deserialize)]
pub struct Authorities {
    pub stage: Stage,
    pub authorities: Vec<AuthorityRow>,
    /// The certificates of the CAs, as PEM.
    pub pem: String,
    /// The members that did not confirm this stage, each with the reason.
    pub waiting_for: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct AuthorityRow {
    pub sha256: String,
    pub expires: String,
    pub signs: bool,
}

/// Carries requests out. An error names the cause and the next step.
pub trait Handler: fmt::Debug + Send + Sync {
    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, Result<Response, String>>;
}
