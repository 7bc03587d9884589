//! Holds a producer's batches for each partition, from their first record until they complete.
//!
//! Invariants:
//! - The batches of a partition have ascending numbers; they wait in that order, and a batch that
//!   comes back to be sent again goes in front of all later ones.
//! - A batch keeps its producer id and sequence (its *stamp*) across retries, so that the broker
//!   recognises a duplicate. It gets a new stamp only if the broker has said that it did not store
//!   the batch.
//! - A batch that is sent again is the only one of its partition in flight.
//!
//! The *sender* is the task that takes batches from here and sends them. A batch is *resolved* once
//! it is acknowledged or has failed.

use super::batch::{Batch, BatchOrder, ProducerSequence};
use super::outcome::{Acknowledged, Delivery};
use super::transaction::{Session, Transaction};
use super::{ProducerOptions, ProducerRecord, Totals};
use crate::Error;
use crate::cluster::TopicInfo;
use crate::partitioner::Partitioner;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::rng;
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence, TopicId};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Accumulator {
    pub(super) options: ProducerOptions,
    /// The state of the transactional id. `None` unless the producer is transactional.
    pub(super) session: Option<Arc<Session>>,
    pub(super) state: Mutex<State>,
    /// Wakes the sender.
    pub(super) work: Notify,
    /// Wakes the callers of `flush` when a batch is resolved.
    batch_resolved: Notify,
    /// The free buffer memory, with one permit for each byte.
    memory: Arc<Semaphore>,
    /// The number of live [`SkipLingerGuard`] guards.
    linger_skippers: AtomicUsize,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) topics: HashMap<Arc<str>, TopicQueue>,
    /// For each unresolved batch, by number, how many of its parts remain. A batch has several
    /// parts after it was split for being too large.
    unresolved: BTreeMap<u64, usize>,
    next_batch_number: u64,
    /// Whether the producer was closed, and so accepts no more records.
    pub(super) closed: bool,
    /// The counts of acknowledged and failed records, and the first error.
    pub(super) totals: Totals,
    /// The producer id for partitions that have none yet.
    pub(super) identity: Option<Identity>,
    /// The state of the open transaction. It stays empty without a [`Session`].
    pub(super) transaction: Transaction,
}

/// A producer id and its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
}

#[derive(Debug)]
pub(super) struct TopicQueue {
    pub(super) id: TopicId,
    pub(super) partitions: Vec<PartitionQueue>,
    /// The partition for records without a key. It changes once it has got a batch's worth of
    /// bytes.
    sticky_partition: usize,
    /// The bytes that have gone to `sticky_partition` since it was chosen.
    sticky_bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct PartitionQueue {
    /// The batches that wait to be sent, oldest first.
    pub(super) waiting: VecDeque<Batch>,
    /// The batches in flight.
    pub(super) in_flight: BTreeSet<BatchOrder>,
    /// Whether the batch in flight is a retry. No other batch is sent while it is.
    pub(super) is_retry_in_flight: bool,
    /// The producer id and epoch with which the partition's batches are stamped.
    pub(super) identity: Option<Identity>,
    /// The producer id under which the partition last stored a batch. Only one batch is sent at a
    /// time until it equals `identity`. Brokers accept any first sequence from an id that they do
    /// not know, so a second batch could overtake a first that was refused (KAFKA-14359).
    pub(super) last_stored_identity: Option<Identity>,
    /// The first sequence number of the next batch that is stamped.
    pub(super) next_sequence: Sequence,
    /// Size of the newest batch: the next one is likely to become as large.
    capacity_hint: usize,
    /// Nothing is sent before this moment, after an error.
    pub(super) paused_until: Option<Instant>,
}

/// While it lives, batches are sent without lingering, because a caller waits for memory or
/// for a flush.
pub(super) struct SkipLingerGuard<'a>(&'a Accumulator);

