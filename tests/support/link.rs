//! Loopback relays that add latency between nodes and limit their rate, without root.
//!
//! A relay accepts connections while its node is down, so peers detect a kill by timeout only.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

/// Reads in flight in each direction of a connection.
const CHUNKS_MAX: usize = 256;

/// The relays of a cluster. Dropping them closes all connections.
pub struct Links {
    runtime: Runtime,
    shape: Arc<Shape>,
}

#[derive(Default)]
struct Shape {
    one_way_us: AtomicU64,
    /// Bytes per second in each direction of each connection. Zero is no limit.
    rate: AtomicU64,
}

impl Default for Links {
    fn default() -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        Self { runtime: runtime.expect("a runtime"), shape: Arc::default() }
    }
}

impl Links {
    /// Sets the round-trip time of all connections, open ones included.
    pub fn set_round_trip(&self, time: Duration) {
        let one_way = u64::try_from(time.as_micros() / 2).expect("a short time");
        self.shape.one_way_us.store(one_way, Ordering::Relaxed);
    }

    /// Limits each connection to so many bytes per second, open ones included.
    pub fn set_rate(&self, rate: Option<u64>) {
        self.shape.rate.store(rate.unwrap_or(0), Ordering::Relaxed);
    }

    /// Starts a relay to `target` and returns its address.
    pub fn relay_to(&mut self, target: &str) -> String {
        self.relay("127.0.0.1:0", target)
    }

    /// The same, from a given address.
    pub fn relay(&mut self, from: &str, target: &str) -> String {
        let listener = self.runtime.block_on(TcpListener::bind(from)).expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let (target, shape) = (target.to_owned(), Arc::clone(&self.shape));
        let handle = self.runtime.handle().clone();
        self.runtime.spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                handle.spawn(relay(caller, target.clone(), Arc::clone(&shape)));
            }
        });
        address
    }
}

async fn relay(mut caller: TcpStream, target: String, shape: Arc<Shape>) -> std::io::Result<()> {
    let mut node = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let ((from_caller, to_caller), (from_node, to_node)) = (caller.split(), node.split());
    tokio::try_join!(carry(from_caller, to_node, &shape), carry(from_node, to_caller, &shape))
        .map(drop)
}

async fn carry(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    shape: &Shape,
) -> std::io::Result<()> {
    let (queue, mut in_flight) = tokio::sync::mpsc::channel(CHUNKS_MAX);
    let read = async move {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let due =
                Instant::now() + Duration::from_micros(shape.one_way_us.load(Ordering::Relaxed));
            if queue.send((due, buffer[..count].to_vec())).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    let write = async {
        while let Some((due, bytes)) = in_flight.recv().await {
            tokio::time::sleep_until(due).await;
            let rate = shape.rate.load(Ordering::Relaxed);
            if let Some(busy_us) = (bytes.len() as u64 * 1_000_000).checked_div(rate) {
                tokio::time::sleep(Duration::from_micros(busy_us)).await;
            }
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
