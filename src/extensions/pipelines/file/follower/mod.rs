//! The *follower*, which reads the files of a pipeline's file source as they grow. It polls: each
//! *scan* finds new files, renames and truncations. A `Tail` is one file that is being read, an
//! *archive* is a rotated file that gzip has compressed, and a *log* is a file with its rotated
//! predecessors.
//!
//! Files are read in rounds: each up to its size at the start of the round, rotated files first
//! and oldest first. That keeps the lines of one log in order, and no busy file starves the others.
//!
//! A file stays open until its position is committed, so that its deletion loses nothing. Wherever
//! lines may have been lost all the same, the follower says so.

mod archives;
mod copies;
mod discover;
mod replacements;
mod unsent;

use super::background_opener::{self, OpenFiles};
use super::discovered::DiscoveredFile;
use super::multiline::JoinedRecord;
use super::names::{self, Entry, Glob};
use super::position::{FileId, Mark, Position};
use super::rows::Remainder;
use super::tail::{FileStamp, Framing, Read, Tail};
use super::{archive, failure};
use crate::connector::Batch;
use crate::error::Error;
use crate::positions::{PositionChanges, Positions};
use crate::record::Record;
use crate::report::Report;
use purlin_base::env::sync::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long the position of a file that has disappeared is kept, in case it returns.
const FILE_REMEMBERED_MS: u64 = 600_000;

/// The key of an entry that the pipeline's first scan stores among the positions. Files that were
/// rotated before that scan are not read.
const STARTED_KEY: &str = "started";

/// The value under `STARTED_KEY`. An earlier release (1691147) stored `true`, and listed neither
/// archives nor the rotated files beside a symbolic link's target.
const STARTED_VERSION: u32 = 2;

/// The most listings in one scan. A rename can hide a file from a directory listing, so a listing
/// that shows a change is repeated.
const LISTINGS_MAX: usize = 5;

/// The most files that the warning about unfinished records names.
const UNFINISHED_SHOWN_MAX: usize = 20;

/// What a follower is to read.
pub(super) struct Options {
    pub(super) globs: Arc<[Glob]>,
    /// How the files' bytes are divided into records.
    pub(super) framing: Framing,
}

/// Which rotated files the next scan skips, because they predate the pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SkippedHistory {
    /// All rotated files, because this is the pipeline's first scan.
    All,
    /// The rotated files that the earlier release did not list. See `STARTED_VERSION`.
    Unlisted,
    None,
}

pub(super) struct Follower {
    options: Options,
    /// The pipeline's status and metrics.
    report: Arc<Report>,
    /// The read positions that the pipeline has committed, by the key of each file.
    committed: watch::Receiver<Positions>,
    /// The handles of the open files. Every outage ends the follower, so the handles are kept
    /// outside it.
    open_files: Arc<Mutex<OpenFiles>>,
    tails: BTreeMap<FileId, Tail>,
    /// The positions of files that are not open, each with the time since which the file is absent.
    absent_positions: BTreeMap<FileId, (Position, Instant)>,
    /// The keys of the archives that need no reading, and when each was last listed.
    archives: BTreeMap<String, Instant>,
    /// Archives that could not be read: when, and why.
    broken_archives: BTreeMap<String, (Instant, String)>,
    /// Files that are open but have no read position yet. The next listing takes them over,
    /// although they may have been deleted by then.
    without_position: Vec<DiscoveredFile>,
    /// The files that look like copies of followed files, such as `copytruncate` makes, each with
    /// its last change.
    copies: BTreeMap<FileId, (FileStamp, Instant)>,
    /// The paths that the last scan could not read.
    unreadable: BTreeSet<PathBuf>,
    /// Files of the current round, with the size up to which each is read.
    round: VecDeque<(FileId, u64)>,
    /// The positions that a scan has changed, which the next batch passes on to be committed.
    changes: PositionChanges,
    /// Reports the CSV files that cannot be sent to their end.
    unsent: unsent::UnsentFiles,
    history: SkippedHistory,
    has_scanned: bool,
    scan_due: Instant,
}

