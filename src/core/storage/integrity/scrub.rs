//! Scrubs a segment of an open log: verifies all its batches, and isolates each hole (corrupt
//! range) that it finds. Isolating records the hole, saves its bytes in the quarantine directory,
//! and writes a placeholder header over it, which readers step over and refuse to serve.
//!
//! A scrub finds corruption in records that nobody reads, while a peer may still have a good copy.
//! It reads without the log's lock, so its result counts only if the segment is unchanged.

use super::index_check::IndexCheck;
use super::repairer::Repairer;
use crate::batch::placeholder::placeholder;
use crate::batch::scan::is_zero_filled;
use crate::directory::gap_index::{self, GapTracker};
use crate::directory::quarantine::Reason;
use crate::directory::segment_files::SegmentFiles;
use crate::directory::walk::{End, Extent, HEADER_BYTES, Hole, Item, Walker};
use crate::error::Error;
use crate::file::access::FileKind;
use crate::limits::SCAN_BUFFER_BYTES;
use crate::local::txn_index;
use crate::segments::editor::Editor;
use crate::segments::ledger::CorruptionLedger;
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use crate::state::rewrite_counter::RewriteWatch;
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// One segment to verify: `start_scrub` makes the job under the log's lock, `run` works without the
/// lock, and `finish_scrub` applies the result.
#[derive(Debug)]
pub struct ScrubJob {
    files: Arc<SegmentFiles>,
    /// The segment's bounds when the job was made.
    extent: Extent,
    /// The leader epochs that the batches must have, each with its first offset.
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// Detects whether the log's segments were rewritten after the job was made.
    rewrites: RewriteWatch,
    /// The offset in this segment at which a read reported corruption, if any.
    reported: Option<Offset>,
    /// Whether to drop the segment's pages from the page cache once they are read.
    releases_pages: bool,
    /// The holes that the run has found.
    holes: Vec<Hole>,
    file: FileState,
    /// Whether the run found that an index does not match the batches.
    has_wrong_index: bool,
    /// Where the gap index is rebuilt if necessary. `None` if the data directory has the basic
    /// layout, which has no gap indexes.
    gap_index: Option<NewGapIndex>,
}

/// The temporary file in which an incomplete gap index is rebuilt. Compaction leaves gaps in the
/// offsets. A gap index stores the base offset of each batch next to such a gap, because a batch's
/// checksum does not cover its base offset.
#[derive(Debug)]
struct NewGapIndex {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// The outcome of writing the file: `true` if it is ready to replace the index. `None` if no
    /// write was tried.
    written: Option<io::Result<bool>>,
}

impl NewGapIndex {
    fn write(&self, files: &SegmentFiles, log: &dyn DiskFile, extent: Extent) -> io::Result<bool> {
        let mut writer =
            gap_index::Writer::new(Arc::clone(&self.disk), self.path.clone(), extent.base);
        let mut walker = Walker::new(log, extent).with_gap_index(files.gap_index());
        while let Some(item) = walker.step()? {
            let Item::Batch { position, header } = item else { return Ok(false) };
            writer.add(position, &header)?;
        }
        writer.finish()
    }
}

impl Drop for NewGapIndex {
    fn drop(&mut self) {
        if self.written.is_some() {
            // An error is harmless: the file was renamed already, or the next start removes it.
            let _ = self.disk.remove_file(&self.path);
        }
    }
}

/// What the scrub found of the segment's log file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FileState {
    Present,
    /// Deleted or replaced from outside, but still open here.
    Unlinked,
    /// The file is gone, and is not open here either.
    Missing,
}

impl ScrubJob {
    /// The base offset of the next segment.
    pub fn next(&self) -> Option<Offset> {
        if let End::Sealed(next) = self.extent.end { Some(next) } else { None }
    }

