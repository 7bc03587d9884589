//! How the file source continues in files that were replaced by a copy of themselves, as `rsync`
//! and editors do it.
//!
//! A new file, the *copy*, takes over the read position of the *original*, the file that it has
//! replaced. The copy must begin with what was read of the original, and must not be a fresh file
//! that merely starts with the same lines. The original stays open, because a writer may still
//! append to it.

use super::Follower;
use crate::error::Error;
use crate::file::copy_detection::FileTimes;
use crate::file::discovered::DiscoveredFile;
use crate::file::failure;
use crate::file::names::{self, Entry};
use crate::file::position::{self, FileId, Mark, Position};
use crate::file::tail::Tail;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

/// How many bytes of two files are compared at a time.
const COMPARED_BYTES: usize = 1024 * 1024;

/// The files that the latest directory listing found.
type Listed = BTreeMap<FileId, Entry>;

impl Follower {
    /// Starts to follow (read) each copy among `new` from its original's position, and returns the
    /// other files. `new` is sorted by age.
    pub(super) fn without_replacements(
        &mut self,
        new: Vec<DiscoveredFile>,
        listed: &Listed,
    ) -> Result<Vec<DiscoveredFile>, Error> {
        // Positions are stored by inode, and the file system reuses inodes. If the copy of `a.log`
        // got the inode of the deleted `b.log`, following it would overwrite the position that the
        // copy of `b.log` needs. So all copies take their originals' positions before any is
        // followed.
        let inherited: Vec<_> = new
            .iter()
            .map(|discovered| self.take_position_of_absent_original(discovered, listed))
            .collect();
        let mut kept: Vec<DiscoveredFile> = Vec::new();
        for (discovered, position) in new.into_iter().zip(inherited) {
            let failed = |error| failure("read", discovered.path(), &error);
            let position = match position {
                None => self.take_position_of_open_original(&discovered, listed).map_err(failed)?,
                inherited => inherited,
            };
            if let Some(position) = position {
                self.follow(discovered, position);
            } else {
                // A file can be replaced several times before any version of it is read. The last
                // version has all lines, so the earlier ones are dropped, or their lines would be
                // sent twice.
                kept.retain(|earlier| {
                    listed.contains_key(&earlier.id())
                        || earlier.handle.entry != discovered.handle.entry
                        || !is_start_of(earlier.file(), earlier.metadata.len(), discovered.file())
                        || !FileTimes::of(&discovered.metadata)
                            .is_copy(times_of(earlier.file()), earlier.metadata.len())
                });
                kept.push(discovered);
            }
        }
        Ok(kept)
    }

    /// Removes and returns the stored position of the original of `copy`. This covers an original
    /// that vanished while no instance of the pipeline had it open.
    fn take_position_of_absent_original(
        &mut self,
        copy: &DiscoveredFile,
        listed: &Listed,
    ) -> Option<Position> {
        let originals = self.absent_positions.iter().filter(|(_, (position, _))| {
            position.mark.offset > 0
                && !position.is_closed
                && !position.is_below(&self.unreadable)
                && may_replace(copy, position, listed)
                && !is_created_again(copy, position, None, position.mark.offset)
                && position.is_continued_in(copy.file()).unwrap_or(false)
        });
        let (&id, _) = originals.max_by_key(|(_, (position, _))| position.mark.offset)?;
        self.changes.insert(id.key(), None);
        self.absent_positions.remove(&id).map(|(position, _)| position)
    }

    /// Returns the position of the open original of `copy`. The original then skips the lines that
    /// both files have.
    fn take_position_of_open_original(
        &mut self,
        copy: &DiscoveredFile,
        listed: &Listed,
    ) -> io::Result<Option<Position>> {
        let originals = self.open_originals(copy, listed).filter(|tail| {
            // If nothing was read of the original yet, the copy must begin with its whole content.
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
        self.changes.extend([tail.position_to_store()]);
        Ok(Some(inherited))
    }

    /// The files that are open and being followed (`Tail`), that are no longer listed, and that
    /// `copy` may have replaced, judging by their names.
    fn open_originals<'a>(
        &'a self,
        copy: &'a DiscoveredFile,
        listed: &'a Listed,
    ) -> impl Iterator<Item = &'a Tail> {
        // In the first scan, the name in the committed position counts too. An editor may have
        // renamed the original to a backup such as `app.log~` while the pipeline was stopped, and
        // it is now open under that name.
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

/// Whether `copy` has the name of the original, or a rotated name of the same log, such as
/// `app.log.1` for `app.log`. If a log is rotated on another machine and then synced here, the
/// lines of the original arrive in a new file with the rotated name.
fn may_replace(copy: &DiscoveredFile, original: &Position, listed: &Listed) -> bool {
    let entry = &copy.handle.entry;
    let is_rotation_of = |log: &Path| {
        log == names::path_before_rotation(Path::new(&original.path))
            && (!entry.is_match || listed.values().any(|live| live.path == log))
    };
    !copy.is_unpacked
        && !original.is_replaced
        && (original.entry().location() == entry.location()
            || names::base_of(&entry.path).is_some_and(|log| is_rotation_of(&log)))
}

/// Whether `discovered` is a fresh file that merely starts with the same lines as the original,
/// judging by the files' timestamps. A file that has a rotated name of the original never counts as
/// new.
fn is_created_again(
    discovered: &DiscoveredFile,
    original: &Position,
    times: Option<FileTimes>,
    shared_bytes: u64,
) -> bool {
    let is_rotated = names::base_of(discovered.path()).is_some()
        && original.entry().location() != discovered.handle.entry.location();
    !is_rotated && !FileTimes::of(&discovered.metadata).is_copy(times, shared_bytes)
}

fn times_of(file: &File) -> Option<FileTimes> {
    file.metadata().ok().as_ref().map(FileTimes::of)
}

/// Whether `whole` begins with the first `size` bytes of `part`. Only the start and the end of that
/// range are compared, by checksums.
fn is_start_of(part: &File, size: u64, whole: &File) -> bool {
    matches!(Mark::at(part, size), Ok(Some(end)) if end.is_present_in(whole).unwrap_or(false))
}

/// Compares the two files from `start` on. Returns the end of the last line that they share, or the
/// end of `original` if `copy` has all of it.
fn shared_end(original: &File, copy: &File, start: u64) -> io::Result<u64> {
    let mut offset = start;
    let mut line_end = start;
    loop {
        let from_original = position::read(original, offset, COMPARED_BYTES)?;
        if from_original.is_empty() {
            return Ok(offset);
        }
        let other = position::read(copy, offset, from_original.len())?;
        let same = from_original
            .iter()
            .zip(&other)
            .take_while(|(from_original, other)| from_original == other)
            .count();
        if let Some(newline) = memchr::memrchr(b'\n', &from_original[..same]) {
            line_end = offset + newline as u64 + 1;
        }
        if same < from_original.len() {
            return Ok(line_end);
        }
        offset += same as u64;
    }
}
