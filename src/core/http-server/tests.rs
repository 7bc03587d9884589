//! The limits of the HTTP server, on loopback.

use super::*;
use axum::response::IntoResponse as _;
use axum::routing::get;
use purlin_base::types::memory::MemoryBudget;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::io::AsyncReadExt as _;

const TIMEOUT: Duration = Duration::from_secs(30);

async fn start(limits: Limits) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let routes = Router::new().route("/", get(async || "."));
    spawn::spawn("http", serve(listener, routes, None, limits));
    address
}

/// The status of the response, or `None` if the connection has closed.
async fn status(socket: &mut TcpStream, rest: &str) -> Option<u16> {
    socket.write_all(format!("GET / HTTP/1.1\r\n{rest}").as_bytes()).await.ok()?;
    let mut response = [0; 1024];
    let count = timeout(TIMEOUT, socket.read(&mut response)).await.expect("in time").ok()?;
    std::str::from_utf8(response[..count].get(9..12)?).ok()?.parse().ok()
}

async fn connect(address: SocketAddr) -> TcpStream {
    TcpStream::connect(address).await.expect("accepted")
}

#[tokio::test]
async fn a_new_connection_replaces_the_idlest_and_not_the_oldest() {
    let address = start(Limits { connections: || 2, ..Limits::DEFAULT }).await;
    let mut busy = connect(address).await;
    let mut idle = connect(address).await;
    assert_eq!(status(&mut idle, "\r\n").await, Some(200));
    assert_eq!(status(&mut busy, "\r\n").await, Some(200));
    assert_eq!(status(&mut connect(address).await, "\r\n").await, Some(200));
    assert_eq!(status(&mut idle, "\r\n").await, None);
    assert_eq!(status(&mut busy, "\r\n").await, Some(200));
}

#[tokio::test]
async fn a_head_is_bounded_in_size_and_in_time() {
    let address = start(Limits { head_bytes: 1000, ..Limits::DEFAULT }).await;
    for (bytes, expected) in [(900, 200), (1000, 431), (1_000_000, 431)] {
        let header = format!("x: {}\r\n\r\n", "x".repeat(bytes));
        assert_eq!(status(&mut connect(address).await, &header).await, Some(expected));
    }
    let address = start(Limits { idle: Duration::from_millis(50), ..Limits::DEFAULT }).await;
    assert_eq!(status(&mut connect(address).await, "x: unfinished").await, None);
}

#[tokio::test]
async fn a_response_before_the_body_keeps_the_connection_or_says_that_it_closes() {
    let address = start(Limits::DEFAULT).await;
    for (rest, closes) in [
        ("content-length: 2\r\n\r\nab", false),
        ("content-length: 2\r\n\r\na", true),
        ("content-length: 2\r\nexpect: 100-continue\r\n\r\n", true),
        ("content-length: 1000000\r\n\r\na", true),
        ("transfer-encoding: chunked\r\n\r\n1\r\na\r\n", true),
    ] {
        let mut socket = connect(address).await;
        let mut response = [0; 1024];
        socket.write_all(format!("GET / HTTP/1.1\r\n{rest}").as_bytes()).await.expect("open");
        let count = socket.read(&mut response).await.expect("a response");
        let response = String::from_utf8_lossy(&response[..count]);
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert_eq!(response.contains("connection: close"), closes, "{rest:?}");
        assert_eq!(status(&mut socket, "\r\n").await.is_none(), closes, "{rest:?}");
    }
}

/// More than the sockets' buffers take.
const LARGE_BYTES: usize = 16 << 20;

/// Has room for two of its responses.
struct Large {
    responses: Responses,
    requests: AtomicUsize,
    evictions: AtomicUsize,
}

impl Handler for Large {
    fn call(self: Arc<Self>, _: Request, _: &Peer) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            self.requests.fetch_add(1, Relaxed);
            let build = || {
                async { Ok::<_, ResponsePoolBusy>(vec![0_u8; LARGE_BYTES].into_response()) }.boxed()
            };
            self.responses.build("", None, build).await.expect("room")
        })
    }

    fn note_eviction(&self) {
        self.evictions.fetch_add(1, Relaxed);
    }
}

#[tokio::test]
async fn clients_that_pipeline_and_do_not_read_hold_one_response_each_until_another_waits() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let port = Arc::new(Large {
        responses: Responses::new(MemoryBudget::new(0)),
        requests: AtomicUsize::new(0),
        evictions: AtomicUsize::new(0),
    });
    let (_running, stop) = shutdown::channel();
    let handler = Arc::<Large>::clone(&port);
    spawn::spawn("http", serve_until(listener, handler, None, Limits::DEFAULT, stop));
    let pipelined = format!("\r\n{}", "GET / HTTP/1.1\r\n\r\n".repeat(10));
    let mut stalled = [connect(address).await, connect(address).await];
    for socket in &mut stalled {
        assert_eq!(status(socket, &pipelined).await, Some(200));
    }
    tokio::time::pause();
    tokio::time::sleep(3 * STALL).await;
    tokio::time::resume();
    assert_eq!((port.requests.load(Relaxed), port.evictions.load(Relaxed)), (2, 0));

    let mut reader = connect(address).await;
    reader.write_all(b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n").await.expect("open");
    let received = copy(&mut reader, &mut sink()).await.expect("a response");
    assert!(received > LARGE_BYTES as u64);
    assert!(port.evictions.load(Relaxed) > 0);
}
