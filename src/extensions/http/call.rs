//! One authenticated request, as its handler gets it.

use crate::{BodyStream, Caller, Error, Host, Params, Port, Response, Session, forward};
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, Uri};
use bytes::Bytes;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use std::sync::Arc;

/// How a request reached this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestTransport {
    /// Whether the client used TLS.
    pub(crate) is_tls: bool,
    /// Whether another node of the cluster sent the request on to this one.
    pub(crate) is_forwarded: bool,
}

/// A request. Its handler is dropped if the client disconnects.
pub struct Call {
    head: Parts,
    /// The body is behind a mutex, because it cannot otherwise be shared between threads.
    body: Mutex<Body>,
    path_params: Vec<String>,
    caller: Caller,
    transport: RequestTransport,
}

impl Call {
    pub(crate) fn new(
        head: Parts,
        body: Body,
        path_params: Vec<String>,
        caller: Caller,
        transport: RequestTransport,
    ) -> Self {
        Self { head, body: Mutex::new(body), path_params, caller, transport }
    }

    /// A copy of the request without its body, for a handler that may run twice.
    pub(crate) fn without_body(&self) -> Self {
        let path_params = self.path_params.clone();
        Self::new(
            self.head.clone(),
            Body::empty(),
            path_params,
            self.caller.clone(),
            self.transport,
        )
    }

    /// The decoded path segment at the route's `index`th `*`; empty if the route has fewer.
    pub fn name(&self, index: usize) -> &str {
        self.path_params.get(index).map_or("", String::as_str)
    }

    pub fn method(&self) -> &Method {
        &self.head.method
    }

    pub fn uri(&self) -> &Uri {
        &self.head.uri
    }

    pub(crate) fn head(&self) -> &Parts {
        &self.head
    }

    /// Parses the query string. `known` lists the parameters that the route accepts.
    pub fn params(&self, known: &[&'static str]) -> Result<Params, Error> {
        Params::parse(self.head.uri.query().unwrap_or_default(), known)
    }

    pub fn headers(&self) -> &HeaderMap {
        &self.head.headers
    }

    /// The first value of a header; empty if it is not UTF-8.
    pub fn header(&self, name: &str) -> Option<&str> {
        let value = self.head.headers.get(name)?;
        Some(str::from_utf8(value.as_bytes()).unwrap_or_default())
    }

    /// Where the client reaches the port, as in `https://example.com:8082`.
    pub fn base_url(&self) -> String {
        let advertised = match self.is_forwarded() {
            true => self.header(forward::ADVERTISED_URL).map(str::to_owned),
            false => self.host().advertised_url(),
        };
        if let Some(url) = advertised {
            return url.trim_end_matches('/').to_owned();
        }
        let is_tls = self.transport.is_tls || self.header("x-forwarded-proto") == Some("https");
        let scheme = if is_tls { "https" } else { "http" };
        format!("{scheme}://{}", self.header("host").unwrap_or("localhost"))
    }

    /// Takes the whole body, decompressed. While a slice of it lives, memory stays reserved for the
    /// body and one copy.
    pub async fn body(&self) -> Result<Bytes, Error> {
        self.body_stream()?.collect().await
    }

    /// Takes the body as a stream of any length.
    pub fn body_stream(&self) -> Result<BodyStream, Error> {
        let body = std::mem::take(&mut *self.body.lock());
        let port = self.port();
        BodyStream::new(body, &self.head.headers, port.memory(), port.metrics())
    }

    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The caller's session with the cluster, through which a handler sends Kafka requests.
    pub async fn session(&self) -> Result<Arc<Session>, Error> {
        self.caller.session().await
    }

    /// The state that all requests to this node's HTTP port share.
    pub fn port(&self) -> &Arc<Port> {
        self.caller.port()
    }

    /// The node that serves the port. This is not the `Host` header.
    pub fn host(&self) -> &dyn Host {
        self.port().host()
    }

    /// Whether another node sent this request on. It cannot be forwarded again.
    pub fn is_forwarded(&self) -> bool {
        self.transport.is_forwarded
    }

    /// Forwards this request with `body` to `node`, which handles it as the same caller. That works
    /// even if `node` has its HTTP port turned off.
    pub async fn forward(&self, node: NodeId, body: Bytes) -> Result<Response, Error> {
        if self.is_forwarded() {
            return Err(Error::unavailable("the nodes disagree about which one serves this"));
        }
        let is_tls = self.transport.is_tls;
        // The other node does not check the login, so this node keeps checking that it is still
        // valid, while it waits and when the response arrives.
        let response = tokio::select! {
            biased;
            response = Box::pin(forward::send(&self.caller, &self.head, is_tls, node, body)) => response?,
            error = self.caller.login_ended() => return Err(error),
        };
        self.caller.check(&[]).map(|()| response)
    }
}
