//! Why an attempt at a restore point failed.

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("a transaction does not complete its commit")]
    StuckCommit,
    /// Any other cause. It is text because the released RPCs carry nothing else.
    #[error("{0}")]
    Other(String),
}

impl From<String> for Failure {
    fn from(cause: String) -> Self {
        Self::Other(cause)
    }
}
