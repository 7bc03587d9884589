//! Recovery: scans the segments from the recovery point on, then carries out the scan's plan.
//!
//! The scan reads all its segments before any of their batches is changed. A loss is recorded, and
//! its bytes are quarantined, before anything is removed. Indexes, epochs, producers and aborted
//! transactions are rebuilt from the intact batches. After a clean stop only the end of the log is
//! read, and after a crash only what follows the recovery checkpoint.
//!
//! A hole is a range of a segment without intact batches. To quarantine bytes is to save a copy for
//! the operator. The recovery checkpoint (`resume`) holds the state at an offset inside a segment.
//! The `evidence` is what is known from outside the segments, such as how far the log was flushed.

use super::epoch_reader::EpochReader;
use super::hints::Redundancy;
use super::open::Recovery;
use super::plan::{Action, Evidence, Plan, RecoveryScan, SegmentHole};
use crate::batch::scan::is_zero_filled;
use crate::checkpoint::read_topic_id;
use crate::directory::quarantine::Reason;
use crate::directory::walk::{Item, Walker};
use crate::error::{Error, ignore_disk_full};
use crate::file::access::copy_range;
use crate::limits::storage::RESYNC_BYTES_MAX;
use crate::local::resume;
use crate::segments::ledger::CorruptionKind;
use crate::segments::list::Segments;
use crate::segments::segment::{IndexEntries, Segment};
use crate::state::checkpoints::RecoveryCheckpoint;
use crate::state::page_window::{Access, completed_pieces};
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;

impl Recovery {
    /// Finds the log's end, deals with its holes, and rebuilds the state that derives from its
    /// batches.
    pub(crate) fn recover(&mut self) -> Result<(), Error> {
        let end_after_clean_stop = if self.hints.clean_shutdown {
            self.log.segments.end_after_clean_stop(&self.evidence)?
        } else {
            None
        };
        let checkpoint = self.hints.flushed_checkpoint.unwrap_or(Offset::ZERO);
        let point =
            self.durable.map_or(checkpoint, |durable| durable.recovery_point.min(checkpoint));
        let corrupt_txn_index = self.load_txn_checksums()?;
        let unclean = end_after_clean_stop.is_none().then(|| self.log.segments.index_of(point));
        let Some(first) = unclean.into_iter().chain(corrupt_txn_index).min() else {
            self.log.segments.set_end(end_after_clean_stop.unwrap_or(self.log.segments.end()));
            self.load_epochs(self.log.segments.end())?;
            self.log.epochs.truncate_from_end(self.log.segments.end());
            return self.log.derived().rebuild_producers();
        };
        let base = self.log.segments[first].base();
        if let Some(before) = first.checked_sub(1) {
            // The segment before the scan's first is trimmed. Its batches were durable, but the
            // removal of its preallocated zeros at the roll may not have been.
            if let Err(error) = self.log.segments[before].trim_sealed(base) {
                purlin_base::warn!(%error, "the end of a segment cannot be read");
            }
        }
        // Recovery may resume at the recovery checkpoint even if this segment's transaction index
        // failed its check, because that checkpoint has its own checksum of the aborted
        // transactions before it.
        let may_resume = self.hints.flushed_checkpoint.is_some() && unclean == Some(first);
        let resume = if may_resume { self.read_recovery_checkpoint(first)? } else { None };
        let from = resume.as_ref().map_or(base, |resume| resume.cursor.1);
        let verified_upto = self.load_epochs(from)?;
        let mut epochs = self.epoch_reader(self.log.epochs.clone(), verified_upto)?;
        let (scan, leftovers) = self.scan(first, resume.as_ref(), &mut epochs)?;
        let plan = scan.decide(&self.evidence);
        self.refuse_removing_unreadable(&plan)?;
        self.log.segments.set_end(plan.end);
        self.log.epochs = epochs.finish(plan.end);
        self.log.unsynced.note_dir_change();
        if let Some(missing) = plan.missing {
            self.log.corruption.add_missing(missing);
            self.log.corruption.save(&self.log.dir)?;
        }
        for segment_index in leftovers.into_iter().rev() {
            let segment = &self.log.segments[segment_index];
            let offsets = segment.base()..segment.base();
            let whole = (&*segment.files, 0..segment.size);
            self.log.dir.quarantine(offsets, Reason::Suspect, &[whole])?;
            self.log.segments.delete(segment_index)?;
        }
        self.apply_plan(&plan)?;
        self.log.dir.lower_durable_offsets(self.log.segments.end())?;
        self.report.lost_flushed =
            self.evidence.flushed.is_none() && self.report.removed_segments > 0;
        self.rewrite_unsynced(self.evidence.flushed.map_or(base, |flushed| flushed.max(base)))?;
        match resume {
            Some(resume) => self.log.derived().resume_rebuild_from_checkpoint(first, resume),
            None => self.log.derived().rebuild_producers_and_txn_indexes(base, first),
        }
    }

