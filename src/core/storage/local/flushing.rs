//! Starts and finishes the flushes of one log. A start decides what to sync, and a finish advances
//! the flushed offset.
//!
//! A small flush writes the new batches to the node's write-ahead log. Any other flush syncs the
//! log's own files.
//!
//! A `FlushJob` holds the I/O in between, so that it can run without access to the log.

use super::durability::Durability;
use super::log::Log;
use crate::directory::log_dir::LogDir;
use crate::directory::wal::WalMember;
use crate::error::{Error, is_postponed};
use crate::flush::{FlushJob, LoggedFlush, SmallFlush};
use crate::segments::list::Segments;
use crate::state::checkpoints::Checkpoints;
use crate::state::epochs::Epochs;
use crate::state::rewrite_counter::RewriteCounter;
use crate::state::tail::Tail;
use crate::state::unsynced::UnsyncedChanges;
use purlin_base::env::disk::DiskFile;
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use std::io;
use std::sync::Arc;

/// Starts and finishes a log's flushes, of which at most one is in flight.
#[derive(Debug)]
pub struct Flushing<'a> {
    dir: &'a mut LogDir,
    /// The log's handle on the node's write-ahead log, if it uses one.
    wal_member: &'a Option<Arc<WalMember>>,
    segments: &'a mut Segments,
    /// What has changed since the last flush, and the flush that is in flight.
    unsynced: &'a mut UnsyncedChanges,
    epochs: &'a Epochs,
    checkpoints: &'a Checkpoints,
    /// The log's newest batches, which are kept in memory.
    tail: &'a Tail,
    /// Counts the log's truncations, repairs and replaced segments.
    rewrites: &'a RewriteCounter,
}

impl Log {
    /// Starts and finishes flushes.
    #[inline]
    pub fn flushing(&mut self) -> Flushing<'_> {
        let Self {
            dir, wal_member, segments, unsynced, epochs, checkpoints, tail, rewrites, ..
        } = self;
        Flushing { dir, wal_member, segments, unsynced, epochs, checkpoints, tail, rewrites }
    }
}

