//! `durable-offsets`: a checksummed record of how far each log of a data directory was flushed.
//!
//! An entry is overwritten after every flush and before the acknowledgement, without a sync of its
//! own. It is exact after the process is killed, and a lower bound after a power loss. It is synced
//! before a truncation or deletion, so it never promises records that were removed on purpose.
//! A missing or corrupt entry only costs evidence.

use super::core::Log;
use super::error::Error;
use super::files;
use crate::env::disk::{Disk, DiskFile, OpenMode};
use crate::types::version::Feature;
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use bytes::{Buf as _, BufMut as _};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) const FILE: &str = "durable-offsets";
/// Divides a sector, so that an entry is never torn.
const ENTRY_BYTES: usize = 64;
const CHECKED_BYTES: usize = ENTRY_BYTES - 4;
/// Copying this much costs less than another system call.
const RUN_GAP_BYTES: usize = 4096;

pub(super) type Key = (TopicId, PartitionIndex);

/// The key of the log in `dir`, if it belongs to a topic.
pub(super) fn key_of(topic_id: Option<TopicId>, dir: &Path) -> Option<Key> {
    Some((topic_id?, TopicPartition::parse(dir.file_name()?.to_str()?)?.partition))
}

/// One log's entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Durable {
    pub(super) start: Offset,
    /// Base offset of the segment that holds `start`.
    pub(super) first_base: Offset,
    pub(super) flushed: Offset,
    /// Leader epoch of the record before `flushed`.
    pub(super) last_epoch: LeaderEpoch,
    /// Below this, the leader epoch checkpoint with the checksum `epochs_crc` is right.
    pub(super) recovery_point: Offset,
    pub(super) epochs_crc: u32,
}

fn encode((topic, partition): Key, entry: &Durable) -> [u8; ENTRY_BYTES] {
    let mut bytes = [0; ENTRY_BYTES];
    let mut out = &mut bytes[..];
    out.put_slice(&topic.0);
    out.put_i32_le(partition.0);
    for offset in [entry.start, entry.first_base, entry.flushed, entry.recovery_point] {
        out.put_i64_le(offset.0);
    }
    out.put_i32_le(entry.last_epoch.0);
    out.put_u32_le(entry.epochs_crc);
    let crc = crc32c::crc32c(&bytes[..CHECKED_BYTES]);
    bytes[CHECKED_BYTES..].copy_from_slice(&crc.to_le_bytes());
    bytes
}

fn decode(bytes: &[u8; ENTRY_BYTES]) -> Option<(Key, Durable)> {
    let (topic, mut rest) = bytes.split_first_chunk::<16>()?;
    let key = (TopicId(*topic), PartitionIndex(rest.get_i32_le()));
    let [start, first_base, flushed, recovery_point] = [(); 4].map(|()| Offset(rest.get_i64_le()));
    let (last_epoch, epochs_crc) = (LeaderEpoch(rest.get_i32_le()), rest.get_u32_le());
    let entry = Durable { start, first_base, flushed, last_epoch, recovery_point, epochs_crc };
    (rest.get_u32_le() == crc32c::crc32c(&bytes[..CHECKED_BYTES])).then_some((key, entry))
}

/// The file of one data directory, read on first use.
#[derive(Debug)]
pub(super) struct DurableOffsets {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    is_loaded: bool,
    /// Whether the first write has to replace the file.
    is_unreadable: bool,
    file: Option<Arc<dyn DiskFile>>,
    /// Each entry with its slot in the file.
    entries: BTreeMap<Key, (usize, Durable)>,
    free_slots: Vec<usize>,
    /// The file's bytes, so that one write can cover several entries.
    image: Vec<u8>,
    is_dirty: bool,
}

impl Table {
    fn set_image(&mut self, slot: usize, bytes: &[u8; ENTRY_BYTES]) {
        let end = (slot + 1) * ENTRY_BYTES;
        self.image.resize(self.image.len().max(end), 0);
        self.image[end - ENTRY_BYTES..end].copy_from_slice(bytes);
    }
}

