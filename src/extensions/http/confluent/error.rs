//! The error codes of Confluent's REST Proxy API. Their first three digits are the HTTP status.

use crate::Error;
use axum::http::StatusCode;
use purlin_records::schema_client;

/// The consumer instance that the request names does not exist.
pub(super) const INSTANCE_NOT_FOUND: u32 = 40403;
/// A record does not fit the format that the consumer asks for.
pub(super) const WRONG_FORMAT: u32 = 40601;
pub(super) const INSTANCE_EXISTS: u32 = 40902;
pub(super) const ILLEGAL_STATE: u32 = 40903;
pub(super) const INVALID_BODY: u32 = 422;
pub(super) const KEY_SCHEMA_MISSING: u32 = 42201;
pub(super) const VALUE_SCHEMA_MISSING: u32 = 42202;
pub(super) const CONVERSION_FAILED: u32 = 42203;
pub(super) const INVALID_CONFIG: u32 = 42204;
pub(super) const INVALID_SCHEMA: u32 = 42205;

/// An error with one of Confluent's codes.
pub(super) fn confluent_error(code: u32, message: impl Into<String>) -> Error {
    let status = if code > 999 { code / 100 } else { code };
    let status = StatusCode::from_u16(status as u16).unwrap_or(StatusCode::BAD_REQUEST);
    Error::new(status, "confluent", message, "").confluent(code)
}

/// A failure to find or register the schema that a request names.
pub(super) fn schema_error(error: schema_client::Error) -> Error {
    if error.is_forbidden() || error.is_retriable() {
        return error.into();
    }
    confluent_error(INVALID_SCHEMA, error.to_string())
}
