//! The parts of a log that repair, compaction, retention and truncation borrow to change its
//! segment files.
//!
//! It has no access to epochs, producers or settings. [`crate::Log`] brings those in line
//! afterwards.

use super::ledger::Ledger;
use super::list::Segments;
use super::segment::Segment;
use crate::directory::log_dir::LogDir;
use crate::directory::segment_files::SegmentFiles;
use crate::directory::wal::Member;
use crate::error::Error;
use crate::state::checkpoints::Checkpoints;
use crate::state::moves::{MoveWatch, Moves};
use crate::state::tail::Tail;
use crate::state::unsynced::Unsynced;
use purlin_base::types::Offset;
use std::sync::Arc;

pub(crate) struct Editor<'a> {
    pub(crate) dir: &'a mut LogDir,
    pub(crate) segments: &'a mut Segments,
    pub(crate) corruption: &'a mut Ledger,
    pub(crate) replaced: &'a mut Option<Replaced>,
    pub(crate) unsynced: &'a mut Unsynced,
    pub(crate) tail: &'a Tail,
    pub(crate) moves: &'a Moves,
    pub(crate) member: &'a Option<Arc<Member>>,
    pub(crate) checkpoints: &'a mut Checkpoints,
}

impl Editor<'_> {
    /// Must be called before stored batches are truncated, overwritten or replaced. It cancels the
    /// log's write-ahead log entries, whose replay would undo the change, and invalidates the reads
    /// in flight.
    pub(crate) fn begin_move(&mut self) -> Result<(), Error> {
        let written = self.segments.write_staged().map_err(Error::io(self.dir));
        self.dir.or_retry(written)?;
        if let Some(member) = self.member {
            let withdrawn = member.withdraw();
            self.dir.or_retry(withdrawn)?;
        }
        self.unsynced.note_rewrite();
        self.checkpoints.forget_resume();
        self.moves.announce();
        Ok(())
    }

    /// The index of a segment that was read without the lock, if the segment is unchanged.
    pub(crate) fn index_if_unchanged(
        &self,
        files: &Arc<SegmentFiles>,
        moves: &MoveWatch,
    ) -> Result<usize, Error> {
        self.dir.check_failure()?;
        let segment_index = self.segments.index_of(files.base);
        let is_unchanged =
            !moves.has_moved() && Arc::ptr_eq(&self.segments[segment_index].files, files);
        if is_unchanged { Ok(segment_index) } else { Err(Error::Moved) }
    }

    pub(crate) fn insert_segment(
        &mut self,
        segment_index: usize,
        base: Offset,
    ) -> Result<(), Error> {
        self.dir.require_order(self.segments.check_order_at(segment_index, base))?;
        let segment = Segment::create(self.dir, base).map_err(Error::io(self.dir))?;
        self.unsynced.note_names();
        self.dir.require_order(self.segments.insert(segment_index, segment))
    }

    /// Forgets corruption outside the log, and a missing tail that is durable again.
    pub(crate) fn settle_corruption(&mut self) -> Result<(), Error> {
        self.corruption.settle_and_save(self.segments, self.dir)
    }
}

/// Old segments whose files may still be there.
#[derive(Debug)]
pub(crate) struct Replaced {
    /// The base offset of the segment that replaced them.
    pub(crate) by: Offset,
    pub(crate) covered: Vec<Offset>,
}