impl Follower {
    pub(super) fn open(
        options: Options,
        report: Arc<Report>,
        committed: watch::Receiver<Positions>,
        open_files: Arc<Mutex<OpenFiles>>,
    ) -> Result<Self, Error> {
        let stored = committed.borrow().clone();
        let mut follower = Self {
            options,
            report,
            committed,
            open_files,
            tails: BTreeMap::new(),
            absent_positions: BTreeMap::new(),
            archives: BTreeMap::new(),
            broken_archives: BTreeMap::new(),
            without_position: Vec::new(),
            copies: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            round: VecDeque::new(),
            changes: PositionChanges::new(),
            history: match stored.get(STARTED_KEY) {
                None => SkippedHistory::All,
                Some(started) if started.is_boolean() => SkippedHistory::Unlisted,
                Some(_) => SkippedHistory::None,
            },
            unsent: unsent::UnsentFiles::default(),
            has_scanned: false,
            scan_due: Instant::now(),
        };
        for (key, json) in stored {
            if let Some(id) = FileId::from_key(&key) {
                let position = serde_json::from_value(json).map_err(|error| {
                    Error::Fatal(format!("the stored position {key} is malformed: {error}"))
                })?;
                follower.absent_positions.insert(id, (position, Instant::now()));
            } else if key.starts_with(archive::KEY_PREFIX) {
                follower.archives.insert(key, Instant::now());
            }
        }
        follower.count_losses(0);
        follower.resume()?;
        Ok(follower)
    }

