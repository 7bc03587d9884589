//! The requests of `purlin node token` and `purlin node ca`. The first issues a token with which a
//! new node joins the cluster. The second shows or replaces (rotates) the built-in CA, which signs
//! the nodes' certificates.
//!
//! The requests travel as JSON in a tagged field of an empty UpdateFeatures request, and so need
//! the Alter permission on the cluster.

use super::Stage;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Issues a join token that is valid for this many seconds.
    Token { lifetime_s: i64 },
    /// Shows the built-in CAs.
    Describe,
    /// Starts to replace the CA with a new one.
    BeginRotation,
    /// Completes the replacement of the CA.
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
    /// When the token expires, as text for display.
    pub expires: String,
    /// The rpc address of the node that issued the token, through which the new node can join.
    pub seed: String,
}

/// The built-in CAs, as one node has them.
#[derive(Debug, Serialize, Deserialize)]
pub struct Authorities {
    /// How far a rotation of the CA has got.
    pub stage: Stage,
    pub authorities: Vec<AuthorityRow>,
    /// The certificates of the CAs, as PEM.
    pub pem: String,
    /// The nodes that have not acknowledged this stage of the rotation, each with the reason.
    pub waiting_for: Vec<String>,
}

/// The description of one CA.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuthorityRow {
    /// The fingerprint of the CA's certificate.
    pub sha256: String,
    pub expires: String,
    /// Whether this CA is the one that signs new node certificates.
    pub signs: bool,
}

/// Carries requests out. An error names the cause and the next step.
pub trait Handler: fmt::Debug + Send + Sync {
    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, Result<Response, String>>;
}
