//! Why a coordinator did not answer, or refused a request.

use purlin_base::protocol::{ErrorCode, Str};

/// Why a coordinator cannot serve a request. Each variant implies what the client does next.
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
    /// The coordinator cannot read or store state now: try again later.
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

/// Why a request failed, as a client sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub code: ErrorCode,
    pub message: Str,
}

impl Refusal {
    pub fn new(code: ErrorCode, message: impl Into<Str>) -> Self {
        Self { code, message: message.into() }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: Str::from_static(code.message()) }
    }
}
