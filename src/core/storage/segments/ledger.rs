//! `damaged-from`: a log's record of its corrupt ranges.
//!
//! The ledger holds three kinds of corruption:
//! - A *hole* is a corrupt range whose bounds are known. A placeholder header is written over it
//!   until it is repaired.
//! - A *reported* offset is corruption whose bounds are not known yet. A scrub, the scan that
//!   verifies segments, has to locate it.
//! - The *missing tail* is a range that the log has lost at its end.
//!
//! A corrupt range may hide the start of a leader epoch, and recovery then has to guess the epochs.
//! Epochs that needed no guess are *proven*.
//!
//! The file's first row is the lowest corrupt offset, which is all that Purlin's first release
//! reads. Further rows name the ranges, and say how far the leader epochs are proven.
//!
//! Invariant: after a successful [`CorruptionLedger::save`], the file says what the ledger does,
//! unless the disk is full.

use super::list::Segments;
use crate::checkpoint::{encode_rows, parse_rows};
use crate::directory::log_dir::LogDir;
use crate::directory::shared::SharedResources;
use crate::error::{Error, is_full};
use crate::file::access;
use purlin_base::env::disk::Disk;
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::version::Feature;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

/// The file's name.
pub(crate) const FILE: &str = "damaged-from";

/// The value of `epochs_proven_upto` if no corrupt range has hidden the start of an epoch.
const ALL_EPOCHS_PROVEN: Offset = Offset(i64::MAX);

/// The corrupt ranges of one log, as they are known in memory and as they were last saved.
#[derive(Debug)]
pub struct CorruptionLedger {
    /// What is known now, which may not be on disk yet.
    current: Content,
    /// What the file held when it was last read or written.
    saved: Content,
    /// The offset below which the leader epochs are proven. `save` copies it into `current`.
    epochs_proven_upto: Offset,
}

/// What the file stores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Content {
    /// Where corruption was reported whose bounds are not known yet.
    reported: Option<Offset>,
    /// The ranges that have a placeholder, or that the disk cannot read: from, upto.
    holes: BTreeMap<Offset, Offset>,
    /// What recovery truncated or found missing at the end.
    missing: Option<CorruptRange>,
    /// The offset below which the leader epochs are proven. Recovery writes guessed epochs to the
    /// epoch checkpoint too, so only this offset tells the guessed epochs from the proven ones
    /// after a restart.
    epochs_proven_upto: Option<Offset>,
}

impl CorruptionLedger {
    /// Reads the file. It exists only while the log has corruption, so a malformed file counts as a
    /// report of corruption at offset 0.
    pub(crate) fn read(
        shared: &SharedResources,
        disk: &dyn Disk,
        dir: &Path,
    ) -> Result<Self, Error> {
        let parse = |bytes: Vec<u8>| {
            let parsed = std::str::from_utf8(&bytes).ok().and_then(Content::parse);
            parsed.unwrap_or(Content { reported: Some(Offset::ZERO), ..Content::default() })
        };
        let current =
            shared.read_optional_file(disk, &dir.join(FILE))?.map(parse).unwrap_or_default();
        let may_have_guessed = !current.is_empty() && !Mutant::GuessedEpochsTrusted.is_active();
        let epochs_proven_upto = if may_have_guessed {
            current.epochs_proven_upto.unwrap_or(Offset::ZERO)
        } else {
            ALL_EPOCHS_PROVEN
        };
        Ok(Self { saved: current.clone(), current, epochs_proven_upto })
    }

