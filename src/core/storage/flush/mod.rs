//! Group commit: one sync serves all that was appended before it began.
//!
//! [`super::Flushing::start_flush`] collects, under the log's lock, what has to be synced;
//! [`FlushJob::run`] syncs without the lock; [`super::Flushing::finish_flush`] moves the flushed
//! offset. [`Flusher`] does that for many logs on a few threads. A small flush writes an entry to
//! the node's write-ahead log instead of syncing the segment. The exception is a stream: a busy log
//! that bypasses the write-ahead log because the disk is short of bandwidth.
//!
//! Each flush is then recorded in `durable-offsets`, the file that tells recovery how far each log
//! was flushed.
//!
//! Invariants:
//! - The flushed offset moves only after a sync that began after the bytes were written.
//! - One flush per log at a time.
//! - A failed sync fails its log for good.

pub(crate) mod batching;
pub(crate) mod delay;
pub(crate) mod flusher;
pub(crate) mod pipelining;
pub(crate) mod streams;

pub use super::flush::flusher::{FlushTarget, Flusher};

use super::directory::shared::SharedResources;
use super::directory::wal::{Entry, WalMember};
use super::durability::barrier::Participant;
use super::durability::epoch_starts::EpochStarts;
use super::durability::offsets::DurableOffsets;
use super::error::Error;
use super::state::rewrite_counter::RewriteWatch;
use purlin_base::env::disk::{Disk, DiskFile};
use purlin_base::types::{Offset, PartitionId};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// What one flush has to sync. It is made under the log's lock, run without it, and then returned
/// to the log.
#[derive(Debug)]
#[must_use = "a log whose flush job is lost is never flushed again"]
pub struct FlushJob {
    pub(super) files: Vec<Arc<dyn DiskFile>>,
    /// The log's directory, if it needs a sync because files were created, renamed or removed.
    pub(super) dir: Option<Box<(Arc<dyn Disk>, PathBuf)>>,
    /// Where the log ended when the job was made. It becomes the flushed offset.
    pub(super) upto: Offset,
    /// The number of appended bytes that this flush makes durable.
    pub(super) bytes: u64,
    /// The log's handle on the node's write-ahead log, or `None` if it may not use that.
    pub(super) wal_member: Option<Arc<WalMember>>,
    /// The write-ahead log entry, if this is a small flush. The segment is then synced only if that
    /// entry cannot be written. It is boxed, because a job is moved many times.
    pub(super) small: Option<Box<SmallFlush>>,
    /// Whether `durable-offsets` has this flush already.
    pub(super) is_recorded: bool,
    /// The file that records where leader epochs begin, if one of the batches begins an epoch. It
    /// is synced before the batches.
    pub(super) epochs: Option<Arc<EpochStarts>>,
}

/// A flush that is small enough to be made durable by one entry in the write-ahead log.
#[derive(Debug)]
pub(super) struct SmallFlush {
    pub(super) entry: Entry,
    /// The update of `durable-offsets` for this flush. Once a group of entries is durable, their
    /// updates are written together.
    pub(super) durable: Option<DurableUpdate>,
}

/// A small flush that is durable and in `durable-offsets`, for
/// [`super::Flushing::finish_logged_flush`].
#[derive(Debug, Clone, Copy)]
pub struct LoggedFlush {
    pub(super) upto: Offset,
    pub(super) bytes: u64,
}

impl LoggedFlush {
    pub fn upto(self) -> Offset {
        self.upto
    }
}

impl FlushJob {
    /// Where the log ended when the job was made.
    #[must_use]
    pub fn upto(&self) -> Offset {
        self.upto
    }

    /// Whether `durable-offsets` has this flush already.
    pub fn is_recorded(&self) -> bool {
        self.is_recorded
    }

    /// Returns a `LoggedFlush`, with which the log can finish this flush without the job. It is
    /// `None` until the flush is recorded in `durable-offsets`.
    pub fn logged(&self) -> Option<LoggedFlush> {
        self.is_recorded.then_some(LoggedFlush { upto: self.upto, bytes: self.bytes })
    }

    /// Writes the entry of a small flush, or syncs every file, and the directory if names changed.
    ///
    /// # Errors
    /// An I/O error. The caller must pass it to the log, and must not run the job again.
    pub fn run(&self) -> io::Result<()> {
        self.run_with(None)
    }

    /// As [`Self::run`]. A `participant` is this job's place at a barrier that several flushes
    /// share, so that their syncs start together.
    pub(super) fn run_with(&self, participant: Option<Participant>) -> io::Result<()> {
        self.epochs.iter().try_for_each(|file| file.sync()).map_err(io::Error::other)?;
        if let Some(SmallFlush { entry, .. }) = self.small.as_deref()
            && entry.wal_member.wal().is_some_and(|wal| wal.append(&[entry]))
        {
            return Ok(());
        }
        match &self.wal_member {
            Some(wal_member) => wal_member.sync_with(&self.files, participant)?,
            None => self.files.iter().try_for_each(|file| file.sync_data())?,
        }
        self.dir.as_deref().map_or(Ok(()), |(disk, dir)| disk.sync_dir(dir))
    }
}

/// An entry of `durable-offsets` that was prepared under the log's lock, to be written without it.
#[derive(Debug)]
pub struct DurableUpdate {
    pub(super) shared: Arc<SharedResources>,
    pub(super) partition_id: PartitionId,
    pub(super) entry: DurableOffsets,
    /// Tells whether the log was truncated or rewritten since `entry` was prepared.
    pub(super) rewrites: RewriteWatch,
}

impl DurableUpdate {
    /// Writes the entry, unless the log was truncated or flushed further in the meantime.
    pub fn write(self) {
        log_failure(self.shared.durable.update(self.partition_id, |old| self.apply(old)).map(drop));
    }

    /// As [`Self::write`], for logs of one data directory. Returns whether all were written.
    pub(super) fn write_all(updates: &[&Self]) -> bool {
        let Some(first) = updates.first() else { return false };
        let changes = updates
            .iter()
            .map(|update| (update.partition_id, |old| update.apply(Some(old)).unwrap_or(old)));
        let written = first.shared.durable.update_all(changes);
        let is_complete = matches!(written, Ok(count) if count == updates.len());
        log_failure(written.map(drop));
        is_complete
    }

    /// Returns the entry that replaces `old`. The start of the log is taken from `old`, because it
    /// may have moved in the meantime.
    fn apply(&self, old: Option<DurableOffsets>) -> Option<DurableOffsets> {
        match old {
            _ if self.rewrites.has_changed() => old,
            Some(newer) if newer.flushed > self.entry.flushed => old,
            Some(DurableOffsets { start, first_base, .. }) => {
                Some(DurableOffsets { start, first_base, ..self.entry })
            }
            None => Some(self.entry),
        }
    }
}

fn log_failure(written: Result<(), Error>) {
    if let Err(error) = written {
        purlin_base::debug!(%error, "the flushed offset was not recorded");
    }
}
