//! `quarantine/`: copies of bytes that were removed from a log although a producer may have had
//! them acknowledged.
//!
//! A file is `LOG/FROM-UPTO-TIME.REASON` and holds segment bytes as they were. Its name is also the
//! durable record of a loss, which the node's health report shows until an operator acknowledges
//! it. At the size limit, files with less severe reasons are evicted first, then older ones. A file
//! that records a loss is emptied instead of deleted, unless the limit on the number of files is
//! reached.

use super::log_dir::LogDir;
use super::segment_files::SegmentFiles;
use super::walk::{End, Extent, Item, Walker};
use crate::batch::scan::is_zero_filled;
use crate::error::{Error, is_full};
use crate::file::access::{FileKind, copy_range, ignore_not_found, parse_name};
use crate::limits::storage::CORRUPT_BATCH_OFFSETS_MAX;
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{Offset, TimestampMs};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The most bytes in a node's quarantine. The first bytes of a larger range are kept.
const QUARANTINE_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// The most files in a node's quarantine.
const QUARANTINE_FILES_MAX: usize = 4096;

/// Why bytes were quarantined, in ascending order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// An incomplete last write.
    Torn,
    /// Records from before a restart that the elected leader does not have.
    Divergent,
    /// Invalid bytes, and whatever was truncated with them. The cause may be a power loss or
    /// corruption.
    Suspect,
    /// Corrupt bytes, and whatever was truncated with them.
    Corrupt,
    /// Offsets that were recorded as lost, and that readers skip.
    Lost,
    /// Committed records that were truncated because the leader does not have them.
    Committed,
    /// Records that the leader lacks, after an election without this replica. They may be
    /// committed.
    Unconfirmed,
}

impl Reason {
    const ALL: [Self; 7] = [
        Self::Torn,
        Self::Divergent,
        Self::Suspect,
        Self::Corrupt,
        Self::Lost,
        Self::Committed,
        Self::Unconfirmed,
    ];

    /// The file name extension.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Torn => "torn",
            Self::Divergent => "divergent",
            Self::Suspect => "suspect",
            Self::Corrupt => "corrupt",
            Self::Lost => "lost",
            Self::Committed => "committed",
            Self::Unconfirmed => "unconfirmed",
        }
    }

    /// Whether consumers can no longer read records that were durable.
    #[must_use]
    pub fn is_loss(self) -> bool {
        self >= Self::Lost
    }
}

/// One file in the quarantine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuarantinedFile {
    /// The name of the log's directory.
    pub log: String,
    /// The first offset.
    pub from: Offset,
    /// The offset after the last.
    pub upto: Offset,
    /// When it was quarantined.
    pub time: TimestampMs,
    /// Why the bytes were quarantined.
    pub reason: Reason,
    /// The file's size.
    pub bytes: u64,
    /// The file.
    pub path: PathBuf,
}

impl QuarantinedFile {
    /// Shows each intact batch to `visit`, and returns how many other bytes the file has.
    pub fn read_batches(
        &self,
        disk: &dyn Disk,
        visit: &mut dyn FnMut(&BatchHeader, &[u8]) -> io::Result<()>,
    ) -> io::Result<u64> {
        let file = disk.open(&self.path, OpenMode::Read)?;
        let size = file.len()?;
        // The walk starts below `from`, because the first batch may begin before the offset to
        // which the log was truncated.
        let base = self.from.plus(-CORRUPT_BATCH_OFFSETS_MAX).max(Offset::ZERO);
        let mut walker = Walker::new(&*file, Extent { base, size, end: End::UNKNOWN });
        let mut skipped = 0;
        while let Some(item) = walker.step()? {
            match item {
                Item::Batch { position, header } => {
                    visit(&header, walker.bytes(position, header.total_bytes())?)?
                }
                Item::Hole(hole) if is_zero_filled(&*file, hole.bytes.start, hole.bytes.end)? => {}
                Item::Hole(hole) => skipped += hole.bytes.end - hole.bytes.start,
            }
        }
        Ok(skipped)
    }
}

/// The quarantined files of a data directory. Its node may be running.
pub fn list_quarantine(
    disk: Arc<dyn Disk>,
    data_dir: &Path,
) -> Result<Vec<QuarantinedFile>, Error> {
    let quarantine = Quarantine::new(disk, data_dir);
    quarantine.refresh().map(|()| quarantine.files())
}

/// Lists the segments of stray replicas. A node sets such a replica aside by renaming its directory
/// to end in `.stray`. The segments are described as quarantined files, so that the same tools can
/// read them.
pub fn list_strays(disk: &dyn Disk, logs_dir: &Path) -> io::Result<Vec<QuarantinedFile>> {
    let mut files = Vec::new();
    for dir in disk.list(logs_dir)? {
        let Some((log, _)) = dir.name.strip_suffix(".stray").and_then(|stem| stem.rsplit_once('.'))
        else {
            continue;
        };
        files.extend(list_segments(disk, &logs_dir.join(&dir.name), log)?);
    }
    Ok(files)
}

