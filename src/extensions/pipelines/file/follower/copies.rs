//! How the file source handles truncated files, and the copies that logrotate's `copytruncate` and
//! `renamecopy` make of files that it *follows* (reads as they grow).
//!
//! A *live* file is one that has not been rotated. A `Mark` is an offset with checksums, by which
//! the same content is recognised in another file. `new` has the files that a scan has found and
//! that are not followed yet. A *tail* is a followed file with its position. A *pattern* is an
//! entry of the setting `paths`. `SkippedHistory::All` marks the pipeline's first scan, which skips
//! the files that were rotated earlier.

use super::{Follower, SkippedHistory, position_at_end};
use crate::error::Error;
use crate::file::discovered::DiscoveredFile;
use crate::file::failure;
use crate::file::names::{self, Entry};
use crate::file::position::{self, FileId, Mark};
use crate::file::tail::FileStamp;
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Instant;

impl Follower {
    /// Reads a truncated file from its start. After `copytruncate`, the copy inherits the position.
    pub(super) fn restart(
        &mut self,
        id: FileId,
        new: &mut Vec<DiscoveredFile>,
    ) -> Result<(), Error> {
        let Some(tail) = self.tails.get_mut(&id) else { return Ok(()) };
        let old = tail.position.clone();
        let path = tail.path.clone();
        (tail.position.mark, tail.position.in_long_line) = (Mark::default(), false);
        (tail.is_waiting, tail.unreadable_cause) = (false, None);
        self.changes.extend([tail.position_to_store()]);
        self.round.clear();
        self.report.raise_gauge("file_truncations", "Truncations since the instance started", 1);
        // The truncated file may have been renamed since.
        let log = names::path_before_rotation(&path);
        let is_copy = |discovered: &DiscoveredFile| {
            may_be_copy(discovered, &path) || may_be_copy(discovered, &log)
        };
        let fits = |discovered: &DiscoveredFile| {
            is_copy(discovered) && old.mark.is_present_in(discovered.file()).unwrap_or(false)
        };
        // Recognises a copy that is shorter than the position, because lines were written and read
        // between logrotate's copying and its truncation. It has nothing new, and is followed from
        // its end.
        let is_behind = |discovered: &DiscoveredFile| {
            let FileStamp { size, modified_ns } = FileStamp::of(&discovered.metadata);
            // A file that is shorter than `mark.window()` cannot be compared with the checksum of
            // the first bytes. It counts as a copy only if it was last modified no later than the
            // content that was last read.
            let is_early = old.modified_ns.is_none_or(|read| modified_ns <= i128::from(read));
            is_copy(discovered)
                && size < old.mark.offset
                && (size >= old.mark.window() as u64 || is_early)
                && old.mark.may_start_as(discovered.file())
        };
        if let Some(index) = new.iter().position(fits) {
            self.follow(new.remove(index), old);
        } else if let Some(index) = new.iter().position(is_behind) {
            let copy = new.remove(index);
            let end = position_at_end(&copy)?;
            self.follow(copy, end);
        } else {
            let event =
                format!("{} was truncated or overwritten, and is read from the start", old.path);
            self.report_loss(&event, old.mark);
        }
        Ok(())
    }

    /// Returns `new` without the files that are being moved by copying, as `renamecopy` does. Once
    /// the original is deleted, the copy is followed from the original's position. `listed` has all
    /// files that this scan found.
    pub(super) fn without_moved(
        &mut self,
        new: Vec<DiscoveredFile>,
        listed: &BTreeMap<FileId, Entry>,
    ) -> Vec<DiscoveredFile> {
        let is_rotated = |discovered: &DiscoveredFile| {
            !discovered.is_unpacked
                && names::original_name(discovered.path()).is_some()
                && self.history != SkippedHistory::All
        };
        let (rotated, mut kept): (Vec<DiscoveredFile>, Vec<DiscoveredFile>) =
            new.into_iter().partition(is_rotated);
        for discovered in rotated {
            let Ok(Some(end)) = Mark::at(discovered.file(), discovered.metadata.len()) else {
                kept.push(discovered);
                continue;
            };
            let open = self.tails.values().map(|tail| (tail.id, &*tail.path, &*tail.file));
            let original = open
                .chain(kept.iter().map(|other| (other.id(), other.path(), other.file())))
                .filter(|(id, path, _)| !listed.contains_key(id) && may_be_copy(&discovered, path))
                .filter(|(.., file)| end.is_present_in(file).unwrap_or(false))
                .filter_map(|(id, _, file)| Some((id, file.metadata().ok()?)))
                .find(|(_, original)| original.nlink() > 0 || original.len() == end.offset);
            let is_gone_original = |position: &position::Position| {
                position.mark.offset > 0
                    && may_be_copy(&discovered, Path::new(&position.path))
                    && position.mark.is_present_in(discovered.file()).unwrap_or(false)
            };
            let (id, position) = match original {
                Some((_, original)) if original.nlink() > 0 => continue,
                Some((id, _)) => (Some(id), self.tails.remove(&id).map(|tail| tail.position)),
                None => {
                    // The original is no longer open, so its stored position is used. Positions of
                    // earlier copies of the same file may fit too, so the one that was read
                    // furthest is taken.
                    let gone =
                        self.absent_positions.iter().filter(|(_, (at, _))| is_gone_original(at));
                    let gone = gone.max_by_key(|(_, (at, _))| at.mark.offset);
                    let id = gone.map(|(id, _)| *id);
                    (
                        id,
                        id.and_then(|id| self.absent_positions.remove(&id))
                            .map(|(position, _)| position),
                    )
                }
            };
            kept.retain(|other| Some(other.id()) != id);
            match id.zip(position) {
                Some((id, position)) => {
                    self.open_files.lock().followed.remove(&id);
                    self.changes.insert(id.key(), None);
                    self.follow(discovered, position);
                }
                None => kept.push(discovered),
            }
        }
        kept
    }