    /// The next records or changed positions; an empty batch at the end of a round.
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
            let Some(&(id, end)) = self.round.front() else {
                let framing = &self.options.framing;
                if framing.csv.is_none() {
                    self.report_unfinished();
                    // `rest` tells the pipeline what input the source still holds back.
                    let rest = unsent::unreadable(&mut self.tails.values(), &self.unreadable);
                    return Ok(Batch { rest, ..Batch::default() });
                }
                let rest = self.unsent.report_unsent(
                    &mut self.tails.values(),
                    &self.unreadable,
                    framing,
                    &self.report,
                );
                return Ok(Batch { rest, ..Batch::default() });
            };
            let Some(tail) = self.tails.get_mut(&id).filter(|tail| tail.position.mark.offset < end)
            else {
                self.round.pop_front();
                continue;
            };
            let is_complete = is_complete(tail, self.options.framing.rotate_wait);
            let was_unreadable = tail.unreadable_cause.is_some();
            let read = tail.read(&self.options.framing, is_complete);
            match read.map_err(|error| failure("read", &tail.path, &error))? {
                Read::Batch(batch) => return Ok(batch),
                Read::End if tail.unreadable_cause.is_some() => {
                    if let Some(unreadable_cause) =
                        tail.unreadable_cause.as_ref().filter(|_| !was_unreadable)
                    {
                        purlin_base::warn!("{} {unreadable_cause}", tail.path.display());
                    }
                    self.round.pop_front();
                    self.count_unreadable();
                }
                Read::End => {
                    self.round.pop_front();
                    if let Some(batch) = self.read_last_record(id)? {
                        return Ok(batch);
                    }
                }
                Read::Truncated => {
                    self.round.clear();
                    has_scanned = false;
                }
            }
        }
    }

    /// Returns when the next scan is due, or `None` during a round.
    pub(super) fn idle_until(&self) -> Option<Instant> {
        self.round.is_empty().then_some(self.scan_due)
    }

    /// Reads a file's last multi-line record, once it has ended. Rotation may have put its last
    /// lines in the log's next file, so that file is not read until then.
    fn read_last_record(&mut self, id: FileId) -> Result<Option<Batch>, Error> {
        let Framing { bytes_max, multiline: Some(rule), .. } = &self.options.framing else {
            return Ok(None);
        };
        let tail = &self.tails[&id];
        let mut chain = vec![tail];
        if tail.rotated_at.is_some() {
            let log = names::path_before_rotation(&tail.path);
            chain.extend(self.tails.values().filter(|next| {
                next.position.mark.offset == 0
                    && next.unread_bytes() > 0
                    && names::path_before_rotation(&next.path) == log
                    && read_order(next) > read_order(tail)
            }));
            chain.sort_by_cached_key(|tail| read_order(tail));
        }
        let files: Vec<(&Tail, bool)> = chain
            .iter()
            .map(|tail| (*tail, is_complete(tail, self.options.framing.rotate_wait)))
            .collect();
        let joined = rule.join(&files, *bytes_max);
        let Some(JoinedRecord { value, parts }) =
            joined.map_err(|error| failure("read", &tail.path, &error))?
        else {
            self.round.retain(|(id, _)| chain.iter().all(|tail| tail.id != *id));
            return Ok(None);
        };
        let records = vec![Record::new(None, Some(value), tail.origin())];
        let mut positions = PositionChanges::new();
        for (id, buffer, count) in parts {
            let tail = self.tails.get_mut(&id).expect("invariant: the part was read from it");
            tail.advance(&buffer, count);
            positions.extend([tail.position_to_store()]);
        }
        let positions_before = Box::new(|_: &Record| PositionChanges::new());
        Ok(Some(Batch {
            records,
            positions,
            positions_before: Some(positions_before),
            ..Batch::default()
        }))
    }

    fn scan(&mut self) -> Result<(), Error> {
        let started = Instant::now();
        let mut truncated = BTreeSet::new();
        self.find_truncated(&mut truncated)?;
        let mut scan = self.discover()?;
        // The files are listed again after each newly found truncation, so that the listing has the
        // copy that `copytruncate` made just before it.
        for _ in 0..LISTINGS_MAX {
            if !self.find_truncated(&mut truncated)? {
                break;
            }
            self.without_position = scan.new;
            scan = self.discover()?;
        }
        self.open_archives(&mut scan);
        self.report_unreadable(scan.unreadable);
        let mut new = self.without_moved(scan.new, &scan.listed);
        new.sort_by_cached_key(|discovered| {
            let born_ns = super::position::born_ns(&discovered.metadata);
            age_order(FileStamp::of(&discovered.metadata), born_ns, discovered.path())
        });
        for id in truncated {
            self.restart(id, &mut new)?;
        }
        let new = self.without_replacements(new, &scan.listed)?;
        if !std::mem::replace(&mut self.has_scanned, true) {
            self.report_vanished_files();
        }
        let mut starts = Vec::new();
        for discovered in self.without_copies(new)? {
            let predates_pipeline = self.predates_pipeline(&discovered);
            starts.push((
                if predates_pipeline { position_at_end(&discovered)? } else { Position::default() },
                discovered,
            ));
        }
        for (position, discovered) in starts {
            self.follow(discovered, position);
        }
        self.update_names(&scan.listed);
        if std::mem::replace(&mut self.history, SkippedHistory::None) != SkippedHistory::None {
            self.changes.insert(STARTED_KEY.to_owned(), Some(STARTED_VERSION.into()));
        }
        self.close_finished();
        if self.round.is_empty() {
            self.plan_round()?;
        }
        let report = &self.report;
        report.set_lag_bytes(self.tails.values().map(Tail::unread_bytes).sum());
        report.set_gauge("open_files", "Files that the source follows", self.tails.len() as u64);
        self.scan_due = background_opener::next_scan(started);
        self.open_files.lock().scan_due = Some(self.scan_due);
        Ok(())
    }

    /// Adds the newly truncated files to `truncated`. Returns whether a file may have been copied
    /// since the last call. A change of a file's first bytes counts too. A file that is in
    /// `truncated` already may have been truncated again, and one that was empty may have been
    /// written, copied and truncated.
    fn find_truncated(&mut self, truncated: &mut BTreeSet<FileId>) -> Result<bool, Error> {
        let mut has_changes = false;
        for tail in self.tails.values_mut() {
            // `head_mark` is the length and checksum of the file's first bytes.
            let head_mark = tail.head_mark;
            let crc = tail.position.crc;
            let is_truncated = tail.is_truncated(&self.options.framing);
            if is_truncated.map_err(|error| failure("read", &tail.path, &error))? {
                has_changes |= truncated.insert(tail.id);
            } else if tail.position.crc != crc {
                self.changes.extend([tail.position_to_store()]);
            }
            has_changes |= tail.head_mark != head_mark;
        }
        Ok(has_changes)
    }

    /// Whether the file was rotated before the pipeline began, so that its content is skipped.
    fn predates_pipeline(&self, discovered: &DiscoveredFile) -> bool {
        let Entry { path, target, is_match } = &discovered.handle.entry;
        match self.history {
            SkippedHistory::All => !discovered.handle.was_match && !is_match,
            // This is a rotated file beside a link's target. Release 1691147 has already read it
            // through the link, unless it is newer than the last file that was read that way.
            SkippedHistory::Unlisted if target.is_some() && !is_match => {
                let link = names::path_before_rotation(path).display().to_string();
                let stored = self.committed.borrow();
                let of_link = stored.values().filter(|position| position["path"] == *link);
                let last_ns = of_link.filter_map(|position| position["born_ns"].as_u64()).max();
                let born_ns = super::position::born_ns(&discovered.metadata);
                born_ns.zip(last_ns).is_none_or(|(born_ns, last_ns)| born_ns < last_ns)
            }
            SkippedHistory::Unlisted => {
                !is_match && !names::was_followed_before_upgrade(&self.options.globs, path)
            }
            SkippedHistory::None => false,
        }
    }

    /// Begins to read a file at `position`.
    fn follow(&mut self, discovered: DiscoveredFile, position: Position) {
        // An archive is read from a temporary, unpacked file, which is not kept open across an
        // outage. After an outage the archive is unpacked again, and its position is found by
        // content.
        if !discovered.is_unpacked {
            self.open_files.lock().followed.insert(discovered.id(), discovered.handle.clone());
        }
        let mut tail = Tail::new(discovered, position);
        let (key, json) = tail.position_to_store();
        if self.committed.borrow().get(&key) != json.as_ref() || self.changes.contains_key(&key) {
            self.changes.insert(key, json);
        }
        self.absent_positions.remove(&tail.id);
        self.tails.insert(tail.id, tail);
    }

    /// Closes files that are gone and fully committed, and forgets them after a while.
    fn close_finished(&mut self) {
        let committed = self.committed.borrow();
        let is_finished = |tail: &Tail| {
            !tail.is_listed
                && is_complete(tail, self.options.framing.rotate_wait)
                && (tail.unread_bytes() == 0 || tail.unreadable_cause.is_some())
                && committed.get(&tail.id.key()) == Some(&tail.position.to_json())
        };
        let finished: Vec<FileId> =
            self.tails.values().filter(|tail| is_finished(tail)).map(|tail| tail.id).collect();
        drop(committed);
        for id in finished {
            let Some(mut tail) = self.tails.remove(&id) else { continue };
            self.open_files.lock().followed.remove(&id);
            if let Some(key) = tail.archive.take() {
                self.skip_archive(key, &tail.path);
            }
            // A deleted file cannot return, and its inode will be reused.
            if tail.is_deleted {
                self.changes.insert(id.key(), None);
            } else {
                tail.position.is_closed = true;
                self.changes.extend([tail.position_to_store()]);
                self.absent_positions.insert(id, (tail.position, Instant::now()));
            }
        }
        let remembered = Duration::from_millis(FILE_REMEMBERED_MS);
        self.absent_positions.retain(|id, (position, since)| {
            let is_kept = since.elapsed() < remembered || position.is_below(&self.unreadable);
            if !is_kept {
                self.changes.insert(id.key(), None);
            }
            is_kept
        });
        self.archives.retain(|key, listed_at| {
            let is_kept = listed_at.elapsed() < remembered || !self.unreadable.is_empty();
            if !is_kept {
                self.changes.insert(key.clone(), None);
            }
            is_kept
        });
    }

    /// Lists the files of the next round. Sizes are taken after the listing, so a rotated file's
    /// size includes all lines that precede its successor.
    fn plan_round(&mut self) -> Result<(), Error> {
        for tail in self.tails.values_mut() {
            tail.refresh().map_err(|error| failure("read", &tail.path, &error))?;
        }
        // Time alone can end a record of several lines, or the last row of a CSV file.
        let framing = &self.options.framing;
        let may_have_ended = |tail: &Tail| {
            framing.multiline.is_some()
                || is_complete(tail, framing.rotate_wait)
                || ((tail.awaits_writer || *tail.remainder() == Remainder::Row)
                    && tail.time_until_stable(framing).is_zero())
        };
        let has_lines = |tail: &&Tail| {
            tail.unread_bytes() > 0
                && (!tail.is_waiting || (tail.unreadable_cause.is_none() && may_have_ended(tail)))
        };
        let mut due: Vec<&Tail> = self.tails.values().filter(has_lines).collect();
        due.sort_by_cached_key(|tail| read_order(tail));
        self.round = due.iter().map(|tail| (tail.id, tail.stamp.size)).collect();
        Ok(())
    }

    /// Warns once of each path that cannot be read, and again if it recovers and fails again.
    fn report_unreadable(&mut self, discovered: BTreeMap<PathBuf, String>) {
        for (path, cause) in discovered.iter().filter(|(path, _)| !self.unreadable.contains(*path))
        {
            purlin_base::warn!("cannot read {}: {cause}; the other files go on", path.display());
        }
        self.unreadable = discovered.into_keys().collect();
        self.count_unreadable();
    }

    fn count_unreadable(&self) {
        let count = self.unreadable.len()
            + self.tails.values().filter(|tail| tail.unreadable_cause.is_some()).count();
        let help = "Files and directories that the source cannot read";
        self.report.set_gauge("unreadable_files", help, count as u64);
    }

    /// Warns once of each file that disappeared while no instance of the pipeline had it open.
    fn report_vanished_files(&mut self) {
        let paths = self.absent_positions.values().map(|(position, _)| Path::new(&position.path));
        let live = paths.filter(|path| names::base_of(path).is_none());
        let open = self.tails.values().map(|tail| tail.path.as_path());
        let logs: BTreeSet<PathBuf> = live.chain(open).map(names::path_before_rotation).collect();
        let mut reported = Vec::new();
        for (id, (position, _)) in &self.absent_positions {
            // A fully read file needs no warning if a copy has replaced it, or if it is a rotated
            // file of a known log. Rotation deletes those routinely. Lines that were missed would
            // be in a later file of the log, whose own disappearance is reported.
            let is_routine = !position.has_unread
                && (position.is_replaced
                    || names::base_of(Path::new(&position.path))
                        .is_some_and(|log| logs.contains(&log)));
            if !is_routine && !position.is_closed && !position.is_below(&self.unreadable) {
                self.report_loss(&format!("the former {} is gone", position.path), position.mark);
                reported.push(*id);
            }
        }
        for (id, (position, _)) in
            self.absent_positions.iter_mut().filter(|(id, _)| reported.contains(id))
        {
            position.is_closed = true;
            self.changes.insert(id.key(), Some(position.to_json()));
        }
    }

    fn report_loss(&self, event: &str, read: Mark) {
        purlin_base::warn!("{event}; lines after byte {} are lost, if it had any", read.offset);
        self.count_losses(1);
    }

    fn count_losses(&self, count: u64) {
        let help = "Files that vanished or were truncated, and may have had unread lines";
        self.report.raise_gauge("file_losses", help, count);
    }

    /// Lists in the pipeline's status the files whose last record is still incomplete.
    fn report_unfinished(&self) {
        let what = match self.options.framing.multiline {
            Some(_) => "its last record waits for the next one, a newline or multiline_wait",
            None => "its last line waits for a newline",
        };
        let awaits_writer = |tail: &&Tail| {
            tail.is_waiting && tail.unreadable_cause.is_none() && tail.unread_bytes() > 0
        };
        let held = self.tails.values().filter(awaits_writer).take(UNFINISHED_SHOWN_MAX);
        let note = |tail: &Tail| {
            format!("{} has {} unread bytes: {what}", tail.path.display(), tail.unread_bytes())
        };
        self.report.set_held_input_warnings(held.map(note).collect());
    }
}

