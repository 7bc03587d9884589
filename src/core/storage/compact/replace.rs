//! Replaces old segments by a compacted one, in steps that are safe against a crash at any point.
//!
//! 1. Without the lock: all files of the new segment are written as `….cleaned` and synced, then
//!    the marker `BASE.swap` (empty), then the directory is synced.
//! 2. Under the lock: the new files are renamed over those of the first old segment.
//! 3. Without the lock: the directory is synced. Under it: the other old segments are renamed to
//!    `….deleted`. Without it: the directory is synced again. Under it: the marker is removed.
//!
//! If recovery finds `BASE.swap`, it removes the old segments that lie within the offsets of the
//! segment `BASE`. It then rebuilds the indexes of that segment. A truncation between these steps
//! has to finish the replacement first.
//!
//! "The lock" is the log's lock. The swap marker is unrelated to transaction markers.

use super::output::{CompactedSegment, cleaned_path};
use crate::directory::log_dir::LogDir;
use crate::directory::segment_files::SegmentFiles;
use crate::directory::walk::{End, Extent, Walker};
use crate::error::Error;
use crate::file::access::{FileKind, parse_name, path_of, remove};
use crate::segments::editor::Editor;
use crate::segments::segment::Segment;
use crate::state::rewrite_counter::RewriteWatch;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::types::{Offset, TimestampMs};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const SWAP_SUFFIX: &str = ".swap";

/// The path of the marker file that exists while a segment is replacing others.
pub(super) fn swap_marker_path(dir: &Path, base: Offset) -> PathBuf {
    dir.join(format!("{:020}{SWAP_SUFFIX}", base.0))
}

impl Editor<'_> {
    /// Puts a compacted segment in the place of its source segments, if they are unchanged.
    /// `rewrites` detects whether the log was rewritten since compaction was planned. The
    /// replacement itself triggers that watch, so this returns a fresh one.
    pub(super) fn replace_segments(
        &mut self,
        finished: CompactedSegment,
        rewrites: &RewriteWatch,
    ) -> Result<RewriteWatch, Error> {
        self.dir.check_failure()?;
        self.finish_replacement()?;
        let sources = &finished.sources;
        let first = sources.first().ok_or(Error::Moved)?;
        let segment_index =
            self.segments.iter().position(|segment| Arc::ptr_eq(&segment.files, &first.files));
        let segment_index = segment_index.ok_or(Error::Moved)?;
        let are_unchanged = sources.iter().enumerate().all(|(index, source)| {
            self.segments.get(segment_index + index).is_some_and(|segment| {
                Arc::ptr_eq(&segment.files, &source.files) && segment.size == source.size
            })
        });
        let are_sealed = segment_index + sources.len() < self.segments.len();
        if rewrites.has_changed() || !are_unchanged || !are_sealed {
            return Err(Error::Moved);
        }
        // Reads in flight must be invalidated, or they would find other bytes than they planned
        // for.
        self.begin_rewrite()?;
        let base = finished.base;
        let rename = |kind| {
            let path = path_of(self.dir, base, kind);
            let renamed = self.dir.disk.rename(&cleaned_path(self.dir, base, kind), &path);
            renamed.map_err(Error::io(&path))
        };
        // The log file is renamed first, so that a failure here leaves everything as it was.
        rename(FileKind::Log)?;
        let rename_or_remove = |kind, exists| {
            if exists { rename(kind) } else { self.dir.remove(base, kind) }
        };
        let aborted = rename_or_remove(FileKind::TxnIndex, finished.has_txn_index);
        let gaps = match finished.has_gap_index || first.files.has_gap_index() {
            true => rename_or_remove(FileKind::GapIndex, finished.has_gap_index),
            false => Ok(()),
        };
        let indexes = rename(FileKind::Index).and(rename(FileKind::TimeIndex));
        let covered = sources.iter().skip(1).map(|source| source.files.base).collect();
        let created =
            sources.iter().map(|source| source.created).max().unwrap_or(self.dir.clock.now());
        let count = sources.len();
        let end = sources.last().map_or(base, |source| source.end);
        let segment = Segment::from_compacted(self.dir, finished, created);
        if let Err(error) = indexes {
            segment.files.mark_indexes_suspect(&error.to_string());
        }
        self.segments.range(segment_index..segment_index + count).for_each(|old| old.files.close());
        self.dir
            .require_order(self.segments.replace(segment_index..segment_index + count, segment))?;
        // The in-memory cache of recent batches is trimmed, because it may hold aborted batches
        // that the new transaction index no longer lists.
        self.tail.drop_before(end);
        self.replacement.begin(base, covered);
        // If the transaction index could not be put in place, the log fails, because aborted
        // records would pass for committed ones.
        self.dir.fail_on_error(aborted)?;
        self.dir.fail_on_error(gaps)?;
        Ok(self.rewrites.watch())
    }

    /// Renames what is left of the old segments, so that recovery does not take it for a part of
    /// the log. Returns the renamed files, for the caller to delete. The renames of the new
    /// segment's files must already be durable.
    pub(super) fn rename_replaced(&mut self) -> Result<Vec<PathBuf>, Error> {
        let Some(covered) = self.replacement.covered() else { return Ok(Vec::new()) };
        let mut deleted_paths = Vec::new();
        for base in covered {
            for kind in FileKind::ALL {
                let path = path_of(self.dir, *base, kind);
                let mut deleted_path = path.clone().into_os_string();
                deleted_path.push(".deleted");
                let deleted_path = PathBuf::from(deleted_path);
                match self.dir.disk.rename(&path, &deleted_path) {
                    Ok(()) => deleted_paths.push(deleted_path),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(Error::io(&path)(error)),
                }
            }
        }
        Ok(deleted_paths)
    }

    /// Removes the swap marker. The old segments must be durably gone.
    pub(super) fn remove_swap_marker(&mut self) -> Result<(), Error> {
        match self.replacement.end() {
            Some(base) => {
                // The next flush makes the removal durable. If a crash brings the marker back,
                // recovery only looks for old segments again, and rebuilds the new segment's
                // indexes.
                self.unsynced.note_dir_change();
                remove(&*self.dir.disk, &swap_marker_path(self.dir, base))
            }
            None => Ok(()),
        }
    }

    /// Ends a replacement synchronously. It must precede a truncation, a removal or a close.
    /// Otherwise recovery could take the files of the old segments for a part of the log, or a new
    /// segment could get the name of one of them.
    pub(crate) fn finish_replacement(&mut self) -> Result<(), Error> {
        let Some(covered) = self.replacement.covered() else { return Ok(()) };
        let remove_replaced = || {
            self.dir.sync()?;
            for base in covered {
                for kind in FileKind::ALL {
                    self.dir.remove(*base, kind)?;
                }
            }
            if covered.is_empty() { Ok(()) } else { self.dir.sync() }
        };
        let removed = remove_replaced();
        self.dir.fail_unless_retryable(removed)?;
        self.remove_swap_marker()
    }
}

