//! A file of checksummed entries that all logs of a data directory share, such as
//! `durable-offsets`. The file is an array of fixed-size slots, and each entry is overwritten in
//! place in its own slot.
//!
//! A slot with a wrong checksum is free, so corruption only removes entries.

use super::access;
use super::group::Group;
use crate::error::Error;
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::env::sync::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The size of a slot. It divides the sector size, so that an entry is never torn.
const SLOT_BYTES: usize = 64;
/// The bytes of a slot that its checksum covers. The checksum fills the rest.
const CHECKED_BYTES: usize = SLOT_BYTES - 4;
/// Slots that are at most this far apart share one write, because copying the bytes between them
/// costs less than another system call.
const SHARED_WRITE_GAP_BYTES_MAX: usize = 4096;

/// The value of an entry. Together with its key, it is encoded in at most [`CHECKED_BYTES`].
pub(crate) trait Row: Copy + Debug + PartialEq {
    type Key: Copy + Debug + Ord;
    /// The name of the file in the data directory.
    const FILE: &str;

    fn encode(&self, key: Self::Key, out: &mut [u8]);
    fn decode(bytes: &[u8]) -> (Self::Key, Self);
}

fn encode<R: Row>(key: R::Key, entry: &R) -> [u8; SLOT_BYTES] {
    let mut bytes = [0; SLOT_BYTES];
    let (checked, crc) = bytes.split_at_mut(CHECKED_BYTES);
    entry.encode(key, checked);
    crc.copy_from_slice(&crc32c::crc32c(checked).to_le_bytes());
    bytes
}

fn decode<R: Row>(bytes: &[u8; SLOT_BYTES]) -> Option<(R::Key, R)> {
    let (checked, crc) = bytes.split_at(CHECKED_BYTES);
    (crc == crc32c::crc32c(checked).to_le_bytes()).then(|| R::decode(checked))
}

/// The file of one data directory, read on first use.
#[derive(Debug)]
pub(crate) struct Slots<R: Row> {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    table: Mutex<Table<R>>,
    /// Whether the last sync failed. A sync holds this lock throughout, and takes it before `table`.
    has_sync_failed: Mutex<bool>,
}

/// The file's contents in memory, and its handle.
#[derive(Debug)]
struct Table<R: Row> {
    /// Whether the file has been read, which happens on first use.
    is_loaded: bool,
    /// Whether the file could not be read, so that the first write has to replace it.
    is_unreadable: bool,
    file: Option<Arc<dyn DiskFile>>,
    /// Each entry with its slot in the file.
    entries: BTreeMap<R::Key, (usize, R)>,
    free_slots: Vec<usize>,
    /// The file's bytes, so that one write can cover several entries.
    image: Vec<u8>,
    /// Whether the file was written since the last sync began.
    is_dirty: bool,
}

impl<R: Row> Table<R> {
    /// Copies a slot's bytes into `image`. This does not write to the file.
    fn set_image(&mut self, slot: usize, bytes: &[u8; SLOT_BYTES]) {
        let end = (slot + 1) * SLOT_BYTES;
        self.image.resize(self.image.len().max(end), 0);
        self.image[end - SLOT_BYTES..end].copy_from_slice(bytes);
    }
}

