//! TCP relays in front of the nodes of a torture run, which simulate network faults on the loopback
//! without root privileges.
//!
//! Each node listens on its own address in 127.0.0.0/8, and advertises the address of its relay.
//! The relay identifies a calling node by the first bytes of the RPC connection. Every other caller
//! counts as a client. A connection on a cut link stays open: its bytes wait, as retransmitted
//! packets would, and are delivered when the link heals.
//!
//! Invariants:
//! - Bytes arrive in order and whole, or not at all.
//! - A relay holds back a bounded number of buffers of each direction of a connection.
//!
//! A relay listens only on the loopback.
//!
//! A *link* is one direction between two parties, each a node or the clients. An address *block* is
//! the third octet of the addresses, which keeps concurrent runs apart.

use purlin_base::env::{rng, spawn};
use purlin_rpc::handshake::{hello_bytes, read_hello};
use purlin_rpc::{FROM_PREFIX, is_relayed, preface, read_preface};
use purlin_security::tls::is_tls;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

/// The most bytes that a relay reads at once.
const BUFFER_BYTES: usize = 16 * 1024;

/// Buffers in flight in one direction, so that latency does not limit throughput.
const BUFFERS_MAX: usize = 64;

/// The delay that simulates the retransmission of a lost packet.
const RETRANSMISSION_DELAY: Duration = Duration::from_millis(200);

/// How often a relay checks whether its node is back.
const POLL_EVERY: Duration = Duration::from_millis(20);

/// How many address blocks are tried, because other runs may use some.
const ADDRESS_BLOCK_ATTEMPTS: u8 = 20;

/// The number that stands for all clients in a link. Nodes are numbered from 1.
const CLIENTS: usize = 0;

/// The current network faults.
#[derive(Debug, Clone, Default)]
struct Links {
    /// The pairs of sender and receiver between which nothing passes.
    cut: BTreeSet<(usize, usize)>,
    /// For each receiving node, the rate limit of every connection to it, in bytes per second.
    slow: BTreeMap<usize, u32>,
    /// Like `slow`, but only for connections from other nodes. Each limit has the time at which it
    /// ends.
    slow_peers: BTreeMap<usize, (u32, Instant)>,
    /// By node, the percentage of incoming buffers that are delayed as if they had been lost.
    lossy: BTreeMap<usize, u8>,
    /// One-way latency between nodes.
    latency: Duration,
}

impl Links {
    /// Bytes a second that a connection carries now, if that is limited.
    fn rate(&self, from: usize, to: usize) -> Option<u32> {
        let peer_limit = self
            .slow_peers
            .get(&to)
            .filter(|(_, until)| from != CLIENTS && Instant::now() < *until);
        self.slow.get(&to).or(peer_limit.map(|(rate, _)| rate)).copied()
    }
}

/// The range from which a run picks its ports. Services and ephemeral ports are usually outside it,
/// which matters because a program that listens on 0.0.0.0 also occupies its port on the run's own
/// loopback addresses.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// The relays of a cluster. Dropping them ends them.
#[derive(Debug)]
pub(super) struct Relays {
    block: u8,
    /// The Kafka port. The RPC, admin and HTTP ports follow it.
    first_port: u16,
    links: Arc<watch::Sender<Links>>,
}

/// Whether a port serves clients or RPC between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Port {
    Clients,
    Rpc,
}

