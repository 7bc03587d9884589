//! Group commit: one sync serves all that was appended before it began.
//!
//! [`super::Log::start_flush`] collects, under the log's lock, what has to be synced;
//! [`FlushJob::run`] syncs without the lock; [`super::Log::finish_flush`] moves the flushed
//! offset. [`Flusher`] does that for many logs on a few threads. A small flush writes an entry to
//! the node's write-ahead log instead of syncing the segment, unless it is a stream's.
//!
//! Invariants:
//! - The flushed offset moves only after a sync that began after the bytes were written.
//! - One flush per log at a time.
//! - A failed sync fails its log for good.

pub use super::flusher::{FlushTarget, Flusher};

use super::core::Log;
use super::durable::DurableUpdate;
use super::epoch_starts::EpochStarts;
use super::error::{Error, is_postponed};
use super::streams::Seat;
use super::wal::{Entry, Member};
use purlin_base::env::disk::{Disk, DiskFile};
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Something small for each log of a group commit.
pub(super) type Group<T> = smallvec::SmallVec<T, 8>;

/// What has to be synced; made under the log's lock, run without it, given back to the log.
#[derive(Debug)]
#[must_use = "a log whose flush job is lost is never flushed again"]
pub struct FlushJob {
    files: Vec<Arc<dyn DiskFile>>,
    /// The log's directory, if names have changed.
    dir: Option<Box<(Arc<dyn Disk>, PathBuf)>>,
    upto: Offset,
    pub(super) bytes: u64,
    /// `None` unless the log may use the write-ahead log.
    pub(super) member: Option<Arc<Member>>,
    /// For a small flush. Syncing the segment is then only the fallback. Boxed, because a job is
    /// passed on many times.
    pub(super) small: Option<Box<SmallFlush>>,
    pub(super) is_recorded: bool,
    /// `epoch-starts`, if the batches begin an epoch. It is synced before them.
    pub(super) epochs: Option<Arc<EpochStarts>>,
}

#[derive(Debug)]
pub(super) struct SmallFlush {
    pub(super) entry: Entry,
    /// To be written along with those of other entries, once they are durable.
    pub(super) durable: Option<DurableUpdate>,
}

/// A small flush that is durable and in `durable-offsets`, for [`Log::finish_logged_flush`].
#[derive(Debug, Clone, Copy)]
pub struct LoggedFlush {
    upto: Offset,
    bytes: u64,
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

    /// All that its log needs to hear of it, if nothing else is left to do.
    pub fn logged(&self) -> Option<LoggedFlush> {
        self.is_recorded.then_some(LoggedFlush { upto: self.upto, bytes: self.bytes })
    }

    /// Writes the entry of a small flush, or syncs every file, and the directory if names changed.
    ///
    /// # Errors
    /// Those of the disk. Do not run the job again: give the error to the log.
    pub fn run(&self) -> io::Result<()> {
        self.run_with(None)
    }

    /// As [`Self::run`]. With a `seat`, the sync begins along with those of its row.
    pub(super) fn run_with(&self, seat: Option<Seat>) -> io::Result<()> {
        self.epochs.iter().try_for_each(|file| file.sync()).map_err(io::Error::other)?;
        if let Some(SmallFlush { entry, .. }) = self.small.as_deref()
            && entry.member.wal().is_some_and(|wal| wal.append(&[entry]))
        {
            return Ok(());
        }
        match &self.member {
            Some(member) => member.sync_with(&self.files, seat)?,
            None => self.files.iter().try_for_each(|file| file.sync_data())?,
        }
        self.dir.as_deref().map_or(Ok(()), |(disk, dir)| disk.sync_dir(dir))
    }
}

impl Log {
    /// Collects what has to be synced so that all that was appended so far is durable. `None`
    /// when nothing has to, while another flush of this log is under way, or when the log failed.
    pub fn start_flush(&mut self) -> Option<FlushJob> {
        if !self.can_flush() || !self.needs_flush() {
            return None;
        }
        self.start_small_flush().or_else(|| self.start_sync())
    }

    /// As [`Self::start_flush`], without the write-ahead log.
    pub fn start_segment_flush(&mut self) -> Option<FlushJob> {
        (self.can_flush() && self.needs_flush()).then(|| self.start_sync())?
    }

    /// As [`Self::start_flush`], if the write-ahead log can take the flush. Never waits for the disk.
    pub fn start_small_flush(&mut self) -> Option<FlushJob> {
        let entry = self.can_flush().then(|| self.wal_entry())??;
        self.segments.active().dirty = false;
        let mut job = self.job(Vec::new());
        job.small = Some(Box::new(SmallFlush { entry, durable: self.durable_update(true) }));
        Some(job)
    }

    /// Takes back a job of [`Self::start_small_flush`] that has not run. The log must be unchanged since.
    pub fn abandon_small_flush(&mut self, job: FlushJob) {
        self.unsynced.abandon_flush(job.bytes, job.epochs.is_some());
        self.segments.active().dirty = true;
    }