/// The segments in the directory of the replica `log`, in order, as if they were quarantined.
pub fn list_segments(disk: &dyn Disk, dir: &Path, log: &str) -> io::Result<Vec<QuarantinedFile>> {
    let mut files = Vec::new();
    for entry in disk.list(dir)? {
        if let Some((from, FileKind::Log)) = parse_name(&entry.name) {
            let log = log.to_owned();
            let path = dir.join(&entry.name);
            let bytes = disk.open(&path, OpenMode::Read)?.len()?;
            let time = TimestampMs::NONE;
            let reason = Reason::Divergent;
            files.push(QuarantinedFile { log, from, upto: from, time, reason, bytes, path });
        }
    }
    files.sort_dyn_by_key(|file| file.from);
    Ok(files)
}

/// A segment, and a range of byte positions in its log file.
pub(crate) type SegmentRange<'a> = (&'a SegmentFiles, Range<u64>);

/// A file to copy from.
pub(crate) trait CopySource {
    fn open(&self) -> io::Result<Arc<dyn DiskFile>>;
}

impl CopySource for SegmentFiles {
    fn open(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.log()
    }
}

impl CopySource for Arc<dyn DiskFile> {
    fn open(&self) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::clone(self))
    }
}

/// The quarantine directory of one node.
#[derive(Debug)]
pub(crate) struct Quarantine {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    dir: PathBuf,
    pub(crate) bytes_max: u64,
    /// Serialises changes to the directory, and is held during their I/O. Its value is true once
    /// the directory has been listed.
    change_lock: Mutex<bool>,
    /// The files that are known to be in the quarantine. This lock is never held during I/O, so
    /// that health can be assessed while the disk hangs.
    listing: Mutex<Vec<QuarantinedFile>>,
}

