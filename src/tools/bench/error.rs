//! Why a run ends without a report.

use purlin_client_core::Error as ClientError;
use std::io;
use std::path::PathBuf;

/// Why there is nothing to report.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the brokers failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// An operation on this machine failed.
    #[error(transparent)]
    Machine(#[from] io::Error),
    /// A process that was to be watched does not exist.
    #[error("there is no process {0}")]
    NoProcess(u32),
    /// A directory could not be evicted from the page cache.
    #[error("{} cannot be taken out of the page cache: {}", .0.display(), .1)]
    NotEvicted(PathBuf, io::Error),
    /// The user stopped the run before the measurement began.
    #[error("interrupted before anything was measured")]
    Interrupted,
}
