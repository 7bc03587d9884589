//! The schema registry's REST API, carried through the Kafka port.
//!
//! A client that knows only a bootstrap address thus needs no second address, login or certificate.

use serde::{Deserialize, Serialize};

/// The `error_code` of a node that serves no registry. Another node may.
pub const NOT_ENABLED: u32 = 50101;

/// One HTTP request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub method: String,
    /// The path, percent-encoded and with its query.
    pub path: String,
    pub body: String,
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    pub status: u16,
    pub body: String,
}
