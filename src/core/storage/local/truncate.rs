//! Truncates a log's end, for a follower that diverged, a Raft conflict or a full resync.
//!
//! A truncation is durable on return, and a crash at any point leaves a prefix of the log: whole
//! segments go newest first, each removal durable before the next; then the file that remains is
//! truncated and synced. Nothing is ever appended over bytes whose truncation is not durable.
//!
//! A hole is a corrupt range of a segment. `durable-offsets` is the file from which recovery learns
//! where each log starts and how far it was flushed.

use super::log::Log;
use super::txn_index;
use crate::directory::quarantine::Reason;
use crate::directory::walk::Item;
use crate::error::Error;
use crate::file::access::{FileKind, path_of, replace_small};
use crate::segments::ledger::CorruptionLedger;
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use crate::state::producers::{self, Producers};
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use std::io;

impl Log {
    /// Truncates the log so that it ends at `offset`, or at the start of the batch that holds
    /// `offset`. Epochs, producers and aborted transactions go back with it. An offset at or beyond
    /// the end only trims the epochs; one below the log start resets the log to it. The change is
    /// durable on return.
    ///
    /// If the recovery point checkpoint on disk is now above `recovery_point`, the caller must
    /// write it again before the next append.
    ///
    /// # Errors
    /// I/O errors, which fail the log.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<(), Error> {
        self.dir.check_failure()?;
        if offset < self.segments.start() {
            return self.reset_to(offset);
        }
        if offset >= self.segments.end() {
            self.epochs.truncate_from_end(offset);
            return Ok(());
        }
        self.editor().begin_rewrite()?;
        self.editor().finish_replacement()?;
        self.epochs.truncate_from_end(offset);
        let truncated = self.truncate_from(offset);
        self.dir.fail_on_error(truncated)?;
        if self.segments.end() < self.segments.start() {
            // The truncated batch began below the log start.
            return self.reset_to(self.segments.start());
        }
        let settled = self.editor().prune_corruption_ledger();
        self.dir.fail_on_error(settled)
    }

    fn truncate_from(&mut self, offset: Offset) -> Result<(), Error> {
        let segment_index =
            self.segments.active_index_after_truncation(offset, &self.corruption)?;
        let (position, end) = self.segments.truncation_point(
            segment_index,
            offset,
            &self.corruption,
            self.compacted.upto(),
        )?;
        let base = self.segments[segment_index].base();
        let size = self.segments[segment_index].size;
        self.dir.require(
            end <= offset && position <= size,
            format_args!("truncating to {offset} at {end}, position {position} of segment {base}"),
        )?;
        self.dir.lower_durable_offsets(end)?;
        self.segments.delete_back_to(segment_index + 1, &mut self.unsynced)?;
        if position < self.segments.active().size {
            self.segments.active().truncate(position, end)?;
        } else {
            self.segments.active().load_for_writing()?;
        }
        self.segments.truncate(end);
        self.tail.truncate(end);
        self.compacted.truncate(end);
        self.unsynced.truncate(end);
        self.epochs.truncate_from_end(end);
        self.segments.truncate_txn_index(end)?;
        if !Mutant::ProducersNotRolledBack.is_active() {
            self.derived().rebuild_producers()?;
        }
        Ok(())
    }

    /// Drops everything; the log then starts and ends at `offset`. Durable on return.
    ///
    /// # Errors
    /// I/O errors, which fail the log.
    pub fn reset_to(&mut self, offset: Offset) -> Result<(), Error> {
        self.restart_at(offset, &[])
    }

    /// As [`Self::reset_to`], and restores the producer state from `snapshot`, unless that is
    /// empty.
    pub fn restart_at(&mut self, offset: Offset, snapshot: &[u8]) -> Result<(), Error> {
        self.dir.check_failure()?;
        self.editor().begin_rewrite()?;
        self.editor().finish_replacement()?;
        let reset =
            self.drop_all(offset, snapshot).and_then(|()| self.editor().prune_corruption_ledger());
        self.dir.fail_on_error(reset)?;
        self.durability().record_flushed();
        // The log's new entry in `durable-offsets` is synced now. Without that entry, recovery
        // after a crash would treat the offsets below `offset` as lost.
        let recorded = self.dir.shared.durable.sync();
        self.dir.fail_on_error(recorded)?;
        Ok(())
    }

    /// Deletes all records, and leaves one empty segment at `offset`. The producer state is
    /// restored from `snapshot`.
    fn drop_all(&mut self, offset: Offset, snapshot: &[u8]) -> Result<(), Error> {
        self.dir.change_durable_offsets(|_| None)?;
        self.dir.shared.epoch_starts.remove_from(self.dir.partition_id, Offset::ZERO)?;
        // The producer snapshots are removed first. Otherwise recovery after a crash could load the
        // state of producers whose batches are gone.
        self.dir.remove_snapshots(|_| true)?;
        self.dir.sync()?;
        let first = self.segments.front().map(Segment::base);
        if offset < self.segments.end() && first.is_some_and(|first| offset > first) {
            self.truncate_from(offset)?;
        }
        let rows = producers::decode(snapshot).unwrap_or_default();
        let path = path_of(&self.dir, offset, FileKind::Snapshot);
        // The new producer snapshot is saved before the old segments are deleted. A crash in the
        // opposite order would leave a log that starts at `offset` without producer state, and the
        // leader sends no snapshot to a follower that already starts there.
        let save_snapshot = |log: &Self| match rows.is_empty() {
            true => Ok(()),
            false => replace_small(&*log.dir.disk, &path, snapshot).map_err(Error::io(&path)),
        };
        // The directory must hold a segment at every moment, so the new one is durable before the
        // others are removed.
        if first == Some(offset) {
            save_snapshot(self)?;
            self.segments.delete_back_to(1, &mut self.unsynced)?;
            self.segments.active().truncate(0, offset)?;
            self.segments.truncate_txn_index(offset)?;
        } else {
            // Segments that begin at or above `offset` are deleted first, because an empty last
            // segment may have the name of the new one.
            let below = self.segments.iter().take_while(|segment| segment.base() < offset).count();
            if below > 0 {
                self.segments.delete_back_to(below, &mut self.unsynced)?;
            }
            let fresh = Segment::create(&self.dir, offset)
                .and_then(|fresh| self.dir.disk.sync_dir(&self.dir).map(|()| fresh))
                .map_err(Error::io(&self.dir))?;
            save_snapshot(self)?;
            if first.is_some_and(|first| first > offset) {
                self.segments.delete_back_to(0, &mut self.unsynced)?;
            }
            while !self.segments.is_empty() {
                self.segments.delete(0)?;
            }
            self.dir.require_order(self.segments.insert(0, fresh))?;
        }
        self.corruption.retain_holes(|_| false);
        self.unsynced.forget_files();
        self.unsynced.note_dir_change();
        self.dir.require_order(self.segments.restart(offset))?;
        self.compacted.restart(offset);
        self.unsynced.truncate(Offset(i64::MIN));
        self.epochs.clear(offset);
        self.producers = Producers::restored(rows, self.dir.clock.now());
        self.dir.link_key_index(&mut self.producers);
        self.tail.truncate(Offset(i64::MIN));
        Ok(())
    }

    /// Copies the batches that truncating to `offset` would remove to the quarantine directory,
    /// where an operator can inspect them.
    pub fn quarantine_from(&self, offset: Offset, reason: Reason) -> Result<(), Error> {
        let offset = offset.max(self.segments.start());
        if offset >= self.segments.end() {
            return Ok(());
        }
        let segment_index = self.segments.index_of(offset);
        let (position, _) = self.segments.truncation_point(
            segment_index,
            offset,
            &self.corruption,
            self.compacted.upto(),
        )?;
        self.dir.quarantine(
            offset..self.segments.end(),
            reason,
            &self.segments.pieces_from(segment_index, position),
        )
    }
}

