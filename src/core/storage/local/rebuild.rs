//! Rebuilds producer state and the transaction indexes, by replaying the batches after the newest
//! producer snapshot.

use super::append::aborted;
use super::log::Log;
use crate::batch::placeholder::is_filler;
use crate::batch::records;
use crate::config::AbortedTransaction;
use crate::directory::log_dir::LogDir;
use crate::directory::walk::{Item, Walker};
use crate::error::Error;
use crate::file::access::{FileKind, path_of};
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use crate::state::checkpoints::RecoveryCheckpoint;
use crate::state::producers::{self, Producers};
use crate::state::tail::Tail;
use crate::state::txn_provenance::TxnProvenance;
use crate::state::unsynced::UnsyncedChanges;
use purlin_base::env::disk::OpenMode;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{Offset, ProducerId, TimestampMs};
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

/// The bytes before a producer snapshot that are scanned to restore each producer's recent batches.
const PRODUCER_WINDOW_SCAN_BYTES: u64 = 1024 * 1024;

/// The state that a log derives from its batches: producers, and the transaction indexes.
pub(crate) struct DerivedState<'a> {
    pub(crate) dir: &'a LogDir,
    pub(crate) segments: &'a mut Segments,
    pub(crate) producers: &'a mut Producers,
    /// Records which files and offsets the producer state and the indexes were derived from.
    pub(crate) txn_provenance: &'a mut TxnProvenance,
    /// The changed files and names that the next flush must sync.
    pub(crate) unsynced: &'a mut UnsyncedChanges,
    /// The cache of the log's newest batches.
    pub(crate) tail: &'a Tail,
    pub(crate) is_compacted: bool,
}

impl Log {
    /// Borrows the parts of the log that a rebuild needs.
    pub(crate) fn derived(&mut self) -> DerivedState<'_> {
        let Self { dir, segments, producers, txn_provenance, unsynced, tail, config, .. } = self;
        let is_compacted = config.compact;
        DerivedState { dir, segments, producers, txn_provenance, unsynced, tail, is_compacted }
    }
}