    /// Brings the file up to date. On a full disk that is left to the next call.
    pub(crate) fn save(&mut self, dir: &LogDir) -> Result<(), Error> {
        let has_row = !self.is_empty() && dir.supports(Feature::ProvenEpochs);
        self.current.epochs_proven_upto = has_row.then_some(self.epochs_proven_upto);
        if self.current == self.saved {
            return Ok(());
        }
        let disk = &*dir.disk;
        let path = dir.join(FILE);
        let saved = match self.current.encode() {
            Some(text) => access::replace_small(disk, &path, text.as_bytes()),
            None => {
                access::ignore_not_found(disk.remove_file(&path)).and_then(|()| disk.sync_dir(dir))
            }
        };
        match saved {
            Ok(()) => self.saved = self.current.clone(),
            Err(error) if is_full(&error) => {}
            Err(error) => return Err(Error::io(&path)(error)),
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.current.is_empty()
    }

    /// False if a full disk has refused the last save.
    pub(crate) fn is_saved(&self) -> bool {
        self.current == self.saved
    }

    /// Below this offset, the log knows the leader epoch of every record, also of a corrupt one.
    pub fn epochs_proven_upto(&self) -> Offset {
        self.epochs_proven_upto
    }

    /// Notes that a corrupt range at or above `from` may hide the start of an epoch.
    pub(crate) fn mark_epochs_unproven_from(&mut self, from: Offset) {
        self.epochs_proven_upto = self.epochs_proven_upto.min(from);
    }

    /// Notes a placeholder that was found in a segment. If the ledger lacks that hole, the ledger's
    /// file was lost. It is then unknown which epochs an earlier recovery guessed, so the epochs
    /// from the hole on count as unproven.
    pub(crate) fn note_placeholder(&mut self, hole: &Range<Offset>, log_start: Offset) {
        if hole.end > log_start && self.hole_at(hole.start).is_none() {
            self.mark_epochs_unproven_from(hole.start);
        }
    }

    /// Records that recovery has proven the epochs below `upto`. If no corruption lies between that
    /// and the log's `end`, all epochs count as proven, because intact batches show their own.
    pub(crate) fn prove_epochs(&mut self, upto: Offset, end: Offset) {
        let has_guess = self.current.holes.values().any(|hole_end| *hole_end > upto)
            || (self.current.reported.is_some() && upto < end);
        self.epochs_proven_upto = if has_guess { upto } else { ALL_EPOCHS_PROVEN };
    }

    /// Whether a report of corruption at `offset` would add nothing.
    pub fn knows(&self, offset: Offset) -> bool {
        self.reported().is_some_and(|from| from <= offset) || self.hole_at(offset).is_some()
    }

    /// The start of the hole that holds `offset`.
    pub(crate) fn hole_at(&self, offset: Offset) -> Option<Offset> {
        let (from, upto) = self.current.holes.range(..=offset).next_back()?;
        (offset < *upto).then_some(*from)
    }

    /// Where corruption was reported that a scrub has yet to locate.
    pub fn reported(&self) -> Option<Offset> {
        self.current.reported
    }

    /// Records corruption at `offset` for a scrub to locate, in place of any earlier report.
    pub(crate) fn report(&mut self, offset: Offset) {
        self.current.reported = Some(offset);
    }

    /// As `report`, but keeps an earlier report if there is one.
    pub(crate) fn report_once(&mut self, offset: Offset) {
        self.current.reported.get_or_insert(offset);
    }

    /// Clears the reported offset if it is still `reported`, the value with which a scrub began. A
    /// newer report stays.
    pub(crate) fn clear_report(&mut self, reported: Option<Offset>) {
        self.current.reported.take_if(|from| Some(*from) == reported);
    }

    /// The end of each hole, by its start.
    pub(crate) fn holes(&self) -> &BTreeMap<Offset, Offset> {
        &self.current.holes
    }

    /// Records a hole, and returns whether it is new.
    pub(crate) fn add_hole(&mut self, from: Offset, upto: Offset) -> bool {
        self.current.holes.insert(from, upto).is_none()
    }

    /// Keeps the holes whose start `keep` accepts. Returns whether any was dropped.
    pub(crate) fn retain_holes(&mut self, keep: impl Fn(Offset) -> bool) -> bool {
        let before = self.current.holes.len();
        self.current.holes.retain(|from, _| keep(*from));
        self.current.holes.len() < before
    }

    /// The missing tail, if the log has one.
    pub(crate) fn missing(&self) -> Option<CorruptRange> {
        self.current.missing
    }

    /// Adds to the missing tail that an earlier recovery found.
    pub(crate) fn add_missing(&mut self, new: CorruptRange) {
        let old = self.current.missing.filter(|old| old.upto > new.from).unwrap_or(new);
        self.current.missing = Some(CorruptRange {
            upto: old.upto.max(new.upto),
            kind: old.kind.max(new.kind),
            ..new
        });
    }

    /// Forgets the missing tail, and returns whether there was one.
    pub(crate) fn forget_missing(&mut self) -> bool {
        self.current.missing.take().is_some()
    }

    /// Calls `prune` with the offsets of `segments`, and then writes the file.
    pub(crate) fn prune_and_save(
        &mut self,
        segments: &Segments,
        dir: &LogDir,
    ) -> Result<(), Error> {
        self.prune(segments.start()..segments.end(), segments.flushed());
        self.save(dir)
    }

    /// Forgets corruption outside the log's `offsets`, and also the missing tail once the log is
    /// flushed up to that tail's end again.
    pub(crate) fn prune(&mut self, offsets: Range<Offset>, flushed: Offset) {
        self.current.reported.take_if(|from| !offsets.contains(from));
        self.current.holes.retain(|from, upto| *from < offsets.end && *upto > offsets.start);
        self.current.missing.take_if(|missing| missing.upto <= flushed);
    }
}

impl Content {
    fn is_empty(&self) -> bool {
        self.reported.is_none() && self.holes.is_empty() && self.missing.is_none()
    }

