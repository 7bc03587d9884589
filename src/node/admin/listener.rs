//! Bounds the admin port's connections. A new one replaces the oldest, so idle connections can
//! neither exhaust the descriptors nor lock probes out.

use crate::env::descriptors::Shares;
use crate::env::spawn;
use axum::serve::Listener;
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
    relays: VecDeque<JoinHandle<Option<()>>>,
}

impl Bounded {
    pub(super) fn new(listener: TcpListener) -> Self {
        Self { listener, relays: VecDeque::new() }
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
        self.relays.push_back(spawn::spawn("admin connection", async move {
            // A failure concerns this client alone.
            let _ = socket.set_nodelay(true);
            let _ = copy_bidirectional(&mut socket, &mut relayed).await;
        }));
        (served, peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
