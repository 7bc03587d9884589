//! Sends the batches of an HTTP write to their partition's leader, and retries until each is stored
//! or refused, or the deadline passes.
//!
//! The client's [`writer`] builds the requests and classifies the responses. This module adds the
//! deadline, idempotency keys, and the errors that an HTTP caller sees.

use super::TopicRules;
use crate::{Error, Port, Session};
use axum::http::StatusCode;
use bytes::Bytes;
use purlin_admin_api::tags::{KEY_AGE_TAG, KEY_RECORDS_TAG, KNOWN_PARTITIONS_TAG};
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::produce::ProduceRequest;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{NodeId, Offset, TimestampMs};
use purlin_client_core::Error as ClientError;
use purlin_client_core::cluster::{Backoff, Purpose};
use purlin_client_core::writer::{self, Acks, BatchResult, WriteOutcome};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How long a leader waits for its followers.
const COMMIT_WAIT_MS: i32 = 3_000;

/// The time after which a leader that has not responded counts as hung.
const RESPONSE_WAIT: Duration = Duration::from_secs(6);

/// Extra time in the estimate of when a leader will have room for another idempotency key. A leader
/// expires keys only once a second, and also recomputes its limit on their number then. If that
/// limit falls, more than the oldest key must expire first.
const KEY_EXPIRY_SLACK: Duration = Duration::from_secs(2);

/// The first wait between two attempts.
pub(super) const BACKOFF_MS: u64 = 20;

/// The time until which a caller must not write, because it has used up its produce quota.
#[derive(Default)]
pub(super) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    pub(super) fn until(&self) -> Option<Instant> {
        self.0.lock().filter(|until| *until > Instant::now())
    }
}

/// Where a batch, or one of its records, is in the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredPosition {
    pub(crate) offset: Offset,
    /// The leader's time of the append, if the topic's timestamp type is `LogAppendTime`.
    pub(crate) append_time: Option<TimestampMs>,
    /// The number of records that an earlier request with the same idempotency key stored for this
    /// batch. It is `None` if there was no such request.
    pub(super) earlier_record_count: Option<usize>,
}

impl StoredPosition {
    pub(super) fn plus(self, records: usize) -> Self {
        Self { offset: self.offset.plus(records as i64), ..self }
    }
}

/// Why a batch was given up.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) cause: ClientError,
    /// Whether the outcome of an attempt is unknown.
    pub(super) may_be_stored: bool,
    /// If the partition has reached its limit of idempotency keys, the time until it has room
    /// again.
    pub(super) keys_full_for: Option<Duration>,
}

impl Failure {
    /// Whether this node divided the records by an outdated partition count. A leader refuses a new
    /// idempotency key in that case.
    pub(super) fn is_outdated(&self) -> bool {
        self.cause.code() == Some(ErrorCode::InvalidPartitions)
    }
}

impl From<ClientError> for Failure {
    fn from(cause: ClientError) -> Self {
        Self { cause, may_be_stored: false, keys_full_for: None }
    }
}

impl From<Failure> for Error {
    fn from(Failure { cause, may_be_stored, keys_full_for }: Failure) -> Self {
        let message = cause.to_string();
        let error = match cause.code() {
            Some(ErrorCode::InvalidProducerEpoch) => Self::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "key_reused",
                "this Idempotency-Key was used with another body, other parameters or another key schema",
                "Use a new key for each request, and repeat it only for retries.",
            ),
            _ if may_be_stored => Self::outcome_unknown(message)
                .with_advice("The records may be stored. A retry is safe if this request had an Idempotency-Key."),
            Some(ErrorCode::InvalidPartitions) => Self::unavailable(message),
            Some(ErrorCode::PolicyViolation) => Self::conflict(message),
            Some(ErrorCode::InvalidTopicException) => {
                Self::forbidden("this topic is internal").with_advice("Write to a topic of your own.")
            }
            _ if keys_full_for.is_some() => Self::busy(message).with_advice("Repeat the request after Retry-After."),
            _ => cause.into(),
        };
        error.retry_after(keys_full_for.unwrap_or_default())
    }
}

