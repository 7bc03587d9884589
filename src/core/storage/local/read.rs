//! Reads whole batches: from the tail cache, which keeps a log's newest batches in memory, or from
//! a file with every checksum checked. The leader epoch, which no checksum covers, is corrected
//! where it differs from the log's epoch cache.

mod locate;
mod outgoing;
mod stream;

pub use locate::Cursors;
pub use outgoing::{OutgoingRecords, Part};
pub use stream::{RecordStream, yield_for_bytes};

use super::log::Log;
use super::txn_index;
use crate::batch::placeholder::is_placeholder;
use crate::config::AbortedTransaction;
use crate::directory::job_memory::{JobMemory, MemoryExhausted, Queueing, UNRESERVED_BYTES_MAX};
use crate::directory::segment_files::SegmentFiles;
use crate::directory::walk::{Extent, Item, Walker};
use crate::error::Error;
use crate::file::access::FileKind;
use crate::file::index::PositionEntry;
use crate::segments::list::Segments;
use crate::segments::segment_index::find_written;
use crate::state::epochs::{epoch_of, has_wrong_epoch, successor_confirms_epoch};
use crate::state::page_window::{Access, Readers};
use crate::state::rewrite_counter::RewriteWatch;
use crate::state::tail::Batches;
use bytes::Bytes;
use purlin_base::env::buffers::Buffers;
use purlin_base::env::disk::DiskFile;
use purlin_base::limits::STORED_BATCH_BYTES_MAX;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{LeaderEpoch, Offset};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// One segment as it was when the `ReadPlan` was made.
#[derive(Debug)]
struct SegmentView {
    files: Arc<SegmentFiles>,
    /// The offsets and the number of bytes that the segment had.
    extent: Extent,
    /// The last offset index entry at or before the read's offset, if it is still buffered in
    /// memory, where a search of the index file would miss it.
    hint: Option<PositionEntry>,
}

/// Where a read finds its batches.
#[derive(Debug)]
enum Source {
    /// The batches were in the tail cache.
    Cached(Batches),
    Disk {
        /// At most two segments. The second is read if the first has no batch at or after the
        /// offset.
        views: Vec<SegmentView>,
        /// The leader epochs from the read's offset on, with their starts.
        epochs: Vec<(LeaderEpoch, Offset)>,
        /// Whether compaction has passed the offset, and so may have left empty batches after it.
        is_compacted: bool,
    },
}

/// Limits the size of a batch that a read may load, so that the batch fits the reader's memory. It
/// also remembers what it has refused.
#[derive(Debug, Default)]
pub struct BatchLimit {
    /// The size in bytes of the largest batch that may be read.
    allowed: AtomicUsize,
    /// The size of the largest batch that was left unread, or 0 if there was none.
    refused: AtomicUsize,
}

impl BatchLimit {
    /// Sets the limit, and forgets refusals.
    pub fn allow(&self, bytes: usize) {
        self.allowed.store(bytes, Ordering::Relaxed);
        self.refused.store(0, Ordering::Relaxed);
    }