impl Flushing<'_> {
    /// Starts a flush that makes all appends so far durable. Returns `None` if they already are, if
    /// another flush of this log is in flight, or if the log has failed.
    pub fn start_flush(&mut self) -> Option<FlushJob> {
        if !self.check_can_flush() || !self.durability().needs_flush() {
            return None;
        }
        self.start_small_flush().or_else(|| self.start_segment_sync())
    }

    /// As [`Self::start_flush`], without the write-ahead log.
    pub fn start_segment_flush(&mut self) -> Option<FlushJob> {
        (self.check_can_flush() && self.durability().needs_flush())
            .then(|| self.start_segment_sync())?
    }

    /// As [`Self::start_flush`], if the write-ahead log can take the flush. Never waits for the
    /// disk.
    pub fn start_small_flush(&mut self) -> Option<FlushJob> {
        let entry = self.check_can_flush().then(|| self.durability().wal_entry())??;
        self.segments.active().dirty = false;
        let mut job = self.begin_job(Vec::new());
        job.small = Some(Box::new(SmallFlush {
            entry,
            durable: self.durability().prepare_durable_update(true),
        }));
        Some(job)
    }

    /// Takes back a job of [`Self::start_small_flush`] that has not run. The log must be unchanged
    /// since.
    pub fn abandon_small_flush(&mut self, job: FlushJob) {
        self.unsynced.abandon_flush(job.bytes, job.epochs.is_some());
        self.segments.active().dirty = true;
    }

    /// Whether the log has not failed and has no flush in flight. It first marks the log as failed
    /// if a sync in the background has failed.
    fn check_can_flush(&mut self) -> bool {
        if self.durability().has_failed_in_background() {
            let why = self.wal_member.as_ref().and_then(|wal_member| wal_member.failure());
            self.dir.fail(&format!("a sync failed: {}", why.unwrap_or_default()));
        }
        self.dir.failure().is_none() && self.unsynced.in_flight().is_none()
    }

    /// Starts a flush that syncs the segments.
    fn start_segment_sync(&mut self) -> Option<FlushJob> {
        let mut files = self.unsynced.take_files();
        let last = self.segments.len().saturating_sub(1);
        let mut open_error = None;
        for (segment_index, segment) in self.segments.iter_mut().enumerate() {
            if segment.dirty {
                match segment.files.log_for_writing() {
                    Ok(file) => files.push(file),
                    Err(error) => open_error = Some(error),
                }
                segment.dirty = false;
            }
            if segment_index < last {
                segment.files.unpin();
            }
        }
        if let Some(error) = open_error {
            let cause = (!self.durability().needs_replay(&error)).then_some(&error);
            self.dir.fail_with_cause(&format!("opening a segment to sync it: {error}"), cause);
            return None;
        }
        Some(self.begin_job(files))
    }

    fn begin_job(&mut self, files: Vec<Arc<dyn DiskFile>>) -> FlushJob {
        let contents = self.unsynced.begin_flush(self.segments.end());
        FlushJob {
            files,
            dir: contents
                .dir_changed
                .then(|| Box::new((Arc::clone(&self.dir.disk), self.dir.to_path_buf()))),
            upto: self.segments.end(),
            bytes: contents.bytes,
            wal_member: self.dir.wal_for(self.wal_member.as_ref()).and(self.wal_member.clone()),
            small: None,
            is_recorded: false,
            epochs: contents.epochs.then(|| Arc::clone(&self.dir.shared.epoch_starts)),
        }
    }

    /// Records the outcome of a flush, and returns the flushed offset.
    ///
    /// # Errors
    /// [`Error::Failed`] when the sync failed: the log then takes no more writes, for good.
    /// [`Error::Io`] when there was no file descriptor or space for a sync: flush again.
    pub fn finish_flush(&mut self, job: FlushJob, result: io::Result<()>) -> Result<Offset, Error> {
        if result.as_ref().is_err_and(is_postponed) {
            self.unsynced.end_flush();
            self.unsynced.note_files(job.files);
            self.unsynced.note_dir_change();
            return result.map(|()| self.segments.flushed()).map_err(Error::io(self.dir));
        }
        if let Err(error) = result
            && !Mutant::SyncErrorIgnored.is_active()
        {
            // The log may be reopened later only if a file was missing, which is noticed before the
            // fsync. An error of the fsync itself is final, even on a full disk.
            let may_reopen =
                error.kind() == io::ErrorKind::NotFound && !self.durability().needs_replay(&error);
            self.dir
                .fail_with_cause(&format!("a sync failed: {error}"), may_reopen.then_some(&error));
        }
        self.end_flush(job.upto, job.bytes)
    }

    /// As [`Self::finish_flush`], for a small flush that is durable in the write-ahead log.
    pub fn finish_logged_flush(&mut self, flush: LoggedFlush) -> Result<Offset, Error> {
        self.end_flush(flush.upto, flush.bytes)
    }

    /// Ends the flush in flight, raises the flushed offset to at most `upto`, and returns it.
    fn end_flush(&mut self, upto: Offset, bytes: u64) -> Result<Offset, Error> {
        let limit = self.unsynced.end_flush().unwrap_or(Offset::ZERO);
        self.dir.check_failure()?;
        self.dir.require_order(self.segments.raise_flushed(upto.min(limit)))?;
        self.dir.shared.note_flushed(bytes);
        Ok(self.segments.flushed())
    }

    /// Makes everything durable in the log's own files, and blocks until it is.
    pub(crate) fn flush_now(&mut self) -> Result<(), Error> {
        self.dir.check_failure()?;
        if self.check_can_flush()
            && (self.durability().has_records_only_in_wal() || self.durability().needs_flush())
            && let Some(job) = self.start_segment_sync()
        {
            let result = job.run();
            self.finish_flush(job, result)?;
        }
        self.dir.check_failure()
    }

    fn durability(&self) -> Durability<'_> {
        let Self { dir, wal_member, segments, unsynced, epochs, checkpoints, tail, rewrites } =
            self;
        Durability { dir, wal_member, segments, unsynced, epochs, checkpoints, tail, rewrites }
    }
}
