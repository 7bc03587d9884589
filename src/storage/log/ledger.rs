//! `damaged-from`: a log's record of its damage.
//!
//! The first row is the lowest damaged offset, and all that the first release reads. Further rows
//! name the ranges whose bounds are known.
//!
//! Invariant: after a successful [`Ledger::save`], the file says what the ledger does, unless the
//! disk is full.

use super::append::is_full;
use super::checkpoint::{encode_rows, parse_rows};
use super::damage::{Damage, DamageKind};
use super::dir::LogDir;
use super::error::Error;
use super::files;
use super::shared::Shared;
use crate::env::disk::Disk;
use crate::types::Offset;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

/// The file's name.
pub(super) const FILE: &str = "damaged-from";

#[derive(Debug)]
pub struct Ledger {
    known: Content,
    saved: Content,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Content {
    /// Where corruption was reported whose bounds are not known yet.
    reported: Option<Offset>,
    /// The ranges that have a placeholder, or that the disk cannot read: from, upto.
    holes: BTreeMap<Offset, Offset>,
    /// What recovery truncated or found missing at the end.
    missing: Option<Damage>,
}

impl Ledger {
    /// A malformed file still says that there was damage, so it reports some at the start.
    pub(super) fn read(shared: &Shared, disk: &dyn Disk, dir: &Path) -> Result<Self, Error> {
        let parse = |bytes: Vec<u8>| {
            let parsed = std::str::from_utf8(&bytes).ok().and_then(Content::parse);
            parsed.unwrap_or(Content { reported: Some(Offset::ZERO), ..Content::default() })
        };
        let known = shared.read_derived(disk, &dir.join(FILE))?.map(parse).unwrap_or_default();
        Ok(Self { saved: known.clone(), known })
    }

    /// Brings the file up to date. On a full disk that is left to the next call.
    pub(super) fn save(&mut self, dir: &LogDir) -> Result<(), Error> {
        if self.known == self.saved {
            return Ok(());
        }
        let (disk, path) = (&*dir.disk, dir.join(FILE));
        let saved = match self.known.encode() {
            Some(text) => files::replace_small(disk, &path, text.as_bytes()),
            None => {
                files::unless_missing(disk.remove_file(&path)).and_then(|()| disk.sync_dir(dir))
            }
        };
        match saved {
            Ok(()) => self.saved = self.known.clone(),
            Err(error) if is_full(&error) => {}
            Err(error) => return Err(Error::io(&path)(error)),
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known == Content::default()
    }

    /// Whether a report of corruption at `offset` would add nothing.
    pub fn knows(&self, offset: Offset) -> bool {
        self.reported().is_some_and(|from| from <= offset) || self.hole_at(offset).is_some()
    }

    /// The start of the hole that holds `offset`.
    pub(super) fn hole_at(&self, offset: Offset) -> Option<Offset> {
        let (from, upto) = self.known.holes.range(..=offset).next_back()?;
        (offset < *upto).then_some(*from)
    }

    /// Where corruption was reported that a scrub has yet to locate.
    pub fn reported(&self) -> Option<Offset> {
        self.known.reported
    }

    /// Replaces the report.
    pub(super) fn report(&mut self, offset: Offset) {
        self.known.reported = Some(offset);
    }

    /// Keeps a report that is there already.
    pub(super) fn report_once(&mut self, offset: Offset) {
        self.known.reported.get_or_insert(offset);
    }

    /// Drops the report that a scrub began with, and keeps a newer one.
    pub(super) fn locate(&mut self, reported: Option<Offset>) {
        self.known.reported.take_if(|from| Some(*from) == reported);
    }

    /// The end of each hole, by its start.
    pub(super) fn holes(&self) -> &BTreeMap<Offset, Offset> {
        &self.known.holes
    }

    /// Returns whether it is new.
    pub(super) fn add_hole(&mut self, from: Offset, upto: Offset) -> bool {
        self.known.holes.insert(from, upto).is_none()
    }

    /// Keeps the holes by their start. Returns whether any was dropped.
    pub(super) fn retain_holes(&mut self, keep: impl Fn(Offset) -> bool) -> bool {
        let before = self.known.holes.len();
        self.known.holes.retain(|from, _| keep(*from));
        self.known.holes.len() < before
    }

    pub(super) fn missing(&self) -> Option<Damage> {
        self.known.missing
    }

    /// Adds to the missing tail that an earlier recovery found.
    pub(super) fn add_missing(&mut self, new: Damage) {
        let old = self.known.missing.filter(|old| old.upto > new.from).unwrap_or(new);
        self.known.missing =
            Some(Damage { upto: old.upto.max(new.upto), kind: old.kind.max(new.kind), ..new });
    }

    /// Returns whether there was one.
    pub(super) fn forget_missing(&mut self) -> bool {
        self.known.missing.take().is_some()
    }

    /// Forgets damage outside the log's `offsets`, and a missing tail that is durable again.
    pub(super) fn settle(&mut self, offsets: Range<Offset>, flushed: Offset) {
        self.known.reported.take_if(|from| !offsets.contains(from));
        self.known.holes.retain(|from, upto| *from < offsets.end && *upto > offsets.start);
        self.known.missing.take_if(|missing| missing.upto <= flushed);
    }
}

impl Content {
    fn parse(text: &str) -> Option<Self> {
        let rows = parse_rows(text)?;
        let (lowest, ranges) = rows.split_first()?;
        let offset = |text: &str| text.parse().ok().map(Offset);
        let mut found = Self::default();
        if ranges.is_empty() {
            found.reported = offset(lowest);
        }
        for row in ranges {
            let fields: Vec<&str> = row.split(' ').collect();
            let [label, from, upto, _] = fields[..] else { return None };
            let (from, upto) = (offset(from)?, offset(upto)?);
            match label {
                "reported" => found.reported = Some(from),
                "hole" => _ = found.holes.insert(from, upto),
                "missing" => found.missing = Some(Damage { from, upto, kind: DamageKind::Corrupt }),
                _ => found.missing = Some(Damage { from, upto, kind: DamageKind::Suspect }),
            }
        }
        // This verifies the labels and checksums.
        (found.encode()? == text).then_some(found)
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
}
