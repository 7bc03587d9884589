//! The writer of record batches: builds Produce requests, and says what their responses mean.
//!
//! `Producer`, the HTTP port, redrives (which write dead letters to their queue again) and restores
//! from a backup all write through it. [`WriteOutcome`] classifies every response and error for
//! them. The writer keeps no state and copies no batch. The callers own the memory of their
//! batches, choose their connections, and decide how long to retry.
//!
//! ```text
//! batches → topic → request → (the caller sends it) → throttled_until
//!                                                   → results, or result_of → outcome
//!                                                   → an error → WriteOutcome::of
//! ```

use crate::{Address, Error};
use bytes::Bytes;
use purlin_base::protocol::messages::init_producer_id::InitProducerIdRequest;
use purlin_base::protocol::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
    TopicProduceData,
};
use purlin_base::protocol::{ErrorCode, Str, TaggedFields};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, TimestampMs, TopicId};
use std::time::Duration;
use tokio::time::Instant;

/// The last Produce version that identifies topics by name. It is used for brokers whose metadata
/// has no topic ids.
pub(crate) const VERSION_BY_NAME_MAX: i16 = 12;

/// Which replicas must have a record before it counts as acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acks {
    /// Nobody: the record is forgotten once it is sent.
    None,
    /// The leader.
    Leader,
    /// Every in-sync replica.
    #[default]
    All,
}

impl Acks {
    /// The number on the wire.
    #[must_use]
    pub fn to_i16(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// One topic's part of a request, with an entry for each partition index and batch. The name may be
/// empty if the broker is known to accept topic ids.
pub fn topic(
    name: &str,
    topic_id: TopicId,
    batches: impl IntoIterator<Item = (i32, Bytes)>,
) -> TopicProduceData {
    let entry = |(partition, records): (i32, Bytes)| PartitionProduceData {
        index: PartitionIndex(partition),
        records: Some(records),
        ..Default::default()
    };
    let partition_data = batches.into_iter().map(entry).collect();
    TopicProduceData { name: Str::from(name), topic_id, partition_data, ..Default::default() }
}

/// A request outside any transaction. The leader waits for its followers for `timeout_ms`.
pub fn request(acks: Acks, timeout_ms: i32, topic_data: Vec<TopicProduceData>) -> ProduceRequest {
    ProduceRequest { acks: acks.to_i16(), timeout_ms, topic_data, ..Default::default() }
}

/// A request that appends `batches` to one partition, with `acks=all`.
pub fn single_partition_request(
    name: &str,
    topic_id: TopicId,
    partition: i32,
    batches: Bytes,
    timeout_ms: i32,
) -> ProduceRequest {
    request(Acks::All, timeout_ms, vec![topic(name, topic_id, [(partition, batches)])])
}

/// The highest Produce version that can carry the request. Versions above `VERSION_BY_NAME_MAX`
/// need the id of every topic.
pub(crate) fn version_max(request: &ProduceRequest) -> i16 {
    let lacks_id = request.topic_data.iter().any(|topic| topic.topic_id.is_zero());
    if lacks_id { VERSION_BY_NAME_MAX } else { i16::MAX }
}

/// The request for the id of an idempotent producer without transactions.
pub fn producer_id_request() -> InitProducerIdRequest {
    InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..Default::default() }
}

/// Until when a quota forbids further requests, if the response that has just arrived says so.
pub fn throttled_until(response: &ProduceResponse) -> Option<Instant> {
    let wait_ms = u64::try_from(response.throttle_time_ms).ok().filter(|wait_ms| *wait_ms > 0)?;
    Some(Instant::now() + Duration::from_millis(wait_ms))
}

/// The result for each entry of the request, in the response's order.
pub fn results(response: &ProduceResponse) -> impl Iterator<Item = BatchResult<'_>> {
    response.responses.iter().flat_map(|topic| &topic.partition_responses).map(BatchResult)
}

