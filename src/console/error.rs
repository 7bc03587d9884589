//! Failed API requests: a status, a stable code, the cause and the next step.

use crate::client;
use crate::jq;
use crate::limits::console::{REQUEST_MS_MAX, SEARCHES_MAX};
use crate::protocol::ErrorCode;
use crate::schema_client as schemas;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Error {
    #[error("{0}")]
    BadRequest(String),
    #[error("{0}")]
    Forbidden(String),
    #[error("without a login, record contents are served only on loopback, and {0}")]
    RecordsHidden(&'static str),
    #[error("actions are turned off on this node")]
    ActionsDisabled,
    #[error("this request may come from another site: {0}")]
    CrossSite(&'static str),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Conflict(String),
    #[error("this node already runs {SEARCHES_MAX} searches")]
    Busy,
    #[error("{0}; the change may still take effect")]
    OutcomeUnknown(String),
    #[error("{0}")]
    Unavailable(String),
    #[error("the cluster did not respond within {} s", REQUEST_MS_MAX / 1000)]
    Timeout,
    #[error("the console failed, or the node is stopping")]
    Internal,
}

impl Error {
    fn classify(&self) -> (StatusCode, &'static str, &'static str) {
        match self {
            Self::BadRequest(_) => (
                StatusCode::BAD_REQUEST,
                "bad_request",
                "Correct the request; docs/using/CONSOLE_API.md lists the parameters.",
            ),
            Self::Forbidden(_) => (
                StatusCode::FORBIDDEN,
                "forbidden",
                "Ask an administrator for an ACL that allows it.",
            ),
            Self::RecordsHidden(_) => (
                StatusCode::FORBIDDEN,
                "records_hidden",
                "Open the console as localhost, for example through an SSH tunnel. Or secure the \
                 cluster, or start the node with --set purlin.console.remote.records.enable=true.",
            ),
            Self::ActionsDisabled => (
                StatusCode::FORBIDDEN,
                "actions_disabled",
                "Run the command instead, or start the node with \
                 --set purlin.console.actions.enable=true.",
            ),
            Self::CrossSite(_) => {
                (StatusCode::FORBIDDEN, "cross_site", "Open the console at the node's own address.")
            }
            Self::Conflict(_) => (StatusCode::CONFLICT, "conflict", "Nothing was changed."),
            Self::Busy => (
                StatusCode::TOO_MANY_REQUESTS,
                "busy",
                "Try again in a moment, or on another node.",
            ),
            Self::OutcomeUnknown(_) => (
                StatusCode::SERVICE_UNAVAILABLE,
                "outcome_unknown",
                "Check whether it did before you repeat it.",
            ),
            Self::NotFound(_) => {
                (StatusCode::NOT_FOUND, "not_found", "Check the name; it may have been deleted.")
            }
            Self::Unavailable(_) | Self::Timeout => (
                StatusCode::SERVICE_UNAVAILABLE,
                "unavailable",
                "Check the cluster's health, or try another node.",
            ),
            Self::Internal => {
                (StatusCode::INTERNAL_SERVER_ERROR, "internal", "See the node's log.")
            }
        }
    }

    pub(super) fn to_json(&self) -> serde_json::Value {
        let (_, code, next) = self.classify();
        serde_json::json!({ "code": code, "message": self.to_string(), "next": next })
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let body = serde_json::json!({ "error": self.to_json() }).to_string();
        (self.classify().0, super::api::json_response(body)).into_response()
    }
}

impl From<jq::Error> for Error {
    fn from(error: jq::Error) -> Self {
        match error {
            jq::Error::Invalid(_) => Self::BadRequest(error.to_string()),
            jq::Error::Process(_) => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<schemas::Error> for Error {
    fn from(error: schemas::Error) -> Self {
        let message = error.to_string();
        match error {
            _ if error.is_forbidden() => Self::Forbidden(message),
            _ if error.is_not_found() => Self::NotFound(message),
            schemas::Error::Absent => Self::NotFound(message),
            schemas::Error::Refused { .. } => Self::BadRequest(message),
            _ => Self::Unavailable(message),
        }
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        let message = error.to_string();
        match (&error, error.code()) {
            (client::Error::UnknownTopic { .. } | client::Error::UnknownPartition { .. }, _) => {
                Self::NotFound(message)
            }
            (_, Some(ErrorCode::GroupIdNotFound | ErrorCode::InvalidTopicException)) => {
                Self::NotFound(message)
            }
            (
                _,
                Some(
                    ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupAuthorizationFailed
                    | ErrorCode::ClusterAuthorizationFailed
                    | ErrorCode::TransactionalIdAuthorizationFailed,
                ),
            ) => Self::Forbidden(message),
            _ => Self::Unavailable(message),
        }
    }
}