/// Sends one caller's batches to one topic.
#[derive(Clone)]
pub(super) struct TopicClient {
    pub(super) port: Arc<Port>,
    /// The Kafka client that acts with the caller's identity.
    pub(super) session: Arc<Session>,
    pub(super) throttle: Arc<Throttle>,
    /// The topic's id, leaders and settings, as this node knew them when the write began.
    pub(super) topic: Arc<TopicRules>,
}

impl TopicClient {
    /// Builds the error for a write to `partition` that failed with `code`.
    pub(super) fn refusal(
        &self,
        partition: i32,
        code: ErrorCode,
        message: Option<&str>,
    ) -> ClientError {
        writer::write_error(&self.topic.name, partition, code, message)
    }

    pub(super) async fn send(
        &self,
        partition: i32,
        batch: Bytes,
        deadline: Instant,
    ) -> Result<StoredPosition, Failure> {
        self.send_each(partition, vec![batch], deadline).await.swap_remove(0)
    }

    /// Sends independent batches in one request, and returns a result for each.
    pub(super) async fn send_each(
        &self,
        partition: i32,
        batches: Vec<Bytes>,
        deadline: Instant,
    ) -> Vec<Result<StoredPosition, Failure>> {
        let batches = batches.into_iter().map(|bytes| Batch {
            bytes,
            outcome: None,
            indeterminate_attempts: 0,
            keys_full_for: None,
        });
        let mut attempts =
            SendAttempts { client: self, partition, batches: batches.collect(), leader_hint: None };
        let retry_result = self.retry(&mut attempts, deadline).await;
        let results = attempts.batches.into_iter().map(|batch| {
            let final_error =
                || Err(retry_result.clone().expect_err("invariant: success leaves no batch open"));
            let may_be_stored = batch.indeterminate_attempts > 0;
            let failure =
                |cause| Failure { cause, may_be_stored, keys_full_for: batch.keys_full_for };
            batch.outcome.unwrap_or_else(final_error).map_err(failure)
        });
        results.collect()
    }

    /// Repeats attempts until the deadline or a permanent error. Succeeds once every batch has an
    /// outcome.
    async fn retry(
        &self,
        attempts: &mut SendAttempts<'_>,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        let partition = attempts.partition;
        let mut backoff = Backoff::new(BACKOFF_MS);
        let mut last_error = None;
        let cause = loop {
            if let Some(until) = self.throttle.until() {
                if until >= deadline {
                    break self.refusal(partition, ErrorCode::ThrottlingQuotaExceeded, None);
                }
                sleep_until(until).await;
            }
            let cause = match timeout_at(deadline, attempts.attempt()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(cause)) => cause,
                Err(_) => {
                    break last_error.unwrap_or_else(|| {
                        self.refusal(partition, ErrorCode::RequestTimedOut, None)
                    });
                }
            };
            if !writer::is_transient(&cause) {
                break cause;
            }
            let is_redirected = attempts.leader_hint.is_some() && last_error.is_none();
            if !is_redirected && timeout_at(deadline, backoff.wait()).await.is_err() {
                break cause;
            }
            last_error = Some(cause);
        };
        Err(cause)
    }
}

/// One encoded batch, and what its attempts have shown so far.
struct Batch {
    bytes: Bytes,
    /// The batch's final result, or `None` while another attempt may help.
    outcome: Option<Result<StoredPosition, ClientError>>,
    /// The number of attempts that may have stored the batch.
    indeterminate_attempts: u32,
    keys_full_for: Option<Duration>,
}

/// The state of sending some batches to one partition, which lasts across retries.
struct SendAttempts<'a> {
    client: &'a TopicClient,
    partition: i32,
    batches: Vec<Batch>,
    /// The leader that the last response named, which this node may not know yet.
    leader_hint: Option<NodeId>,
}

