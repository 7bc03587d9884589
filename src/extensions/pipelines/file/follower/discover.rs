//! Finds the files that a pipeline's file source is to *follow* (read as they grow), and gives each
//! its stored read position.
//!
//! A *tail* is the reader of one followed file. `absent_positions` has the stored positions whose
//! files have not been found yet. A position's `mark` has the byte offset, and can test whether a
//! file still holds the content that was read. A file is *rotated* once log rotation has moved it
//! aside.

use super::{Follower, LISTINGS_MAX};
use crate::error::Error;
use crate::file::discovered::{DiscoveredFile, Handle};
use crate::file::names::{self, Entry};
use crate::file::position::{FileId, Position};
use crate::file::{directory_of, failure};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// The result of listing the files that match the source's patterns.
#[derive(Default)]
pub(super) struct Scan {
    /// The open files that have no position.
    pub(super) new: Vec<DiscoveredFile>,
    /// All regular files that the listing found, with their names.
    pub(super) listed: BTreeMap<FileId, Entry>,
    /// The rotated files that gzip has compressed.
    pub(super) archives: Vec<Entry>,
    /// The paths that could not be read, each with the cause.
    pub(super) unreadable: BTreeMap<PathBuf, String>,
}

impl Follower {
    /// Resumes the files that were open before the last outage, and reopens those that have a
    /// stored position, even if they were renamed while the pipeline was not running.
    pub(super) fn resume(&mut self) -> Result<(), Error> {
        {
            let mut open = self.open_files.lock();
            let mut followed = std::mem::take(&mut open.followed);
            open.waiting.append(&mut followed);
        }
        for discovered in self.take_waiting()? {
            match self.take_stored_position(&discovered) {
                Some(position) => self.follow(discovered, position),
                None => self.without_position.push(discovered),
            }
        }
        let stored: BTreeMap<u64, Entry> = self
            .absent_positions
            .iter()
            .map(|(id, (position, _))| (id.inode, position.entry()))
            .collect();
        let directories: BTreeSet<&Path> =
            stored.values().map(|entry| directory_of(entry.location())).collect();
        let files = directories.into_iter().flat_map(fs::read_dir).flatten().flatten();
        let renamed = files.filter_map(|file| {
            let old = stored.get(&file.ino()).filter(|_| !names::is_compressed(&file.path()))?;
            Some(match old.target {
                Some(_) => Entry { target: Some(file.path()), ..old.clone() },
                None => Entry { path: file.path(), ..old.clone() },
            })
        });
        let unmoved = stored.values().map(|entry| (entry.clone(), true));
        for (entry, is_unmoved) in unmoved.chain(renamed.map(|entry| (entry, false))) {
            // A file that was found under another name must still have the content that was read.
            // Its inode may have been reused, and not every file system has birth times to show
            // that.
            if let Ok(Some(discovered)) = DiscoveredFile::open(&entry)
                && let Some((old, _)) = self.absent_positions.get(&discovered.id())
                && (is_unmoved || old.mark.is_present_in(discovered.file()).unwrap_or(false))
                && let Some(position) = self.take_stored_position(&discovered)
            {
                self.follow(discovered, position);
            }
        }
        Ok(())
    }

    /// Takes the files that were opened earlier, and that have no reader yet.
    fn take_waiting(&mut self) -> Result<Vec<DiscoveredFile>, Error> {
        let waiting = std::mem::take(&mut self.open_files.lock().waiting);
        let inspect = |handle: Handle| {
            let path = handle.entry.path.clone();
            DiscoveredFile::new(handle).map_err(|error| failure("read", &path, &error))
        };
        waiting.into_values().map(inspect).collect()
    }

