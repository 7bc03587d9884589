//! The schema registry's HTTP port.

use super::Registry;
use super::body::{body_too_large, reply};
use super::route::{Op, Route};
use crate::limits::{BODY_BYTES_MAX, COMPUTATIONS_MAX, CONNECTIONS_MAX, HEAD_BYTES_MAX};
use crate::state::{Error, code};
use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use purlin_admin_api::registry::{Reply, Request};
use purlin_base::env::descriptors::Shares;
use purlin_base::env::fair_semaphore::FairSemaphore;
use purlin_broker::host_names;
use purlin_http_server::{Guard, Limits, LoginError, Peer, ResponsePoolBusy, hosts};
use purlin_security::access::Session;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// The most HTTP bodies that are read or handled at once.
const BODIES_MAX: usize = 32;
/// The timeout for each of: a TLS handshake, the wait for a permit to read a request's body, and
/// the arrival of that body.
const TRANSFER_MS_MAX: u64 = 10_000;
/// An HTTP connection closes after this long without a response.
const IDLE_MS_MAX: u64 = 120_000;

/// The media type of a response, unless the client accepts only another of `MEDIA_TYPES`.
const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The media types that a response may have, in order of preference.
const MEDIA_TYPES: [&str; 3] =
    [MEDIA_TYPE, "application/vnd.schemaregistry+json", "application/json"];

/// The response to a plain HTTP request on a port that requires TLS.
const USE_HTTPS: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\n\
    connection: close\r\n\r\n{\"error_code\":400,\"message\":\"This port requires TLS; use https.\"}";

/// The state that all requests on the port share.
struct Port {
    registry: Arc<Registry>,
    /// The port's TLS and login settings.
    guard: Guard,
    /// Limits the request bodies that are read or handled at once.
    bodies: Semaphore,
    /// Limits the responses to listings and exports that are built at once.
    listings: FairSemaphore,
}

const LIMITS: Limits = Limits {
    connections: || (Shares::current().clients() / 16).clamp(4, CONNECTIONS_MAX),
    head_bytes: HEAD_BYTES_MAX,
    handshake: Duration::from_millis(TRANSFER_MS_MAX),
    idle: Duration::from_millis(IDLE_MS_MAX),
};

/// Serves the port until the returned future is dropped. `guard` has the port's TLS and login
/// settings.
pub(super) fn serve(
    registry: Arc<Registry>,
    socket: TcpListener,
    guard: Guard,
) -> BoxFuture<'static, ()> {
    let tls = guard.to_tls(USE_HTTPS);
    let listings = FairSemaphore::new(COMPUTATIONS_MAX + 1, COMPUTATIONS_MAX);
    let port = Arc::new(Port { registry, guard, bodies: Semaphore::new(BODIES_MAX), listings });
    purlin_http_server::serve(socket, Router::new().fallback(handle).with_state(port), tls, LIMITS)
}

async fn handle(
    State(port): State<Arc<Port>>,
    Extension(peer): Extension<Peer>,
    request: axum::extract::Request,
) -> Response {
    let accept = request.headers().get(header::ACCEPT).and_then(|value| value.to_str().ok());
    let accepts = |name: &&str| accept.is_some_and(|list| list.contains(*name));
    let media_type = MEDIA_TYPES.into_iter().find(accepts).unwrap_or(MEDIA_TYPE);
    port.respond(&peer, request, media_type).await.unwrap_or_else(|error| {
        port.registry.status.count(Some(&error));
        render(reply(Err(error)), media_type)
    })
}

