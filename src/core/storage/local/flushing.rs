//! A log's side of a flush: what the job has to sync, whether the write-ahead log can take it,
//! and what `durable-offsets` records afterwards.

use super::log::Log;
use crate::directory::wal::{Entry, EntryLocation, Wal};
use crate::durability::offsets::Durable;
use crate::error::{Error, is_postponed};
use crate::flush::{DurableUpdate, FlushJob, LoggedFlush, SmallFlush};
use purlin_base::env::disk::DiskFile;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset};
use std::io;
use std::sync::Arc;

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

    /// As [`Self::start_flush`], if the write-ahead log can take the flush. Never waits for the
    /// disk.
    pub fn start_small_flush(&mut self) -> Option<FlushJob> {
        let entry = self.can_flush().then(|| self.wal_entry())??;
        self.segments.active().dirty = false;
        let mut job = self.job(Vec::new());
        job.small = Some(Box::new(SmallFlush { entry, durable: self.durable_update(true) }));
        Some(job)
    }

    /// Takes back a job of [`Self::start_small_flush`] that has not run. The log must be unchanged
    /// since.
    pub fn abandon_small_flush(&mut self, job: FlushJob) {
        self.unsynced.abandon_flush(job.bytes, job.epochs.is_some());
        self.segments.active().dirty = true;
    }

    /// The offset up to which the flush in flight will make the log durable. A truncation lowers
    /// that.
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

    /// Records the outcome of a flush, and returns the flushed offset.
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
            // A missing file fails before the fsync, whose own errors are final even on a full
            // disk.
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

    /// Makes everything durable in the log's own files, and blocks until it is.
    pub(crate) fn flush_now(&mut self) -> Result<(), Error> {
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

    /// The write-ahead log, if this log may use it.
    pub(crate) fn wal(&self) -> Option<&Arc<Wal>> {
        let is_enabled = self.member.is_some() && self.dir.has_full_layout();
        self.dir.shared.wal.get().filter(|_| is_enabled)
    }

    /// The entry for the next flush. `None` unless a few bytes at the end of the active segment are
    /// all that changed: replay restores nothing else.
    fn wal_entry(&self) -> Option<Entry> {
        let wal = self.wal()?;
        let mut newest_first = self.segments.iter().rev();
        let active = newest_first.next()?;
        let bytes = self.unsynced.only_appends()?;
        let is_small_append = (1..=wal.bounds.entry_bytes_max).contains(&bytes)
            && newest_first.all(|sealed| !sealed.dirty);
        if !is_small_append || wal.is_full() {
            return None;
        }
        let batches =
            self.tail.read(self.segments.flushed(), self.segments.end(), usize::MAX, true)?;
        if batches.iter().map(|batch| batch.len() as u64).sum::<u64>() != bytes {
            return None;
        }
        let location = EntryLocation {
            from: self.segments.flushed(),
            upto: self.segments.end(),
            segment: active.base(),
            position: active.size.checked_sub(bytes)?,
            epoch: self.epochs.epoch_for(self.segments.end().plus(-1))?,
        };
        self.member.as_ref()?.entry(active.files.pinned()?, location, batches)
    }

    /// Whether a background sync has failed, which the next flush reports.
    pub fn has_failed_in_background(&self) -> bool {
        self.failure().is_none() && self.member.as_ref().is_some_and(|one| one.failure().is_some())
    }

    /// Prepares to record that the log is flushed, counting a flush in progress if `is_synced`.
    pub fn durable_update(&self, is_synced: bool) -> Option<DurableUpdate> {
        if self.failure().is_some() || !self.dir.has_full_layout() {
            return None;
        }
        let synced = self.unsynced.in_flight().filter(|_| is_synced);
        let flushed =
            synced.map_or(self.segments.flushed(), |synced| synced.max(self.segments.flushed()));
        Some(DurableUpdate {
            shared: Arc::clone(&self.dir.shared),
            key: self.dir.key?,
            entry: Durable {
                start: self.segments.start(),
                first_base: self
                    .segments
                    .get(self.segments.index_of(self.segments.start()))?
                    .base(),
                flushed,
                last_epoch: self.epochs.epoch_for(flushed.plus(-1)).unwrap_or(LeaderEpoch::NONE),
                recovery_point: self.recovery_point(),
                epochs_crc: self.checkpoints.epochs_crc(),
            },
            moves: self.moves.watch(),
        })
    }

    /// Records the flushed offset.
    pub(crate) fn record_flushed(&self) {
        if let Some(update) = self.durable_update(false) {
            update.write();
        }
    }

    /// Raises the log start in `durable-offsets`, before the offsets below it are deleted.
    pub(crate) fn raise_durable_start(&self, start: Offset) -> Result<(), Error> {
        let first_base = self.segments[self.segments.index_of(start)].base();
        self.dir.change_durable(|old| Some(Durable { start, first_base, ..old }))
    }
}
