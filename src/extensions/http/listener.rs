//! Accepts the HTTP port's connections, and checks each request's origin, route and login before
//! its handler runs.

use crate::call::RequestTransport;
use crate::origin::{self, PageOrigin};
use crate::port::DRAIN_MAX;
use crate::routes::{self, ErrorFormat, Route};
use crate::{Caller, Error, Port, Response, tickets};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, header};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use purlin_base::env::spawn;
use purlin_http_server::{Guard, Handler, Limits, Peer, STALL, hosts};
use std::any::Any;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

const LIMITS: Limits =
    Limits { connections: || usize::MAX, head_bytes: 56 * 1024, ..Limits::DEFAULT };

/// The labels of the routes that wait for records. Their requests end when the client closes its
/// side of the connection, so that they consume no records for a client that has left.
const POLL_ROUTES: [&str; 3] = ["read", "receive", "v2_records"];

/// The response to a client that speaks plain HTTP to a port with TLS.
const USE_HTTPS: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\n\
    connection: close\r\n\r\n{\"error\":{\"code\":\"bad_request\",\
    \"message\":\"this port requires TLS\",\"next\":\"Use https.\"}}";

/// The request handler of one listening socket.
struct Listener {
    /// The state of this node's HTTP service.
    port: Arc<Port>,
    /// The socket's TLS and authentication settings.
    guard: Guard,
}

/// Serves `socket` on the current runtime until the port stops.
pub fn listen(port: &Arc<Port>, socket: TcpListener, guard: Guard) {
    let tls = guard.to_tls(USE_HTTPS);
    let listener = Arc::new(Listener { port: Arc::clone(port), guard });
    let mut stop = port.shutdown();
    let delay = port.delay_stop();
    spawn::spawn("http port", async move {
        let serving = purlin_http_server::serve_until(socket, listener, tls, LIMITS, stop.clone());
        tokio::select! {
            () = serving => {}
            () = stop.wait().then(|()| tokio::time::sleep(DRAIN_MAX)) => {}
        }
        drop(delay);
    });
}

impl Handler for Listener {
    fn call(self: Arc<Self>, request: Request, peer: &Peer) -> BoxFuture<'static, Response> {
        let peer = peer.clone();
        Box::pin(async move {
            let route = routes::find(request.method(), request.uri().path());
            let error_format = ErrorFormat::of(&request);
            let (result, page_origin) = match self.page_origin(request.headers()) {
                Ok(page_origin) => {
                    (self.handle(request, route, &peer, &page_origin).await, page_origin)
                }
                Err(error) => (Err(error), PageOrigin::None),
            };
            let status = result.as_ref().map_or_else(Error::status, Response::status);
            self.port.metrics().responded(route.map_or("other", Route::label), status);
            let mut response = result.unwrap_or_else(|error| error_format.render(error));
            let headers = response.headers_mut();
            headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            page_origin.add_cors_headers(headers);
            response
        })
    }

    fn protects_requests(&self) -> bool {
        true
    }

    fn connection_caps(&self, address: IpAddr) -> (usize, usize) {
        self.port.host().connection_caps(Some(address))
    }

    fn admit(&self, address: IpAddr) -> BoxFuture<'_, Option<Box<dyn Any + Send>>> {
        self.port.host().admit(address)
    }

    fn outlasts_half_close(&self, request: &Request) -> bool {
        let route = routes::find(request.method(), request.uri().path());
        route.is_none_or(|route| !POLL_ROUTES.contains(&route.label()))
    }

    /// Whether to close a connection whose response has stalled for this long. That is done when
    /// other responses wait for memory, or the port is stopping.
    fn evicts_stalled(&self, stalled: Duration) -> bool {
        let evicts = stalled >= STALL && self.port.memory().responses().has_waiters();
        if evicts {
            self.port.metrics().evicted();
        }
        evicts || self.port.is_stopping()
    }

    fn note_eviction(&self) {
        self.port.metrics().evicted();
    }
}

impl Listener {
    /// Identifies the web page that sent the request, and fails if it is not allowed. If the port
    /// needs no login, the `Host` header must also be a known name.
    fn page_origin(&self, headers: &HeaderMap) -> Result<PageOrigin, Error> {
        let is_listed = |origin: &str| self.port.host().allows_origin(origin);
        if !self.guard.needs_login {
            let is_known =
                |name: &str| self.port.host().knows_name(name) || self.guard.is_certified_for(name);
            hosts::check(headers, &is_known)?;
        }
        PageOrigin::of(headers, &is_listed)
    }

    async fn handle(
        &self,
        mut request: Request,
        route: Option<&Route>,
        peer: &Peer,
        page_origin: &PageOrigin,
    ) -> Result<Response, Error> {
        if request.method() == Method::OPTIONS && *page_origin != PageOrigin::None {
            return Ok(origin::preflight(request.headers()));
        }
        let Some(route) = route else { return Ok(routes::unknown(&request)) };
        purlin_http_server::check_transfer_coding(request.headers()).map_err(|cause| {
            Error::bad_request(cause)
                .with_advice("To compress the body, send Content-Encoding: gzip.")
        })?;
        // A surplus connection arrived while the port was at its connection limit.
        if peer.is_surplus {
            self.port.metrics().refused();
            return Err(Error::busy("this node has too many HTTP connections"));
        }
        let authorization = request.headers_mut().remove(header::AUTHORIZATION);
        let caller = match tickets::from_query(request.uri()).filter(|_| route.label() == "read") {
            // A ticket is a credential in the URL. A browser never adds one by itself, so any web
            // page with an allowed origin may use it.
            Some(ticket) => {
                let (caller, scope) = Box::pin(tickets::authenticate_with_ticket(
                    &self.port,
                    &self.guard,
                    peer,
                    ticket,
                ))
                .await?;
                request.extensions_mut().insert(scope);
                caller
            }
            None => {
                let header = authorization.as_ref().map(HeaderValue::as_bytes);
                self.authenticate(header, peer, page_origin).await?
            }
        };
        route
            .call(request, caller, RequestTransport { is_tls: peer.is_tls, is_forwarded: false })
            .await
    }

    async fn authenticate(
        &self,
        header: Option<&[u8]>,
        peer: &Peer,
        page_origin: &PageOrigin,
    ) -> Result<Caller, Error> {
        let rules = || self.port.host().rules();
        let login = self.guard.authenticate(&rules, peer, header).await?;
        // `Unlisted` is a web page whose origin is allowed only by the wildcard `*`, so it may be
        // any site. It must log in with a bearer token. A browser adds its user's password or
        // certificate by itself, so accepting those would let any site act as that user.
        let has_token = header
            .and_then(|header| header.get(..7))
            .is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer "));
        if *page_origin == PageOrigin::Unlisted
            && !has_token
            && !login.session.principal.is_anonymous()
        {
            return Err(origin::cross_site("a page that only * allows must log in with a token"));
        }
        Ok(Caller::new(Arc::clone(&self.port), login))
    }
}
