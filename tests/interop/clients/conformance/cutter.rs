//! A relay to a node that truncates a segment while a large response is on its way.

use socket2::{Domain, Socket, Type};
use std::fs::OpenOptions;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Only a fetch of a whole test topic is this large.
const LARGE_RESPONSE_BYTES: usize = 500_000;

type Victim = Mutex<Option<PathBuf>>;

pub struct Cutter {
    address: String,
    victim: Arc<Victim>,
}

impl Cutter {
    pub fn start(node: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let victim = Arc::<Victim>::default();
        let shared = Arc::downgrade(&victim);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Some(victim) = shared.upgrade() else { return };
                std::thread::spawn(move || relay(client, node, victim));
            }
        });
        Self { address, victim }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    /// The segment lacks its last quarter from the start of the next large response to its end.
    pub fn aim_at(&self, segment: &Path) {
        *self.victim.lock().expect("not poisoned") = Some(segment.to_owned());
    }
}

impl Drop for Cutter {
    fn drop(&mut self) {
        self.victim = Arc::default();
        // Wakes the listener, which then ends.
        let _ = TcpStream::connect(&self.address);
    }
}

fn relay(mut client: TcpStream, node: SocketAddr, victim: Arc<Victim>) -> io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    // The node's send buffer grows with the packet size, and would otherwise take a whole response.
    socket.set_tcp_mss(1_000)?;
    socket.set_recv_buffer_size(16 * 1024)?;
    socket.connect(&node.into())?;
    let mut server = TcpStream::from(socket);
    server.set_nodelay(true).and(client.set_nodelay(true))?;
    let (mut from_server, mut to_client) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || {
        while pass_response(&mut from_server, &mut to_client, &victim).is_ok() {}
        to_client.shutdown(Shutdown::Both)
    });
    let _ = io::copy(&mut client, &mut server);
    server.shutdown(Shutdown::Both)
}

fn pass_response(
    server: &mut TcpStream,
    client: &mut TcpStream,
    victim: &Victim,
) -> io::Result<()> {
    let mut length = [0; 4];
    server.read_exact(&mut length)?;
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    let is_large = body.len() >= LARGE_RESPONSE_BYTES;
    let segment = victim.lock().expect("not poisoned").take_if(|_| is_large);
    match segment {
        Some(segment) => {
            let stored = std::fs::read(&segment)?;
            let file = OpenOptions::new().write(true).open(&segment)?;
            file.set_len(stored.len() as u64 / 4 * 3)?;
            server.read_exact(&mut body)?;
            file.write_all_at(&stored, 0)?;
        }
        None => server.read_exact(&mut body)?,
    }
    client.write_all(&[&length[..], &body].concat())
}
