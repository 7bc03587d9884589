//! Recovers the leader epochs when a log opens. Neither their checkpoint file nor a batch's epoch
//! field has a checksum, so both are checked against `durable-offsets` and `epoch-starts`, and
//! against each other.
//!
//! `durable-offsets` has each log's flushed offset and the checksum that its checkpoint file should
//! have. `epoch-starts` has the first offset of each recent epoch. A hole is a corrupt range of a
//! segment. A hole may hide the start of an epoch. An epoch is *proven* if that cannot have
//! happened within its offsets.
//!
//! A *row* is one entry of the checkpoint file: an epoch and its first offset. `Recovery::durable`
//! is this log's entry in `durable-offsets`.

use super::epoch_reader::{ContradictedEpochs, EpochReader};
use super::open::Recovery;
use crate::directory::quarantine::Reason;
use crate::directory::walk::{End, Item, Walker};
use crate::durability::epoch_starts::EpochsByOffset;
use crate::durability::offsets::DurableOffsets;
use crate::error::{Error, ignore_disk_full};
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use crate::state::epochs::{self, Epochs};
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{LeaderEpoch, Offset};

/// How many of the checkpoint file's newest rows are compared with the batches, if
/// `durable-offsets` does not vouch for the whole file. If the file's checksum differs from the one
/// recorded there, all rows are compared.
const EPOCH_ROWS_CHECKED_MAX: usize = 16;

impl Recovery {
    /// Loads the leader epochs from the checkpoint file, or rebuilds them from the batches. Returns
    /// the offset below which they are right, which is at least `upto`.
    pub(crate) fn load_epochs(&mut self, upto: Offset) -> Result<Offset, Error> {
        let path = self.log.dir.join(epochs::FILE);
        let bytes = self.log.dir.read_optional_file(&path)?.unwrap_or_default();
        self.log.checkpoints.note_epochs(&bytes);
        let parsed = std::str::from_utf8(&bytes).ok().and_then(Epochs::parse);
        let mut parsed = parsed.unwrap_or_default();
        let matching_durable =
            self.durable.filter(|durable| durable.epochs_crc == self.log.checkpoints.epochs_crc());
        let mut verified_upto =
            matching_durable.map(|durable| durable.recovery_point).filter(|point| *point >= upto);
        let is_altered = self.durable.is_some() && matching_durable.is_none();
        let rows_max = if is_altered { usize::MAX } else { EPOCH_ROWS_CHECKED_MAX };
        let agrees = match verified_upto {
            Some(point) => {
                !self.log.dir.has_peers
                    || point <= self.log.segments.start()
                    || self.log.segments.last_batch_agrees(&parsed, point)?
            }
            None => {
                !self.lacks_recorded_epoch(&parsed, upto)?
                    && self.log.segments.batches_agree(&parsed, upto, rows_max)?
            }
        };
        if !agrees {
            verified_upto = None;
            purlin_base::warn!(dir = %self.log.dir.display(), "the leader epoch checkpoint contradicts the log; rebuilding it");
            // The discarded epochs are remembered. It is unknown whether the checkpoint or the
            // segment is outdated, so a batch that differs from the discarded epochs is fetched
            // again from another replica.
            let saved_upto =
                matching_durable.map_or(Offset::ZERO, |durable| durable.recovery_point);
            self.contradicted = ContradictedEpochs {
                epochs: std::mem::take(&mut parsed),
                upto: saved_upto.min(self.log.corruption.epochs_proven_upto()),
            };
        }
        let upto = verified_upto.unwrap_or(upto);
        // The file may be missing, corrupt, from a log without batches, or from when the log
        // started later than it does after the crash. In each case it lacks the earliest epochs, so
        // they are read from the batches before its first row.
        let known_from = parsed.first_start().map_or(upto, |first| first.min(upto));
        let mut reader = self.epoch_reader(Epochs::default(), Offset::ZERO)?;
        let has_first = known_from <= self.log.segments.start();
        let is_complete = verified_upto.is_some() && has_first;
        let proof = matching_durable.filter(|_| agrees && has_first);
        let proven_upto = proof.map_or(Offset::ZERO, |durable| durable.recovery_point);
        self.log.corruption.mark_epochs_unproven_from(proven_upto);
        for (segment_index, segment) in self.log.segments.iter().enumerate() {
            if is_complete || segment.base() >= known_from {
                break;
            }
            // The walker gets the next segment's base offset, because nothing else shows which
            // offsets an unreadable end of this segment has held.
            let next = self.log.segments.get(segment_index + 1).map(Segment::base);
            let file = segment.files.log().map_err(segment.io())?;
            let mut walker =
                Walker::new(&*file, segment.extent(next.map_or(End::UNKNOWN, End::Sealed)));
            while let Some(item) = walker.step().map_err(segment.io())? {
                if let Item::Batch { header, .. } = &item
                    && header.base_offset >= known_from
                {
                    reader.resolve_pending(Some(header.leader_epoch));
                    break;
                }
                reader.observe(segment.base(), &item);
                match item {
                    Item::Batch { .. } => {}
                    // The hole is recorded as corruption, because it may hide the start of an
                    // epoch, and an election has to know that.
                    Item::Hole(hole) => {
                        let from = hole.offsets.start.max(self.log.segments.start());
                        if self.log.dir.partition_id.is_none()
                            || from >= hole.offsets.end.min(known_from)
                        {
                            continue;
                        }
                        if !self.log.corruption.knows(from) {
                            self.log.corruption.report(from);
                        } else if next.is_some() && self.log.corruption.hole_at(from).is_none() {
                            // The ledger holds only one reported offset, and already has an earlier
                            // one. That report is cleared once the earlier corruption is handled.
                            // This hole is recorded separately, so that the epochs stay unproven
                            // until it is repaired too.
                            self.log.corruption.add_hole(hole.offsets.start, hole.offsets.end);
                        }
                    }
                }
            }
        }
        for batch in reader.take_unverified() {
            ignore_disk_full(self.log.editor().isolate(
                batch.segment,
                &batch.hole,
                Reason::Corrupt,
            ))?;
            self.log
                .corruption
                .report_once(batch.hole.offsets.start.max(self.log.segments.start()));
        }
        self.log.epochs = reader.finish(Offset(i64::MAX));
        self.report.rebuilt_files += usize::from(!self.log.epochs.is_empty());
        self.log.epochs.continue_with(&parsed);
        Ok(upto)
    }

