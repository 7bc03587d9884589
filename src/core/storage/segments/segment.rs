//! One segment: a run of batches in one file, and the indexes over it.
//!
//! Only the last segment of a log is appended to. The offset and time indexes are hints, so an
//! entry is checked against its batch before it is used. An index that fails this check is marked
//! as *suspect*. A batch's checksum omits its base offset, which is normally checked against the
//! neighbouring batch. Next to offsets that compaction has removed, that is impossible, so the *gap
//! index* stores those base offsets a second time.

use super::preallocation::preallocated_bytes_max;
use super::segment_index::{SegmentIndex, find_written};
use crate::batch::scan::{Scanner, Step};
use crate::directory::gap_index::GapTracker;
use crate::directory::log_dir::LogDir;
use crate::directory::segment_files::SegmentFiles;
use crate::directory::stage::PushOptions;
use crate::directory::walk::{End, Extent, Walker};
use crate::error::Error;
use crate::file::access::FileKind;
use crate::file::index::{PositionEntry, TimeEntry};
use crate::limits::SEGMENT_AHEAD_BYTES_MAX;
use crate::limits::wal::RESERVED_BYTES_MIN;
use crate::state::checkpoints::RecoveryCheckpoint;
use bytes::Bytes;
use purlin_base::env::disk::{DiskFile, OpenMode};
use purlin_base::env::spawn;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{Offset, TimestampMs};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

/// One segment of a log. The last one of a log is written to; the others are sealed.
#[derive(Debug)]
pub struct Segment {
    pub(crate) files: Arc<SegmentFiles>,
    /// Bytes of whole batches.
    pub(crate) size: u64,
    /// The length of the log file: the batches, and the preallocated zeros after them.
    pub(crate) length: u64,
    /// The position up to which disk blocks may be preallocated for the log file.
    pub(crate) preallocated_end: u64,
    /// Whether bytes were written that no flush has begun to sync.
    pub(crate) dirty: bool,
    /// Whether the segment has a `.txnindex` file, which lists aborted transactions.
    pub(crate) has_txn_index: bool,
    /// The checksum that the transaction index must have.
    pub(crate) txn_crc: u32,
    /// When this process created or loaded the segment.
    pub(crate) created: TimestampMs,
    /// Largest timestamp of the first batch, from which time-based rolls count.
    first_timestamp: OnceLock<TimestampMs>,
    /// Largest timestamp, and the last offset of its batch.
    max: OnceLock<TimeEntry>,
    /// The position and offset of the checkpoint from which recovery resumed, and the largest
    /// timestamp before it. It is set only if that checkpoint is in this segment.
    max_at_checkpoint: Option<((u64, Offset), TimeEntry)>,
    /// The offset index.
    pub(crate) positions: SegmentIndex<PositionEntry>,
    /// The time index.
    pub(crate) times: SegmentIndex<TimeEntry>,
    /// The bytes that were appended since the last entry of the offset index.
    bytes_since_entry: u64,
    /// Finds the appended batches that lie next to an offset gap, for the gap index.
    pub(crate) gaps: GapTracker,
}

/// The index entries and timestamps that a scan of a segment's batches has collected.
#[derive(Debug, Default)]
pub(crate) struct IndexEntries {
    /// The entries of the offset index.
    pub(crate) positions: Vec<PositionEntry>,
    /// The entries of the time index.
    pub(crate) times: Vec<TimeEntry>,
    /// The largest timestamp so far, and the last offset of its batch.
    pub(crate) max: Option<TimeEntry>,
    /// The largest timestamp of the first batch.
    pub(crate) first_timestamp: Option<TimestampMs>,
    /// The bytes that were scanned since the last entry of `positions`.
    since_entry: u64,
}

impl IndexEntries {
    /// Takes in the next batch. It gets index entries if more than `interval` bytes have passed
    /// since the last offset entry.
    pub(crate) fn add(
        &mut self,
        position: u64,
        header: &BatchHeader,
        timestamp: TimestampMs,
        interval: u64,
    ) {
        let last = header.last_offset();
        self.first_timestamp.get_or_insert(timestamp);
        if self.max.is_none_or(|max| timestamp > max.timestamp) {
            self.max = Some(TimeEntry { timestamp, offset: last });
        }
        if self.since_entry > interval {
            self.positions.push(PositionEntry { offset: last, position });
            self.add_time();
            self.since_entry = 0;
        }
        self.since_entry += header.total_bytes() as u64;
    }