    /// Lists the files, follows those that have a position, and returns the others.
    pub(super) fn discover(&mut self) -> Result<Scan, Error> {
        let waiting = self.take_waiting()?.into_iter();
        let mut new: BTreeMap<FileId, DiscoveredFile> = waiting
            .chain(self.without_position.drain(..))
            .map(|discovered| (discovered.id(), discovered))
            .collect();
        let mut scan = Scan::default();
        // The listing is repeated while it finds changes, because it can miss a file that is being
        // renamed.
        for _ in 0..LISTINGS_MAX {
            let names::Listing { files, archives, unreadable } = names::list(&self.options.globs)?;
            scan = Scan { archives, unreadable, ..Scan::default() };
            let mut has_changes = false;
            for entry in files {
                match self.open_listed(&entry, &mut scan.listed, &mut new) {
                    Ok(has_changed) => has_changes |= has_changed,
                    Err(error) => {
                        scan.unreadable.insert(entry.location().to_owned(), error.to_string());
                    }
                }
            }
            if !has_changes {
                break;
            }
        }
        for (id, mut discovered) in new {
            if self.tails.contains_key(&id) {
                continue;
            }
            if let Some(entry) = scan.listed.get(&id) {
                discovered.handle.entry = entry.clone();
            }
            match self.take_stored_position(&discovered) {
                Some(position) => self.follow(discovered, position),
                None => scan.new.push(discovered),
            }
        }
        Ok(scan)
    }

    /// Opens a listed file unless it is open. Returns whether the listing should be repeated,
    /// because the file is new or has vanished since it was listed.
    fn open_listed(
        &self,
        entry: &Entry,
        listed: &mut BTreeMap<FileId, Entry>,
        new: &mut BTreeMap<FileId, DiscoveredFile>,
    ) -> io::Result<bool> {
        let id = match fs::metadata(entry.location()) {
            Ok(metadata) if metadata.is_file() => FileId::of(&metadata),
            Ok(_) => return Ok(false),
            // The file has vanished since the listing. That means a rename or compression is under
            // way, unless it is a symbolic link, which may dangle for a long time.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // `target` is where a link points, and `is_match` says that a pattern matches.
                return Ok(entry.target.is_none() || !entry.is_match);
            }
            Err(error) => return Err(error),
        };
        let is_new = !self.tails.contains_key(&id) && !new.contains_key(&id);
        if is_new && let Some(discovered) = DiscoveredFile::open(entry)? {
            new.entry(discovered.id()).or_insert(discovered);
        }
        // Links give a file several names, but it has one reader.
        if listed.get(&id).is_none_or(|other| entry.is_match && !other.is_match) {
            listed.insert(id, entry.clone());
        }
        Ok(is_new)
    }

    /// Takes note of renames, and of which files are rotated.
    pub(super) fn update_names(&mut self, listed: &BTreeMap<FileId, Entry>) {
        let paths: BTreeSet<&Path> = listed.values().map(|entry| entry.path.as_path()).collect();
        for tail in self.tails.values_mut() {
            let entry = listed.get(&tail.id);
            if entry.is_none() && !tail.is_deleted && tail.position.is_below(&self.unreadable) {
                continue;
            }
            tail.is_listed = entry.is_some();
            let is_live = entry.is_some_and(|Entry { path, is_match, .. }| {
                *is_match
                    && !names::base_of(path).is_some_and(|base| paths.contains(base.as_path()))
            });
            tail.rotated_at = (!is_live).then(|| tail.rotated_at.unwrap_or_else(Instant::now));
            if let Some(entry) = entry
                && tail.position.set_name(entry)
            {
                tail.path.clone_from(&entry.path);
                self.changes.extend([tail.position_to_store()]);
                if let Some(handle) = self.open_files.lock().followed.get_mut(&tail.id) {
                    handle.entry = entry.clone();
                }
            }
        }
    }

    /// Takes the stored position of a file, if it has one.
    fn take_stored_position(&mut self, discovered: &DiscoveredFile) -> Option<Position> {
        let id = discovered.id();
        // A position under another device number is accepted if the inode and the content match,
        // because device numbers can change with a reboot or a new mount.
        let moved = |(old, (stored, _)): (&FileId, &(Position, Instant))| {
            (old.inode == id.inode
                && stored.mark.offset > 0
                && stored.mark.is_present_in(discovered.file()).ok()?)
            .then_some(*old)
        };
        let old = if self.absent_positions.contains_key(&id) {
            id
        } else {
            self.absent_positions.iter().find_map(moved)?
        };
        if !self.absent_positions.get(&old)?.0.has_birth_time_of(&discovered.metadata) {
            return None;
        }
        if old != id {
            self.changes.insert(old.key(), None);
        }
        self.absent_positions.remove(&old).map(|(position, _)| position)
    }
}