    /// Whether `epoch-starts` has an epoch before `upto` that the checkpoint `file` lacks. This
    /// detects an outdated checkpoint even if the segments are equally outdated, and so agree with
    /// it.
    fn lacks_recorded_epoch(&self, file: &Epochs, upto: Offset) -> Result<bool, Error> {
        let starts = self.log.dir.shared.epoch_starts.of(self.log.dir.partition_id)?;
        let is_lacking = |(start, epoch): (&Offset, &LeaderEpoch)| {
            *start >= self.log.segments.start()
                && file.epoch_for(*start).is_some_and(|in_file| in_file < *epoch)
        };
        Ok(self.log.dir.has_peers && starts.range(..upto).any(is_lacking))
    }

    /// Decides how far the epochs are proven, once all holes are known. Beyond the checkpoint, an
    /// epoch is proven if `epoch-starts` records that the epoch with the next number begins at its
    /// end. If a number is skipped, the epoch is not proven, because the skipped epoch may have
    /// lost both its batches and its entry.
    pub(crate) fn prove_epochs(&mut self, starts: &EpochsByOffset) {
        let log = &mut self.log;
        let mut upto = log.corruption.epochs_proven_upto().max(log.segments.start());
        for &[(epoch, start), (next, end)] in log.epochs_with_records().array_windows() {
            let has_begun = start < upto || (start == upto && starts.get(&start) == Some(&epoch));
            if has_begun && next == epoch.next() && starts.get(&end) == Some(&next) {
                upto = upto.max(end);
            }
        }
        let upto = log.divergence.cap(upto);
        log.corruption.prove_epochs(upto, log.segments.end());
    }

