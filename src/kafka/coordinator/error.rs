//! Why a coordinator did not answer.

use purlin_base::protocol::ErrorCode;

/// By what a client does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Another node coordinates the group: find out which.
    #[error("this node does not coordinate the group")]
    NotCoordinator,
    /// This node is reading the group's state: try again soon.
    #[error("the coordinator is reading the groups' state")]
    Loading,
    /// No group can have this name: give up.
    #[error("the group's name is too long")]
    InvalidGroup,
    /// Nobody can say or store anything now: try again later.
    #[error(
        "the coordinator cannot store anything: too few in-sync replicas, or the write timed out"
    )]
    Unavailable,
}

impl Error {
    /// Kafka's code for it.
    pub fn code(self) -> ErrorCode {
        match self {
            Self::NotCoordinator => ErrorCode::NotCoordinator,
            Self::Loading => ErrorCode::CoordinatorLoadInProgress,
            Self::InvalidGroup => ErrorCode::InvalidGroupId,
            Self::Unavailable => ErrorCode::CoordinatorNotAvailable,
        }
    }
}
