//! Finds the bytes of a segment that a read covers, without reading them or waiting for the device.
//!
//! A fetch response may be streamed: its batches are read from the segment while it is sent. It
//! begins with its length, so the end of the last batch must be known first. The offset index leads
//! close to that position, and the headers from there on give it exactly.
//!
//! Invariant: the result is a hint. The stream verifies every batch in it.

use super::{ReadBuffer, ReadPlan, SegmentView, Source};
use crate::directory::segment_files::SegmentFiles;
use crate::file::access::FileKind;
use crate::file::index::{PositionEntry, last_within};
use crate::file::read_only::{self, ReadOnly};
use purlin_base::env::disk::DiskFile;
use purlin_base::env::sync::Mutex;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::Offset;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The most read positions that one connection remembers. Any other read costs a search of the
/// index.
const CURSORS_MAX: usize = 256;

/// A search gives up after this many reads of one file, which can happen if the index is unusable.
const SEARCH_READS_MAX: usize = 128;

/// The index entries after a cursor that are searched first. They cover 1 MiB by default.
const ENTRIES_SEARCHED_FIRST: u64 = 256;

/// Where the last responses of one connection ended. It keeps no file open.
#[derive(Debug, Default)]
pub struct Cursors(Mutex<VecDeque<Cursor>>);

/// The position at which a sequential reader will continue.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cursor {
    key: CursorKey,
    /// The byte position in the segment file at which the next batch begins.
    position: u64,
    /// The number of an index entry that is not beyond `position`.
    entry: u64,
}

/// The values that a read must match to continue from a cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CursorKey {
    /// The id of the segment's files.
    segment: u64,
    /// The log's count of rewrites. After a truncation or rewrite, the same position may lie inside
    /// another batch.
    rewrites: u64,
    /// The offset at which the next read must begin.
    offset: Offset,
}

impl Cursors {
    fn take(&self, key: CursorKey) -> Option<Cursor> {
        let mut cursors = self.0.lock();
        let index = cursors.iter().position(|cursor| cursor.key == key)?;
        cursors.remove(index)
    }

    /// Remembers a cursor, and forgets the oldest if there are too many.
    pub(super) fn keep(&self, cursor: Cursor) {
        let mut cursors = self.0.lock();
        if cursors.len() == CURSORS_MAX {
            cursors.pop_front();
        }
        cursors.push_back(cursor);
    }
}

/// The whole batches that a read covers.
pub(super) struct BatchRange<'a> {
    pub(super) view: &'a SegmentView,
    /// Where the batches lie in the segment file.
    pub(super) bytes: Range<u64>,
    pub(super) first: BatchHeader,
    /// The offset after the last batch.
    pub(super) next: Offset,
    /// Where a read that continues after these batches would begin.
    pub(super) cursor: Cursor,
}

impl ReadPlan {
    /// Finds the byte range of this read. Returns `None` unless its batches have consecutive
    /// offsets and can be found through the page cache alone. [`Self::execute`] handles all other
    /// cases, and reports what is wrong.
    pub(super) fn locate(&self, cursors: &Cursors) -> Option<BatchRange<'_>> {
        let Source::Disk { views, is_compacted: false, .. } = &self.source else { return None };
        let view = views
            .first()
            .filter(|view| view.files.is_streamable() && view.files.take_page_cache_probe_turn())?;
        let log = PageCacheFile::of(view.files.if_open(FileKind::Log)?, Some(&view.files));
        let index = view.files.if_open(FileKind::Index).map(|file| PageCacheFile::of(file, None));
        let search = |entries: Range<u64>, fits: &dyn Fn(PositionEntry) -> bool| match &index {
            Some(index) => last_within(index, view.extent.base, entries, fits).ok(),
            // The index file is not open. If the read starts from an index entry that is still
            // buffered (`hint`), the file has no later entry, and is not needed. Otherwise the
            // search gives up.
            None => view.hint.map(|_| None),
        };
        let entries_max = view.extent.size / BatchHeader::SIZE as u64;
        let mut window = ReadBuffer::new(&log, view.extent.size);
        let key = CursorKey {
            segment: view.files.id(),
            rewrites: self.rewrites.seen(),
            offset: self.from,
        };

        let (first_entry, start) = match cursors.take(key) {
            Some(cursor) => (cursor.entry, (cursor.position, self.from)),
            None => {
                let index_entry = search(0..entries_max, &|entry| entry.offset <= self.from)?;
                let start = match view.hint.or(index_entry.map(|(_, entry)| entry)) {
                    Some(entry) => window.start_of(entry).ok()??,
                    None => (0, view.extent.base),
                };
                (index_entry.map_or(0, |(number, _)| number), start)
            }
        };
        let (at, first) = window.seek_contiguous(start, self.from).ok()??;
        if first.total_bytes() > self.bytes_max || first.last_offset() >= self.upto {
            return None;
        }

        let limit = view.extent.size.min(at.saturating_add(self.bytes_max as u64));
        let fits = |entry: PositionEntry| entry.position < limit && entry.offset < self.upto;
        let index_entry = match search(first_entry..first_entry + ENTRIES_SEARCHED_FIRST, &fits)? {
            Some((last, _)) if last + 1 == first_entry + ENTRIES_SEARCHED_FIRST => {
                search(last..entries_max.max(last + 1), &fits)?
            }
            index_entry => index_entry,
        };
        let (mut end, mut next) = match index_entry {
            Some((_, entry)) if entry.position > at => window.start_of(entry).ok()??,
            _ => (at, first.base_offset),
        };
        while end < limit && next < self.upto {
            let header = window.header(end).ok()?.filter(|header| header.base_offset == next)?;
            if end + header.total_bytes() as u64 > limit || header.last_offset() >= self.upto {
                break;
            }
            end += header.total_bytes() as u64;
            next = header.next_offset();
        }
        let cursor = Cursor {
            key: CursorKey { offset: next, ..key },
            position: end,
            entry: index_entry.map_or(first_entry, |(number, _)| number),
        };
        Some(BatchRange { view, bytes: at..end, first, next, cursor })
    }
}

/// A file whose reads fail if the bytes are not in the page cache, or after `SEARCH_READS_MAX`
/// reads, so that a search never blocks an async worker for long.
#[derive(Debug)]
struct PageCacheFile<'a> {
    file: Arc<dyn DiskFile>,
    /// The segment on which a page cache miss is noted. `None` for an index file.
    segment: Option<&'a SegmentFiles>,
    /// The number of reads so far.
    reads: AtomicUsize,
}

impl<'a> PageCacheFile<'a> {
    fn of(file: Arc<dyn DiskFile>, segment: Option<&'a SegmentFiles>) -> ReadOnly<Self> {
        ReadOnly(Self { file, segment, reads: AtomicUsize::new(0) })
    }
}

impl read_only::View for PageCacheFile<'_> {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let is_allowed = self.reads.fetch_add(1, Ordering::Relaxed) < SEARCH_READS_MAX;
        let read = is_allowed.then(|| self.file.read_resident_at(buffer, position)).flatten();
        if let Some(segment) = self.segment.filter(|_| is_allowed && read.is_none()) {
            segment.note_page_cache_miss();
        }
        read.ok_or_else(|| io::ErrorKind::WouldBlock.into())
    }

    fn len(&self) -> io::Result<u64> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    fn stored(&self) -> Option<&dyn DiskFile> {
        None
    }
}
