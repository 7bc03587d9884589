//! Follows a set of files by polling: finds new ones, and keeps track of renames and truncations.
//!
//! Files are read in rounds: each up to its size at the start of the round, rotated files first
//! and oldest first. That keeps the lines of one log in order, and no busy file starves the others.
//!
//! A file stays open until its position is committed, so that its deletion loses nothing.

use super::names::{self, Glob};
use super::position::{self, FileId, Mark, Position};
use super::tail::{Read, Stamp, Tail};
use super::{directory_of, failure};
use crate::connect::connector::{Batch, Context, PositionChanges, Positions};
use crate::connect::error::Error;
use crate::connect::report::lock;
use crate::limits::connect as limits;
use rustix::fs::OFlags;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{DirEntryExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Stored by the first scan. Rotated files from before that scan are not read.
const STARTED_KEY: &str = "started";

/// A rename can hide a file from a directory listing, so a listing with news is repeated.
const LISTINGS_MAX: usize = 5;

/// The open files. They outlive a [`Follower`], which ends with every outage.
pub(super) type OpenFiles = Arc<Mutex<BTreeMap<FileId, (Arc<File>, PathBuf)>>>;

/// A file that a scan found, and that is not followed yet.
struct Found {
    file: Arc<File>,
    metadata: Metadata,
    path: PathBuf,
    is_match: bool,
    peeked: Mark,
}

pub(super) struct Follower {
    globs: Vec<Glob>,
    rotate_wait: Duration,
    context: Context,
    committed: watch::Receiver<Positions>,
    open_files: OpenFiles,
    tails: BTreeMap<FileId, Tail>,
    /// Positions of files that are not open, and since when.
    absent: BTreeMap<FileId, (Position, Instant)>,
    /// Open files without a position, for the next listing. They may be deleted by now.
    carried: Vec<Found>,
    /// Apparent copies of followed files, with their last change.
    copies: BTreeMap<FileId, (Stamp, Instant)>,
    /// Files of the current round, with the size up to which each is read.
    round: VecDeque<(FileId, u64)>,
    /// Positions that a scan has changed.
    changes: PositionChanges,
    is_first_scan: bool,
    scan_due: Instant,
}

impl Follower {
    pub(super) fn open(
        globs: Vec<Glob>,
        rotate_wait: Duration,
        context: Context,
        committed: watch::Receiver<Positions>,
        open_files: OpenFiles,
    ) -> Result<Self, Error> {
        let stored = committed.borrow().clone();
        let mut follower = Self {
            globs,
            rotate_wait,
            context,
            committed,
            open_files,
            tails: BTreeMap::new(),
            absent: BTreeMap::new(),
            carried: Vec::new(),
            copies: BTreeMap::new(),
            round: VecDeque::new(),
            changes: PositionChanges::new(),
            is_first_scan: !stored.contains_key(STARTED_KEY),
            scan_due: Instant::now(),
        };
        for (key, json) in stored {
            let Some(id) = FileId::from_key(&key) else { continue };
            let position = serde_json::from_value(json).map_err(|error| {
                Error::Fatal(format!("the stored position {key} is malformed: {error}"))
            })?;
            follower.absent.insert(id, (position, Instant::now()));
        }
        follower.resume()?;
        Ok(follower)
    }

    /// Reopens the files of the last attempt, and those that were renamed while no instance ran.
    fn resume(&mut self) -> Result<(), Error> {
        let still_open = lock(&self.open_files).clone();
        for (file, path) in still_open.into_values() {
            let metadata = file.metadata().map_err(|error| failure("read", &path, &error))?;
            let peeked = Mark::peek(&file).map_err(|error| failure("read", &path, &error))?;
            let found = Found { file, metadata, path, is_match: true, peeked };
            match self.recall(&found) {
                Some(position) => self.follow(found, position),
                None => {
                    lock(&self.open_files).remove(&FileId::of(&found.metadata));
                    self.carried.push(found);
                }
            }
        }
        let inodes: BTreeSet<u64> = self.absent.keys().map(|id| id.inode).collect();
        let paths: BTreeSet<PathBuf> =
            self.absent.values().map(|(at, _)| PathBuf::from(&at.path)).collect();
        let directories: BTreeSet<&Path> = paths.iter().map(|path| directory_of(path)).collect();
        let entries = directories.into_iter().flat_map(fs::read_dir).flatten().flatten();
        let renamed =
            entries.filter(|entry| inodes.contains(&entry.ino())).map(|entry| entry.path());
        let renamed = renamed.filter(|path| !names::is_compressed(path));
        for path in paths.iter().cloned().chain(renamed) {
            // Without a birth time, only the content tells a renamed file from a stranger.
            if let Ok(Some(found)) = open_file(&path, true)
                && let Some((stored, _)) = self.absent.get(&FileId::of(&found.metadata))
                && (paths.contains(&path) || stored.mark.fits(&found.file).unwrap_or(false))
                && let Some(position) = self.recall(&found)
            {
                self.follow(found, position);
            }
        }
        for (Position { path, mark, .. }, _) in self.absent.values() {
            // Rotated files are deleted routinely, long after they were read.
            if names::base_of(Path::new(path)).is_none() {
                tracing::warn!(
                    "the former {path} is gone; lines after byte {} are lost, if it had any",
                    mark.offset
                );
            }
        }
        Ok(())
    }

    /// The next lines or changed positions; an empty batch at the end of a round.
    pub(super) fn next(&mut self) -> Result<Batch, Error> {
        let mut has_scanned = false;
        loop {
            if !has_scanned && (self.round.is_empty() || Instant::now() >= self.scan_due) {
                self.scan()?;
                has_scanned = true;
            }
            if !self.changes.is_empty() {
                return Ok(Batch {
                    positions: std::mem::take(&mut self.changes),
                    ..Batch::default()
                });
            }
            let Some(&(id, end)) = self.round.front() else { return Ok(Batch::default()) };
            let Some(tail) = self.tails.get_mut(&id).filter(|tail| tail.position.mark.offset < end)
            else {
                self.round.pop_front();
                continue;
            };
            let is_complete = is_complete(tail, self.rotate_wait);
            let read = tail.read(self.context.record_bytes_max, is_complete);
            match read.map_err(|error| failure("read", &tail.path, &error))? {
                Read::Batch(batch) => return Ok(batch),
                Read::End => drop(self.round.pop_front()),
                Read::Truncated => {
                    self.round.clear();
                    has_scanned = false;
                }
            }
        }
    }

    /// Between rounds: when the next scan is due.
    pub(super) fn idle_until(&self) -> Option<Instant> {
        self.round.is_empty().then_some(self.scan_due)
    }

    fn scan(&mut self) -> Result<(), Error> {
        let started = Instant::now();
        let mut truncated = self.find_truncated()?;
        let mut new = self.discover()?;
        // The listing must follow each truncation, to have the copy that was made before it.
        for _ in 0..LISTINGS_MAX {
            let later = self.find_truncated()?;
            if later.is_subset(&truncated) {
                break;
            }
            truncated.extend(later);
            self.carried = new;
            new = self.discover()?;
        }
        for id in truncated {
            self.restart(id, &mut new)?;
        }
        self.copies.retain(|id, _| new.iter().any(|found| FileId::of(&found.metadata) == *id));
        let mut accepted = Vec::new();
        for found in new {
            let is_copy = self.is_pending_copy(&found);
            if !is_copy.map_err(|error| failure("read", &found.path, &error))? {
                accepted.push(found);
            }
        }
        for found in accepted {
            let is_history = self.is_first_scan && !found.is_match;
            let position = if is_history { position_at_end(&found)? } else { Position::default() };
            self.follow(found, position);
        }
        if std::mem::take(&mut self.is_first_scan) {
            self.changes.insert(STARTED_KEY.to_owned(), Some(true.into()));
        }
        self.close_finished();
        if self.round.is_empty() {
            self.plan_round()?;
        }
        let report = &self.context.report;
        report.set_lag_bytes(self.tails.values().map(Tail::unread_bytes).sum());
        report.set_gauge("open_files", "Files that the source follows", self.tails.len() as u64);
        // With many files, scans take at most a tenth of the time.
        self.scan_due =
            Instant::now() + Duration::from_millis(limits::POLL_MS).max(10 * started.elapsed());
        Ok(())
    }

    fn find_truncated(&mut self) -> Result<BTreeSet<FileId>, Error> {
        let mut truncated = BTreeSet::new();
        for tail in self.tails.values_mut() {
            if tail.is_truncated().map_err(|error| failure("read", &tail.path, &error))? {
                truncated.insert(tail.id);
            }
        }
        Ok(truncated)
    }

    /// Lists the files, updates those that are followed, and returns the others, oldest first.
    fn discover(&mut self) -> Result<Vec<Found>, Error> {
        let mut new: BTreeMap<FileId, Found> =
            self.carried.drain(..).map(|found| (FileId::of(&found.metadata), found)).collect();
        let mut listed: BTreeMap<FileId, (PathBuf, bool)> = BTreeMap::new();
        for _ in 0..LISTINGS_MAX {
            let mut has_news = false;
            listed.clear();
            for (path, is_match) in names::list(&self.globs)? {
                let id = match fs::metadata(&path) {
                    Ok(metadata) if metadata.is_file() => FileId::of(&metadata),
                    Err(error) if error.kind() != io::ErrorKind::NotFound && is_match => {
                        return Err(failure("read", &path, &error));
                    }
                    _ => continue,
                };
                // Links give a file several names, but it has one reader.
                if listed.get(&id).is_none_or(|(_, was_match)| is_match && !was_match) {
                    listed.insert(id, (path.clone(), is_match));
                }
                if !self.tails.contains_key(&id) && !new.contains_key(&id) {
                    has_news = true;
                    let opened = match open_file(&path, is_match) {
                        Err(error)
                            if error.kind() == io::ErrorKind::PermissionDenied && !is_match =>
                        {
                            None
                        }
                        opened => opened.map_err(|error| failure("open", &path, &error))?,
                    };
                    new.extend(opened.map(|found| (FileId::of(&found.metadata), found)));
                }
            }
            if !has_news {
                break;
            }
        }
        let mut unknown = Vec::new();
        for (id, mut found) in new {
            if let Some((path, is_match)) = listed.get(&id) {
                (found.path, found.is_match) = (path.clone(), *is_match);
            }
            if self.tails.contains_key(&id) {
                continue;
            }
            match self.recall(&found) {
                Some(position) => self.follow(found, position),
                None => unknown.push(found),
            }
        }
        self.update_names(&listed);
        unknown.sort_by_key(|found| {
            age(Stamp::of(&found.metadata), position::born_ns(&found.metadata), &found.path)
        });
        Ok(unknown)
    }

    fn update_names(&mut self, listed: &BTreeMap<FileId, (PathBuf, bool)>) {
        let paths: BTreeSet<&Path> = listed.values().map(|(path, _)| path.as_path()).collect();
        for tail in self.tails.values_mut() {
            let found = listed.get(&tail.id);
            tail.is_listed = found.is_some();
            let is_live = found.is_some_and(|(path, is_match)| {
                *is_match
                    && !names::base_of(path).is_some_and(|base| paths.contains(base.as_path()))
            });
            tail.retired_at = (!is_live).then(|| tail.retired_at.unwrap_or_else(Instant::now));
            if let Some((path, _)) = found.filter(|(path, _)| *path != tail.path) {
                tail.path.clone_from(path);
                tail.position.path = path.display().to_string();
                self.changes.insert(tail.id.key(), Some(tail.position.to_json()));
            }
        }
    }

    /// Takes the stored position of a file, if it has one.
    fn recall(&mut self, found: &Found) -> Option<Position> {
        let id = FileId::of(&found.metadata);
        // Device numbers can change with a reboot or a new mount.
        let moved = |(old, (stored, _)): (&FileId, &(Position, Instant))| {
            (old.inode == id.inode
                && stored.mark.offset > 0
                && stored.mark.fits(&found.file).ok()?)
            .then_some(*old)
        };
        let old =
            if self.absent.contains_key(&id) { id } else { self.absent.iter().find_map(moved)? };
        if !self.absent.get(&old)?.0.is_born_with(&found.metadata) {
            return None;
        }
        if old != id {
            self.changes.insert(old.key(), None);
        }
        self.absent.remove(&old).map(|(position, _)| position)
    }

    fn follow(&mut self, found: Found, position: Position) {
        let Found { file, metadata, path, is_match, peeked } = found;
        let (shown, born_ns) = (path.display().to_string(), position::born_ns(&metadata));
        let mut tail =
            Tail::new(file, &metadata, path, Position { path: shown, born_ns, ..position }, peeked);
        tail.is_listed = true;
        // `update_names` refines this with the next scan.
        tail.retired_at = (!is_match).then(Instant::now);
        let (key, json) = (tail.id.key(), tail.position.to_json());
        if self.committed.borrow().get(&key) != Some(&json) || self.changes.contains_key(&key) {
            self.changes.insert(key, Some(json));
        }
        self.absent.remove(&tail.id);
        lock(&self.open_files).insert(tail.id, (tail.file.clone(), tail.path.clone()));
        self.tails.insert(tail.id, tail);
    }

    /// Reads a truncated file from its start. After `copytruncate`, the copy inherits the position.
    fn restart(&mut self, id: FileId, new: &mut Vec<Found>) -> Result<(), Error> {
        let tail = self.tails.get_mut(&id).expect("invariant: a scan closes files last");
        let (old, path) = (tail.position.clone(), tail.path.clone());
        (tail.position.mark, tail.position.in_long_line) = (Mark::default(), false);
        tail.is_waiting = false;
        self.changes.insert(id.key(), Some(tail.position.to_json()));
        self.round.clear();
        let report = &self.context.report;
        let count = report.status().gauges.get("file_truncations").copied().unwrap_or(0);
        report.set_gauge("file_truncations", "Truncations since the instance started", count + 1);
        if old.mark.offset == 0 {
            return Ok(());
        }
        // The truncated file may have been renamed since.
        let names = [names::base_of(&path), Some(path)];
        let is_rotated = |found: &Found| {
            names::base_of(&found.path).is_some_and(|base| names.contains(&Some(base)))
        };
        let fits = |found: &Found| is_rotated(found) && old.mark.fits(&found.file).unwrap_or(false);
        // A copy that was made before the last lines were read has nothing new.
        let is_behind = |found: &Found| {
            is_rotated(found)
                && found.metadata.len() < old.mark.offset
                && old.mark.may_start_as(&found.file)
        };
        if let Some(index) = new.iter().position(fits) {
            self.follow(new.remove(index), old);
        } else if let Some(index) = new.iter().position(is_behind) {
            let copy = new.remove(index);
            let end = position_at_end(&copy)?;
            self.follow(copy, end);
        } else {
            tracing::warn!("{} was truncated or overwritten; reading it from the start", old.path);
        }
        Ok(())
    }

    /// Whether `found` looks like the first step of `copytruncate`, so that it has to wait for the second.
    fn is_pending_copy(&mut self, found: &Found) -> io::Result<bool> {
        let Some(base) = names::base_of(&found.path) else { return Ok(false) };
        let Some(live) = self.tails.values_mut().find(|tail| tail.is_listed && tail.path == base)
        else {
            return Ok(false);
        };
        let head = position::read(&found.file, 0, limits::FINGERPRINT_BYTES)?;
        let is_alike = position::read(&live.file, 0, head.len())? == head;
        if !live.is_intact()? {
            live.is_suspect = true;
            return Ok(true);
        }
        if !is_alike || self.is_first_scan {
            return Ok(false);
        }
        let stamp = Stamp::of(&found.metadata);
        let seen =
            self.copies.entry(FileId::of(&found.metadata)).or_insert((stamp, Instant::now()));
        if seen.0 != stamp {
            *seen = (stamp, Instant::now());
        }
        // A copy that no pattern matches is of interest only after a truncation.
        Ok(!found.is_match || seen.1.elapsed() < self.rotate_wait)
    }

    /// Closes files that are gone and fully committed, and forgets them after a while.
    fn close_finished(&mut self) {
        let committed = self.committed.borrow();
        let is_finished = |tail: &Tail| {
            !tail.is_listed
                && is_complete(tail, self.rotate_wait)
                && tail.unread_bytes() == 0
                && committed.get(&tail.id.key()) == Some(&tail.position.to_json())
        };
        let finished: Vec<FileId> =
            self.tails.values().filter(|tail| is_finished(tail)).map(|tail| tail.id).collect();
        for tail in finished.iter().filter_map(|id| self.tails.remove(id)) {
            lock(&self.open_files).remove(&tail.id);
            // A deleted file cannot return, and its inode will be reused.
            if tail.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0) {
                self.changes.insert(tail.id.key(), None);
            } else {
                self.absent.insert(tail.id, (tail.position, Instant::now()));
            }
        }
        self.absent.retain(|id, (_, since)| {
            let is_kept = since.elapsed() < Duration::from_millis(limits::FILE_REMEMBERED_MS);
            if !is_kept {
                self.changes.insert(id.key(), None);
            }
            is_kept
        });
    }

    /// Sizes are taken after the listing, so a rotated file's includes all that precedes its successor.
    fn plan_round(&mut self) -> Result<(), Error> {
        for tail in self.tails.values_mut() {
            tail.refresh().map_err(|error| failure("read", &tail.path, &error))?;
        }
        let paths: BTreeSet<&Path> = self.tails.values().map(|tail| tail.path.as_path()).collect();
        let has_lines = |tail: &&Tail| {
            tail.unread_bytes() > 0 && (!tail.is_waiting || is_complete(tail, self.rotate_wait))
        };
        let mut due: Vec<&Tail> = self.tails.values().filter(has_lines).collect();
        due.sort_by_cached_key(|tail| {
            let is_rotated = tail.retired_at.is_some()
                || names::base_of(&tail.path).is_some_and(|base| paths.contains(base.as_path()));
            (!is_rotated, age(tail.stamp, tail.position.born_ns, &tail.path))
        });
        self.round = due.iter().map(|tail| (tail.id, tail.stamp.size)).collect();
        Ok(())
    }
}