impl SendAttempts<'_> {
    fn leader(&mut self) -> Result<NodeId, ClientError> {
        let TopicClient { port, topic, .. } = self.client;
        let current = port.host().topics().rules(&topic.name).filter(|rules| rules.id == topic.id);
        let unknown_topic =
            || ClientError::UnknownTopic { topic: topic.name.to_string(), known: Vec::new() };
        let known = current
            .ok_or_else(unknown_topic)?
            .leaders
            .get(self.partition as usize)
            .copied()
            .flatten();
        let leader = self.leader_hint.take().or(known);
        leader
            .ok_or_else(|| self.client.refusal(self.partition, ErrorCode::LeaderNotAvailable, None))
    }

    /// Builds a Produce request of the batches without an outcome. Each of them counts as possibly
    /// stored until the response says otherwise.
    fn request(&mut self) -> ProduceRequest {
        let partition = self.partition;
        let pending = self.batches.iter_mut().filter(|batch| batch.outcome.is_none());
        let entries = pending.map(|batch| {
            batch.indeterminate_attempts += 1;
            (partition, batch.bytes.clone())
        });
        let mut topic = writer::topic("", self.client.topic.id, entries);
        let has_key = |batch: &Batch| {
            BatchHeader::parse(&batch.bytes).is_ok_and(|header| header.has_idempotency_key())
        };
        // With an idempotency key, the leader is told how many partitions this node knows of, so
        // that it can refuse records that were assigned with an outdated count.
        if self.batches.first().is_some_and(has_key) {
            let count = self.client.topic.leaders.len();
            topic.unknown_tagged_fields.push_count(KNOWN_PARTITIONS_TAG, count);
        }
        writer::request(Acks::All, COMMIT_WAIT_MS, vec![topic])
    }

    async fn attempt(&mut self) -> Result<(), ClientError> {
        let client = self.client;
        let leader = self.leader()?;
        let cluster = &client.session.cluster;
        let connection = match cluster.connection(leader, Purpose::Produce).await {
            // The session's metadata lacks the leader, which started later. The metadata is
            // refreshed for the next attempt.
            Err(error) if error.code() == Some(ErrorCode::BrokerNotAvailable) => {
                return Box::pin(cluster.refresh(Some(&[]))).await.and(Err(error));
            }
            connection => connection?,
        };
        let response = connection.call_within(&self.request(), RESPONSE_WAIT, i16::MAX).await?;
        if let Some(end) = writer::throttled_until(&response) {
            let mut until = client.throttle.0.lock();
            *until = until.max(Some(end));
        }
        let mut results = writer::results(&response);
        let mut attempt = Ok(());
        for batch in self.batches.iter_mut().filter(|batch| batch.outcome.is_none()) {
            let missing = || client.refusal(self.partition, ErrorCode::UnknownServerError, None);
            let result = results.next().ok_or_else(missing)?;
            batch.indeterminate_attempts -= u32::from(!result.is_indeterminate());
            let outcome = result.outcome();
            let is_full = outcome == WriteOutcome::QuotaExceeded;
            batch.keys_full_for = is_full.then(|| time_until_room_for_key(&client.topic, result));
            if let WriteOutcome::Written { base_offset, append_time } = outcome {
                let earlier_record_count = result.tagged_fields().count(KEY_RECORDS_TAG);
                batch.outcome = Some(Ok(StoredPosition {
                    offset: base_offset,
                    append_time,
                    earlier_record_count,
                }));
                continue;
            }
            let cause = result.error(&client.topic.name);
            // Unlike `Producer`, this does not retry in a partition that is full of idempotency
            // keys. They may expire long after the deadline, so the caller gets a Retry-After.
            if writer::is_transient(&cause) && !is_full {
                let (reported_leader, _) = result.current_leader();
                self.leader_hint =
                    Some(reported_leader).filter(|node| ![NodeId::NONE, leader].contains(node));
                attempt = Err(cause);
            } else {
                batch.outcome = Some(Err(cause));
            }
        }
        attempt
    }
}

/// How long a partition that has too many idempotency keys needs until it can take another.
fn time_until_room_for_key(topic: &TopicRules, result: BatchResult<'_>) -> Duration {
    let age_ms = result.tagged_fields().count(KEY_AGE_TAG).unwrap_or(0) as u64;
    Duration::from_millis(topic.key_lifetime_ms.unsigned_abs().saturating_sub(age_ms))
        + KEY_EXPIRY_SLACK
}
