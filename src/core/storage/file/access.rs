//! Names a segment's files, caches open files, and reads or replaces small files as a whole.
//!
//! The cache is bounded, because a node can have more segments than file descriptors.

use crate::error::Error;
use crate::limits;
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::env::sync::Mutex;
use purlin_base::types::Offset;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The kinds of files that are named by an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum FileKind {
    /// Record batches.
    Log,
    /// The index from offsets to positions in the segment.
    Index,
    /// The index from timestamps to offsets.
    TimeIndex,
    /// Aborted transactions.
    TxnIndex,
    /// The base offsets of the batches next to a gap in the offsets. Compaction makes such gaps.
    GapIndex,
    /// A snapshot of the producers' state at an offset.
    Snapshot,
}

impl FileKind {
    pub(crate) const ALL: [Self; 6] =
        [Self::Log, Self::Index, Self::TimeIndex, Self::TxnIndex, Self::GapIndex, Self::Snapshot];

    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::Index => ".index",
            Self::TimeIndex => ".timeindex",
            Self::TxnIndex => ".txnindex",
            Self::GapIndex => ".gapindex",
            Self::Snapshot => ".snapshot",
        }
    }
}

/// Returns a file's path in `dir`. Its name is `base`, padded to 20 digits, and the kind's suffix.
pub(crate) fn path_of(dir: &Path, base: Offset, kind: FileKind) -> PathBuf {
    dir.join(format!("{:020}{}", base.0, kind.suffix()))
}

/// The reverse of [`path_of`]. Returns `None` for any other name.
pub(crate) fn parse_name(name: &str) -> Option<(Offset, FileKind)> {
    let (digits, _) = name.split_once('.')?;
    if digits.len() != 20 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let suffix = &name[digits.len()..];
    let kind = FileKind::ALL.into_iter().find(|kind| kind.suffix() == suffix)?;
    Some((Offset(digits.parse().ok()?), kind))
}

/// A segment's id, and which of its files is meant.
type FileKey = (u64, FileKind);

#[derive(Default)]
struct FileCache {
    /// Each open file, with the value of `uses` at its last use.
    files: HashMap<FileKey, (Arc<dyn DiskFile>, u64)>,
    /// The keys of `files`, from the least to the most recently used.
    by_use: BTreeMap<u64, FileKey>,
    /// A counter that grows with each use of the cache.
    uses: u64,
}

/// A cache of the open files of segments that are not written to. When it is full, the least
/// recently used file is closed.
pub(crate) struct OpenFiles {
    opened: Mutex<FileCache>,
    count_max: usize,
}

impl fmt::Debug for OpenFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OpenFiles(at most {})", self.count_max)
    }
}

impl OpenFiles {
    pub(crate) fn new(count_max: usize) -> Self {
        Self { opened: Mutex::default(), count_max: count_max.max(1) }
    }

    /// Returns the cached file, or calls `open` and caches the result.
    pub(crate) fn get(
        &self,
        key: FileKey,
        open: impl FnOnce() -> io::Result<Arc<dyn DiskFile>>,
    ) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.touch(key) {
            return Ok(file);
        }
        let file = open()?;
        self.insert(key, Arc::clone(&file));
        Ok(file)
    }

    /// Returns the file if it is cached, and marks it as recently used.
    pub(crate) fn touch(&self, key: FileKey) -> Option<Arc<dyn DiskFile>> {
        let mut opened = self.opened.lock();
        opened.uses += 1;
        let use_count = opened.uses;
        let (file, used) = opened.files.get_mut(&key)?;
        let file = Arc::clone(file);
        let before = std::mem::replace(used, use_count);
        opened.by_use.remove(&before);
        opened.by_use.insert(use_count, key);
        Some(file)
    }

    fn insert(&self, key: FileKey, file: Arc<dyn DiskFile>) {
        let mut closed = Vec::new();
        let mut opened = self.opened.lock();
        opened.uses += 1;
        let use_count = opened.uses;
        if let Some((old, used)) = opened.files.insert(key, (file, use_count)) {
            opened.by_use.remove(&used);
            closed.push(old);
        }
        opened.by_use.insert(use_count, key);
        while opened.files.len() > self.count_max
            && let Some((_, oldest)) = opened.by_use.pop_first()
        {
            closed.extend(opened.files.remove(&oldest).map(|(file, _)| file));
        }
        drop(opened);
        // Closing may take a while; it happens here, without the lock.
        drop(closed);
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.opened.lock().files.len()
    }

    /// Closes all files of a segment.
    pub(crate) fn forget(&self, segment: u64) {
        let mut opened = self.opened.lock();
        let mut closed = Vec::new();
        for kind in FileKind::ALL {
            if let Some((file, used)) = opened.files.remove(&(segment, kind)) {
                opened.by_use.remove(&used);
                closed.push(file);
            }
        }
        drop(opened);
        drop(closed);
    }
}

