//! The errors of a log. Each variant tells the caller what to do next.

use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use std::io;
use std::path::{Path, PathBuf};

/// Any failure of a log other than a refused append.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The offset is below the log start offset or above the log end offset.
    #[error("offset {requested} is outside of the log, which spans {start} to {end}")]
    OutOfRange {
        /// The requested offset.
        requested: Offset,
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// The bytes were deleted or truncated while they were read: the caller should retry.
    #[error("the log was truncated or deleted during the read")]
    Moved,
    /// The caller has cancelled the work.
    #[error("the work was called off")]
    Cancelled,
    /// Stored bytes are not what was written. They must not be served: repair from another replica,
    /// or take the partition offline.
    #[error("stored batch at offset {offset} in {path} is corrupt: {what}")]
    Corrupt {
        /// The first offset that cannot be read.
        offset: Offset,
        /// The segment file.
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// A file system operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The file system's error.
        source: io::Error,
    },
    /// A write or sync failed before, and the log accepts no more writes.
    #[error("the log failed and accepts no more writes: {0}")]
    Failed(String),
    /// A file of text or fixed layout does not have that layout.
    #[error("{path} is malformed: {what}")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
}

/// Whether the system is short of file descriptors or memory: nothing is wrong with the disk, and
/// the same may work a little later.
pub(super) fn is_shortage(error: &io::Error) -> bool {
    use rustix::io::Errno;
    [Errno::MFILE, Errno::NFILE, Errno::NOMEM]
        .iter()
        .any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
}

/// A sync did not begin, because the disk had no space for the staged bytes. Those are appended
/// bytes that are buffered in memory and must be written before a sync. They are still in memory.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct StagedWriteError(pub(super) io::Error);

/// Whether a sync failed before it began, for lack of descriptors or of space for buffered bytes.
/// Nothing was lost then, so it may be repeated.
pub(super) fn is_postponed(error: &io::Error) -> bool {
    is_descriptor_shortage(error)
        || error.get_ref().is_some_and(|inner| inner.is::<StagedWriteError>())
}

/// Whether a file could not be opened for lack of descriptors. The operation has done nothing.
pub(super) fn is_descriptor_shortage(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
        // A mutant is a deliberate bug that tests can turn on.
        && !Mutant::ShortageFailsLog.is_active()
}

impl Error {
    /// Whether a flush failed before its sync began, so that it may be repeated.
    pub fn is_postponed(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_postponed(source))
    }

    pub fn is_descriptor_shortage(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_descriptor_shortage(source))
    }

    /// Whether the system was short of file descriptors or memory, which is no sign of a disk
    /// fault.
    #[must_use]
    pub fn is_shortage(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_shortage(source))
    }

    /// Whether the disk failed an operation for another reason than a lack of space or descriptors.
    pub fn is_disk_fault(&self) -> bool {
        matches!(self, Self::Io { source, .. } if !is_shortage(source) && !is_full(source))
    }

    /// Returns a function that wraps an I/O error together with the `path` at which it happened.
    pub(super) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self + '_ {
        move |source| Self::Io { path: path.to_owned(), source }
    }
}

/// One record that caused its batch to be refused (KIP-467).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in the batch, from 0.
    pub index: i32,
    /// Why the record was refused.
    pub message: String,
}

/// Why an append was refused. A duplicate is no error.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The batch does not follow the producer's last one.
    #[error("{0}")]
    OutOfOrderSequence(String),
    /// A newer incarnation of the producer has written here.
    #[error("{0}")]
    InvalidProducerEpoch(String),
    /// A transactional producer wrote outside of its transaction.
    #[error("{0}")]
    InvalidTransactionState(String),
    /// A marker comes from a transaction coordinator that was replaced.
    #[error("{0}")]
    CoordinatorFenced(String),
    /// The batch or some of its records break the rules.
    #[error("{message}")]
    InvalidRecord {
        /// The error of the whole batch.
        message: String,
        /// The errors of single records; empty when the batch as a whole is wrong.
        records: Vec<RecordError>,
    },
    /// The checksum is wrong, or the bytes are not a batch.
    #[error("{0}")]
    Corrupt(String),
    /// The batch is larger than `max.message.bytes`.
    #[error("the record batch has {bytes} bytes; max.message.bytes is {bytes_max}")]
    TooLarge {
        /// Bytes of the batch.
        bytes: usize,
        /// The topic's limit.
        bytes_max: usize,
    },
    /// The batch is larger than `segment.bytes`.
    #[error("the record batch has {bytes} bytes; segment.bytes is {bytes_max}")]
    LargerThanSegment {
        /// Bytes of the batch.
        bytes: usize,
        /// The topic's limit.
        bytes_max: usize,
    },
    /// A record's time is too far off, or the producer has set `LogAppendTime`.
    #[error("{message}")]
    InvalidTimestamp {
        /// The error of the whole batch.
        message: String,
        /// The errors of single records.
        records: Vec<RecordError>,
    },
    /// The codec bits name no codec.
    #[error("{0}")]
    UnsupportedCodec(String),
    /// Replicated batches do not continue the log.
    #[error("the log ends at {end}, but the batches begin at {got}")]
    UnexpectedOffset {
        /// Where the log ends.
        end: Offset,
        /// Where the batches begin.
        got: Offset,
    },
    /// Nothing was written, because free disk space is down to the reserved minimum, or for lack of
    /// file descriptors. Try again later.
    #[error("the disk is full: {0}")]
    DiskFull(String),
    /// Nothing was written, because the producer is new and its state does not fit. Try again
    /// later.
    #[error(
        "the node has no memory for more producer ids on this partition; reuse producers, lower \
         producer.id.expiration.ms, or raise purlin.memory.bytes"
    )]
    TooManyProducers,
    /// A write or sync failed, now or before, and the log accepts no more writes.
    #[error("the log failed and accepts no more writes: {0}")]
    Failed(String),
}

/// Whether the disk is full, or a disk quota is exceeded.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Ignores a full disk in an optional recovery step, because a log must still open then. For
/// example, reads detect a corrupt range even if recovery could not overwrite it with a placeholder
/// batch.
pub(super) fn ignore_disk_full(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(Error::Io { path, source }) if is_full(&source) => {
            purlin_base::warn!(path = %path.display(), "the disk is full; a recovery step was skipped");
            Ok(())
        }
        other => other,
    }
}

/// Describes a violated invariant of a log's state. `LogDir::require_order` handles it.
#[derive(Debug)]
pub(super) struct OrderViolation(pub(super) String);
