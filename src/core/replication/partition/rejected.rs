//! Keeps an idempotent producer's batches in order after one was rejected with a retriable error.
//!
//! The batches in flight behind it get a retriable error too. Without that, they would fail with
//! OUT_OF_ORDER_SEQUENCE_NUMBER, on which librdkafka changes its epoch and loses deduplication. If
//! the producer is new to the log, they would even be appended ahead of the rejected batch.
//!
//! This state belongs to the node, not to the partition, because the first batch may arrive before
//! the partition exists here.
//!
//! The sequences that a producer has to send again are its *gap*. A later batch is *held back* by
//! refusing it with a retriable error. It is not stored.

use super::{Inner, Partition};
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId, TopicName};
use purlin_storage::limits::PRODUCER_BATCHES_KEPT;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};

/// The size of each of a shard's two maps. When the newer one is full, the older one is dropped.
const REJECTED_BATCHES_KEPT: usize = 2_048;

/// The number of shards over which a node spreads its rejected batches, by producer id.
const REJECTED_SHARDS: usize = 16;

/// Milliseconds after an election or an outage in which a batch may still go to the wrong node.
const REROUTING_WINDOW_MS: i64 = 30_000;

/// How often a batch is held back if the log does not know its producer, and this node only
/// suspects that another has rejected an earlier batch. The log cannot tell a new producer from one
/// whose state has expired, and the latter has nothing to send again. The limit is low so that such
/// a producer's batch gets through, even if its client retries only three times.
const UNKNOWN_PRODUCER_HOLDS_MAX: usize = 2;

/// A topic as a request names it. The node may not know it yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Id(TopicId),
    Name(TopicName),
}

type Key = (ProducerId, ProducerEpoch, PartitionIndex, Topic);

/// One batch of an idempotent producer.
#[derive(Debug)]
pub struct ProducerBatch {
    key: Key,
    first: Sequence,
    last: Sequence,
}

impl ProducerBatch {
    /// Returns `None` for a batch without a producer id, or with an idempotency key, because no
    /// other batch depends on those.
    pub fn of(topic: &Topic, index: PartitionIndex, header: &BatchHeader) -> Option<Self> {
        (header.has_producer() && !header.has_idempotency_key()).then_some(())?;
        let key = (header.producer_id, header.producer_epoch, index, topic.clone());
        Some(Self { key, first: header.base_sequence, last: header.last_sequence() })
    }
}

/// The batches that producers have yet to send again.
#[derive(Debug, Default)]
pub struct RejectedBatches {
    shards: [Mutex<Shard>; REJECTED_SHARDS],
    /// Until when clients of any partition may have been sent to the wrong node.
    rerouting_until_ms: AtomicI64,
}

/// The gaps of some producers. A retry usually goes to another node, so most entries are removed
/// only when `older` is dropped. That happens when `recent` is full and takes its place.
#[derive(Debug, Default)]
struct Shard {
    recent: BTreeMap<Key, Gap>,
    older: BTreeMap<Key, Gap>,
}

/// The sequences that a producer has to send again, and the error for the batches behind them.
#[derive(Debug)]
struct Gap {
    first: Sequence,
    last: Sequence,
    code: ErrorCode,
    /// The earliest batch that is being held back: its sequence, and how often it was held back.
    /// This is reset when the batch at `first` arrives again, when a batch is appended, and when a
    /// later batch fails with a retriable error of its own. The held batch is let through after
    /// `holds_max` times, because the producer may have dropped the rejected batch.
    held: Option<(Sequence, usize)>,
    /// How often the same batch is held back before it is let through.
    holds_max: usize,
    /// How often any batch was held back since `held` was last reset. This count has its own limit,
    /// because the producer may give up on the batch in `held` too. That batch would then never
    /// reach `holds_max`, and later ones would be held back for ever.
    total_hold_count: usize,
}

/// Whether `sequence` comes after `other`. Sequences wrap around at 2^31.
fn is_after(sequence: Sequence, other: Sequence) -> bool {
    (1..i32::MAX / 2).contains(&(sequence.0.wrapping_sub(other.0) & i32::MAX))
}

impl Gap {
    fn new(first: Sequence, last: Sequence, code: ErrorCode) -> Self {
        Self {
            first,
            last,
            code,
            held: None,
            total_hold_count: 0,
            holds_max: 2 * PRODUCER_BATCHES_KEPT,
        }
    }

    /// Whether `batch` must be held back: it comes after the gap's start, and no limit is reached.
    fn must_hold_back(&self, batch: &ProducerBatch) -> bool {
        is_after(batch.first, self.first)
            && self.held != Some((batch.first, self.holds_max))
            && self.total_hold_count < self.holds_max * 2 * PRODUCER_BATCHES_KEPT
            && !Mutant::RejectionForgotten.is_active()
    }
}

impl Shard {
    fn get(&mut self, key: &Key) -> Option<&mut Gap> {
        self.recent.get_mut(key).or_else(|| self.older.get_mut(key))
    }

    fn take(&mut self, key: &Key) -> Option<Gap> {
        self.recent.remove(key).or_else(|| self.older.remove(key))
    }

