//! Builds responses.

use crate::Error;
use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use purlin_base::env::spawn;
use serde_json::Value;
use std::convert::Infallible;
use std::fmt::Write as _;

pub type Response = axum::response::Response;

pub fn respond(status: StatusCode, media_type: &'static str, body: impl Into<Bytes>) -> Response {
    typed(status, media_type, Body::from(body.into()))
}

/// 200, with a body that is JSON already.
pub fn json(body: impl Into<Bytes>) -> Response {
    respond(StatusCode::OK, "application/json", body)
}

pub fn no_content() -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

/// 200, with a body that proxies pass on at once. `chunks` is polled only while the client reads.
pub fn streamed(media_type: &'static str, chunks: BoxStream<'static, Bytes>) -> Response {
    let body = Body::from_stream(chunks.map(Ok::<_, Infallible>));
    let mut response = typed(StatusCode::OK, media_type, body);
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Renders JSON that grows with the cluster, away from the threads that serve writes.
pub(crate) async fn render(
    work: impl FnOnce() -> String + Send + 'static,
) -> Result<String, Error> {
    let text = spawn::blocking("http listing", work).await;
    text.ok_or_else(|| Error::internal("the response could not be built"))
}

/// Appends a JSON array row by row, because a tree of all rows would take many times their text.
pub(crate) fn push_array(text: &mut String, rows: impl Iterator<Item = Value>) {
    text.push('[');
    for (index, row) in rows.enumerate() {
        let comma = if index == 0 { "" } else { "," };
        let _ = write!(text, "{comma}{row}");
    }
    text.push(']');
}

/// A JSON object with the members of `others`, which has some, and the array `partitions`.
pub(crate) fn with_partitions(others: &Value, rows: impl Iterator<Item = Value>) -> String {
    let mut text = others.to_string();
    text.pop();
    text.push_str(r#","partitions":"#);
    push_array(&mut text, rows);
    text.push('}');
    text
}

fn typed(status: StatusCode, media_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rows_make_the_same_json_as_their_tree() {
        for rows in [vec![], vec![json!({ "a": "\"" })], vec![json!(1), json!(null)]] {
            let text = with_partitions(&json!({ "name": "}" }), rows.iter().cloned());
            assert_eq!(text, json!({ "name": "}", "partitions": rows }).to_string());
        }
    }
}
