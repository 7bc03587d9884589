//! Writes a log's checkpoints and closes it, so that the next open has less to scan.
//!
//! Invariant: the recovery point covers only batches that are durable, along with all that is
//! derived from them.

use super::log::Log;
use super::resume;
use crate::error::Error;
use crate::file::access;
use crate::state::epochs;
use purlin_base::env::disk::Disk;
use purlin_base::types::Offset;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// A write of the leader epochs and the recovery checkpoint. It is made under the log's lock, run
/// without it, and then returned to the log.
#[derive(Debug)]
#[must_use = "a log whose checkpoint job is lost never writes its epochs again"]
pub struct CheckpointJob {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The text of the epochs' file, and their version.
    epochs: Option<(String, u64)>,
    resume: Option<Vec<u8>>,
}

impl CheckpointJob {
    /// Writes both files. Only the leader epoch checkpoint is synced.
    ///
    /// # Errors
    /// I/O errors, which the caller must pass to `Log::finish_checkpoint`.
    pub fn run(&self) -> io::Result<()> {
        if let Some(bytes) = &self.resume
            && let Err(error) = resume::write(&*self.disk, &self.dir, bytes)
        {
            purlin_base::debug!(%error, dir = %self.dir.display(), "no recovery checkpoint was written");
        }
        let Some((text, _)) = &self.epochs else { return Ok(()) };
        access::replace_small(&*self.disk, &self.dir.join(epochs::FILE), text.as_bytes())
    }
}

impl Log {
    /// The offset from which recovery must read batches after a crash. All before it is durable,
    /// derived state included, so a checkpoint file may record it.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        let unsaved = self.epochs.unsaved_from();
        let unsynced = self.member.as_ref().and_then(|member| member.unsynced_from());
        let points =
            unsaved.map(|from| from.max(self.segments.start())).into_iter().chain(unsynced);
        points.fold(self.segments.flushed(), Offset::min)
    }

    /// Whether the whole log is intact, and durable in its own files.
    pub fn is_settled(&self) -> bool {
        self.is_flushed()
            && !self.is_flushing()
            && self.recovery_point() == self.segments.end()
            && self.corruption.is_empty()
            && !self.needs_repair()
    }

    /// Writes the buffered index entries, and rebuilds the indexes that reads found corrupt.
    /// Returns a job for the leader epochs and the recovery checkpoint, if they are stale and no
    /// job is writing them.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn start_checkpoint(&mut self) -> Result<Option<CheckpointJob>, Error> {
        self.dir.check_failure()?;
        let active = self.segments.active();
        // An idle log opens no file.
        if active.positions.has_waiting() || active.times.has_waiting() {
            active.write_waiting();
        }
        self.editor().settle_corruption()?;
        self.segments.repair_indexes(&self.config)?;
        self.derived().update_txn_checksums();
        if self.checkpoints.is_writing() {
            return Ok(None);
        }
        // A log without records has nothing to recover, and its first file would cost two syncs.
        let is_unused = self.segments.end() == Offset::ZERO && self.checkpoints.epochs_crc() == 0;
        let is_due = self.epochs.dirty && !is_unused;
        // Guessed epochs may be written only after the record that they are guesses.
        if is_due && !self.corruption.is_saved() {
            return Ok(None);
        }
        let epochs = is_due.then(|| (self.epochs.encode(), self.epochs.version()));
        let resume = self.next_resume();
        if epochs.is_none() && resume.is_none() {
            return Ok(None);
        }
        self.checkpoints.begin_writing();
        let disk = Arc::clone(&self.dir.disk);
        let dir = self.dir.to_path_buf();
        Ok(Some(CheckpointJob { disk, dir, epochs, resume }))
    }

    /// Takes note of a checkpoint that ended. The recovery point may have moved.
    ///
    /// # Errors
    /// The error in `result`. The epochs' file then has its old or its new content, and will be
    /// written again.
    pub fn finish_checkpoint(
        &mut self,
        job: &CheckpointJob,
        result: io::Result<()>,
    ) -> Result<(), Error> {
        self.checkpoints.end_writing();
        result.map_err(Error::io(&job.dir.join(epochs::FILE)))?;
        if let Some((text, version)) = &job.epochs {
            self.checkpoints.note_epochs(text.as_bytes());
            self.epochs.saved(*version);
        }
        Ok(())
    }

    /// Runs a whole checkpoint, and blocks until it is done.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn checkpoint(&mut self) -> Result<(), Error> {
        let Some(job) = self.start_checkpoint()? else { return Ok(()) };
        let result = job.run();
        self.finish_checkpoint(&job, result)
    }

    fn write_epochs(&mut self) -> Result<(), Error> {
        let path = self.dir.join(epochs::FILE);
        let text = self.epochs.encode();
        access::replace_small(&*self.dir.disk, &path, text.as_bytes()).map_err(Error::io(&path))?;
        self.checkpoints.note_epochs(text.as_bytes());
        self.epochs.saved(self.epochs.version());
        Ok(())
    }

    /// Flushes, and writes everything that makes the next open quick. Gives the log end offset,
    /// which is then also the flushed offset. Finish a flush or a checkpoint that is under way
    /// first.
    ///
    /// # Errors
    /// Those of the disk, and [`Error::Failed`] for a log that failed before, or is still being
    /// flushed: it must be scanned at the next open, so the caller must not write the clean
    /// shutdown marker.
    pub fn close(mut self) -> Result<Offset, Error> {
        self.dir.check_failure()?;
        if self.is_flushing() {
            // The kernel reports a write error to only one sync of a file, so this one could miss
            // it.
            let why = "a flush or a checkpoint of it is still in progress";
            return Err(Error::Failed(why.to_owned()));
        }
        self.editor().settle_replaced()?;
        let active = self.segments.active();
        let indexes = active.finish().map_err(active.io())?;
        self.unsynced.note_files(indexes);
        self.derived().write_snapshot()?;
        if self.epochs.dirty {
            self.write_epochs()?;
        }
        self.flush_now()?;
        self.editor().settle_corruption()?;
        self.record_flushed();
        for segment in self.segments.iter() {
            segment.files.close();
        }
        Ok(self.segments.end())
    }

    /// Disk space that is set aside for later appends.
    pub fn unused_bytes(&self) -> u64 {
        self.segments.back().map_or(0, |active| active.blocks_end.saturating_sub(active.size))
    }

    /// Gives that space back. After an error it stays set aside.
    pub fn release_unused(&mut self) -> io::Result<()> {
        if self.failure().is_some() || self.unused_bytes() == 0 {
            return Ok(());
        }
        let active = self.segments.active();
        // No batch changes, so nothing new needs a sync.
        let was_dirty = active.dirty;
        active.trim().map(|()| active.dirty = was_dirty)
    }
}