impl Drop for SkipLingerGuard<'_> {
    fn drop(&mut self) {
        self.0.linger_skippers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Accumulator {
    pub(super) fn new(
        options: ProducerOptions,
        memory: Arc<Semaphore>,
        session: Option<Arc<Session>>,
    ) -> Self {
        Self {
            options,
            session,
            state: Mutex::default(),
            work: Notify::new(),
            batch_resolved: Notify::new(),
            memory,
            linger_skippers: AtomicUsize::new(0),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("invariant: nothing panics under this lock")
    }

    pub(super) fn has_topic(&self, topic: &str) -> bool {
        self.lock().topics.contains_key(topic)
    }

    /// Records a topic's id and number of partitions.
    pub(super) fn update_topic(&self, topic: &TopicInfo) {
        let mut state = self.lock();
        let queue = state.topics.entry(Arc::from(topic.name.as_str())).or_insert_with(|| {
            let sticky_partition = rng::positive_i32() as usize % topic.partitions.len().max(1);
            TopicQueue { id: topic.id, partitions: Vec::new(), sticky_partition, sticky_bytes: 0 }
        });
        queue.id = topic.id;
        // Partitions are only ever added.
        if topic.partitions.len() > queue.partitions.len() {
            queue.partitions.resize_with(topic.partitions.len(), PartitionQueue::default);
        }
    }

    pub(super) fn skip_linger(&self) -> SkipLingerGuard<'_> {
        self.linger_skippers.fetch_add(1, Ordering::Relaxed);
        self.work.notify_one();
        SkipLingerGuard(self)
    }

    /// Adds a record to its partition's open batch. `memory` is the number of buffer bytes that the
    /// caller has reserved for it, as permits of the semaphore `Self::memory`.
    pub(super) fn append(&self, record: ProducerRecord, memory: usize) -> Result<Delivery, Error> {
        let timestamp_ms = record.timestamp_ms.unwrap_or_else(|| SystemClock.now().0);
        let mut guard = self.lock();
        let state = &mut *guard;
        if state.closed {
            return Err(Error::Closed);
        }
        let Some(topic) = state.topics.get_mut(&record.topic) else {
            return Err(Error::Closed);
        };
        let partitioner = self.options.partitioner;
        let partition =
            topic.choose_partition(&record, partitioner, memory, self.options.batch_bytes)?;
        let queue = &mut topic.partitions[partition];
        let fits = |batch: &Batch| batch.is_open() && batch.fits(memory, self.options.batch_bytes);
        let needs_new_batch = !queue.waiting.back().is_some_and(fits);
        if needs_new_batch {
            if let Some(full) = queue.waiting.back_mut() {
                full.close();
            }
            let number = state.next_batch_number;
            state.next_batch_number += 1;
            state.unresolved.insert(number, 1);
            let mut batch = Batch::open(number, self.options.compression, queue.capacity_hint);
            batch.is_transactional = self.session.is_some();
            queue.waiting.push_back(batch);
        }
        let batch = queue.waiting.back_mut().expect("invariant: one was pushed if there was none");
        let index = batch.append(&record, timestamp_ms, memory);
        queue.capacity_hint = batch.bytes();
        let full = queue.capacity_hint >= self.options.batch_bytes;
        let delivery = Delivery { outcome: batch.outcome.clone(), index };
        if full {
            batch.close();
        }
        drop(guard);
        if needs_new_batch || full {
            self.work.notify_one();
        }
        Ok(delivery)
    }

    /// Whether batches are sent without waiting for `linger_ms`.
    pub(super) fn is_skipping_linger(&self, state: &State) -> bool {
        state.closed || self.linger_skippers.load(Ordering::Relaxed) > 0
    }

    pub(super) async fn flush(&self) {
        let last = self.lock().next_batch_number;
        let _skip_linger = self.skip_linger();
        loop {
            let woken = self.batch_resolved.notified();
            if self.lock().unresolved.keys().next().is_none_or(|oldest| *oldest >= last) {
                return;
            }
            woken.await;
        }
    }

    /// Starts a transaction. Every batch of the previous one must be resolved.
    pub(super) fn begin_transaction(&self, identity: Identity) {
        let mut state = self.lock();
        state.identity = Some(identity);
        state.transaction = Transaction::default();
    }

    pub(super) fn transaction_failure(&self) -> Option<Error> {
        self.lock().transaction.failure.clone()
    }

    /// Makes the sender drop the transaction's unsent batches.
    pub(super) fn fail_transaction(&self, error: Error) {
        self.lock().transaction.failure.get_or_insert(error);
        self.work.notify_one();
    }

    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.work.notify_one();
    }

    pub(super) fn totals(&self) -> Totals {
        self.lock().totals.clone()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().unresolved.is_empty()
    }

    /// Completes a batch: notifies its deliveries, updates the totals, and releases its memory.
    pub(super) fn resolve(
        &self,
        state: &mut State,
        batch: Batch,
        result: Result<Acknowledged, Error>,
    ) {
        let count = batch.count();
        match &result {
            Ok(_) => {
                state.totals.acknowledged += u64::from(count);
                state.totals.batches += 1;
                state.totals.batch_bytes += batch.bytes() as u64;
            }
            Err(error) => {
                state.totals.failed += u64::from(count);
                state.totals.first_error.get_or_insert_with(|| error.clone());
                if let Some(session) = &self.session {
                    state.transaction.failure.get_or_insert_with(|| error.clone());
                    self.work.notify_one();
                    if batch.stamp.is_some() {
                        session.require_new_epoch();
                    }
                }
            }
        }
        batch.outcome.resolve(batch.first_index, count, result);
        if let Some(parts) = state.unresolved.get_mut(&batch.number) {
            *parts -= 1;
            if *parts == 0 {
                state.unresolved.remove(&batch.number);
            }
        }
        self.memory.add_permits(batch.memory);
        self.batch_resolved.notify_waiters();
    }
}