impl Relays {
    /// Relays for the nodes `1..=count`, in a block of addresses that nobody else has.
    ///
    /// # Errors
    /// When none is free.
    pub(super) async fn new(count: usize) -> io::Result<Self> {
        let mut failure = io::Error::other("there is no address");
        for _ in 0..ADDRESS_BLOCK_ATTEMPTS {
            let [block, high, low, ..] = rng::id_bytes();
            let steps = usize::from(u16::from_be_bytes([high, low])) % (PORTS.len() / 4);
            let first_port = PORTS.start + 4 * u16::try_from(steps).unwrap_or_default();
            let relays =
                Self { block, first_port, links: Arc::new(watch::Sender::new(Links::default())) };
            match relays.listen(count).await {
                Ok(()) => return Ok(relays),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// The host that a node listens on.
    pub(super) fn listen_host(&self, node: usize) -> String {
        format!("127.77.{}.{node}", self.block)
    }

    /// The host of the node's relay, which clients and other nodes connect to.
    pub(super) fn address(&self, node: usize) -> String {
        format!("127.78.{}.{node}", self.block)
    }

    /// The ports that a node listens on: kafka, rpc, admin, http. Its relay has all but admin.
    pub(super) fn ports(&self) -> [u16; 4] {
        [0, 1, 2, 3].map(|step| self.first_port + step)
    }

    async fn listen(&self, count: usize) -> io::Result<()> {
        let mut listeners = Vec::new();
        let [kafka, rpc, _, http] = self.ports();
        for node in 1..=count {
            for (port, number) in [(Port::Clients, kafka), (Port::Rpc, rpc), (Port::Clients, http)]
            {
                let listener = TcpListener::bind((self.address(node), number)).await?;
                listeners.push((node, port, number, listener));
            }
        }
        for (node, port, number, listener) in listeners {
            let listen_host = self.listen_host(node);
            let relay = Relay { to: node, port, number, listen_host, block: self.block };
            let links = self.links.subscribe();
            // The task ends when the sender of `links` is dropped.
            drop(spawn::spawn("torture relay", relay.serve(listener, links)));
        }
        Ok(())
    }

    fn change(&self, change: impl FnOnce(&mut Links)) {
        self.links.send_modify(change);
    }

    /// Cuts the link from `from` to `to`. The opposite direction stays as it is.
    pub(super) fn drop_packets(&self, from: usize, to: usize) {
        self.change(|links| {
            links.cut.insert((from, to));
        });
    }

    /// Cuts the link from the clients to the node.
    pub(super) fn drop_packets_of_clients(&self, to: usize) {
        self.drop_packets(CLIENTS, to);
    }

    /// Delays `percent` percent of the buffers to the node, as a retransmission would.
    pub(super) fn lose_packets(&self, to: usize, percent: u8) {
        self.change(|links| {
            links.lossy.insert(to, percent);
        });
    }

    /// Each connection to the node carries at most `kbytes_per_second`.
    pub(super) fn slow_down(&self, to: usize, kbytes_per_second: u32) {
        self.change(|links| {
            links.slow.insert(to, kbytes_per_second.saturating_mul(1000));
        });
    }

    /// Before `until`, each connection from another node carries at most `bytes_per_second`.
    pub(super) fn slow_peers(&self, to: usize, bytes_per_second: u32, until: Instant) {
        self.change(|links| {
            links.slow_peers.insert(to, (bytes_per_second, until));
        });
    }

    /// Sets the round-trip time between nodes. Clients are not delayed.
    pub(super) fn delay(&self, round_trip: Duration) {
        self.change(|links| links.latency = round_trip / 2);
    }

    /// Removes all network faults.
    pub(super) fn heal(&self) {
        self.change(|links| *links = Links::default());
    }
}

/// The relay in front of one port of a node.
#[derive(Debug, Clone)]
struct Relay {
    /// The number of the node behind this relay.
    to: usize,
    port: Port,
    /// The port number, which is the same on the relay and on the node.
    number: u16,
    listen_host: String,
    block: u8,
}

impl Relay {
    async fn serve(self, listener: TcpListener, mut links: watch::Receiver<Links>) {
        let mut listener = Some(listener);
        let refused = Arc::new(Notify::new());
        loop {
            let Some(open) = &listener else {
                // The node refused a connection, so the relay has closed its listener and refuses
                // connections too. It listens again once the node is back.
                tokio::time::sleep(POLL_EVERY).await;
                if links.has_changed().is_err() {
                    return;
                }
                if self.connect().await.is_ok() {
                    listener = TcpListener::bind((self.address(), self.number)).await.ok();
                }
                continue;
            };
            let accepted = tokio::select! {
                accepted = open.accept() => accepted,
                () = refused.notified() => {
                    listener = None;
                    continue;
                }
                () = wait_until_dropped(&mut links) => return,
            };
            let Ok((socket, _)) = accepted else {
                tokio::time::sleep(POLL_EVERY).await;
                continue;
            };
            let relay = self.clone();
            let links = links.clone();
            let refused = refused.clone();
            drop(spawn::spawn("torture connection", async move {
                // Other errors need no handling, because both peers see their connection close.
                if let Err(error) = relay.join(socket, links).await
                    && error.kind() == io::ErrorKind::ConnectionRefused
                {
                    refused.notify_one();
                }
            }));
        }
    }

    fn address(&self) -> String {
        format!("127.78.{}.{}", self.block, self.to)
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        TcpStream::connect((self.listen_host.as_str(), self.number)).await
    }

    /// Identifies the caller, connects to the node, and copies bytes in both directions.
    async fn join(self, mut caller: TcpStream, links: watch::Receiver<Links>) -> io::Result<()> {
        caller.set_nodelay(true)?;
        let (from, first) = match self.port {
            Port::Clients => (CLIENTS, Vec::new()),
            // An RPC connection begins with a preface that has a ticket, with a TLS ClientHello, or
            // with a plain hello. Each names the caller's RPC address.
            Port::Rpc if first_byte_matches(&caller, is_relayed).await? => {
                let (ticket, rpc) = read_preface(&mut caller).await?;
                (self.node_number_of(&rpc), preface(&ticket, &rpc))
            }
            Port::Rpc if first_byte_matches(&caller, is_tls).await? => {
                let (rpc, first) = read_client_hello(&mut caller).await?;
                (self.node_number_of(&rpc), first)
            }
            Port::Rpc => {
                let (class, hello) = read_hello(&mut caller).await.map_err(io::Error::other)?;
                (self.node_number_of(&hello.rpc), hello_bytes(class, &hello))
            }
        };
        if !wait_until_link_open(&mut links.clone(), from, self.to).await {
            return Ok(());
        }
        let mut node = self.connect().await?;
        node.set_nodelay(true)?;
        node.write_all(&first).await?;
        let (caller_reads, caller_writes) = caller.into_split();
        let (node_reads, node_writes) = node.into_split();
        let to_node = forward(caller_reads, node_writes, (from, self.to), links.clone());
        let to_caller = forward(node_reads, caller_writes, (self.to, from), links);
        tokio::try_join!(to_node, to_caller).map(drop)
    }

    /// The number of the node that advertises `rpc`. Other callers, such as commands, count as
    /// clients.
    fn node_number_of(&self, rpc: &str) -> usize {
        let prefix = format!("127.78.{}.", self.block);
        let number = rpc.strip_prefix(&prefix).and_then(|rest| rest.split(':').next());
        number.and_then(|number| number.parse().ok()).unwrap_or(CLIENTS)
    }
}

async fn first_byte_matches(caller: &TcpStream, is_wanted: fn(u8) -> bool) -> io::Result<bool> {
    let mut first = [0];
    Ok(caller.peek(&mut first).await? > 0 && is_wanted(first[0]))
}

/// The rpc address that a caller names in its TLS ClientHello, and the bytes that were read.
async fn read_client_hello(caller: &mut TcpStream) -> io::Result<(String, Vec<u8>)> {
    let mut acceptor = rustls::server::Acceptor::default();
    let mut bytes = Vec::new();
    let mut buffer = [0; 1024];
    loop {
        let count = caller.read(&mut buffer).await?;
        if acceptor.read_tls(&mut &buffer[..count])? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        bytes.extend_from_slice(&buffer[..count]);
        if let Some(accepted) = acceptor.accept().map_err(|(error, _)| io::Error::other(error))? {
            let mut protocols = accepted.client_hello().alpn().into_iter().flatten();
            let rpc = protocols.find_map(|protocol| protocol.strip_prefix(FROM_PREFIX.as_bytes()));
            return Ok((String::from_utf8_lossy(rpc.unwrap_or_default()).into_owned(), bytes));
        }
    }
}

/// Waits until the relays are gone.
async fn wait_until_dropped(links: &mut watch::Receiver<Links>) {
    while links.changed().await.is_ok() {}
}

/// Waits until the link lets something through. False when the relays are gone.
async fn wait_until_link_open(links: &mut watch::Receiver<Links>, from: usize, to: usize) -> bool {
    links.wait_for(|links| !links.cut.contains(&(from, to))).await.is_ok()
}

/// Copies bytes in one direction until the stream ends.
async fn forward(
    mut source: OwnedReadHalf,
    target: OwnedWriteHalf,
    link: (usize, usize),
    links: watch::Receiver<Links>,
) -> io::Result<()> {
    let (queue, in_flight) = mpsc::channel(BUFFERS_MAX);
    let mut end = links.clone();
    let receive = async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let count = tokio::select! {
                count = source.read(&mut buffer) => count,
                () = wait_until_dropped(&mut end) => return Ok(()),
            };
            let is_last = !matches!(count, Ok(1..));
            let bytes = count.map(|count| buffer[..count].to_vec());
            if queue.send((Instant::now(), bytes)).await.is_err() || is_last {
                return Ok(());
            }
        }
    };
    tokio::try_join!(receive, deliver(in_flight, target, link, links)).map(drop)
}

/// Writes each queued buffer to `target`, after the delays that the link's faults cause.
async fn deliver(
    mut in_flight: mpsc::Receiver<(Instant, io::Result<Vec<u8>>)>,
    mut target: OwnedWriteHalf,
    (from, to): (usize, usize),
    mut links: watch::Receiver<Links>,
) -> io::Result<()> {
    while let Some((read_at, bytes)) = in_flight.recv().await {
        let latency = links.borrow().latency;
        if !latency.is_zero() && from != CLIENTS && to != CLIENTS {
            tokio::time::sleep_until(read_at + latency).await;
        }
        // A cut link delays a close or an error as it delays data.
        if !wait_until_link_open(&mut links, from, to).await {
            return Ok(());
        }
        let bytes = bytes?;
        if bytes.is_empty() {
            return target.shutdown().await;
        }
        let (slow, lossy) = {
            let links = links.borrow();
            (links.rate(from, to), links.lossy.get(&to).copied())
        };
        if let Some(bytes_per_second) = slow {
            let seconds = bytes.len() as f64 / f64::from(bytes_per_second.max(1));
            tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
        }
        if lossy.is_some_and(|percent| rng::positive_i32() % 100 < i32::from(percent)) {
            tokio::time::sleep(RETRANSMISSION_DELAY).await;
        }
        target.write_all(&bytes).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    const SHORT: Duration = Duration::from_millis(100);

    /// A client of node 1, which answers with what it hears.
    async fn client(relays: &Relays) -> TcpStream {
        let [port, ..] = relays.ports();
        let listener = TcpListener::bind((relays.listen_host(1), port)).await.expect("bound");
        drop(spawn::spawn("echo", async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (mut reads, mut writes) = socket.into_split();
                let _ = tokio::io::copy(&mut reads, &mut writes).await;
            }
        }));
        TcpStream::connect((relays.address(1), port)).await.expect("connects")
    }

    #[tokio::test]
    async fn what_is_cut_off_waits_and_goes_on() {
        let relays = Relays::new(2).await.expect("addresses");
        let mut client = client(&relays).await;
        let mut response = [0; 4];
        client.write_all(b"ping").await.expect("sent");
        client.read_exact(&mut response).await.expect("answered");
        relays.drop_packets(1, CLIENTS);
        client.write_all(b"pong").await.expect("sent");
        let silence = timeout(SHORT, client.read_exact(&mut response)).await;
        assert!(silence.is_err(), "the answer does not pass");
        relays.heal();
        client.read_exact(&mut response).await.expect("answered");
        assert_eq!(&response, b"pong");
        relays.drop_packets_of_clients(2);
        client.write_all(b"more").await.expect("sent");
        client.read_exact(&mut response).await.expect("node 1 is not concerned");
        drop(relays);
        let ended = timeout(Duration::from_secs(5), client.read(&mut response)).await;
        assert!(matches!(ended, Ok(Ok(0) | Err(_))), "the relay is gone: {ended:?}");
    }
}