    /// Reads the segment. `pace` is told the bytes read; it may wait, or cancel by returning false.
    pub fn run(&mut self, pace: &mut dyn FnMut(u64) -> bool) -> Result<(), Error> {
        let path = self.files.path(FileKind::Log);
        self.files.close_if_missing();
        let file = match self.files.log() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let Extent { base, end, .. } = self.extent;
                let offsets = base..end.offset().unwrap_or(base);
                self.holes.push(Hole { bytes: 0..0, offsets, has_placeholder: false });
                self.file = FileState::Missing;
                return Ok(());
            }
            opened => opened.map_err(Error::io(&path))?,
        };
        if !file.has_name().map_err(Error::io(&path))? {
            self.file = FileState::Unlinked;
        }
        let mut walker = Walker::new(&*file, self.extent)
            .with_gap_index(self.files.gap_index())
            .with_required_epochs(&self.epochs);
        let mut gaps = GapTracker::default();
        let mut rows = self.files.gap_index();
        let mut next = self.extent.base;
        let mut lacks_rows = false;
        let mut indexes = IndexCheck::load(&self.files, self.extent);
        let mut paced_position = 0;
        while let Some(item) = walker.step().map_err(Error::io(&path))? {
            indexes.observe(&item);
            match item {
                Item::Batch { position, header } => {
                    lacks_rows |=
                        gaps.observe(position, &header, next).any(|row| !rows.contains(&row))
                }
                Item::Hole(hole) => self.holes.push(hole),
            }
            let position;
            (position, next) = walker.cursor();
            if position - paced_position >= SCAN_BUFFER_BYTES as u64 || position == self.extent.size
            {
                if self.releases_pages {
                    // The pages are dropped so that the next scrub reads from the device, and so
                    // that they do not push readers' data out of the cache.
                    self.files.release_pages(paced_position..position);
                }
                if !pace(position - std::mem::replace(&mut paced_position, position)) {
                    return Err(Error::Cancelled);
                }
            }
        }
        self.has_wrong_index = indexes.is_wrong();
        if let Some(new) = self.gap_index.as_mut().filter(|_| lacks_rows && self.holes.is_empty()) {
            let written = new.write(&self.files, &*file, self.extent).inspect_err(|error| {
                purlin_base::warn!(%error, "a gap index was not rebuilt; the next scrub tries again");
            });
            new.written = Some(written);
            if !pace(self.extent.size) {
                return Err(Error::Cancelled);
            }
        }
        if Mutant::ScrubReadErrorIgnored.is_active() {
            self.files.bad_blocks.take_new_ranges();
            self.files.bad_blocks.check().map_err(Error::io(&path))?;
        }
        Ok(())
    }
}

