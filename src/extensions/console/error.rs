//! The errors of the web console's API. Each response has an HTTP status, a stable code, the cause
//! and the user's next step.

use crate::limits::console::{REQUEST_MS_MAX, SEARCHES_MAX};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use purlin_base::protocol::ErrorCode;
use purlin_http::Error as HttpError;
use purlin_records::{jq, schema_client as schemas};

#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Error {
    #[error("{0}")]
    BadRequest(String),
    #[error("{0}")]
    Forbidden(String),
    /// The caller may not see the contents of records. The text gives the reason.
    #[error("without a login, record contents are served only on loopback, and {0}")]
    RecordsHidden(&'static str),
    /// The request is an action, which changes something, and this node allows none.
    #[error("actions are turned off on this node")]
    ActionsDisabled,
    /// The request may be a cross-site forgery. The text gives the reason.
    #[error("this request may come from another site: {0}")]
    CrossSite(&'static str),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Conflict(String),
    /// The node already runs the most record searches that it allows.
    #[error("this node already runs {SEARCHES_MAX} searches")]
    Busy,
    /// A change was requested, and it is not known whether it took effect.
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
    fn to_http_error(&self) -> HttpError {
        let message = self.to_string();
        let forbidden =
            |code, message, advice| HttpError::new(StatusCode::FORBIDDEN, code, message, advice);
        match self {
            Self::BadRequest(_) => HttpError::bad_request(message).with_advice(
                "Correct the request; docs/reference/CONSOLE_API.md lists the parameters.",
            ),
            Self::Forbidden(_) => HttpError::forbidden(message),
            Self::RecordsHidden(_) => forbidden(
                "records_hidden",
                message,
                "Open the console as localhost, for example through an SSH tunnel. Or secure the \
                 cluster, or start the node with --set purlin.console.remote.records.enable=true.",
            ),
            Self::ActionsDisabled => forbidden(
                "actions_disabled",
                message,
                "Run the command instead, or start the node with \
                 --set purlin.console.actions.enable=true.",
            ),
            Self::CrossSite(_) => {
                forbidden("cross_site", message, "Open the console at the node's own address.")
            }
            Self::Conflict(_) => HttpError::conflict(message),
            Self::Busy => HttpError::busy(message),
            Self::OutcomeUnknown(_) => HttpError::outcome_unknown(message),
            Self::NotFound(_) => HttpError::not_found(message),
            Self::Unavailable(_) | Self::Timeout => HttpError::unavailable(message),
            Self::Internal => HttpError::internal(message),
        }
    }

    pub(super) fn to_json(&self) -> serde_json::Value {
        self.to_http_error().to_json()
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        self.to_http_error().into_response()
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

impl From<purlin_client_core::Error> for Error {
    fn from(error: purlin_client_core::Error) -> Self {
        let message = describe(&error);
        match HttpError::from(error).status() {
            StatusCode::NOT_FOUND => Self::NotFound(message),
            StatusCode::FORBIDDEN => Self::Forbidden(message),
            _ => Self::Unavailable(message),
        }
    }
}

/// A client's error in words, without the name of Kafka's error code.
pub(super) fn describe(error: &purlin_client_core::Error) -> String {
    let purlin_client_core::Error::Refused { what, code, message } = error else {
        return error.to_string();
    };
    match message.as_deref().filter(|message| !message.is_empty()) {
        Some(message) => format!("{what}: {}: {message}", in_words(*code)),
        None => format!("{what}: {}", in_words(*code)),
    }
}

/// Kafka's error code in words. A broker does not say which right was missing, so a denial lists
/// what each use needs. A handler that knows the right names it, with `Permissions::require`.
pub(super) fn in_words(code: ErrorCode) -> String {
    let needs = match code {
        ErrorCode::TopicAuthorizationFailed => {
            "the topic (Read to consume, Write to produce, DescribeConfigs for its configs)"
        }
        ErrorCode::GroupAuthorizationFailed => {
            "the group (Describe to see it, Read to change its offsets, Delete to delete it)"
        }
        ErrorCode::TransactionalIdAuthorizationFailed => {
            "the transactional id (Describe to see it, Write to use it)"
        }
        ErrorCode::ClusterAuthorizationFailed => {
            "the cluster (Describe or DescribeConfigs to look, Alter or AlterConfigs to change)"
        }
        _ => return code.name().trim_end_matches("_EXCEPTION").replace('_', " ").to_lowercase(),
    };
    format!("you lack a right on {needs}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_described_in_words() {
        let refused = |code| Error::from(purlin_client_core::Error::refused("t-0", code, None));
        let denial = refused(ErrorCode::TopicAuthorizationFailed);
        assert!(matches!(&denial, Error::Forbidden(text) if text.contains("Read to consume")));
        assert_eq!(refused(ErrorCode::LeaderNotAvailable).to_string(), "t-0: leader not available");
    }
}