fn render(Reply { status, body }: Reply, media_type: &'static str) -> Response {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = [(header::CONTENT_TYPE, media_type), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    let mut response = (status, headers, body).into_response();
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static(LoginError::CHALLENGE);
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Whether the response to a read grows with the registry, so that building it needs a permit.
/// Other reads need none: they return at most one schema, and a separate limit bounds how many
/// calls to the registry's leader run at once.
fn is_listing(request: &Request) -> bool {
    let route = Route::parse(&request.method, &request.path);
    route.is_ok_and(|route| matches!(route.op, Op::List(_) | Op::Export))
}

impl Port {
    async fn respond(
        &self,
        peer: &Peer,
        request: axum::extract::Request,
        media_type: &'static str,
    ) -> Result<Response, Error> {
        let (session, request, slot) = self.receive(peer, request).await?;
        // The memory of a response is charged to its `owner`: the caller's name and address.
        let owner = purlin_http_server::owner(session.principal.name(), session.address);
        let responses = &self.registry.responses;
        if request.method != "GET" {
            let response = render(self.registry.serve(&session, request).await, media_type);
            drop(slot);
            return responses.charge(&owner, response).await.map_err(|cause| {
                Error::new(
                    code::TIMEOUT,
                    format!("The request may have taken effect, but {cause}."),
                )
            });
        }
        let turns = is_listing(&request).then_some(&self.listings);
        let build = || {
            let registry = Arc::clone(&self.registry);
            let session = session.clone();
            let request = request.clone();
            let serving =
                async move { render(registry.serve(&session, request).await, media_type) };
            serving.map(Ok::<_, ResponsePoolBusy>).boxed()
        };
        let built = responses.build(&owner, turns, build).await;
        built.map_err(|cause| Error::new(code::THROTTLED, format!("Retry, because {cause}.")))
    }

    /// On a port without logins, refuses a request whose `Host` header is not a known name of this
    /// node.
    fn check_host(&self, headers: &HeaderMap) -> Result<(), Error> {
        if self.guard.needs_login {
            return Ok(());
        }
        let is_known = |name: &str| {
            host_names::is_known(&self.registry.host, name) || self.guard.is_certified_for(name)
        };
        hosts::check(headers, &is_known).map_err(|foreign| {
            let message = format!("Forbidden: {}. {}", foreign.cause(), foreign.next());
            Error::new(code::FORBIDDEN, message)
        })
    }

    /// Authenticates a request, and only then reads its body. For a write it also returns the
    /// permit from `bodies`, which the caller keeps while it handles the request.
    async fn receive(
        &self,
        peer: &Peer,
        request: axum::extract::Request,
    ) -> Result<(Session, Request, Option<SemaphorePermit<'_>>), Error> {
        let (head, body) = request.into_parts();
        self.check_host(&head.headers)?;
        let is_read = head.method == Method::GET || head.method == Method::HEAD;
        if !is_read {
            check_sender(&head.headers)?;
            purlin_http_server::check_transfer_coding(&head.headers)
                .map_err(|cause| Error::new(code::BAD_REQUEST, format!("Bad request: {cause}.")))?;
        }
        let login = head.headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
        let rules = || self.registry.host.current_rules();
        let session = self.guard.authenticate(&rules, peer, login).await.map_err(refusal)?.session;
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        if is_read {
            return Ok((
                session,
                Request { method: "GET".to_owned(), path, body: String::new() },
                None,
            ));
        }
        let wait = Duration::from_millis(TRANSFER_MS_MAX);
        let busy = |_| Error::new(code::THROTTLED, "Too many requests are in progress; retry.");
        let slot = timeout(wait, self.bodies.acquire()).await.map_err(busy)?.ok();
        let late = |_| Error::new(code::BODY_TIMEOUT, "The request's body did not arrive in time.");
        let body = timeout(wait, to_bytes(body, BODY_BYTES_MAX)).await.map_err(late)?;
        let body = String::from_utf8(body.map_err(|_| body_too_large())?.into())
            .map_err(|_| Error::new(code::BAD_REQUEST, "The request's body is not UTF-8."))?;
        Ok((session, Request { method: head.method.to_string(), path, body }, slot))
    }
}

/// Converts a failed login to the registry's error.
fn refusal(error: LoginError) -> Error {
    match error {
        LoginError::Unauthenticated(cause) => {
            Error::new(code::UNAUTHENTICATED, format!("Unauthorized: {cause}."))
        }
        LoginError::Throttled => {
            Error::new(code::THROTTLED, "Too many logins from this address have failed.")
        }
        LoginError::Busy => Error::new(code::UNAVAILABLE, "Too many logins are waiting; retry."),
        LoginError::Starting => Error::new(code::UNAVAILABLE, "This node is starting; retry."),
    }
}

/// Refuses a write that comes from a web page, or has an unknown content type. A browser adds the
/// user's login to a page's requests, and can reach a port that needs no login. This port serves no
/// pages, so any request with `Origin` or `Sec-Fetch-Site` comes from a foreign page.
fn check_sender(headers: &HeaderMap) -> Result<(), Error> {
    if headers.contains_key(header::ORIGIN) || headers.contains_key("sec-fetch-site") {
        let message = "Web pages may only read from the registry; a proxy must remove the headers \
                       Origin and Sec-Fetch-Site.";
        return Err(Error::new(code::FORBIDDEN, message));
    }
    let Some(value) = headers.get(header::CONTENT_TYPE) else { return Ok(()) };
    let name = value.to_str().unwrap_or_default().split(';').next().unwrap_or_default().trim();
    let mut known = MEDIA_TYPES.into_iter().chain(["application/octet-stream"]);
    if known.any(|known| known.eq_ignore_ascii_case(name)) {
        return Ok(());
    }
    Err(Error::new(code::MEDIA_TYPE, format!("Send the header Content-Type: {MEDIA_TYPE}.")))
}
