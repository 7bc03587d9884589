//! Accepting connections, within their bounds.
//!
//! Invariant: the number of client connections never exceeds the two caps (in total, and per
//! address), nor the share of the file descriptors that is set aside for clients. A connection that
//! would exceed a limit is closed at once, and counted as refused. Connections that arrive faster
//! than the allowed rate wait in the listeners' backlogs.

use purlin_base::env::sync::Mutex;
use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use super::metrics::Metrics;
use purlin_base::env::file_cache::FileCache;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_replication::partition::fetcher::Throttle;

/// Idle time of a client socket before the first TCP keepalive probe.
const KEEPALIVE_IDLE_S: u64 = 60;
/// Time between two keepalive probes.
const KEEPALIVE_INTERVAL_S: u64 = 10;

/// Pause after an accept that failed, usually for want of descriptors.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How many connections there may be.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectionCaps {
    /// The cap for all addresses together.
    pub(super) total: usize,
    /// The cap for the address that is connecting.
    pub(super) per_address: usize,
    /// The most new connections per second, at least 1.
    pub(super) per_second: u64,
}

/// Spaces new connections out, after a burst of one second's worth.
struct AcceptRate {
    /// A token bucket, from which each connection takes one token.
    bucket: Throttle,
    /// The time from which the bucket's milliseconds count.
    began: Instant,
}

impl AcceptRate {
    fn new() -> Self {
        Self { bucket: Throttle::new(u64::MAX, 0), began: Instant::now() }
    }

    fn now_ms(&self) -> i64 {
        i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Waits for the turn of one connection, which takes at most a second.
    async fn wait_for_turn(&mut self, per_second: u64) {
        let now_ms = self.now_ms();
        self.bucket.set_rate(per_second, now_ms);
        if !self.bucket.is_open(now_ms) {
            let opens = Duration::from_millis(self.bucket.opens_at_ms().unsigned_abs());
            tokio::time::sleep_until(self.began + opens).await;
        }
        self.bucket.spend(1, self.now_ms());
    }
}

/// Counts connections by address.
#[derive(Debug)]
struct ConnectionCounts {
    counts: Mutex<Counts>,
    metrics: Arc<Metrics>,
}

#[derive(Debug, Default)]
struct Counts {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// A guard that counts one connection until it is dropped.
#[derive(Debug)]
struct CountedConnection {
    owner: Arc<ConnectionCounts>,
    address: IpAddr,
}

impl ConnectionCounts {
    /// Counts one more connection, unless a cap is reached. `descriptors` is the number of file
    /// descriptors that client connections may use.
    fn admit(
        self: &Arc<Self>,
        peer: SocketAddr,
        caps: ConnectionCaps,
        descriptors: usize,
    ) -> Option<CountedConnection> {
        let address = peer.ip().to_canonical();
        let mut counts = self.counts.lock();
        let of_address = counts.by_address.get(&address).copied().unwrap_or(0);
        if counts.total >= caps.total.min(descriptors) || of_address >= caps.per_address {
            Metrics::add(&self.metrics.connections_refused, 1);
            return None;
        }
        counts.total += 1;
        counts.by_address.insert(address, of_address + 1);
        Metrics::set(&self.metrics.connections_open, counts.total as u64);
        Some(CountedConnection { owner: Arc::clone(self), address })
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        let mut counts = self.owner.counts.lock();
        counts.total -= 1;
        match counts.by_address.get_mut(&self.address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                counts.by_address.remove(&self.address);
            }
        }
        Metrics::set(&self.owner.metrics.connections_open, counts.total as u64);
    }
}

/// Accepts connections until the shutdown, and returns once the last of them has ended. Each runs
/// `serve` in a task of its own, and `serve` gets the index of the listener. The caps cover all
/// listeners together.
pub(super) async fn accept_all<F, S>(
    listeners: Vec<TcpListener>,
    caps: impl Fn(IpAddr) -> ConnectionCaps,
    descriptors: impl Fn() -> usize,
    metrics: Arc<Metrics>,
    mut shutdown: Shutdown,
    serve: F,
) where
    F: Fn(usize, TcpStream, SocketAddr) -> S,
    S: Future<Output = ()> + Send + 'static,
{
    let counts = Arc::new(ConnectionCounts { counts: Mutex::default(), metrics });
    // This channel closes once every connection has dropped its sender.
    let (alive, mut all_ended) = tokio::sync::mpsc::channel::<()>(1);
    let refusal_reported = AtomicBool::new(false);
    let mut rate = AcceptRate::new();
    let mut index = 0;
    loop {
        let accepted = tokio::select! {
            accepted = poll_fn(|context| poll_accept(&listeners, &mut index, context)) => accepted,
            () = shutdown.wait() => break,
        };
        let (socket, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                pause_after_accept_error(&error).await;
                continue;
            }
        };
        let caps = caps(peer.ip());
        let descriptors = descriptors();
        let Some(counted) = counts.admit(peer, caps, descriptors) else {
            // Only the first of consecutive refusals is logged, so that an attacker cannot fill the
            // log.
            if !refusal_reported.swap(true, Ordering::Relaxed) {
                purlin_base::warn!(%peer, ?caps, descriptors, "connection refused: too many are open");
            }
            continue;
        };
        refusal_reported.store(false, Ordering::Relaxed);
        tokio::select! {
            biased;
            () = rate.wait_for_turn(caps.per_second) => {}
            () = shutdown.wait() => break,
        }
        if let Err(error) = configure(&socket) {
            purlin_base::debug!(%peer, %error, "a socket option was refused");
        }
        // The connection takes one descriptor from the budget that it shares with open files.
        let lease = FileCache::global().lease().await;
        let connection = serve(index, socket, peer);
        let alive = alive.clone();
        spawn::spawn("kafka connection", async move {
            let _held = (counted, lease, alive);
            connection.await;
        });
    }
    drop((listeners, alive));
    let _ = all_ended.recv().await;
}