/// Where the last batch or hole before a position ends.
fn end_offset_before(segment: &Segment, position: u64) -> Result<Offset, Error> {
    let file = segment.files.log().map_err(segment.io())?;
    let mut walker = segment.walk(&*file, 0)?;
    while walker.cursor().0 < position && walker.step().map_err(segment.io())?.is_some() {}
    Ok(walker.cursor().1)
}

impl Segments {
    /// The size of the segment at `segment_index`, and the log end offset, after truncating to
    /// `offset`. `compacted` is the offset up to which the log has been compacted.
    fn truncation_point(
        &self,
        segment_index: usize,
        offset: Offset,
        ledger: &CorruptionLedger,
        compacted: Offset,
    ) -> Result<(u64, Offset), Error> {
        let segment = &self[segment_index];
        Ok(match self.item_at(segment_index, offset, ledger)? {
            // `offset` lies in a gap before this batch. Below `compacted`, compaction has made the
            // gap, and the log may end inside it. Above that, the leader may have records in the
            // gap. The log then ends with its last remaining batch, so that this follower fetches
            // them.
            Some(Item::Batch { position, header }) if header.base_offset > offset => {
                (position, end_offset_before(segment, position)?.max(compacted).min(offset))
            }
            Some(Item::Batch { position, header }) => (position, header.base_offset),
            Some(Item::Hole(hole)) => (hole.bytes.start, hole.offsets.start),
            // The end lies in a gap that compaction left, or at a segment's end.
            None => (segment.size, self.end_of(segment_index).min(offset)),
        })
    }

    /// The index of the segment that is the active one after truncating to `offset`.
    fn active_index_after_truncation(
        &self,
        offset: Offset,
        ledger: &CorruptionLedger,
    ) -> Result<usize, Error> {
        let before = self.index_of(offset.plus(-1));
        let segment_index = self.index_of(offset);
        if before == segment_index {
            return Ok(segment_index);
        }
        // If the earlier segment ends in a hole that has no placeholder header yet, the later one
        // stays, empty, because only its base offset shows that records are lost. An append to the
        // earlier segment would make the loss look like a gap from compaction.
        Ok(match self.item_at(before, offset.plus(-1), ledger)? {
            Some(Item::Hole(hole)) if !hole.has_placeholder => segment_index,
            _ => before,
        })
    }

    fn truncate_txn_index(&mut self, end: Offset) -> Result<(), Error> {
        let active = self.active();
        if !active.has_txn_index {
            return Ok(());
        }
        let path = active.files.path(FileKind::TxnIndex);
        let mut truncate = || -> io::Result<()> {
            let entries =
                if active.size == 0 { Some(Vec::new()) } else { txn_index::verified(active)? };
            // A corrupt index is not used until it is rebuilt from the batches that remain.
            let Some(mut entries) = entries else { return Ok(()) };
            entries.retain(|entry| entry.last_offset < end);
            txn_index::replace(active, &entries)?.sync_data()
        };
        truncate().map_err(Error::io(&path))
    }
}