/// Whether the file is complete: it comes from an archive, or was rotated and has since been
/// unchanged for `rotate_wait`.
fn is_complete(tail: &Tail, rotate_wait: Duration) -> bool {
    tail.is_unpacked
        || tail.rotated_at.is_some_and(|since| since.max(tail.changed_at).elapsed() >= rotate_wait)
}

/// Returns the sort key for reading: rotated files first, then by age. Deleted and compressed files
/// come before all others whatever their times, because an archive's time may be that of its
/// compression.
fn read_order(tail: &Tail) -> impl Ord + use<> {
    let age = age_order(tail.stamp, tail.position.born_ns, &tail.path);
    (tail.rotated_at.is_none(), !tail.is_deleted, age)
}

/// Returns a sort key that puts the oldest file first. The last write counts before the birth time,
/// because a live file is created before its copies, but has later lines. Within a clock tick, a
/// higher rotation number is older.
fn age_order(stamp: FileStamp, born_ns: Option<u64>, path: &Path) -> impl Ord + use<> {
    (stamp.modified_ns, born_ns, Reverse((path.as_os_str().len(), path.to_owned())))
}

fn position_at_end(discovered: &DiscoveredFile) -> Result<Position, Error> {
    let mark = Mark::at(discovered.file(), discovered.metadata.len());
    let mark = mark.map_err(|error| failure("read", discovered.path(), &error))?;
    Ok(Position { mark: mark.unwrap_or_default(), ..Position::default() })
}
