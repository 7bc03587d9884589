//! Writes a compacted segment under temporary names, to replace one or more old segments.

use super::filter::{BatchAction, FilteredBatch, placeholder};
use super::plan::{Plan, SourceSegment};
use crate::config::AbortedTransaction;
use crate::directory::gap_index;
use crate::error::Error;
use crate::file::access::{FileKind, ignore_not_found, path_of};
use crate::file::index::Entry;
use crate::local::txn_index;
use crate::segments::segment::IndexEntries;
use purlin_base::env::disk::{DiskFile, OpenMode};
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{Offset, TimestampMs};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes that compaction writes at a time.
const COMPACT_WRITE_BYTES: usize = 256 * 1024;
/// Bytes that compaction writes between two syncs, so that the syncs of other logs never wait for
/// long.
const COMPACT_SYNC_BYTES: u64 = 8 * 1024 * 1024;
/// The most segments that are merged into one. The number is limited because their files are
/// renamed while the log is locked.
const COMPACT_SEGMENTS_MERGED_MAX: usize = 32;

/// The most bytes, and the most offsets, that a segment may span. Kafka's indexes store both as
/// signed 32-bit numbers.
pub(super) const SEGMENT_SPAN_MAX: u64 = i32::MAX as u64;

/// Where the files of a segment are written before they are renamed to their final names.
pub(super) fn cleaned_path(dir: &Path, base: Offset, kind: FileKind) -> PathBuf {
    let mut path = path_of(dir, base, kind).into_os_string();
    path.push(".cleaned");
    path.into()
}

/// A compacted segment that is being written.
pub(super) struct SegmentWriter<'a> {
    /// The directory, disk and settings for this pass of compaction.
    plan: &'a Plan,
    base: Offset,
    file: Arc<dyn DiskFile>,
    /// The batches that are not yet written to `file`.
    buffer: Vec<u8>,
    /// The number of bytes written to `file`.
    written: u64,
    /// The number of bytes written since the last sync.
    unsynced_bytes: u64,
    /// Writes the gap index, which protects the base offsets of batches next to removed offsets. A
    /// batch's checksum does not cover its base offset, and at a gap the neighbouring batch cannot
    /// confirm it.
    gaps: Option<gap_index::Writer>,
    /// The entries of the new segment's offset and time indexes.
    indexed: IndexEntries,
    /// The old segments whose batches have all been added.
    sources: Vec<SourceSegment>,
    /// The header of the most recent batch, if that batch was dropped. `finish` writes an empty
    /// batch in its place, which preserves the segment's end offset. If the dropped batch was
    /// already empty, its bytes are kept here, so that `finish` does not count an identical
    /// replacement as a change.
    dropped_last_batch: Option<(BatchHeader, Vec<u8>)>,
    /// The number of batches that were changed or dropped.
    changed_batch_count: u64,
}

/// A segment that is written and synced, under temporary names.
#[derive(Debug)]
pub(crate) struct CompactedSegment {
    pub(crate) base: Offset,
    pub(crate) size: u64,
    /// The entries of its offset and time indexes.
    pub(crate) indexed: IndexEntries,
    pub(crate) has_txn_index: bool,
    /// The checksum of its transaction index.
    pub(crate) txn_crc: u32,
    pub(crate) has_gap_index: bool,
    /// The old segments that it replaces.
    pub(super) sources: Vec<SourceSegment>,
}

impl<'a> SegmentWriter<'a> {
    pub(super) fn create(plan: &'a Plan, base: Offset) -> Result<Self, Error> {
        let path = cleaned_path(&plan.dir, base, FileKind::Log);
        let file = plan.disk.open(&path, OpenMode::CreateOrTruncate).map_err(Error::io(&path))?;
        Ok(Self {
            plan,
            base,
            file,
            buffer: Vec::new(),
            written: 0,
            unsynced_bytes: 0,
            // A log with the full layout has Purlin's additional files besides Kafka's.
            gaps: plan.shared.has_full_layout().then(|| {
                let path = cleaned_path(&plan.dir, base, FileKind::GapIndex);
                gap_index::Writer::new(Arc::clone(&plan.disk), path, base)
            }),
            indexed: IndexEntries::default(),
            sources: Vec::new(),
            dropped_last_batch: None,
            changed_batch_count: 0,
        })
    }

