//! Writes a log's checkpoints, so that the next open has less to scan.
//!
//! There are two files. `leader-epoch-checkpoint` lists the leader epochs. `recovery-checkpoint`
//! holds the producer and index state at an offset inside the active segment, so that recovery can
//! resume there.
//!
//! Invariant: the recovery point (the offset from which the next open scans) covers only batches
//! that are durable, along with all that is derived from them.

use super::log::Log;
use super::rebuild::DerivedState;
use super::resume;
use crate::config::LogConfig;
use crate::directory::log_dir::LogDir;
use crate::directory::wal::WalMember;
use crate::error::Error;
use crate::file::access;
use crate::segments::ledger::CorruptionLedger;
use crate::segments::list::Segments;
use crate::state::checkpoints::Checkpoints;
use crate::state::epochs::{self, Epochs};
use crate::state::producers::Producers;
use crate::state::tail::Tail;
use crate::state::txn_provenance::TxnProvenance;
use crate::state::unsynced::UnsyncedChanges;
use purlin_base::env::disk::Disk;
use purlin_base::types::Offset;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The recovery checkpoint holds the idempotency keys of HTTP writes. So at least
/// `keys * INTERVAL_BYTES_PER_KEY` bytes must be appended to the log between two checkpoints. A key
/// adds about 56 bytes to the file, so the keys take at most about half as many bytes as the
/// records between two checkpoints.
const INTERVAL_BYTES_PER_KEY: usize = 112;

/// A write of the leader epochs and the recovery checkpoint. It is made under the log's lock, run
/// without it, and then returned to the log.
#[derive(Debug)]
#[must_use = "a log whose checkpoint job is lost never writes its epochs again"]
pub struct CheckpointJob {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The text of the leader epoch checkpoint, and the version of the epochs that it holds.
    epochs: Option<(String, u64)>,
    /// The content of the recovery checkpoint, if one is due.
    recovery_checkpoint: Option<Vec<u8>>,
}

impl CheckpointJob {
    /// Writes both files. Only the leader epoch checkpoint is synced.
    ///
    /// # Errors
    /// I/O errors, which the caller must pass to `Checkpointer::finish_checkpoint`.
    pub fn run(&self) -> io::Result<()> {
        if let Some(bytes) = &self.recovery_checkpoint
            && let Err(error) = resume::write(&*self.disk, &self.dir, bytes)
        {
            purlin_base::debug!(%error, dir = %self.dir.display(), "no recovery checkpoint was written");
        }
        let Some((text, _)) = &self.epochs else { return Ok(()) };
        access::replace_small(&*self.disk, &self.dir.join(epochs::FILE), text.as_bytes())
    }
}

/// Saves what a log derives from its batches: indexes, leader epochs and the recovery checkpoint.
/// It changes no batch, and cannot fail the log.
#[derive(Debug)]
pub struct Checkpointer<'a> {
    dir: &'a LogDir,
    config: &'a LogConfig,
    /// The log's state in the shared write-ahead log, if it uses that.
    wal_member: &'a Option<Arc<WalMember>>,
    segments: &'a mut Segments,
    epochs: &'a mut Epochs,
    /// What the last checkpoints held, and whether a job is writing new ones.
    checkpoints: &'a mut Checkpoints,
    /// The *corruption ledger*, which lists the log's corrupt ranges.
    corruption: &'a mut CorruptionLedger,
    producers: &'a mut Producers,
    /// What the producer state and the transaction indexes were derived from.
    txn_provenance: &'a mut TxnProvenance,
    /// The changes to the log's files that are not synced yet.
    unsynced: &'a mut UnsyncedChanges,
    /// The log's most recent batches, which are cached in memory.
    tail: &'a Tail,
}

impl Log {
    /// Starts and finishes checkpoints.
    pub fn checkpointer(&mut self) -> Checkpointer<'_> {
        let Self {
            dir,
            config,
            wal_member,
            segments,
            epochs,
            checkpoints,
            corruption,
            producers,
            txn_provenance,
            unsynced,
            tail,
            ..
        } = self;
        Checkpointer {
            dir,
            config,
            wal_member,
            segments,
            epochs,
            checkpoints,
            corruption,
            producers,
            txn_provenance,
            unsynced,
            tail,
        }
    }
}

