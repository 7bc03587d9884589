//! The error of all mirror work.

use serde::{Deserialize, Serialize};

/// The cause of a failure, as text for the operator. Callers report it, and may try again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Error(pub(super) String);

impl<E: std::error::Error> From<E> for Error {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

pub(super) type Result<T, E = Error> = std::result::Result<T, E>;

pub(super) fn fail<T>(cause: impl Into<String>) -> Result<T> {
    Err(Error(cause.into()))
}
