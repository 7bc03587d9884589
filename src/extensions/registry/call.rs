//! The calls that a node makes to the registry's leader, and their responses.

use crate::access::Caller;
use crate::lookup::{Lookup, LookupResponse};
use crate::state::{Error, code};
use purlin_admin_api::registry::Request;
use purlin_security::access::TokenGroups;
use serde::{Deserialize, Serialize};

/// A call to the leader. Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// A request of the REST API.
    Api { caller: Caller, request: Request },
    /// A question about a schema id, from the validation of produced records.
    Lookup(Lookup),
    /// As `Api`, with the user groups that the caller's login token names. A node sends this
    /// variant if it applies the ACLs of user groups.
    ApiWithGroups { caller: Caller, request: Request, groups: TokenGroups },
}

impl Call {
    pub(super) fn api(caller: Caller, request: Request) -> Self {
        match caller.groups.clone() {
            Some(groups) => Self::ApiWithGroups { caller, request, groups },
            None => Self::Api { caller, request },
        }
    }

    /// Restores the caller's groups, which are sent separately, after a call from another node.
    pub(super) fn received(mut self) -> Self {
        if let Self::ApiWithGroups { caller, groups, .. } = &mut self {
            caller.groups = Some(groups.clone());
        }
        self
    }

    pub(super) fn user(&self) -> &str {
        match self {
            Self::Api { caller, .. } | Self::ApiWithGroups { caller, .. } => caller.user(),
            Self::Lookup(_) => "",
        }
    }
}

/// The leader's response to a `Call`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ForwardResponse {
    /// The response body for a request of the REST API.
    Body(String),
    /// The response to `Call::Lookup`.
    Found(LookupResponse),
}

impl ForwardResponse {
    pub(super) fn into_body(self) -> Result<String, Error> {
        let Self::Body(body) = self else { return Err(unexpected_response()) };
        Ok(body)
    }

    pub(super) fn into_lookup_response(self) -> Result<LookupResponse, Error> {
        let Self::Found(response) = self else { return Err(unexpected_response()) };
        Ok(response)
    }
}

/// The error for a response whose variant does not match the call.
fn unexpected_response() -> Error {
    Error::new(code::FORWARDING, "The registry's leader answered another call.")
}