impl DurableOffsets {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk, dir: dir.to_owned(), table: Mutex::default() }
    }

    fn table(&self) -> Result<MutexGuard<'_, Table>, Error> {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        if !table.is_loaded {
            let bytes = self.read()?;
            table.is_unreadable = bytes.is_none();
            let bytes = bytes.unwrap_or_default();
            for (slot, bytes) in bytes.as_chunks::<ENTRY_BYTES>().0.iter().enumerate() {
                match decode(bytes).filter(|(key, _)| !table.entries.contains_key(key)) {
                    Some((key, entry)) => _ = table.entries.insert(key, (slot, entry)),
                    None => table.free_slots.push(slot),
                }
            }
            table.image = bytes;
            table.is_loaded = true;
        }
        Ok(table)
    }

    /// `None` if the file is unreadable.
    fn read(&self) -> Result<Option<Vec<u8>>, Error> {
        let read = || files::read_small(&*self.disk, &self.dir.join(FILE));
        match read().or_else(|_| read()) {
            Err(error) if !error.is_shortage() => {
                purlin_base::error!(%error, "continuing without the flushed offsets; check the disk");
                Ok(None)
            }
            read => Ok(Some(read?.unwrap_or_default())),
        }
    }

    /// The logs that have an entry.
    pub(super) fn entries(&self) -> Result<Vec<(Key, Durable)>, Error> {
        Ok(self.table()?.entries.iter().map(|(key, (_, entry))| (*key, *entry)).collect())
    }

    fn io(&self) -> impl FnOnce(io::Error) -> Error + '_ {
        |source| Error::Io { path: self.dir.join(FILE), source }
    }

    pub(super) fn get(&self, key: Option<Key>) -> Result<Option<Durable>, Error> {
        let Some(key) = key else { return Ok(None) };
        Ok(self.table()?.entries.get(&key).map(|(_, entry)| *entry))
    }

    /// Replaces an entry by the result of `change`. Returns whether that changed it.
    pub(super) fn update(
        &self,
        key: Key,
        change: impl FnOnce(Option<Durable>) -> Option<Durable>,
    ) -> Result<bool, Error> {
        let mut table = self.table()?;
        let (slot, old) = table.entries.get(&key).copied().unzip();
        let new = change(old);
        if new == old {
            return Ok(false);
        }
        let slot = slot.or(table.free_slots.last().copied()).unwrap_or(table.entries.len());
        let bytes = new.map_or([0; ENTRY_BYTES], |entry| encode(key, &entry));
        let file = self.file(&mut table).map_err(self.io())?;
        file.write_all_at(&bytes, (slot * ENTRY_BYTES) as u64).map_err(self.io())?;
        table.is_dirty = true;
        table.set_image(slot, &bytes);
        if let Some(entry) = new {
            if table.entries.insert(key, (slot, entry)).is_none() {
                table.free_slots.pop();
            }
        } else {
            table.entries.remove(&key);
            table.free_slots.push(slot);
        }
        Ok(true)
    }

    /// Applies the updates of logs that have an entry, with one write for each run of nearby slots.
    /// Returns their number.
    fn update_all(&self, updates: &[DurableUpdate]) -> Result<usize, Error> {
        let mut table = self.table()?;
        let file = self.file(&mut table).map_err(self.io())?;
        let mut slots = Vec::with_capacity(updates.len());
        for update in updates {
            let Some((slot, entry)) = table.entries.get_mut(&update.key) else { continue };
            *entry = update.apply(Some(*entry)).unwrap_or(*entry);
            let (slot, bytes) = (*slot, encode(update.key, entry));
            table.set_image(slot, &bytes);
            slots.push(slot * ENTRY_BYTES);
        }
        table.is_dirty = true;
        slots.sort_unstable();
        for run in slots.chunk_by(|one, next| next - one <= RUN_GAP_BYTES) {
            let bytes = &table.image[run[0]..run[run.len() - 1] + ENTRY_BYTES];
            file.write_all_at(bytes, run[0] as u64).map_err(self.io())?;
        }
        Ok(slots.len())
    }

    fn file(&self, table: &mut Table) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = &table.file {
            return Ok(Arc::clone(file));
        }
        if table.is_unreadable {
            // If it became readable again, its promises would be out of date.
            files::replace_small(&*self.disk, &self.dir.join(FILE), &[])?;
            table.is_unreadable = false;
        }
        let file = self.disk.open(&self.dir.join(FILE), OpenMode::CreateOrWrite)?;
        self.disk.sync_dir(&self.dir)?;
        Ok(Arc::clone(table.file.insert(file)))
    }

    fn sync(&self) -> Result<(), Error> {
        let file = {
            let mut table = self.table()?;
            table.is_dirty = false;
            table.file.clone()
        };
        file.map_or(Ok(()), |file| file.sync_data().map_err(self.io()))
    }

    pub(super) fn sync_if_dirty(&self) -> Result<(), Error> {
        let is_dirty = self.table()?.is_dirty;
        if is_dirty { self.sync() } else { Ok(()) }
    }

    pub(super) fn retain(&self, keep: impl Fn(Key) -> bool) -> Result<(), Error> {
        let keys: Vec<Key> = self.table()?.entries.keys().copied().collect();
        for key in keys.into_iter().filter(|key| !keep(*key)) {
            self.update(key, |_| None)?;
        }
        Ok(())
    }
}

