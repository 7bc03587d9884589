//! Reads the files of a write-ahead log, and tells a torn last write from corruption. Changes
//! nothing.
//!
//! Each entry holds the batches of one flush of one log. It begins with its file's salt, a random
//! number by which entries are found. An entry with a higher generation cancels its log's earlier
//! entries. A log begins a new generation before it is truncated, for example, so that replay does
//! not bring the removed records back.
//!
//! Files are scanned through a *mask*: reading a bad disk block then returns corrupt bytes instead
//! of an error.

use super::entry::{EntryLocation, FileId, HEADER_BYTES_MAX, Header};
use crate::batch::scan::Scanner;
use crate::error::Error;
use crate::file::unreadable::BadBlocks;
use crate::limits::SCAN_BUFFER_BYTES;
use crate::limits::wal::{WAL_BLOCK_BYTES, WAL_ENTRY_BYTES_MAX, WAL_RESYNC_BYTES_MAX};
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{LeaderEpoch, TopicId, TopicPartition};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// If eight bytes after the last entry differ from the salt in at most this many bits, `is_torn`
/// takes them for the damaged start of a further entry.
const SALT_BITS_WRONG_MAX: u32 = 8;

/// An entry in a file.
#[derive(Debug, Clone)]
pub(super) struct StoredEntry {
    pub(super) file: Arc<dyn DiskFile>,
    /// Where its batches are in that file.
    pub(super) bytes: Range<u64>,
    /// Which offsets its batches have, and where they belong in their log's segment.
    pub(super) location: EntryLocation,
    /// The checksum and leader epoch of its first batch; `None` if its batches are corrupt.
    pub(super) first_batch: Option<(u32, LeaderEpoch)>,
}

impl StoredEntry {
    /// Where its batches belong in the segment.
    pub(super) fn segment_byte_range(&self) -> Range<u64> {
        self.location.position..self.location.position + (self.bytes.end - self.bytes.start)
    }
}

/// The entries of one log that replay considers: those of its newest generation and segment.
#[derive(Debug, Clone)]
pub(crate) struct LogEntries {
    pub(super) generation: u64,
    pub(crate) topic_id: TopicId,
    pub(super) entries: Vec<StoredEntry>,
}

/// A range of a file that was durable, but does not hold intact entries.
#[derive(Debug, Clone)]
pub(crate) struct Corruption {
    pub(crate) path: PathBuf,
    pub(crate) bytes: Range<u64>,
    pub(super) file: Arc<dyn DiskFile>,
}

/// What a write-ahead log holds.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// The files with their lengths, oldest first.
    pub(super) files: Vec<(FileId, u64)>,
    /// The entries to replay, by the name of their log's directory.
    pub(crate) entries_by_log: BTreeMap<String, LogEntries>,
    pub(crate) corruptions: Vec<Corruption>,
    /// Whether an entry is torn or corrupt.
    pub(super) has_invalid_bytes: bool,
}

/// An entry whose header is intact.
struct ScannedEntry {
    /// Its position among the entries of its file, counted from 0.
    number: u32,
    /// Where it is in the file, including its header.
    bytes: Range<u64>,
    /// The name of its log's directory.
    name: String,
    generation: u64,
    topic_id: TopicId,
    stored: StoredEntry,
    /// Whether its batches are complete and match their checksum.
    is_intact: bool,
}

