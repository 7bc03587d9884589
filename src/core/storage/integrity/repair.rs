//! Repairs a hole, which is a corrupt or missing range of a segment. It is replaced with batches
//! from another replica (a peer), or with a filler: a batch without records that spans the offsets.
//!
//! The segment is copied to a temporary file, with the replacement in place of the hole, and
//! renamed over the original. A crash leaves either version. Only the bytes that were appended
//! during the copy are copied under the log's lock.

use super::repairer::Repairer;
use crate::batch::placeholder::filler;
use crate::directory::quarantine::Reason;
use crate::directory::segment_files::SegmentFiles;
use crate::directory::walk::{End, Extent, Hole, Item, Walker};
use crate::durability::offsets::DurableOffsets;
use crate::error::Error;
use crate::file::access::{FileKind, copy_range};
use crate::segments::editor::Editor;
use crate::segments::segment::{IndexEntries, Segment};
use crate::state::rewrite_counter::RewriteWatch;
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::types::{LeaderEpoch, Offset};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The repair of one hole. Dropping it leaves the log as it was.
#[derive(Debug)]
pub struct RepairJob {
    disk: Arc<dyn Disk>,
    /// The files of the segment that has the hole.
    source: Arc<SegmentFiles>,
    /// The bounds of that segment when the job began.
    extent: Extent,
    /// Detects whether the log's segments were rewritten after the job began.
    rewrites: RewriteWatch,
    hole: Hole,
    /// The offsets that are still needed.
    wanted: Range<Offset>,
    /// The hole's offsets below this lie before the log start, so no peer is asked for them.
    deleted_upto: Offset,
    /// The offset at which the replacement ends so far.
    written_upto: Offset,
    /// The leader epoch for a filler at `written_upto`.
    filler_epoch: LeaderEpoch,
    /// The leader epochs of the replacement, with their first offsets.
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// Whether the replacement has a transactional batch or a marker.
    has_transactions: bool,
    /// The topic's `segment.bytes`.
    segment_bytes: u64,
    /// The topic's `index.interval.bytes`.
    index_interval: u64,
    /// The path of the temporary file.
    path: PathBuf,
    /// The temporary file, which becomes the repaired segment.
    output: Arc<dyn DiskFile>,
    /// The position in `output` of the next write. It starts at the hole's first byte.
    output_end: u64,
    /// The index entries that have been built for `output`.
    index_entries: IndexEntries,
    /// The position and offset in `output` up to which `index_entries` is complete.
    indexed_upto: (u64, Offset),
}

impl Drop for RepairJob {
    fn drop(&mut self) {
        // An error is harmless: the file was renamed already, or the next start removes it.
        let _ = self.disk.remove_file(&self.path);
    }
}

impl RepairJob {
    /// The offsets to fetch next; `None` when the job is ready for [`Self::copy_rest`].
    pub fn wanted(&self) -> Option<Range<Offset>> {
        // A hole of several missing segments is repaired one segment at a time, so the job stops
        // once its output has a segment's size.
        let is_full = self.output_end >= self.segment_bytes
            && !self.epochs.is_empty()
            && matches!(self.extent.end, End::Sealed(end) if end == self.wanted.end);
        (!self.wanted.is_empty() && !is_full).then(|| self.wanted.clone())
    }

