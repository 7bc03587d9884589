//! Why a restore point could not be taken. A restore point saves the cluster's offsets in the
//! bucket.

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// A transaction's commit did not finish while the restore point waited for it.
    #[error("a transaction does not complete its commit")]
    StuckCommit,
    /// Any other cause. It is text, because the RPCs between nodes of existing releases carry
    /// errors only as text.
    #[error("{0}")]
    Other(String),
}

impl From<String> for Failure {
    fn from(cause: String) -> Self {
        Self::Other(cause)
    }
}
