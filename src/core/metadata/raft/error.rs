//! The reasons for which a member of the metadata Raft group refuses to open its files.

use super::checked_file::FileError;
use super::store::Owner;
use std::io;
use std::path::{Path, PathBuf};

/// Why a member's files cannot be opened. The node must not start after any of these.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// An I/O operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A newer release wrote the files.
    #[error("{0}. Start it with the version that wrote it")]
    Version(String),
    /// Something that was durable is gone or changed.
    #[error(
        "{0}. The metadata of this node can't be trusted any more: restore its directory, or take \
         the node out of the cluster and join again under a new id"
    )]
    Corrupt(String),
    /// Durable state is gone, and no other voter has a copy.
    #[error(
        "{faults}. No other voter has a copy, and no file was changed. To see what can be \
         recovered, run: purlin log repair --data-dir {data_dir}"
    )]
    NeedsRepair {
        /// What is wrong.
        faults: String,
        /// The node's data directory.
        data_dir: PathBuf,
    },
}

impl Error {
    pub(super) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { path, source }
    }

    /// Builds the error for a state store that belongs to another node or cluster than `owner`.
    pub(super) fn foreign(state_dir: &Path, owner: Owner) -> impl FnOnce(Owner) -> Self {
        move |found| {
            Self::Corrupt(format!(
                "{} belongs to {found}, but meta.properties says {owner}; restore that file, or \
                 start with the directory that is meant",
                state_dir.display()
            ))
        }
    }

    /// Converts the error from reading one file. `name` is what the message calls that file.
    pub(super) fn file(name: &str, error: FileError) -> Self {
        match error {
            FileError::Io(source) => Self::Io { path: name.into(), source },
            FileError::Corrupt(what) => Self::Corrupt(format!("the {name} is corrupt: {what}")),
            FileError::Version(what) => Self::Version(format!("the {name}: {what}")),
        }
    }
}