    /// Adds the entry for the largest timestamp so far, if there is a new one.
    pub(crate) fn add_time(&mut self) {
        let newest = self.times.last().map_or(TimestampMs::NONE, |entry| entry.timestamp);
        if let Some(max) = self.max.filter(|max| max.timestamp > newest) {
            self.times.push(max);
        }
    }
}

impl Segment {
    pub(crate) fn with_files(files: SegmentFiles, size: u64, created: TimestampMs) -> Self {
        Self {
            files: Arc::new(files),
            size,
            length: size,
            // A crash may have left blocks allocated beyond the end.
            preallocated_end: size + preallocated_bytes_max(size),
            dirty: false,
            has_txn_index: false,
            txn_crc: 0,
            created,
            first_timestamp: OnceLock::new(),
            max: OnceLock::new(),
            max_at_checkpoint: None,
            positions: SegmentIndex::new(FileKind::Index),
            times: SegmentIndex::new(FileKind::TimeIndex),
            bytes_since_entry: 0,
            gaps: GapTracker::default(),
        }
    }

    /// Creates an empty segment. The caller has to sync the directory.
    pub(crate) fn create(dir: &LogDir, base: Offset) -> io::Result<Self> {
        let now = dir.clock.now();
        let files = SegmentFiles::new(dir, base);
        // Index files from before a crash may have these names, and their entries must not be used.
        for kind in [FileKind::Index, FileKind::TimeIndex] {
            dir.disk.open(&files.path(kind), OpenMode::CreateOrTruncate)?;
        }
        for kind in [FileKind::TxnIndex, FileKind::GapIndex, FileKind::Snapshot] {
            if dir.disk.exists(&files.path(kind))? {
                dir.disk.remove_file(&files.path(kind))?;
            }
        }
        let log = dir.disk.open(&files.path(FileKind::Log), OpenMode::CreateOrTruncate)?;
        files.pin(log);
        Ok(Self::with_files(files, 0, now))
    }

    /// Loads a segment whose log file exists.
    pub(crate) fn load_existing(
        dir: &LogDir,
        base: Offset,
        now: TimestampMs,
    ) -> Result<Self, Error> {
        let files = SegmentFiles::new(dir, base);
        let path = files.path(FileKind::Log);
        // This bypasses the cache of open files, because most segments are not read again for a
        // long time.
        let length = dir.disk.open(&path, OpenMode::Read).and_then(|file| file.len());
        let size = length.map_err(Error::io(&path))?;
        let mut segment = Self::with_files(files, size, now);
        let index = segment.files.path(FileKind::TxnIndex);
        segment.has_txn_index = dir.disk.exists(&index).map_err(Error::io(&index))?;
        Ok(segment)
    }

    /// Takes the largest and the first timestamp from a scan of the segment.
    pub(crate) fn set_timestamps(&mut self, scanned: &IndexEntries) {
        self.max = scanned.max.map(OnceLock::from).unwrap_or_default();
        self.first_timestamp = scanned.first_timestamp.map(OnceLock::from).unwrap_or_default();
    }

    pub(crate) fn base(&self) -> Offset {
        self.files.base
    }

    /// The segment's bounds. The caller supplies its end offset, which a segment does not store.
    pub(crate) fn extent(&self, end: End) -> Extent {
        Extent { base: self.base(), size: self.size, end }
    }