    /// Creates the reader that derives the epochs from the batches. `in_file` has the checkpoint
    /// file's epochs, which are known to be right below `verified_upto`.
    pub(crate) fn epoch_reader(
        &self,
        in_file: Epochs,
        verified_upto: Offset,
    ) -> Result<EpochReader, Error> {
        let starts = self.log.dir.shared.epoch_starts.of(self.log.dir.partition_id)?;
        let start = self.log.segments.start();
        let has_peers = self.log.dir.has_peers;
        let last = self.log.segments.back().map_or(start, Segment::base);
        let reader =
            EpochReader::new(in_file, verified_upto, self.durable, starts, start, last, has_peers);
        Ok(reader.with_contradicted(self.contradicted.clone()))
    }

    /// The offset from which the log may differ from what was flushed. That happens if its files
    /// were replaced by an older copy. `None` if its epochs agree with the recorded ones.
    pub(crate) fn divergence_offset(
        &self,
        durable: DurableOffsets,
        starts: &EpochsByOffset,
    ) -> Option<Offset> {
        let log_start = self.log.segments.start();
        let log_end = self.log.segments.end();
        let last = durable.flushed.min(log_end).plus(-1);
        let log_epoch = self.log.epochs.epoch_for(last).filter(|_| last >= log_start)?;
        let covering = starts.range(..=last).next_back().map(|(_, epoch)| *epoch);
        let flushed = Some(durable.last_epoch).filter(|epoch| epoch.is_known());
        let recorded = if log_end < durable.flushed { covering.or(flushed) } else { flushed };
        let agrees = (flushed == Some(log_epoch)
            || recorded.is_none_or(|epoch| epoch == log_epoch))
            && covering <= Some(log_epoch);
        let ended = starts.iter().skip_while(|(_, epoch)| **epoch != log_epoch).nth(1);
        (!agrees).then(|| ended.map_or(log_start, |(start, _)| log_start.max(*start)))
    }
}

impl Segments {
    /// Whether the last batch before `upto` has the epoch that the file says. If not, its segment
    /// may be an older copy, with records that were truncated since.
    fn last_batch_agrees(&self, file: &Epochs, upto: Offset) -> Result<bool, Error> {
        let segment = &self[self.index_of(upto.plus(-1))];
        let log = segment.files.log().map_err(segment.io())?;
        let start = segment.scan_start(upto.plus(-1)).map_err(segment.io())?;
        let mut walker = segment.walk(&*log, start)?;
        let epochs = file.between(self.start(), upto);
        let mut agrees = true;
        while walker.cursor().1 < upto
            && let Some((_, header)) = walker.next_batch().map_err(segment.io())?
            && header.base_offset < upto
        {
            agrees = !epochs::has_wrong_epoch(&epochs, &header);
        }
        Ok(agrees)
    }

    /// Whether the checkpoint `file` agrees with the batches. It checks those on both sides of the
    /// newest `rows_max` epoch starts, and the last one before `upto`.
    fn batches_agree(&self, file: &Epochs, upto: Offset, rows_max: usize) -> Result<bool, Error> {
        let rows = file.between(Offset::ZERO, upto);
        let starts = rows.iter().rev().take(rows_max).map(|row| row.1);
        let probes =
            starts.chain([upto]).flat_map(|start| [Offset(start.0.saturating_sub(1)), start]);
        let agrees = |header: &BatchHeader| {
            header.base_offset >= upto
                || !header.leader_epoch.is_known()
                || file
                    .epoch_for(header.last_offset())
                    .is_none_or(|epoch| epoch == header.leader_epoch)
        };
        for probe in probes.filter(|probe| (self.start()..upto).contains(probe)) {
            let segment = &self[self.index_of(probe)];
            let Some((_, header)) = segment.locate(probe)? else { continue };
            if agrees(&header) {
                continue;
            }
            // If a single batch has an epoch that no row names, the batch is corrupt and not the
            // file.
            let is_batch_corrupt = rows.iter().all(|row| row.0 != header.leader_epoch)
                && segment.locate(header.next_offset())?.is_some_and(|(_, next)| agrees(&next));
            if !is_batch_corrupt {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