/// Finishes, at startup, the replacements that a crash interrupted. Returns their swap markers,
/// which the caller removes once recovery has made its changes durable.
pub(crate) fn finish_interrupted_replacements(
    disk: &dyn Disk,
    dir: &Path,
) -> Result<Vec<PathBuf>, Error> {
    let names = disk.list(dir).map_err(Error::io(dir))?;
    let is_log = |name: &str| match parse_name(name) {
        Some((base, FileKind::Log)) => Some(base),
        _ => None,
    };
    let bases: Vec<Offset> = names.iter().filter_map(|entry| is_log(&entry.name)).collect();
    let swap_marker_base = |name: &str| is_log(&format!("{}.log", name.strip_suffix(SWAP_SUFFIX)?));
    let mut swap_markers = Vec::new();
    for base in names.iter().filter_map(|entry| swap_marker_base(&entry.name)) {
        if swap_markers.is_empty() {
            // The directory is synced first, because the renames of a killed process may be visible
            // without being durable.
            disk.sync_dir(dir).map_err(Error::io(dir))?;
        }
        swap_markers.push(swap_marker_path(dir, base));
        if !bases.contains(&base) {
            continue;
        }
        let (end, has_markers) = scan_segment_end(disk, dir, base, &bases)?;
        for covered in bases.iter().filter(|other| **other > base && **other < end) {
            remove(disk, &path_of(dir, *covered, FileKind::Log))?;
        }
        // The indexes are removed and later rebuilt, because each may be the old or the new one.
        for kind in [FileKind::Index, FileKind::TimeIndex, FileKind::GapIndex] {
            remove(disk, &path_of(dir, base, kind))?;
        }
        invalidate_txn_index(disk, dir, base, has_markers)?;
    }
    Ok(swap_markers)
}

/// Where the last batch of a segment's file ends, and whether there are control batches.
fn scan_segment_end(
    disk: &dyn Disk,
    dir: &Path,
    base: Offset,
    bases: &[Offset],
) -> Result<(Offset, bool), Error> {
    let path = path_of(dir, base, FileKind::Log);
    let file = disk.open(&path, OpenMode::Read).map_err(Error::io(&path))?;
    let length = file.len().map_err(Error::io(&path))?;
    let mut walker = Walker::new(&*file, Extent { base, size: length, end: End::UNKNOWN });
    let mut confirmed = base;
    let mut end = base;
    let mut has_markers = false;
    while let Some((_, header)) = walker.next_batch().map_err(Error::io(&path))? {
        confirmed = std::mem::replace(&mut end, header.next_offset());
        has_markers |= header.is_control();
    }
    // The caller deletes the segments below the returned offset. No checksum covers the last
    // batch's offset, so its end counts only if another segment begins there.
    Ok((if bases.contains(&end) { end } else { confirmed }, has_markers))
}

/// Corrupts a transaction index on purpose, if the segment has one or may need one, so that
/// recovery rebuilds it from the transaction markers. `has_markers` says whether the segment has
/// any.
fn invalidate_txn_index(
    disk: &dyn Disk,
    dir: &Path,
    base: Offset,
    has_markers: bool,
) -> Result<(), Error> {
    let path = path_of(dir, base, FileKind::TxnIndex);
    if has_markers || disk.exists(&path).map_err(Error::io(&path))? {
        let written = disk
            .open(&path, OpenMode::CreateOrTruncate)
            .and_then(|file| file.write_all_at(&[0], 0));
        written.map_err(Error::io(&path))?;
    }
    Ok(())
}

impl Segment {
    /// A segment that compaction has written, and whose files now have their final names.
    fn from_compacted(dir: &LogDir, written: CompactedSegment, created: TimestampMs) -> Self {
        let files = SegmentFiles::new(dir, written.base);
        let mut segment = Self::with_files(files, written.size, created);
        segment.has_txn_index = written.has_txn_index;
        segment.txn_crc = written.txn_crc;
        segment.files.set_has_gap_index(written.has_gap_index);
        segment.set_timestamps(&written.indexed);
        segment
    }
}
