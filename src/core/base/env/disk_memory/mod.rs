//! A disk in memory that forgets what was not synced.
//!
//! It keeps every promise of [`super::disk`] and no more. After [`MemoryDisk::crash`] a file holds
//! what was synced, plus any part of what was written since: all, nothing, a prefix, or arbitrary
//! sectors of arbitrary writes. A name that was made, moved or removed without a directory sync may
//! or may not be as it was. A sync that failed loses what it should have synced, and a later one
//! that succeeds does not bring it back.
//!
//! All randomness comes from the seeds that the test passes in, so a run can be repeated.

mod content;
mod state;

use super::disk::{DirEntry, Disk, DiskFile, DiskSpace, OpenMode};
use crate::env::sync::{Mutex, MutexGuard};
use state::{Fault, State};
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What kind of operation a fault waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpKind {
    /// `write_all_at`.
    Write,
    /// `sync_data`.
    SyncData,
    /// `sync_dir`.
    SyncDir,
    /// `set_len`, and opening with truncation.
    SetLen,
    /// Opening a file.
    Open,
    /// `read_at`.
    Read,
    /// `rename`.
    Rename,
    /// `remove_file` and `remove_dir_all`.
    Remove,
    /// `create_dir_all`.
    CreateDir,
    /// Creating a file.
    CreateFile,
    /// Any operation except `Open` and `Read`.
    AnyChange,
}

/// A file system in memory. Clones share it.
#[derive(Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<State>>);

impl fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemoryDisk({} changes)", self.changes())
    }
}

impl MemoryDisk {
    /// An empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        #[cfg(any(test, feature = "testing"))]
        super::spawn::assert_may_wait();
        // The lock needs no poisoning, because a test that panicked while it held the lock has
        // failed already.
        self.0.lock()
    }

    /// Counts the changes so far: writes, syncs, truncations, creations, renames and removals.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.state().changes
    }

    /// Schedules a power cut at the change with this number. Changes are numbered from zero, so
    /// [`Self::changes`] is the number of the next one. That change may still happen, wholly or in
    /// part, but it and every later operation fail.
    pub fn cut_power_at(&self, change: u64) {
        self.state().cut_at = Some(change);
    }

    /// Simulates a power cut and the next boot. `seed` decides which unsynced bytes and names
    /// survive. Open files become unusable, and the faults from `fail` are cleared.
    pub fn crash(&self, seed: u64) {
        self.state().crash(seed);
    }

    /// An independent copy, which includes the unsynced bytes. Files that are open stay with the
    /// original.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self(Arc::new(Mutex::new(self.state().clone())))
    }

    /// Injects a fault that fires once. Of the operations of `kind` on a path that contains
    /// `path_part`, the first `skip` succeed, and the next fails with `error`. A write that fails
    /// has written half of its bytes, and a sync that fails has lost what it should have synced.
    pub fn fail(&self, kind: OpKind, path_part: &str, skip: u64, error: io::ErrorKind) {
        self.state().faults.push(Fault { kind, path_part: path_part.to_owned(), skip, error });
    }

    /// Bounds the bytes of all files: beyond that, writes fail with `StorageFull`, having written
    /// what fits.
    pub fn set_capacity(&self, bytes: u64) {
        self.state().capacity = Some(bytes);
    }

    /// Allows `count` more calls that need a file descriptor (opening a file, and listing or
    /// syncing a directory). Later ones fail with `EMFILE`. `None` lifts the limit.
    pub fn limit_opens(&self, count: Option<u64>) {
        self.state().opens_left = count;
    }

    /// Flips one bit of a file, in both its durable and its cached content.
    ///
    /// # Panics
    /// When there is no such byte.
    pub fn flip_bit(&self, path: &Path, byte: u64, bit: u8) {
        let mut state = self.state();
        let inode = state.file_at(path).expect("the file to damage is there");
        state.inode(inode).flip_bit(usize::try_from(byte).expect("a small file"), bit);
    }

    /// Simulates a bad sector: every read of this byte fails with `EIO`, also after a crash, until
    /// the byte is overwritten or truncated.
    ///
    /// # Panics
    /// When there is no such file.
    pub fn make_unreadable(&self, path: &Path, byte: u64) {
        let mut state = self.state();
        let inode = state.file_at(path).expect("invariant: the test names a file that exists");
        state.unreadable.insert((inode, byte));
    }

    /// The first byte of the file that [`Self::make_unreadable`] still affects.
    #[must_use]
    pub fn first_unreadable(&self, path: &Path) -> Option<u64> {
        let state = self.state();
        let inode = state.file_at(path).ok()?;
        state.unreadable.iter().find(|(file, _)| *file == inode).map(|(_, byte)| *byte)
    }

    /// Undoes every [`Self::make_unreadable`].
    pub fn make_readable(&self) {
        self.state().unreadable.clear();
    }

    /// The ranges that were passed to [`DiskFile::release_pages`], in the order of the calls.
    #[must_use]
    pub fn released_ranges(&self) -> Vec<Range<u64>> {
        self.state().released_ranges.clone()
    }

    /// The ranges that were passed to [`DiskFile::preallocate`], in the order of the calls.
    #[must_use]
    pub fn preallocated_ranges(&self) -> Vec<Range<u64>> {
        self.state().preallocate.clone()
    }

    /// The ranges that [`DiskFile::write_direct_at`] wrote, in the order of the calls.
    #[cfg(any(test, feature = "testing"))]
    pub fn direct_writes(&self) -> Vec<Range<u64>> {
        self.state().direct_writes.clone()
    }
}

