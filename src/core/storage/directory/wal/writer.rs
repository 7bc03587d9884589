//! Appends entries to the write-ahead log, with one sync for each group of them. A full file is
//! sealed, and the next one is opened.
//!
//! An entry holds the batches of one flush of one log. Each entry carries its log's generation
//! number. A cancellation is an entry without batches and with a new generation. It voids that
//! log's earlier entries.

use super::Wal;
use super::buffer::{Buffer, misalignment};
use super::entry::{Entry, EntryLocation, FileId, Header};
use super::member::WalMember;
use crate::error::{is_descriptor_shortage, is_full};
use crate::file::group::Group;
use crate::limits::wal::DIRECT_ALIGNMENT_BYTES;
use bytes::Bytes;
use purlin_base::env::disk::{DiskFile, OpenMode};
use purlin_base::protocol::records::checksum;
use purlin_base::types::TopicId;
use purlin_base::types::mutant::Mutant;
use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

/// A full file can be reused once its logs' segments are synced, which normally waits for several
/// full files. The syncs start after one full file if `file_bytes`, divided by the number of logs
/// with entries, is at least this. Each sync is then large enough to be efficient, and the device
/// is busy for a shorter time than after several files.
const WAL_RECLAIM_LOG_BYTES: u64 = 1024 * 1024;
/// The most zeros that are written ahead of a growing file, so that most syncs leave its length
/// unchanged.
const WAL_PREALLOCATED_BYTES_MAX: u64 = 1024 * 1024;
/// Bytes that are gathered for one write call.
const WAL_BUFFER_BYTES: usize = 1024 * 1024;
/// The write-ahead log may grow to `bytes` only if the usable disk space is at least
/// `WAL_FREE_SPACE_FACTOR * bytes`.
const WAL_FREE_SPACE_FACTOR: u64 = 4;

/// Zeros are preallocated only if there would be at least `PREALLOCATED_WRITES_MIN * written` bytes
/// of them, where `written` is the size of the last write.
const PREALLOCATED_WRITES_MIN: u64 = 4;

/// Zeros for preallocation. They are shared, so that no buffer is cleared each time that a file
/// grows.
static ZEROS: LazyLock<Vec<u8>> =
    LazyLock::new(|| vec![0; WAL_PREALLOCATED_BYTES_MAX as usize + DIRECT_ALIGNMENT_BYTES]);

/// A file of the write-ahead log.
#[derive(Debug, Clone, Copy)]
pub(super) struct File {
    pub(super) id: FileId,
    pub(super) length: u64,
    /// Whether the file may be renamed and written again once its entries are not needed. It is
    /// false after an error, and for the files of the previous run.
    pub(super) is_reusable: bool,
}

/// The file that entries are appended to.
#[derive(Debug)]
struct CurrentFile {
    file: File,
    handle: Arc<dyn DiskFile>,
    position: u64,
    /// The number of entries written to the file.
    entries: u32,
    /// Whether writes bypass the page cache. Only a replay reads the file, so caching it would cost
    /// a copy for nothing.
    is_direct: bool,
}

/// A log that has entries which replay would apply.
#[derive(Debug)]
pub(super) struct LiveLog {
    /// The open log's state, or `None` if the entries are of the previous run.
    pub(super) wal_member: Option<Arc<WalMember>>,
    /// The sequence number of the file with its newest entry.
    pub(super) last_file: u64,
}

#[derive(Debug, Default)]
pub(super) struct Writer {
    current: Option<CurrentFile>,
    /// Files that take no more entries, oldest first.
    pub(super) sealed: VecDeque<File>,
    /// Empty files, in the order of their sequence numbers.
    pub(super) spare: VecDeque<File>,
    /// The logs that have entries which replay would apply, by name.
    pub(super) live: FxHashMap<String, LiveLog>,
    /// The highest sequence number that was given to a file.
    pub(super) last_sequence: u64,
    /// The highest sequence number of a file that was opened for entries.
    pub(super) last_opened_sequence: u64,
    /// Whether entries were appended since the last checkpoint.
    pub(super) was_used: bool,
    /// Whether the write-ahead log's directory is known to exist.
    has_dir: bool,
    /// Whether the last append failed, so that a lasting fault is logged once.
    is_failing: bool,
    pub(super) buffer: Buffer,
}

/// An entry, or a cancellation.
struct EntryToWrite<'a> {
    name: &'a str,
    topic_id: TopicId,
    generation: u64,
    location: EntryLocation,
    batches: &'a [Bytes],
}

impl Writer {
    pub(super) fn wal_member(&self, name: &str) -> Option<Arc<WalMember>> {
        self.live.get(name)?.wal_member.clone()
    }

    pub(super) fn seal(&mut self) {
        self.sealed.extend(self.current.take().map(|current| current.file));
    }

