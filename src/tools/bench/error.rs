//! Why a run ends without a report.

use purlin_client_core::Error as ClientError;
use std::io;
use std::path::PathBuf;

/// Why there is nothing to report.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The brokers.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The machine.
    #[error(transparent)]
    Machine(#[from] io::Error),
    /// A process that is to be watched.
    #[error("there is no process {0}")]
    NoProcess(u32),
    /// A directory that was to leave the page cache.
    #[error("{} cannot be taken out of the page cache: {}", .0.display(), .1)]
    NotEvicted(PathBuf, io::Error),
    /// Whoever asked for it.
    #[error("interrupted before anything was measured")]
    Interrupted,
}
