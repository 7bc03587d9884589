//! The client's errors, distinguished by what the caller can do about them.

use super::Address;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::BatchError;
use purlin_base::types::Offset;
use std::fmt;

/// A failed call. Cheap enough to clone: every record of a failed batch gets its copy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No address of the list answered. Is a broker running there?
    #[error("no broker can be reached: {}", AttemptList(attempts, *waited_ms))]
    Unreachable {
        /// Each address that was tried, with its failure.
        attempts: Vec<Attempt>,
        /// How long all attempts took.
        waited_ms: u64,
    },
    /// The connection ended during a call, whose outcome is unknown.
    #[error("the connection to {address} ended: {cause}")]
    Disconnected {
        /// The broker.
        address: Address,
        /// Why the connection ended.
        cause: String,
    },
    /// The broker took longer than it was given; the outcome is unknown.
    #[error("{address} did not respond to {what} within {waited_ms} ms")]
    Timeout {
        /// The broker.
        address: Address,
        /// The request.
        what: &'static str,
        /// How long the client waited.
        waited_ms: u64,
    },
    /// The peer sent what no Kafka broker sends.
    #[error("{address} does not speak the Kafka protocol: {cause}")]
    Protocol {
        /// The peer.
        address: Address,
        /// What was wrong.
        cause: String,
    },
    /// The broker has no version of a request that this client has.
    #[error("{address} serves no version of {what} that this client speaks")]
    Unsupported {
        /// The broker.
        address: Address,
        /// The request.
        what: &'static str,
    },
    /// The broker refused.
    #[error("{what}: {}{}", code.name(), MessageSuffix(message))]
    Refused {
        /// The operation and its subject.
        what: String,
        /// The broker's code.
        code: ErrorCode,
        /// The broker's error message, if it sent one.
        message: Option<String>,
    },
    /// No such topic. `known` are the names that exist, for a suggestion.
    #[error("topic '{topic}' does not exist")]
    UnknownTopic {
        /// The name that was asked for.
        topic: String,
        /// The topics that the cluster has.
        known: Vec<String>,
    },
    /// The topic has fewer partitions.
    #[error("topic '{topic}' has no partition {partition}; it has {count}, numbered from 0")]
    UnknownPartition {
        /// The topic.
        topic: String,
        /// The partition that was asked for.
        partition: i32,
        /// How many there are.
        count: usize,
    },
    /// The offset is outside of what the partition holds.
    #[error(
        "offset {asked} of {topic}-{partition} is out of range: it holds {earliest} to {latest} \
         (exclusive)"
    )]
    OffsetOutOfRange {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// What was asked for.
        asked: Offset,
        /// The log start offset.
        earliest: Offset,
        /// The offset after the last readable record.
        latest: Offset,
    },
    /// A fetched batch is corrupt.
    #[error("{topic}-{partition} at offset {offset}: {cause}")]
    Corrupt {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// Base offset of the batch.
        offset: Offset,
        /// What is wrong.
        cause: BatchError,
    },
    /// One record larger than the client may hold or the topic may take.
    #[error("a record of {bytes} bytes is larger than the limit of {bytes_max}")]
    RecordTooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The record waited for `delivery_timeout_ms` and was given up; it may or may not be stored
    /// if it was ever sent.
    #[error("no acknowledgement for {topic}-{partition} within {waited_ms} ms: {last}")]
    DeliveryTimeout {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// How long the producer waited.
        waited_ms: u64,
        /// The error of the last attempt.
        last: String,
    },
    /// A partition has been unreadable for the consumer's `patience_ms`, the longest time for which
    /// it retries. The caller may read on from the same position.
    #[error("nothing could be read for {:.0} s: {last}", *waited_ms as f64 / 1000.0)]
    Stalled {
        /// How long nothing could be read.
        waited_ms: u64,
        /// The error of the last attempt.
        last: String,
    },
    /// Other members of a group hold partitions, and do not read them.
    #[error(
        "group '{group}' has not read everything: {}; other members have these partitions, and have \
         committed nothing for {:.0} s", UnreadList(partitions), *waited_ms as f64 / 1000.0
    )]
    Unread {
        /// The group.
        group: String,
        /// The partitions that are not read to their end.
        partitions: Vec<Unread>,
        /// For how long nothing has changed.
        waited_ms: u64,
    },
    /// Settings that contradict one another.
    #[error("{0}")]
    Settings(String),
    /// The producer or connection was closed by its owner.
    #[error("the client is closed")]
    Closed,
}

/// A partition that nobody has read to its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unread {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The next offset to be read, as far as known.
    pub read: Offset,
    /// The offset at which reading should end.
    pub end: Offset,
}

