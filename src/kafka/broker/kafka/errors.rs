//! Maps the errors of all other modules to Kafka's codes.
//!
//! Invariant: a code is only sent where Kafka sends it. Clients treat others as fatal: Java ends a
//! consumer on REQUEST_TIMED_OUT in a fetch, and producers lose count of their sequences on
//! UNKNOWN_SERVER_ERROR in a produce. An unknown outcome is therefore NOT_LEADER_OR_FOLLOWER, after
//! which clients refresh their metadata and retry.

use super::fetch_session::SessionError;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::idempotency::TOO_MANY_KEYS;
use purlin_metadata::state::RefusalKind;
use purlin_replication::partition;
use purlin_storage::{AppendError, KeyError, RecordError};

/// Why a batch was not taken, as Produce reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProduceFailure {
    /// Kafka's error code.
    pub(super) code: ErrorCode,
    /// A description of the batch's error, for people (Produce 8 and later).
    pub(super) message: Option<String>,
    /// Errors of single records, by their index in the batch (Produce 8 and later).
    pub(super) records: Vec<RecordError>,
    /// HTTP producers avoid duplicates with idempotency keys. If the batch was refused because too
    /// many keys are stored, this is the age of the key whose expiry will make room.
    pub(super) key_age_ms: Option<u32>,
}

impl From<ErrorCode> for ProduceFailure {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None, records: Vec::new(), key_age_ms: None }
    }
}

impl From<KeyError> for ProduceFailure {
    fn from(error: KeyError) -> Self {
        let (code, message) = match error {
            KeyError::TooMany { age_ms } => {
                return Self {
                    message: Some(TOO_MANY_KEYS.to_owned()),
                    key_age_ms: Some(age_ms),
                    ..ErrorCode::ThrottlingQuotaExceeded.into()
                };
            }
            // A `KeyError` concerns an idempotency key. In these two cases the topic has gained
            // partitions. Either the node that sent the batch or this leader does not know that
            // yet.
            KeyError::SenderLags => {
                (ErrorCode::InvalidPartitions, "partitions were added to the topic")
            }
            KeyError::LeaderLags => {
                (ErrorCode::LeaderNotAvailable, "the leader has not heard of the added partitions")
            }
        };
        Self { message: Some(message.to_owned()), ..code.into() }
    }
}

/// The code for a partition's error.
pub fn partition_code(error: &partition::Error) -> ErrorCode {
    use partition::Error as E;
    match error {
        E::NotLeader => ErrorCode::NotLeaderOrFollower,
        E::FencedEpoch => ErrorCode::FencedLeaderEpoch,
        E::UnknownEpoch => ErrorCode::UnknownLeaderEpoch,
        E::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        E::OffsetNotAvailable => ErrorCode::OffsetNotAvailable,
        E::Timeout => ErrorCode::RequestTimedOut,
        E::NotEnoughReplicas => ErrorCode::NotEnoughReplicas,
        E::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend,
        // Damaged bytes are a failure of this replica's storage: clients look for another leader.
        // CORRUPT_MESSAGE would end a Java consumer.
        E::Storage(_) | E::Corrupt(_) => ErrorCode::KafkaStorageError,
        E::NotDeletable(_) => ErrorCode::PolicyViolation,
        E::Append(error) => append_code(error),
    }
}

/// The code for why a log refused a batch.
fn append_code(error: &AppendError) -> ErrorCode {
    use AppendError as E;
    match error {
        E::OutOfOrderSequence(_) => ErrorCode::OutOfOrderSequenceNumber,
        E::InvalidProducerEpoch(_) => ErrorCode::InvalidProducerEpoch,
        E::InvalidTransactionState(_) => ErrorCode::InvalidTxnState,
        E::CoordinatorFenced(_) => ErrorCode::TransactionCoordinatorFenced,
        E::InvalidRecord { .. } => ErrorCode::InvalidRecord,
        E::Corrupt(_) => ErrorCode::CorruptMessage,
        E::TooLarge { .. } => ErrorCode::MessageTooLarge,
        E::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
        E::InvalidTimestamp { .. } => ErrorCode::InvalidTimestamp,
        E::UnsupportedCodec(_) => ErrorCode::UnsupportedCompressionType,
        // This error concerns batches that already have offsets, as on a follower. A client's batch
        // has none, so the client is told to look for the leader.
        E::UnexpectedOffset { .. } => ErrorCode::NotLeaderOrFollower,
        E::DiskFull(_) | E::TooManyProducers | E::Failed(_) => ErrorCode::KafkaStorageError,
    }
}

