//! The pool of Kafka connections to partition leaders that one HTTP caller uses to read topics and
//! share groups.
//!
//! A broker serves a connection's requests one after the other, so each request borrows a
//! connection for its sole use.

use purlin_base::env::sync::Mutex;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_client_core::cluster::TopicInfo;
use purlin_client_core::connection::Connection;
use purlin_client_core::{Cluster, Error};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const IDLE_CONNECTIONS_MAX: usize = 128;

#[derive(Default)]
struct Pool {
    idle: Mutex<Vec<(NodeId, Connection)>>,
    /// Until when the caller's quota forbids fetches from each leader.
    throttles: Mutex<BTreeMap<Option<NodeId>, Instant>>,
}

/// A handle to one session's pool of connections to leaders. A session is the Kafka client that one
/// caller's requests share.
#[derive(Clone)]
pub(crate) struct LeaderConnections {
    cluster: Arc<Cluster>,
    pool: Arc<Pool>,
}

/// The partitions that each node leads. Those without a leader are under `None`.
pub(crate) fn by_leader(topic: &TopicInfo) -> BTreeMap<Option<NodeId>, Vec<i32>> {
    let mut partitions_by_leader: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for (index, partition) in (0..).zip(&topic.partitions) {
        partitions_by_leader.entry(partition.leader).or_default().push(index);
    }
    partitions_by_leader
}

impl LeaderConnections {
    pub(crate) fn of(session: &crate::Session) -> Self {
        Self { cluster: Arc::clone(&session.cluster), pool: session.state() }
    }

    pub(crate) fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    pub(crate) async fn borrow(&self, node: Option<NodeId>) -> Result<Connection, Error> {
        let no_leader_error = || Error::refused("a partition", ErrorCode::LeaderNotAvailable, None);
        let node = node.ok_or_else(no_leader_error)?;
        {
            let mut idle = self.pool.idle.lock();
            idle.retain(|(_, connection)| !connection.is_closed());
            if let Some(index) = idle.iter().rposition(|(to, _)| *to == node) {
                return Ok(idle.remove(index).1);
            }
        }
        let broker = self.cluster.snapshot().brokers.remove(&node).ok_or_else(no_leader_error)?;
        Box::pin(self.cluster.open(&broker.address)).await
    }

    /// Returns a connection to the pool after a fetch. If the fetch was throttled, the connection
    /// is dropped and only the delay is recorded. The broker has muted such a connection, which
    /// would delay the next request to borrow it, such as a ShareAcknowledge.
    pub(crate) fn end_fetch(&self, node: Option<NodeId>, connection: Connection, throttle_ms: i32) {
        if let Ok(ms @ 1..) = u64::try_from(throttle_ms) {
            self.pool.throttles.lock().insert(node, Instant::now() + Duration::from_millis(ms));
        } else {
            self.return_connection(node, connection);
        }
    }

    /// How long the caller has to wait before its next fetch.
    pub(crate) fn throttle(&self, node: Option<NodeId>) -> Duration {
        let until = self.pool.throttles.lock().get(&node).copied();
        until.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()))
    }

    /// The longest [`Self::throttle`] of any leader.
    pub(crate) fn longest_throttle(&self) -> Duration {
        let until = self.pool.throttles.lock().values().max().copied();
        until.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()))
    }

    pub(crate) fn return_connection(&self, node: Option<NodeId>, connection: Connection) {
        let mut idle = self.pool.idle.lock();
        if idle.len() >= IDLE_CONNECTIONS_MAX {
            idle.remove(0);
        }
        idle.extend(node.zip(Some(connection)));
    }
}
