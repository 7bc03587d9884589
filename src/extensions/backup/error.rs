//! The errors of backups and restores. Each variant calls for a different step by the operator.

use std::io;
use std::path::{Path, PathBuf};

/// A failed backup, verification or restore.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster failed or rejected a request. The command can be run again.
    #[error(transparent)]
    Cluster(#[from] purlin_client_core::Error),
    /// The cluster changed in a way that needs another run.
    #[error("{0}")]
    Interrupted(String),
    /// The file system or the object store failed.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    /// A file of the backup is missing, or is not what was written.
    #[error("the backup is corrupt: {}: {cause}", path.display())]
    Corrupt { path: PathBuf, cause: String },
    /// A later release wrote the backup.
    #[error("{} needs a newer purlin: {cause}", path.display())]
    TooNew { path: PathBuf, cause: String },
    /// Another command uses the directory.
    #[error("{} is in use by {holder}", path.display())]
    Locked { path: PathBuf, holder: String },
    /// The command cannot run with this directory or cluster. `next` tells the operator what to do.
    #[error("{cause}")]
    Refused { cause: String, next: String },
}

impl Error {
    /// An I/O error at `path`.
    pub(super) fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    /// An I/O error for a file that the backup must have. A missing file counts as corruption.
    pub(super) fn reading(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| match source.kind() {
            io::ErrorKind::NotFound => Self::corrupt(path, "the file is missing"),
            io::ErrorKind::FileTooLarge => Self::corrupt(path, "the file is too large"),
            _ => Self::io(path)(source),
        }
    }

    pub(super) fn corrupt(path: &Path, cause: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_owned(), cause: cause.into() }
    }

    pub(super) fn refused(cause: impl Into<String>, next: impl Into<String>) -> Self {
        Self::Refused { cause: cause.into(), next: next.into() }
    }
}

/// The most names that an error lists.
const LISTED_MAX: usize = 5;

/// Formats names for a message, as in `'a', 'b' and 3 more`.
pub(super) fn listed(names: &[&str]) -> String {
    let shown: Vec<_> = names.iter().take(LISTED_MAX).map(|name| format!("'{name}'")).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