    /// Fails if the plan would remove bytes that the disk could not read, because a read error may
    /// be temporary. Only a replica with peers may remove them, and only if another file shows that
    /// the disk can be read at all.
    fn refuse_removing_unreadable(&self, plan: &Plan) -> Result<(), Error> {
        let can_read = || matches!(read_topic_id(&self.log.dir.disk, &self.log.dir), Ok(Some(_)));
        let has_bad_blocks =
            self.log.segments.iter().any(|segment| !segment.files.bad_blocks.is_empty());
        if !has_bad_blocks || (self.evidence.redundancy == Redundancy::Replicated && can_read()) {
            return Ok(());
        }
        if self.log.dir.partition_id.is_none() {
            // A log without a partition id is the metadata log. Any read error fails its recovery,
            // because no background scan checks this log, so nothing would find that the bytes have
            // become readable again.
            let check = |segment: &Segment| segment.files.bad_blocks.check().map_err(segment.io());
            return self.log.segments.iter().try_for_each(check);
        }
        let removals = plan.actions.iter().filter(|(_, action)| *action != Action::Isolate);
        for (segment_hole, action) in removals {
            let segment_index = self.log.segments.index_of(segment_hole.base);
            let segment = &self.log.segments[segment_index];
            let bytes = segment_hole.hole.bytes.start..segment.size;
            // Skipping a hole rewrites its whole segment, so an unreadable block anywhere in that
            // segment would be lost.
            if matches!(action, Action::Skip(_)) || segment.files.bad_blocks.overlaps(&bytes) {
                segment.files.bad_blocks.check().map_err(segment.io())?;
            }
        }
        Ok(())
    }

    /// Reads the segments from `first` on, and rebuilds their indexes, which are only hints. It
    /// also returns the positions of leftover segments in the segment list. A segment is a leftover
    /// if an earlier one already covers its offsets.
    fn scan(
        &mut self,
        first: usize,
        resume: Option<&RecoveryCheckpoint>,
        epochs: &mut EpochReader,
    ) -> Result<(RecoveryScan, Vec<usize>), Error> {
        let interval = u64::from(self.log.config.index_interval_bytes);
        let mut scan = RecoveryScan::starting_at(self.log.segments[first].base());
        let mut leftovers = Vec::new();
        let log_start = self.log.segments.start();
        for segment_index in first..self.log.segments.len() {
            let end =
                self.evidence.end(self.log.segments.get(segment_index + 1).map(Segment::base));
            let segment = &mut self.log.segments[segment_index];
            if scan.covers(segment.base()) {
                leftovers.push(segment_index);
                continue;
            }
            let file = segment.files.log().map_err(segment.io())?;
            let mut indexed = IndexEntries::default();
            let observe = |item: &Item| {
                epochs.observe(segment.base(), item);
                if let Item::Hole(hole) = item
                    && hole.has_placeholder
                {
                    self.log.corruption.note_placeholder(&hole.offsets, log_start);
                }
                if let Item::Batch { position, header } = item {
                    indexed.add(*position, header, header.max_timestamp, interval);
                    let read = completed_pieces(*position, position + header.total_bytes() as u64);
                    segment.files.note_access(read, Access::Read, &self.log.readers);
                }
            };
            let resume = resume.filter(|_| segment_index == first);
            let cursor = resume.map(|resume| resume.cursor);
            scan.read(&*file, segment.files.gap_index(), segment.extent(end), cursor, observe)
                .map_err(segment.io())?;
            segment.dirty = true;
            self.report.rebuilt_files += 2;
            let rebuilt = match resume {
                Some(resume) => segment.extend_indexes(resume, indexed),
                None => segment.replace_indexes(indexed),
            };
            if let Err(error) = rebuilt {
                segment.files.mark_indexes_suspect(&error.to_string());
            }
        }
        scan.add_unverified(epochs.take_unverified());
        self.report.scanned_bytes = scan.intact_bytes;
        let scanned_from = self.log.segments[first].base();
        self.log.corruption.retain_holes(|from| from < scanned_from);
        Ok((scan, leftovers))
    }

    /// Carries out the plan's actions, last first, because skipping a hole moves the bytes after
    /// it. `Isolate` writes a placeholder header over a hole, which keeps its offsets until it is
    /// repaired.
    fn apply_plan(&mut self, plan: &Plan) -> Result<(), Error> {
        for (segment_hole, action) in plan.actions.iter().rev() {
            let SegmentHole { base, hole, .. } = segment_hole;
            match *action {
                Action::Trim => self.log.editor().trim_hole(*base, hole)?,
                Action::Truncate => self.truncate_at(segment_hole, plan)?,
                Action::Isolate => {
                    self.report.corrupt_batches +=
                        usize::from(hole.offsets.end > self.log.segments.start());
                    ignore_disk_full(self.log.editor().isolate(*base, hole, Reason::Corrupt))?;
                }
                Action::Skip(kind) => {
                    let is_loss = kind == CorruptionKind::Corrupt;
                    let isolated = self.log.editor().isolate(*base, hole, reason_of(kind));
                    ignore_disk_full(isolated.and_then(|()| {
                        self.log.repairer().skip_hole(hole.offsets.start, is_loss)
                    }))?;
                }
            }
        }
        Ok(())
    }