impl Checkpointer<'_> {
    /// Writes the buffered index entries, and rebuilds the indexes that reads found corrupt.
    /// Returns a job for the leader epochs and the recovery checkpoint, if they are stale and no
    /// job is writing them.
    ///
    /// # Errors
    /// I/O errors.
    pub fn start_checkpoint(&mut self) -> Result<Option<CheckpointJob>, Error> {
        self.dir.check_failure()?;
        let active = self.segments.active();
        // The indexes are written only if entries are buffered, so that an idle log opens no file.
        if active.positions.has_buffered() || active.times.has_buffered() {
            active.write_buffered();
        }
        self.corruption.prune_and_save(self.segments, self.dir)?;
        self.segments.repair_indexes(self.config)?;
        self.derived().update_txn_checksums();
        if self.checkpoints.is_writing() {
            return Ok(None);
        }
        // A log without records has nothing to recover, and its first file would cost two syncs.
        let is_unused = self.segments.end() == Offset::ZERO && self.checkpoints.epochs_crc() == 0;
        let is_due = self.epochs.is_dirty() && !is_unused;
        // Recovery guesses the epochs inside a corrupt range, and only the corruption ledger
        // records that they are guesses. If the epochs were written before the ledger is saved, the
        // next open after a crash could take them for proven.
        if is_due && !self.corruption.is_saved() {
            return Ok(None);
        }
        let epochs = is_due.then(|| (self.epochs.encode(), self.epochs.version()));
        let recovery_checkpoint = self.next_recovery_checkpoint();
        if epochs.is_none() && recovery_checkpoint.is_none() {
            return Ok(None);
        }
        self.checkpoints.begin_writing();
        let disk = Arc::clone(&self.dir.disk);
        let dir = self.dir.to_path_buf();
        Ok(Some(CheckpointJob { disk, dir, epochs, recovery_checkpoint }))
    }

    /// Records the outcome of a checkpoint job. The recovery point may have moved.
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
            self.epochs.note_saved(*version);
        }
        Ok(())
    }

    /// Runs a whole checkpoint, and blocks until it is done.
    ///
    /// # Errors
    /// I/O errors.
    pub fn checkpoint(&mut self) -> Result<(), Error> {
        let Some(job) = self.start_checkpoint()? else { return Ok(()) };
        let result = job.run();
        self.finish_checkpoint(&job, result)
    }

    /// Writes the leader epochs without a job, for a log that is closing.
    pub(super) fn write_epochs(&mut self) -> Result<(), Error> {
        let path = self.dir.join(epochs::FILE);
        let text = self.epochs.encode();
        access::replace_small(&*self.dir.disk, &path, text.as_bytes()).map_err(Error::io(&path))?;
        self.checkpoints.note_epochs(text.as_bytes());
        self.epochs.note_saved(self.epochs.version());
        Ok(())
    }

    /// The next recovery checkpoint, if enough was appended. The indexes must be written.
    fn next_recovery_checkpoint(&mut self) -> Option<Vec<u8>> {
        // The interval grows with the number of idempotency keys, because the checkpoint holds them
        // all, and should be smaller than the records that it covers.
        let key_bytes = (self.producers.keys.count() * INTERVAL_BYTES_PER_KEY) as u64;
        let interval = self
            .dir
            .wal_for(self.wal_member.as_ref())?
            .bounds
            .checkpoint_interval_bytes
            .max(key_bytes);
        self.derived().note_txn_indexes();
        let active = self.segments.back()?;
        let is_due = active.size >= self.checkpoints.resume_position(active.base()) + interval;
        if !is_due || !self.corruption.is_empty() || self.producers.has_undecided_transaction() {
            return None;
        }
        resume::capture(self.segments, self.producers, self.checkpoints)
    }

    /// Borrows the parts of the log that maintain its producer state and transaction indexes.
    fn derived(&mut self) -> DerivedState<'_> {
        let Self { dir, segments, producers, txn_provenance, unsynced, tail, config, .. } = self;
        let is_compacted = config.compact;
        DerivedState { dir, segments, producers, txn_provenance, unsynced, tail, is_compacted }
    }
}
