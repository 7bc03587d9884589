//! The error response to a failed HTTP request: a status, a stable code, the cause, and advice on
//! what to do next.

use crate::{Response, respond};
use axum::http::{HeaderValue, StatusCode, header};
use purlin_base::protocol::ErrorCode;
use purlin_client_core::Error as ClientError;
use purlin_http_server::{LoginError, ResponsePoolBusy};
use purlin_records::schema_client::Error as SchemaError;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::time::Duration;

/// The error code for an invalid ticket, which is a credential in a URL that stands in for a login.
pub(crate) const BAD_TICKET: &str = "bad_ticket";

/// An error response of the HTTP port or the console.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", .0.message)]
pub struct Error(Box<Details>);

#[derive(Debug, Clone)]
struct Details {
    status: StatusCode,
    code: &'static str,
    message: String,
    /// Advice on what the client should do next.
    advice: Cow<'static, str>,
    /// The delay for the `Retry-After` header, or zero for the default.
    retry_after: Duration,
    /// Whether the request failed because the node's memory for HTTP was used up.
    is_out_of_memory: bool,
    /// The `error_code` for Confluent's routes. With `None`, it follows from the status.
    confluent_code: Option<u32>,
    /// The top-level fields of the JSON body that `with` has added.
    extra_fields: Map<String, Value>,
}

impl Error {
    pub fn new(
        status: StatusCode,
        code: &'static str,
        message: impl Into<String>,
        advice: &'static str,
    ) -> Self {
        Self(Box::new(Details {
            status,
            code,
            message: message.into(),
            advice: advice.into(),
            retry_after: Duration::ZERO,
            is_out_of_memory: false,
            confluent_code: None,
            extra_fields: Map::new(),
        }))
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        let advice = "Correct the request; /v1/openapi.json lists the parameters.";
        Self::new(StatusCode::BAD_REQUEST, "bad_request", message, advice)
    }

    pub fn unauthenticated(message: impl Into<String>) -> Self {
        let advice = "Use a login that the Kafka port accepts.";
        Self::new(StatusCode::UNAUTHORIZED, "unauthenticated", message, advice)
    }

    pub fn forbidden(message: impl Into<String>) -> Self {
        let advice = "Ask an administrator for an ACL that allows it.";
        Self::new(StatusCode::FORBIDDEN, "forbidden", message, advice)
    }