    pub(super) fn bytes(&self) -> u64 {
        let current = self.current.iter().map(|current| &current.file);
        self.sealed.iter().chain(&self.spare).chain(current).map(|file| file.length).sum()
    }

    pub(super) fn next_id(&mut self) -> FileId {
        self.last_sequence += 1;
        FileId::new(self.last_sequence)
    }

    /// Records in `live` that the log has entries in the current file.
    fn register(&mut self, wal_member: &Arc<WalMember>) {
        let live = LiveLog {
            wal_member: Some(Arc::clone(wal_member)),
            last_file: self.last_opened_sequence,
        };
        match self.live.get_mut(&wal_member.name) {
            Some(existing) => *existing = live,
            None => drop(self.live.insert(wal_member.name.clone(), live)),
        }
    }
}

impl Wal {
    /// Makes the entries durable with one sync. Returns `false` if that failed, in which case their
    /// logs have to sync their own segments.
    pub(crate) fn append(self: &Arc<Self>, entries: &[&Entry]) -> bool {
        let mut writer = self.writer.lock();
        let result = self.append_entries(&mut writer, entries);
        let is_full = result.as_ref().is_err_and(is_full);
        match &result {
            Ok(()) => writer.is_failing = false,
            Err(error) if is_full || is_descriptor_shortage(error) || writer.is_failing => {}
            Err(error) => {
                writer.is_failing = true;
                purlin_base::error!(
                    %error, dir = %self.dir.display(),
                    "cannot write the write-ahead log; syncing segments instead. Check the disk"
                );
            }
        }
        if result.is_err() {
            writer.seal();
            self.rejections.fetch_add(1, Ordering::Relaxed);
        }
        let sealed = writer.sealed.len();
        self.sealed_files.store(sealed, Ordering::Relaxed);
        self.is_full.store(is_full && sealed > 0, Ordering::Relaxed);
        let has_few_logs =
            writer.live.len() as u64 * WAL_RECLAIM_LOG_BYTES <= self.bounds.file_bytes;
        drop(writer);
        let has_backlog = has_few_logs
            || entries.iter().any(|entry| entry.unsynced_bytes >= self.bounds.file_bytes);
        if sealed >= self.bounds.reclaim_at_sealed_files || (sealed > 0 && (is_full || has_backlog))
        {
            self.reclaim_soon();
        }
        result.is_ok()
    }

