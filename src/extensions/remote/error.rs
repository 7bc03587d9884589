//! Why the remote tier cannot be used.

/// A failed request, or an object that is not as it was written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Try again later.
    #[error("{0}")]
    Unavailable(String),
    /// Lost, unless a newer manifest has replaced it.
    #[error("the object {0} is missing")]
    Missing(String),
    /// In the bucket or on the way.
    #[error("the object {0} is corrupt")]
    Corrupt(String),
}

impl Error {
    /// Whether the bucket responded, but not with what was written.
    pub fn is_loss(&self) -> bool {
        !matches!(self, Self::Unavailable(_))
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}
