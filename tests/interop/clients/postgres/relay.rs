//! A TCP relay to the database that stalls connections, so that a kill lands at a known point.

use super::server::Postgres;
use std::io::{self, BufReader, BufWriter, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The connections to stall.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Sql,
    Replication,
}

pub(super) struct Relay {
    address: String,
    bytes: Arc<AtomicU64>,
}

impl Relay {
    /// Passes only the first `bytes` of rows or changes on each connection of that kind.
    pub(super) fn start(server: &Postgres, kind: Kind, bytes: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let bytes = Arc::new(AtomicU64::new(bytes));
        let (target, limit) = (server.address().to_owned(), Arc::downgrade(&bytes));
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Some(limit) = limit.upgrade() else { return };
                let (target, limit) = (target.clone(), limit.load(Ordering::Relaxed));
                std::thread::spawn(move || relay(client, &target, kind, limit));
            }
        });
        Self { address, bytes }
    }

    /// Later connections do not stall.
    pub(super) fn open(&self) {
        self.bytes.store(u64::MAX, Ordering::Relaxed);
    }

    pub(super) fn url(&self) -> String {
        format!("postgres://postgres@{}/shop?sslmode=disable", self.address)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.bytes = Arc::default();
        // Wakes the listener, which then ends.
        let _ = TcpStream::connect(&self.address);
    }
}

fn relay(mut client: TcpStream, target: &str, stalled: Kind, limit: u64) -> io::Result<()> {
    let mut server = TcpStream::connect(target)?;
    server.set_nodelay(true).and(client.set_nodelay(true))?;
    let mut length = [0; 4];
    client.read_exact(&mut length)?;
    let mut startup = vec![0; u32::from_be_bytes(length) as usize - length.len()];
    client.read_exact(&mut startup)?;
    server.write_all(&[&length[..], &startup].concat())?;
    let is_replication = String::from_utf8_lossy(&startup).contains("replication");
    let limit = if is_replication == (stalled == Kind::Replication) { limit } else { u64::MAX };
    let (from_server, to_client) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || {
        if forward(from_server, &to_client, limit).is_err() {
            let _ = to_client.shutdown(Shutdown::Both);
        }
    });
    let _ = io::copy(&mut client, &mut server);
    server.shutdown(Shutdown::Both)
}

/// Forwards the server's messages until `limit` bytes of `CopyData` have passed.
fn forward(server: TcpStream, client: &TcpStream, limit: u64) -> io::Result<()> {
    let (mut server, mut client) = (BufReader::new(server), BufWriter::new(client));
    let mut copied = 0;
    while copied < limit {
        let mut header = [0; 5];
        server.read_exact(&mut header)?;
        let [tag, length @ ..] = header;
        let mut body = vec![0; u32::from_be_bytes(length) as usize - length.len()];
        server.read_exact(&mut body)?;
        client.write_all(&[&header[..], &body].concat())?;
        if server.buffer().is_empty() {
            client.flush()?;
        }
        if tag == b'd' {
            copied += (header.len() + body.len()) as u64;
        }
    }
    client.flush()
}