impl Quarantine {
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        Self {
            disk,
            data_dir: data_dir.to_owned(),
            dir: data_dir.join("quarantine"),
            bytes_max: QUARANTINE_BYTES_MAX,
            change_lock: Mutex::default(),
            listing: Mutex::default(),
        }
    }

    pub(crate) fn files(&self) -> Vec<QuarantinedFile> {
        self.listing.lock().clone()
    }

    /// Replaces the list that `files` returns.
    fn set_listing(&self, files: Vec<QuarantinedFile>) {
        *self.listing.lock() = files;
    }

    /// Lists the directory once, and afterwards forgets the files that an operator has removed.
    pub(crate) fn refresh(&self) -> Result<(), Error> {
        let mut is_listed = self.change_lock.lock();
        let mut files = self.load_files(&mut is_listed).map_err(Error::io(&self.dir))?;
        files.retain(|file| self.disk.exists(&file.path).unwrap_or(true));
        self.set_listing(files);
        Ok(())
    }

    /// Records that an operator has acknowledged a loss, by renaming its file to the reason
    /// `Divergent`, which the health report does not show.
    pub(crate) fn acknowledge(&self, file: &QuarantinedFile) -> io::Result<()> {
        let _change_lock = self.change_lock.lock();
        let mut files = self.files();
        let Some(listed_file) = files.iter_mut().find(|listed| listed.path == file.path) else {
            return Ok(());
        };
        listed_file.reason = Reason::Divergent;
        listed_file.path.set_extension(listed_file.reason.name());
        self.disk.rename(&file.path, &listed_file.path)?;
        self.set_listing(files);
        self.disk.sync_dir(&self.dir.join(&file.log))
    }

    /// Returns the known files, after reading them from the directory unless `is_listed`.
    fn load_files(&self, is_listed: &mut bool) -> io::Result<Vec<QuarantinedFile>> {
        if !*is_listed && self.disk.exists(&self.dir)? {
            let mut files = Vec::new();
            for log in self.disk.list(&self.dir)?.into_iter().filter(|entry| entry.is_dir) {
                for entry in self.disk.list(&self.dir.join(&log.name))? {
                    if let Some(mut file) = self.parse(&log.name, &entry.name) {
                        file.bytes = self.disk.open(&file.path, OpenMode::Read)?.len()?;
                        files.push(file);
                    }
                }
            }
            self.set_listing(files);
        }
        *is_listed = true;
        Ok(self.files())
    }

    fn parse(&self, log: &str, name: &str) -> Option<QuarantinedFile> {
        let (numbers, extension) = name.split_once('.')?;
        let reason = Reason::ALL.into_iter().find(|reason| reason.name() == extension)?;
        let mut numbers = numbers.splitn(3, '-').map(|number| number.parse().ok());
        let offsets = Offset(numbers.next()??)..Offset(numbers.next()??);
        let file = self.describe_file(log, &offsets, TimestampMs(numbers.next()??), reason);
        file.path.ends_with(name).then_some(file)
    }

    /// Describes a file and builds its path, without touching the disk. Its size is left at 0.
    fn describe_file(
        &self,
        log: &str,
        offsets: &Range<Offset>,
        time: TimestampMs,
        reason: Reason,
    ) -> QuarantinedFile {
        let from = offsets.start;
        let upto = offsets.end;
        let path = self.dir.join(log).join(format!("{from}-{upto}-{}.{}", time.0, reason.name()));
        QuarantinedFile { log: log.to_owned(), from, upto, time, reason, bytes: 0, path }
    }

    /// Copies the byte ranges `pieces` into one new file, durably. If the disk is full, it logs an
    /// error and still returns `Ok`.
    pub(crate) fn store(
        &self,
        log: &str,
        offsets: Range<Offset>,
        (now, reason): (TimestampMs, Reason),
        pieces: &[(&impl CopySource, Range<u64>)],
    ) -> Result<(), Error> {
        match self.add(log, &offsets, (now, reason), pieces) {
            Err(error) if is_full(&error) => {
                let from = offsets.start.0;
                let upto = offsets.end.0;
                purlin_base::error!(%log, from, upto, ?reason, "the disk is full; nothing was quarantined");
                Ok(())
            }
            result => result.map_err(Error::io(&self.dir)),
        }
    }

    fn add(
        &self,
        log: &str,
        offsets: &Range<Offset>,
        (now, reason): (TimestampMs, Reason),
        pieces: &[(&impl CopySource, Range<u64>)],
    ) -> io::Result<()> {
        let mut is_listed = self.change_lock.lock();
        let mut files = self.load_files(&mut is_listed)?;
        // Each file gets a later time than all others, so that names are distinct.
        let time = files.iter().map(|file| TimestampMs(file.time.0 + 1)).fold(now, Ord::max);
        let mut entry = self.describe_file(log, offsets, time, reason);
        let wanted = pieces.iter().map(|(_, bytes)| bytes.end - bytes.start).sum();
        let written = self.evict(&mut files, reason, wanted).and_then(|allowed| {
            let Some(allowed) = allowed else { return Ok(()) };
            entry.bytes = self.write(&entry, pieces, allowed)?;
            if reason == Reason::Divergent {
                // This is no warning, because divergent records were never committed, and even a
                // planned stop can leave some.
                purlin_base::info!(path = %entry.path.display(), wanted, kept = entry.bytes, "quarantined part of a log");
            } else {
                purlin_base::warn!(path = %entry.path.display(), wanted, kept = entry.bytes, "quarantined part of a log");
            }
            files.push(entry);
            Ok(())
        });
        // After a failure the directory is listed again at the next use, because a partial file may
        // remain and has to count against the limit.
        *is_listed = written.is_ok();
        self.set_listing(files);
        written
    }

    /// Frees space for a new file, and returns its allowed size. `None` if files with more severe
    /// reasons leave no room.
    fn evict(
        &self,
        files: &mut Vec<QuarantinedFile>,
        reason: Reason,
        wanted: u64,
    ) -> io::Result<Option<u64>> {
        files.sort_dyn_by_key(|file| (file.reason, file.time));
        let mut used: u64 = files.iter().map(|file| file.bytes).sum();
        let mut at = 0;
        while at < files.len() && files[at].reason <= reason {
            let has_too_many_files = files.len() >= QUARANTINE_FILES_MAX;
            if !has_too_many_files && used + wanted <= self.bytes_max {
                break;
            }
            used -= std::mem::take(&mut files[at].bytes);
            let evicted = if has_too_many_files || !files[at].reason.is_loss() {
                self.disk.remove_file(&files.remove(at).path)
            } else {
                at += 1;
                self.disk
                    .open(&files[at - 1].path, OpenMode::Write)
                    .and_then(|file| file.set_len(0))
            };
            ignore_not_found(evicted)?;
        }
        Ok((files.len() < QUARANTINE_FILES_MAX).then_some(self.bytes_max.saturating_sub(used)))
    }

    fn write(
        &self,
        entry: &QuarantinedFile,
        pieces: &[(&impl CopySource, Range<u64>)],
        bytes_max: u64,
    ) -> io::Result<u64> {
        let dir = self.dir.join(&entry.log);
        self.disk.create_dir_all(&dir)?;
        // The copy takes at most half of the free space, so that it never fills the disk.
        let bytes_max = bytes_max.min(self.disk.space(&self.data_dir)?.available_bytes / 2);
        let file = self.disk.open(&entry.path, OpenMode::CreateOrTruncate)?;
        let mut size = 0;
        for (source, bytes) in pieces {
            let bytes = bytes.start..bytes.end.min(bytes.start + (bytes_max - size));
            size += copy_range(&*source.open()?, bytes, &*file, size)?;
        }
        file.sync_data()?;
        for dir in [&dir, &self.dir, &self.data_dir] {
            self.disk.sync_dir(dir)?;
        }
        Ok(size)
    }
}

impl LogDir {
    /// Copies bytes of this log to the quarantine, durably. If the disk is full, it logs an error
    /// and still returns `Ok`.
    pub(crate) fn quarantine(
        &self,
        offsets: Range<Offset>,
        reason: Reason,
        pieces: &[SegmentRange<'_>],
    ) -> Result<(), Error> {
        let log = self.file_name().unwrap_or_default().to_string_lossy();
        self.shared.quarantine.store(&log, offsets, (self.clock.now(), reason), pieces)
    }
}