    fn size(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// By how many bytes a batch may grow, if `remaining_bytes` bytes of its source segment have
    /// yet to be added.
    pub(super) fn growth_max(&self, remaining_bytes: u64) -> usize {
        usize::try_from(SEGMENT_SPAN_MAX.saturating_sub(self.size() + remaining_bytes))
            .unwrap_or(usize::MAX)
    }

    /// Whether another segment still fits into this one.
    pub(super) fn has_capacity_for(&self, source: &SourceSegment) -> bool {
        let span = source.end.since(self.base);
        self.sources.len() < COMPACT_SEGMENTS_MERGED_MAX
            && self.size() + source.size <= self.plan.segment_bytes.min(SEGMENT_SPAN_MAX)
            && u64::try_from(span).is_ok_and(|span| span <= SEGMENT_SPAN_MAX)
// The disk must have room too, because the old segments are freed only once the new one is
// complete.
&& self.plan.shared.usable_bytes().is_none_or(|usable| usable >= source.size)
    }

    /// Notes that all batches of `source` were added.
    pub(super) fn note_source_added(&mut self, source: &SourceSegment) {
        self.sources.push(source.clone());
    }

    /// Adds what stays of a batch.
    pub(super) fn add(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        filtered: FilteredBatch,
    ) -> Result<(), Error> {
        match filtered.action {
            BatchAction::Keep => self.push(header, batch, filtered.timestamp),
            BatchAction::Change(bytes) => {
                self.changed_batch_count += 1;
                // The batch was packed just now, so its header parses.
                let changed = BatchHeader::parse(&bytes).unwrap_or_else(|_| header.clone());
                self.push(&changed, &bytes, filtered.timestamp)
            }
            BatchAction::Drop => {
                self.changed_batch_count += 1;
                let is_empty_batch = batch.len() <= BatchHeader::SIZE;
                let empty_batch_bytes = if is_empty_batch { batch.to_vec() } else { Vec::new() };
                self.dropped_last_batch = Some((header.clone(), empty_batch_bytes));
                Ok(())
            }
        }
    }

    fn push(
        &mut self,
        header: &BatchHeader,
        bytes: &[u8],
        timestamp: TimestampMs,
    ) -> Result<(), Error> {
        self.dropped_last_batch = None;
        let position = self.size();
        self.indexed.add(position, header, timestamp, self.plan.index_interval_bytes);
        if let Some(gaps) = &mut self.gaps {
            gaps.add(position, header).map_err(Error::io(&self.plan.dir))?;
        }
        let at = self.buffer.len();
        self.buffer.extend_from_slice(bytes);
        BatchHeader::stamp(&mut self.buffer[at..], header.base_offset, header.leader_epoch);
        if self.buffer.len() >= COMPACT_WRITE_BYTES { self.write_buffer() } else { Ok(()) }
    }

    fn write_buffer(&mut self) -> Result<(), Error> {
        let path = cleaned_path(&self.plan.dir, self.base, FileKind::Log);
        if !self.plan.shared.space.admits_cleaner(self.buffer.len() as u64) {
            return Err(Error::io(&path)(io::ErrorKind::StorageFull.into()));
        }
        self.file.write_all_at(&self.buffer, self.written).map_err(Error::io(&path))?;
        self.written += self.buffer.len() as u64;
        self.unsynced_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        if self.unsynced_bytes >= COMPACT_SYNC_BYTES {
            // The file is synced in steps, because one sync of a whole segment would delay those of
            // other logs.
            self.file.sync_data().map_err(Error::io(&path))?;
            self.unsynced_bytes = 0;
        }
        Ok(())
    }

    /// Writes the buffered batches, the indexes and the `.swap` marker, all durably. The marker
    /// tells recovery of the replacement. Returns `None` if the segment would be the same as
    /// before.
    pub(super) fn finish(
        mut self,
        aborted: &[AbortedTransaction],
    ) -> Result<Option<CompactedSegment>, Error> {
        if let Some((header, original)) = self.dropped_last_batch.take() {
            // The last batch was dropped, so an empty batch takes its place. The segment must keep
            // its end offset, because a gap between segments means lost records.
            let FilteredBatch { action, timestamp } = placeholder(&header);
            if let BatchAction::Change(bytes) = action {
                self.changed_batch_count -= u64::from(bytes == original);
                self.push(&header, &bytes, timestamp)?;
            }
        }
        if self.changed_batch_count == 0 && self.sources.len() == 1 {
            self.discard();
            return Ok(None);
        }
        if !self.buffer.is_empty() {
            self.write_buffer()?;
        }
        self.file.sync_data().map_err(Error::io(&self.plan.dir))?;
        self.indexed.add_time();
        let base = self.base;
        self.write_index_file(FileKind::Index, &encode(&self.indexed.positions, base))?;
        self.write_index_file(FileKind::TimeIndex, &encode(&self.indexed.times, base))?;
        if !aborted.is_empty() {
            let bytes: Vec<u8> = aborted.iter().flat_map(txn_index::encode).collect();
            self.write_index_file(FileKind::TxnIndex, &bytes)?;
        }
        let Self { plan, written: size, indexed, sources, gaps, .. } = self;
        let has_gap_index =
            gaps.map_or(Ok(false), gap_index::Writer::finish).map_err(Error::io(&plan.dir))?;
        let swap_marker = super::replace::swap_marker_path(&plan.dir, base);
        plan.disk.open(&swap_marker, OpenMode::CreateOrWrite).map_err(Error::io(&swap_marker))?;
        plan.disk.sync_dir(&plan.dir).map_err(Error::io(&plan.dir))?;
        let has_txn_index = !aborted.is_empty();
        let txn_crc = txn_index::checksum_of(aborted);
        Ok(Some(CompactedSegment {
            base,
            size,
            indexed,
            has_txn_index,
            txn_crc,
            has_gap_index,
            sources,
        }))
    }

    fn write_index_file(&self, kind: FileKind, bytes: &[u8]) -> Result<(), Error> {
        let path = cleaned_path(&self.plan.dir, self.base, kind);
        let file = self.plan.disk.open(&path, OpenMode::CreateOrTruncate);
        let written = file.and_then(|file| {
            if !bytes.is_empty() {
                file.write_all_at(bytes, 0)?;
            }
            file.sync_data()
        });
        written.map_err(Error::io(&path))
    }

    fn discard(&self) {
        discard(self.plan, self.base);
    }
}

/// Removes what was written under temporary names. A file that cannot be removed now is removed at
/// the next start.
pub(super) fn discard(plan: &Plan, base: Offset) {
    for kind in FileKind::ALL {
        let path = cleaned_path(&plan.dir, base, kind);
        if let Err(error) = ignore_not_found(plan.disk.remove_file(&path)) {
            purlin_base::debug!(path = %path.display(), %error, "a temporary file stays for now");
        }
    }
}

fn encode<E: Entry>(entries: &[E], base: Offset) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * E::SIZE);
    for entry in entries {
        entry.encode(base, &mut bytes);
    }
    bytes
}
