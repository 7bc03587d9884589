//! The parts of a log that repair, compaction, retention and truncation borrow to change its
//! segment files.
//!
//! An `Editor` has no access to epochs, producers or settings. [`crate::Log`] updates those
//! afterwards.

use super::ledger::CorruptionLedger;
use super::list::Segments;
use super::segment::Segment;
use crate::directory::log_dir::LogDir;
use crate::directory::segment_files::SegmentFiles;
use crate::directory::wal::WalMember;
use crate::error::Error;
use crate::state::checkpoints::Checkpoints;
use crate::state::replacement::PendingReplacement;
use crate::state::rewrite_counter::{RewriteCounter, RewriteWatch};
use crate::state::tail::Tail;
use crate::state::unsynced::UnsyncedChanges;
use purlin_base::types::Offset;
use std::sync::Arc;

/// A view of a log that can change its segment files.
pub(crate) struct Editor<'a> {
    pub(crate) dir: &'a mut LogDir,
    pub(crate) segments: &'a mut Segments,
    /// The ranges of the log that are known to be corrupt.
    pub(crate) corruption: &'a mut CorruptionLedger,
    /// The segments that compaction has replaced, if their files are not deleted yet.
    pub(crate) replacement: &'a mut PendingReplacement,
    /// What has changed since the last flush began.
    pub(crate) unsynced: &'a mut UnsyncedChanges,
    /// The log's recent batches, which are kept in memory.
    pub(crate) tail: &'a Tail,
    /// Counts the log's truncations, repairs and replaced segments, so that readers notice them.
    pub(crate) rewrites: &'a mut RewriteCounter,
    /// The log's state in the write-ahead log that it shares with other logs, if it uses one.
    pub(crate) wal_member: &'a Option<Arc<WalMember>>,
    pub(crate) checkpoints: &'a mut Checkpoints,
}

impl Editor<'_> {
    /// Must be called before stored batches are truncated, overwritten or replaced. It cancels the
    /// log's write-ahead log entries, whose replay would undo the change, and invalidates the reads
    /// in flight.
    pub(crate) fn begin_rewrite(&mut self) -> Result<(), Error> {
        let written = self.segments.write_staged().map_err(Error::io(self.dir));
        self.dir.fail_unless_retryable(written)?;
        if let Some(wal_member) = self.wal_member {
            let withdrawn = wal_member.cancel_entries();
            self.dir.fail_unless_retryable(withdrawn)?;
        }
        self.unsynced.note_rewrite();
        self.checkpoints.forget_resume();
        self.rewrites.increment();
        Ok(())
    }

    /// The index of a segment that was read without the lock, if the segment is unchanged.
    pub(crate) fn index_if_unchanged(
        &self,
        files: &Arc<SegmentFiles>,
        rewrites: &RewriteWatch,
    ) -> Result<usize, Error> {
        self.dir.check_failure()?;
        let segment_index = self.segments.index_of(files.base);
        let is_unchanged =
            !rewrites.has_changed() && Arc::ptr_eq(&self.segments[segment_index].files, files);
        if is_unchanged { Ok(segment_index) } else { Err(Error::Moved) }
    }

    pub(crate) fn insert_segment(
        &mut self,
        segment_index: usize,
        base: Offset,
    ) -> Result<(), Error> {
        self.dir.require_order(self.segments.check_order_at(segment_index, base))?;
        let segment = Segment::create(self.dir, base).map_err(Error::io(self.dir))?;
        self.unsynced.note_dir_change();
        self.dir.require_order(self.segments.insert(segment_index, segment))
    }

    /// Forgets the corrupt ranges that now lie outside the log. If the ledger says that the log
    /// lost its last records, that entry is dropped too once the log has flushed those offsets
    /// again.
    pub(crate) fn prune_corruption_ledger(&mut self) -> Result<(), Error> {
        self.corruption.prune_and_save(self.segments, self.dir)
    }
}
