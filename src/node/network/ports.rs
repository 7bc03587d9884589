//! Binds the node's ports, with an error that names the flag to change.

use crate::Error;
use purlin_settings::config::HostPort;
use std::io;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpSocket, lookup_host};

/// The most connections that may wait to be accepted on a reservable or reserved port.
const BACKLOG: u32 = 1024;

/// Whether another process may bind the node's ports too, by `SO_REUSEPORT`. That process then
/// *reserves* them: no unrelated program can take the ports while the node restarts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Ports {
    /// No other process can bind the ports.
    #[default]
    Exclusive,
    /// The ports must be free now, and can be reserved once they are bound.
    Reservable,
    /// Another process already reserves the ports, and the node binds them beside it.
    Reserved,
}

impl Ports {
    async fn bind(self, wanted: &HostPort) -> io::Result<TcpListener> {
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

/// A listening socket, and the address that it was actually bound to.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) socket: TcpListener,
    pub(crate) address: SocketAddr,
}

/// Listens on `wanted`. An error names `flag`, the command-line flag that sets this address.
pub(crate) async fn listen(
    wanted: &HostPort,
    flag: &'static str,
    ports: Ports,
) -> Result<Listener, Error> {
    let to_error = |error: io::Error| match error.kind() {
        io::ErrorKind::AddrInUse => Error::PortTaken { address: wanted.to_string(), flag },
        _ => Error::CannotListen { address: wanted.to_string(), flag, error },
    };
    let socket = ports.bind(wanted).await.map_err(to_error)?;
    let address = socket.local_addr().map_err(to_error)?;
    Ok(Listener { socket, address })
}