    /// The size of the largest batch that was left unread.
    #[must_use]
    pub fn refused(&self) -> Option<usize> {
        Some(self.refused.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    fn admits(&self, bytes: usize) -> bool {
        let fits = bytes <= self.allowed.load(Ordering::Relaxed);
        if !fits {
            self.refused.fetch_max(bytes, Ordering::Relaxed);
        }
        fits
    }
}

/// Where the batches of one read are; made under the log's lock, executed without it.
#[derive(Debug)]
pub struct ReadPlan {
    source: Source,
    from: Offset,
    /// Only batches that end before this offset are read.
    pub(crate) upto: Offset,
    pub(crate) bytes_max: usize,
    /// Whether the first batch is read even if it is larger than `bytes_max`.
    pub(crate) at_least_one: bool,
    /// Limits the size of a first batch that is larger than `bytes_max`.
    limit: Option<Arc<BatchLimit>>,
    /// Tracks the reads from this log's files.
    readers: Arc<Readers>,
    /// Tells whether the log's files were rewritten after the plan was made.
    pub(crate) rewrites: RewriteWatch,
    /// The pool of reusable read buffers.
    buffers: Arc<Buffers>,
    /// Whether the partition has other replicas.
    has_peers: bool,
}

/// The bytes that are read at a time while looking for the batch that holds an offset. It is seldom
/// further than this from its index entry.
const HEADER_SEARCH_BYTES: usize = 8 * 1024;

/// From this size on, `read_fitting_batches` checks that a batch fits before it reads it. For a
/// smaller batch, the extra reads would cost more than copying a part of it in vain.
const LARGE_BATCH_BYTES: usize = 256 * 1024;

impl Log {
    /// Plans to read whole batches: from the one that holds `from` on, as long as they end before
    /// `upto` and fit into `bytes_max` together. The first is read whatever its size if
    /// `at_least_one_batch`. The first may begin before `from`, and readers skip its earlier
    /// records.
    ///
    /// # Errors
    /// [`Error::OutOfRange`] when `from` is below the log start or above the log end.
    pub fn read(
        &self,
        from: Offset,
        upto: Offset,
        bytes_max: usize,
        at_least_one_batch: bool,
    ) -> Result<ReadPlan, Error> {
        if from < self.segments.start() || from > self.segments.end() {
            return Err(Error::OutOfRange {
                requested: from,
                start: self.segments.start(),
                end: self.segments.end(),
            });
        }
        let upto = upto.min(self.segments.end());
        let cached = if from >= upto {
            Some(Batches::new())
        } else {
            self.tail.read(from, upto, bytes_max, at_least_one_batch)
        };
        let source = match cached {
            Some(chunks) => Source::Cached(chunks),
            None => Source::Disk {
                views: self.segments.views(from),
                epochs: self.epochs.between(from, self.segments.end()),
                is_compacted: self.config.compact && from < self.compacted.upto(),
            },
        };
        Ok(ReadPlan {
            source,
            from,
            upto,
            bytes_max,
            at_least_one: at_least_one_batch,
            limit: None,
            readers: Arc::clone(&self.readers),
            rewrites: self.rewrites.watch(),
            buffers: Arc::clone(&self.dir.shared.buffers),
            has_peers: self.dir.has_peers,
        })
    }

    /// The batches of [`Self::read`] up to the log end, if there are any and the tail cache holds
    /// them.
    pub fn read_cached(
        &self,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Option<Batches> {
        let offsets = self.segments.start()..self.segments.end();
        offsets
            .contains(&from)
            .then(|| self.tail.read(from, offsets.end, bytes_max, at_least_one))?
    }
}

impl Segments {
    /// The aborted transactions that overlap `from` (inclusive) to `upto` (exclusive), by first
    /// offset.
    ///
    /// # Errors
    /// I/O errors, and [`Error::Corrupt`] for a corrupt transaction index, until a repair or the
    /// next open has rebuilt it.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        upto: Offset,
    ) -> Result<Vec<AbortedTransaction>, Error> {
        let mut found = Vec::new();
        for segment in self.iter().skip(self.index_of(from)) {
            let entries = txn_index::verified(segment).map_err(segment.io())?;
            let corrupted = "the transaction index is corrupt".to_owned();
            let entries = entries.ok_or_else(|| segment.corrupt(segment.base(), corrupted))?;
            let overlaps = |entry: &&AbortedTransaction| {
                entry.last_offset >= from && entry.first_offset < upto
            };
            found.extend(entries.iter().filter(overlaps));
            if entries.last().is_some_and(|last| last.last_stable_offset >= upto) {
                break;
            }
        }
        found.sort_unstable();
        Ok(found)
    }
}

impl ReadPlan {
    /// Plans the same read from a later offset. Returns `None` if that is at or beyond this plan's
    /// end.
    #[must_use]
    pub fn continued_from(&self, log: &Log, from: Offset) -> Option<Self> {
        if from >= self.upto {
            return None;
        }
        let plan = log.read(from, self.upto, self.bytes_max, self.at_least_one).ok()?;
        Some(Self { limit: self.limit.clone(), ..plan })
    }

    pub fn set_limit(&mut self, limit: &Arc<BatchLimit>) {
        self.limit = Some(Arc::clone(limit));
    }

    /// Calls `execute` with a limit of `allowed` bytes on a first batch that is larger than
    /// `bytes_max`. If the batch exceeds the limit, it is left unread, and its size is the error.
    pub fn execute_within<T>(
        &mut self,
        allowed: usize,
        execute: impl FnOnce(&Self) -> T,
    ) -> Result<T, usize> {
        let limit = Arc::new(BatchLimit::default());
        limit.allow(allowed);
        self.set_limit(&limit);
        let result = execute(self);
        self.limit = None;
        limit.refused().map_or(Ok(result), Err)
    }

    /// The offset that was asked for.
    #[must_use]
    pub fn from(&self) -> Offset {
        self.from
    }

    /// Whether the tail cache holds the batches.
    #[must_use]
    pub fn is_cached(&self) -> bool {
        matches!(self.source, Source::Cached(_))
    }

    /// The batches, if the tail cache holds them: as they were sent, joined if there are several.
    #[must_use]
    pub fn bytes_if_cached(&self) -> Option<Bytes> {
        match &self.source {
            Source::Cached(chunks) => Some(join(chunks)),
            Source::Disk { .. } => None,
        }
    }

    /// The batches, if the tail cache holds them, without joining them.
    #[must_use]
    pub fn chunks_if_cached(&self) -> Option<Vec<Bytes>> {
        match &self.source {
            Source::Cached(chunks) => Some(chunks.to_vec()),
            Source::Disk { .. } => None,
        }
    }

    /// The batches, from the cache or from the disk, where every checksum is verified. Empty when
    /// nothing fits or nothing is there. May block on the disk.
    ///
    /// # Errors
    /// [`Error::Moved`], [`Error::Corrupt`], and I/O errors.
    pub fn execute(&self) -> Result<Bytes, Error> {
        let views = match &self.source {
            Source::Cached(chunks) => return Ok(join(chunks)),
            Source::Disk { views, .. } => views,
        };
        let result = self.read_views(views);
        if self.rewrites.has_changed() {
            return Err(Error::Moved);
        }
        match result {
            Err(Error::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Err(Error::Moved)
            }
            other => other,
        }
    }

    fn read_views(&self, views: &[SegmentView]) -> Result<Bytes, Error> {
        for view in views {
            let entry = view.hint.or_else(|| {
                find_written(&view.files, FileKind::Index, |entry: PositionEntry| {
                    entry.offset <= self.from
                })
            });
            match self.read_view(view, entry) {
                Ok(None) => {}
                Ok(Some(bytes)) => return Ok(bytes),
                Err(Error::Io { path, source })
                    if source.kind() == io::ErrorKind::NotFound
                        && !view.files.is_being_removed.load(Ordering::Acquire) =>
                {
                    let offset = self.from.max(view.extent.base);
                    return Err(Error::Corrupt {
                        offset,
                        path,
                        what: "the file is missing".to_owned(),
                    });
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Bytes::new())
    }

    /// The batches of one segment; `None` when all of it lies before the offset.
    fn read_view(
        &self,
        view: &SegmentView,
        entry: Option<PositionEntry>,
    ) -> Result<Option<Bytes>, Error> {
        let path = || view.files.path(FileKind::Log);
        let io = |source| Error::Io { path: path(), source };
        let corrupt = |offset, what| Error::Corrupt { offset, path: path(), what };
        let file = view.files.log().map_err(io)?;
        let mut window = ReadBuffer::new(&*file, view.extent.size);
        let mut start = (0, view.extent.base);
        if let Some(entry) = entry {
            match window.start_of(entry).map_err(io)? {
                Some(found) => start = found,
                None => view.files.mark_indexes_suspect("an offset entry does not fit the log"),
            }
        }
        if let Some((at, first)) = window.seek_contiguous(start, self.from).map_err(io)?
            && !has_wrong_epoch(self.required_epochs(), &first)
            && let Some(bytes) = self.read_batches(view, &*file, at, &first).map_err(io)?
        {
            return Ok(Some(bytes));
        }
        // The quick search met a gap from compaction, or corruption. The search is repeated with a
        // walker that verifies each batch, so that a corrupt header cannot make it skip records.
        let mut walker = Walker::resume(&*file, view.extent, start)
            .with_gap_index(view.files.gap_index())
            .with_required_epochs(self.required_epochs());
        match walker.seek(self.from).map_err(io)? {
            Some(Item::Batch { position, header }) => {
                let bytes = self.read_batches(view, &*file, position, &header).map_err(io)?;
                bytes
                    .map(Some)
                    .ok_or_else(|| corrupt(header.base_offset, "two reads differ".to_owned()))
            }
            Some(Item::Hole(hole)) if !hole.offsets.is_empty() => {
                Err(corrupt(hole.offsets.start, hole.describe()))
            }
            _ => Ok(None),
        }
    }

    /// The batches from `first` on, which begins at `at`; `None` if it is corrupt.
    fn read_batches(
        &self,
        view: &SegmentView,
        file: &dyn DiskFile,
        at: u64,
        first: &BatchHeader,
    ) -> io::Result<Option<Bytes>> {
        let needed_bytes = first.total_bytes();
        if needed_bytes > self.bytes_max
            && !(self.at_least_one
                && self.limit.as_ref().is_none_or(|limit| limit.admits(needed_bytes)))
        {
            return Ok(Some(Bytes::new()));
        }
        let wanted_bytes = needed_bytes.max(self.bytes_max);
        let wanted_bytes =
            wanted_bytes.min(usize::try_from(view.extent.size - at).unwrap_or(usize::MAX));
        let mut buffer = self.buffers.take(wanted_bytes).unwrap_or_else(|| vec![0; wanted_bytes]);
        if buffer.len() < wanted_bytes {
            buffer.resize(wanted_bytes, 0);
        }
        // The read overwrites the buffer's earlier contents, and any rest is truncated.
        let read = read_fitting_batches(file, &mut buffer[..wanted_bytes], at, needed_bytes)?;
        let Some(verified_bytes) =
            self.verify_and_repair_batches(&mut buffer[..read], at, first, view)
        else {
            return Ok(None);
        };
        view.files.note_access(at..at + verified_bytes as u64, Access::Read, &self.readers);
        Ok(Some(self.buffers.lend(buffer).slice(..verified_bytes)))
    }

    /// The leader epoch that a batch must have, if that is known.
    fn epoch_of(&self, batch: &BatchHeader) -> Option<LeaderEpoch> {
        let Source::Disk { epochs, .. } = &self.source else { return None };
        epoch_of(epochs, batch)
    }

    /// The leader epochs that the batches must have, with their start offsets. A batch with another
    /// epoch may be one that this replica had truncated after a leader change, as in an older copy
    /// of the file. The list is empty for a sole replica, whose log never diverges from another's,
    /// so that a wrong epoch is simply corrected.
    fn required_epochs(&self) -> &[(LeaderEpoch, Offset)] {
        match &self.source {
            Source::Disk { epochs, .. } if self.has_peers => epochs,
            _ => &[],
        }
    }

    /// Verifies the batches that end before `upto`, and corrects their leader epochs in place.
    /// Returns their total size, or `None` if the first is corrupt.
    fn verify_and_repair_batches(
        &self,
        bytes: &mut [u8],
        at: u64,
        first: &BatchHeader,
        view: &SegmentView,
    ) -> Option<usize> {
        let path = || view.files.path(FileKind::Log);
        let mut verified_bytes = 0;
        let mut next = first.base_offset;
        let mut gaps = view.files.gap_index();
        while let Some(rest) = bytes.get_mut(verified_bytes..) {
            let header = match BatchHeader::parse_checked(rest) {
                Ok(header)
                    if is_base_offset_confirmed(next, &header, rest, view)
                        && gaps.confirms(at + verified_bytes as u64, &header) != Some(false) =>
                {
                    header
                }
                _ if verified_bytes == 0 => return None,
                // The batch is incomplete or corrupt. The next read begins here, and finds out
                // which.
                _ => break,
            };
            next = header.next_offset();
            let required = self.required_epochs();
            // The read ends before a batch with an unexpected epoch, unless the following batch
            // shows that only this field is corrupt. The next read then begins with the suspect
            // batch, and `read_view`, which checks the epoch of a read's first batch, decides
            // whether it is corrupt.
            let is_unverified = verified_bytes > 0
                && has_wrong_epoch(required, &header)
                && !successor_confirms_epoch(
                    required,
                    BatchHeader::parse(&rest[header.total_bytes()..]).ok(),
                );
            if header.last_offset() >= self.upto || is_unverified {
                break;
            }
            if let Some(epoch) =
                self.epoch_of(&header).filter(|epoch| *epoch != header.leader_epoch)
            {
                let path = path();
                let offset = header.base_offset;
                let found = header.leader_epoch;
                purlin_base::warn!(path = %path.display(), %offset, %epoch, %found, "repaired a corrupt leader epoch");
                BatchHeader::stamp(rest, offset, epoch);
            }
            verified_bytes += header.total_bytes();
        }
        Some(verified_bytes)
    }
}

/// As [`DiskFile::read_at`], where a batch of `first_bytes` begins. Large batches are read one by
/// one, each together with the next header. That header shows whether the next batch fits, which
/// avoids copying a part of it in vain.
fn read_fitting_batches(
    file: &dyn DiskFile,
    buffer: &mut [u8],
    at: u64,
    first_bytes: usize,
) -> io::Result<usize> {
    let large = LARGE_BATCH_BYTES.max(buffer.len() / 4);
    let mut read = 0;
    let mut batch = 0..first_bytes;
    loop {
        let upto = if batch.len() < large { usize::MAX } else { batch.end + BatchHeader::SIZE };
        let upto = upto.min(buffer.len());
        read += file.read_at(&mut buffer[read..upto], at + read as u64)?;
        if read < upto || read == buffer.len() {
            return Ok(read);
        }
        match BatchHeader::parse(&buffer[batch.end..read]).map(|next| next.total_bytes()) {
            Ok(bytes) if bytes <= buffer.len() - batch.end => batch = batch.end..batch.end + bytes,
            _ => return Ok(read),
        }
    }
}

/// Whether the base offset of the batch at the start of `bytes` is confirmed: by its predecessor,
/// which ended at `next`, or after a gap by what follows it.
fn is_base_offset_confirmed(
    next: Offset,
    header: &BatchHeader,
    bytes: &[u8],
    view: &SegmentView,
) -> bool {
    if header.base_offset <= next {
        return header.base_offset == next;
    }
    match BatchHeader::parse(&bytes[header.total_bytes()..]) {
        Ok(successor) => successor.base_offset >= header.next_offset(),
        Err(_) => {
            bytes.len() == header.total_bytes()
                && view.extent.end.offset() == Some(header.next_offset())
        }
    }
}

/// Concatenates the chunks. A single chunk is not copied.
fn join(chunks: &[Bytes]) -> Bytes {
    match chunks {
        [] => Bytes::new(),
        [chunk] => chunk.clone(),
        several => Bytes::from(several.concat()),
    }
}

/// A buffered range of a file, which is read again only when it lacks the requested bytes.
struct ReadBuffer<'a> {
    file: &'a dyn DiskFile,
    /// The file position at which the segment's data ends.
    end: u64,
    bytes: Vec<u8>,
    at: u64,
}

impl<'a> ReadBuffer<'a> {
    fn new(file: &'a dyn DiskFile, end: u64) -> Self {
        Self { file, end, bytes: Vec::new(), at: 0 }
    }

    /// Makes sure that `needed_bytes` from position `at` are buffered. If they are not, it reads
    /// `wanted_bytes` or more, as far as the data goes.
    fn load(&mut self, at: u64, needed_bytes: usize, wanted_bytes: usize) -> io::Result<()> {
        let left = usize::try_from(self.end.saturating_sub(at)).unwrap_or(usize::MAX);
        let needed_bytes = needed_bytes.min(left);
        let covered =
            at >= self.at && at + needed_bytes as u64 <= self.at + self.bytes.len() as u64;
        if !covered || self.bytes.is_empty() {
            self.bytes = vec![0; wanted_bytes.max(needed_bytes).min(left)];
            let read = self.file.read_at(&mut self.bytes, at)?;
            self.bytes.truncate(read);
            self.at = at;
        }
        Ok(())
    }

    /// Converts a file position to an index into `bytes`.
    fn index(&self, at: u64) -> usize {
        usize::try_from(at - self.at).unwrap_or(usize::MAX).min(self.bytes.len())
    }

    fn header(&mut self, at: u64) -> io::Result<Option<BatchHeader>> {
        self.load(at, BatchHeader::SIZE, HEADER_SEARCH_BYTES)?;
        Ok(BatchHeader::parse(&self.bytes[self.index(at)..]).ok())
    }

    /// The position and base offset of the batch that an index entry names, if it is there.
    fn start_of(&mut self, entry: PositionEntry) -> io::Result<Option<(u64, Offset)>> {
        let header = self.header(entry.position)?;
        let named = header.filter(|header| header.last_offset() == entry.offset);
        Ok(named.map(|header| (entry.position, header.base_offset)))
    }

    /// The batch that holds `target`, if each header from `start` to it continues the one before.
    fn seek_contiguous(
        &mut self,
        start: (u64, Offset),
        target: Offset,
    ) -> io::Result<Option<(u64, BatchHeader)>> {
        let (mut at, mut next) = start;
        while let Some(header) = self.header(at)?
            && header.base_offset == next
            && header.total_bytes() as u64 <= (self.end - at).min(STORED_BATCH_BYTES_MAX as u64)
        {
            if header.last_offset() >= target {
                return Ok((!is_placeholder(&header)).then_some((at, header)));
            }
            (at, next) = (at + header.total_bytes() as u64, header.next_offset());
        }
        Ok(None)
    }
}

impl Segments {
    /// The first two segments with offsets, starting at the one that holds `from`.
    fn views(&self, from: Offset) -> Vec<SegmentView> {
        let view = |segment_index: usize| SegmentView {
            files: Arc::clone(&self[segment_index].files),
            extent: self.extent(segment_index),
            hint: self[segment_index].positions.last_buffered(|entry| entry.offset <= from),
        };
        let has_offsets =
            |segment_index: &usize| self.end_of(*segment_index) > self[*segment_index].base();
        (self.index_of(from)..self.len()).filter(has_offsets).take(2).map(view).collect()
    }

    /// Whether [`Self::aborted_transactions`] may have to read a file.
    pub fn has_txn_index_from(&self, from: Offset) -> bool {
        let mut later = self.range(self.index_of(from)..);
        later.any(|segment| segment.has_txn_index || segment.files.is_txn_index_suspect())
    }
}

impl JobMemory {
    /// As [`ReadPlan::execute`], but first reserves memory from the budget for background jobs if
    /// the batch is large. The reservation ends when the last slice of the returned bytes is
    /// dropped.
    pub fn read(
        &self,
        mut plan: ReadPlan,
        queueing: Queueing,
    ) -> Result<Result<Bytes, Error>, MemoryExhausted> {
        let bytes = match plan.execute_within(UNRESERVED_BYTES_MAX, ReadPlan::execute) {
            Ok(small) => return Ok(small),
            Err(bytes) => bytes,
        };
        let lease = self.reserve(bytes, queueing)?;
        Ok(plan.execute().map(|batch| match lease {
            Some(lease) => lease.attach(batch),
            None => batch,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk::{Disk as _, OpenMode};
    use purlin_base::env::disk_memory::MemoryDisk;
    use std::path::Path;

    const KIB: usize = 1024;

    /// How much a read of 1 MiB copies from a file with batches of these sizes.
    fn copied(batches_kib: &[usize]) -> usize {
        let batch = |kib: &usize| {
            // 2 is also the format version.
            let mut batch = vec![2u8; kib * KIB];
            let length = u32::try_from(batch.len() - BatchHeader::LENGTH_PREFIX).expect("small");
            batch[8..12].copy_from_slice(&length.to_be_bytes());
            batch
        };
        let stored = batches_kib.iter().map(batch).collect::<Vec<_>>().concat();
        let file = MemoryDisk::new().open(Path::new("/l"), OpenMode::CreateNew).expect("open");
        file.write_all_at(&stored, 7).expect("write");
        let mut buffer = vec![0; 1024 * KIB];
        let read =
            read_fitting_batches(&*file, &mut buffer, 7, batches_kib[0] * KIB).expect("read");
        assert!(stored.starts_with(&buffer[..read]));
        read
    }

    #[test]
    fn of_a_large_batch_that_does_not_fit_only_the_header_is_read() {
        assert_eq!(copied(&[600, 600]), 600 * KIB + BatchHeader::SIZE);
        assert_eq!(copied(&[400, 400, 400]), 800 * KIB + BatchHeader::SIZE);
        assert_eq!(copied(&[512, 512, 512]), 1024 * KIB);
        assert_eq!(copied(&[400, 400]), 800 * KIB, "the file ends");
        assert_eq!(copied(&[600, 16, 600]), 1024 * KIB, "small batches are read together");
    }
}