impl DerivedState<'_> {
    /// Writes the producers as they are at the log's end, even if there are none: the next open
    /// then need not scan the batches for producers.
    pub(crate) fn write_snapshot(&mut self) -> Result<(), Error> {
        if self.producers.has_undecided_transaction() {
            // A corrupt range hides the outcome of a transaction. No snapshot is written, so that
            // the next start replays that range and finds again that the outcome is unknown.
            return Ok(());
        }
        let path = path_of(self.dir, self.segments.end(), FileKind::Snapshot);
        self.note_txn_indexes();
        let bytes = producers::encode(self.producers);
        let file = self.dir.disk.open(&path, OpenMode::CreateOrTruncate);
        let written = file.and_then(|file| file.write_all_at(&bytes, 0).map(|()| file));
        self.unsynced.note_files([written.map_err(Error::io(&path))?]);
        self.unsynced.note_dir_change();
        self.record_txn_checksums();
        Ok(())
    }

    /// Rebuilds producer state as of the log end, and removes the snapshots beyond it.
    pub(crate) fn rebuild_producers(&mut self) -> Result<(), Error> {
        self.dir.remove_snapshots(|offset| offset > self.segments.end())?;
        self.replay(None)
    }

    /// Rebuilds producer state from the batches, and the transaction indexes from the given segment
    /// on. No snapshot may be newer than `from`, where that segment begins.
    pub(crate) fn rebuild_producers_and_txn_indexes(
        &mut self,
        from: Offset,
        segment_index: usize,
    ) -> Result<(), Error> {
        self.dir.remove_snapshots(|offset| offset > from)?;
        if self.txn_provenance.has_checksums() {
            // Once the indexes' new checksums are on disk, a restart does not repeat this rebuild.
            // The removal of the outdated snapshots is synced first, so that a crash cannot leave
            // such a restart to load one of them.
            self.dir.sync()?;
        }
        self.replay(Some(segment_index))?;
        self.record_txn_checksums();
        Ok(())
    }

    /// As [`Self::rebuild_producers_and_txn_indexes`], from a checkpoint in the segment at
    /// `segment_index`.
    pub(crate) fn resume_rebuild_from_checkpoint(
        &mut self,
        segment_index: usize,
        resume: RecoveryCheckpoint,
    ) -> Result<(), Error> {
        let base = self.segments[segment_index].base();
        let now = self.dir.clock.now();
        self.dir.remove_snapshots(|offset| offset > base)?;
        *self.producers = resume.producers;
        self.dir.link_key_index(self.producers);
        self.txn_provenance.note_replay(resume.cursor.1);
        self.replay_from(segment_index, resume.cursor, Some(resume.aborted), now)?;
        for later in segment_index + 1..self.segments.len() {
            self.replay_segment(later, base, true, now)?;
        }
        self.record_txn_checksums();
        Ok(())
    }

    /// Restores the producers from the newest intact snapshot, and replays the batches after it.
    /// Also rewrites the transaction indexes of the segments from position
    /// `first_reindexed_segment` on.
    fn replay(&mut self, first_reindexed_segment: Option<usize>) -> Result<(), Error> {
        let now = self.dir.clock.now();
        let first = self.segments.front().map_or(self.segments.start(), Segment::base);
        *self.producers = Producers::default();
        let mut from = first;
        // A snapshot below the first segment is unusable, because the batches after it are gone.
        let usable = self.dir.snapshot_offsets()?.into_iter().filter(|offset| *offset >= first);
        for offset in usable.rev() {
            let path = path_of(self.dir, offset, FileKind::Snapshot);
            let bytes = self.dir.read_optional_file(&path)?.unwrap_or_default();
            if let Some(rows) = producers::decode(&bytes) {
                *self.producers = Producers::restored(rows, now);
                from = offset;
                break;
            }
            purlin_base::warn!(path = %path.display(), "ignoring a corrupt producer snapshot");
            self.dir.disk.remove_file(&path).map_err(Error::io(&path))?;
            self.unsynced.note_dir_change();
        }
        self.dir.link_key_index(self.producers);
        self.txn_provenance.note_replay(from);
        if !self.producers.is_empty() {
            self.restore_recent_batches(from)?;
        }
        for segment_index in self.segments.index_of(from)..self.segments.len() {
            let rewrites_txn_index =
                first_reindexed_segment.is_some_and(|first| segment_index >= first);
            self.replay_segment(segment_index, from, rewrites_txn_index, now)?;
        }
        self.close_compacted_transactions(first..from)
    }

    /// Corrects the open transactions for compaction that has run since the snapshot was written.
    /// One whose batches and marker are all removed is closed, and one that has lost its first
    /// batches gets a later start. `skipped` is the range that was not replayed, because the
    /// snapshot covers it.
    fn close_compacted_transactions(&mut self, skipped: Range<Offset>) -> Result<(), Error> {
        // Transactions that began before the first segment are checked only in a compacted log,
        // because each can cost a scan of the whole log.
        let lowest = if self.is_compacted { Offset::ZERO } else { skipped.start };
        for (start, id) in self.producers.open_within(lowest..skipped.end) {
            let surviving = self.segments.transaction_start_after_compaction(id, start)?;
            self.producers.move_transaction(id, surviving);
        }
        Ok(())
    }

    /// Replays a segment's batches from the offset `from` on. With `rewrites_txn_index`, it also
    /// rewrites the segment's transaction index.
    fn replay_segment(
        &mut self,
        segment_index: usize,
        from: Offset,
        rewrites_txn_index: bool,
        now: TimestampMs,
    ) -> Result<(), Error> {
        let Some(segment) = self.segments.get(segment_index) else {
            return Ok(());
        };
        let cursor = if from <= segment.base() {
            Some((0, segment.base()))
        } else {
            let found = segment.locate(from)?;
            found
                .map(|(at, header)| (at, if at == 0 { segment.base() } else { header.base_offset }))
        };
        cursor.map_or(Ok(()), |cursor| {
            self.replay_from(segment_index, cursor, rewrites_txn_index.then(Vec::new), now)
        })
    }

    /// Replays a segment from `cursor`, a position and its offset. If `earlier_aborted` is given,
    /// it holds the segment's aborted transactions before the cursor, and the transaction index is
    /// rewritten.
    fn replay_from(
        &mut self,
        segment_index: usize,
        cursor: (u64, Offset),
        earlier_aborted: Option<Vec<AbortedTransaction>>,
        now: TimestampMs,
    ) -> Result<(), Error> {
        let segment = &self.segments[segment_index];
        let file = segment.files.log().map_err(segment.io())?;
        let mut walker = Walker::resume(&*file, self.segments.extent(segment_index), cursor);
        let rewrites_txn_index = earlier_aborted.is_some();
        let mut found = earlier_aborted.unwrap_or_default();
        while let Some(item) = walker.step().map_err(segment.io())? {
            let (position, header) = match item {
                Item::Batch { position, header } => (position, header),
                Item::Hole(hole) => {
                    if !hole.offsets.is_empty() {
                        self.producers.note_hole(hole.offsets.end);
                        self.producers.note_start(self.segments.start());
                        // Cached batches up to the end of the corrupt range are dropped. Their
                        // transactions are unknown now, so they would pass for committed.
                        self.tail.drop_before(hole.offsets.end);
                        if !hole.has_placeholder {
                            segment.files.needs_scrub.store(true, Ordering::Relaxed);
                        }
                    }
                    continue;
                }
            };
            let start = self.segments.start();
            if is_filler(&header) && header.base_offset < start {
                // A filler is an empty batch that replaces lost records. Below the log start it is
                // treated as a corrupt range, because markers and producers' last batches may be
                // missing there.
                self.producers.note_hole(header.next_offset().min(start));
                self.producers.note_start(start);
            }
            let replayed = self.producers.replay(&mut walker, position, &header, now);
            found.extend(replayed.map_err(|error| segment.io()(error))?);
        }
        if rewrites_txn_index { self.write_txn_index(segment_index, &found) } else { Ok(()) }
    }

    /// Restores the recent batches by which each producer's retries are recognised. A snapshot
    /// keeps only the last of them, so the earlier ones are looked for in the bytes just before the
    /// snapshot's offset, `upto`.
    fn restore_recent_batches(&mut self, upto: Offset) -> Result<(), Error> {
        let mut bytes_left = PRODUCER_WINDOW_SCAN_BYTES;
        let mut segment_index = self.segments.partition_point(|segment| segment.base() < upto);
        while bytes_left > 0 && segment_index > 0 {
            segment_index -= 1;
            let headers = match self.segments.get(segment_index) {
                Some(segment) => idempotent_headers_before(segment, upto, &mut bytes_left)?,
                None => Vec::new(),
            };
            for header in headers.iter().rev() {
                self.producers.prepend_batch(header, header.max_timestamp);
            }
        }
        Ok(())
    }
}