/// Reads a whole small file; `None` when it is not there.
///
/// # Errors
/// [`Error::Malformed`] when it is too large, and I/O errors.
pub fn read_small(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, Error> {
    let opened = ignore_not_found(disk.open(path, OpenMode::Read).map(Some));
    let Some(file) = opened.map_err(Error::io(path))? else { return Ok(None) };
    let length = file.len().map_err(Error::io(path))?;
    if length > limits::SMALL_FILE_BYTES_MAX {
        return Err(Error::Malformed {
            path: path.to_owned(),
            what: format!("{length} bytes are too many"),
        });
    }
    read_start(&*file, length).map(Some).map_err(Error::io(path))
}

/// The first `length` bytes, or fewer where the file ends.
pub(crate) fn read_start(file: &dyn DiskFile, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Copies bytes to a position of `to`, and returns their count: fewer if `from` is too short.
pub(crate) fn copy_range(
    from: &dyn DiskFile,
    bytes: Range<u64>,
    to: &dyn DiskFile,
    position: u64,
) -> io::Result<u64> {
    let total = bytes.end.saturating_sub(bytes.start);
    let chunk_bytes = |left: u64| left.min(limits::SCAN_BUFFER_BYTES as u64) as usize;
    let mut buffer = vec![0; chunk_bytes(total)];
    let mut copied = 0;
    while copied < total {
        buffer.truncate(chunk_bytes(total - copied));
        let read = from.read_at(&mut buffer, bytes.start + copied)?;
        if read == 0 {
            break;
        }
        to.write_all_at(&buffer[..read], position + copied)?;
        copied += read as u64;
    }
    Ok(copied)
}

/// Replaces a whole small file in one durable step: temporary file, sync, rename, directory sync.
///
/// # Errors
/// I/O errors.
pub fn replace_small(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    let file = disk.open(&temporary, OpenMode::CreateOrTruncate)?;
    file.write_all_at(bytes, 0)?;
    file.sync_data()?;
    disk.rename(&temporary, path)?;
    disk.sync_dir(path.parent().unwrap_or(Path::new(".")))
}

/// Removes a file that may be gone already.
pub(crate) fn remove(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    ignore_not_found(disk.remove_file(path)).map_err(Error::io(path))
}

/// Turns the error for a missing file or directory into `Ok(T::default())`.
pub(crate) fn ignore_not_found<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk_memory::MemoryDisk;

    #[test]
    fn names_have_twenty_digits() {
        let path = path_of(Path::new("d"), Offset(42), FileKind::TimeIndex);
        assert_eq!(path, Path::new("d/00000000000000000042.timeindex"));
        let parsed = parse_name("00000000000000000042.timeindex");
        assert_eq!(parsed, Some((Offset(42), FileKind::TimeIndex)));
        for other in ["42.log", "00000000000000000042.log.deleted", "x", "99999999999999999999.log"]
        {
            assert_eq!(parse_name(other), None, "{other}");
        }
    }

    #[test]
    fn the_least_recently_used_file_is_closed() {
        let disk = MemoryDisk::new();
        let files = OpenFiles::new(2);
        let mut opens = 0;
        let mut get = |segment| {
            let open = || {
                opens += 1;
                disk.open(Path::new("/f"), OpenMode::CreateOrWrite)
            };
            files.get((segment, FileKind::Log), open).expect("open");
            opens
        };
        assert_eq!((get(1), get(2), get(1), get(3)), (1, 2, 2, 3));
        assert_eq!(get(1), 3, "1 was used after 2");
        assert_eq!(get(2), 4, "2 was closed");
        files.forget(2);
        let opened = files.opened.lock();
        assert_eq!(opened.files.len(), opened.by_use.len());
    }
}
