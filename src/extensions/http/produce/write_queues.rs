//! Combines one caller's concurrent HTTP writes to a partition into batches. Writes with
//! idempotency keys need a batch each, and share only the Produce request.
//!
//! There is no linger time: writes queue only while a batch is in flight. The tasks that send a
//! queue's batches are its senders. The queue and its senders end once it is empty.

use super::Records;
use super::exchange::{Failure, StoredPosition, TopicClient};
use super::plan::{self, BatchPlan, ProducerStamp};
use super::producers::Producers;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{TimestampMs, TopicId};
use purlin_client_core::writer::WriteOutcome;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The most batches of one queue that may be in flight.
const SENDERS_MAX: usize = 8;

/// Once this many bytes are queued, another sender starts, without waiting for the batches in
/// flight.
const PARALLEL_BYTES_MIN: usize = 64 * 1024;

/// Records of one HTTP request that fit one batch, and wait to be sent.
pub(super) struct Write {
    /// All records of the HTTP request.
    pub(super) records: Arc<Records>,
    /// Which of those records this write has, with their partition and size.
    pub(super) part: BatchPlan,
    /// The producer id, epoch and sequence derived from the write's idempotency key, if it has one.
    pub(super) stamp: Option<ProducerStamp>,
    /// The timestamp for records that have none of their own.
    pub(super) now: TimestampMs,
    pub(super) deadline: Instant,
    /// Returns the result to the HTTP request.
    pub(super) done: oneshot::Sender<Result<StoredPosition, Failure>>,
}

impl Write {
    fn finish(self, result: Result<StoredPosition, Failure>) {
        // The HTTP request reuses the records' memory reservation for its response, which works
        // only if no write still holds the records. So they are dropped before the result is sent.
        drop(self.records);
        let _ = self.done.send(result);
    }
}

/// Identifies a queue. Only writes that agree on all of these fields are sent together.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct WriteKey {
    topic: TopicId,
    partition: i32,
    /// Whether the writes have idempotency keys.
    has_keys: bool,
    /// The topic's partition count when the writes were partitioned. A Produce request reports one
    /// count to the leader, so writes with different counts cannot share it.
    partition_count: usize,
}

/// The queues of one caller.
#[derive(Default)]
pub(super) struct WriteQueues(Mutex<HashMap<WriteKey, WriteQueue>>);

/// The waiting writes to one partition. The memory budget bounds the queue, since each write holds
/// its request's reservation.
#[derive(Default)]
struct WriteQueue {
    queue: VecDeque<Write>,
    /// The total size of the writes in `queue`.
    bytes: usize,
    /// The bytes that fit in one batch, by the topic's rules at the latest write.
    capacity: usize,
    /// The number of sender tasks that are running for this queue.
    senders: usize,
}

impl WriteQueues {
    /// Queues a write, and starts a sender if there is none or the queue is large.
    pub(super) fn push(self: Arc<Self>, client: &TopicClient, write: Write) {
        let partition = write.part.partition;
        let has_keys = write.stamp.is_some();
        let partition_count = client.topic.leaders.len();
        let write_key = WriteKey { topic: client.topic.id, partition, has_keys, partition_count };
        let mut queues = self.0.lock();
        let pending = queues.entry(write_key).or_default();
        pending.capacity = plan::capacity(&client.topic);
        pending.bytes += write.part.bytes;
        pending.queue.push_back(write);
        if pending.senders == 0
            || (pending.senders < SENDERS_MAX && pending.bytes >= PARALLEL_BYTES_MIN)
        {
            pending.senders += 1;
            drop(queues);
            match has_keys {
                true => {
                    drop(spawn::spawn("http-write", self.drain_keyed(client.clone(), write_key)))
                }
                false => drop(spawn::spawn("http-write", self.drain(client.clone(), write_key))),
            }
        }
    }

    /// Takes the writes of the next batch. `None` means that the queue is empty. The calling sender
    /// has then been removed from `senders`, and must end.
    fn take(&self, write_key: WriteKey) -> Option<Vec<Write>> {
        let mut queues = self.0.lock();
        let pending = queues.get_mut(&write_key)?;
        let mut writes = Vec::new();
        let mut bytes = 0;
        while pending
            .queue
            .front()
            .is_some_and(|next| bytes == 0 || bytes + next.part.bytes <= pending.capacity)
        {
            let write = pending.queue.pop_front()?;
            pending.bytes -= write.part.bytes;
            if !write.done.is_closed() {
                bytes += write.part.bytes;
                writes.push(write);
            }
        }
        if !writes.is_empty() {
            return Some(writes);
        }
        pending.senders -= 1;
        if pending.senders == 0 {
            queues.remove(&write_key);
        }
        None
    }

    /// Runs one sender for writes with idempotency keys, each of which is its own batch.
    async fn drain_keyed(self: Arc<Self>, client: TopicClient, write_key: WriteKey) {
        while let Some(writes) = self.take(write_key) {
            let batches = writes
                .iter()
                .map(|write| write.part.batch(write.records.list(), write.now, write.stamp))
                .collect();
            let results =
                client.send_each(write_key.partition, batches, last_deadline(&writes)).await;
            for (write, result) in writes.into_iter().zip(results) {
                write.finish(result);
            }
        }
    }

    /// Runs one sender for writes without idempotency keys, and combines them into batches.
    async fn drain(self: Arc<Self>, client: TopicClient, write_key: WriteKey) {
        let producers = client.port.state::<Producers>();
        let mut split_batches = Vec::new();
        while let Some(mut writes) = split_batches.pop().or_else(|| self.take(write_key)) {
            let build = |stamp| {
                let bytes = writes.iter().map(|write| write.part.bytes).sum();
                let mut batch = plan::builder(bytes, Some(stamp));
                for Write { part, records, now, .. } in &writes {
                    part.append_to(&mut batch, records.list(), *now);
                }
                (batch.count(), batch.build())
            };
            let mut result =
                producers.send(&client, write_key.partition, &build, last_deadline(&writes)).await;
            if writes.len() > 1 && result.as_ref().is_err_and(is_caused_by_records) {
                split_batches.extend([writes.split_off(writes.len() / 2), writes]);
                continue;
            }
            for write in writes {
                let count = write.part.indexes.len();
                write.finish(result.clone());
                result = result.map(|stored| stored.plus(count));
            }
        }
    }
}

fn last_deadline(writes: &[Write]) -> Instant {
    writes.iter().map(|write| write.deadline).max().unwrap_or_else(Instant::now)
}

/// Whether a batch was refused because of some of its records, as after a change of the topic's
/// settings. The batch is then split, so that the other writes can succeed.
fn is_caused_by_records(failure: &Failure) -> bool {
    let outcome = WriteOutcome::of(&failure.cause);
    !failure.may_be_stored
        && matches!(outcome, WriteOutcome::InvalidRecords | WriteOutcome::TooLarge)
}
