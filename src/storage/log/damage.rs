//! `damaged-from`: the ranges that this replica cannot serve, remembered until they are repaired.
//!
//! The first row is the lowest damaged offset, and all that the first release reads. Further rows
//! name the ranges whose bounds are known.

use super::append::is_full;
use super::checkpoint::{encode_rows, parse_rows};
use super::config::Origin;
use super::core::Log;
use super::error::{AppendError, Error};
use super::files;
use super::placeholder::filler;
use super::quarantine::Reason;
use super::shared::Shared;
use crate::env::disk::Disk;
use crate::env::spawn;
use crate::types::{LeaderEpoch, Offset};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// The file's name.
pub(super) const FILE: &str = "damaged-from";

/// How certain it is that a range held durable records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DamageKind {
    /// A power loss during unacknowledged writes looks the same.
    Suspect,
    /// The records were flushed, or no interrupted write explains their state.
    Corrupt,
}

/// Offsets that a log once had and cannot serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Damage {
    /// The first offset.
    pub from: Offset,
    /// The offset after the last.
    pub upto: Offset,
    /// How certain the loss is.
    pub kind: DamageKind,
}

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ledger {
    /// Where corruption was reported whose bounds are not known yet.
    pub(super) reported: Option<Offset>,
    /// The ranges that have a placeholder, or that the disk cannot read: from, upto.
    pub(super) holes: BTreeMap<Offset, Offset>,
    /// What recovery truncated or found missing at the end.
    pub(super) missing: Option<Damage>,
}

impl Ledger {
    /// A malformed file still says that there was damage, so it reports some at the start.
    pub(super) fn read(shared: &Shared, disk: &dyn Disk, dir: &Path) -> Result<Self, Error> {
        let Some(bytes) = shared.read_derived(disk, &dir.join(FILE))? else {
            return Ok(Self::default());
        };
        let parsed = std::str::from_utf8(&bytes).ok().and_then(Self::parse);
        Ok(parsed.unwrap_or(Self { reported: Some(Offset::ZERO), ..Self::default() }))
    }

    fn parse(text: &str) -> Option<Self> {
        let rows = parse_rows(text)?;
        let (lowest, ranges) = rows.split_first()?;
        let offset = |text: &str| text.parse().ok().map(Offset);
        let mut ledger = Self::default();
        if ranges.is_empty() {
            ledger.reported = offset(lowest);
        }
        for row in ranges {
            let fields: Vec<&str> = row.split(' ').collect();
            let [label, from, upto, _] = fields[..] else { return None };
            let (from, upto) = (offset(from)?, offset(upto)?);
            match label {
                "reported" => ledger.reported = Some(from),
                "hole" => _ = ledger.holes.insert(from, upto),
                "missing" => {
                    ledger.missing = Some(Damage { from, upto, kind: DamageKind::Corrupt })
                }
                _ => ledger.missing = Some(Damage { from, upto, kind: DamageKind::Suspect }),
            }
        }
        // This verifies the labels and checksums.
        (ledger.encode()? == text).then_some(ledger)
    }

    /// `None` if there is nothing to remember.
    fn encode(&self) -> Option<String> {
        let mut ranges: Vec<_> =
            self.holes.iter().map(|(from, upto)| ("hole", *from, *upto)).collect();
        ranges.extend(self.missing.map(|Damage { from, upto, kind }| {
            (if kind == DamageKind::Corrupt { "missing" } else { "suspect" }, from, upto)
        }));
        if !ranges.is_empty() {
            ranges.extend(self.reported.map(|offset| ("reported", offset, offset)));
        }
        let lowest = ranges.iter().map(|range| range.1).min().or(self.reported)?;
        let rows = ranges.into_iter().map(|(label, from, upto)| {
            let row = format!("{label} {from} {upto}");
            format!("{row} {:08x}", crc32c::crc32c(row.as_bytes()))
        });
        Some(encode_rows(std::iter::once(lowest.to_string()).chain(rows)))
    }

    /// Adds to the missing tail that an earlier recovery found.
    pub(super) fn add_missing(&mut self, new: Damage) {
        let old = self.missing.filter(|old| old.upto > new.from).unwrap_or(new);
        self.missing =
            Some(Damage { upto: old.upto.max(new.upto), kind: old.kind.max(new.kind), ..new });
    }
}

impl Log {
    /// The first offset of the first batch that is known to be damaged.
    #[must_use]
    pub fn damaged_from(&self) -> Option<Offset> {
        let first_hole = self.holes().next().map(|hole| hole.from);
        first_hole.into_iter().chain(self.damage.reported).min()
    }

    /// The ranges that the log cannot serve, in order. One that begins at the log end offset is a
    /// tail that recovery truncated or found missing.
    #[must_use]
    pub fn damage(&self) -> Vec<Damage> {
        let kind = DamageKind::Corrupt;
        let reported = self.damage.reported.map(|from| Damage { from, upto: from.next(), kind });
        let mut all: Vec<_> = self.holes().chain(reported).chain(self.missing_tail()).collect();
        all.sort_by_key(|damage| damage.from);
        all
    }

    /// The ranges that have a placeholder and wait for repair.
    #[doc(hidden)]
    pub fn holes(&self) -> impl Iterator<Item = Damage> {
        let live = self.damage.holes.iter().filter(|(_, upto)| **upto > self.start);
        live.map(|(from, upto)| Damage {
            from: self.start.max(*from),
            upto: *upto,
            kind: DamageKind::Corrupt,
        })
    }

