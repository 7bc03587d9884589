//! Bounds the admin port's connections. A new one replaces the oldest, so idle connections can
//! neither exhaust the descriptors nor lock probes out.

use super::Guard;
use crate::env::descriptors::Shares;
use crate::env::spawn;
use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

const BUFFER_BYTES: usize = 16 * 1024;

/// Relays each socket through a task, because axum cannot close a connection from outside.
pub(super) struct Bounded {
    listener: TcpListener,
    guard: Option<Guard>,
    relays: VecDeque<JoinHandle<Option<()>>>,
}

impl Bounded {
    pub(super) fn new(listener: TcpListener, guard: Option<Guard>) -> Self {
        Self { listener, guard, relays: VecDeque::new() }
    }
}

/// The client's address.
#[derive(Debug, Clone, Copy)]
pub(super) struct Peer(pub(super) SocketAddr);

impl Connected<IncomingStream<'_, Bounded>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Bounded>) -> Self {
        Self(*stream.remote_addr())
    }
}

impl Listener for Bounded {
    type Io = DuplexStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (DuplexStream, SocketAddr) {
        let (mut socket, peer) = Listener::accept(&mut self.listener).await;
        self.relays.retain(|relay| !relay.is_finished());
        if self.relays.len() >= Shares::current().admin
            && let Some(oldest) = self.relays.pop_front()
        {
            oldest.abort();
            // Its descriptor is free only once the task is gone.
            let _ = oldest.await;
        }
        let (served, mut relayed) = duplex(BUFFER_BYTES);
        let guard = self.guard.clone();
        self.relays.push_back(spawn::spawn("admin connection", async move {
            // A failure concerns this client alone.
            let _ = socket.set_nodelay(true);
            let _ = match guard {
                Some(guard) => guard.relay(socket, relayed).await,
                None => copy_bidirectional(&mut socket, &mut relayed).await.map(drop),
            };
        }));
        (served, peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
