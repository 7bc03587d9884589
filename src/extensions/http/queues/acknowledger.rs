//! Sends an HTTP caller's acknowledgements of share-group records to the leaders of their
//! partitions, and retries them through a failover.
//!
//! A `Source` names the topic and the share group that the records came from.

use crate::leaders::LeaderConnections;
use crate::{Host, Session};
use futures::future::join_all;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_client_core::Error;
use purlin_client_core::cluster::TopicInfo;
use purlin_client_core::receipts::{Ack, Source};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The most acknowledgement requests that one caller may have in flight to leaders.
const ACK_CALLS_MAX: usize = 128;

/// How long acknowledgements are retried. It outlasts a failover.
const ACK_TIMEOUT: Duration = Duration::from_secs(20);

/// Acknowledgements, by partition.
pub(super) type Acks = BTreeMap<i32, Vec<Ack>>;

/// For each partition, an error or one flag for each acknowledgement. The flag is true if the
/// acknowledgement came too late, because the record's lock was already lost.
pub(super) type Results = BTreeMap<i32, Result<Vec<bool>, Error>>;

/// Limits one caller's requests in flight to `ACK_CALLS_MAX`.
struct AckPermits(Semaphore);

impl Default for AckPermits {
    fn default() -> Self {
        Self(Semaphore::new(ACK_CALLS_MAX))
    }
}

/// Sends the acknowledgements of one caller.
pub(super) struct Acknowledger {
    leaders: LeaderConnections,
    permits: Arc<AckPermits>,
}

impl Acknowledger {
    pub(super) fn of(session: &Session) -> Self {
        Self { leaders: LeaderConnections::of(session), permits: session.state() }
    }

    /// Sends acknowledgements until each partition has a final result, or the time is up.
    pub(super) async fn acknowledge_all(
        &self,
        host: &dyn Host,
        source: &Source,
        mut pending: Acks,
    ) -> Results {
        let timed_out = || Err(Error::refused("acknowledging", ErrorCode::RequestTimedOut, None));
        let mut results: Results = pending.keys().map(|index| (*index, timed_out())).collect_tree();
        let attempts = async {
            let mut cached = self
                .leaders
                .cluster()
                .topic(&source.topic)
                .filter(|topic| topic.id == source.topic_id);
            let mut backoff = self.leaders.cluster().backoff();
            loop {
                results.extend(self.attempt(host, source, cached.take(), &pending).await);
                pending.retain(|index, _| results[index].as_ref().is_err_and(Error::is_retriable));
                if pending.is_empty() {
                    break;
                }
                backoff.wait().await;
            }
        };
        let _ = timeout(ACK_TIMEOUT, Box::pin(attempts)).await;
        results
    }

    /// Sends `acks` to their leaders once. Without `cached` metadata, it looks the topic up first.
    async fn attempt(
        &self,
        host: &dyn Host,
        source: &Source,
        cached: Option<Arc<TopicInfo>>,
        acks: &Acks,
    ) -> Results {
        let topic = match cached {
            Some(topic) => Ok(topic),
            None => self.leaders.cluster().require_topic(&source.topic).await,
        };
        let topic = match topic {
            Ok(topic) if topic.id == source.topic_id => topic,
            Ok(_) | Err(Error::UnknownTopic { .. }) => {
                if !is_deleted(host, source).await {
                    let stale_metadata_error =
                        Error::refused("acknowledging", ErrorCode::LeaderNotAvailable, None);
                    return all_failed(acks, &stale_metadata_error);
                }
                // The topic was deleted, so every lock is reported as lost.
                return acks
                    .iter()
                    .map(|(index, acks)| (*index, Ok(vec![true; acks.len()])))
                    .collect_tree();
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
        join_all(calls).await.into_iter().flatten().collect_tree()
    }

    /// Sends one request to the leader `node`, which is `None` for partitions without a leader.
    async fn send(
        &self,
        source: &Source,
        node: Option<NodeId>,
        acks: &Acks,
    ) -> Result<Results, Error> {
        let _permit = self.permits.0.acquire().await;
        let connection = self.leaders.borrow(node).await?;
        let call = source.acknowledge(&connection, acks);
        let results =
            self.leaders.cluster().unless_gone(&connection, || vec![&*source.topic], call).await?;
        self.leaders.return_connection(node, connection);
        Ok(results)
    }
}

/// Whether the topic was deleted or re-created. This node first catches up with the metadata
/// quorum, because the topic may be so new that this node has not heard of it.
async fn is_deleted(host: &dyn Host, source: &Source) -> bool {
    host.catch_up().await.is_ok()
        && host.topic(&source.topic).is_none_or(|topic| topic.id != source.topic_id)
}

fn all_failed(acks: &Acks, error: &Error) -> Results {
    acks.keys().map(|index| (*index, Err(error.clone()))).collect_tree()
}