impl Contents {
    /// Reads all files in `dir`, which may be missing.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, Error> {
        let mut contents = Self::default();
        if !disk.exists(dir).map_err(Error::io(dir))? {
            return Ok(contents);
        }
        for entry in disk.list(dir).map_err(Error::io(dir))? {
            let Some(id) = FileId::parse(&entry.name).filter(|_| !entry.is_dir) else { continue };
            let path = dir.join(&entry.name);
            let file = disk.open(&path, OpenMode::Read);
            file.and_then(|file| contents.read_file(id, &path, &file)).map_err(Error::io(&path))?;
        }
        Ok(contents)
    }

    fn read_file(&mut self, id: FileId, path: &Path, file: &Arc<dyn DiskFile>) -> io::Result<()> {
        let length = file.len()?;
        self.files.push((id, length));
        let bad_blocks = BadBlocks::new(path.to_owned(), Arc::default());
        let masked_file = bad_blocks.mask(Arc::clone(file));
        let (scanned, synced) = scan_entries(&masked_file, length, id.salt)?;
        let unreadable = bad_blocks.ranges();
        if unreadable.contains(&(0..length)) {
            // A file that is wholly unreadable is an error rather than corruption. A disk outage is
            // the likelier cause, and the file may hold the only copy of its records.
            bad_blocks.check()?;
        }
        let mut corrupt = corrupt_ranges(&scanned, synced, length);
        let is_new = |bytes: &Range<u64>| !corrupt.iter().any(|range| range.contains(&bytes.start));
        let unreadable: Vec<_> = unreadable.into_iter().filter(is_new).collect();
        corrupt.extend(unreadable);
        self.has_invalid_bytes |=
            !corrupt.is_empty() || is_torn(&*masked_file, &scanned, length, id.salt)?;
        for bytes in corrupt {
            let path = path.to_owned();
            let file = Arc::clone(&masked_file);
            self.corruptions.push(Corruption { path, bytes, file });
        }
        for mut entry in scanned {
            if entry.is_intact {
                // An intact entry gets the unmasked file. If a block becomes unreadable later, the
                // replay must fail, whereas the masked file would return corrupt bytes to copy.
                entry.stored.file = Arc::clone(file);
            }
            let was_durable = entry.number < synced;
            self.add(entry, was_durable);
        }
        Ok(())
    }

    fn add(&mut self, entry: ScannedEntry, was_durable: bool) {
        let ScannedEntry { name, generation, topic_id, stored, is_intact, .. } = entry;
        let empty = LogEntries { generation, topic_id, entries: Vec::new() };
        let log_entries = self.entries_by_log.entry(name).or_insert(empty);
        if generation < log_entries.generation {
            return;
        }
        // Entries of an earlier segment are dropped, because a segment is synced before the next
        // one gets an entry.
        let is_same = |last: &StoredEntry| last.location.segment == stored.location.segment;
        if generation > log_entries.generation || !log_entries.entries.last().is_none_or(is_same) {
            log_entries.entries.clear();
        }
        (log_entries.generation, log_entries.topic_id) = (generation, topic_id);
        // An entry with corrupt batches is kept if it was durable. Replay does not copy those
        // batches, but learns from the intact header that their offsets had been flushed.
        if !stored.bytes.is_empty() && (is_intact || was_durable) {
            log_entries.entries.push(stored);
        }
    }
}

/// Whether this is the name of a write-ahead log file.
pub(crate) fn is_file(name: &str) -> bool {
    FileId::parse(name).is_some()
}

/// An entry or a corrupt range of a file, described for a dump.
pub(crate) enum DumpItem {
    Entry { position: u64, value: String },
    Corrupt { position: u64, problem: String },
}

/// A file's entries by position, and then its corrupt ranges.
pub(crate) fn describe(file: &Arc<dyn DiskFile>, path: &Path) -> io::Result<Vec<DumpItem>> {
    let id = path.file_name().and_then(|name| FileId::parse(name.to_str()?));
    let id = id.ok_or(io::ErrorKind::InvalidFilename)?;
    let length = file.len()?;
    let (scanned, synced) = scan_entries(file, length, id.salt)?;
    let row = |entry: &ScannedEntry| {
        let ScannedEntry { name, generation, topic_id, stored, .. } = entry;
        let EntryLocation { from, upto, segment, position, epoch } = stored.location;
        let content = match stored.bytes.end - stored.bytes.start {
            0 => "cancels earlier generations".to_owned(),
            bytes => format!(
                "topic {topic_id}, leader epoch {epoch}, offsets {from}..{upto}, {bytes} bytes at \
                 position {position} of segment {segment}"
            ),
        };
        let state = if entry.is_intact { "" } else { " (torn or corrupt)" };
        let value = format!("{name}, generation {generation}: {content}{state}");
        DumpItem::Entry { position: entry.bytes.start, value }
    };
    let problems = corrupt_ranges(&scanned, synced, length).into_iter().map(|bytes| {
        let problem = format!("{} bytes of entries are corrupt", bytes.end - bytes.start);
        DumpItem::Corrupt { position: bytes.start, problem }
    });
    Ok(scanned.iter().map(row).chain(problems).collect())
}