impl Repairer<'_> {
    /// Verifies every segment, and blocks until that is done.
    pub(crate) fn scrub_all(&mut self) -> Result<(), Error> {
        let mut next = Some(self.segments.start());
        while let Some(offset) = next {
            let mut job = self.start_scrub(offset);
            job.run(&mut |_| true)?;
            self.finish_scrub(&job)?;
            next = job.next();
        }
        Ok(())
    }

    /// Prepares to verify the segment that holds `offset`.
    pub fn start_scrub(&self, offset: Offset) -> ScrubJob {
        let segment_index = self.segments.index_of(offset.max(self.segments.start()));
        ScrubJob {
            files: Arc::clone(&self.segments[segment_index].files),
            extent: self.segments.extent(segment_index),
            epochs: self.segments.required_epochs(self.epochs, self.dir.has_peers),
            rewrites: self.rewrites.watch(),
            reported: self
                .corruption
                .reported()
                .filter(|from| self.segments.index_of(*from) == segment_index),
            releases_pages: segment_index + 1 < self.segments.len()
                && self.segments[segment_index].files.is_cold(self.dir.clock.now()),
            holes: Vec::new(),
            file: FileState::Present,
            has_wrong_index: false,
            gap_index: self.dir.has_full_layout().then(|| NewGapIndex {
                disk: Arc::clone(&self.dir.disk),
                path: self.dir.join(format!("gaps-{}.tmp", self.dir.shared.next_segment_id())),
                written: None,
            }),
        }
    }

    /// Isolates the holes that a completed job found. An earlier hole in its segment is forgotten
    /// if the job did not find it again.
    ///
    /// # Errors
    /// [`Error::Moved`] if the segment changed in the meantime, and I/O errors.
    pub fn finish_scrub(&mut self, job: &ScrubJob) -> Result<(), Error> {
        let segment_index = self.editor().index_if_unchanged(&job.files, &job.rewrites)?;
        self.dir.shared.counts.scrubbed_bytes.fetch_add(job.extent.size, Ordering::Relaxed);
        if job.file != FileState::Present {
            // The whole directory may be gone.
            self.dir.disk.create_dir_all(self.dir).map_err(Error::io(self.dir))?;
            if let Some(parent) = self.dir.parent() {
                self.dir.disk.sync_dir(parent).map_err(Error::io(parent))?;
            }
        }
        match job.file {
            FileState::Present => {}
            FileState::Unlinked => self.restore_unlinked(segment_index)?,
            FileState::Missing => {
                let segment = &mut self.segments[segment_index];
                let path = segment.files.path(FileKind::Log);
                self.dir.disk.open(&path, OpenMode::CreateNew).map_err(Error::io(&path))?;
                (segment.size, segment.length) = (0, 0);
                self.unsynced.note_dir_change();
            }
        }
        let base = job.extent.base;
        for hole in &job.holes {
            if !hole.offsets.is_empty() {
                if hole.has_placeholder {
                    self.corruption.note_placeholder(&hole.offsets, self.segments.start());
                }
                self.editor().isolate(base, hole, Reason::Corrupt)?;
            } else if job.next().is_some() && !job.files.bad_blocks.overlaps(&hole.bytes) {
                self.editor().trim_hole(base, hole)?;
            }
        }
        let scrubbed = base..job.extent.end.offset().unwrap_or(base);
        let had_holes = self.corruption.retain_holes(|from| {
            !scrubbed.contains(&from) || job.holes.iter().any(|hole| hole.offsets.start == from)
        });
        let was_corrupt = had_holes || !job.files.bad_blocks.is_empty();
        self.rebuild_derived_state(segment_index, job, was_corrupt && job.holes.is_empty())?;
        self.corruption.clear_report(job.reported);
        self.editor().prune_corruption_ledger()
    }

    /// Rebuilds the indexes and producer state of a scrubbed segment where they are wrong.
    /// `is_readable_again` says that the segment had a hole or an unreadable block, and that this
    /// scrub found none. The indexes and the producer state may then have been built without the
    /// batches in that range.
    fn rebuild_derived_state(
        &mut self,
        segment_index: usize,
        job: &ScrubJob,
        is_readable_again: bool,
    ) -> Result<(), Error> {
        let segment = &self.segments[segment_index];
        if let Some(NewGapIndex { path, written: Some(Ok(true)), .. }) = &job.gap_index {
            let index = segment.files.path(FileKind::GapIndex);
            self.dir.disk.rename(path, &index).map_err(Error::io(path))?;
            segment.files.forget_cached();
            segment.files.set_has_gap_index(true);
            self.dir.sync()?;
        }
        if is_readable_again || job.has_wrong_index {
            segment.files.mark_indexes_suspect("it does not match the batches");
            self.segments.repair_indexes(self.config)?;
        }
        let segment = &self.segments[segment_index];
        let path = segment.files.path(FileKind::TxnIndex);
        if segment.has_txn_index && !self.dir.disk.exists(&path).map_err(Error::io(&path))? {
            // The index file was deleted. It is marked for a rebuild here, because reads through a
            // descriptor that is still open would not notice.
            segment.files.set_txn_index_suspect(true);
        }
        txn_index::verified(segment).map_err(segment.io())?;
        if is_readable_again {
            segment.files.bad_blocks.clear();
            if self.txn_provenance.was_replayed_below(self.segments.end_of(segment_index))
                || self.txn_provenance.has_checksums()
            {
                self.derived().mark_for_rebuild(segment_index)?;
                let rebuilt = self
                    .derived()
                    .rebuild_producers_and_txn_indexes(job.extent.base, segment_index);
                self.dir.fail_on_error(rebuilt)?;
            }
        }
        Ok(())
    }
}

