//! The files of one segment, opened on use. Shared between the log and the reads under way.
//!
//! The scrub is the node's background search for corruption. The gap index repeats the base offsets
//! of the batches on either side of offsets that compaction removed. A batch's checksum omits its
//! base offset, so a flipped bit there would otherwise go unnoticed. A streamed response is a fetch
//! response that reads its batches from the page cache while it is being sent.

use super::gap_index::{self, GapIndex};
use super::log_dir::LogDir;
use super::shared::SharedResources;
use super::stage::StagedFile;
use crate::file::access::{FileKind, ignore_not_found, path_of};
use crate::file::unreadable::BadBlocks;
use crate::state::page_window::{Access, Piece, Readers};
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{Offset, TimestampMs};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};

/// The scrub leaves a segment in the page cache for this long after a write or read.
const SCRUB_KEEPS_CACHE_MS: i64 = 3_600_000;

/// The largest folio (a group of pages that Linux caches as one) on known machines.
const FOLIO_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// A read first probes the page cache without blocking. A probe that misses starts a small disk
/// read, which disturbs the kernel's read-ahead. So after a miss, this many reads of the segment
/// skip the probe.
const PROBES_SKIPPED_AFTER_MISS: u32 = 64;

/// Where the files of a segment are, and those that are open.
#[derive(Debug)]
pub(crate) struct SegmentFiles {
    id: u64,
    /// The segment's base offset.
    pub(crate) base: Offset,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    /// The resources that all logs of the data directory share.
    shared: Arc<SharedResources>,
    /// A handle that keeps the log file open, outside the cache of open files. It is set from the
    /// first write until the segment is sealed and flushed, and again once the file is removed.
    pinned: Mutex<Option<Arc<StagedFile>>>,
    /// Whether the files were removed.
    is_removed: AtomicBool,
    /// Whether removal has begun, so that a missing file is no fault.
    pub(crate) is_being_removed: AtomicBool,
    /// Whether an index entry was found that does not fit the log.
    pub(crate) has_suspect_indexes: AtomicBool,
    /// Whether the transaction index failed its check. It is not used until it is rebuilt.
    txn_index_suspect: AtomicBool,
    has_gap_index: AtomicBool,
    /// Whether a streamed response met a batch that it could not send.
    is_unstreamable: AtomicBool,
    /// How many more reads will skip the probe of the page cache, because a probe has missed.
    probes_to_skip: AtomicU32,
    /// Whether a lookup met corrupt or missing bytes that the log has not recorded yet.
    pub(crate) needs_scrub: AtomicBool,
    /// The ranges of the log file that could not be read.
    pub(crate) bad_blocks: Arc<BadBlocks>,
    /// Whether the log file was written or read since the last call of [`Self::is_cold`].
    was_used: AtomicBool,
    /// The last time at which `is_cold` found `was_used` set.
    last_seen_used_at_ms: AtomicI64,
}

impl Drop for SegmentFiles {
    /// Closes the files. A removed log file is handed to a background job, which frees its disk
    /// space in steps.
    fn drop(&mut self) {
        let removed = self.pinned().filter(|_| self.is_removed());
        self.close();
        if let Some(file) = removed {
            self.shared.removed.free(file);
        }
    }
}

impl SegmentFiles {
    pub(crate) fn new(dir: &LogDir, base: Offset) -> Self {
        let disk = Arc::clone(&dir.disk);
        let shared = Arc::clone(&dir.shared);
        Self {
            id: shared.next_segment_id(),
            bad_blocks: BadBlocks::new(
                path_of(dir, base, FileKind::Log),
                Arc::clone(&shared.read_errors),
            ),
            txn_index_suspect: AtomicBool::new(false),
            has_gap_index: AtomicBool::new(false),
            is_unstreamable: AtomicBool::new(false),
            probes_to_skip: AtomicU32::new(0),
            needs_scrub: AtomicBool::new(false),
            base,
            dir: dir.to_path_buf(),
            disk,
            shared,
            pinned: Mutex::new(None),
            is_removed: AtomicBool::new(false),
            is_being_removed: AtomicBool::new(false),
            has_suspect_indexes: AtomicBool::new(false),
            was_used: AtomicBool::new(false),
            last_seen_used_at_ms: AtomicI64::new(i64::MIN),
        }
    }

