//! Checks HTTP requests that have neither `Content-Length` nor chunked encoding.
//!
//! HTTP gives them no body, which is what `curl -X POST` means. A client that sends one anyway must
//! not get 200 for a request that was served without it.

use crate::{Call, Error};
use axum::http::{StatusCode, Version, header};
use purlin_http_server::NoLength;
use std::time::Duration;

/// How long to wait after the headers to see whether the client sends a body after all.
const UNDECLARED_BODY_WAIT: Duration = Duration::from_millis(200);

fn length_required() -> Error {
    let advice = "Send Content-Length, which may be 0, or a chunked body.";
    Error::new(StatusCode::LENGTH_REQUIRED, "length_required", "the body has no length", advice)
}

/// Fails if a body without a length follows the head.
pub(crate) async fn reject_body_without_length(call: &Call) -> Result<(), Error> {
    // The server attaches `NoLength` to a request that declares no length. Its *stray bytes* are
    // those that arrived after its head.
    let Some(request) = call.head().extensions.get::<NoLength>() else { return Ok(()) };
    if !request.has_stray_bytes() {
        Box::pin(tokio::time::sleep(UNDECLARED_BODY_WAIT)).await;
    }
    if request.has_stray_bytes() { Err(length_required()) } else { Ok(()) }
}

/// Like `reject_body_without_length`, for a request whose body is written to a topic. It also fails
/// if the headers or the HTTP version suggest a body, even though none has arrived.
pub(crate) async fn require(call: &Call) -> Result<(), Error> {
    let head = call.head();
    if head.extensions.get::<NoLength>().is_none() {
        return Ok(());
    }
    let describes_body = [header::CONTENT_TYPE, header::CONTENT_ENCODING, header::EXPECT]
        .iter()
        .any(|name| head.headers.contains_key(name));
    // HTTP/1.0 requires the length of every POST.
    if describes_body || head.version == Version::HTTP_10 {
        return Err(length_required());
    }
    reject_body_without_length(call).await
}