/// Polls the listeners in turn, so that a busy one starves no other. Sets `index` to the one that
/// is ready.
fn poll_accept(
    listeners: &[TcpListener],
    index: &mut usize,
    context: &mut Context<'_>,
) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
    for _ in listeners {
        *index = (*index + 1) % listeners.len();
        if let Poll::Ready(accepted) = listeners[*index].poll_accept(context) {
            return Poll::Ready(accepted);
        }
    }
    Poll::Pending
}

fn configure(socket: &TcpStream) -> io::Result<()> {
    // Responses are written whole; waiting for more to fill a segment only adds delay.
    socket.set_nodelay(true)?;
    // Keepalive is on, because a client whose machine vanished would otherwise hold its descriptor
    // until the idle timeout.
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(KEEPALIVE_IDLE_S))
        .with_interval(Duration::from_secs(KEEPALIVE_INTERVAL_S));
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

async fn pause_after_accept_error(error: &io::Error) {
    // A connection that was reset before it was accepted costs nothing and needs no pause.
    if error.kind() != io::ErrorKind::ConnectionAborted {
        purlin_base::warn!(%error, "cannot accept a connection; the limit of open files may be too low");
        tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn accepted_sockets_have_keepalive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let _client = TcpStream::connect(listener.local_addr().expect("bound")).await;
        let (trigger, shutdown) = purlin_base::env::shutdown::channel();
        let caps = ConnectionCaps { total: 1, per_address: 1, per_second: 1 };
        let serve = |_, socket: TcpStream, _| {
            assert!(SockRef::from(&socket).keepalive().expect("readable"));
            trigger.begin();
            async {}
        };
        accept_all(vec![listener], |_| caps, || 1, Arc::default(), shutdown, serve).await;
    }

    #[tokio::test(start_paused = true)]
    async fn connections_beyond_the_rate_wait_and_a_burst_within_it_does_not() {
        let mut rate = AcceptRate::new();
        for (connections, per_second, ends_ms) in [(10, 10, 0), (20, 10, 2_000), (1, 1_000, 2_001)]
        {
            for _ in 0..connections {
                rate.wait_for_turn(per_second).await;
            }
            assert_eq!(rate.now_ms(), ends_ms);
        }
    }

    #[test]
    fn connections_are_counted_in_all_and_by_address() {
        let caps = ConnectionCaps { total: 3, per_address: 2, per_second: 1 };
        let metrics = Arc::new(Metrics::default());
        let counts =
            Arc::new(ConnectionCounts { counts: Mutex::default(), metrics: Arc::clone(&metrics) });
        let admit = |text: &str| counts.admit(text.parse().expect("an address"), caps, usize::MAX);

        let a = admit("10.0.0.1:1").expect("a free slot");
        let b = admit("[::ffff:10.0.0.1]:2").expect("a free slot");
        assert!(admit("10.0.0.1:3").is_none(), "the same address, however it is written");
        let _c = admit("10.0.0.2:1").expect("a free slot");
        assert!(admit("10.0.0.3:1").is_none(), "all are in use");
        drop(a);
        assert!(admit("10.0.0.3:1").is_some());
        drop(b);
        assert!(admit("10.0.0.1:4").is_some());
        assert_eq!(Metrics::get(&metrics.connections_refused), 2);
        assert_eq!(Metrics::get(&metrics.connections_open), 1);
    }
}