    /// Adds a peer's batches from the wanted offsets. An empty slice means that no records remain
    /// there.
    pub fn add(&mut self, batches: &[u8]) -> Result<(), Error> {
        if batches.is_empty() {
            self.wanted.start = self.wanted.end;
        }
        for batch in BatchIter::new(batches) {
            let checked =
                batch.and_then(|(_, bytes)| Ok((BatchHeader::parse_checked(bytes)?, bytes)));
            let (header, bytes) =
                checked.map_err(|error| self.bad_batch_error(&error.to_string()))?;
            let base = header.base_offset;
            let next = header.next_offset();
            let overlaps = base < self.written_upto;
            let advances = base < next && self.wanted.start < next && next <= self.wanted.end;
            if !advances || (overlaps && header.record_count > 0) {
                return Err(
                    self.bad_batch_error(&format!("offsets {base} to {next} do not fit the hole"))
                );
            }
            if !overlaps {
                // The hole's offsets before the log start are not fetched, and get a filler. It
                // tells a later rebuild of the producer state that markers and producers' last
                // batches may be missing there. A plain offset gap would look like the work of
                // compaction, which keeps those.
                let deleted = self.written_upto..base.min(self.deleted_upto);
                if !deleted.is_empty() {
                    self.write(&filler(deleted, header.leader_epoch))
                        .map_err(Error::io(&self.path))?;
                }
                self.write(bytes).map_err(Error::io(&self.path))?;
                if self.epochs.last().is_none_or(|last| last.0 != header.leader_epoch) {
                    self.epochs.push((header.leader_epoch, base));
                }
                (self.written_upto, self.filler_epoch) = (next, header.leader_epoch);
                // Any transactional batch forces a rebuild of the transaction index. The peer's
                // compaction may have removed an aborted transaction with its records, which this
                // replica's index still lists.
                self.has_transactions |= header.is_control() || header.is_transactional();
            }
            self.wanted.start = next;
        }
        Ok(())
    }

    /// The error for a peer's batch that cannot be used.
    fn bad_batch_error(&self, why: &str) -> Error {
        Error::Malformed { path: self.path.clone(), what: format!("a peer's batch: {why}") }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.output.write_all_at(bytes, self.output_end)?;
        self.output_end += bytes.len() as u64;
        Ok(())
    }

    /// Copies the rest of the segment around the replacement. Slow; needs no lock.
    pub fn copy_rest(&mut self) -> Result<(), Error> {
        let mut copy = || {
            if self.written_upto < self.wanted.start {
                self.write(&filler(self.written_upto..self.wanted.start, self.filler_epoch))?;
            }
            copy_range(&*self.source.log()?, 0..self.hole.bytes.start, &*self.output, 0)?;
            self.copy_tail(self.hole.bytes.end..self.extent.size)
        };
        copy().map_err(Error::io(&self.path))
    }

    /// Appends bytes of the original, indexes all that is new, and syncs.
    fn copy_tail(&mut self, bytes: Range<u64>) -> io::Result<()> {
        copy_range(&*self.source.log()?, bytes.clone(), &*self.output, self.output_end)?;
        self.output_end += bytes.end - bytes.start;
        if self.output_end > u64::from(u32::MAX) {
            return Err(io::Error::other("the repaired segment is too large for its index"));
        }
        let extent = Extent { size: self.output_end, end: End::UNKNOWN, ..self.extent };
        let mut walker = Walker::resume(&*self.output, extent, self.indexed_upto);
        while let Some((position, header)) = walker.next_batch()? {
            self.index_entries.add(position, &header, header.max_timestamp, self.index_interval);
        }
        self.indexed_upto = walker.cursor();
        self.output.sync_data()
    }
}