    fn append_entries(&self, writer: &mut Writer, entries: &[&Entry]) -> io::Result<()> {
        // Entries of an older generation are skipped, because their log synced its segment when it
        // cancelled that generation.
        let entries: Group<_> = entries
            .iter()
            .filter(|entry| entry.wal_member.generation() == Some(entry.generation))
            .collect();
        if entries.is_empty() {
            return Ok(());
        }
        if writer.current.is_none() && writer.sealed.len() >= self.bounds.files_max {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let batches = entries.iter().flat_map(|entry| &entry.batches);
        let bytes = batches.map(|batch| batch.len() as u64).sum::<u64>();
        let free = match (&writer.current, writer.spare.front()) {
            (Some(current), _) => current.file.length - current.position,
            (None, spare) => spare.map_or(0, |spare| spare.length),
        };
        if bytes > free && !self.has_space_for(writer.bytes() + bytes) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.open_current(writer)?;
        // The logs are registered before the write, because a failed write may still leave entries
        // in the file. A log that is not in `live` writes no cancellation, so replay could apply
        // those entries after a truncation.
        entries.iter().for_each(|entry| writer.register(&entry.wal_member));
        writer.was_used = true;
        let items = entries.iter().map(|entry| EntryToWrite {
            name: &entry.wal_member.name,
            topic_id: entry.wal_member.topic_id,
            generation: entry.generation,
            location: entry.location,
            batches: &entry.batches,
        });
        self.write(writer, items)
    }

    /// Begins a generation of `name` that is newer than its entries, if it has any.
    pub(super) fn write_cancellation(&self, name: &str) -> io::Result<()> {
        let mut writer = self.writer.lock();
        let Some(live) = writer.live.get(name) else { return Ok(()) };
        // An open log has already chosen its next generation, so the cancellation uses that one. A
        // closed log gets a new one.
        let generation = live.wal_member.as_ref().and_then(|wal_member| wal_member.generation());
        let generation = generation.unwrap_or_else(|| self.new_generation());
        self.open_current(&mut writer)?;
        let item = EntryToWrite {
            name,
            topic_id: TopicId::ZERO,
            generation,
            location: EntryLocation::NONE,
            batches: &[],
        };
        self.write(&mut writer, [item].into_iter())?;
        writer.live.remove(name);
        Ok(())
    }

    /// Whether the disk can afford a write-ahead log of this size.
    pub(super) fn has_space_for(&self, bytes: u64) -> bool {
        let usable = self.shared.upgrade().map_or(0, |shared| shared.space.query_usable_bytes());
        usable / WAL_FREE_SPACE_FACTOR >= bytes
    }

    fn open_current(&self, writer: &mut Writer) -> io::Result<()> {
        if writer.current.is_some() {
            return Ok(());
        }
        let spare = writer.spare.pop_front();
        let mut file =
            spare.unwrap_or_else(|| File { id: writer.next_id(), length: 0, is_reusable: true });
        writer.last_opened_sequence = file.id.sequence;
        let path = self.dir.join(file.id.name());
        let open = || {
            if spare.is_some() {
                return self.disk.open(&path, OpenMode::Write);
            }
            if !writer.has_dir {
                self.disk.create_dir_all(&self.dir)?;
                self.disk.sync_dir(&self.data_dir)?;
            }
            let handle = self.disk.open(&path, OpenMode::CreateNew)?;
            self.disk.sync_dir(&self.dir).map(|()| handle)
        };
        let opened = open();
        writer.has_dir = opened.is_ok();
        let is_direct = self.stage.allows_any_direct()
            && self.bounds.block_bytes.is_multiple_of(DIRECT_ALIGNMENT_BYTES as u64);
        match opened {
            Ok(handle) => {
                writer.current =
                    Some(CurrentFile { file, handle, position: 0, entries: 0, is_direct })
            }
            Err(error) => {
                if self.disk.exists(&path).unwrap_or(true) {
                    file.is_reusable = false;
                    writer.sealed.push_back(file);
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// Writes and syncs one group. A file is sealed when it is full, and after any error.
    fn write<'a>(
        &self,
        writer: &mut Writer,
        items: impl Iterator<Item = EntryToWrite<'a>>,
    ) -> io::Result<()> {
        let current = writer.current.as_mut().expect("invariant: the caller has opened a file");
        let length = current.file.length;
        let result = current.write(items, &mut writer.buffer, self.bounds.block_bytes);
        current.file.is_reusable = result.is_ok();
        let has_grown = current.file.length > length;
        if result.is_err() || current.position >= self.bounds.file_bytes {
            writer.seal();
        }
        if has_grown {
            self.bytes.store(writer.bytes(), Ordering::Relaxed);
        }
        result
    }
}

impl CurrentFile {
    fn write<'a>(
        &mut self,
        items: impl Iterator<Item = EntryToWrite<'a>>,
        buffer: &mut Buffer,
        block_bytes: u64,
    ) -> io::Result<()> {
        let start = self.position;
        let synced = self.entries;
        let block = block_bytes as usize;
        // The buffer is emptied first, because a failed write leaves its bytes in it.
        buffer.consume(buffer.len());
        for EntryToWrite { name, topic_id, generation, location, batches } in items {
            let length = batches.iter().map(Bytes::len).sum::<usize>();
            let length = length.try_into().expect("invariant: entries are small");
            let crc = checksum::of_parts(batches);
            let number = self.entries;
            Header { number, synced, length, crc, generation, topic_id, location, name }
                .encode(self.file.id.salt, buffer.end());
            batches.iter().for_each(|batch| buffer.end().extend_from_slice(batch));
            self.entries += 1;
            if buffer.len() >= WAL_BUFFER_BYTES {
                self.write_out(buffer, buffer.len() / block * block)?;
            }
        }
        buffer.pad_to_multiple_of(block);
        self.write_out(buffer, buffer.len())?;
        if self.position > self.file.length {
            self.preallocate(self.position - start)?;
        }
        if Mutant::WalNotSynced.is_active() { Ok(()) } else { self.handle.sync_data() }
    }

    fn write_out(&mut self, buffer: &mut Buffer, count: usize) -> io::Result<()> {
        self.write_at_position(&buffer.aligned()[..count])?;
        self.position += count as u64;
        buffer.consume(count);
        Ok(())
    }

    fn write_at_position(&self, bytes: &[u8]) -> io::Result<()> {
        match self.is_direct {
            true => self.handle.write_direct_at(bytes, self.position),
            false => self.handle.write_all_at(bytes, self.position),
        }
    }

    /// Appends zeros to a file that has just grown, doubling its size up to a limit. `written` is
    /// the size of the last write.
    fn preallocate(&mut self, written: u64) -> io::Result<()> {
        self.file.length = self.position;
        let ahead = self.position.min(WAL_PREALLOCATED_BYTES_MAX);
        if ahead >= PREALLOCATED_WRITES_MIN * written {
            self.write_at_position(&ZEROS[misalignment(&ZEROS)..][..ahead as usize])?;
            self.file.length += ahead;
        }
        Ok(())
    }
}
