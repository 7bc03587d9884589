//! One caller's requests to the leaders of partitions.
//!
//! A broker serves a connection's requests one after the other, so each call borrows its own.

use futures::future::join_all;
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_client::cluster::TopicInfo;
use purlin_client::connection::Connection;
use purlin_client::internal::receipts::{Ack, Source};
use purlin_client::{Cluster, Error};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

const IDLE_CONNECTIONS_MAX: usize = 64;

/// One caller's calls with acknowledgements that are in flight together.
const ACK_CALLS_MAX: usize = 128;

/// How long acknowledgements are retried. It outlasts a failover.
const SETTLE_MAX: Duration = Duration::from_secs(20);

/// By partition.
pub(super) type Acks = BTreeMap<i32, Vec<Ack>>;

/// By partition, whether each acknowledgement is lost.
pub(super) type Results = BTreeMap<i32, Result<Vec<bool>, Error>>;

struct Pool {
    idle: Mutex<Vec<(NodeId, Connection)>>,
    /// Until when the caller's quota forbids takes from each leader.
    throttles: Mutex<BTreeMap<Option<NodeId>, Instant>>,
    ack_slots: Semaphore,
}

impl Default for Pool {
    fn default() -> Self {
        Self {
            idle: Mutex::default(),
            throttles: Mutex::default(),
            ack_slots: Semaphore::new(ACK_CALLS_MAX),
        }
    }
}

#[derive(Clone)]
pub(super) struct Leaders {
    cluster: Arc<Cluster>,
    pool: Arc<Pool>,
}

/// The partitions that each node leads. Those without a leader are under `None`.
pub(super) fn by_leader(topic: &TopicInfo) -> BTreeMap<Option<NodeId>, Vec<i32>> {
    let mut all: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for (index, partition) in (0..).zip(&topic.partitions) {
        all.entry(partition.leader).or_default().push(index);
    }
    all
}

impl Leaders {
    pub(super) fn of(session: &crate::Session) -> Self {
        Self { cluster: Arc::clone(&session.cluster), pool: session.state() }
    }

    pub(super) fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    pub(super) async fn borrow(&self, node: Option<NodeId>) -> Result<Connection, Error> {
        let absent = || Error::refused("a partition", ErrorCode::LeaderNotAvailable, None);
        let node = node.ok_or_else(absent)?;
        {
            let mut idle = self.pool.idle.lock();
            idle.retain(|(_, connection)| !connection.is_closed());
            if let Some(place) = idle.iter().rposition(|(to, _)| *to == node) {
                return Ok(idle.remove(place).1);
            }
        }
        let broker = self.cluster.snapshot().brokers.remove(&node).ok_or_else(absent)?;
        Box::pin(self.cluster.open(&broker.address)).await
    }

    /// Takes a connection back after a fetch. A throttled one is muted, and would hold up an
    /// acknowledgement, so only its delay is kept.
    pub(super) fn end_fetch(&self, node: Option<NodeId>, connection: Connection, throttle_ms: i32) {
        if let Ok(ms @ 1..) = u64::try_from(throttle_ms) {
            self.pool.throttles.lock().insert(node, Instant::now() + Duration::from_millis(ms));
        } else {
            self.give_back(node, connection);
        }
    }

    /// How long the caller has to wait before its next fetch.
    pub(super) fn throttle(&self, node: Option<NodeId>) -> Duration {
        let until = self.pool.throttles.lock().get(&node).copied();
        until.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()))
    }

    fn give_back(&self, node: Option<NodeId>, connection: Connection) {
        let mut idle = self.pool.idle.lock();
        if idle.len() >= IDLE_CONNECTIONS_MAX {
            idle.remove(0);
        }
        idle.extend(node.zip(Some(connection)));
    }

    /// Sends acknowledgements until each partition has a final result, or the time is up.
    pub(super) async fn settle(&self, source: &Source, mut open: Acks) -> Results {
        let silent = || Err(Error::refused("acknowledging", ErrorCode::RequestTimedOut, None));
        let mut results: Results = open.keys().map(|index| (*index, silent())).collect();
        let attempts = async {
            let mut cached =
                self.cluster.topic(&source.topic).filter(|it| it.id == source.topic_id);
            let mut backoff = self.cluster.backoff();
            loop {
                results.extend(self.attempt(source, cached.take(), &open).await);
                open.retain(|index, _| results[index].as_ref().is_err_and(Error::is_retriable));
                if open.is_empty() {
                    break;
                }
                backoff.wait().await;
            }
        };
        let _ = timeout(SETTLE_MAX, Box::pin(attempts)).await;
        results
    }

    async fn attempt(
        &self,
        source: &Source,
        cached: Option<Arc<TopicInfo>>,
        acks: &Acks,
    ) -> Results {
        let topic = match cached {
            Some(topic) => Ok(topic),
            None => self.cluster.require_topic(&source.topic).await,
        };
        let topic = match topic {
            Ok(topic) if topic.id == source.topic_id => topic,
            // The topic was deleted, and its locks with it.
            Ok(_) | Err(Error::UnknownTopic { .. }) => {
                return acks
                    .iter()
                    .map(|(index, acks)| (*index, Ok(vec![true; acks.len()])))
                    .collect();
            }
            Err(error) => return all_failed(acks, &error),
        };
        let mut parts: BTreeMap<Option<NodeId>, Acks> = BTreeMap::new();
        for (index, acks) in acks {
            let leader = topic.partition(*index).and_then(|partition| partition.leader);
            parts.entry(leader).or_default().insert(*index, acks.clone());
        }
        let calls = parts.into_iter().map(|(node, acks)| async move {
            self.send(source, node, &acks).await.unwrap_or_else(|error| all_failed(&acks, &error))
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn send(
        &self,
        source: &Source,
        node: Option<NodeId>,
        acks: &Acks,
    ) -> Result<Results, Error> {
        let _slot = self.pool.ack_slots.acquire().await;
        let connection = self.borrow(node).await?;
        let call = source.acknowledge(&connection, acks);
        let results = self.cluster.unless_gone(&connection, || vec![&*source.topic], call).await?;
        self.give_back(node, connection);
        Ok(results)
    }
}

fn all_failed(acks: &Acks, error: &Error) -> Results {
    acks.keys().map(|index| (*index, Err(error.clone()))).collect()
}
