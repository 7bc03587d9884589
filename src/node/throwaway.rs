//! What a node of `purlin dev` is started with, beside its settings.

pub use purlin_broker::kafka::{Interest, Tap, TappedConnection};

use super::{Error, RunningNode, secure};
use purlin_settings::config::{HostPort, NodeConfig};
use std::io;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpSocket, lookup_host};

const BACKLOG: u32 = 1024;

/// The default is that of any other node.
#[derive(Debug, Default)]
pub struct Options {
    pub security: secure::Options,
    pub tap: Option<Arc<dyn Tap>>,
    pub ports: Ports,
}

/// Whether another process may reserve the node's ports across its restarts, by `SO_REUSEPORT`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Ports {
    #[default]
    Exclusive,
    /// They must be free, and can be reserved afterwards.
    Reservable,
    Reserved,
}

impl Ports {
    pub(super) async fn bind(self, wanted: &HostPort) -> io::Result<TcpListener> {
        let wanted = (wanted.host.as_str(), wanted.port);
        if self == Self::Exclusive {
            return TcpListener::bind(wanted).await;
        }
        let address = lookup_host(wanted).await?.next().ok_or(io::ErrorKind::AddrNotAvailable)?;
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.set_reuseport(self == Self::Reserved)?;
        socket.bind(address)?;
        socket.set_reuseport(true)?;
        socket.listen(BACKLOG)
    }
}

/// As [`super::start`].
///
/// # Errors
/// As [`super::start`].
pub fn start(config: NodeConfig, options: Options) -> Result<RunningNode, Error> {
    super::start::start_with(config, options)
}