/// The headers of a segment's last idempotent batches before `upto`. It scans about `bytes_left`
/// bytes, and subtracts what it has scanned.
fn idempotent_headers_before(
    segment: &Segment,
    upto: Offset,
    bytes_left: &mut u64,
) -> Result<Vec<BatchHeader>, Error> {
    let end = segment.locate(upto)?.map_or(segment.size, |(position, _)| position);
    let scan_from = end.saturating_sub(*bytes_left);
    let mut start = 0;
    if scan_from > 0 {
        let entry = segment.positions.find(&segment.files, |entry| entry.position <= scan_from);
        let fitting = entry.map(|entry| segment.scan_start(entry.offset));
        start = fitting.transpose().map_err(segment.io())?.unwrap_or(0);
    }
    *bytes_left = bytes_left.saturating_sub(end - start);
    let file = segment.files.log().map_err(segment.io())?;
    let mut walker = segment.walk(&*file, start)?;
    let mut headers = Vec::new();
    while let Some((position, header)) = walker.next_batch().map_err(segment.io())?
        && position < end
    {
        if header.has_producer() && !header.is_control() {
            headers.push(header);
        }
    }
    Ok(headers)
}

impl Producers {
    /// Applies the stored batch at `position`. Returns the transaction that it aborts.
    pub(crate) fn replay(
        &mut self,
        walker: &mut Walker<'_>,
        position: u64,
        header: &BatchHeader,
        now: TimestampMs,
    ) -> io::Result<Option<AbortedTransaction>> {
        if !header.has_producer() {
            return Ok(None);
        }
        let mut marker = None;
        if header.is_control() {
            let batch = walker.bytes(position, header.total_bytes())?;
            // An unreadable control record did not count as a marker when it was appended either.
            marker = records::marker(header, batch).ok().flatten();
        }
        Ok(self
            .apply(header, marker, now)
            .filter(|completed| completed.aborted)
            .as_ref()
            .map(aborted))
    }
}

impl Segments {
    /// Returns the offset at which the open transaction of `id` begins now. It began at `start`,
    /// but compaction may have removed batches since. Returns `None` if none of them is left.
    fn transaction_start_after_compaction(
        &self,
        id: ProducerId,
        start: Offset,
    ) -> Result<Option<Offset>, Error> {
        let first = self.index_of(start);
        let mut next = self.get(first).map_or(start, Segment::base).max(start);
        let mut is_compacted = false;
        for (segment_index, segment) in self.iter().enumerate().skip(first) {
            let file = segment.files.log().map_err(segment.io())?;
            let from = if next > segment.base() {
                segment.scan_start(next).map_err(segment.io())?
            } else {
                0
            };
            let mut walker =
                Walker::at(&*file, self.extent(segment_index), from).map_err(segment.io())?;
            while let Some(item) = walker.seek(next).map_err(segment.io())? {
                // The start stays as it is, because a corrupt range may hold the transaction's
                // batches.
                let Item::Batch { header, .. } = item else { return Ok(Some(start)) };
                is_compacted |= header.base_offset > next || header.record_count == 0;
                next = header.next_offset();
                if header.producer_id == id && header.is_transactional() && !header.is_control() {
                    return Ok(Some(if is_compacted { header.base_offset } else { start }));
                }
            }
        }
        Ok((!is_compacted).then_some(start))
    }
}
