//! Truncation, and the copies that `copytruncate` and `renamecopy` make of followed files.

use super::{Follower, History, at_end};
use crate::error::Error;
use crate::file::failure;
use crate::file::found::Found;
use crate::file::names::{self, Entry};
use crate::file::position::{self, FileId, Mark};
use crate::file::tail::Stamp;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Instant;

impl Follower {
    /// Reads a truncated file from its start. After `copytruncate`, the copy inherits the position.
    pub(super) fn restart(&mut self, id: FileId, new: &mut Vec<Found>) -> Result<(), Error> {
        let Some(tail) = self.tails.get_mut(&id) else { return Ok(()) };
        let old = tail.position.clone();
        let path = tail.path.clone();
        (tail.position.mark, tail.position.in_long_line) = (Mark::default(), false);
        (tail.is_waiting, tail.refusal) = (false, None);
        self.changes.extend([tail.store()]);
        self.round.clear();
        self.report.raise_gauge("file_truncations", "Truncations since the instance started", 1);
        // The truncated file may have been renamed since.
        let log = names::log_of(&path);
        let is_copy = |found: &Found| may_be_copy(found, &path) || may_be_copy(found, &log);
        let fits = |found: &Found| is_copy(found) && old.mark.fits(found.file()).unwrap_or(false);
        // A copy that was made before the last lines were read has nothing new.
        let is_behind = |found: &Found| {
            let Stamp { size, modified_ns } = Stamp::of(&found.metadata);
            // The copy's first bytes identify it only if it is long enough.
            let is_early = old.modified_ns.is_none_or(|read| modified_ns <= i128::from(read));
            is_copy(found)
                && size < old.mark.offset
                && (size >= old.mark.window() as u64 || is_early)
                && old.mark.may_start_as(found.file())
        };
        if let Some(index) = new.iter().position(fits) {
            self.follow(new.remove(index), old);
        } else if let Some(index) = new.iter().position(is_behind) {
            let copy = new.remove(index);
            let end = at_end(&copy)?;
            self.follow(copy, end);
        } else {
            let event =
                format!("{} was truncated or overwritten, and is read from the start", old.path);
            self.report_loss(&event, old.mark);
        }
        Ok(())
    }

    /// Leaves out the files that are being moved by copying, as `renamecopy` does. Once the original
    /// is deleted, the copy takes its place.
    pub(super) fn without_moved(
        &mut self,
        new: Vec<Found>,
        listed: &BTreeMap<FileId, Entry>,
    ) -> Vec<Found> {
        let is_rotated = |found: &Found| {
            !found.is_unpacked
                && names::original_name(found.path()).is_some()
                && self.history != History::All
        };
        let (rotated, mut kept): (Vec<Found>, Vec<Found>) = new.into_iter().partition(is_rotated);
        for found in rotated {
            let Ok(Some(end)) = Mark::at(found.file(), found.metadata.len()) else {
                kept.push(found);
                continue;
            };
            let open = self.tails.values().map(|tail| (tail.id, &*tail.path, &*tail.file));
            let original = open
                .chain(kept.iter().map(|other| (other.id(), other.path(), other.file())))
                .filter(|(id, path, _)| !listed.contains_key(id) && may_be_copy(&found, path))
                .filter(|(.., file)| end.fits(file).unwrap_or(false))
                .filter_map(|(id, _, file)| Some((id, file.metadata().ok()?)))
                .find(|(_, original)| original.nlink() > 0 || original.len() == end.offset);
            let is_gone_original = |position: &position::Position| {
                position.mark.offset > 0
                    && may_be_copy(&found, Path::new(&position.path))
                    && position.mark.fits(found.file()).unwrap_or(false)
            };
            let (id, position) = match original {
                Some((_, original)) if original.nlink() > 0 => continue,
                Some((id, _)) => (Some(id), self.tails.remove(&id).map(|tail| tail.position)),
                None => {
                    // Earlier copies of the same file fit too, and the last was read furthest.
                    let gone = self.absent.iter().filter(|(_, (at, _))| is_gone_original(at));
                    let gone = gone.max_by_key(|(_, (at, _))| at.mark.offset);
                    let id = gone.map(|(id, _)| *id);
                    (id, id.and_then(|id| self.absent.remove(&id)).map(|(position, _)| position))
                }
            };
            kept.retain(|other| Some(other.id()) != id);
            match id.zip(position) {
                Some((id, position)) => {
                    self.open_files.lock().followed.remove(&id);
                    self.changes.insert(id.key(), None);
                    self.follow(found, position);
                }
                None => kept.push(found),
            }
        }
        kept
    }

