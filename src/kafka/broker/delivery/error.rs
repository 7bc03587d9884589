//! Why a share-partition (also called a queue) did not serve a request. A share-partition is one
//! share group's delivery state for one partition.

use super::state::AckError;
use crate::limits::delivery::SHARE_PARTITIONS_MAX;
use purlin_base::protocol::records::BatchError;
use purlin_coordinator::share::StateError;
use purlin_replication::partition;

/// The errors of a share-partition, divided by what the caller should do next.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// The caller should refresh the metadata.
    #[error("this node does not lead the partition")]
    NotLeader,
    /// The caller should load the share-partition again. Its record locks are lost.
    #[error("the delivery state was reset, or another leader has taken it over")]
    Fenced,
    #[error("the group has no state for this partition; join the group and subscribe to the topic")]
    NoState,
    /// The caller should try again soon. The outcome of a write is unknown.
    #[error("the delivery state is not available now; try again")]
    Unavailable,
    /// The records are in tiered storage, and their download has not finished.
    #[error("records are being downloaded from the bucket; try again")]
    Downloading,
    #[error("the coordinator cannot store more delivery state; delete unused share groups")]
    StoreFull,
    #[error(
        "this node leads {SHARE_PARTITIONS_MAX} share-partitions already, or this user's part of \
         them; delete unused share groups, or add nodes"
    )]
    TooManyQueues,
    #[error("the partition cannot be read: {0}")]
    Storage(String),
    /// An acknowledgement of records was refused.
    #[error(transparent)]
    Ack(#[from] AckError),
}

impl From<StateError> for Error {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Fenced => Self::Fenced,
            StateError::Gone => Self::NoState,
            StateError::Unavailable => Self::Unavailable,
            StateError::Full => Self::StoreFull,
        }
    }
}

impl From<partition::Error> for Error {
    fn from(error: partition::Error) -> Self {
        use partition::Error as E;
        match error {
            E::NotLeader | E::FencedEpoch | E::UnknownEpoch => Self::NotLeader,
            E::Storage(reason) | E::Corrupt(reason) => Self::Storage(reason),
            // The log start has just moved, or a new leader does not know its high watermark yet.
            _ => Self::Unavailable,
        }
    }
}

impl From<BatchError> for Error {
    fn from(error: BatchError) -> Self {
        Self::Storage(error.to_string())
    }
}
