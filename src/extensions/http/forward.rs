//! Forwards an HTTP request to another node, and defines how the request and its response travel
//! between the nodes.
//!
//! Both messages consist of a head in JSON and a body, each preceded by its length as a big-endian
//! `u32`. Once the forwarding node has delivered a 200 response to its client, it sends one more
//! byte to tell the other node so.

use crate::{Caller, Error, Response};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::types::NodeId;
use purlin_http_server::Delivery;
use purlin_security::tls::{Pipe, PipeReader, PipeWriter};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

const HEAD_BYTES_MAX: usize = 256 * 1024;
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The time limit for a forwarded request. It is longer than any wait that a request may ask for.
pub(crate) const FORWARD_TIMEOUT: Duration = Duration::from_secs(90);

/// The start line and the headers. The start line is a request's method, target and scheme, or a
/// response's status.
type Head = (Vec<String>, Vec<(String, String)>);

/// The header that carries the forwarding node's `purlin.http.advertised.url`, which may differ
/// between nodes.
pub(crate) const ADVERTISED_URL: &str = "purlin-advertised-url";

/// Writes a request or a response. `start` is its start line, as in `Head`.
pub(crate) async fn write(
    to: &mut PipeWriter,
    start: &[&str],
    headers: &HeaderMap,
    body: &[u8],
) -> io::Result<()> {
    // These headers are dropped, because the login is already verified and the body decompressed.
    let dropped_headers =
        [header::AUTHORIZATION, header::COOKIE, header::CONTENT_ENCODING, header::CONTENT_LENGTH];
    let kept = headers.iter().filter(|(name, _)| !dropped_headers.contains(name));
    let kept: Vec<_> =
        kept.filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?))).collect();
    for part in [&serde_json::to_vec(&(start, kept))?[..], body] {
        to.write_u32(part.len().try_into().map_err(io::Error::other)?).await?;
        to.write_all(part).await?;
    }
    Ok(())
}

/// Reads the length that precedes a head or a body, and fails if it exceeds `length_max`.
pub(crate) async fn read_length(from: &mut PipeReader, length_max: usize) -> io::Result<usize> {
    let length = from.read_u32().await? as usize;
    if length <= length_max { Ok(length) } else { Err(io::ErrorKind::InvalidData.into()) }
}

pub(crate) async fn read_bytes(from: &mut PipeReader, length: usize) -> io::Result<Bytes> {
    let mut bytes = vec![0; length];
    from.read_exact(&mut bytes).await?;
    Ok(bytes.into())
}

pub(crate) async fn read_head(from: &mut PipeReader) -> io::Result<(Vec<String>, HeaderMap)> {
    let length = read_length(from, HEAD_BYTES_MAX).await?;
    let (start, pairs): Head = serde_json::from_slice(&read_bytes(from, length).await?)?;
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        let name: header::HeaderName = name.parse().map_err(io::Error::other)?;
        headers
            .try_append(name, value.parse().map_err(io::Error::other)?)
            .map_err(io::Error::other)?;
    }
    Ok((start, headers))
}

/// Has `node` handle the request as `caller`, and returns its response.
pub(crate) async fn send(
    caller: &Caller,
    head: &Parts,
    is_tls: bool,
    node: NodeId,
    body: Bytes,
) -> Result<Response, Error> {
    let exchange = async {
        let Pipe { mut reader, mut writer } =
            caller.port().host().forward(node, caller.identity()).await?;
        let target = head.uri.to_string();
        let scheme = if is_tls { "https" } else { "http" };
        let start = [head.method.as_str(), &target, scheme];
        let mut headers = head.headers.clone();
        headers.remove(ADVERTISED_URL);
        if let Some(url) = caller.port().host().advertised_url() {
            let url = url.parse().map_err(io::Error::other)?;
            headers.try_insert(ADVERTISED_URL, url).map_err(io::Error::other)?;
        }
        // A write error is ignored, because the other node may respond without reading the body.
        let _ = write(&mut writer, &start, &headers, &body).await;
        drop(body);
        let (status, headers) = read_head(&mut reader).await?;
        let length = read_length(&mut reader, RESPONSE_BYTES_MAX).await?;
        let memory = caller.port().memory();
        let lease = memory.responses().take(length).await;
        let body = memory.hold_output(lease, read_bytes(&mut reader, length).await?);
        let mut response = Response::new(body.into());
        *response.status_mut() = status.concat().parse().map_err(io::Error::other)?;
        *response.headers_mut() = headers;
        // The other node needs to know whether records reached the client, so it is sent a byte
        // after the delivery. Only a 200 response can have records.
        if response.status() == StatusCode::OK {
            // This guard delays the port's stop until the byte is sent.
            let stop = caller.port().delay_stop();
            Delivery::attach(&mut response, move || {
                drop(spawn::spawn("http confirmation", async move {
                    let _held = (reader, stop);
                    let _ = timeout(FORWARD_TIMEOUT, writer.write_u8(1)).await;
                }));
            });
        }
        io::Result::Ok(response)
    };
    let response =
        timeout(FORWARD_TIMEOUT, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    response.map_err(|error| Error::unavailable(format!("node {node} did not respond: {error}")))
}