/// The ranges of the file where entries are damaged or missing although they were durable. `synced`
/// is the number of the file's entries that are known to have been durable.
fn corrupt_ranges(scanned: &[ScannedEntry], synced: u32, length: u64) -> Vec<Range<u64>> {
    let mut ranges = Vec::new();
    // Where the last intact entry ends, and the number of the next.
    let mut end = 0;
    let mut next = 0;
    for entry in scanned.iter().filter(|entry| entry.is_intact) {
        if next < entry.number.min(synced) {
            ranges.push(end..entry.bytes.start);
        }
        (end, next) = (entry.bytes.end, entry.number.saturating_add(1));
    }
    ranges.extend(
        scanned.last().filter(|_| next < synced).map(|last| end..last.bytes.end.min(length)),
    );
    ranges
}

/// Whether the last write is incomplete: an entry is bad or missing, or the remains of one follow.
fn is_torn(
    file: &dyn DiskFile,
    scanned: &[ScannedEntry],
    length: u64,
    salt: u64,
) -> io::Result<bool> {
    if scanned.iter().zip(0..).any(|(entry, number)| !entry.is_intact || entry.number != number) {
        return Ok(true);
    }
    // One block after the last entry is searched for remains of the salt, because a further write
    // would have begun at that entry's end or at the next block.
    let end = scanned.last().map_or(0, |last| last.bytes.end);
    let mut source = Scanner::new(file, end, length);
    let mut words =
        source.bytes(end, WAL_BLOCK_BYTES as usize + 8)?.windows(8).filter_map(<[u8]>::first_chunk);
    Ok(words.any(|word| (u64::from_le_bytes(*word) ^ salt).count_ones() <= SALT_BITS_WRONG_MAX))
}

/// The entries with an intact header, and how many of the file's entries are known to have been
/// durable.
fn scan_entries(
    file: &Arc<dyn DiskFile>,
    length: u64,
    salt: u64,
) -> io::Result<(Vec<ScannedEntry>, u32)> {
    let mut source = Scanner::new(&**file, 0, length);
    let mut scanned = Vec::new();
    let mut synced = 0;
    let mut at = 0;
    let mut last_end = 0;
    while let Some(start) =
        find_salt(&mut source, at..length.min(last_end + WAL_RESYNC_BYTES_MAX), salt)?
    {
        at = start + 1;
        let head = source.bytes(start, HEADER_BYTES_MAX)?;
        let Some(header) = Header::decode(salt, head).filter(is_header_plausible) else { continue };
        let Header { number, crc, generation, topic_id, location, .. } = header;
        let name = header.name.to_owned();
        let from = start + header.bytes() as u64;
        let bytes = from..from + u64::from(header.length);
        synced = synced.max(header.synced);
        let count = header.length as usize;
        let batches = source.bytes(from, count)?;
        let is_intact = batches.len() == count && crc32c::crc32c(batches) == crc;
        let first = BatchHeader::parse(batches).ok().filter(|_| is_intact);
        let first_batch = first.map(|first| (first.crc, first.leader_epoch));
        (at, last_end) = (bytes.end, bytes.end);
        let stored = StoredEntry { file: Arc::clone(file), bytes, location, first_batch };
        scanned.push(ScannedEntry {
            number,
            bytes: start..at,
            name,
            generation,
            topic_id,
            stored,
            is_intact,
        });
    }
    Ok((scanned, synced))
}

/// Whether the writer could have made this header. This is checked because the header's log name
/// and position decide where replay writes.
fn is_header_plausible(header: &Header<'_>) -> bool {
    u64::from(header.length) <= WAL_ENTRY_BYTES_MAX
        && header.generation < u64::MAX / 2
        && header.location.position <= u64::from(u32::MAX)
        && TopicPartition::parse(header.name).is_some()
}

/// The first position in `range` at which the salt begins.
fn find_salt(
    source: &mut Scanner<'_>,
    mut range: Range<u64>,
    salt: u64,
) -> io::Result<Option<u64>> {
    let salt = salt.to_le_bytes();
    while !range.is_empty() {
        let window = source.bytes(range.start, SCAN_BUFFER_BYTES / 64)?;
        if window.len() < salt.len() {
            break;
        }
        if let Some(index) = window.windows(salt.len()).position(|bytes| bytes == salt) {
            return Ok(Some(range.start + index as u64));
        }
        range.start += (window.len() + 1 - salt.len()) as u64;
    }
    Ok(None)
}