/// What Produce reports for a partition's error.
pub(super) fn produce_failure(error: &partition::Error, version: i16) -> ProduceFailure {
    let code = match partition_code(error) {
        // Produce 3 and older lack this code. The substitute makes clients look for the leader
        // again.
        ErrorCode::KafkaStorageError if version <= 3 => ErrorCode::NotLeaderOrFollower,
        code => code,
    };
    let (message, records) = match error {
        partition::Error::Append(
            AppendError::InvalidRecord { message, records }
            | AppendError::InvalidTimestamp { message, records },
        ) => (Some(message.clone()), records.clone()),
        partition::Error::Append(error) => (Some(error.to_string()), Vec::new()),
        _ => (None, Vec::new()),
    };
    ProduceFailure { message, records, ..code.into() }
}

/// The code that Fetch reports.
pub(super) fn fetch_code(error: &partition::Error, version: i16) -> ErrorCode {
    match partition_code(error) {
        ErrorCode::KafkaStorageError if version <= 5 => ErrorCode::NotLeaderOrFollower,
        // Fetch does not use this code, and the Java client treats it as fatal.
        ErrorCode::RequestTimedOut => ErrorCode::NotLeaderOrFollower,
        code => code,
    }
}

/// The code that ListOffsets reports.
pub(super) fn list_offsets_code(error: &partition::Error, version: i16) -> ErrorCode {
    match partition_code(error) {
        ErrorCode::OffsetNotAvailable if version <= 4 => ErrorCode::LeaderNotAvailable,
        code => code,
    }
}

/// The code for a coordinator that did not respond.
pub(super) fn coordinator_code(error: &purlin_coordinator::Error) -> ErrorCode {
    error.code()
}

/// The code for a change that was proposed to the metadata Raft group and got no result.
pub(super) fn metadata_code(error: &purlin_metadata::Error) -> ErrorCode {
    use purlin_metadata::Error as E;
    match error {
        E::NotController { .. } => ErrorCode::NotController,
        E::TooLarge { .. } => ErrorCode::InvalidRequest,
        // This code is retriable, and tells the client that the change may have happened.
        E::Overloaded | E::Timeout(_) | E::Unknown(_) | E::Stopped | E::Failed(_) => {
            ErrorCode::RequestTimedOut
        }
    }
}

/// The code for an item that the metadata group refused.
pub(super) fn refusal_code(kind: RefusalKind) -> ErrorCode {
    use RefusalKind as K;
    match kind {
        K::UnknownTopic => ErrorCode::UnknownTopicOrPartition,
        K::UnknownTopicId => ErrorCode::UnknownTopicId,
        K::InvalidTopic => ErrorCode::InvalidTopicException,
        K::TopicExists => ErrorCode::TopicAlreadyExists,
        K::InvalidPartitions => ErrorCode::InvalidPartitions,
        K::InvalidReplicationFactor => ErrorCode::InvalidReplicationFactor,
        K::InvalidReplicaAssignment => ErrorCode::InvalidReplicaAssignment,
        K::InvalidConfig => ErrorCode::InvalidConfig,
        K::InvalidRequest => ErrorCode::InvalidRequest,
        K::PolicyViolation => ErrorCode::PolicyViolation,
        K::StaleBrokerEpoch => ErrorCode::StaleBrokerEpoch,
        K::DuplicateBroker => ErrorCode::DuplicateBrokerRegistration,
        K::BrokerNotRegistered => ErrorCode::BrokerIdNotRegistered,
        K::FeatureUpdateFailed => ErrorCode::FeatureUpdateFailed,
        K::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        K::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
        K::InvalidUpdateVersion => ErrorCode::InvalidUpdateVersion,
        K::IneligibleReplica => ErrorCode::IneligibleReplica,
        K::ElectionNotNeeded => ErrorCode::ElectionNotNeeded,
        K::PreferredLeaderNotAvailable => ErrorCode::PreferredLeaderNotAvailable,
        K::EligibleLeadersNotAvailable => ErrorCode::EligibleLeadersNotAvailable,
        K::NoReassignmentInProgress => ErrorCode::NoReassignmentInProgress,
        K::ReassignmentInProgress => ErrorCode::ReassignmentInProgress,
        K::NotAttempted => ErrorCode::OperationNotAttempted,
    }
}

/// The code for a fetch session that cannot be continued.
pub(super) fn session_code(error: SessionError) -> ErrorCode {
    match error {
        SessionError::NotFound => ErrorCode::FetchSessionIdNotFound,
        SessionError::Epoch => ErrorCode::InvalidFetchSessionEpoch,
        SessionError::MixedIds => ErrorCode::FetchSessionTopicIdError,
    }
}
