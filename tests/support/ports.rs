//! Ports that stay reserved while their node is down.
//!
//! An ephemeral port can be given to any other socket between a kill and the restart. These ports
//! lie below the ephemeral range, and test processes lock them against each other.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU32, Ordering};

/// Blocks of three ports start here, and end below the ports of `purlin torture`.
const FIRST_PORT: u32 = 11_000;
const BLOCKS: u32 = 3_000;

/// Three consecutive ports: kafka, rpc, admin.
pub struct Ports {
    first: u16,
    /// An abstract socket name, which the kernel releases however the process ends.
    _lock: UnixDatagram,
}

impl Ports {
    /// Reserves a free block.
    pub fn reserve() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let next = |_| {
            let block = (std::process::id() * 331 + NEXT.fetch_add(1, Ordering::Relaxed)) % BLOCKS;
            Self::at(u16::try_from(FIRST_PORT + 3 * block).expect("a port"))
        };
        (0..BLOCKS).find_map(next).expect("three free ports")
    }

    /// Reserves the block that starts at `first`, if it is free.
    pub fn at(first: u16) -> Option<Self> {
        let name = SocketAddr::from_abstract_name(format!("purlin-test-ports-{first}")).ok()?;
        let lock = UnixDatagram::bind_addr(&name).ok()?;
        (first..first + 3).all(is_free).then_some(Self { first, _lock: lock })
    }

    /// `IP:PORT` of each.
    pub fn addresses(&self, ip: &str) -> [String; 3] {
        [0, 1, 2].map(|step| format!("{ip}:{}", self.first + step))
    }
}

/// Binds without listening: a child that another thread forks meanwhile inherits the socket until
/// it execs, and a listening one would keep the node from binding.
fn is_free(port: u16) -> bool {
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).expect("SO_REUSEADDR");
    socket.bind(([127, 0, 0, 1], port).into()).is_ok()
}
