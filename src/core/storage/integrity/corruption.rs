//! The ranges that this replica cannot serve, until they are repaired, and the marker that makes a
//! replica copy the whole log again (decision 050).
//!
//! The log's `CorruptionLedger` records three things. A *hole* is a corrupt range whose bounds are
//! known. A placeholder batch may have been written over it. A *reported offset* is where a read
//! found corruption. A scrub, which scans the segments, has yet to find its bounds. The *missing
//! tail* is a range beyond the log end offset that the log should have.

use crate::batch::placeholder::filler;
use crate::config::Origin;
use crate::directory::log_dir::LogDir;
use crate::directory::quarantine::Reason;
use crate::directory::walk::Item;
use crate::error::{AppendError, Error};
use crate::file::access;
use crate::local::log::Log;
use crate::segments::ledger::{CorruptRange, CorruptionKind, CorruptionLedger};
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{LeaderEpoch, Offset};
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

/// The name of an empty file whose presence says that the replica must copy the whole log again.
/// The log's contents are then wrong, although their checksums may be right.
const FRESH_COPY_MARKER: &str = "copy-afresh";

/// The ledger's ranges, limited to the offsets that the log has now.
#[derive(Debug, Clone, Copy)]
pub struct CorruptRanges<'a> {
    pub(super) dir: &'a LogDir,
    pub(super) segments: &'a Segments,
    pub(super) ledger: &'a CorruptionLedger,
}

impl CorruptRanges<'_> {
    /// The ranges that the log cannot serve, in order. One that begins at the log end offset is a
    /// tail that recovery truncated or found missing.
    #[must_use]
    pub fn all(self) -> Vec<CorruptRange> {
        let kind = CorruptionKind::Corrupt;
        let reported =
            self.ledger.reported().map(|from| CorruptRange { from, upto: from.next(), kind });
        let mut all: Vec<_> = self.holes().chain(reported).chain(self.missing_tail()).collect();
        all.sort_dyn_by_key(|corruption| corruption.from);
        all
    }

    /// The ranges that have a placeholder and wait for repair.
    pub fn holes(self) -> impl Iterator<Item = CorruptRange> {
        let live =
            self.ledger.holes().iter().filter(move |(_, upto)| **upto > self.segments.start());
        live.map(move |(from, upto)| CorruptRange {
            from: self.segments.start().max(*from),
            upto: *upto,
            kind: CorruptionKind::Corrupt,
        })
    }

    /// Returns the first offset at or after `from` that lies in no hole.
    #[must_use]
    pub fn end_of_holes(self, from: Offset) -> Offset {
        let extend = |upto: Offset, hole: CorruptRange| {
            if hole.from <= upto { upto.max(hole.upto) } else { upto }
        };
        self.holes().fold(from, extend)
    }

    /// Whether all of `offsets` is corrupt or missing. It reads what no known hole covers, because
    /// a scrub may have yet to locate the corruption. A failed read does not count as corruption.
    /// May wait for the disk.
    #[must_use]
    pub fn is_corrupt_throughout(self, offsets: Range<Offset>) -> bool {
        let log_offsets = self.segments.start()..self.segments.end();
        let mut from = self.end_of_holes(offsets.start);
        while from < offsets.end && log_offsets.contains(&from) {
            let segment_index = self.segments.index_of(from);
            let upto = match self.segments.item_at(segment_index, from, self.ledger) {
                Ok(Some(Item::Hole(hole))) => hole.offsets.end,
                // The log ends in a gap from compaction, which holds no record.
                Ok(None) => self.segments.end_of(segment_index),
                Ok(Some(Item::Batch { .. })) | Err(_) => return false,
            };
            from = self.end_of_holes(upto);
        }
        from >= offsets.end
    }

    /// The first offset of the first batch that is known to be corrupt.
    #[must_use]
    #[inline]
    pub fn first_offset(self) -> Option<Offset> {
        let first_hole = self.holes().next().map(|hole| hole.from);
        first_hole.into_iter().chain(self.ledger.reported()).min()
    }

    /// Whether the log has neither corruption nor a missing tail.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.first_offset().is_none() && self.missing_tail().is_none()
    }

    /// Whether a repair has something to do: a corrupt range, or a file in which a read has found a
    /// fault.
    pub fn needs_repair(self) -> bool {
        let is_suspect = |segment: &Segment| {
            segment.files.is_txn_index_suspect()
                || segment.files.bad_blocks.has_new_ranges()
                || segment.files.needs_scrub.load(Ordering::Relaxed)
        };
        self.first_offset().is_some() || self.segments.iter().any(is_suspect)
    }

    /// Whether [`CorruptionMarks::require_fresh_copy`] was called on the present contents.
    pub fn needs_fresh_copy(self) -> bool {
        self.ledger.reported().is_some()
            && self.dir.disk.exists(&self.dir.join(FRESH_COPY_MARKER)).unwrap_or(false)
    }

    /// The offsets from the log end offset on that the log should have, if there are any.
    pub(crate) fn missing_tail(self) -> Option<CorruptRange> {
        let missing = self.ledger.missing().filter(|missing| missing.upto > self.segments.end())?;
        Some(CorruptRange { from: self.segments.end(), ..missing })
    }
}

