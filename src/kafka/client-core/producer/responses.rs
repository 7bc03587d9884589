//! Handles a Produce response for each of its batches: completes it, retries it, splits it, resends
//! it under a new producer id, or fails it. A batch's `stamp` is its sequence number together with
//! its `identity`, which is the producer id and epoch.

use super::accumulator::State;
use super::batch::Batch;
use super::outcome::Acknowledged;
use super::sender::{InFlightBatch, Sender, partition_queue};
use crate::Error;
use crate::coordinator::BUSY_BACKOFF_MS;
use crate::writer::{self, Acks, BatchResult, WriteOutcome};
use purlin_base::env::backoff::Backoff;
use purlin_base::protocol::messages::produce::ProduceResponse;
use purlin_base::types::{NodeId, Offset, TimestampMs};
use tokio::time::Instant;

/// What to do with one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
enum BatchOutcome {
    /// The broker has stored the batch. `base_offset` is `NONE` if the broker did not report it.
    Stored { base_offset: Offset, append_time: Option<TimestampMs> },
    /// Retry the same bytes after a back-off. In this and the next two variants, the text is the
    /// cause.
    Retry(String),
    /// Retry at once, because the response named the new leader.
    RetryAtNewLeader(String),
    /// Retry soon, because the producer's previous transaction is still completing.
    RetryAfterTransaction(String),
    /// The batch was not stored, because its sequence or producer epoch does not fit.
    OutOfSequence(Error),
    /// The batch is too large, and is split in two.
    Split,
    /// The batch fails with this error, and is not sent again.
    Refused(Error),
}

impl Sender {
    /// Handles the result of one Produce request to `node`, which carried the batches in `sent`.
    pub(super) fn on_response(
        &mut self,
        node: NodeId,
        sent: Vec<InFlightBatch>,
        result: Result<ProduceResponse, Error>,
    ) {
        match result {
            Ok(response) => {
                if let Some(until) = writer::throttled_until(&response) {
                    self.back_off(node, until);
                }
                for sent in sent {
                    let outcome = self.decide_and_update_metadata(&sent, &response);
                    self.apply(sent, outcome);
                }
            }
            Err(error) if writer::is_transient(&error) || error == Error::Closed => {
                self.refresh_wanted = true;
                for sent in sent {
                    self.apply(sent, BatchOutcome::Retry(error.to_string()));
                }
            }
            Err(error) => {
                for sent in sent {
                    self.apply(sent, BatchOutcome::Refused(error.clone()));
                }
            }
        }
    }

    /// Decides what to do with one batch. If the metadata is stale, this also records the new
    /// leader or asks for a refresh.
    fn decide_and_update_metadata(
        &mut self,
        sent: &InFlightBatch,
        response: &ProduceResponse,
    ) -> BatchOutcome {
        if self.accumulator.options.acks == Acks::None {
            return BatchOutcome::Stored { base_offset: Offset::NONE, append_time: None };
        }
        let id = self.cluster.topic(&sent.topic).map(|info| info.id);
        let Some(result) = writer::result_of(response, &sent.topic, id, sent.partition) else {
            return BatchOutcome::Retry("the broker's response omits the partition".to_owned());
        };
        let outcome = decide(sent, result);
        let is_stale = result.outcome() == WriteOutcome::StaleMetadata;
        if is_stale && self.learn_leader(sent, result, response) {
            return match outcome {
                BatchOutcome::Retry(cause) => BatchOutcome::RetryAtNewLeader(cause),
                other => other,
            };
        }
        self.refresh_wanted |= is_stale;
        outcome
    }

    /// Records the new leader if the response names one. Returns whether it can be used at once.
    fn learn_leader(
        &self,
        sent: &InFlightBatch,
        result: BatchResult<'_>,
        response: &ProduceResponse,
    ) -> bool {
        let hint = result.current_leader();
        let address = writer::leader_address(response, hint.0);
        self.cluster.learn_leader(&sent.topic, sent.partition, hint, address)
    }