    /// Distinguishes this segment from all others that the process has opened in its data
    /// directory.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn path(&self, kind: FileKind) -> PathBuf {
        path_of(&self.dir, self.base, kind)
    }

    pub(crate) fn pinned(&self) -> Option<Arc<StagedFile>> {
        // No code that can panic runs under this lock.
        self.pinned.lock().clone()
    }

    /// The log file, for reading. Its bad blocks read as corrupt bytes.
    pub(crate) fn log(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.bad_blocks.mask_opened(match self.pinned() {
            Some(file) => Ok(file),
            None => self.open_cached(FileKind::Log, OpenMode::Read),
        })
    }

    /// The file if it is open already, because opening it may wait for the device.
    pub(crate) fn if_open(&self, kind: FileKind) -> Option<Arc<dyn DiskFile>> {
        match (kind == FileKind::Log).then(|| self.pinned()).flatten() {
            Some(file) => Some(file),
            None => self.shared.open_files.touch((self.id, kind)),
        }
    }

    /// Whether its batches are consecutive, intact and not empty, as far as is known.
    pub(crate) fn is_streamable(&self) -> bool {
        !self.has_gap_index() && !self.is_unstreamable.load(Ordering::Relaxed)
    }

    /// Notes that bytes of the log file were not in the page cache.
    pub(crate) fn note_page_cache_miss(&self) {
        self.probes_to_skip.store(PROBES_SKIPPED_AFTER_MISS, Ordering::Relaxed);
    }

    /// Whether this read should look for its bytes in the page cache. If not, the read is deducted
    /// from `probes_to_skip`.
    pub(crate) fn take_page_cache_probe_turn(&self) -> bool {
        let skip = |left: u32| left.checked_sub(1);
        self.probes_to_skip.try_update(Ordering::Relaxed, Ordering::Relaxed, skip).is_err()
    }

    /// Notes that a streamed response met a batch that it could not send, so no later read of this
    /// segment is streamed.
    pub(crate) fn mark_unstreamable(&self) {
        self.is_unstreamable.store(true, Ordering::Relaxed);
    }

    /// Records that bytes of the log file were just written or read, and evicts the pages that no
    /// reader is likely to need from the page cache.
    pub(crate) fn note_access(
        self: &Arc<Self>,
        bytes: Range<u64>,
        access: Access,
        readers: &Arc<Readers>,
    ) {
        self.was_used.store(true, Ordering::Relaxed);
        if access == Access::Read {
            readers.note_read();
        }
        if bytes.is_empty() || !self.shared.pages.is_enabled() {
            return;
        }
        let piece = Piece { file: Arc::downgrade(self), base: self.base, bytes };
        for Piece { file, bytes, .. } in self.shared.pages.record_access(piece, access, readers) {
            if let Some(file) = file.upgrade().filter(|file| !file.is_removed()) {
                spawn::in_place(|| file.release_pages(bytes));
            }
        }
    }

    /// Whether the segment's pages can be evicted from the page cache without slowing readers. If
    /// the segment was used since the previous call, `now` is noted as its last use.
    pub(crate) fn is_cold(&self, now: TimestampMs) -> bool {
        if self.was_used.swap(false, Ordering::Relaxed) {
            self.last_seen_used_at_ms.store(now.0, Ordering::Relaxed);
        }
        self.shared.pages.is_enabled()
            || now.0.saturating_sub(self.last_seen_used_at_ms.load(Ordering::Relaxed))
                > SCRUB_KEEPS_CACHE_MS
    }

    /// Lets the system drop bytes of the log file from its cache.
    pub(crate) fn release_pages(&self, bytes: Range<u64>) {
        if let Ok(log) = self.log() {
            // The range is extended backwards, because the system releases only whole folios, and
            // one may straddle the start.
            log.release_pages(bytes.start.saturating_sub(FOLIO_BYTES_MAX)..bytes.end);
        }
    }

    /// Deducts `bytes` from the budget that may be written before the free disk space is checked
    /// again. Returns false if the budget was too small. The caller then skips an optional write,
    /// such as that of zeros ahead of the appends.
    pub(crate) fn try_deduct_space(&self, bytes: u64) -> bool {
        self.shared.space.try_deduct_space(bytes)
    }

    /// Whether `bytes` of disk blocks may be allocated ahead of the writes.
    pub(crate) fn try_claim_preallocation(&self, bytes: u64) -> bool {
        self.shared.space.try_claim_preallocation(bytes)
    }

    /// Whether the disk has so much free space that small appends may be queued without a
    /// reservation.
    pub(crate) fn has_ample_space(&self) -> bool {
        self.shared.space.is_ample()
    }

    /// The log file, for writing. It stays open.
    pub(crate) fn log_for_writing(&self) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.pinned() {
            return Ok(file);
        }
        let file = self.disk.open(&self.path(FileKind::Log), OpenMode::Write)?;
        Ok(self.pin(file))
    }

    /// Holds `file` open as the log file, wrapped so that appends can be queued in memory.
    pub(crate) fn pin(&self, file: Arc<dyn DiskFile>) -> Arc<StagedFile> {
        let stage = self.shared.wal.get().map(|wal| Arc::clone(&wal.stage));
        let file = StagedFile::new(file, stage);
        *self.pinned.lock() = Some(Arc::clone(&file));
        // The cached handles are dropped, because reads now use the pinned file.
        self.shared.open_files.forget(self.id);
        file
    }

    /// Writes the batches that are queued for the log file.
    pub(crate) fn write_staged(&self) -> io::Result<()> {
        self.pinned().map_or(Ok(()), |file| file.write_queued())
    }

    #[cfg(test)]
    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned().is_some()
    }

    /// Drops the handle that keeps the log file open for writing.
    pub(crate) fn unpin(&self) {
        *self.pinned.lock() = None;
    }

    /// Returns the file from the cache of open files, and opens it with `mode` if it is not there.
    fn open_cached(&self, kind: FileKind, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.shared.open_files.get((self.id, kind), || self.disk.open(&self.path(kind), mode))
    }

    /// An index file, for reading.
    pub(crate) fn index(&self, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        self.open_cached(kind, OpenMode::Write)
    }

    /// An index file, for writing; made if it is not there.
    pub(crate) fn index_for_writing(&self, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        self.open_cached(kind, OpenMode::CreateOrWrite)
    }

    /// An empty index file in place of the old one, which may have been deleted while it was open.
    pub(crate) fn recreate_index(&self, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        self.shared.open_files.forget(self.id);
        self.open_cached(kind, OpenMode::CreateOrTruncate)
    }

    pub(crate) fn has_gap_index(&self) -> bool {
        self.has_gap_index.load(Ordering::Relaxed)
    }

    /// The gap index for look-ups. It has no rows if the file is missing or cannot be opened.
    pub(crate) fn gap_index(&self) -> GapIndex {
        GapIndex::new(self.has_gap_index().then(|| self.index(FileKind::GapIndex).ok()).flatten())
    }

    /// Opens the gap index for [`gap_index::append`], and creates it if needed.
    pub(crate) fn open_gap_index(&self) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.index_for_writing(FileKind::GapIndex)?;
        self.set_has_gap_index(true);
        Ok(file)
    }

    /// Durably removes the gap index's rows from `position` on.
    pub(crate) fn truncate_gap_index(&self, position: u64) -> io::Result<()> {
        if !self.has_gap_index() {
            return Ok(());
        }
        let file = self.index_for_writing(FileKind::GapIndex)?;
        gap_index::truncate(&*file, position)
    }

    pub(crate) fn set_has_gap_index(&self, exists: bool) {
        self.has_gap_index.store(exists, Ordering::Relaxed);
    }

    pub(crate) fn is_txn_index_suspect(&self) -> bool {
        self.txn_index_suspect.load(Ordering::Relaxed)
    }

    /// Sets whether the transaction index failed its check, and returns the previous value.
    pub(crate) fn set_txn_index_suspect(&self, is_suspect: bool) -> bool {
        self.txn_index_suspect.swap(is_suspect, Ordering::Relaxed)
    }

    /// Whether the log file was durably removed, so that only open handles can still read it.
    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    /// Closes all of the segment's files.
    pub(crate) fn close(&self) {
        self.unpin();
        self.shared.open_files.forget(self.id);
    }

    /// Drops the handles if the log file was removed or replaced while the descriptor cache had it
    /// closed, so that the next use opens whichever file has the name now.
    pub(crate) fn close_if_missing(&self) {
        let has_name = self.log().and_then(|file| file.has_name());
        if has_name.is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            self.close();
        }
    }

    /// Drops the cached handles, whose files may have been removed.
    pub(crate) fn forget_cached(&self) {
        self.shared.open_files.forget(self.id);
    }

    /// Notes that the indexes contradict the log; they are rebuilt when there is time.
    pub(crate) fn mark_indexes_suspect(&self, why: &str) {
        if !self.has_suspect_indexes.swap(true, Ordering::Relaxed) {
            let path = self.path(FileKind::Log);
            purlin_base::warn!(path = %path.display(), why, "an index is unusable; reading without it");
        }
    }

    /// Removes the files, and makes the log file's removal durable before it removes the indexes,
    /// so that a crash leaves either a whole segment or one that is known to be gone. Reads in
    /// progress continue with their open handles, and the disk space is free when the last of them
    /// ends.
    pub(crate) fn remove(&self) -> io::Result<()> {
        self.shared.open_files.forget(self.id);
        // If the file cannot be kept open, its space is freed at once.
        let _ = self.log_for_writing();
        self.is_being_removed.store(true, Ordering::Release);
        ignore_not_found(self.disk.remove_file(&self.path(FileKind::Log)))?;
        self.disk.sync_dir(&self.dir)?;
        // The flag is set only after the sync, because it lets `drop` truncate the file. Before the
        // sync, a power cut can bring the file back, and it must then be whole.
        self.is_removed.store(true, Ordering::Relaxed);
        for kind in FileKind::ALL.into_iter().filter(|kind| *kind != FileKind::Log) {
            ignore_not_found(self.disk.remove_file(&self.path(kind)))?;
        }
        Ok(())
    }
}
