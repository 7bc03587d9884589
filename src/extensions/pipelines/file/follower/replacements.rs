//! Files that were replaced by a copy of themselves, as `rsync` and editors do it.
//!
//! A new file takes over the position of one that has left its name, if it begins with what was read
//! of that one, and was not merely created again. The original stays open, because a writer may still
//! append to it.

use super::Follower;
use crate::error::Error;
use crate::file::failure;
use crate::file::found::Found;
use crate::file::lineage::Times;
use crate::file::names::{self, Entry};
use crate::file::position::{self, FileId, Mark, Position};
use crate::file::tail::Tail;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

const COMPARED_BYTES: usize = 1024 * 1024;

type Listed = BTreeMap<FileId, Entry>;

impl Follower {
    /// Follows the copies among `new`, which is sorted by age, and returns the other files.
    pub(super) fn without_replacements(
        &mut self,
        new: Vec<Found>,
        listed: &Listed,
    ) -> Result<Vec<Found>, Error> {
        // A copy may have the inode of another file's original, so all positions are taken first.
        let inherited: Vec<_> = new.iter().map(|found| self.take_gone(found, listed)).collect();
        let mut kept: Vec<Found> = Vec::new();
        for (found, position) in new.into_iter().zip(inherited) {
            let failed = |error| failure("read", found.path(), &error);
            let position = match position {
                None => self.take_open(&found, listed).map_err(failed)?,
                inherited => inherited,
            };
            if let Some(position) = position {
                self.follow(found, position);
            } else {
                // Several copies can come and go during an outage, and the last has all lines.
                kept.retain(|earlier| {
                    listed.contains_key(&earlier.id())
                        || earlier.handle.entry != found.handle.entry
                        || !is_start_of(earlier.file(), earlier.metadata.len(), found.file())
                        || !Times::of(&found.metadata)
                            .is_copy(times_of(earlier.file()), earlier.metadata.len())
                });
                kept.push(found);
            }
        }
        Ok(kept)
    }

    /// Takes the position of the original of `copy`, if that vanished while no instance had it
    /// open.
    fn take_gone(&mut self, copy: &Found, listed: &Listed) -> Option<Position> {
        let originals = self.absent.iter().filter(|(_, (position, _))| {
            position.mark.offset > 0
                && !position.is_closed
                && !position.is_below(&self.unreadable)
                && may_replace(copy, position, listed)
                && !is_created_again(copy, position, None, position.mark.offset)
                && position.is_continued_in(copy.file()).unwrap_or(false)
        });
        let (&id, _) = originals.max_by_key(|(_, (position, _))| position.mark.offset)?;
        self.changes.insert(id.key(), None);
        self.absent.remove(&id).map(|(position, _)| position)
    }

    /// Returns the position of the open original of `copy`. The original then skips the lines that
    /// both files have.
    fn take_open(&mut self, copy: &Found, listed: &Listed) -> io::Result<Option<Position>> {
        let originals = self.open_originals(copy, listed).filter(|tail| {
            // Without a line that was read, only the whole content is evidence.
            let read = tail.position.mark.offset;
            let shared = if read > 0 { read } else { tail.stamp.size };
            shared > 0
                && (read > 0 || is_start_of(&tail.file, shared, copy.file()))
                && !is_created_again(copy, &tail.position, times_of(&tail.file), shared)
                && tail.position.is_continued_in(copy.file()).unwrap_or(false)
        });
        let id = originals.max_by_key(|tail| tail.position.mark.offset).map(|tail| tail.id);
        let Some(tail) = id.and_then(|id| self.tails.get_mut(&id)) else { return Ok(None) };
        let inherited = tail.position.clone();
        let shared_end = shared_end(&tail.file, copy.file(), inherited.mark.offset)?;
        if let Some(mark) = Mark::at(&tail.file, shared_end)?.filter(|mark| *mark != inherited.mark)
        {
            tail.position = Position {
                mark,
                crc: None,
                open_bytes: 0,
                in_long_line: false,
                ..inherited.clone()
            };
        }
        tail.position.is_replaced = true;
        self.changes.extend([tail.store()]);
        Ok(Some(inherited))
    }

    fn open_originals<'a>(
        &'a self,
        copy: &'a Found,
        listed: &'a Listed,
    ) -> impl Iterator<Item = &'a Tail> {
        // A backup such as `app.log~` that was made while no instance ran is open under its new name.
        let had_the_name = move |tail: &Tail| {
            let committed = self.committed.borrow();
            let stored = committed.get(&tail.id.key()).filter(|_| !self.has_scanned);
            stored
                .and_then(|json| serde_json::from_value::<Position>(json.clone()).ok())
                .is_some_and(|stored| may_replace(copy, &stored, listed))
        };
        self.tails.values().filter(move |tail| {
            !listed.contains_key(&tail.id)
                && !tail.is_unpacked
                && tail.archive.is_none()
                && (may_replace(copy, &tail.position, listed) || had_the_name(tail))
        })
    }
}

/// Whether `copy` has the name of the original, or a rotated name of the same log. A log that is
/// rotated on another machine arrives as such copies.
fn may_replace(copy: &Found, original: &Position, listed: &Listed) -> bool {
    let entry = &copy.handle.entry;
    let is_rotation_of = |log: &Path| {
        log == names::log_of(Path::new(&original.path))
            && (!entry.is_match || listed.values().any(|live| live.path == log))
    };
    !copy.is_unpacked
        && !original.is_replaced
        && (original.entry().location() == entry.location()
            || names::base_of(&entry.path).is_some_and(|log| is_rotation_of(&log)))
}

/// Whether `found` is a new log that only begins as its predecessor did. Under a rotated
/// name of the original, it can only be a copy.
fn is_created_again(
    found: &Found,
    original: &Position,
    times: Option<Times>,
    shared_bytes: u64,
) -> bool {
    let is_rotated = names::base_of(found.path()).is_some()
        && original.entry().location() != found.handle.entry.location();
    !is_rotated && !Times::of(&found.metadata).is_copy(times, shared_bytes)
}

fn times_of(file: &File) -> Option<Times> {
    file.metadata().ok().as_ref().map(Times::of)
}

/// Whether `whole` begins with the first `size` bytes of `part`, by their first and last ones.
fn is_start_of(part: &File, size: u64, whole: &File) -> bool {
    matches!(Mark::at(part, size), Ok(Some(end)) if end.fits(whole).unwrap_or(false))
}

/// Where the lines of `original` after `start` stop being those of `copy`.
fn shared_end(original: &File, copy: &File, start: u64) -> io::Result<u64> {
    let mut offset = start;
    let mut line_end = start;
    loop {
        let own = position::read(original, offset, COMPARED_BYTES)?;
        if own.is_empty() {
            return Ok(offset);
        }
        let other = position::read(copy, offset, own.len())?;
        let same = own.iter().zip(&other).take_while(|(own, other)| own == other).count();
        if let Some(newline) = memchr::memrchr(b'\n', &own[..same]) {
            line_end = offset + newline as u64 + 1;
        }
        if same < own.len() {
            return Ok(line_end);
        }
        offset += same as u64;
    }
}
