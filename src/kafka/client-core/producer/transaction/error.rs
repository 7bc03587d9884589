//! Failures of a transactional producer, by what the application does next.

use crate::Error;

/// A failed call of a [`TransactionalProducer`](super::TransactionalProducer).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// The transaction did not commit and cannot. Call `abort`, and process its input again.
    #[error("the transaction failed: {0}")]
    Abortable(Error),
    /// The coordinator did not respond in time, and the call may have taken effect. Repeat it.
    #[error("the transaction coordinator did not confirm the request: {0}")]
    Retriable(Error),
    /// A newer producer has the same transactional id. The open transaction did not commit. Stop.
    #[error("a newer producer has taken over the transactional id: {0}")]
    Fenced(Error),
    /// A commit got no response, and its retry was rejected: it may or may not have succeeded. Start
    /// a new producer, and resume from the group's committed offsets.
    #[error("the transaction may or may not be committed: {0}")]
    Indeterminate(Error),
    /// The coordinator rejects this producer for another reason, such as a missing permission.
    #[error("the producer cannot continue: {0}")]
    Fatal(Error),
    /// The call is out of order, such as `send` before `begin`. Nothing has changed.
    #[error("{0}")]
    State(&'static str),
}

impl TransactionError {
    /// The underlying error, if a request failed.
    #[must_use]
    pub fn cause(&self) -> Option<&Error> {
        match self {
            Self::Abortable(error)
            | Self::Retriable(error)
            | Self::Fenced(error)
            | Self::Indeterminate(error)
            | Self::Fatal(error) => Some(error),
            Self::State(_) => None,
        }
    }
}
