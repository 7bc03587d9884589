//! The HTTP server behind the admin port, the schema registry and a pipeline's metrics.
//!
//! Invariant: a port's connections, their handshakes and their request heads are bounded. A new
//! connection replaces the one that has been idle longest, so idle ones cannot lock a probe out.

mod idle;
#[cfg(test)]
mod tests;

use crate::env::spawn;
use crate::metrics;
use crate::security::access::audit;
use crate::security::tls::{self, Failure, Stream};
use axum::Router;
use axum::serve::Listener;
use futures::future::BoxFuture;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use idle::{Activity, Watched};
use rustls::ServerConfig;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt as _, copy, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// What one port allows its clients. Its routes bound the bodies.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Read for each new connection, because the limit of open files can change.
    pub connections: fn() -> usize,
    /// The request line and the headers.
    pub head_bytes: usize,
    /// For the TLS handshake, and for the client to read the last response.
    pub handshake: Duration,
    /// A connection closes after this long without a byte of a response.
    pub idle: Duration,
}

impl Limits {
    pub const DEFAULT: Self = Self {
        connections: || 64,
        head_bytes: 400 * 1024,
        handshake: Duration::from_secs(10),
        idle: Duration::from_secs(120),
    };
}

/// TLS on one port.
pub struct Tls {
    /// The port's name in metrics and logs.
    pub name: &'static str,
    /// Read for each new connection, because certificates are renewed.
    pub config: Box<dyn Fn() -> Arc<ServerConfig> + Send + Sync>,
    /// The whole response to a request without TLS. `None` serves it, as during a migration.
    pub refusal: Option<&'static [u8]>,
    /// Whether a failed handshake is a failed login.
    pub is_audited: bool,
}

/// The client of a connection. Routes get it as an extension of each request.
#[derive(Debug, Clone)]
pub struct Peer {
    pub address: SocketAddr,
    /// The subject of its verified certificate.
    pub subject: Option<Arc<str>>,
}

impl Peer {
    /// Its address as ACLs and logs name it.
    pub fn ip(&self) -> IpAddr {
        self.address.ip().to_canonical()
    }
}

struct Port {
    routes: TowerToHyperService<Router>,
    tls: Option<Tls>,
    limits: Limits,
}

/// A connection's task, which ends when this is dropped.
struct Connection(JoinHandle<Option<()>>, Arc<Activity>);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Serves `routes` until the future is dropped, which closes every connection.
pub fn serve(
    mut listener: TcpListener,
    routes: Router,
    tls: Option<Tls>,
    limits: Limits,
) -> BoxFuture<'static, ()> {
    // Otherwise axum prepares the routes again for each request.
    let routes = TowerToHyperService::new(routes.with_state(()));
    let port = Arc::new(Port { routes, tls, limits });
    Box::pin(async move {
        let mut open = Vec::<Connection>::new();
        loop {
            let (socket, address) = Listener::accept(&mut listener).await;
            open.retain(|it| !it.0.is_finished());
            if open.len() >= (limits.connections)()
                && let Some(idlest) = (0..open.len()).min_by_key(|at| open[*at].1.last())
            {
                let mut evicted = open.swap_remove(idlest);
                evicted.0.abort();
                // Its descriptor is free only once the task is gone.
                let _ = (&mut evicted.0).await;
            }
            let activity = Arc::new(Activity::new());
            let (port, own) = (Arc::clone(&port), Arc::clone(&activity));
            let task = spawn::spawn("http connection", async move {
                tokio::select! {
                    () = own.idle_for(limits.idle) => {}
                    _ = port.converse(socket, address, &own) => {}
                }
            });
            open.push(Connection(task, activity));
        }
    })
}

impl Port {
    /// A failure concerns this client alone.
    async fn converse(
        &self,
        socket: TcpStream,
        address: SocketAddr,
        activity: &Activity,
    ) -> Option<()> {
        socket.set_nodelay(true).ok()?;
        let stream = timeout(self.limits.handshake, self.shake(socket, address)).await.ok()??;
        let subject = stream.peer_certificates().first().and_then(tls::subject).map(Arc::from);
        let (peer, mut stream) = (Peer { address, subject }, Watched::new(stream, activity));
        let service = service_fn(|mut request| {
            request.extensions_mut().insert(peer.clone());
            self.routes.call(request)
        });
        let mut server = http1::Builder::new();
        server.max_header_size(self.limits.head_bytes);
        let _ = server.serve_connection(TokioIo::new(&mut stream), service).await;
        timeout(self.limits.handshake, close(stream.into_inner())).await.ok()?
    }

    async fn shake(&self, mut socket: TcpStream, address: SocketAddr) -> Option<Stream> {
        let Some(own) = &self.tls else { return Some(Stream::Plain(socket)) };
        let mut first = [0];
        socket.peek(&mut first).await.ok().filter(|count| *count > 0)?;
        if tls::is_tls(first[0]) {
            let failed = |failure: &Failure| {
                metrics::tls_failed(own.name, failure.reason);
                if own.is_audited {
                    let ip = address.ip().to_canonical();
                    audit::login_failed(ip, own.name, "TLS", None, &failure.message);
                }
            };
            return Stream::accept(socket, (own.config)()).await.inspect_err(failed).ok();
        }
        let Some(refusal) = own.refusal else { return Some(Stream::Plain(socket)) };
        metrics::tls_failed(own.name, "plaintext");
        socket.write_all(refusal).await.ok()?;
        close(Stream::Plain(socket)).await;
        None
    }
}

/// Closing with unread bytes, as of a refused body, would reset the connection and lose the response.
async fn close(mut stream: Stream) -> Option<()> {
    let _ = stream.shutdown().await;
    copy(&mut stream, &mut sink()).await.ok().map(drop)
}