    fn put(&mut self, key: &Key, gap: Gap) {
        if self.recent.len() >= REJECTED_BATCHES_KEPT {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(key.clone(), gap);
    }
}

impl RejectedBatches {
    fn shard(&self, batch: &ProducerBatch) -> MutexGuard<'_, Shard> {
        let shard = &self.shards[batch.key.0.0.unsigned_abs() as usize % REJECTED_SHARDS];
        shard.lock()
    }

    /// Whether the batch may be offered to the log. If not, a leader refuses it with
    /// OUT_OF_ORDER_SEQUENCE_NUMBER, which `failed` replaces with the gap's retriable error. If the
    /// log knows the producer, the batch is always offered and the log checks its sequence, because
    /// another leader may have appended the rejected batch.
    pub fn admits(&self, batch: &ProducerBatch, partition: &Partition) -> bool {
        let inner = partition.lock();
        let is_known =
            inner.log.as_ref().is_some_and(|log| log.producer_state().knows(batch.key.0));
        let gap_start = self.start_of_gap_from_other_node(batch, &inner);
        drop(inner);
        let mut shard = self.shard(batch);
        if let Some(first) = gap_start {
            let mut gap = Gap::new(first, batch.last, ErrorCode::NotEnoughReplicas);
            if !is_known {
                gap.holds_max = UNKNOWN_PRODUCER_HOLDS_MAX;
            }
            let recorded = shard
                .take(&batch.key)
                .filter(|recorded| !is_known || !is_after(recorded.first, first));
            shard.put(&batch.key, recorded.unwrap_or(gap));
        }
        is_known || !shard.get(&batch.key).is_some_and(|gap| gap.must_hold_back(batch))
    }

    /// The start of a gap before the batch, if another node may have rejected the missing batches.
    /// librdkafka can send later batches to a new leader before it retries the rejected ones.
    fn start_of_gap_from_other_node(
        &self,
        batch: &ProducerBatch,
        inner: &Inner,
    ) -> Option<Sequence> {
        let (next, oldest) =
            inner.log.as_ref()?.producer_state().next_sequence(batch.key.0, batch.key.1).unzip();
        let first = Some(next.unwrap_or(Sequence(0)))
            .filter(|sequence| is_after(batch.first, *sequence))?;
        let leader = inner.replica.leader().filter(|leader| leader.replica_count() > 1)?;
        let now_ms = inner.clock.monotonic_ms();
        let is_recent_election = inner.leader_change.is_within(REROUTING_WINDOW_MS, now_ms);
        let is_rerouted = is_recent_election
            || oldest.is_some_and(|oldest| oldest < leader.epoch_start())
            || leader.followers().any(|(_, follower)| follower.broker_epoch.is_none())
            || now_ms < self.rerouting_until_ms.load(Ordering::Relaxed);
        is_rerouted.then_some(first)
    }

    /// Notes that a node is, or may be, cut off from the metadata quorum. Such a node may tell
    /// clients of other leaders than the real ones, so clients may send batches to the wrong node.
    pub fn note_outage(&self, monotonic_ms: i64) {
        self.rerouting_until_ms.store(monotonic_ms + REROUTING_WINDOW_MS, Ordering::Relaxed);
    }

    /// Records that the log has the batch.
    pub fn appended(&self, batch: &ProducerBatch) {
        let mut shard = self.shard(batch);
        if let Some(gap) = shard.take(&batch.key).filter(|gap| is_after(gap.last, batch.last)) {
            let first =
                if is_after(gap.first, batch.last) { gap.first } else { batch.last.plus(1) };
            shard.put(&batch.key, Gap { first, held: None, total_hold_count: 0, ..gap });
        }
    }

    /// Records a failure, before or after the append. Returns the code for the producer.
    pub fn failed(&self, batch: &ProducerBatch, code: ErrorCode) -> ErrorCode {
        let mut shard = self.shard(batch);
        let gap = shard.take(&batch.key);
        let (code, gap) = match gap {
            Some(gap)
                if code == ErrorCode::OutOfOrderSequenceNumber && gap.must_hold_back(batch) =>
            {
                let (lowest, times) = gap
                    .held
                    .filter(|held| !is_after(held.0, batch.first))
                    .unwrap_or((batch.first, 0));
                let held = Some((lowest, times + usize::from(lowest == batch.first)));
                (gap.code, Gap { held, total_hold_count: gap.total_hold_count + 1, ..gap })
            }
            Some(gap) if is_after(batch.first, gap.first) && code.is_retriable() => {
                (code, Gap { held: None, total_hold_count: 0, ..gap })
            }
            Some(gap) if batch.first != gap.first && !code.is_retriable() => (code, gap),
            _ if code.is_retriable() => {
                let last = gap.map_or(batch.last, |gap| gap.last);
                (code, Gap::new(batch.first, last, code_for_later_batches(code)))
            }
            _ => return code,
        };
        let last = if is_after(batch.last, gap.last) { batch.last } else { gap.last };
        shard.put(&batch.key, Gap { last, ..gap });
        code
    }
}

/// The error for the batches behind a rejected one. Every client retries it, and it means that
/// nothing was appended.
fn code_for_later_batches(first: ErrorCode) -> ErrorCode {
    match first {
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => first,
        _ => ErrorCode::NotEnoughReplicas,
    }
}