    fn parse(text: &str) -> Option<Self> {
        let rows = parse_rows(text)?;
        let (lowest, ranges) = rows.split_first()?;
        let offset = |text: &str| text.parse().ok().map(Offset);
        let mut content = Self::default();
        if ranges.is_empty() {
            content.reported = offset(lowest);
        }
        for row in ranges {
            let fields: Vec<&str> = row.split(' ').collect();
            let [label, from, upto, _] = fields[..] else { return None };
            let from = offset(from)?;
            let upto = offset(upto)?;
            match label {
                "reported" => content.reported = Some(from),
                "epochs" => content.epochs_proven_upto = Some(upto),
                "hole" => _ = content.holes.insert(from, upto),
                "missing" => {
                    content.missing =
                        Some(CorruptRange { from, upto, kind: CorruptionKind::Corrupt })
                }
                _ => {
                    content.missing =
                        Some(CorruptRange { from, upto, kind: CorruptionKind::Suspect })
                }
            }
        }
        // Encoding the result again verifies the labels and checksums.
        (content.encode()? == text).then_some(content)
    }

    /// `None` if there is nothing to remember.
    fn encode(&self) -> Option<String> {
        let mut ranges: Vec<_> =
            self.holes.iter().map(|(from, upto)| ("hole", *from, *upto)).collect();
        ranges.extend(self.missing.map(|CorruptRange { from, upto, kind }| {
            (if kind == CorruptionKind::Corrupt { "missing" } else { "suspect" }, from, upto)
        }));
        let lowest = ranges.iter().map(|range| range.1).chain(self.reported).min()?;
        ranges.extend(self.epochs_proven_upto.map(|upto| ("epochs", Offset::ZERO, upto)));
        if !ranges.is_empty() {
            ranges.extend(self.reported.map(|offset| ("reported", offset, offset)));
        }
        let rows = ranges.into_iter().map(|(label, from, upto)| {
            let row = format!("{label} {from} {upto}");
            format!("{row} {:08x}", crc32c::crc32c(row.as_bytes()))
        });
        Some(encode_rows(std::iter::once(lowest.to_string()).chain(rows)))
    }
}

/// How certain it is that a range held durable records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CorruptionKind {
    /// A power loss during unacknowledged writes looks the same.
    Suspect,
    /// The records were flushed, or no interrupted write explains their state.
    Corrupt,
}

/// Offsets that a log once had and cannot serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CorruptRange {
    /// The first offset.
    pub from: Offset,
    /// The offset after the last.
    pub upto: Offset,
    /// How certain the loss is.
    pub kind: CorruptionKind,
}