impl Repairer<'_> {
    /// Begins to repair the hole that holds `offset`.
    ///
    /// # Errors
    /// [`Error::Moved`] if no hole that is ready for repair (`is_isolated`) holds `offset`. The
    /// offset is then reported as corrupt, so that a scrub locates the hole again.
    pub fn start_repair(&mut self, offset: Offset) -> Result<RepairJob, Error> {
        self.dir.check_failure()?;
        let segment_index = self.segments.index_of(offset);
        match self.segments.item_at(segment_index, offset, self.corruption)? {
            Some(Item::Hole(hole)) if self.segments.is_isolated(segment_index, &hole) => {
                self.create_repair_job(segment_index, hole)
            }
            _ => {
                self.corruption.report_once(offset);
                Err(Error::Moved)
            }
        }
    }

    fn create_repair_job(&self, segment_index: usize, hole: Hole) -> Result<RepairJob, Error> {
        let source = Arc::clone(&self.segments[segment_index].files);
        let extent = self.segments.extent(segment_index);
        let disk = Arc::clone(&self.dir.disk);
        if disk.space(self.dir).map_err(Error::io(self.dir))?.available_bytes < extent.size {
            return Err(Error::io(self.dir)(io::ErrorKind::StorageFull.into()));
        }
        let path = self.dir.join(format!("repair-{}.tmp", self.dir.shared.next_segment_id()));
        let from = self.segments.start().clamp(hole.offsets.start, hole.offsets.end);
        // If the hole begins before the first known leader epoch, its filler gets that epoch.
        let first_known_offset = self.epochs.first_start().map_or(from, |first| first.max(from));
        Ok(RepairJob {
            output: disk.open(&path, OpenMode::CreateOrTruncate).map_err(Error::io(&path))?,
            disk,
            source,
            extent,
            rewrites: self.rewrites.watch(),
            wanted: from..hole.offsets.end,
            deleted_upto: from,
            written_upto: hole.offsets.start,
            filler_epoch: self.epochs.epoch_for(first_known_offset).unwrap_or(LeaderEpoch::NONE),
            epochs: Vec::new(),
            has_transactions: false,
            segment_bytes: u64::from(self.config.segment_bytes),
            index_interval: u64::from(self.config.index_interval_bytes),
            path,
            output_end: hole.bytes.start,
            index_entries: IndexEntries::default(),
            indexed_upto: (0, extent.base),
            hole,
        })
    }

    /// Puts a repaired segment in place, after [`RepairJob::copy_rest`].
    pub fn finish_repair(&mut self, mut job: RepairJob) -> Result<(), Error> {
        let segment_index = self.editor().index_if_unchanged(&job.source, &job.rewrites)?;
        // If the producer state was rebuilt by reading the log from below the hole's end, it may
        // lack the hole's batches, and must be rebuilt again.
        let must_rebuild =
            job.has_transactions || self.txn_provenance.was_replayed_below(job.hole.offsets.end);
        if must_rebuild {
            self.derived().mark_for_rebuild(segment_index)?;
        }
        let has_new_epochs =
            job.epochs.iter().any(|(epoch, start)| self.epochs.epoch_for(*start) != Some(*epoch));
        self.editor().swap_in(&mut job, has_new_epochs)?;
        let base = job.extent.base;
        let from = job.hole.offsets.start;
        self.corruption.retain_holes(|start| start != from);
        let has_empty_epoch =
            self.epochs.latest() != self.epochs.epoch_for(self.segments.end().plus(-1));
        let ends = job.epochs.iter().skip(1).map(|next| next.1).chain([job.written_upto]);
        for ((epoch, start), end) in
            job.epochs.iter().zip(ends).filter(|(_, end)| *end > self.segments.start())
        {
            self.epochs.record_repaired_range(*epoch, self.segments.start().max(*start)..end);
        }
        if !has_empty_epoch {
            // The log may have assumed too new an epoch for the hole's offsets.
            // `record_repaired_range` moves the start of that epoch behind the repaired batches. If
            // that is the log end, the epoch has no batch and is removed.
            self.epochs.truncate_from_end(self.segments.end());
        }
        if !job.wanted.is_empty() {
            let rest = Hole { bytes: 0..0, offsets: job.wanted.clone(), has_placeholder: false };
            self.editor().isolate(base, &rest, Reason::Corrupt)?;
        }
        if must_rebuild {
            let rebuilt = self.derived().rebuild_producers_and_txn_indexes(base, segment_index);
            self.dir.fail_on_error(rebuilt)?;
        }
        self.dir.shared.counts.repaired_ranges.fetch_add(1, Ordering::Relaxed);
        purlin_base::info!(dir = %self.dir.display(), %from, upto = %job.wanted.start, "repaired a corrupt range");
        self.corruption.save(self.dir)
    }

    /// Replaces the hole that holds `offset` with a filler, so that readers skip it. If `is_loss`,
    /// its offsets are also recorded as lost.
    pub(crate) fn skip_hole(&mut self, offset: Offset, is_loss: bool) -> Result<(), Error> {
        let mut job = self.start_repair(offset)?;
        let lost = job.wanted.clone();
        job.add(&[])?;
        job.copy_rest()?;
        if is_loss {
            self.dir.quarantine(lost, Reason::Lost, &[])?;
        }
        self.editor().swap_in(&mut job, false)?;
        self.corruption.retain_holes(|start| start != job.hole.offsets.start);
        if self.producers.has_undecided_transaction() {
            self.derived().rebuild_producers()?;
        }
        self.corruption.save(self.dir)
    }

    /// Writes a segment back from its open handle, after its file was deleted or replaced.
    pub(crate) fn restore_unlinked(&mut self, segment_index: usize) -> Result<(), Error> {
        let base = self.segments[segment_index].base();
        purlin_base::error!(dir = %self.dir.display(), %base, "an open segment was deleted or replaced; restoring it");
        let empty_hole = Hole { bytes: 0..0, offsets: base..base, has_placeholder: false };
        let mut job = self.create_repair_job(segment_index, empty_hole)?;
        job.copy_rest()?;
        self.editor().swap_in(&mut job, false)
    }
}