/// An entry that was prepared under the log's lock, to be written without it.
#[derive(Debug)]
pub struct DurableUpdate {
    shared: Arc<super::Shared>,
    key: Key,
    entry: Durable,
    moves: Arc<AtomicU64>,
    moves_before: u64,
}

impl DurableUpdate {
    /// Writes the entry, unless the log was truncated or flushed further in the meantime.
    pub fn write(self) {
        log_failure(self.shared.durable.update(self.key, |old| self.apply(old)).map(drop));
    }

    /// As [`Self::write`], for logs of one data directory. Returns whether all were written.
    pub(super) fn write_all(updates: &[Self]) -> bool {
        let Some(first) = updates.first() else { return false };
        let written = first.shared.durable.update_all(updates);
        let is_complete = matches!(written, Ok(count) if count == updates.len());
        log_failure(written.map(drop));
        is_complete
    }

    fn apply(&self, old: Option<Durable>) -> Option<Durable> {
        match old {
            _ if self.moves.load(Ordering::Acquire) != self.moves_before => old,
            Some(newer) if newer.flushed > self.entry.flushed => old,
            Some(Durable { start, first_base, .. }) => {
                Some(Durable { start, first_base, ..self.entry })
            }
            None => Some(self.entry),
        }
    }
}

fn log_failure(written: Result<(), Error>) {
    if let Err(error) = written {
        purlin_base::debug!(%error, "the flushed offset was not recorded");
    }
}

impl Log {
    /// Prepares to record that the log is flushed, counting a flush in progress if `is_synced`.
    #[doc(hidden)]
    pub fn durable_update(&self, is_synced: bool) -> Option<DurableUpdate> {
        if self.failure.is_some() || !self.shared.supports(Feature::CheckedFiles) {
            return None;
        }
        let synced = self.flush_limit.filter(|_| is_synced);
        let flushed = synced.map_or(self.flushed, |synced| synced.max(self.flushed));
        Some(DurableUpdate {
            shared: Arc::clone(&self.shared),
            key: self.key?,
            entry: Durable {
                start: self.start,
                first_base: self.segments.get(self.segment_at(self.start))?.base(),
                flushed,
                last_epoch: self.epochs.epoch_for(flushed.plus(-1)).unwrap_or(LeaderEpoch::NONE),
                recovery_point: self.recovery_point(),
                epochs_crc: self.epochs_crc,
            },
            moves: Arc::clone(&self.moves),
            moves_before: self.moves.load(Ordering::Acquire),
        })
    }

    /// Records the flushed offset.
    pub(super) fn record_flushed(&self) {
        if let Some(update) = self.durable_update(false) {
            update.write();
        }
    }

    /// Withdraws the promise for offsets from `end` on, before they are truncated.
    pub(super) fn lower_durable(&self, end: Offset) -> Result<(), Error> {
        self.change_durable(|old| {
            let last_epoch = if end < old.flushed { LeaderEpoch::NONE } else { old.last_epoch };
            let (flushed, recovery_point) = (old.flushed.min(end), old.recovery_point.min(end));
            Some(Durable { flushed, last_epoch, recovery_point, ..old })
        })
    }

    /// Withdraws the promise for offsets below `start`, before they are deleted.
    pub(super) fn raise_durable_start(&self, start: Offset) -> Result<(), Error> {
        let first_base = self.segments[self.segment_at(start)].base();
        self.change_durable(|old| Some(Durable { start, first_base, ..old }))
    }

    /// Changes or removes the log's entry durably, if it has one.
    pub(super) fn change_durable(
        &self,
        change: impl FnOnce(Durable) -> Option<Durable>,
    ) -> Result<(), Error> {
        let table = &self.shared.durable;
        match self.key {
            Some(key) if table.update(key, |old| old.and_then(change))? => table.sync(),
            _ => Ok(()),
        }
    }
}