impl Editor<'_> {
    /// Records a hole of the segment at `base`, quarantines its bytes, and then writes its
    /// placeholder.
    pub(crate) fn isolate(
        &mut self,
        base: Offset,
        hole: &Hole,
        reason: Reason,
    ) -> Result<(), Error> {
        let from = hole.offsets.start;
        let upto = hole.offsets.end;
        let is_new = self.corruption.add_hole(from, upto);
        if hole.has_placeholder {
            return Ok(());
        }
        self.dir.shared.counts.corrupt_ranges.fetch_add(u64::from(is_new), Ordering::Relaxed);
        if self.segments[self.segments.index_of(base)].files.bad_blocks.overlaps(&hole.bytes) {
            purlin_base::error!(dir = %self.dir.display(), %from, %upto, "the disk cannot read a range");
            return self.corruption.save(self.dir);
        }
        purlin_base::error!(dir = %self.dir.display(), %from, %upto, ?reason, "found an unreadable range");
        self.corruption.save(self.dir)?;
        let mut segment_index = self.segments.index_of(base);
        let mut bytes = hole.bytes.clone();
        self.dir.quarantine(
            from..upto,
            reason,
            &[(&self.segments[segment_index].files, bytes.clone())],
        )?;
        self.begin_rewrite()?;
        if bytes.is_empty() && from > base {
            // The hole has offsets but no bytes, so the files of whole segments after this one may
            // be missing. The batches that a repair fetches for the hole might not fit into this
            // segment, so the hole gets a segment of its own.
            self.finish_replacement()?;
            (segment_index, bytes) = (segment_index + 1, 0..0);
            self.insert_segment(segment_index, from)?;
        }
        // Only a hole at the end of the file can be shorter than a header.
        bytes.end = bytes.end.max(bytes.start + HEADER_BYTES);
        let segment = &mut self.segments[segment_index];
        let file = segment.files.log_for_writing().map_err(segment.io())?;
        let header = placeholder(from..upto, bytes.end - bytes.start);
        file.write_all_at(&header, bytes.start).map_err(segment.io())?;
        if file.len().map_err(segment.io())? < bytes.end {
            file.set_len(bytes.end).map_err(segment.io())?;
        }
        segment.size = segment.size.max(bytes.end);
        segment.length = segment.length.max(segment.size);
        // The sync is left to the next flush. The system reports a failed write to only one sync of
        // the file. If a sync here received that error, a running flush would succeed, and count
        // lost bytes as durable.
        segment.dirty = true;
        Ok(())
    }

    /// Removes bytes that follow the last batch of a complete segment.
    pub(crate) fn trim_hole(&mut self, base: Offset, hole: &Hole) -> Result<(), Error> {
        let segment_index = self.segments.index_of(base);
        let segment = &self.segments[segment_index];
        let file = segment.files.log().map_err(segment.io())?;
        if !is_zero_filled(&*file, hole.bytes.start, hole.bytes.end).map_err(segment.io())? {
            self.dir.quarantine(
                hole.offsets.clone(),
                Reason::Torn,
                &[(&segment.files, hole.bytes.clone())],
            )?;
        }
        let segment = &mut self.segments[segment_index];
        segment.size = hole.bytes.start;
        segment.trim().map_err(segment.io())
    }
}

impl Segments {
    /// The first batch or hole of the segment at `segment_index` that ends after `offset`.
    pub(crate) fn item_at(
        &self,
        segment_index: usize,
        offset: Offset,
        corruption: &CorruptionLedger,
    ) -> Result<Option<Item>, Error> {
        let segment = &self[segment_index];
        let seek = || {
            // If `offset` is in a known hole, the walk starts before the hole. The offset index may
            // still point into the hole, and a walk from there would miss the placeholder at its
            // start.
            let from = corruption.hole_at(offset).map_or(offset, |from| from.plus(-1));
            let start = segment.scan_start(from)?;
            Walker::at(&*segment.files.log()?, self.extent(segment_index), start)?
                .with_gap_index(segment.files.gap_index())
                .seek(offset)
        };
        seek().map_err(segment.io())
    }

    /// The base offsets of the segments that need a scrub, because a read met an unreadable block
    /// or corruption that it could not record itself. The call clears their flags.
    pub fn take_suspect_segments(&self) -> Vec<Offset> {
        let suspect = self.iter().filter(|segment| {
            let files = &segment.files;
            files.bad_blocks.take_new_ranges() | files.needs_scrub.swap(false, Ordering::Relaxed)
        });
        suspect.map(Segment::base).collect()
    }

    /// Whether a hole in the segment at `segment_index` is ready for its repair.
    pub(crate) fn is_isolated(&self, segment_index: usize, hole: &Hole) -> bool {
        hole.has_placeholder || self[segment_index].files.bad_blocks.overlaps(&hole.bytes)
    }
}
