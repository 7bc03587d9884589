//! Builds responses.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use std::convert::Infallible;

pub type Response = axum::response::Response;

pub fn respond(status: StatusCode, media_type: &'static str, body: impl Into<Bytes>) -> Response {
    with_media_type(status, media_type, Body::from(body.into()))
}

/// A 200 response, with a body that is JSON already.
pub fn json(body: impl Into<Bytes>) -> Response {
    respond(StatusCode::OK, "application/json", body)
}

pub fn no_content() -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

/// A 200 response, with a body that proxies pass on at once. `chunks` is polled only while the
/// client reads.
pub fn streamed(media_type: &'static str, chunks: BoxStream<'static, Bytes>) -> Response {
    let body = Body::from_stream(chunks.map(Ok::<_, Infallible>));
    let mut response = with_media_type(StatusCode::OK, media_type, body);
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

fn with_media_type(status: StatusCode, media_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}
