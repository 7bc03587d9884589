//! Accepts connections, and bounds their number and their idle time.
//!
//! Each socket is relayed through a task, because axum can neither close a connection from outside
//! nor run TLS handshakes concurrently.

use super::Guard;
use crate::env::descriptors::Shares;
use crate::env::spawn;
use crate::limits::registry::{CONNECTIONS_MAX, IDLE_MS_MAX, TRANSFER_MS_MAX};
use crate::security::access::Principal;
use crate::security::tls::Stream;
use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

const BUFFER_BYTES: usize = 16 * 1024;

/// The client of a connection.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub(super) address: IpAddr,
    /// The user that its certificate names.
    pub(super) certified: Option<Principal>,
}

/// The connections that have passed their handshake.
pub(super) struct Accepted(mpsc::Receiver<(DuplexStream, Peer)>);

impl Listener for Accepted {
    type Io = DuplexStream;
    type Addr = Peer;

    async fn accept(&mut self) -> (DuplexStream, Peer) {
        match self.0.recv().await {
            Some(connection) => connection,
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<Peer> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Connected<IncomingStream<'_, Accepted>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Accepted>) -> Self {
        stream.remote_addr().clone()
    }
}

/// When a connection opened or last got a response.
struct Activity {
    port_opened: Instant,
    at_ms: AtomicU64,
}

impl Activity {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.port_opened.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn touch(&self) {
        self.at_ms.store(self.now_ms(), Relaxed);
    }

    /// Resolves once the connection has been idle for too long.
    async fn expired(&self) {
        while let Some(left @ 1..) =
            (self.at_ms.load(Relaxed) + IDLE_MS_MAX).checked_sub(self.now_ms())
        {
            sleep(Duration::from_millis(left)).await;
        }
    }
}

/// A connection's task, which ends when this is dropped.
struct Relay(JoinHandle<Option<()>>, Arc<Activity>);

impl Drop for Relay {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The listener for axum, and the loop that feeds it. Dropping the loop closes every connection.
pub(super) fn start(
    mut socket: TcpListener,
    guard: Arc<Guard>,
) -> (Accepted, impl Future<Output = ()>) {
    let (sender, receiver) = mpsc::channel(16);
    let accepting = async move {
        let (mut relays, port_opened) = (Vec::<Relay>::new(), Instant::now());
        loop {
            let (socket, address) = Listener::accept(&mut socket).await;
            relays.retain(|relay| !relay.0.is_finished());
            if relays.len() >= (Shares::current().clients() / 16).clamp(4, CONNECTIONS_MAX)
                && let Some(idlest) =
                    (0..relays.len()).min_by_key(|at| relays[*at].1.at_ms.load(Relaxed))
            {
                relays.swap_remove(idlest);
            }
            let activity = Arc::new(Activity { port_opened, at_ms: AtomicU64::new(0) });
            activity.touch();
            let (guard, sender, own) = (Arc::clone(&guard), sender.clone(), Arc::clone(&activity));
            let task = spawn::spawn("registry connection", async move {
                let address = address.ip().to_canonical();
                tokio::select! {
                    () = own.expired() => {}
                    _ = connect(&guard, socket, address, &sender, &own) => {}
                }
            });
            relays.push(Relay(task, activity));
        }
    };
    (Accepted(receiver), accepting)
}

/// A failure concerns this client alone.
async fn connect(
    guard: &Guard,
    socket: TcpStream,
    address: IpAddr,
    server: &mpsc::Sender<(DuplexStream, Peer)>,
    activity: &Activity,
) -> Option<()> {
    socket.set_nodelay(true).ok()?;
    let shaking = timeout(Duration::from_millis(TRANSFER_MS_MAX), guard.shake(socket, address));
    let (client, certified) = shaking.await.ok()??;
    let (served, relayed) = duplex(BUFFER_BYTES);
    server.send((served, Peer { address, certified })).await.ok()?;
    relay(client, relayed, activity).await.ok()
}

async fn relay(client: Stream, server: DuplexStream, activity: &Activity) -> io::Result<()> {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = tokio::io::split(server);
    let requests = async {
        // The server may respond to an oversized request, and stop reading it.
        let _ = tokio::io::copy(&mut from_client, &mut to_server).await;
        let _ = to_server.shutdown().await;
        // Closing with unread bytes would reset the connection, and lose that response.
        let _ = tokio::io::copy(&mut from_client, &mut tokio::io::sink()).await;
    };
    let responses = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let count = from_server.read(&mut buffer).await?;
            if count == 0 {
                return to_client.shutdown().await;
            }
            to_client.write_all(&buffer[..count]).await?;
            to_client.flush().await?;
            activity.touch();
        }
    };
    tokio::join!(requests, responses).1
}
