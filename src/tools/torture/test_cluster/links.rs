//! The network between the nodes of the torture test, and the faults that are injected into it. It
//! uses Linux network namespaces, or TCP relays (proxies) on the loopback interface.

use crate::network::Network;
use crate::relay::Relays;
use std::io;
use std::time::{Duration, Instant};

/// The links between nodes, and from clients to them.
#[derive(Debug)]
pub(crate) enum Links {
    /// Each node has a namespace of its own.
    Namespaces(Network),
    /// The nodes share the loopback, behind relays.
    Relayed(Relays),
}

impl Links {
    /// A node's host, its ports (Kafka, RPC, admin, HTTP), and the host of the TCP relay that
    /// simulates its network faults. No relay is returned with namespaces, or if `is_direct` says
    /// that the caller bypasses it.
    pub(super) fn endpoints(
        &self,
        node: usize,
        is_direct: bool,
    ) -> (String, [u16; 4], Option<String>) {
        match self {
            Self::Namespaces(_) => (Network::address(node), [9092, 9192, 9644, 8082], None),
            Self::Relayed(relays) => (
                relays.listen_host(node),
                relays.ports(),
                (!is_direct).then(|| relays.address(node)),
            ),
        }
    }

    /// Drops all packets from `from` to `to`.
    pub(crate) fn drop_packets(&self, from: usize, to: usize) -> io::Result<()> {
        match self {
            Self::Namespaces(network) => network.drop_packets(from, to),
            Self::Relayed(relays) => {
                relays.drop_packets(from, to);
                Ok(())
            }
        }
    }

    /// Drops all packets between the two nodes, in both directions.
    pub(crate) fn cut(&self, first_node: usize, other: usize) -> io::Result<()> {
        self.drop_packets(first_node, other)?;
        self.drop_packets(other, first_node)
    }

    /// Drops all packets from clients to the node.
    pub(crate) fn drop_packets_of_clients(&self, to: usize) -> io::Result<()> {
        match self {
            Self::Namespaces(network) => network.drop_packets_of_clients(to),
            Self::Relayed(relays) => {
                relays.drop_packets_of_clients(to);
                Ok(())
            }
        }
    }

    /// Loses `percent` percent of the packets to the node. Relays delay them instead.
    pub(crate) fn lose_packets(&self, to: usize, percent: u8) -> io::Result<()> {
        match self {
            Self::Namespaces(network) => network.lose_packets(to, percent),
            Self::Relayed(relays) => {
                relays.lose_packets(to, percent);
                Ok(())
            }
        }
    }

    /// Limits the node's incoming traffic to `kbytes_per_second`.
    pub(crate) fn slow_down(&self, to: usize, kbytes_per_second: u32) -> io::Result<()> {
        match self {
            Self::Namespaces(network) => network.slow_down(to, kbytes_per_second),
            Self::Relayed(relays) => {
                relays.slow_down(to, kbytes_per_second);
                Ok(())
            }
        }
    }

    /// Limits the traffic from each other node to `bytes_per_second`, up to the time `until`.
    pub(crate) fn slow_peers(
        &self,
        to: usize,
        bytes_per_second: u32,
        until: Instant,
    ) -> io::Result<()> {
        match self {
            Self::Namespaces(_) => Err(io::Error::other("only relays can slow links for a time")),
            Self::Relayed(relays) => {
                relays.slow_peers(to, bytes_per_second, until.into());
                Ok(())
            }
        }
    }

    /// Sets the round-trip time between nodes.
    pub(crate) fn delay(&self, round_trip: Duration) -> io::Result<()> {
        match self {
            Self::Namespaces(_) => Err(io::Error::other("only relays can delay links")),
            Self::Relayed(relays) => {
                relays.delay(round_trip);
                Ok(())
            }
        }
    }

    /// Removes all network faults.
    pub(crate) fn heal(&self) -> io::Result<()> {
        match self {
            Self::Namespaces(network) => network.heal(),
            Self::Relayed(relays) => {
                relays.heal();
                Ok(())
            }
        }
    }
}