impl Log {
    /// What the log cannot serve.
    #[must_use]
    #[inline]
    pub fn corrupt_ranges(&self) -> CorruptRanges<'_> {
        CorruptRanges { dir: &self.dir, segments: &self.segments, ledger: &self.corruption }
    }

    /// Returns a handle with which the caller records corruption and missing offsets that it has
    /// found.
    pub fn corruption_marks(&mut self) -> CorruptionMarks<'_> {
        CorruptionMarks { dir: &self.dir, segments: &self.segments, ledger: &mut self.corruption }
    }

    /// Accepts the loss of the missing tail, as the leader of `epoch`. If the tail had been
    /// durable, the loss is recorded and filler batches take its offsets, so that they are not
    /// assigned twice.
    pub fn skip_missing_tail(&mut self, epoch: LeaderEpoch) -> Result<(), Error> {
        let Some(CorruptRange { from, upto, kind }) = self.corrupt_ranges().missing_tail() else {
            return Ok(());
        };
        // `Suspect` means that nothing shows that the tail was ever durable. It may be just
        // unacknowledged writes that a power loss has torn, so no loss is recorded, and its offsets
        // are used again.
        if kind == CorruptionKind::Suspect {
            return self.corruption_marks().forget_missing_tail();
        }
        self.dir.quarantine(from..upto, Reason::Lost, &[])?;
        purlin_base::error!(dir = %self.dir.display(), %from, %upto, "records are lost; their offsets are skipped");
        while self.segments.end() < upto {
            let batch = Bytes::copy_from_slice(&filler(self.segments.end()..upto, epoch));
            // `Origin::Raft` lets the filler use the disk space that is reserved for metadata.
            self.append_as_follower(batch, Origin::Raft).map_err(|error| match error {
                AppendError::Failed(why) => Error::Failed(why),
                other => Error::io(&self.dir)(io::Error::other(other)),
            })?;
        }
        Ok(())
    }

    /// Whether the log has no offsets, no bytes, no open transaction and no producer that has
    /// written a transaction marker. Producers' sequence numbers may remain.
    pub fn is_completely_empty(&self) -> bool {
        self.segments.start() == self.segments.end()
            && self.size_bytes() == 0
            && self.producers.last_stable_offset(self.segments.end()) == self.segments.end()
            && !self.producers.has_producer_with_marker()
    }
}

/// Changes what the ledger records, but no batch.
#[derive(Debug)]
pub struct CorruptionMarks<'a> {
    dir: &'a LogDir,
    segments: &'a Segments,
    ledger: &'a mut CorruptionLedger,
}