/// Whether the writer has left the file for good.
fn is_complete(tail: &Tail, rotate_wait: Duration) -> bool {
    tail.retired_at.is_some_and(|since| since.max(tail.changed_at).elapsed() >= rotate_wait)
}

/// Sorts the oldest file first, by its last write: a file is born before its copies, but has later
/// lines. Within a clock tick, a higher rotation number is older.
fn age(stamp: Stamp, born_ns: Option<u64>, path: &Path) -> impl Ord + use<> {
    (stamp.modified_ns, born_ns, Reverse((path.as_os_str().len(), path.to_owned())))
}

fn position_at_end(found: &Found) -> Result<Position, Error> {
    let mark = Mark::at(&found.file, found.metadata.len());
    let mark = mark.map_err(|error| failure("read", &found.path, &error))?;
    Ok(Position { mark: mark.unwrap_or_default(), ..Position::default() })
}

/// `None` unless `path` is a regular file by now.
fn open_file(path: &Path, is_match: bool) -> io::Result<Option<Found>> {
    // Opening a pipe would wait for its writer.
    let opened = File::options().read(true).custom_flags(OFlags::NONBLOCK.bits() as i32).open(path);
    let file = match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => Arc::new(opened?),
    };
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Ok(None);
    }
    let peeked = Mark::peek(&file)?;
    Ok(Some(Found { file, metadata, path: path.to_owned(), is_match, peeked }))
}