/// The result for one partition. A response has its topic's name or id, depending on the version.
pub(crate) fn result_of<'a>(
    response: &'a ProduceResponse,
    name: &str,
    topic_id: Option<TopicId>,
    partition: i32,
) -> Option<BatchResult<'a>> {
    response
        .responses
        .iter()
        .filter(|topic| {
            *topic.name == *name || (topic.name.is_empty() && Some(topic.topic_id) == topic_id)
        })
        .flat_map(|topic| &topic.partition_responses)
        .find(|entry| entry.index.0 == partition)
        .map(BatchResult)
}

/// Where a leader that the response names listens (KIP-951).
pub(crate) fn leader_address(response: &ProduceResponse, leader: NodeId) -> Option<Address> {
    let endpoint = response.node_endpoints.iter().find(|endpoint| endpoint.node_id == leader)?;
    Some(Address::new(endpoint.host.to_string(), u16::try_from(endpoint.port).ok()?))
}

/// What a response means for one batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The batch is in the log.
    Written {
        base_offset: Offset,
        /// The time at which the leader appended the batch, if the topic uses `LogAppendTime`.
        append_time: Option<TimestampMs>,
    },
    /// The batch was written before, at an offset that the broker no longer knows.
    Duplicate,
    /// The sender's metadata is stale. [`BatchResult::current_leader`] may name the new leader.
    StaleMetadata,
    /// The producer's previous transaction is still completing, so a retry will soon succeed.
    ConcurrentTransaction,
    /// The partition has no capacity for the batch now.
    QuotaExceeded,
    /// The same bytes may succeed after a back-off.
    Retriable,
    /// The batch was not written, because its sequence or producer epoch does not fit.
    SequenceError,
    /// The batch is too large, but its parts may fit.
    TooLarge,
    /// Some records break a rule of the topic. [`BatchResult::invalid_records`] may name them.
    InvalidRecords,
    /// No retry can help.
    Fatal,
}

impl WriteOutcome {
    /// Classifies the error of a connection, of a whole response, or of one batch. The result is
    /// never `Written`.
    pub fn of(error: &Error) -> Self {
        match error.code().map_or(Self::Fatal, Self::of_code) {
            // The client also raises errors of its own, such as for a lost connection.
            Self::Fatal if error.is_retriable() => Self::Retriable,
            outcome => outcome,
        }
    }

    fn of_code(code: ErrorCode) -> Self {
        match code {
            ErrorCode::DuplicateSequenceNumber => Self::Duplicate,
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::KafkaStorageError => Self::StaleMetadata,
            ErrorCode::ConcurrentTransactions => Self::ConcurrentTransaction,
            ErrorCode::ThrottlingQuotaExceeded => Self::QuotaExceeded,
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => Self::TooLarge,
            ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp => Self::InvalidRecords,
            ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::UnknownProducerId
            | ErrorCode::InvalidProducerEpoch => Self::SequenceError,
            _ if code.is_retriable() => Self::Retriable,
            _ => Self::Fatal,
        }
    }
}

/// Whether a writer may succeed by sending the same batch again, perhaps with fresh metadata.
pub fn is_transient(error: &Error) -> bool {
    use WriteOutcome::{ConcurrentTransaction, QuotaExceeded, Retriable, StaleMetadata};
    matches!(
        WriteOutcome::of(error),
        StaleMetadata | ConcurrentTransaction | QuotaExceeded | Retriable
    )
}

/// A response's entry for one batch.
#[derive(Debug, Clone, Copy)]
pub struct BatchResult<'a>(&'a PartitionProduceResponse);

impl<'a> BatchResult<'a> {
    /// Classifies the entry.
    pub fn outcome(self) -> WriteOutcome {
        match self.code() {
            ErrorCode::None => {
                let time = self.0.log_append_time_ms;
                let append_time = (time >= 0).then_some(TimestampMs(time));
                WriteOutcome::Written { base_offset: self.0.base_offset, append_time }
            }
            code => WriteOutcome::of_code(code),
        }
    }

    /// Whether the leader may have appended the batch although it returned an error.
    pub fn is_indeterminate(self) -> bool {
        matches!(
            self.code(),
            ErrorCode::NotLeaderOrFollower
                | ErrorCode::RequestTimedOut
                | ErrorCode::NotEnoughReplicasAfterAppend
                | ErrorCode::KafkaStorageError
                | ErrorCode::UnknownServerError
        )
    }

