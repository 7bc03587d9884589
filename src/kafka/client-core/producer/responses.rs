//! Handles a Produce response for each of its batches: completes it, retries it, splits it, resends
//! it under a new producer id, or fails it.

use super::accumulator::State;
use super::outcome::Acknowledged;
use super::sender::{Sender, Sent, partition_queue};
use super::{Acks, batch::Batch};
use crate::coordinator::BUSY_BACKOFF_MS;
use crate::{Address, Error};
use purlin_base::env::backoff::Backoff;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::produce::{PartitionProduceResponse, ProduceResponse};
use purlin_base::types::{NodeId, Offset, TimestampMs};
use std::time::Duration;
use tokio::time::Instant;

/// What to do with one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
enum BatchOutcome {
    Stored {
        base_offset: Offset,
        append_time: Option<TimestampMs>,
    },
    /// Retry the same bytes after a back-off.
    Again(String),
    /// Retry at once, because the response named the new leader.
    Elsewhere(String),
    /// Retry soon, because the producer's previous transaction is still completing.
    Busy(String),
    /// The batch was not stored, because its sequence or producer epoch does not fit.
    OutOfSequence(Error),
    /// The batch is too large, and is split in two.
    Split,
    Refused(Error),
}

impl Sender {
    pub(super) fn on_response(
        &mut self,
        node: NodeId,
        sent: Vec<Sent>,
        result: Result<ProduceResponse, Error>,
    ) {
        match result {
            Ok(response) => {
                if response.throttle_time_ms > 0 {
                    let wait = Duration::from_millis(response.throttle_time_ms as u64);
                    self.quiet_until.insert(node, Instant::now() + wait);
                }
                for sent in sent {
                    let outcome = self.outcome(&sent, &response);
                    self.carry(sent, outcome);
                }
            }
            Err(error) if error.is_retriable() || error == Error::Closed => {
                self.refresh_wanted = true;
                for sent in sent {
                    self.carry(sent, BatchOutcome::Again(error.to_string()));
                }
            }
            Err(error) => {
                for sent in sent {
                    self.carry(sent, BatchOutcome::Refused(error.clone()));
                }
            }
        }
    }

    fn outcome(&mut self, sent: &Sent, response: &ProduceResponse) -> BatchOutcome {
        if self.accumulator.options.acks == Acks::None {
            return BatchOutcome::Stored { base_offset: Offset::NONE, append_time: None };
        }
        let id = self.cluster.topic(&sent.topic).map(|info| info.id);
        let partition_response = response
            .responses
            .iter()
            .filter(|topic| {
                *topic.name == *sent.topic || (topic.name.is_empty() && Some(topic.topic_id) == id)
            })
            .flat_map(|topic| &topic.partition_responses)
            .find(|partition| partition.index.0 == sent.partition);
        let Some(partition_response) = partition_response else {
            return BatchOutcome::Again("the broker's response omits the partition".to_owned());
        };
        let outcome = classify(sent, partition_response);
        let moved = matches!(
            partition_response.error_code,
            ErrorCode::NotLeaderOrFollower
                | ErrorCode::LeaderNotAvailable
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::InconsistentTopicId
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::KafkaStorageError
        );
        if moved && self.learns_leader(sent, partition_response, response) {
            return match outcome {
                BatchOutcome::Again(cause) => BatchOutcome::Elsewhere(cause),
                other => other,
            };
        }
        self.refresh_wanted |= moved;
        outcome
    }

    /// Records the new leader if the response names one. Returns whether it can be used at once.
    fn learns_leader(
        &self,
        sent: &Sent,
        partition_response: &PartitionProduceResponse,
        response: &ProduceResponse,
    ) -> bool {
        let hint = (
            partition_response.current_leader.leader_id,
            partition_response.current_leader.leader_epoch,
        );
        let endpoint = response.node_endpoints.iter().find(|endpoint| endpoint.node_id == hint.0);
        let address = endpoint.and_then(|endpoint| {
            Some(Address::new(endpoint.host.to_string(), u16::try_from(endpoint.port).ok()?))
        });
        self.cluster.learn_leader(&sent.topic, sent.partition, hint, address)
    }