    /// Returns a reader that verifies each batch of `file`, which is this segment's log. `start`
    /// must be zero, or a position at which a batch is known to begin.
    pub(crate) fn walk<'a>(&self, file: &'a dyn DiskFile, start: u64) -> Result<Walker<'a>, Error> {
        Walker::at(file, self.extent(End::UNKNOWN), start).map_err(self.io())
    }

    /// Returns a function that adds the log file's path to an I/O error.
    pub(crate) fn io(&self) -> impl FnOnce(io::Error) -> Error + use<> {
        let path = self.files.path(FileKind::Log);
        move |source| Error::Io { path, source }
    }

    /// Makes the segment ready to be written to after an open or a truncation.
    pub(crate) fn load_for_writing(&mut self) -> Result<(), Error> {
        self.files.truncate_gap_index(self.size).map_err(self.io())?;
        for loaded in [self.positions.load(&self.files), self.times.load(&self.files)] {
            if let Err(error) = loaded {
                self.files.mark_indexes_suspect(&error.to_string());
            }
        }
        self.max = OnceLock::new();
        self.first_timestamp = OnceLock::new();
        self.max()?;
        Ok(())
    }

    /// Updates the size and the indexes for a batch that was written at the end.
    pub(crate) fn note_batch(&mut self, header: &BatchHeader, interval: u64) {
        let timestamp = header.max_timestamp;
        let position = self.size;
        let last = header.last_offset();
        if position == 0 {
            self.first_timestamp = OnceLock::from(timestamp);
        }
        let max = self.max.get().copied().filter(|max| max.timestamp >= timestamp);
        let max = max.unwrap_or(TimeEntry { timestamp, offset: last });
        match self.max.get_mut() {
            Some(known) => *known = max,
            None => self.max = OnceLock::from(max),
        }
        if self.bytes_since_entry > interval {
            self.positions.append(&self.files, PositionEntry { offset: last, position });
            self.note_time(max);
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += header.total_bytes() as u64;
        self.size += header.total_bytes() as u64;
        self.dirty = true;
    }

    /// Appends `max` to the time index if it is later than the last entry.
    fn note_time(&mut self, max: TimeEntry) {
        let newest = self.times.last().map_or(TimestampMs::NONE, |entry| entry.timestamp);
        if max.timestamp > newest {
            self.times.append(&self.files, max);
        }
    }

    /// Seals the segment: releases its preallocated space, and writes the buffered index entries.
    /// Returns the index files, which the caller must sync.
    pub(crate) fn finish(&mut self) -> io::Result<Vec<Arc<dyn DiskFile>>> {
        self.trim()?;
        if let Some(max) = self.max.get().copied().filter(|_| self.size > 0) {
            self.note_time(max);
        }
        Ok(self.write_buffered())
    }

    /// Writes the buffered index entries, and returns the index files.
    pub(crate) fn write_buffered(&mut self) -> Vec<Arc<dyn DiskFile>> {
        let positions = self.positions.write_buffered(&self.files);
        let times = self.times.write_buffered(&self.files);
        positions.into_iter().chain(times).collect()
    }

    /// Replaces the indexes by the result of a scan of all batches.
    pub(crate) fn replace_indexes(&mut self, mut scanned: IndexEntries) -> io::Result<()> {
        scanned.add_time();
        self.positions.replace(&self.files, &scanned.positions)?;
        self.times.replace(&self.files, &scanned.times)?;
        self.bytes_since_entry = scanned.since_entry;
        self.set_timestamps(&scanned);
        self.files.has_suspect_indexes.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// As [`Self::replace_indexes`], for the batches after a recovery checkpoint.
    pub(crate) fn extend_indexes(
        &mut self,
        resume: &RecoveryCheckpoint,
        mut scanned: IndexEntries,
    ) -> io::Result<()> {
        self.max_at_checkpoint = Some((resume.cursor, resume.max));
        self.positions.keep(&self.files, resume.index_entries[0])?;
        self.times.keep(&self.files, resume.index_entries[1])?;
        scanned.add_time();
        for entry in scanned.positions {
            self.positions.append(&self.files, entry);
        }
        // The largest timestamp so far may be from before the checkpoint.
        self.note_time(resume.max);
        scanned.times.into_iter().for_each(|entry| self.note_time(entry));
        self.bytes_since_entry = scanned.since_entry;
        self.write_buffered();
        Ok(())
    }

    /// Builds the indexes anew from the intact batches.
    pub(crate) fn rebuild_indexes(&mut self, interval: u64) -> Result<(), Error> {
        self.files.forget_cached();
        let file = self.files.log().map_err(self.io())?;
        let mut walker = self.walk(&*file, 0)?;
        let mut scanned = IndexEntries::default();
        while let Some((position, header)) = walker.next_batch().map_err(self.io())? {
            scanned.add(position, &header, header.max_timestamp, interval);
        }
        self.replace_indexes(scanned).map_err(self.io())
    }

    /// Looks up in the offset index where a scan for `target` may begin. That is the start of the
    /// batch that holds `target`, or of an earlier batch.
    pub(crate) fn scan_start(&self, target: Offset) -> io::Result<u64> {
        let Some(entry) = self.positions.find(&self.files, |entry| entry.offset <= target) else {
            return Ok(0);
        };
        let file = self.files.log()?;
        match Scanner::new(&*file, entry.position, self.size).step()? {
            Step::Batch { header, .. } if header.last_offset() == entry.offset => {
                Ok(entry.position)
            }
            _ => {
                self.files.mark_indexes_suspect("an offset entry does not fit the log");
                Ok(0)
            }
        }
    }

    /// The first intact batch that ends at `target` or later: where it begins, and its header.
    pub(crate) fn locate(&self, target: Offset) -> Result<Option<(u64, BatchHeader)>, Error> {
        let file = self.files.log().map_err(self.io())?;
        let start = self.scan_start(target).map_err(self.io())?;
        let mut walker = self.walk(&*file, start)?;
        while let Some((position, header)) = walker.next_batch().map_err(self.io())? {
            if header.last_offset() >= target {
                return Ok(Some((position, header)));
            }
        }
        Ok(None)
    }

    /// The error for corruption at `offset` in this segment.
    pub(crate) fn corrupt(&self, offset: Offset, what: String) -> Error {
        Error::Corrupt { offset, path: self.files.path(FileKind::Log), what }
    }

    /// The last time entry that satisfies `predicate`, and the position of its batch. The entry is
    /// checked against that batch.
    pub(crate) fn time_entry(
        &self,
        predicate: impl Fn(TimeEntry) -> bool,
    ) -> Result<Option<(TimeEntry, u64)>, Error> {
        let buffered = self.times.last_buffered(&predicate);
        let scanned =
            buffered.or_else(|| find_written(&self.files, FileKind::TimeIndex, &predicate));
        let Some(entry) = scanned else {
            return Ok(None);
        };
        if let Some((position, header)) = self.locate(entry.offset)?
            && header.last_offset() == entry.offset
            && header.max_timestamp == entry.timestamp
        {
            return Ok(Some((entry, position)));
        }
        self.files.mark_indexes_suspect("a time entry does not fit the log");
        Ok(None)
    }

    /// The largest timestamp, and the last offset of its batch; -1 for an empty segment.
    pub(crate) fn max(&self) -> Result<TimeEntry, Error> {
        if let Some(max) = self.max.get() {
            return Ok(*max);
        }
        // The index ends with the largest timestamp unless its end was lost, so the batches after
        // its last entry are read too.
        let max = self.max_before(Offset(i64::MAX))?;
        Ok(*self.max.get_or_init(|| max))
    }

    /// The largest timestamp of the batches that end before `upto`, and the last offset of its
    /// batch.
    pub(crate) fn max_before(&self, upto: Offset) -> Result<TimeEntry, Error> {
        let known = self.time_entry(|entry| entry.offset < upto)?;
        let mut max = TimeEntry { timestamp: TimestampMs::NONE, offset: self.base() };
        let mut start = 0;
        if let Some((entry, position)) = known {
            max = entry;
            start = position;
        }
        let file = self.files.log().map_err(self.io())?;
        let mut walker = self.walk(&*file, start)?;
        // If timestamps do not grow, the time index's last entry lies far before the segment's end,
        // and the scan would be long. It therefore skips ahead to the recovery checkpoint if it
        // can.
        if let Some((cursor, resumed)) = self.max_at_checkpoint
            && start < cursor.0
            && cursor.1 <= upto
        {
            (walker, max) = (Walker::resume(&*file, self.extent(End::UNKNOWN), cursor), resumed);
        }
        while let Some((_, header)) = walker.next_batch().map_err(self.io())? {
            if header.last_offset() >= upto {
                break;
            }
            if known.is_some_and(|(entry, _)| header.last_offset() <= entry.offset) {
                continue;
            }
            if header.max_timestamp > max.timestamp {
                max = TimeEntry { timestamp: header.max_timestamp, offset: header.last_offset() };
            }
        }
        Ok(max)
    }

    /// The largest timestamp of the first batch; nothing for an empty segment.
    pub(crate) fn first_timestamp(&self) -> Result<Option<TimestampMs>, Error> {
        if let Some(first) = self.first_timestamp.get() {
            return Ok(Some(*first));
        }
        if self.size == 0 {
            return Ok(None);
        }
        let first = spawn::in_place(|| Scanner::new(&*self.files.log()?, 0, self.size).step());
        let Step::Batch { header, .. } = first.map_err(self.io())? else {
            return Ok(None);
        };
        Ok(Some(*self.first_timestamp.get_or_init(|| header.max_timestamp)))
    }

    /// Truncates the log file durably at `position`, and the offset and time indexes with it.
    pub(crate) fn truncate(&mut self, position: u64, end: Offset) -> Result<(), Error> {
        let file = self.files.log_for_writing().map_err(self.io())?;
        file.set_len(position).map_err(self.io())?;
        // This sync cannot wait for the next flush: later appends overwrite the old bytes, and a
        // power cut could then leave a mixture of both.
        file.sync_data().map_err(self.io())?;
        self.size = position;
        self.length = position;
        self.max_at_checkpoint.take_if(|(cursor, _)| position < cursor.0);
        self.dirty = false;
        self.gaps = GapTracker::default();
        self.files.truncate_gap_index(position).map_err(self.io())?;
        let files = Arc::clone(&self.files);
        let positions = self.positions.truncate(&files, |entry| entry.offset < end);
        let times = self.times.truncate(&files, |entry| entry.offset < end);
        if let Err(error) = positions.and(times) {
            self.files.mark_indexes_suspect(&error.to_string());
        }
        self.bytes_since_entry = 0;
        self.max = OnceLock::new();
        self.first_timestamp = OnceLock::new();
        self.max()?;
        Ok(())
    }

    /// Queues `bytes` in the write stage, a buffer in memory that is written to the file later. If
    /// the file's reserved disk space has run out, it first reserves more: about the segment's
    /// current size, within `RESERVED_BYTES_MIN` and `SEGMENT_AHEAD_BYTES_MAX`, and none ahead
    /// beyond `segment_bytes`. `is_cached` asks for the later write to go through the page cache.
    /// Returns whether the bytes were queued.
    pub(crate) fn queue(&mut self, bytes: &Bytes, segment_bytes: u64, is_cached: bool) -> bool {
        let Some(file) = self.files.pinned() else { return false };
        let end = self.size + bytes.len() as u64;
        // If the file's descriptor is closed and the disk has ample space, a few bytes are queued
        // without reserved space (`is_deferred`). Reserving it would mean reopening the file.
        let is_deferred = file.can_defer(bytes.len() as u64) && self.files.has_ample_space();
        if !is_deferred && file.lacks_space_for(end) {
            let ahead = end.clamp(RESERVED_BYTES_MIN, SEGMENT_AHEAD_BYTES_MAX);
            let reserved = self.size - file.queued_bytes()..end.max(segment_bytes.min(end + ahead));
            if self.files.try_claim_preallocation(reserved.end - reserved.start) {
                // The end is noted even if the reservation fails, because that may leave some
                // blocks allocated.
                self.preallocated_end = self.preallocated_end.max(reserved.end);
                // The error is ignored. Without reserved space the bytes are not queued, so the
                // caller writes them itself, and reports a full disk.
                let _ = spawn::in_place(|| file.reserve(reserved));
            }
        }
        let is_queued = file.push(bytes, self.size, PushOptions { is_cached, is_deferred });
        if is_queued {
            self.length = self.length.max(end);
        }
        is_queued
    }
}