    pub fn code(self) -> ErrorCode {
        self.0.error_code
    }

    /// The leader to turn to, and its epoch. Both are `NONE` if the broker names no leader.
    pub fn current_leader(self) -> (NodeId, LeaderEpoch) {
        (self.0.current_leader.leader_id, self.0.current_leader.leader_epoch)
    }

    /// The broker's message about the whole batch.
    pub fn batch_message(self) -> Option<&'a str> {
        self.0.error_message.as_deref()
    }

    /// The indexes of the records that caused the batch to be refused (KIP-467).
    pub fn invalid_records(self) -> Vec<i32> {
        self.0.record_errors.iter().map(|error| error.batch_index).collect()
    }

    /// The fields that Purlin adds, such as those about idempotency keys.
    pub fn tagged_fields(self) -> &'a TaggedFields {
        &self.0.unknown_tagged_fields
    }

    /// The error to report. It prefers the message of the first refused record, which is more
    /// specific than the batch's.
    pub fn error(self, topic: &str) -> Error {
        let first = self.0.record_errors.first();
        let message = first.and_then(|error| error.batch_index_error_message.as_deref());
        write_error(topic, self.0.index.0, self.code(), message.or(self.batch_message()))
    }
}

/// The error of a write to one partition.
pub fn write_error(topic: &str, partition: i32, code: ErrorCode, message: Option<&str>) -> Error {
    Error::refused(format!("writing to {topic}-{partition}"), code, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::messages::produce::{
        BatchIndexAndErrorMessage, NodeEndpoint, TopicProduceResponse,
    };

    const ID: TopicId = TopicId([7; 16]);

    fn entry(partition: i32, error_code: ErrorCode) -> PartitionProduceResponse {
        let index = PartitionIndex(partition);
        PartitionProduceResponse { index, error_code, ..Default::default() }
    }

    #[test]
    fn each_error_code_has_its_outcome() {
        use ErrorCode as Code;
        use WriteOutcome::*;
        let cases = [
            (Code::DuplicateSequenceNumber, Duplicate),
            (Code::NotLeaderOrFollower, StaleMetadata),
            (Code::LeaderNotAvailable, StaleMetadata),
            (Code::UnknownTopicOrPartition, StaleMetadata),
            (Code::UnknownTopicId, StaleMetadata),
            (Code::InconsistentTopicId, StaleMetadata),
            (Code::FencedLeaderEpoch, StaleMetadata),
            (Code::KafkaStorageError, StaleMetadata),
            (Code::ConcurrentTransactions, ConcurrentTransaction),
            (Code::ThrottlingQuotaExceeded, QuotaExceeded),
            (Code::NotEnoughReplicas, Retriable),
            (Code::RequestTimedOut, Retriable),
            (Code::OutOfOrderSequenceNumber, SequenceError),
            (Code::UnknownProducerId, SequenceError),
            (Code::InvalidProducerEpoch, SequenceError),
            (Code::MessageTooLarge, TooLarge),
            (Code::RecordListTooLarge, TooLarge),
            (Code::InvalidRecord, InvalidRecords),
            (Code::InvalidTimestamp, InvalidRecords),
            (Code::UnknownServerError, Fatal),
            (Code::Other(9_999), Fatal),
        ];
        for (code, expected) in cases {
            assert_eq!(BatchResult(&entry(0, code)).outcome(), expected, "{code:?}");
            let error = write_error("orders", 0, code, None);
            assert_eq!(WriteOutcome::of(&error), expected, "{code:?}");
            assert_eq!(is_transient(&error), code.is_retriable(), "{code:?}");
        }
    }

    #[test]
    fn an_error_of_the_client_is_classified_by_its_kind() {
        let stalled = Error::Stalled { waited_ms: 1, last: String::new() };
        assert_eq!(WriteOutcome::of(&stalled), WriteOutcome::Retriable);
        let unlisted = Error::refused("broker 3", ErrorCode::BrokerNotAvailable, None);
        assert_eq!(WriteOutcome::of(&unlisted), WriteOutcome::Retriable);
        assert_eq!(WriteOutcome::of(&Error::Closed), WriteOutcome::Fatal);
    }

    #[test]
    fn a_written_batch_has_an_append_time_only_if_the_topic_stamps_it() {
        let base_offset = Offset(40);
        for (log_append_time_ms, append_time) in [(-1, None), (0, Some(TimestampMs(0)))] {
            let written = PartitionProduceResponse {
                base_offset,
                log_append_time_ms,
                ..entry(0, ErrorCode::None)
            };
            let expected = WriteOutcome::Written { base_offset, append_time };
            assert_eq!(BatchResult(&written).outcome(), expected);
        }
    }

    #[test]
    fn only_an_error_that_can_follow_the_append_is_indeterminate() {
        let is_indeterminate = |code| BatchResult(&entry(0, code)).is_indeterminate();
        assert!(is_indeterminate(ErrorCode::NotEnoughReplicasAfterAppend));
        assert!(is_indeterminate(ErrorCode::NotLeaderOrFollower));
        assert!(!is_indeterminate(ErrorCode::NotEnoughReplicas));
        assert!(!is_indeterminate(ErrorCode::None));
    }

    #[test]
    fn an_error_prefers_the_message_of_the_first_refused_record() {
        let code = ErrorCode::InvalidRecord;
        let expected = |message| Error::refused("writing to t-3", code, Some(message));
        let mut refused = entry(3, code);
        refused.error_message = Some(Str::from("batch"));
        assert_eq!(BatchResult(&refused).error("t"), expected("batch"));
        refused.record_errors.push(BatchIndexAndErrorMessage {
            batch_index: 2,
            batch_index_error_message: Some(Str::from("record")),
            ..Default::default()
        });
        assert_eq!(BatchResult(&refused).error("t"), expected("record"));
        assert_eq!(BatchResult(&refused).invalid_records(), [2]);
    }

    #[test]
    fn a_result_is_found_by_the_name_or_the_id_of_its_topic() {
        let part = |name: &str, topic_id, code| TopicProduceResponse {
            name: Str::from(name),
            topic_id,
            partition_responses: vec![entry(1, code)],
            ..Default::default()
        };
        let responses = vec![
            part("named", TopicId::ZERO, ErrorCode::None),
            part("", ID, ErrorCode::RequestTimedOut),
        ];
        let response = ProduceResponse { responses, ..Default::default() };
        let code = |name, id, index| result_of(&response, name, id, index).map(BatchResult::code);
        assert_eq!(code("named", None, 1), Some(ErrorCode::None));
        assert_eq!(code("other", Some(ID), 1), Some(ErrorCode::RequestTimedOut));
        assert_eq!(code("other", None, 1), None);
        assert_eq!(code("named", None, 0), None);
        assert_eq!(results(&response).count(), 2);
    }

    #[test]
    fn a_leader_has_an_address_only_if_its_port_is_valid() {
        let endpoint = |node, port| NodeEndpoint {
            node_id: NodeId(node),
            host: Str::from("host"),
            port,
            ..Default::default()
        };
        let node_endpoints = vec![endpoint(1, 9092), endpoint(2, -1)];
        let response = ProduceResponse { node_endpoints, ..Default::default() };
        let expected = Address::new(String::from("host"), 9092);
        assert_eq!(leader_address(&response, NodeId(1)), Some(expected));
        assert_eq!(leader_address(&response, NodeId(2)), None);
        assert_eq!(leader_address(&response, NodeId(3)), None);
    }

    #[test]
    fn only_a_positive_throttle_time_delays_the_sender() {
        let until = |throttle_time_ms| {
            throttled_until(&ProduceResponse { throttle_time_ms, ..Default::default() })
        };
        assert_eq!(until(0), None);
        assert_eq!(until(-1), None);
        let earliest = Instant::now() + Duration::from_millis(250);
        assert!(until(250) >= Some(earliest));
    }

    #[test]
    fn a_request_goes_by_name_if_a_topic_has_no_id() {
        let version = |id| version_max(&single_partition_request("t", id, 0, Bytes::new(), 1));
        assert_eq!(version(ID), i16::MAX);
        assert_eq!(version(TopicId::ZERO), VERSION_BY_NAME_MAX);
    }
}
