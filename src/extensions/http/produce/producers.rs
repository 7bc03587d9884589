//! The pool of producer ids for HTTP writes that have no idempotency key.
//!
//! A batch has an id to itself for as long as it is in flight, so its sequence number never depends
//! on the outcome of another batch in flight. All callers of a node share the ids, so a partition's
//! log tracks one producer for each concurrent batch, rather than one for each caller.

use super::exchange::{BACKOFF_MS, Failure, StoredPosition, TopicClient};
use super::plan::ProducerStamp;
use bytes::Bytes;
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{PartitionId, PartitionIndex, Sequence};
use purlin_client_core::Error as ClientError;
use purlin_client_core::cluster::{Backoff, Retry};
use purlin_client_core::writer::{self, WriteOutcome};
use std::collections::HashMap;
use tokio::time::{Instant, timeout_at};

/// The pool is emptied when it has this many idle ids or partitions. That also clears out the ids
/// of deleted topics.
const IDLE_MAX: usize = 32_768;

/// A node's pool of producer ids.
#[derive(Default)]
pub(super) struct Producers(Mutex<IdleProducers>);

/// The producer ids that no batch has borrowed now.
#[derive(Default)]
struct IdleProducers {
    /// Each partition's idle ids, with their epochs and next sequence numbers.
    by_partition: HashMap<PartitionId, Vec<ProducerStamp>>,
    /// The number of idle ids over all partitions.
    count: usize,
}

impl IdleProducers {
    fn take(&mut self, partition_id: PartitionId) -> Option<ProducerStamp> {
        self.by_partition.get_mut(&partition_id)?.pop().inspect(|_| self.count -= 1)
    }

    fn put(&mut self, partition_id: PartitionId, next: ProducerStamp) {
        if self.count.max(self.by_partition.len()) >= IDLE_MAX {
            *self = Self::default();
        }
        self.by_partition.entry(partition_id).or_default().push(next);
        self.count += 1;
    }
}

impl Producers {
    /// Sends a batch under an idle or new producer id. `build` returns the number of records and
    /// the batch.
    pub(super) async fn send(
        &self,
        client: &TopicClient,
        partition: i32,
        build: &(dyn Fn(ProducerStamp) -> (i32, Bytes) + Sync),
        deadline: Instant,
    ) -> Result<StoredPosition, Failure> {
        let partition_id = PartitionId::new(client.topic.id, PartitionIndex(partition));
        let mut idle = self.0.lock().take(partition_id);
        loop {
            let stamp = match idle {
                Some(stamp) => stamp,
                None => Box::pin(allocate(client, partition, deadline)).await?,
            };
            let (count, batch) = build(stamp);
            let result = client.send(partition, batch, deadline).await;
            match &result {
                Ok(_) => self.0.lock().put(
                    partition_id,
                    ProducerStamp { sequence: stamp.sequence.plus(count), ..stamp },
                ),
                // The log rejected the pooled id's sequence, so the batch is retried once under a
                // new id. That is safe, because a log that had the batch would have reported a
                // duplicate.
                Err(failure) if is_outdated(failure) && idle.take().is_some() => continue,
                // The batch may have been stored, so the id is dropped. If the id were reused, the
                // next batch would have the same sequence, and the log could discard that batch as
                // a duplicate.
                Err(failure) if failure.may_be_stored => {}
                Err(_) => self.0.lock().put(partition_id, stamp),
            }
            return result;
        }
    }
}

/// Whether the log disagrees about the id's earlier batches, as after a loss of records.
fn is_outdated(failure: &Failure) -> bool {
    WriteOutcome::of(&failure.cause) == WriteOutcome::SequenceError
}

/// Asks the cluster for a new producer id, and retries until `deadline`.
async fn allocate(
    client: &TopicClient,
    partition: i32,
    deadline: Instant,
) -> Result<ProducerStamp, ClientError> {
    let request = writer::producer_id_request();
    let refusal = |code| client.refusal(partition, code, Some("the cluster gave no producer id"));
    let attempt = || async {
        let response = client.session.cluster.ask_any(&request).await?;
        match response.error_code {
            ErrorCode::None => Ok(ProducerStamp {
                id: response.producer_id,
                epoch: response.producer_epoch,
                sequence: Sequence(0),
            }),
            code => Err(refusal(code)),
        }
    };
    let retry = Retry::new(Backoff::new(BACKOFF_MS), deadline - Instant::now());
    timeout_at(deadline, retry.run(attempt))
        .await
        .map_err(|_| refusal(ErrorCode::RequestTimedOut))?
}