    /// Leaves out the files that look like the first step of `copytruncate`: they wait for the second.
    pub(super) fn without_copies(&mut self, new: Vec<Found>) -> Result<Vec<Found>, Error> {
        self.copies.retain(|id, _| new.iter().any(|found| found.id() == *id));
        let mut accepted = Vec::new();
        for found in new {
            let failed = |error| failure("read", found.path(), &error);
            if self.is_copy_of_rotated(&found).map_err(failed)? {
                let end = at_end(&found)?;
                self.follow(found, end);
            } else if !self.is_pending_copy(&found).map_err(failed)? {
                accepted.push(found);
            }
        }
        Ok(accepted)
    }

    /// Whether `found` was copied from a file that has been renamed since, and is read under that
    /// name. A successor may start with the same lines, but is not older than its predecessor's last.
    fn is_copy_of_rotated(&self, found: &Found) -> io::Result<bool> {
        let size = found.metadata.len();
        let mut originals = self.tails.values().filter(|tail| {
            let is_older = |born_ns| {
                tail.position.born_ns < Some(born_ns)
                    && i128::from(born_ns) < tail.stamp.modified_ns
            };
            tail.retired_at.is_some()
                && names::log_of(&tail.path) == names::log_of(found.path())
                && (self.copies.contains_key(&found.id())
                    || position::born_ns(&found.metadata).is_some_and(is_older))
        });
        if size == 0 || found.handle.was_match || found.handle.entry.is_match || found.is_unpacked {
            return Ok(false);
        }
        let Some(end) = Mark::at(found.file(), size)? else { return Ok(false) };
        Ok(originals.any(|tail| end.fits(&tail.file).unwrap_or(false)))
    }

    /// Whether `found` looks like a copy of a live file that is about to be truncated.
    fn is_pending_copy(&mut self, found: &Found) -> io::Result<bool> {
        if names::original_name(found.path()).is_none() {
            return Ok(false);
        }
        let stamp = Stamp::of(&found.metadata);
        let end = Mark::at(found.file(), stamp.size)?.unwrap_or_default();
        let began_ns = position::born_ns(&found.metadata).map_or(i128::MAX, i128::from);
        let mut is_alike = false;
        for live in self.tails.values_mut() {
            // A file that is older than the live one was renamed, not copied.
            if !live.is_listed
                || !may_be_copy(found, &live.path)
                || live
                    .position
                    .born_ns
                    .is_some_and(|born_ns| began_ns.min(stamp.modified_ns) < i128::from(born_ns))
            {
                continue;
            }
            is_alike |= end.fits(&live.file)?;
            if !live.is_intact()? {
                live.is_suspect = true;
                return Ok(true);
            }
        }
        if !is_alike || self.history == History::All {
            return Ok(false);
        }
        // Compression comes after the truncation, so no truncation is still to come.
        if let Some(key) = found.archive.clone() {
            self.skip_archive(key, found.path());
            return Ok(true);
        }
        let seen = self.copies.entry(found.id()).or_insert((stamp, Instant::now()));
        if seen.0 != stamp {
            *seen = (stamp, Instant::now());
        }
        // A copy that no pattern matches is of interest only after a truncation.
        Ok(!found.handle.entry.is_match || seen.1.elapsed() < self.options.framing.rotate_wait)
    }
}

/// Whether `found` has a rotated name of `live`: beside it, or in a directory that a pattern names.
fn may_be_copy(found: &Found, live: &Path) -> bool {
    let path = found.path();
    names::is_rotated_name(path, live)
        && (path.parent() == live.parent() || found.handle.entry.is_match)
}