    /// Where corruption was reported that [`Self::start_scrub`] has yet to locate.
    #[doc(hidden)]
    pub fn reported_damage(&self) -> Option<Offset> {
        self.damage.reported
    }

    pub(crate) fn missing_tail(&self) -> Option<Damage> {
        let missing = self.damage.missing.filter(|missing| missing.upto > self.end)?;
        Some(Damage { from: self.end, ..missing })
    }

    /// Whether a report of corruption at `offset` would add nothing.
    #[doc(hidden)]
    pub fn knows_damage_at(&self, offset: Offset) -> bool {
        self.damage.reported.is_some_and(|from| from <= offset)
            || self
                .damage
                .holes
                .range(..=offset)
                .next_back()
                .is_some_and(|(_, upto)| offset < *upto)
    }

    /// Remembers, durably, that the batch at `offset` is damaged.
    ///
    /// # Errors
    /// Those of the disk; it is remembered in memory all the same.
    pub fn mark_damaged(&mut self, offset: Offset) -> Result<(), Error> {
        if !self.knows_damage_at(offset) {
            self.damage.reported = Some(offset.max(self.start));
        }
        self.save_damage()
    }

    /// Forgets the missing tail: the leader has committed nothing that this log lacks.
    #[doc(hidden)]
    pub fn forget_missing_tail(&mut self) -> Result<(), Error> {
        if self.damage.missing.take().is_some() {
            spawn::in_place(|| self.save_damage())
        } else {
            Ok(())
        }
    }

    /// Gives up the missing tail, as the leader of `epoch`. If it was durable, the loss is recorded
    /// and the log continues after it, so that its offsets are not assigned twice.
    #[doc(hidden)]
    pub fn skip_missing_tail(&mut self, epoch: LeaderEpoch) -> Result<(), Error> {
        let Some(Damage { from, upto, kind }) = self.missing_tail() else { return Ok(()) };
        if kind == DamageKind::Suspect {
            return self.forget_missing_tail();
        }
        self.quarantine(from..upto, Reason::Lost, &[])?;
        purlin_base::error!(dir = %self.dir.display(), %from, %upto, "records are lost; their offsets are skipped");
        while self.end < upto {
            let batch = Bytes::copy_from_slice(&filler(self.end..upto, epoch));
            // Like metadata, this may use the disk's reserve.
            self.append_as_follower(batch, Origin::Raft).map_err(|error| match error {
                AppendError::Failed(why) => Error::Failed(why),
                other => Error::io(&self.dir)(io::Error::other(other)),
            })?;
        }
        Ok(())
    }

    /// Whether it has neither damage nor a missing tail.
    #[doc(hidden)]
    pub fn is_whole(&self) -> bool {
        self.damaged_from().is_none() && self.missing_tail().is_none()
    }

    /// Forgets damage outside the log, and a missing tail that is durable again.
    pub(super) fn settle_damage(&mut self) -> Result<(), Error> {
        let (start, end) = (self.start, self.end);
        self.damage.reported.take_if(|from| !(start..end).contains(from));
        self.damage.holes.retain(|from, upto| *from < end && *upto > start);
        self.damage.missing.take_if(|missing| missing.upto <= self.flushed);
        self.save_damage()
    }

    /// Brings the file up to date. On a full disk that is left to the next checkpoint.
    pub(super) fn save_damage(&mut self) -> Result<(), Error> {
        if self.damage == self.saved_damage {
            return Ok(());
        }
        let path = self.dir.join(FILE);
        let saved = match self.damage.encode() {
            Some(text) => files::replace_small(&*self.disk, &path, text.as_bytes()),
            None => match self.disk.remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => self.disk.sync_dir(&self.dir),
            },
        };
        match saved {
            Ok(()) => self.saved_damage = self.damage.clone(),
            Err(error) if is_full(&error) => {}
            Err(error) => return Err(Error::io(&path)(error)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::env::clock::ManualClock;
    use crate::env::disk::{Disk, OpenMode};
    use crate::env::disk_memory::MemoryDisk;
    use crate::log::{Log, LogConfig, OpenHints, Origin};
    use crate::protocol::records::{BatchBuilder, Compression};
    use crate::types::{LeaderEpoch, Offset, TimestampMs};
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
        assert_eq!(log.damaged_from(), None);
        log.mark_damaged(Offset(2)).expect("written");
        log.mark_damaged(Offset(1)).expect("written");
        log.mark_damaged(Offset(2)).expect("nothing to do");
        let path = Path::new("/d/t-0/damaged-from");
        let file = disk.open(path, OpenMode::Read).expect("there");
        let mut text = [0; 16];
        let read = file.read_at(&mut text, 0).expect("read");
        assert_eq!(&text[..read], b"0\n1\n1\n");
        log.close().expect("closed");
        let mut log = open(&disk);
        assert_eq!(log.damaged_from(), Some(Offset(1)));
        log.truncate_to(Offset(2)).expect("cut");
        assert_eq!(log.damaged_from(), Some(Offset(1)), "still there");
        log.truncate_to(Offset(1)).expect("cut");
        assert_eq!(log.damaged_from(), None);
        assert!(!disk.exists(path).expect("looked"));
        // Nonsense says that there was some damage, not where.
        let file = disk.open(path, OpenMode::CreateOrTruncate).expect("made");
        file.write_all_at(b"what", 0).expect("written");
        file.sync_data().expect("synced");
        log.close().expect("closed");
        let mut log = open(&disk);
        assert_eq!(log.damaged_from(), Some(Offset(0)));
        log.reset_to(Offset(5)).expect("reset");
        assert!(!disk.exists(path).expect("looked"));
    }
}
