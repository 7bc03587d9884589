//! The errors of a partition. Each variant tells the caller what to do next.

use purlin_base::types::{Offset, TopicPartition};
use purlin_storage::AppendError;

/// Why a partition did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another node leads, or nobody does: refresh the metadata.
    #[error("this node does not lead the partition")]
    NotLeader,
    /// The caller's leader epoch is older than ours: refresh the metadata.
    #[error("the leader epoch of the request is older than the partition's")]
    FencedEpoch,
    /// The caller's leader epoch is newer than ours: try again soon.
    #[error("the leader epoch of the request is newer than the partition's")]
    UnknownEpoch,
    /// The offset is below the log start offset or above the log end offset.
    #[error("offset {requested} is outside of the log, which spans {start} to {end}")]
    OffsetOutOfRange {
        /// The offset that was requested.
        requested: Offset,
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// A new leader does not know yet how far the partition is committed: try again soon.
    #[error("the high watermark is not known yet")]
    OffsetNotAvailable,
    /// The deadline has passed, and the write may or may not be committed.
    #[error("timed out waiting for the write to be committed")]
    Timeout,
    /// The ISR is smaller than `min.insync.replicas`; nothing was written.
    #[error("fewer in-sync replicas than min.insync.replicas; nothing was written")]
    NotEnoughReplicas,
    /// The ISR fell below `min.insync.replicas` after the write was appended.
    #[error("written, but there are fewer in-sync replicas than min.insync.replicas")]
    NotEnoughReplicasAfterAppend,
    /// This replica's storage failed, and it is stopped.
    #[error("the partition's storage failed: {0}")]
    Storage(String),
    /// The topic's `cleanup.policy` does not let records be deleted.
    #[error("records of {0} cannot be deleted: its cleanup.policy does not name 'delete'")]
    NotDeletable(TopicPartition),
    /// Stored bytes are corrupt; they are not served.
    #[error("{0}")]
    Corrupt(String),
    /// The log refused the batch.
    #[error(transparent)]
    Append(#[from] AppendError),
}

impl From<purlin_storage::Error> for Error {
    fn from(error: purlin_storage::Error) -> Self {
        match error {
            purlin_storage::Error::OutOfRange { requested, start, end } => {
                Self::OffsetOutOfRange { requested, start, end }
            }
            // The log was truncated or deleted during the read. This error makes the caller retry,
            // and the retry reads the log as it is now.
            purlin_storage::Error::Moved => Self::OffsetNotAvailable,
            error @ purlin_storage::Error::Corrupt { .. } => Self::Corrupt(error.to_string()),
            other => Self::Storage(other.to_string()),
        }
    }
}
