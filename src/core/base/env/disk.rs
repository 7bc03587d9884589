//! The traits through which a node uses files and directories, so that tests can replace the disk.
//!
//! Two implementations pass one conformance suite: [`RealDisk`] here, and a disk in memory that
//! forgets what was not synced.
//!
//! What every implementation promises, and nothing more:
//! - Bytes written are visible to later reads at once, and durable after [`DiskFile::sync_data`]
//!   of that file returned without an error.
//! - A file that was created, renamed or removed stays so after [`Disk::sync_dir`] of its
//!   directory returned without an error. Until then a power cut may undo it.
//! - A write may be torn by a power cut: any part of it may survive, and unsynced writes may
//!   survive in any order.
//! - After a failed sync, it is unknown which bytes of the file are durable, and a later sync that
//!   succeeds proves nothing. Callers must stop using the file.

use super::platform::is_linux;
use super::privacy;
use crate::ordered::SortDyn as _;
use std::fmt;
use std::fs;
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

/// How [`Disk::open`] treats an existing or a missing file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Reading only; the file must exist.
    Read,
    /// Reading and writing; the file must exist.
    Write,
    /// Reading and writing; a missing file is created.
    CreateOrWrite,
    /// Reading and writing; fails with `AlreadyExists` if it is there.
    CreateNew,
    /// Reading and writing; an existing file is truncated to zero bytes.
    CreateOrTruncate,
}

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The file name, without its directory.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
}

/// The space of the file system that holds a path, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// The size of the file system.
    pub total_bytes: u64,
    /// What an unprivileged process may still use.
    pub available_bytes: u64,
}

/// Distinguishes a file from a later one at the same path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileIdentity {
    device: u64,
    inode: u64,
    /// The creation time, which is needed because file systems reuse inode numbers.
    created: Option<SystemTime>,
}

/// A file system.
pub trait Disk: Send + Sync + fmt::Debug {
    /// Opens a file.
    ///
    /// # Errors
    /// Errors of the file system, and those that [`OpenMode`] names.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Creates a directory and its missing parents. An existing directory is no error.
    ///
    /// # Errors
    /// Errors of the file system.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// The entries of a directory, sorted by name.
    ///
    /// # Errors
    /// `NotFound`, and other errors of the file system.
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>>;

    /// Whether a file or directory is there.
    ///
    /// # Errors
    /// Errors of the file system, except `NotFound`.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Renames a file or a directory, replacing a file at the target in one step.
    ///
    /// # Errors
    /// `NotFound`, and other errors of the file system.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// `NotFound`, and other errors of the file system.
    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory and everything in it.
    ///
    /// # Errors
    /// `NotFound`, and other errors of the file system.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in a directory durable.
    ///
    /// # Errors
    /// Errors of the file system; afterwards nothing is known about unsynced names.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// The space of the file system that holds `path`.
    ///
    /// # Errors
    /// Errors of the file system.
    fn space(&self, path: &Path) -> io::Result<DiskSpace>;
}

/// An open file. Every call names its position; there is no cursor.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// Reads up to `buffer.len()` bytes from `position`; fewer only at the end of the file.
    ///
    /// # Errors
    /// Errors of the file system.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// As [`Self::read_at`], if the page cache holds all the bytes. It never waits for the device,
    /// so an async worker may call it. After `None`, only [`Self::read_at`] can tell what is there.
    fn read_resident_at(&self, buffer: &mut [u8], position: u64) -> Option<usize> {
        let _ = (buffer, position);
        None
    }

    /// Writes all of `bytes` at `position`, growing the file if need be.
    ///
    /// # Errors
    /// Errors of the file system; part of the bytes may have been written.
    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()>;

    /// As [`Self::write_all_at`], for the concatenation of `parts`, which it may change.
    ///
    /// # Errors
    /// As [`Self::write_all_at`].
    fn write_parts_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        self.write_all_at(&concatenate(parts), position)
    }

    /// As [`Self::write_all_at`], bypassing the page cache if the file system allows that. The
    /// memory address and the length of `bytes`, and `position`, should be multiples of 4096.
    ///
    /// # Errors
    /// As [`Self::write_all_at`].
    fn write_direct_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.write_all_at(bytes, position)
    }

    /// The length in bytes.
    ///
    /// # Errors
    /// Errors of the file system.
    fn len(&self) -> io::Result<u64>;

    /// Whether the file has no bytes.
    ///
    /// # Errors
    /// Errors of the file system.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Whether the file still has a hard link, under this name or another. If so, others may still
    /// need its content.
    ///
    /// # Errors
    /// Errors of the file system.
    fn has_name(&self) -> io::Result<bool>;

    /// Whether the file has a descriptor now. A cache of descriptors may close a file behind this
    /// handle, and reopen it on its next use. This call never waits.
    fn has_descriptor(&self) -> bool {
        true
    }

    /// The file's identity, or `None` if the disk has no such notion.
    ///
    /// # Errors
    /// Errors of the file system.
    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        Ok(None)
    }

    /// Truncates the file to `length` bytes, or extends it with zeros.
    ///
    /// # Errors
    /// Errors of the file system.
    fn set_len(&self, length: u64) -> io::Result<()>;

    /// Preallocates blocks for bytes that will be written, also beyond the end of the file, whose
    /// length stays. [`Self::set_len`] frees the unused ones. This is only a hint, because some
    /// file systems cannot preallocate.
    fn preallocate(&self, bytes: Range<u64>) {
        let _ = bytes;
    }

    /// As [`Self::preallocate`], but with a guarantee: writes to these bytes do not fail for lack of
    /// space.
    ///
    /// # Errors
    /// `Unsupported`, and other errors of the file system.
    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        let _ = bytes;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Lets the system drop these bytes from the page cache, because nobody will read them soon.
    /// This is only a hint, and loses no bytes, synced or not.
    fn release_pages(&self, bytes: Range<u64>) {
        let _ = bytes;
    }

    /// The first half of [`Self::sync_data`], where the system can do it alone: hands the written
    /// bytes to the device, and waits for that. Nothing is durable yet.
    ///
    /// # Errors
    /// An error counts as a failed sync, because no later sync reports it again.
    fn write_back(&self) -> io::Result<()> {
        Ok(())
    }

    /// Makes the bytes and the length durable.
    ///
    /// # Errors
    /// Errors of the file system. See the module's last promise: a failed sync is final.
    fn sync_data(&self) -> io::Result<()>;
}

