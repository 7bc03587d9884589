//! Leader epochs at a start. Neither their checkpoint file nor a batch's epoch field has a checksum,
//! so both are checked against `durable-offsets` or, failing that, against each other.

use super::core::{Log, RecoveryReport};
use super::durable::Durable;
use super::epochs::{self, Epochs};
use super::error::Error;
use super::walk::{End, Item, Walker};
use crate::limits::storage::EPOCH_ROWS_CHECKED_MAX;
use crate::protocol::records::BatchHeader;
use crate::types::Offset;

impl Log {
    /// Loads the epochs, and returns the offset below which they are right: `upto` or more.
    pub(super) fn load_epochs(
        &mut self,
        upto: Offset,
        durable: Option<Durable>,
        report: &mut RecoveryReport,
    ) -> Result<Offset, Error> {
        let path = self.dir.join(epochs::FILE);
        let bytes = self.shared.read_derived(&*self.disk, &path)?.unwrap_or_default();
        self.epochs_crc = crc32c::crc32c(&bytes);
        let parsed = std::str::from_utf8(&bytes).ok().and_then(Epochs::parse);
        let mut parsed = parsed.unwrap_or_default();
        let vouched = durable.filter(|durable| durable.epochs_crc == self.epochs_crc);
        let verified_upto =
            vouched.map(|durable| durable.recovery_point).filter(|point| *point >= upto);
        let is_altered = durable.is_some() && vouched.is_none();
        let rows_max = if is_altered { usize::MAX } else { EPOCH_ROWS_CHECKED_MAX };
        if verified_upto.is_none() && !self.batches_agree(&parsed, upto, rows_max)? {
            purlin_base::warn!(dir = %self.dir.display(), "the leader epoch checkpoint contradicts the log; rebuilding it");
            parsed = Epochs::default();
        }
        let upto = verified_upto.unwrap_or(upto);
        // Missing, damaged, of a log without batches, or written when the log started later than
        // it does after the crash: look at the batches in front of what it says.
        let known_from = parsed.first_start().map_or(upto, |first| first.min(upto));
        let mut reader = EpochReader::new(Epochs::default(), Offset::ZERO, durable);
        let is_complete = verified_upto.is_some() && known_from <= self.start;
        for segment in
            self.segments.iter().take_while(|segment| !is_complete && segment.base() < known_from)
        {
            let file = segment.files.log().map_err(segment.io())?;
            let mut walker = Walker::new(&*file, segment.extent(End::UNKNOWN));
            while let Some(item) = walker.step().map_err(segment.io())? {
                match item {
                    Item::Batch { header, .. } if header.base_offset >= known_from => break,
                    Item::Batch { header, .. } => reader.observe_batch(&header),
                    // It may hide the start of an epoch, so an election has to know of it.
                    Item::Hole(hole) => {
                        let from = hole.offsets.start.max(self.start);
                        if self.key.is_some()
                            && from < hole.offsets.end.min(known_from)
                            && !self.knows_damage_at(from)
                        {
                            self.damage.reported = Some(from);
                        }
                    }
                }
            }
        }
        self.epochs = reader.epochs;
        report.rebuilt_files += usize::from(!self.epochs.is_empty());
        self.epochs.continue_with(&parsed);
        Ok(upto)
    }

    /// Compares the file with the batches around its newest rows, and with the last before `upto`.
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
        for probe in probes.filter(|probe| (self.start..upto).contains(probe)) {
            let segment = &self.segments[self.segment_at(probe)];
            let Some((_, header)) = segment.locate(probe)? else { continue };
            if agrees(&header) {
                continue;
            }
            // A single batch with an epoch from nowhere is itself what is corrupt.
            let is_stray = rows.iter().all(|row| row.0 != header.leader_epoch)
                && segment.locate(header.next_offset())?.is_some_and(|(_, next)| agrees(&next));
            if !is_stray {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Continues the epochs from batches, which are shown to it in order.
pub(super) struct EpochReader {
    in_file: Epochs,
    epochs: Epochs,
    verified_upto: Offset,
    durable: Option<Durable>,
    previous_batch: Offset,
}

impl EpochReader {
    pub(super) fn new(in_file: Epochs, verified_upto: Offset, durable: Option<Durable>) -> Self {
        let mut epochs = in_file.clone();
        epochs.truncate_from_end(verified_upto);
        let durable = durable.filter(|durable| durable.last_epoch.is_known());
        Self { in_file, epochs, verified_upto, durable, previous_batch: Offset::NONE }
    }

    pub(super) fn observe(&mut self, item: &Item) {
        match item {
            Item::Batch { header, .. } => self.observe_batch(header),
            // Only the file knows which epochs began in a hole.
            Item::Hole(hole) => {
                for (epoch, start) in self.in_file.between(hole.offsets.start, hole.offsets.end) {
                    if hole.offsets.contains(&start) {
                        self.epochs.assign(epoch, start);
                    }
                }
            }
        }
    }

    fn observe_batch(&mut self, header: &BatchHeader) {
        let (end, found) = (header.next_offset(), header.leader_epoch);
        let epoch = match self.durable {
            _ if end <= self.verified_upto => return,
            Some(durable) if end == durable.flushed => durable.last_epoch,
            Some(durable) if end < durable.flushed && found > durable.last_epoch => return,
            _ => found,
        };
        self.epochs.reassign(epoch, header.base_offset, self.previous_batch);
        self.previous_batch = header.base_offset;
    }

    pub(super) fn finish(mut self, end: Offset) -> Epochs {
        self.epochs.truncate_from_end(end);
        self.epochs.spare_the_file(&self.in_file);
        self.epochs
    }
}