impl<R: Row> Slots<R> {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        let table = Table {
            is_loaded: false,
            is_unreadable: false,
            file: None,
            entries: BTreeMap::new(),
            free_slots: Vec::new(),
            image: Vec::new(),
            is_dirty: false,
        };
        Self {
            disk,
            dir: dir.to_owned(),
            table: Mutex::new(table),
            has_sync_failed: Mutex::new(false),
        }
    }

    /// Locks the table, and loads it from the file on first use.
    fn table(&self) -> Result<MutexGuard<'_, Table<R>>, Error> {
        let mut table = self.table.lock();
        if !table.is_loaded {
            let bytes = self.read()?;
            table.is_unreadable = bytes.is_none();
            let bytes = bytes.unwrap_or_default();
            for (slot, bytes) in bytes.as_chunks::<SLOT_BYTES>().0.iter().enumerate() {
                match decode::<R>(bytes).filter(|(key, _)| !table.entries.contains_key(key)) {
                    Some((key, entry)) => _ = table.entries.insert(key, (slot, entry)),
                    None => table.free_slots.push(slot),
                }
            }
            table.image = bytes;
            table.is_loaded = true;
        }
        Ok(table)
    }

    /// Reads the file, with one retry. Returns `None` if it is unreadable.
    fn read(&self) -> Result<Option<Vec<u8>>, Error> {
        let read = || access::read_small(&*self.disk, &self.dir.join(R::FILE));
        match read().or_else(|_| read()) {
            // A shortage of descriptors or memory is no disk fault, so the caller gets that error.
            Err(error) if !error.is_shortage() => {
                purlin_base::error!(%error, "continuing without this file; check the disk");
                Ok(None)
            }
            read => Ok(Some(read?.unwrap_or_default())),
        }
    }

    pub(crate) fn entries(
        &self,
        keys: impl RangeBounds<R::Key>,
    ) -> Result<Vec<(R::Key, R)>, Error> {
        Ok(self.table()?.entries.range(keys).map(|(key, (_, entry))| (*key, *entry)).collect())
    }

    /// Returns a function that adds the file's path to an I/O error.
    fn io_error(&self) -> impl FnOnce(io::Error) -> Error + '_ {
        |source| Error::Io { path: self.dir.join(R::FILE), source }
    }

    pub(crate) fn get(&self, key: Option<R::Key>) -> Result<Option<R>, Error> {
        let Some(key) = key else { return Ok(None) };
        Ok(self.table()?.entries.get(&key).map(|(_, entry)| *entry))
    }

    /// Replaces an entry by the result of `change`. Returns whether that changed it.
    pub(crate) fn update(
        &self,
        key: R::Key,
        change: impl FnOnce(Option<R>) -> Option<R>,
    ) -> Result<bool, Error> {
        let mut table = self.table()?;
        let (slot, old) = table.entries.get(&key).copied().unzip();
        let new = change(old);
        if new == old {
            return Ok(false);
        }
        let slot = slot.or(table.free_slots.last().copied()).unwrap_or(table.entries.len());
        let bytes = new.map_or([0; SLOT_BYTES], |entry| encode(key, &entry));
        let file = self.open_for_writing(&mut table).map_err(self.io_error())?;
        file.write_all_at(&bytes, (slot * SLOT_BYTES) as u64).map_err(self.io_error())?;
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

    /// Changes existing entries, and skips the keys that have none. Slots that are near each other
    /// share one write. Returns how many entries were updated.
    pub(crate) fn update_all(
        &self,
        updates: impl ExactSizeIterator<Item = (R::Key, impl FnOnce(R) -> R)>,
    ) -> Result<usize, Error> {
        let mut table = self.table()?;
        let file = self.open_for_writing(&mut table).map_err(self.io_error())?;
        let mut slots = Group::with_capacity(updates.len());
        for (key, change) in updates {
            let Some((slot, entry)) = table.entries.get_mut(&key) else { continue };
            *entry = change(*entry);
            let slot = *slot;
            let bytes = encode(key, entry);
            table.set_image(slot, &bytes);
            slots.push(slot * SLOT_BYTES);
        }
        table.is_dirty = true;
        slots.sort_unstable();
        for run in slots.chunk_by(|previous, next| next - previous <= SHARED_WRITE_GAP_BYTES_MAX) {
            let bytes = &table.image[run[0]..run[run.len() - 1] + SLOT_BYTES];
            file.write_all_at(bytes, run[0] as u64).map_err(self.io_error())?;
        }
        Ok(slots.len())
    }

    /// Returns the handle for writing, and opens or creates the file on first use.
    fn open_for_writing(&self, table: &mut Table<R>) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = &table.file {
            return Ok(Arc::clone(file));
        }
        if table.is_unreadable {
            // The file is emptied, because its entries would be stale if it became readable again.
            access::replace_small(&*self.disk, &self.dir.join(R::FILE), &[])?;
            table.is_unreadable = false;
        }
        let file = self.disk.open(&self.dir.join(R::FILE), OpenMode::CreateOrWrite)?;
        self.disk.sync_dir(&self.dir)?;
        Ok(Arc::clone(table.file.insert(file)))
    }

    /// Opens the file now, so that no later write needs a new descriptor.
    pub(crate) fn open(&self) -> Result<(), Error> {
        self.open_for_writing(&mut *self.table()?).map(drop).map_err(self.io_error())
    }

    /// Makes all changes so far durable.
    ///
    /// Calls take turns. Otherwise one could find the file clean and return while the sync that
    /// covers its change is still running, and only one of two concurrent syncs would see an error.
    pub(crate) fn sync(&self) -> Result<(), Error> {
        let mut has_failed = self.has_sync_failed.lock();
        let file = {
            let mut table = self.table()?;
            if *has_failed {
                // All entries are written again, because after a failed sync the kernel marks the
                // unwritten pages as clean, and another sync would skip them.
                let file = self.open_for_writing(&mut table).map_err(self.io_error())?;
                file.write_all_at(&table.image, 0).map_err(self.io_error())?;
            } else if !table.is_dirty {
                return Ok(());
            }
            table.is_dirty = false;
            table.file.clone()
        };
        let synced = file.map_or(Ok(()), |file| file.sync_data().map_err(self.io_error()));
        *has_failed = synced.is_err();
        synced
    }

    pub(crate) fn retain(&self, keep: impl Fn(R::Key) -> bool) -> Result<(), Error> {
        let keys: Vec<R::Key> = self.table()?.entries.keys().copied().collect();
        for key in keys.into_iter().filter(|key| !keep(*key)) {
            self.update(key, |_| None)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk_memory::{MemoryDisk, OpKind};

    impl Row for u8 {
        type Key = u8;
        const FILE: &str = "slots";

        fn encode(&self, key: u8, out: &mut [u8]) {
            out[..2].copy_from_slice(&[key, *self]);
        }

        fn decode(bytes: &[u8]) -> (u8, u8) {
            (bytes[0], bytes[1])
        }
    }

    #[test]
    fn a_failed_sync_is_made_up_for_and_a_clean_file_is_not_synced() {
        let disk = MemoryDisk::new();
        let open = || Slots::<u8>::new(Arc::new(disk.clone()), Path::new("/"));
        let slots = open();
        slots.update(1, |_| Some(7)).expect("written");
        disk.fail(OpKind::SyncData, "slots", 0, io::ErrorKind::Other);
        assert!(slots.sync().is_err());
        slots.sync().expect("synced");
        let changes = disk.changes();
        slots.sync().expect("nothing to sync");
        assert_eq!(disk.changes(), changes);
        disk.crash(0);
        assert_eq!(open().get(Some(1)).expect("read"), Some(7));
    }
}
