//! Rebuilding one segment's transaction index while its log is in use.
//!
//! The job replays the batches after the nearest producer snapshot into its own copy of the
//! producer state, so the log's state is not changed. Only the batches that were appended meanwhile
//! are read under the log's lock.

use super::repairer::Repairer;
use crate::config::AbortedTransaction;
use crate::directory::segment_files::SegmentFiles;
use crate::directory::walk::{Extent, Item, Walker};
use crate::error::Error;
use crate::file::access::{FileKind, path_of};
use crate::local::txn_index;
use crate::state::producers::{self, Producers};
use crate::state::rewrite_counter::RewriteWatch;
use purlin_base::types::{Offset, TimestampMs};
use std::io;
use std::sync::Arc;

/// The rebuild of one index. `start_txn_rebuild` creates it under the log's lock, `run` works
/// without the lock, and `finish_txn_rebuild` completes it under the lock.
#[derive(Debug)]
pub struct TxnIndexJob {
    /// The segments between the snapshot and the target.
    earlier: Vec<(Arc<SegmentFiles>, Extent)>,
    /// The segment whose index is rebuilt.
    target: (Arc<SegmentFiles>, Extent),
    /// Detects whether the log was rewritten after the job began, which invalidates its result.
    rewrites: RewriteWatch,
    /// Corrupt ranges below this offset are ignored, because no reader can see them.
    log_start: Offset,
    now: TimestampMs,
    /// The job's own producer state, as of the last replayed batch.
    producers: Producers,
    /// The position and offset in `target` at which the replay continues.
    cursor: (u64, Offset),
    /// The aborted transactions that the replay has found. They become the index's entries.
    aborted: Vec<AbortedTransaction>,
}

impl TxnIndexJob {
    /// # Errors
    /// [`Error::Corrupt`] at a corrupt range, which may hide a transaction and has to be repaired
    /// first.
    pub fn run(&mut self) -> Result<(), Error> {
        for (files, extent) in std::mem::take(&mut self.earlier) {
            self.replay(&files, extent, (0, extent.base))?;
        }
        self.aborted.clear();
        self.replay_target(self.target.1)
    }

    fn replay_target(&mut self, extent: Extent) -> Result<(), Error> {
        self.cursor = self.replay(&Arc::clone(&self.target.0), extent, self.cursor)?;
        Ok(())
    }

    /// Replays one segment's batches from `cursor` to the end of `extent`, and returns the cursor
    /// after them. A cursor is a position in the file with its offset. `extent` gives the segment's
    /// bounds.
    fn replay(
        &mut self,
        files: &SegmentFiles,
        extent: Extent,
        cursor: (u64, Offset),
    ) -> Result<(u64, Offset), Error> {
        let path = files.path(FileKind::Log);
        let file = files.log().map_err(Error::io(&path))?;
        let mut walker = Walker::resume(&*file, extent, cursor);
        while let Some(item) = walker.step().map_err(Error::io(&path))? {
            match item {
                // A hole is a corrupt range of the segment.
                Item::Hole(hole) if hole.offsets.end > hole.offsets.start.max(self.log_start) => {
                    let offset = hole.offsets.start.max(self.log_start);
                    return Err(Error::Corrupt { offset, path, what: hole.describe() });
                }
                Item::Batch { position, header } => {
                    let replayed = self.producers.replay(&mut walker, position, &header, self.now);
                    self.aborted.extend(replayed.map_err(Error::io(&path))?);
                }
                Item::Hole(_) => {}
            }
        }
        Ok(walker.cursor())
    }
}

impl Repairer<'_> {
    /// Prepares to rebuild the first transaction index that failed its check. `None` if there is
    /// none, or if a corrupt range has to be repaired first.
    pub fn start_txn_rebuild(&self) -> Result<Option<TxnIndexJob>, Error> {
        let Some(segment_index) =
            self.segments.iter().position(|segment| segment.files.is_txn_index_suspect())
        else {
            return Ok(None);
        };
        let now = self.dir.clock.now();
        let mut first = 0;
        let mut producers = Producers::default();
        for before in (0..=segment_index).rev() {
            let path = path_of(self.dir, self.segments[before].base(), FileKind::Snapshot);
            let bytes = self.dir.read_optional_file(&path)?;
            if let Some(rows) = bytes.as_deref().and_then(producers::decode) {
                (first, producers) = (before, Producers::restored(rows, now));
                break;
            }
        }
        let from = self.segments[first].base();
        let upto = self.segments.end_of(segment_index);
        if self.corrupt_ranges().holes().any(|hole| hole.from < upto && from < hole.upto) {
            return Ok(None);
        }
        let view = |segment_index: usize| {
            (Arc::clone(&self.segments[segment_index].files), self.segments.extent(segment_index))
        };
        Ok(Some(TxnIndexJob {
            earlier: (first..segment_index).map(view).collect(),
            target: view(segment_index),
            rewrites: self.rewrites.watch(),
            log_start: self.segments.start(),
            now,
            producers,
            cursor: (0, self.segments[segment_index].base()),
            aborted: Vec::new(),
        }))
    }

    /// Writes the index, after `TxnIndexJob::run`.
    pub fn finish_txn_rebuild(&mut self, mut job: TxnIndexJob) -> Result<(), Error> {
        let segment_index = self.editor().index_if_unchanged(&job.target.0, &job.rewrites)?;
        job.replay_target(self.segments.extent(segment_index))?;
        self.derived().write_txn_index(segment_index, &job.aborted)?;
        self.derived().record_txn_checksums();
        let segment = &self.segments[segment_index];
        if txn_index::verified(segment).map_err(segment.io())?.is_none() {
            let source = io::Error::other("it is still wrong after a rebuild");
            return Err(Error::Io { path: segment.files.path(FileKind::TxnIndex), source });
        }
        let base = segment.base();
        purlin_base::info!(dir = %self.dir.display(), %base, "rebuilt a transaction index");
        Ok(())
    }
}