    /// Returns `new` without the files that look like a copy by `copytruncate`. Such a copy is not
    /// followed until the original is truncated, because its lines would otherwise be read from
    /// both files.
    pub(super) fn without_copies(
        &mut self,
        new: Vec<DiscoveredFile>,
    ) -> Result<Vec<DiscoveredFile>, Error> {
        self.copies.retain(|id, _| new.iter().any(|discovered| discovered.id() == *id));
        let mut accepted = Vec::new();
        for discovered in new {
            let failed = |error| failure("read", discovered.path(), &error);
            if self.is_copy_of_rotated(&discovered).map_err(failed)? {
                let end = position_at_end(&discovered)?;
                self.follow(discovered, end);
            } else if !self.is_pending_copy(&discovered).map_err(failed)? {
                accepted.push(discovered);
            }
        }
        Ok(accepted)
    }

    /// Whether `discovered` is a copy of a file that has since been rotated, and is followed under
    /// its new name. The content alone does not show this, because a new log file may start with
    /// the same lines. But only a copy is created before the last write to the rotated file.
    fn is_copy_of_rotated(&self, discovered: &DiscoveredFile) -> io::Result<bool> {
        let size = discovered.metadata.len();
        let mut originals = self.tails.values().filter(|tail| {
            let is_older = |born_ns| {
                tail.position.born_ns < Some(born_ns)
                    && i128::from(born_ns) < tail.stamp.modified_ns
            };
            tail.rotated_at.is_some()
                && names::path_before_rotation(&tail.path)
                    == names::path_before_rotation(discovered.path())
                && (self.copies.contains_key(&discovered.id())
                    || position::born_ns(&discovered.metadata).is_some_and(is_older))
        });
        if size == 0
            || discovered.handle.was_match
            || discovered.handle.entry.is_match
            || discovered.is_unpacked
        {
            return Ok(false);
        }
        let Some(end) = Mark::at(discovered.file(), size)? else { return Ok(false) };
        Ok(originals.any(|tail| end.is_present_in(&tail.file).unwrap_or(false)))
    }

    /// Whether `discovered` looks like a copy of a live file that is about to be truncated.
    fn is_pending_copy(&mut self, discovered: &DiscoveredFile) -> io::Result<bool> {
        if names::original_name(discovered.path()).is_none() {
            return Ok(false);
        }
        let stamp = FileStamp::of(&discovered.metadata);
        let end = Mark::at(discovered.file(), stamp.size)?.unwrap_or_default();
        let began_ns = position::born_ns(&discovered.metadata).map_or(i128::MAX, i128::from);
        let mut has_same_content = false;
        for live in self.tails.values_mut() {
            // A file that is older than the live one was renamed, not copied.
            if !live.is_listed
                || !may_be_copy(discovered, &live.path)
                || live
                    .position
                    .born_ns
                    .is_some_and(|born_ns| began_ns.min(stamp.modified_ns) < i128::from(born_ns))
            {
                continue;
            }
            has_same_content |= end.is_present_in(&live.file)?;
            if !live.is_intact()? {
                live.needs_verification = true;
                return Ok(true);
            }
        }
        if !has_same_content || self.history == SkippedHistory::All {
            return Ok(false);
        }
        // A copy that is already compressed is skipped for good, instead of waiting for a
        // truncation: rotation compresses a copy only after it has truncated the original.
        if let Some(key) = discovered.archive.clone() {
            self.skip_archive(key, discovered.path());
            return Ok(true);
        }
        let seen = self.copies.entry(discovered.id()).or_insert((stamp, Instant::now()));
        if seen.0 != stamp {
            *seen = (stamp, Instant::now());
        }
        // A copy that no pattern matches stays pending until a truncation. Any other is read as a
        // file of its own once it has been unchanged for `rotate_wait`.
        Ok(!discovered.handle.entry.is_match || seen.1.elapsed() < self.options.framing.rotate_wait)
    }
}

/// Whether `discovered` is named like a rotation of `live`. It must also be in the same directory,
/// or match a pattern.
fn may_be_copy(discovered: &DiscoveredFile, live: &Path) -> bool {
    let path = discovered.path();
    names::is_rotated_name(path, live)
        && (path.parent() == live.parent() || discovered.handle.entry.is_match)
}
