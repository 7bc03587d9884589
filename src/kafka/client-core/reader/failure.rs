//! Classifies the errors of reading, for every reader. This module does no I/O.
//!
//! The caller chooses the reaction: how long it retries, and where it continues if its offset is
//! out of range.

use crate::Error;
use purlin_base::protocol::ErrorCode;

/// What an error means for the reader of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// The offset is outside of the broker's log. That broker may be a former leader.
    OutOfRange,
    /// The client and the broker disagree on the leader or its epoch, so metadata is outdated.
    LeaderChanged,
    /// Fresh metadata or a little time may cure the error.
    Retriable,
    /// The same request would fail again.
    Fatal,
}

impl Failure {
    /// Classifies the error of a connection, of a whole response, or of one partition.
    pub fn of(error: &Error) -> Self {
        match error.code() {
            Some(ErrorCode::OffsetOutOfRange) => Self::OutOfRange,
            Some(
                ErrorCode::NotLeaderOrFollower
                | ErrorCode::LeaderNotAvailable
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::UnknownLeaderEpoch,
            ) => Self::LeaderChanged,
            _ if error.is_retriable() => Self::Retriable,
            _ => Self::Fatal,
        }
    }
}

/// Whether a reader should refresh its metadata and try the same offset again.
pub fn is_transient(error: &Error) -> bool {
    matches!(Failure::of(error), Failure::LeaderChanged | Failure::Retriable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_leader_or_a_retriable_error_is_transient() {
        for (code, failure, expected) in [
            (ErrorCode::OffsetOutOfRange, Failure::OutOfRange, false),
            (ErrorCode::NotLeaderOrFollower, Failure::LeaderChanged, true),
            (ErrorCode::FencedLeaderEpoch, Failure::LeaderChanged, true),
            (ErrorCode::UnknownLeaderEpoch, Failure::LeaderChanged, true),
            (ErrorCode::OffsetNotAvailable, Failure::Retriable, true),
            (ErrorCode::UnknownTopicId, Failure::Retriable, true),
            (ErrorCode::InconsistentTopicId, Failure::Retriable, true),
            (ErrorCode::FetchSessionTopicIdError, Failure::Retriable, true),
            (ErrorCode::RequestTimedOut, Failure::Retriable, true),
            (ErrorCode::TopicAuthorizationFailed, Failure::Fatal, false),
        ] {
            let error = Error::refused("reading", code, None);
            assert_eq!(Failure::of(&error), failure, "{code:?}");
            assert_eq!(is_transient(&error), expected, "{code:?}");
        }
    }

    #[test]
    fn an_error_without_a_code_is_classified_by_its_kind() {
        let stalled = Error::Stalled { waited_ms: 1, last: String::new() };
        assert_eq!(Failure::of(&stalled), Failure::Retriable);
        let unknown = Error::UnknownPartition { topic: "orders".into(), partition: 3, count: 1 };
        assert_eq!(Failure::of(&unknown), Failure::Fatal);
    }
}