impl State {
    /// Registers that a batch became two.
    pub(super) fn split(&mut self, number: u64) {
        if let Some(parts) = self.unresolved.get_mut(&number) {
            *parts += 1;
        }
    }
}

impl TopicQueue {
    fn choose_partition(
        &mut self,
        record: &ProducerRecord,
        partitioner: Partitioner,
        bytes: usize,
        batch_bytes: usize,
    ) -> Result<usize, Error> {
        let count = self.partitions.len();
        if let Some(partition) = record.partition {
            return usize::try_from(partition).ok().filter(|index| *index < count).ok_or_else(
                || Error::UnknownPartition { topic: record.topic.to_string(), partition, count },
            );
        }
        if let Some(partition) = partitioner.by_key(record.key.as_deref(), count) {
            return Ok(partition.0 as usize);
        }
        let chosen = self.sticky_partition % count;
        if partitioner == Partitioner::RoundRobin {
            self.sticky_partition = (chosen + 1) % count;
            return Ok(chosen);
        }
        self.sticky_bytes += bytes;
        if self.sticky_bytes >= batch_bytes && count > 1 {
            let step = 1 + rng::positive_i32() as usize % (count - 1);
            self.sticky_partition = (chosen + step) % count;
            self.sticky_bytes = 0;
        }
        Ok(chosen)
    }
}

impl PartitionQueue {
    /// Puts a batch that has to be sent again back into the queue, in its original order.
    pub(super) fn requeue(&mut self, batch: Batch) {
        let index = self.waiting.iter().position(|other| other.order() > batch.order());
        self.waiting.insert(index.unwrap_or(self.waiting.len()), batch);
    }

    /// Whether an earlier batch than this one is waiting or in flight.
    pub(super) fn has_earlier_batch(&self, batch: &Batch) -> bool {
        self.in_flight.first().is_some_and(|first| *first < batch.order())
            || self.waiting.front().is_some_and(|front| front.order() < batch.order())
    }

    /// Assigns the next sequence numbers to a batch of `count` records.
    pub(super) fn stamp(&mut self, identity: Identity, count: u32) -> ProducerSequence {
        if self.identity != Some(identity) {
            self.identity = Some(identity);
            self.next_sequence = Sequence(0);
        }
        let sequence = self.next_sequence;
        // A batch holds far fewer than 2^31 records.
        self.next_sequence = sequence.plus(count as i32);
        ProducerSequence { identity, sequence }
    }
}