    pub fn not_found(message: impl Into<String>) -> Self {
        let advice = "Check the name; it may have been deleted.";
        Self::new(StatusCode::NOT_FOUND, "not_found", message, advice)
    }

    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "conflict", message, "Nothing was changed.")
    }

    pub fn too_large(message: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message, "Send less at a time.")
    }

    pub fn busy(message: impl Into<String>) -> Self {
        let advice = "Try again in a moment, or on another node.";
        Self::new(StatusCode::TOO_MANY_REQUESTS, "busy", message, advice)
    }

    /// The error for a request that got no memory. [`crate::Memory`] creates and counts these
    /// errors.
    pub(crate) fn out_of_memory() -> Self {
        let mut error = Self::busy("this node's memory for HTTP is in use");
        error.0.is_out_of_memory = true;
        error.with_advice("Try again after Retry-After, or on another node.")
    }

    pub(crate) fn is_out_of_memory(&self) -> bool {
        self.0.is_out_of_memory
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        let advice = "Check the cluster's health, or try another node.";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message, advice)
    }

    pub fn outcome_unknown(message: impl Into<String>) -> Self {
        let advice = "Check whether it did before you repeat it.";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "outcome_unknown", message, advice)
    }

    /// The error for a change that was made, but whose large response could not get memory.
    pub fn response_lost(cause: ResponsePoolBusy) -> Self {
        Self::outcome_unknown(format!("the request may have taken effect, but {cause}"))
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", message, "See the node's log.")
    }

    /// Replaces the advice, which the response shows as `next`.
    #[must_use]
    pub fn with_advice(mut self, advice: impl Into<Cow<'static, str>>) -> Self {
        self.0.advice = advice.into();
        self
    }

    /// Puts `location`, such as a line number, before the message.
    #[must_use]
    pub fn at(mut self, location: &str) -> Self {
        self.0.message = format!("{location}: {}", self.0.message);
        self
    }

    /// Adds a top-level field to the JSON body, beside `error`.
    #[must_use]
    pub fn with(mut self, name: &str, value: Value) -> Self {
        self.0.extra_fields.insert(name.to_owned(), value);
        self
    }

    /// Lengthens the `Retry-After` of a 408, 429 or 503, which is one second by default.
    #[must_use]
    pub fn retry_after(mut self, wait: Duration) -> Self {
        self.0.retry_after = self.0.retry_after.max(wait);
        self
    }

    /// The delay that [`Self::retry_after`] has set.
    pub(crate) fn retry_delay(&self) -> Duration {
        self.0.retry_after
    }

    /// Sets the `error_code` that Confluent's routes show.
    #[must_use]
    pub fn confluent(mut self, error_code: u32) -> Self {
        self.0.confluent_code = Some(error_code);
        self
    }

    pub fn status(&self) -> StatusCode {
        self.0.status
    }

    pub fn code(&self) -> &'static str {
        self.0.code
    }

    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Whether the same request may succeed later.
    pub fn is_retriable(&self) -> bool {
        matches!(self.0.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
    }

    pub fn confluent_code(&self) -> u32 {
        self.0.confluent_code.unwrap_or(match self.0.status.as_u16() {
            401 => 40101,
            403 => 40301,
            status => status.into(),
        })
    }

    /// The JSON object that the response's body has under `error`.
    pub fn to_json(&self) -> Value {
        json!({ "code": self.0.code, "message": self.0.message, "next": self.0.advice })
    }

    pub fn into_response(self) -> Response {
        let error = self.to_json();
        self.with("error", error).into_response_as("application/json")
    }

    /// The response in the form of Confluent's API.
    pub fn into_confluent_response(self, media_type: &'static str) -> Response {
        let code = self.confluent_code().into();
        let message = self.message().into();
        self.with("error_code", code).with("message", message).into_response_as(media_type)
    }

    fn into_response_as(self, media_type: &'static str) -> Response {
        let is_retriable = self.is_retriable();
        let Details { status, code, retry_after, extra_fields, .. } = *self.0;
        let mut response = respond(status, media_type, Value::Object(extra_fields).to_string());
        if is_retriable || status == StatusCode::REQUEST_TIMEOUT {
            let seconds = retry_after.as_secs() + u64::from(retry_after.subsec_nanos() > 0);
            response.headers_mut().insert(header::RETRY_AFTER, seconds.max(1).into());
        }
        if status == StatusCode::UNAUTHORIZED {
            // A bad ticket gets its own challenge, because a browser would respond to the usual
            // `Basic` by asking its user for a password.
            let challenge = HeaderValue::from_static(match code {
                BAD_TICKET => "Ticket realm=\"purlin\"",
                _ => LoginError::CHALLENGE,
            });
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

impl From<ResponsePoolBusy> for Error {
    fn from(cause: ResponsePoolBusy) -> Self {
        Self::busy(cause.to_string())
    }
}

impl From<LoginError> for Error {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Unauthenticated(cause) => Self::unauthenticated(cause),
            LoginError::Throttled => Self::busy("too many logins from this address have failed"),
            LoginError::Starting => Self::unavailable("this node is starting"),
            LoginError::Busy => Self::unavailable("too many logins are waiting"),
        }
    }
}

impl From<SchemaError> for Error {
    fn from(error: SchemaError) -> Self {
        let message = error.to_string();
        match error {
            _ if error.is_forbidden() => Self::forbidden(message),
            _ if error.is_not_found() => Self::not_found(message),
            SchemaError::Absent => Self::not_found(message),
            SchemaError::Refused { .. } | SchemaError::Invalid(_) => Self::bad_request(message),
            SchemaError::Settings(_) | SchemaError::Unavailable(_) => Self::unavailable(message),
        }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        let message = error.to_string();
        match error {
            ClientError::UnknownTopic { .. } => Self::not_found(message).confluent(40401),
            ClientError::UnknownPartition { .. } => Self::not_found(message).confluent(40402),
            ClientError::RecordTooLarge { .. } => Self::too_large(message),
            ClientError::Refused { code, .. } => match code {
                ErrorCode::InvalidTopicException => Self::not_found(message).confluent(40401),
                ErrorCode::GroupIdNotFound => Self::not_found(message),
                ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::ClusterAuthorizationFailed
                | ErrorCode::TransactionalIdAuthorizationFailed => Self::forbidden(message),
                ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
                    Self::too_large(message)
                }
                ErrorCode::InvalidRecord
                | ErrorCode::InvalidTimestamp
                | ErrorCode::InvalidGroupId => Self::bad_request(message),
                ErrorCode::ThrottlingQuotaExceeded => Self::busy(message),
                _ => Self::unavailable(message),
            },
            _ => Self::unavailable(message),
        }
    }
}
