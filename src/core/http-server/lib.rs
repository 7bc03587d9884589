//! The HTTP server that every HTTP port of Purlin runs on.
//!
//! The admin port, the schema registry, the port for producing and consuming over HTTP, and the
//! metrics port of a pipeline (a connector) each bring their own routes or [`Handler`].
//!
//! Invariants:
//! - A port's connections, their handshakes and their request heads are bounded.
//! - On a full port a new connection replaces the one that has been idle longest, so that idle
//!   connections cannot lock out a health check.
//! - A connection holds one response at a time, also if its client pipelines. [`Responses`]
//!   reserves the memory for it.

mod codings;
mod delivery;
mod half_close;
mod handler;
pub mod hosts;
mod idle;
mod login;
mod observed_stream;
mod open_connections;
mod options;
mod responses;
mod stall;
mod stray_bytes;
#[cfg(test)]
mod tests;
mod unread_body;

pub use codings::check_transfer_coding;
pub use delivery::Delivery;
pub use handler::{Handler, Peer};
pub use login::{CurrentRules, Guard, Login, LoginError, Voucher};
pub use options::{Limits, Tls};
pub use responses::{ResponsePoolBusy, Responses, STALL, WAIT_MAX, owner};
pub use stray_bytes::NoLength;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use axum::serve::Listener;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use idle::Activity;
use open_connections::{Connection, OpenConnections};
use purlin_base::env::shutdown::{self, Shutdown};
use purlin_base::env::{platform, spawn};
use purlin_base::metrics;
use purlin_security::access::audit;
use purlin_security::tls::{self, Failure, Stream};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, RawFd};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt as _, copy, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use unread_body::UnreadBody;

/// How long a stopping port waits for a client to close after its last response.
const SHUTDOWN_LINGER: Duration = Duration::from_millis(200);

/// The smallest buffer that hyper accepts.
const BUFFER_BYTES_MIN: usize = 8 * 1024;

/// The limit on a socket's unsent bytes. Without it the kernel would queue megabytes for each slow
/// reader, and those count against a container's memory.
const UNSENT_BYTES_MAX: u32 = 128 * 1024;

/// Adapts an axum router to `Handler`.
struct Routes(TowerToHyperService<Router>);

impl Handler for Routes {
    fn call(self: Arc<Self>, mut request: Request, peer: &Peer) -> BoxFuture<'static, Response> {
        request.extensions_mut().insert(peer.clone());
        Box::pin(self.0.call(request).map(|Ok(response)| response))
    }
}

/// What all connections of one listening port share.
struct Port {
    handler: Arc<dyn Handler>,
    tls: Option<Tls>,
    limits: Limits,
    stop: Shutdown,
}

/// Serves `routes` until the future is dropped, which closes every connection.
pub fn serve(
    listener: TcpListener,
    routes: Router,
    tls: Option<Tls>,
    limits: Limits,
) -> BoxFuture<'static, ()> {
    // `with_state` makes axum prepare the routes once, instead of for each request.
    let routes = Arc::new(Routes(TowerToHyperService::new(routes.with_state(()))));
    Box::pin(async move {
        let (_trigger, stop) = shutdown::channel();
        serve_until(listener, routes, tls, limits, stop).await;
    })
}

/// As [`serve`], but at `stop` it closes the port, and returns once the requests in progress are
/// done.
pub fn serve_until(
    mut listener: TcpListener,
    handler: Arc<dyn Handler>,
    tls: Option<Tls>,
    limits: Limits,
    mut stop: Shutdown,
) -> BoxFuture<'static, ()> {
    let port = Arc::new(Port { handler, tls, limits, stop: stop.clone() });
    Box::pin(async move {
        let mut connections = OpenConnections::default();
        loop {
            let (socket, address) = tokio::select! {
                accepted = Listener::accept(&mut listener) => accepted,
                () = stop.wait() => break,
            };
            let ip = address.ip().to_canonical();
            let (total_max, per_address_max) = port.handler.connection_caps(ip);
            let is_surplus = !connections
                .admit(ip, (total_max.min((limits.connections)()), per_address_max))
                .await;
            let activity = Arc::new(Activity::new());
            let port = Arc::clone(&port);
            let task_activity = Arc::clone(&activity);
            let task = spawn::spawn("http connection", async move {
                let Some(_admission) = port.handler.admit(ip).await else { return };
                tokio::select! {
                    biased;
                    _ = port.run_connection(socket, address, is_surplus, &task_activity) => {}
                    () = task_activity.wait_until_idle(limits.idle) => {}
                }
            });
            connections.add(Connection { task, activity, address: ip }, is_surplus).await;
        }
        drop(listener);
        connections.join_all().await;
    })
}