    /// Applies `outcome` to a batch that was in flight: completes it, or queues it again.
    fn carry(&mut self, sent: Sent, outcome: BatchOutcome) {
        let accumulator = self.accumulator.clone();
        let mut guard = accumulator.lock();
        let state = &mut *guard;
        let Sent { topic, partition, mut batch } = sent;
        let Some(queue) = partition_queue(state, &topic, partition as usize) else { return };
        queue.under_way.remove(&batch.order());
        queue.alone = false;
        let backoff_ms = match outcome {
            BatchOutcome::Busy(_) => BUSY_BACKOFF_MS,
            _ => self.cluster.options().retry_backoff_ms,
        };
        match outcome {
            BatchOutcome::Stored { base_offset, append_time } => {
                queue.paused_until = None;
                queue.known_as = batch.stamp.map(|stamp| stamp.identity);
                let stored = Acknowledged { partition, offset: base_offset, append_time };
                accumulator.resolve(state, batch, Ok(stored));
            }
            BatchOutcome::Refused(error) => accumulator.resolve(state, batch, Err(error)),
            BatchOutcome::Again(cause) | BatchOutcome::Busy(cause) => {
                let wait = Backoff::new(backoff_ms).after(batch.attempts);
                queue.paused_until = Some(Instant::now() + wait);
                batch.last_error = Some(cause.clone());
                self.trouble = Some(cause);
                queue.put_back(batch);
            }
            BatchOutcome::Elsewhere(cause) => {
                queue.paused_until = None;
                batch.last_error = Some(cause);
                queue.put_back(batch);
            }
            // A transaction cannot change its producer id, so it fails.
            BatchOutcome::OutOfSequence(error)
                if batch.is_transactional && !queue.has_before(&batch) =>
            {
                accumulator.resolve(state, batch, Err(error));
            }
            BatchOutcome::OutOfSequence(error) => {
                batch.last_error = Some(error.to_string());
                out_of_sequence(state, &topic, partition as usize, batch);
            }
            BatchOutcome::Split => match batch.split() {
                Ok((first, second)) => {
                    let number = first.number;
                    queue.put_back(first);
                    queue.put_back(second);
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

/// The broker did not store the batch, because its sequence does not follow the last one there.
///
/// While an earlier batch of the partition is open, that one is the reason: the batch goes again
/// after it. Otherwise the sequence will never fit (an earlier batch was given up, or the broker
/// lost what it knew), and since nothing is stored under it, a new producer id is safe.
fn out_of_sequence(state: &mut State, topic: &str, partition: usize, mut batch: Batch) {
    let old = batch.stamp.map(|stamp| stamp.identity);
    let Some(queue) = partition_queue(state, topic, partition) else { return };
    if queue.has_before(&batch) {
        queue.put_back(batch);
        return;
    }
    purlin_base::debug!(topic, partition, "a batch goes under a new producer id");
    batch.stamp = None;
    if queue.identity == old {
        queue.identity = None;
    }
    queue.put_back(batch);
    if state.identity == old {
        state.identity = None;
    }
}

fn classify(sent: &Sent, partition_response: &PartitionProduceResponse) -> BatchOutcome {
    let code = partition_response.error_code;
    let said = || match &partition_response.error_message {
        Some(message) if !message.is_empty() => format!("{}: {message}", code.name()),
        _ => code.name().to_owned(),
    };
    let what = || format!("writing to {}-{}", sent.topic, sent.partition);
    match code {
        ErrorCode::None => {
            let time = partition_response.log_append_time_ms;
            let append_time = (time >= 0).then_some(TimestampMs(time));
            BatchOutcome::Stored { base_offset: partition_response.base_offset, append_time }
        }
        // The batch was stored before, at an offset that the broker no longer knows.
        ErrorCode::DuplicateSequenceNumber => {
            BatchOutcome::Stored { base_offset: Offset::NONE, append_time: None }
        }
        ErrorCode::OutOfOrderSequenceNumber
        | ErrorCode::UnknownProducerId
        | ErrorCode::InvalidProducerEpoch
            if sent.batch.stamp.is_some() =>
        {
            BatchOutcome::OutOfSequence(Error::refused(
                what(),
                code,
                partition_response.error_message.as_deref(),
            ))
        }
        ErrorCode::ConcurrentTransactions => BatchOutcome::Busy(said()),
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge if sent.batch.count() > 1 => {
            BatchOutcome::Split
        }
        code if code.is_retriable() => BatchOutcome::Again(said()),
        code => {
            let mut message = partition_response.error_message.as_ref().map(ToString::to_string);
            // The error of the first refused record is more specific than the batch's.
            let first = partition_response.record_errors.first();
            if let Some(text) = first.and_then(|error| error.batch_index_error_message.as_ref()) {
                message = Some(text.to_string());
            }
            BatchOutcome::Refused(Error::Refused { what: what(), code, message })
        }
    }
}
