//! The errors of tiering, and which of them are worth a retry.

use purlin_replication::partition;

/// Why a partition's tier, its records in the bucket, could not be changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bucket could not be read or written.
    #[error(transparent)]
    Remote(#[from] purlin_remote::Error),
    /// The local replica could not be read or changed.
    #[error(transparent)]
    Local(#[from] partition::Error),
    #[error("the controller did not commit the change: {0}")]
    Metadata(String),
    /// Another change or leader came first.
    #[error("the partition changed meanwhile")]
    Superseded,
    /// The bucket has writes that this cluster's metadata does not know, as from a copy of the
    /// cluster.
    #[error("the bucket is ahead of this cluster: {0}")]
    Fenced(String),
    #[error("other jobs hold the memory that a large batch needs")]
    Memory,
    /// An operator has to act.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    pub(crate) fn is_retriable(&self) -> bool {
        !matches!(self, Self::Refused(_) | Self::Fenced(_))
    }

    /// Whether a request to the bucket failed.
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Self::Remote(error) if !error.is_loss())
    }

    /// Whether an object in the bucket is missing or corrupt.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, Self::Remote(error) if error.is_loss())
    }

    /// Whether the error comes from a failover or a deletion, and not from a fault.
    pub(crate) fn is_race(&self) -> bool {
        use partition::Error::{
            FencedEpoch, NotLeader, OffsetNotAvailable, OffsetOutOfRange, UnknownEpoch,
        };
        matches!(
            self,
            Self::Superseded
                | Self::Local(NotLeader | FencedEpoch | UnknownEpoch)
                | Self::Local(OffsetNotAvailable | OffsetOutOfRange { .. })
        )
    }
}
