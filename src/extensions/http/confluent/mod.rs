//! Confluent's REST API: v2, and the produce route of v3.

pub(crate) mod consumers;
mod error;
mod formats;
pub(crate) mod produce;
pub(crate) mod topics;

use crate::{Response, respond};
use axum::http::StatusCode;

const MEDIA_TYPE: &str = "application/vnd.kafka.v2+json";

/// A 200 response in v2's generic media type, which is for bodies that contain no records.
fn json(body: &serde_json::Value) -> Response {
    respond(StatusCode::OK, MEDIA_TYPE, body.to_string())
}
