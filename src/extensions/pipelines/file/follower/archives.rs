//! Decides which lines of each new *archive*, a rotated file that gzip has compressed, the file
//! source has yet to read.
//!
//! To *follow* a file is to read it from a position onwards. An archive's *original* is the file
//! that it was compressed from. Its *key* identifies it among the stored positions, and is stored
//! once the archive needs no more reading. A `Mark` is an offset with checksums, by which the same
//! content is recognised in another file.

use super::discover::Scan;
use super::{Follower, SkippedHistory};
use crate::file::archive::{self, Archive};
use crate::file::discovered::DiscoveredFile;
use crate::file::names::{self, Entry};
use crate::file::position::{Mark, Position};
use crate::file::tail::FileStamp;
use purlin_base::ordered::SortDyn as _;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

/// Time before an archive that could not be unpacked is tried again.
const ARCHIVE_RETRY_MS: u64 = 60_000;

impl Follower {
    /// Follows each archive whose original was partly read, from that file's position. Archives of
    /// files that were never seen are unpacked and added to `scan.new`.
    pub(super) fn open_archives(&mut self, scan: &mut Scan) {
        let retry = Duration::from_millis(ARCHIVE_RETRY_MS);
        self.broken_archives.retain(|_, (failed_at, _)| failed_at.elapsed() < retry);
        for entry in std::mem::take(&mut scan.archives) {
            if let Err(cause) = self.open_archive(&entry) {
                scan.unreadable.insert(entry.location().to_owned(), cause);
            }
        }
        // The unknown archives are those that are open, but are neither finished, nor broken, nor
        // linked to a followed file (a "tail").
        let mut unknown: Vec<(String, Archive)> = {
            let committed = self.committed.borrow();
            let mut open = self.open_files.lock();
            open.archives.retain(|key, _| !committed.contains_key(key));
            let attached: BTreeSet<&String> =
                self.tails.values().filter_map(|tail| tail.archive.as_ref()).collect();
            let unknown = open.archives.iter().filter(|(key, _)| {
                !self.archives.contains_key(*key)
                    && !self.broken_archives.contains_key(*key)
                    && !attached.contains(key)
            });
            unknown.map(|(key, archive)| (key.clone(), archive.clone())).collect()
        };
        unknown.sort_dyn_by_key(|(_, archive)| FileStamp::of(&archive.metadata).modified_ns);
        let mut resumed = Vec::new();
        for (key, archive) in unknown {
            match self.read_archive(&archive, &mut scan.new) {
                Ok(discovered) => resumed.extend(discovered),
                Err(error) => {
                    scan.unreadable.insert(archive.entry.location().to_owned(), error.to_string());
                    self.broken_archives.insert(key, (Instant::now(), error.to_string()));
                }
            }
        }
        // The partly read archives are followed only now. Positions are stored by inode, and an
        // unpacked temporary file may reuse the inode of a deleted file. Following it earlier would
        // overwrite the deleted file's position, which another archive may still need.
        for (discovered, position) in resumed {
            self.follow(discovered, position);
        }
    }

    /// Opens a listed archive, unless it needs no reading. An error says why it cannot be read.
    fn open_archive(&mut self, entry: &Entry) -> Result<(), String> {
        let Ok(metadata) = entry.location().metadata() else { return Ok(()) };
        let key = archive::key(&metadata);
        let is_open = self.open_files.lock().archives.contains_key(&key);
        // `archives` has the archives that need no more reading. `history` says whether this scan
        // skips rotated files because they predate the pipeline.
        if let Some(listed_at) = self.archives.get_mut(&key) {
            *listed_at = Instant::now();
        } else if self.history != SkippedHistory::None {
            self.skip_archive(key, entry.location());
        } else if let Some((_, cause)) = self.broken_archives.get(&key) {
            return Err(cause.clone());
        } else if !is_open
            && let Some(archive) = Archive::open(entry).map_err(|error| error.to_string())?
        {
            self.open_files.lock().archives.entry(archive.key()).or_insert(archive);
        }
        Ok(())
    }

    /// Finds out what an archive has left to read. If its original was partly read, returns the
    /// unpacked file and the position to continue at. If none of it was read, adds the unpacked
    /// file to `new`.
    fn read_archive(
        &mut self,
        archive: &Archive,
        new: &mut Vec<DiscoveredFile>,
    ) -> io::Result<Option<(DiscoveredFile, Position)>> {
        let key = archive.key();
        let location = archive.entry.location();
        if self.link_archive(&key, new, &|file| archive.resembles(file)) {
            return Ok(None);
        }
        if self.history != SkippedHistory::None {
            self.skip_archive(key, location);
            return Ok(None);
        }
        let discovered = archive.unpack()?;
        let end = Mark::at(discovered.file(), discovered.metadata.len())?.unwrap_or_default();
        // The open files are compared again, now ignoring their size, because a writer may have
        // appended to the original after its compression.
        if end.offset > 0
            && self.link_archive(&key, new, &|file| end.is_present_in(file).unwrap_or(false))
        {
            return Ok(None);
        }
        // `absent_positions` has the positions of files that are not open, such as a deleted
        // original. Inserting `None` into `changes` removes a stored position.
        let read = self.absent_positions.iter().map(|(id, (position, _))| (position.mark, *id));
        let read = read.filter(|(mark, _)| mark.offset > 0);
        let original = read
            .filter(|(mark, _)| mark.is_present_in(discovered.file()).unwrap_or(false))
            .max_by_key(|(mark, _)| mark.offset);
        // A file that was empty when last seen has no content to be recognised by, so its position
        // is matched by the log's name, and removed.
        let log = names::path_before_rotation(discovered.path());
        let was_empty = self.absent_positions.iter().find(|(_, (position, _))| {
            position.mark.offset == 0
                && names::path_before_rotation(Path::new(&position.path)) == log
        });
        if let Some(id) = was_empty.map(|(id, _)| *id).filter(|_| original.is_none()) {
            self.changes.insert(id.key(), None);
            self.absent_positions.remove(&id);
        }
        let position = original.and_then(|(_, id)| {
            self.changes.insert(id.key(), None);
            self.absent_positions.remove(&id)
        });
        match position {
            Some((position, _)) if position.mark != end => return Ok(Some((discovered, position))),
            None if end.offset > 0 => new.push(discovered),
            _ => self.skip_archive(key, location),
        }
        Ok(None)
    }

    /// Looks among the open files for the deleted one that the archive was made from, and notes the
    /// archive's key on it. Returns whether it was found.
    fn link_archive(
        &mut self,
        key: &str,
        new: &mut [DiscoveredFile],
        has_content: &dyn Fn(&File) -> bool,
    ) -> bool {
        let followed = self.tails.values_mut().map(|tail| (&tail.file, &mut tail.archive));
        let discovered =
            new.iter_mut().map(|discovered| (&discovered.handle.file, &mut discovered.archive));
        let is_deleted = |file: &File| file.metadata().is_ok_and(|at| at.nlink() == 0);
        for (file, archive) in followed.chain(discovered) {
            if archive.is_none() && is_deleted(file) && has_content(file) {
                *archive = Some(key.to_owned());
                return true;
            }
        }
        false
    }

    /// Stores that an archive has nothing to read.
    pub(super) fn skip_archive(&mut self, key: String, path: &Path) {
        let position = serde_json::json!({ "path": path.display().to_string() });
        self.changes.insert(key.clone(), Some(position));
        self.archives.insert(key, Instant::now());
    }
}