fn concatenate(parts: &[IoSlice<'_>]) -> Vec<u8> {
    parts.iter().map(|part| &**part).collect::<Vec<_>>().concat()
}

/// The machine's file system. The files and directories that it creates, except missing parents,
/// are accessible only to the owner and the group.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).mode(privacy::FILE_MODE);
        match mode {
            OpenMode::Read => {}
            OpenMode::Write => {
                options.write(true);
            }
            OpenMode::CreateOrWrite => {
                options.write(true).create(true).truncate(false);
            }
            OpenMode::CreateNew => {
                options.write(true).create_new(true);
            }
            OpenMode::CreateOrTruncate => {
                options.write(true).create(true).truncate(true);
            }
        }
        let file = options.open(path)?;
        #[cfg(target_os = "linux")]
        super::disk_linux::keep_access_time(&file);
        Ok(Arc::new(RealFile(file)))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        privacy::create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            // Names that are not UTF-8 are skipped, because Purlin creates none.
            if let Ok(name) = entry.file_name().into_string() {
                entries.push(DirEntry { name, is_dir: entry.file_type()?.is_dir() });
            }
        }
        entries.sort_dyn();
        Ok(entries)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        fs::exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(DiskSpace {
            total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
            available_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        })
    }
}

#[derive(Debug)]
struct RealFile(fs::File);

#[cfg(target_os = "linux")]
impl Drop for RealFile {
    fn drop(&mut self) {
        super::disk_linux::close_direct(&self.0);
    }
}

// Other systems get the trait's defaults in place of the methods that need Linux.
impl DiskFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.0.read_at(&mut buffer[filled..], position + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    #[cfg(target_os = "linux")]
    fn read_resident_at(&self, buffer: &mut [u8], position: u64) -> Option<usize> {
        super::disk_linux::read_resident(&self.0, buffer, position)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, position)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn has_name(&self) -> io::Result<bool> {
        Ok(self.0.metadata()?.nlink() > 0)
    }

    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        let file = self.0.metadata()?;
        Ok(Some(FileIdentity {
            device: file.dev(),
            inode: file.ino(),
            created: file.created().ok(),
        }))
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    #[cfg(target_os = "linux")]
    fn preallocate(&self, bytes: Range<u64>) {
        // A failure is ignored, because a write that finds no blocks reports that itself.
        let _ = super::disk_linux::allocate(&self.0, bytes);
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, bytes: Range<u64>) -> io::Result<()> {
        super::disk_linux::reserve(&self.0, bytes)
    }

    #[cfg(target_os = "linux")]
    fn write_parts_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        match is_linux() {
            true => super::disk_linux::write_parts_at(&self.0, parts, position),
            false => self.write_all_at(&concatenate(parts), position),
        }
    }

    #[cfg(target_os = "linux")]
    fn write_direct_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        use io::ErrorKind::{InvalidInput, Unsupported};
        match super::disk_linux::direct(&self.0).map(|file| file.write_all_at(bytes, position)) {
            Some(Err(error)) if matches!(error.kind(), InvalidInput | Unsupported) => {}
            Some(written) => return written,
            None => {}
        }
        self.write_all_at(bytes, position)
    }

    fn release_pages(&self, bytes: Range<u64>) {
        if let Some(length) = NonZeroU64::new(bytes.end.saturating_sub(bytes.start)) {
            // Where the file system can't, the pages stay until the memory is needed.
            let _ = super::page_cache::release(&self.0, bytes.start, Some(length));
        }
    }

    #[cfg(target_os = "linux")]
    fn write_back(&self) -> io::Result<()> {
        super::disk_linux::write_back(&self.0)
    }

    fn sync_data(&self) -> io::Result<()> {
        // On macOS, where `fsync` leaves the bytes in the drive's cache, std uses `F_FULLFSYNC`.
        self.0.sync_data()
    }
}
