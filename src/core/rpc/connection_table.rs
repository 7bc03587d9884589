//! Tracks which process incarnation holds each node id, and its open connections.
//!
//! An incarnation is one run of a node's process. Its id is new at each start.
//!
//! Invariant: all registered connections of a node id are with one incarnation, so a node never
//! talks to two processes with the same id.

use super::frame_semaphore::FrameSemaphore;
use super::handshake::Class;
use super::protocol::Protocol;
use super::transport::CloseSignal;
use purlin_base::env::budget::Budget;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{IncarnationId, NodeId};
use purlin_security::trust::Trust;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::broadcast;

/// How many disconnections a subscriber may leave unread before it loses the oldest.
const RPC_EVENTS_MAX: usize = 1_024;

/// The other node or the network has ended a connection. Those that this node closes are not
/// reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disconnected {
    /// The other node.
    pub node: NodeId,
    /// The incarnation of the process at the other end.
    pub incarnation: IncarnationId,
    /// Where it is reached, as `host:port`.
    pub rpc: String,
    /// What the connection was for.
    pub class: Class,
}

/// The table of open connections by node, with the settings that all connections share.
#[derive(Debug)]
pub(super) struct ConnectionTable {
    table: Mutex<Table>,
    events: broadcast::Sender<Disconnected>,
    /// How connections are authenticated, on a secure node.
    pub(super) trust: Option<Arc<Trust>>,
    /// Which versions new connections are offered.
    pub(super) protocol: Mutex<Protocol>,
    /// The rpc address of the last member that was refused because it shares no protocol version
    /// with this node.
    pub(super) last_incompatible_caller: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct Table {
    /// The number that was given to the most recent connection.
    last_connection_number: u64,
    /// A frame is huge if it is larger than this memory budget. Connections receive such frames one
    /// at a time. With `None`, they do not wait for each other.
    huge_frame_budget: Option<Budget>,
    nodes: BTreeMap<NodeId, Entry>,
}

/// The open connections with one node's process.
#[derive(Debug)]
struct Entry {
    incarnation: IncarnationId,
    /// Where the process is reached, as `host:port`.
    rpc: String,
    /// The signal that closes each connection, by the connection's number.
    connections: BTreeMap<u64, CloseSignal>,
}

/// Another incarnation that holds the node id.
#[derive(Debug)]
pub(super) struct CompetingIncarnation {
    pub(super) incarnation: IncarnationId,
    pub(super) rpc: String,
}

/// A connection's entry in the table, which is removed when this is dropped.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    connection_table: Arc<ConnectionTable>,
    number: u64,
    /// The event to report if the connection is lost.
    disconnection: Disconnected,
}

/// The reason that is recorded when this node closes a connection. Such an end is not reported.
pub(super) const CLOSED_LOCALLY: &str = "closed by this node";

impl ConnectionTable {
    pub(super) fn new(trust: Option<Arc<Trust>>) -> Arc<Self> {
        let (events, _) = broadcast::channel(RPC_EVENTS_MAX);
        Arc::new(Self {
            table: Mutex::default(),
            events,
            trust,
            protocol: Mutex::default(),
            last_incompatible_caller: Mutex::default(),
        })
    }

    /// The oldest and the newest protocol version to offer now.
    pub(super) fn versions(&self) -> (u16, u16) {
        self.protocol.lock().versions()
    }

    /// Makes new connections receive frames larger than `frame_bytes` one at a time.
    pub(super) fn limit_concurrent_frames_above(&self, frame_bytes: usize) {
        self.table.lock().huge_frame_budget = Some(Budget::new(frame_bytes));
    }

    pub(super) fn events(&self) -> broadcast::Receiver<Disconnected> {
        self.events.subscribe()
    }

    /// Registers a connection with `node`, unless another incarnation has open ones.
    pub(super) fn claim(
        self: &Arc<Self>,
        node: NodeId,
        incarnation: IncarnationId,
        rpc: &str,
        class: Class,
        close_signal: CloseSignal,
    ) -> Result<ConnectionSlot, CompetingIncarnation> {
        let mut table = self.table.lock();
        table.last_connection_number += 1;
        let number = table.last_connection_number;
        let entry = table.nodes.entry(node).or_insert_with(|| Entry {
            incarnation,
            rpc: rpc.to_owned(),
            connections: BTreeMap::new(),
        });
        if entry.incarnation != incarnation {
            return Err(CompetingIncarnation {
                incarnation: entry.incarnation,
                rpc: entry.rpc.clone(),
            });
        }
        entry.connections.insert(number, close_signal);
        let disconnection = Disconnected { node, incarnation, rpc: entry.rpc.clone(), class };
        Ok(ConnectionSlot { connection_table: Arc::clone(self), number, disconnection })
    }

    /// All nodes with open connections.
    #[cfg(test)]
    pub(super) fn all(&self) -> Vec<(NodeId, IncarnationId)> {
        self.table.lock().nodes.iter().map(|(node, entry)| (*node, entry.incarnation)).collect()
    }

    /// The nodes with open connections.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.table.lock().nodes.keys().copied().collect()
    }

    /// Closes all connections with `node`. If `incarnation` is given, it does so only if the
    /// connections are with that incarnation.
    pub(super) fn evict(&self, node: NodeId, incarnation: Option<IncarnationId>) {
        let evicted = {
            let mut table = self.table.lock();
            let registered = table.nodes.get(&node).map(|entry| entry.incarnation);
            if registered.is_some() && (incarnation.is_none() || incarnation == registered) {
                table.nodes.remove(&node)
            } else {
                None
            }
        };
        for close_signal in evicted.into_iter().flat_map(|entry| entry.connections.into_values()) {
            close_signal.set(CLOSED_LOCALLY.to_owned());
        }
    }
}

impl ConnectionSlot {
    /// The handle by which this connection waits for other connections before it receives a huge
    /// frame.
    pub(super) fn frame_semaphore(&self) -> FrameSemaphore {
        FrameSemaphore::new(self.connection_table.table.lock().huge_frame_budget.clone())
    }

    /// Removes the entry, and reports the disconnection unless this node caused it.
    pub(super) fn release_and_report(self, close_signal: &CloseSignal) {
        if close_signal.reason() != Some(CLOSED_LOCALLY) {
            // The send fails if there is no subscriber, as while the node starts or stops.
            let _ = self.connection_table.events.send(self.disconnection.clone());
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut table = self.connection_table.table.lock();
        if let Some(entry) = table.nodes.get_mut(&self.disconnection.node) {
            entry.connections.remove(&self.number);
            if entry.connections.is_empty() {
                table.nodes.remove(&self.disconnection.node);
            }
        }
    }
}