    /// Applies `outcome` to a batch that was in flight: completes it, or queues it again.
    fn apply(&mut self, sent: InFlightBatch, outcome: BatchOutcome) {
        let accumulator = self.accumulator.clone();
        let mut guard = accumulator.lock();
        let state = &mut *guard;
        let InFlightBatch { topic, partition, mut batch } = sent;
        let Some(queue) = partition_queue(state, &topic, partition as usize) else { return };
        queue.in_flight.remove(&batch.order());
        queue.is_retry_in_flight = false;
        let backoff_ms = match outcome {
            BatchOutcome::RetryAfterTransaction(_) => BUSY_BACKOFF_MS,
            _ => self.cluster.options().retry_backoff_ms,
        };
        match outcome {
            BatchOutcome::Stored { base_offset, append_time } => {
                queue.paused_until = None;
                queue.last_stored_identity = batch.stamp.map(|stamp| stamp.identity);
                let stored = Acknowledged { partition, offset: base_offset, append_time };
                accumulator.resolve(state, batch, Ok(stored));
            }
            BatchOutcome::Refused(error) => accumulator.resolve(state, batch, Err(error)),
            BatchOutcome::Retry(cause) | BatchOutcome::RetryAfterTransaction(cause) => {
                let wait = Backoff::new(backoff_ms).after(batch.attempts);
                queue.paused_until = Some(Instant::now() + wait);
                batch.last_error = Some(cause.clone());
                self.last_error = Some(cause);
                queue.requeue(batch);
            }
            BatchOutcome::RetryAtNewLeader(cause) => {
                queue.paused_until = None;
                batch.last_error = Some(cause);
                queue.requeue(batch);
            }
            // No earlier batch can fill the gap in the sequence, so only a new producer id would
            // help. A transaction cannot change its id, so the batch fails.
            BatchOutcome::OutOfSequence(error)
                if batch.is_transactional && !queue.has_earlier_batch(&batch) =>
            {
                accumulator.resolve(state, batch, Err(error));
            }
            BatchOutcome::OutOfSequence(error) => {
                batch.last_error = Some(error.to_string());
                requeue_out_of_sequence(state, &topic, partition as usize, batch);
            }
            BatchOutcome::Split => match batch.split() {
                Ok((first, second)) => {
                    let number = first.number;
                    queue.requeue(first);
                    queue.requeue(second);
                    state.split(number);
                }
                Err(refused) => {
                    let (batch, error) = *refused;
                    accumulator.resolve(state, batch, Err(error));
                }
            },
        }
    }
}

/// Queues a batch again. The broker did not store it, because its sequence does not follow the last
/// one there.
///
/// If an earlier batch of the partition is still waiting or in flight, that explains the gap, and
/// this batch is resent after it. Otherwise the sequence will never fit (an earlier batch was given
/// up, or the broker lost what it knew), so the batch is resent under a new producer id. That
/// cannot duplicate it, because it was not stored.
fn requeue_out_of_sequence(state: &mut State, topic: &str, partition: usize, mut batch: Batch) {
    let old = batch.stamp.map(|stamp| stamp.identity);
    let Some(queue) = partition_queue(state, topic, partition) else { return };
    if queue.has_earlier_batch(&batch) {
        queue.requeue(batch);
        return;
    }
    purlin_base::debug!(topic, partition, "a batch goes under a new producer id");
    batch.stamp = None;
    if queue.identity == old {
        queue.identity = None;
    }
    queue.requeue(batch);
    if state.identity == old {
        state.identity = None;
    }
}

/// Chooses what the producer does with a batch for which the leader has responded.
fn decide(sent: &InFlightBatch, result: BatchResult<'_>) -> BatchOutcome {
    let code = result.code();
    let cause = || match result.batch_message() {
        Some(message) if !message.is_empty() => format!("{}: {message}", code.name()),
        _ => code.name().to_owned(),
    };
    match result.outcome() {
        WriteOutcome::Written { base_offset, append_time } => {
            BatchOutcome::Stored { base_offset, append_time }
        }
        WriteOutcome::Duplicate => {
            BatchOutcome::Stored { base_offset: Offset::NONE, append_time: None }
        }
        WriteOutcome::SequenceError if sent.batch.stamp.is_some() => {
            let message = result.batch_message();
            BatchOutcome::OutOfSequence(writer::write_error(
                &sent.topic,
                sent.partition,
                code,
                message,
            ))
        }
        WriteOutcome::ConcurrentTransaction => BatchOutcome::RetryAfterTransaction(cause()),
        WriteOutcome::TooLarge if sent.batch.count() > 1 => BatchOutcome::Split,
        WriteOutcome::StaleMetadata | WriteOutcome::QuotaExceeded | WriteOutcome::Retriable => {
            BatchOutcome::Retry(cause())
        }
        WriteOutcome::SequenceError
        | WriteOutcome::TooLarge
        | WriteOutcome::InvalidRecords
        | WriteOutcome::Fatal => BatchOutcome::Refused(result.error(&sent.topic)),
    }
}