/// How many partitions an error names.
const LISTED_MAX: usize = 5;

/// Displays the first few unread partitions, and how many more there are.
struct UnreadList<'a>(&'a [Unread]);

impl fmt::Display for UnreadList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, unread) in self.0.iter().take(LISTED_MAX).enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            let Unread { topic, partition, read, end } = unread;
            write!(f, "{separator}{topic}-{partition} from offset {read} to {end}")?;
        }
        match self.0.len().saturating_sub(LISTED_MAX) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// The failed attempts to reach one address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// The address.
    pub address: Address,
    /// Why it could not be reached.
    pub cause: String,
    /// How many times it was tried.
    pub times: u32,
}

/// Displays the failed attempts, and the milliseconds that they took in all.
struct AttemptList<'a>(&'a [Attempt], u64);

impl fmt::Display for AttemptList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, attempt) in self.0.iter().enumerate() {
            let separator = if position == 0 { "" } else { "; " };
            let plural = if attempt.times == 1 { "once" } else { "times" };
            write!(f, "{separator}tried {} ", attempt.address)?;
            if attempt.times != 1 {
                write!(f, "{} ", attempt.times)?;
            }
            write!(f, "{plural}: {}", attempt.cause)?;
        }
        write!(f, " (gave up after {:.1} s)", self.1 as f64 / 1000.0)
    }
}

/// Displays a broker's message after a colon, or nothing if there is none.
struct MessageSuffix<'a>(&'a Option<String>);

impl fmt::Display for MessageSuffix<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(message) if !message.is_empty() => write!(f, ": {message}"),
            _ => Ok(()),
        }
    }
}

impl Error {
    /// Whether trying again, perhaps with fresh metadata, can help.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Disconnected { .. }
            | Self::Timeout { .. }
            | Self::Stalled { .. } => true,
            // The metadata may not know the broker yet, or any more.
            Self::Refused { code: ErrorCode::BrokerNotAvailable, .. } => true,
            Self::Refused { code, .. } => code.is_retriable(),
            _ => false,
        }
    }

    /// The error code, if this is a refusal.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }
}

// Only Purlin's own crates call these methods, so they are no part of the client's API.
#[doc(hidden)]
impl Error {
    /// Builds the error for a broker's error code. `what` describes the refused operation.
    pub fn refused(what: impl Into<String>, code: ErrorCode, message: Option<&str>) -> Self {
        Self::Refused { what: what.into(), code, message: message.map(str::to_owned) }
    }

    /// Whether a request that failed with this error may have taken effect, or may still do so.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::Timeout { .. } | Self::Disconnected { .. })
            || self.code() == Some(ErrorCode::RequestTimedOut)
    }
}

/// Turns an error code into an error.
pub fn check(
    code: ErrorCode,
    message: Option<&str>,
    what: impl FnOnce() -> String,
) -> Result<(), Error> {
    if code.is_ok() { Ok(()) } else { Err(Error::refused(what(), code, message)) }
}

/// Whether the cluster lacks the feature that was asked about.
pub fn is_feature_missing(error: &Error) -> bool {
    matches!(error, Error::Unsupported { .. }) || error.code() == Some(ErrorCode::SecurityDisabled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_left_the_metadata_is_worth_a_retry() {
        let refused = |code| Error::refused("broker 3", code, None);
        assert!(refused(ErrorCode::BrokerNotAvailable).is_retriable());
        assert!(!refused(ErrorCode::InvalidRequest).is_retriable());
    }

    #[test]
    fn what_a_group_has_not_read_is_named() {
        let unread = |partition| Unread {
            topic: "t".to_owned(),
            partition,
            read: Offset(3),
            end: Offset(9),
        };
        let partitions = (0..7).map(unread).collect();
        let error = Error::Unread { group: "g".to_owned(), partitions, waited_ms: 60_400 };
        let text = error.to_string();
        assert!(text.contains("'g'") && text.contains("t-0 from offset 3 to 9, t-1"), "{text}");
        assert!(text.contains("and 2 more;") && text.ends_with("for 60 s"), "{text}");
    }

    #[test]
    fn an_unreachable_broker_is_named_with_address_and_time() {
        let error = Error::Unreachable {
            attempts: vec![Attempt {
                address: Address::new("127.0.0.1", 9092),
                cause: "connection refused".to_owned(),
                times: 12,
            }],
            waited_ms: 3012,
        };
        assert_eq!(
            error.to_string(),
            "no broker can be reached: tried 127.0.0.1:9092 12 times: connection refused \
             (gave up after 3.0 s)"
        );
        assert!(error.is_retriable());
    }
}