impl CorruptionMarks<'_> {
    /// Records durably that the batch at `offset` is corrupt.
    ///
    /// # Errors
    /// I/O errors; it is remembered in memory all the same.
    pub fn mark_corrupt(&mut self, offset: Offset) -> Result<(), Error> {
        if !self.ledger.knows(offset) {
            self.ledger.report(offset.max(self.segments.start()));
        }
        self.ledger.save(self.dir)
    }

    /// Records that the offsets up to `upto` were committed, and that this log lacks them.
    pub fn note_missing(&mut self, upto: Offset) {
        if self.segments.end() < upto {
            self.ledger.add_missing(CorruptRange {
                from: self.segments.end(),
                upto,
                kind: CorruptionKind::Corrupt,
            });
        }
    }

    /// Forgets the missing tail: the leader has committed nothing that this log lacks.
    pub fn forget_missing_tail(&mut self) -> Result<(), Error> {
        if self.ledger.forget_missing() {
            spawn::in_place(|| self.ledger.save(self.dir))
        } else {
            Ok(())
        }
    }

    /// Marks the whole log as corrupt, so that no scrub or restart takes it for intact again.
    pub fn require_fresh_copy(&mut self) -> Result<(), Error> {
        let marked = self.mark_corrupt(self.segments.start());
        let path = self.dir.join(FRESH_COPY_MARKER);
        access::replace_small(&*self.dir.disk, &path, &[]).map_err(Error::io(&path))?;
        marked
    }
}

impl LogDir {
    /// Removes the fresh-copy marker once the contents are gone. A marker that stays only makes a
    /// later repair copy more than it needs to.
    pub fn forget_fresh_copy(&self) {
        if let Err(error) =
            access::ignore_not_found(self.disk.remove_file(&self.join(FRESH_COPY_MARKER)))
        {
            purlin_base::warn!(dir = %self.display(), %error, "cannot remove {FRESH_COPY_MARKER}");
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Log, LogConfig, OpenHints, Origin};
    use purlin_base::env::clock::ManualClock;
    use purlin_base::env::disk::{Disk, OpenMode};
    use purlin_base::env::disk_memory::MemoryDisk;
    use purlin_base::protocol::records::{BatchBuilder, Compression};
    use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
    use std::path::Path;
    use std::sync::Arc;

    const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

    fn open(disk: &MemoryDisk) -> Log {
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let clock = Arc::new(ManualClock::at(NOW));
        let dir = Path::new("/d/t-0");
        let opened = Log::open(shared, dir, LogConfig::default(), clock, OpenHints::default());
        opened.expect("opens").0
    }

    #[test]
    fn the_damage_file_is_text_and_nonsense_means_everything() {
        let disk = MemoryDisk::new();
        let mut log = open(&disk);
        for _ in 0..3 {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.append(NOW, None, Some(b"value"), &[]);
            let epoch = LeaderEpoch(0);
            log.append_as_leader(builder.build(), epoch, Origin::Client).expect("appended");
        }
        assert_eq!(log.corrupt_ranges().first_offset(), None);
        log.corruption_marks().mark_corrupt(Offset(2)).expect("written");
        log.corruption_marks().mark_corrupt(Offset(1)).expect("written");
        log.corruption_marks().mark_corrupt(Offset(2)).expect("nothing to do");
        let path = Path::new("/d/t-0/damaged-from");
        let file = disk.open(path, OpenMode::Read).expect("there");
        let mut text = [0; 16];
        let read = file.read_at(&mut text, 0).expect("read");
        assert_eq!(&text[..read], b"0\n1\n1\n");
        log.close().expect("closed");
        let mut log = open(&disk);
        assert_eq!(log.corrupt_ranges().first_offset(), Some(Offset(1)));
        log.truncate_to(Offset(2)).expect("cut");
        assert_eq!(log.corrupt_ranges().first_offset(), Some(Offset(1)), "still there");
        log.truncate_to(Offset(1)).expect("cut");
        assert_eq!(log.corrupt_ranges().first_offset(), None);
        assert!(!disk.exists(path).expect("looked"));
        // A malformed file shows that there was corruption, but not where.
        let file = disk.open(path, OpenMode::CreateOrTruncate).expect("made");
        file.write_all_at(b"what", 0).expect("written");
        file.sync_data().expect("synced");
        log.close().expect("closed");
        let mut log = open(&disk);
        assert_eq!(log.corrupt_ranges().first_offset(), Some(Offset(0)));
        log.reset_to(Offset(5)).expect("reset");
        assert!(!disk.exists(path).expect("looked"));
    }
}
