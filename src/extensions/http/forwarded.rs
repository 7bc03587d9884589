//! Serves an HTTP request that another node has forwarded. [`crate::forward`] describes the format.

use crate::call::RequestTransport;
use crate::forward::{
    FORWARD_TIMEOUT, RESPONSE_BYTES_MAX, read_bytes, read_head, read_length, write,
};
use crate::memory::{BodyReservation, SMALL_BYTES};
use crate::{BODY_BYTES_MAX, Caller, Port, routes};
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use purlin_base::env::spawn;
use purlin_http_server::{Delivery, Login};
use purlin_security::access;
use purlin_security::tls::{Pipe, PipeReader, PipeWriter};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, timeout};

/// How long the forwarding node's client may take to read a response. After that, the response
/// counts as not delivered.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(600);

impl Port {
    /// Serves the request that another node has forwarded for `caller`, whom that node has already
    /// authenticated. `pipe` is the connection from that node.
    pub fn serve_forwarded(self: &Arc<Self>, caller: access::Session, pipe: Pipe) {
        if self.is_stopping() {
            return;
        }
        let caller = Caller::new(Arc::clone(self), Login::delegated(caller));
        let delay = self.delay_stop();
        spawn::spawn("forwarded request", async move {
            serve(caller, pipe).await;
            drop(delay);
        });
    }
}

/// Serves one request, then waits to hear that the response reached the client. A failure closes
/// the connection, which the forwarding node reports to its client.
async fn serve(caller: Caller, pipe: Pipe) {
    let Pipe { mut reader, mut writer } = pipe;
    let responded = timeout(FORWARD_TIMEOUT, respond(caller, &mut reader, &mut writer)).await;
    if let Ok(Some(delivery)) = responded
        && let Ok(Ok(_)) = timeout(DELIVERY_TIMEOUT, reader.read_u8()).await
    {
        delivery.confirm();
    }
}

/// Reads the request, runs its handler and sends the response. Returns the response's `Delivery`,
/// if it has one: the callback to run once the client has received the response.
async fn respond(
    caller: Caller,
    reader: &mut PipeReader,
    writer: &mut PipeWriter,
) -> Option<Delivery> {
    let (start, headers) = read_head(reader).await.ok()?;
    let [method, target, scheme] = &start[..] else { return None };
    let length = read_length(reader, BODY_BYTES_MAX).await.ok()?;
    // This memory reservation lasts only while the body is read, because the route's handler
    // reserves memory for the body itself.
    let mut reservation = BodyReservation::default();
    if length > SMALL_BYTES {
        let deadline = Instant::now() + FORWARD_TIMEOUT;
        caller.port().memory().grow(&mut reservation, length, length, deadline).await.ok()?;
    }
    let body = Body::from(read_bytes(reader, length).await.ok()?);
    drop(reservation);
    let mut request: Request = Request::builder().method(&**method).uri(target).body(body).ok()?;
    *request.headers_mut() = headers;
    let error_format = routes::ErrorFormat::of(&request);
    let transport = RequestTransport { is_tls: scheme == "https", is_forwarded: true };
    let route = routes::find_forwarded(request.method(), request.uri().path())?;
    let result = tokio::select! {
        result = route.call(request, caller, transport) => result,
        // The forwarding node closes the connection when its client has left.
        _ = reader.receive() => return None,
    };
    let mut response = result.unwrap_or_else(|error| error_format.render(error));
    let delivery = Delivery::detach(&mut response);
    let (head, body) = response.into_parts();
    let body = to_bytes(body, RESPONSE_BYTES_MAX).await.ok()?;
    write(writer, &[head.status.as_str()], &head.headers, &body).await.ok()?;
    delivery
}