    /// How far the flush in flight will count. A truncation lowers that.
    pub fn flush_in_flight(&self) -> Option<Offset> {
        self.unsynced.in_flight()
    }

    /// Whether [`Self::start_flush`] has nothing to sync and no failure to report.
    pub fn is_flushed(&self) -> bool {
        !self.needs_flush() && self.failure().is_none() && !self.has_failed_in_background()
    }

    /// The bytes that were appended since the last flush began.
    pub fn unflushed_bytes(&self) -> u64 {
        self.unsynced.bytes()
    }

    fn can_flush(&mut self) -> bool {
        if self.has_failed_in_background() {
            let why = self.member.as_ref().and_then(|member| member.failure());
            self.dir.fail(&format!("a sync failed: {}", why.unwrap_or_default()));
        }
        self.failure().is_none() && self.unsynced.in_flight().is_none()
    }

    /// Starts a flush that syncs the segments.
    fn start_sync(&mut self) -> Option<FlushJob> {
        let mut files = self.unsynced.take_files();
        let last = self.segments.len().saturating_sub(1);
        let mut unopened = None;
        for (segment_index, segment) in self.segments.iter_mut().enumerate() {
            if segment.dirty {
                match segment.files.log_for_writing() {
                    Ok(file) => files.push(file),
                    Err(error) => unopened = Some(error),
                }
                segment.dirty = false;
            }
            if segment_index < last {
                segment.files.unpin();
            }
        }
        if let Some(error) = unopened {
            let cause = (!self.needs_replay(&error)).then_some(&error);
            self.dir.fail_by(&format!("opening a segment to sync it: {error}"), cause);
            return None;
        }
        Some(self.job(files))
    }

    fn job(&mut self, files: Vec<Arc<dyn DiskFile>>) -> FlushJob {
        let taken = self.unsynced.begin_flush(self.segments.end());
        FlushJob {
            files,
            dir: taken
                .names
                .then(|| Box::new((Arc::clone(&self.dir.disk), self.dir.to_path_buf()))),
            upto: self.segments.end(),
            bytes: taken.bytes,
            member: self.wal().and(self.member.clone()),
            small: None,
            is_recorded: false,
            epochs: taken.epochs.then(|| Arc::clone(&self.dir.shared.epoch_starts)),
        }
    }

    fn needs_flush(&self) -> bool {
        self.segments.flushed() < self.segments.end()
            || self.unsynced.has_files_or_names()
            || self.segments.iter().any(|segment| segment.dirty)
    }

    /// Whether some records are durable only in the write-ahead log.
    fn is_logged(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.unsynced_from().is_some())
    }

    /// Whether the error is a missing file whose records only the write-ahead log can restore.
    /// Only a restart replays that, so reopening the log would not help.
    fn needs_replay(&self, error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::NotFound && self.is_logged()
    }

    /// Takes note of a flush that ended. Gives the flushed offset.
    ///
    /// # Errors
    /// [`Error::Failed`] when the sync failed: the log then takes no more writes, for good.
    /// [`Error::Io`] when there was no file descriptor or space for a sync: flush again.
    pub fn finish_flush(&mut self, job: FlushJob, result: io::Result<()>) -> Result<Offset, Error> {
        if result.as_ref().is_err_and(is_postponed) {
            self.unsynced.end_flush();
            self.unsynced.note_files(job.files);
            self.unsynced.note_names();
            return result.map(|()| self.segments.flushed()).map_err(Error::io(&self.dir));
        }
        if let Err(error) = result
            && !Mutant::SyncErrorIgnored.is_active()
        {
            // A missing file fails before the fsync, whose own errors are final even on a full disk.
            let may_reopen = error.kind() == io::ErrorKind::NotFound && !self.needs_replay(&error);
            self.dir.fail_by(&format!("a sync failed: {error}"), may_reopen.then_some(&error));
        }
        self.end_flush(job.upto, job.bytes)
    }

    /// As [`Self::finish_flush`].
    pub fn finish_logged_flush(&mut self, flush: LoggedFlush) -> Result<Offset, Error> {
        self.end_flush(flush.upto, flush.bytes)
    }

    fn end_flush(&mut self, upto: Offset, bytes: u64) -> Result<Offset, Error> {
        let limit = self.unsynced.end_flush().unwrap_or(Offset::ZERO);
        self.dir.check_failure()?;
        self.dir.require_order(self.segments.raise_flushed(upto.min(limit)))?;
        self.dir.shared.note_flushed(bytes);
        Ok(self.segments.flushed())
    }

    /// Makes everything durable in the log's own files, here and now.
    pub(super) fn flush_now(&mut self) -> Result<(), Error> {
        self.dir.check_failure()?;
        if self.can_flush()
            && (self.is_logged() || self.needs_flush())
            && let Some(job) = self.start_sync()
        {
            let result = job.run();
            self.finish_flush(job, result)?;
        }
        self.dir.check_failure()
    }
}
