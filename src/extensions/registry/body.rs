//! Reads and writes the JSON bodies of the schema registry's HTTP API, and builds the errors for
//! requests that are too large or too slow.

use crate::limits::{BODY_BYTES_MAX, RESPONSE_BYTES_MAX};
use crate::state::{Error, code};
use purlin_admin_api::registry::Reply;
use purlin_base::encoding::text_without_bom;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Reads a request's body.
pub(super) fn from_json<T: DeserializeOwned>(body: &str) -> Result<T, Error> {
    serde_json::from_str(text_without_bom(body)).map_err(|error| {
        let is_empty = body.trim().is_empty();
        let code =
            if error.is_data() || is_empty { code::UNPROCESSABLE } else { code::BAD_REQUEST };
        Error::new(code, format!("The request's body is not the expected JSON: {error}."))
    })
}

pub(super) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("invariant: plain data encodes")
}

pub(super) fn reply(result: Result<String, Error>) -> Reply {
    match result {
        Ok(body) => Reply { status: 200, body },
        Err(error) => Reply { status: error.status(), body: to_json(&error) },
    }
}

pub(super) fn body_too_large() -> Error {
    Error::new(code::TOO_LARGE, format!("The request has more than {BODY_BYTES_MAX} bytes."))
}

pub(super) fn response_too_large() -> Error {
    let message = format!("The response exceeds {RESPONSE_BYTES_MAX} bytes; use offset and limit.");
    Error::new(code::TOO_LARGE, message)
}

pub(super) fn timed_out() -> Error {
    Error::new(code::TIMEOUT, "The registry did not answer in time; see `purlin cluster health`.")
}