    /// Ends the log at the hole. The removed bytes are quarantined first, unless they are only
    /// preallocated zeros.
    fn truncate_at(&mut self, segment_hole: &SegmentHole, plan: &Plan) -> Result<(), Error> {
        let segment_index = self.log.segments.index_of(segment_hole.base);
        let position = segment_hole.hole.bytes.start;
        let segment = &self.log.segments[segment_index];
        let file = segment.files.log().map_err(segment.io())?;
        let mut pieces = self.log.segments.pieces_from(segment_index, position);
        if is_zero_filled(&*file, position, segment.size).map_err(segment.io())? {
            pieces.remove(0);
        }
        self.report.truncated_bytes = pieces.iter().map(|(_, bytes)| bytes.end - bytes.start).sum();
        if self.report.truncated_bytes > 0 {
            if let Some(discards) = self.log.dir.shared.discards() {
                discards.record(self.log.dir.file_name().and_then(|name| name.to_str()))?;
            }
            let reason = plan.missing.map_or(Reason::Torn, |missing| reason_of(missing.kind));
            let upto = plan.missing.map_or(plan.end, |missing| missing.upto);
            self.log.dir.quarantine(plan.end..upto, reason, &pieces)?;
        }
        self.report.removed_segments =
            self.log.segments.delete_back_to(segment_index + 1, &mut self.log.unsynced)?;
        let segment = self.log.segments.active();
        if self.report.truncated_bytes > 0 {
            return segment.truncate(position, plan.end);
        }
        segment.size = position;
        segment.trim().map_err(segment.io())
    }

    /// Writes the bytes from `flushed` on again. After a failed fsync, Linux keeps the pages cached
    /// and marks them clean: recovery has read them as intact, but no sync would ever store them.
    fn rewrite_unsynced(&mut self, flushed: Offset) -> Result<(), Error> {
        let mut budget = RESYNC_BYTES_MAX;
        let first = self.log.segments.index_of(flushed);
        for segment in self.log.segments.iter_mut().skip(first).rev() {
            if budget == 0 || Mutant::FailedSyncForgotten.is_active() {
                break;
            }
            let from = segment.scan_start(flushed).map_err(segment.io())?;
            budget = budget.saturating_sub(segment.size - from);
            let file = segment.files.log_for_writing().map_err(segment.io())?;
            // The length is set again too, because the failed sync may have been that of a
            // truncation.
            file.set_len(segment.size).map_err(segment.io())?;
            if segment.files.bad_blocks.overlaps(&(from..segment.size)) {
                // The repair of the bad blocks rewrites the file anyway.
                continue;
            }
            let copied = copy_range(&*file, from..segment.size, &*file, from);
            ignore_disk_full(copied.map(drop).map_err(segment.io()))?;
            segment.dirty = true;
        }
        Ok(())
    }

    /// The checkpoint in the segment at `segment_index`, if it can be trusted.
    pub(crate) fn read_recovery_checkpoint(
        &self,
        segment_index: usize,
    ) -> Result<Option<RecoveryCheckpoint>, Error> {
        let Some(durable) = self.durable.filter(|_| self.log.corruption.is_empty()) else {
            return Ok(None);
        };
        resume::read(&self.log.dir, &self.log.segments[segment_index], durable.recovery_point)
    }
}

fn reason_of(kind: CorruptionKind) -> Reason {
    match kind {
        CorruptionKind::Suspect => Reason::Suspect,
        CorruptionKind::Corrupt => Reason::Corrupt,
    }
}

impl Segments {
    /// The log end offset, if the end of the last segment is as a clean stop leaves it.
    fn end_after_clean_stop(&self, evidence: &Evidence) -> Result<Option<Offset>, Error> {
        let Some(last) = self.back() else { return Ok(None) };
        let file = last.files.log().map_err(last.io())?;
        let start = last.scan_start(Offset(i64::MAX)).map_err(last.io())?;
        let mut walker = Walker::at(&*file, last.extent(evidence.end(None)), start)
            .map_err(last.io())?
            .with_gap_index(last.files.gap_index());
        while let Some(item) = walker.step().map_err(last.io())? {
            if matches!(item, Item::Hole(_)) {
                return Ok(None);
            }
        }
        let (_, end) = walker.cursor();
        Ok(evidence.flushed.is_none_or(|flushed| flushed <= end).then_some(end))
    }
}