impl Editor<'_> {
    /// Copies what was appended during the job, and renames the job's file over the segment.
    /// `has_new_epochs` says that the replacement has leader epochs that the log did not know.
    fn swap_in(&mut self, job: &mut RepairJob, has_new_epochs: bool) -> Result<(), Error> {
        let segment_index = self.index_if_unchanged(&job.source, &job.rewrites)?;
        let base = job.extent.base;
        let written = job.written_upto;
        let upto = job.hole.offsets.end;
        self.dir.require(
            written <= upto,
            format_args!("a repair of segment {base} reaches {written}, beyond its hole at {upto}"),
        )?;
        self.finish_replacement()?;
        // Appends that are still buffered in memory are written first, because the job's handle of
        // the file may predate them and would not see them.
        job.source.write_staged().map_err(Error::io(&job.source.path(FileKind::Log)))?;
        let appended = job.extent.size..self.segments[segment_index].size;
        if !appended.is_empty() {
            job.copy_tail(appended).map_err(Error::io(&job.path))?;
        }
        self.begin_rewrite()?;
        if has_new_epochs {
            // The recovery point is lowered, so that recovery reads the repaired batches. Until the
            // next checkpoint, their epochs are stored nowhere else.
            let from = job.hole.offsets.start;
            self.dir.change_durable_offsets(|old| {
                Some(DurableOffsets { recovery_point: old.recovery_point.min(from), ..old })
            })?;
        }
        let path = job.source.path(FileKind::Log);
        // The gap index protects the base offsets of batches next to removed offsets, and refers to
        // them by file position. It is cut at the hole, because the later batches move. The next
        // scrub (the background check of a segment) writes the removed rows again.
        job.source.truncate_gap_index(job.hole.bytes.start).map_err(Error::io(&path))?;
        self.dir.disk.rename(&job.path, &path).map_err(Error::io(&path))?;
        let files = SegmentFiles::new(self.dir, job.extent.base);
        files.pin(Arc::clone(&job.output));
        let mut segment =
            Segment::with_files(files, job.output_end, self.segments[segment_index].created);
        segment.has_txn_index = self.segments[segment_index].has_txn_index;
        segment.txn_crc = self.segments[segment_index].txn_crc;
        segment.files.set_txn_index_suspect(job.source.is_txn_index_suspect());
        // The new segment needs a scrub if other unreadable blocks were copied as corrupt bytes, or
        // to complete its gap index.
        let needs_scrub = !job.source.bad_blocks.is_empty() || job.source.has_gap_index();
        segment.files.needs_scrub.store(needs_scrub, Ordering::Relaxed);
        segment.files.set_has_gap_index(job.source.has_gap_index());
        if let Err(error) = segment.replace_indexes(std::mem::take(&mut job.index_entries)) {
            segment.files.mark_indexes_suspect(&error.to_string());
        }
        self.dir.require_order(self.segments.replace(segment_index..segment_index + 1, segment))?;
        // Cached batches up to the hole's end are dropped. They may hold aborted records that the
        // peer has compacted away, and that the rebuilt transaction index no longer lists.
        self.tail.drop_before(upto);
        self.unsynced.note_dir_change();
        self.dir.fail_on_error(self.dir.sync())
    }
}
