//! Failures of a pipeline, classified by whether the code that runs it (the runner) retries or
//! stops.

use super::origin::Origin;
use crate::limits::connect::CAUSE_CHARS_MAX;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::TransactionError;

/// A failure. Its text names the cause and the next step, and holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The pipeline file is invalid.
    #[error("{0}")]
    Settings(String),
    /// A temporary failure: the runner backs off, and starts again from the stored position.
    #[error("{0}")]
    Outage(String),
    /// Needs an operator: the pipeline stops.
    #[error("{0}")]
    Fatal(String),
    /// A bad record, and no dead-letter topic: the pipeline stops.
    #[error(
        "bad record in {origin}: {cause}; correct the pipeline, or add a [dead_letter] topic for \
         such records"
    )]
    Record { origin: Origin, cause: String },
    /// Another process runs this pipeline now.
    #[error("fenced: another instance has taken over this pipeline, or it was deleted")]
    Fenced,
}

impl Error {
    /// Returns the error's text without the cause of a bad record, which may quote the record. This
    /// text is stored in the pipelines' state topic, whose readers may have no access to the
    /// records.
    pub(super) fn without_values(&self) -> String {
        match self {
            Self::Record { origin, .. } => format!("{BAD_RECORD}{origin}{CAUSE_OMITTED}"),
            error => error.to_string(),
        }
    }
}

/// How the stored text of a bad record's error begins.
const BAD_RECORD: &str = "bad record in ";
/// What replaces the cause in that text. An instance is a process that runs the pipeline.
const CAUSE_OMITTED: &str = ": the instance's output has the cause";

/// Removes the cause of a bad record from a stored error. An earlier release (1691147) stored the
/// cause, although it may quote the record.
pub(super) fn without_values(stored: String) -> String {
    match stored.split_once(": ") {
        Some((start, _)) if start.starts_with(BAD_RECORD) => format!("{start}{CAUSE_OMITTED}"),
        _ => stored,
    }
}

impl From<purlin_client_core::Error> for Error {
    fn from(error: purlin_client_core::Error) -> Self {
        let is_transient = error.is_retriable()
            || matches!(
                error,
                purlin_client_core::Error::DeliveryTimeout { .. }
                    | purlin_client_core::Error::Closed
            )
            || matches!(
                error.code(),
                Some(
                    ErrorCode::RebalanceInProgress
                        | ErrorCode::UnknownMemberId
                        | ErrorCode::IllegalGeneration
                        | ErrorCode::FencedMemberEpoch
                        | ErrorCode::StaleMemberEpoch
                        | ErrorCode::ConcurrentTransactions
                        | ErrorCode::InvalidReplicationFactor
                        | ErrorCode::UnknownServerError
                )
            );
        if is_transient { Self::Outage(error.to_string()) } else { Self::Fatal(error.to_string()) }
    }
}

impl From<TransactionError> for Error {
    fn from(error: TransactionError) -> Self {
        match &error {
            TransactionError::Fenced(_) => Self::Fenced,
            TransactionError::Abortable(cause) if is_permanent(cause) => {
                Self::Fatal(error.to_string())
            }
            TransactionError::Fatal(_) | TransactionError::State(_) => {
                Self::Fatal(error.to_string())
            }
            _ => Self::Outage(error.to_string()),
        }
    }
}

/// Whether a repeated transaction would fail in the same way.
fn is_permanent(error: &purlin_client_core::Error) -> bool {
    matches!(
        error,
        purlin_client_core::Error::RecordTooLarge { .. }
            | purlin_client_core::Error::Unsupported { .. }
    ) || matches!(
        error.code(),
        Some(
            ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::ClusterAuthorizationFailed
                | ErrorCode::TransactionalIdAuthorizationFailed
                | ErrorCode::SaslAuthenticationFailed
                | ErrorCode::MessageTooLarge
                | ErrorCode::RecordListTooLarge
                | ErrorCode::InvalidRecord
                | ErrorCode::InvalidTimestamp
                | ErrorCode::InvalidTopicException
        )
    )
}

/// Truncates an error's cause, which may quote a large record.
pub(super) fn shorten(cause: &str) -> String {
    match cause.char_indices().nth(CAUSE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &cause[..end]),
        None => cause.to_owned(),
    }
}