impl Port {
    /// Runs one connection from its handshake to its close. A failure returns `None` and ends only
    /// this connection. `is_surplus` says that the port was full, so that the connection gets only
    /// one response.
    async fn run_connection(
        &self,
        socket: TcpStream,
        address: SocketAddr,
        is_surplus: bool,
        activity: &Arc<Activity>,
    ) -> Option<()> {
        socket.set_nodelay(true).ok()?;
        let descriptor = socket.as_raw_fd();
        _ = platform::limit_unsent(&socket, UNSENT_BYTES_MAX);
        let mut stop = self.stop.clone();
        // The future is boxed, because a handshake's state is larger than that of an open
        // connection.
        let handshake = timeout(self.limits.handshake, Box::pin(self.handshake(socket, address)));
        let mut stream = tokio::select! {
            biased;
            result = handshake => result.ok()??,
            () = stop.wait() => return None,
        };
        let certificate = stream.peer_certificates().first();
        let peer = Peer {
            address,
            subject: certificate.and_then(tls::subject).map(Arc::from),
            not_after: certificate.and_then(tls::not_after),
            is_tls: matches!(stream, Stream::Tls(_)),
            is_surplus,
        };
        self.serve_requests(&mut stream, descriptor, &peer, activity).await;
        tokio::select! {
            closed = timeout(self.limits.handshake, close(stream)) => closed.ok()?,
            () = stop.wait().then(|()| tokio::time::sleep(SHUTDOWN_LINGER)) => None,
        }
    }

    /// Serves the requests of one connection.
    async fn serve_requests(
        &self,
        stream: &mut Stream,
        socket: RawFd,
        peer: &Peer,
        activity: &Arc<Activity>,
    ) {
        let input = &stray_bytes::InputTracker::default();
        let buffered = &delivery::BufferedDeliveries::default();
        let stream = observed_stream::ObservedStream::new(
            stream,
            socket,
            &*self.handler,
            activity,
            input,
            buffered,
        );
        let service = service_fn(|request: Request<hyper::body::Incoming>| {
            // While `busy` lives, a full port does not close this connection to make room for a new
            // one.
            let busy = self.handler.protects_requests().then(|| activity.begin_request());
            let (mut request, unread) = UnreadBody::watch(request, activity);
            activity.half_close().begin_request(self.handler.outlasts_half_close(&request));
            input.mark(&mut request);
            let response = Arc::clone(&self.handler).call(request, peer);
            async move {
                let mut response = buffered.track(response.await);
                activity.begin_response(response.extensions_mut().remove());
                unread.discard_or_close(&mut response).await;
                Ok::<_, Infallible>(response.map(|body| idle::OutgoingBody::new(body, busy)))
            }
        });
        let mut server = http1::Builder::new();
        server.max_header_size(self.limits.head_bytes);
        server.max_buf_size(self.limits.head_bytes + BUFFER_BYTES_MIN);
        server.keep_alive(!peer.is_surplus);
        let mut connection = pin!(server.serve_connection(TokioIo::new(stream), service));
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            _ = &mut connection => return,
            () = stop.wait() => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }

    /// Runs the TLS handshake if the port has TLS and the client begins one. A plaintext client is
    /// served as it is, or is sent the port's `refusal` if it has one.
    async fn handshake(&self, mut socket: TcpStream, address: SocketAddr) -> Option<Stream> {
        let Some(options) = &self.tls else { return Some(Stream::Plain(socket)) };
        let mut first = [0];
        socket.peek(&mut first).await.ok().filter(|count| *count > 0)?;
        if tls::is_tls(first[0]) {
            let report_failure = |failure: &Failure| {
                metrics::tls_failed(options.name, failure.reason);
                if options.is_audited {
                    let ip = address.ip().to_canonical();
                    audit::login_failed(ip, options.name, "TLS", None, &failure.message);
                }
            };
            return Stream::accept(socket, (options.config)())
                .await
                .inspect_err(report_failure)
                .ok();
        }
        let Some(refusal) = options.refusal else { return Some(Stream::Plain(socket)) };
        metrics::tls_failed(options.name, "plaintext");
        socket.write_all(refusal).await.ok()?;
        close(Stream::Plain(socket)).await;
        None
    }
}

/// Closes a connection after reading all that the client sends. If bytes were left unread, such as
/// those of a refused body, the kernel would reset the connection, and the client could lose the
/// response.
async fn close(mut stream: Stream) -> Option<()> {
    let _ = stream.shutdown().await;
    copy(&mut stream, &mut sink()).await.ok().map(drop)
}
