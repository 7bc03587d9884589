//! Sends one batch to its partition's leader, until it is stored, refused or late.

use super::TopicRules;
use crate::{Error, Port, Session};
use axum::http::StatusCode;
use bytes::Bytes;
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use purlin_base::types::{NodeId, Offset, PartitionIndex, TimestampMs};
use purlin_client::Error as ClientError;
use purlin_client::internal::cluster::{Backoff, Purpose};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// How long a leader waits for its followers. Other partitions' responses queue behind that.
const COMMIT_WAIT_MS: i32 = 3_000;

/// After this, a leader counts as hung.
const RESPONSE_WAIT: Duration = Duration::from_secs(6);

pub(super) const BACKOFF_MS: u64 = 20;

/// Until when a session has used up its quota.
#[derive(Default)]
pub(super) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    pub(super) fn until(&self) -> Option<Instant> {
        self.0.lock().filter(|until| *until > Instant::now())
    }
}

/// Where a batch, or one of its records, is in the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stored {
    pub(crate) offset: Offset,
    /// The leader's time, if the topic stamps it.
    pub(crate) append_time: Option<TimestampMs>,
}

impl Stored {
    pub(super) fn plus(self, records: usize) -> Self {
        Self { offset: self.offset.plus(records as i64), ..self }
    }
}

/// Why a batch was given up.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) cause: ClientError,
    /// An attempt got no verdict.
    pub(super) may_be_stored: bool,
}

impl From<ClientError> for Failure {
    fn from(cause: ClientError) -> Self {
        Self { cause, may_be_stored: false }
    }
}

impl From<Failure> for Error {
    fn from(Failure { cause, may_be_stored }: Failure) -> Self {
        let message = cause.to_string();
        match cause.code() {
            Some(ErrorCode::InvalidProducerEpoch) => Self::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "key_reused",
                "this Idempotency-Key was used with another body or other parameters",
                "Use a new key for each request, and repeat it only for retries.",
            ),
            _ if may_be_stored => Self::outcome_unknown(message)
                .next("The records may be stored. A retry is safe if this request had an Idempotency-Key."),
            Some(ErrorCode::PolicyViolation) => Self::conflict(message),
            Some(ErrorCode::InvalidTopicException) => {
                Self::forbidden("this topic is internal").next("Write to a topic of your own.")
            }
            _ => cause.into(),
        }
    }
}

/// One caller's way to one topic.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) port: Arc<Port>,
    pub(super) session: Arc<Session>,
    pub(super) throttle: Arc<Throttle>,
    pub(super) topic: Arc<TopicRules>,
}

impl Link {
    pub(super) fn refusal(
        &self,
        partition: i32,
        code: ErrorCode,
        message: Option<&str>,
    ) -> ClientError {
        ClientError::refused(format!("writing to {}-{partition}", self.topic.name), code, message)
    }

    pub(super) async fn send(
        &self,
        partition: i32,
        batch: Bytes,
        deadline: Instant,
    ) -> Result<Stored, Failure> {
        let data = PartitionProduceData {
            index: PartitionIndex(partition),
            records: Some(batch),
            ..Default::default()
        };
        let topic = TopicProduceData {
            topic_id: self.topic.id,
            partition_data: vec![data],
            ..Default::default()
        };
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: COMMIT_WAIT_MS,
            topic_data: vec![topic],
            ..Default::default()
        };
        let mut exchange =
            Exchange { link: self, partition, request, hint: None, may_be_stored: false };
        let (mut backoff, mut last) = (Backoff::new(BACKOFF_MS), None);
        let cause = loop {
            if let Some(until) = self.throttle.until() {
                if until >= deadline {
                    break self.refusal(partition, ErrorCode::ThrottlingQuotaExceeded, None);
                }
                sleep_until(until).await;
            }
            let cause = match timeout_at(deadline, exchange.attempt()).await {
                Ok(Ok(stored)) => return Ok(stored),
                Ok(Err(cause)) => cause,
                Err(_) => {
                    break last.unwrap_or_else(|| {
                        self.refusal(partition, ErrorCode::RequestTimedOut, None)
                    });
                }
            };
            let is_full = cause.code() == Some(ErrorCode::ThrottlingQuotaExceeded);
            if is_full || !cause.is_retriable() {
                break cause;
            }
            let is_redirected = exchange.hint.is_some() && last.is_none();
            if !is_redirected && timeout_at(deadline, backoff.wait()).await.is_err() {
                break cause;
            }
            last = Some(cause);
        };
        Err(Failure { cause, may_be_stored: exchange.may_be_stored })
    }
}

/// The attempts at one batch.
struct Exchange<'a> {
    link: &'a Link,
    partition: i32,
    request: ProduceRequest,
    /// The leader that the last response named, which this node may not know yet.
    hint: Option<NodeId>,
    may_be_stored: bool,
}

impl Exchange<'_> {
    fn leader(&mut self) -> Result<NodeId, ClientError> {
        let Link { port, topic, .. } = self.link;
        let current = port.host().topics().rules(&topic.name).filter(|it| it.id == topic.id);
        let gone =
            || ClientError::UnknownTopic { topic: topic.name.to_string(), known: Vec::new() };
        let known =
            current.ok_or_else(gone)?.leaders.get(self.partition as usize).copied().flatten();
        let leader = self.hint.take().or(known);
        leader.ok_or_else(|| self.link.refusal(self.partition, ErrorCode::LeaderNotAvailable, None))
    }

    async fn attempt(&mut self) -> Result<Stored, ClientError> {
        let (link, leader) = (self.link, self.leader()?);
        let cluster = &link.session.cluster;
        let connection = match cluster.connection(leader, Purpose::Produce).await {
            // The leader has started since the session did.
            Err(error) if error.code() == Some(ErrorCode::BrokerNotAvailable) => {
                return Box::pin(cluster.refresh(Some(&[]))).await.and(Err(error));
            }
            connection => connection?,
        };
        let was_open = std::mem::replace(&mut self.may_be_stored, true);
        let response = connection.call_within(&self.request, RESPONSE_WAIT, i16::MAX).await?;
        if let Ok(ms @ 1..) = u64::try_from(response.throttle_time_ms) {
            let mut until = link.throttle.0.lock();
            *until = until.max(Some(Instant::now() + Duration::from_millis(ms)));
        }
        let row = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let row =
            row.ok_or_else(|| link.refusal(self.partition, ErrorCode::UnknownServerError, None))?;
        if row.error_code == ErrorCode::None {
            let append_time = Some(TimestampMs(row.log_append_time_ms)).filter(|time| time.0 >= 0);
            return Ok(Stored { offset: row.base_offset, append_time });
        }
        self.may_be_stored = was_open || may_follow_append(row);
        self.hint =
            Some(row.current_leader.leader_id).filter(|it| ![NodeId::NONE, leader].contains(it));
        let detail =
            row.record_errors.first().and_then(|it| it.batch_index_error_message.as_deref());
        Err(link.refusal(self.partition, row.error_code, detail.or(row.error_message.as_deref())))
    }
}

fn may_follow_append(row: &PartitionProduceResponse) -> bool {
    matches!(
        row.error_code,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::KafkaStorageError
            | ErrorCode::UnknownServerError
    )
}