impl Disk for MemoryDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        let inode = state.take_descriptor()?.open(path, mode)?;
        let boot = state.boot;
        Ok(Arc::new(MemoryFile { disk: self.clone(), inode, boot, path: path.to_owned() }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.state().create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.state().take_descriptor()?.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.state().exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.state().rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.state().remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.state().remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.state().take_descriptor()?.sync_dir(path)
    }

    fn space(&self, _path: &Path) -> io::Result<DiskSpace> {
        self.state().space()
    }
}

/// An open file. It cannot be used after a crash.
#[derive(Debug)]
struct MemoryFile {
    disk: MemoryDisk,
    inode: u64,
    /// The disk's number of crashes when the file was opened.
    boot: u64,
    path: PathBuf,
}

impl MemoryFile {
    fn state(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.state();
        if state.boot == self.boot {
            Ok(state)
        } else {
            Err(io::Error::other("the file was open before the power cut"))
        }
    }
}

impl DiskFile for MemoryFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.state()?.read_at(self.inode, &self.path, buffer, position)
    }

    /// Simulates the page cache: the read succeeds unless it overlaps a range that was passed to
    /// `release_pages`, for this or any other file.
    fn read_resident_at(&self, buffer: &mut [u8], position: u64) -> Option<usize> {
        let mut state = self.disk.0.lock();
        let end = position.saturating_add(buffer.len() as u64);
        let is_released = state
            .released_ranges
            .iter()
            .any(|evicted| evicted.start < end && position < evicted.end);
        if is_released || state.boot != self.boot {
            return None;
        }
        state.read_at(self.inode, &self.path, buffer, position).ok()
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.state()?.write_at(self.inode, &self.path, bytes, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.state()?.len(self.inode)
    }

    fn has_name(&self) -> io::Result<bool> {
        Ok(self.state()?.linked_inodes().contains(&self.inode))
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.state()?.set_len(self.inode, &self.path, length)
    }

    fn preallocate(&self, bytes: Range<u64>) {
        if let Ok(mut state) = self.state() {
            state.preallocate.push(bytes);
        }
    }

    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        self.state()?.reserve(self.inode, bytes.end)
    }

    fn write_direct_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.state()?.direct_writes.push(position..position + bytes.len() as u64);
        self.write_all_at(bytes, position)
    }

    fn release_pages(&self, bytes: Range<u64>) {
        if let Ok(mut state) = self.state() {
            state.released_ranges.push(bytes);
        }
    }

    fn write_back(&self) -> io::Result<()> {
        self.state()?.write_back(self.inode, &self.path)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.state()?.sync_data(self.inode, &self.path)
    }
}
