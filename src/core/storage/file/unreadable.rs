//! Reading around bad blocks, so that a read error is handled like corruption of those bytes.
//!
//! A failed read is repeated block by block. A block that fails again reads as `0xff`, which is
//! neither a batch nor preallocated space. The checksums then fail, so the range counts as corrupt,
//! and can be repaired from another replica.
//!
//! Invariant: an unreadable range is never overwritten with a placeholder batch, as other corrupt
//! bytes can be, because the error may be temporary.

use super::read_only::{ReadOnly, View};
use crate::error::is_shortage;
use purlin_base::env::disk::DiskFile;
use purlin_base::env::sync::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The unit in which a failed read is repeated: Linux fails whole pages.
const BAD_BLOCK_BYTES: u64 = 4096;
/// The most unreadable ranges that are remembered for one file. Beyond that, the last range is
/// widened to cover each new one.
const BAD_RANGES_MAX: usize = 64;
/// The most directories whose read errors are remembered for the health report.
const READ_ERROR_DIRS_MAX: usize = 1024;

/// The directories in which a read has failed since the node started.
#[derive(Debug, Default)]
pub(crate) struct ReadErrors(Mutex<BTreeSet<String>>);

impl ReadErrors {
    /// Remembers the directory of `file`, and logs the error if it is that directory's first.
    pub(crate) fn note(&self, file: &Path, error: &io::Error) {
        let dir = file.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
        let mut dirs = self.0.lock();
        if dirs.len() < READ_ERROR_DIRS_MAX && dirs.insert(dir.into_owned()) {
            purlin_base::error!(path = %file.display(), %error, "a read failed; check the disk");
        }
    }

    pub(crate) fn dirs(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }
}

/// The ranges of one file that could not be read.
#[derive(Debug)]
pub(crate) struct BadBlocks {
    path: PathBuf,
    /// The node's list of directories with read errors, to which this file's directory is added.
    errors: Arc<ReadErrors>,
    ranges: Mutex<Vec<Range<u64>>>,
    /// Whether a range was added since [`Self::take_new_ranges`].
    has_new_ranges: AtomicBool,
}

impl BadBlocks {
    pub(crate) fn new(path: PathBuf, errors: Arc<ReadErrors>) -> Arc<Self> {
        Arc::new(Self {
            path,
            errors,
            ranges: Mutex::default(),
            has_new_ranges: AtomicBool::new(false),
        })
    }

    /// Returns a read-only view of `file` in which bad blocks read as `0xff`. The view adds those
    /// blocks to `self`.
    pub(crate) fn mask(self: &Arc<Self>, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(ReadOnly(BadBlockMask { file: Some(file), bad_blocks: Arc::clone(self) }))
    }

    /// As [`Self::mask`], for the result of opening a file. If the open failed with `EIO`, every
    /// block of the view is bad.
    pub(crate) fn mask_opened(
        self: &Arc<Self>,
        opened: io::Result<Arc<dyn DiskFile>>,
    ) -> io::Result<Arc<dyn DiskFile>> {
        match opened {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => {
                Ok(Arc::new(ReadOnly(BadBlockMask { file: None, bad_blocks: Arc::clone(self) })))
            }
            opened => Ok(self.mask(opened?)),
        }
    }

    pub(crate) fn ranges(&self) -> Vec<Range<u64>> {
        self.ranges.lock().clone()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.lock().is_empty()
    }

    pub(crate) fn overlaps(&self, bytes: &Range<u64>) -> bool {
        self.ranges.lock().iter().any(|bad| bad.start < bytes.end && bytes.start < bad.end)
    }

    /// Fails if a block was unreadable, for callers that must not act without it.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.ranges.lock().first().map_or(Ok(()), |bad| {
            Err(io::Error::other(format!("bytes {} to {} cannot be read", bad.start, bad.end)))
        })
    }

    pub(crate) fn has_new_ranges(&self) -> bool {
        self.has_new_ranges.load(Ordering::Relaxed)
    }

    /// Returns whether a bad range was added since the last call.
    pub(crate) fn take_new_ranges(&self) -> bool {
        self.has_new_ranges.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn clear(&self) {
        self.ranges.lock().clear();
    }

    fn add(&self, bytes: Range<u64>) {
        let mut ranges = self.ranges.lock();
        if ranges.iter().any(|bad| bad.start <= bytes.start && bytes.end <= bad.end) {
            return;
        }
        let touches = |bad: &Range<u64>| bad.start <= bytes.end && bytes.start <= bad.end;
        let last = (ranges.len() >= BAD_RANGES_MAX).then(|| ranges.len() - 1);
        match ranges.iter().position(touches).or(last) {
            Some(at) => {
                ranges[at] = ranges[at].start.min(bytes.start)..ranges[at].end.max(bytes.end);
            }
            None => ranges.push(bytes),
        }
        self.has_new_ranges.store(true, Ordering::Relaxed);
    }
}

/// A view of a file in which unreadable blocks read as `0xff` instead of failing.
#[derive(Debug)]
struct BadBlockMask {
    /// `None` if it could not be opened.
    file: Option<Arc<dyn DiskFile>>,
    /// Where the unreadable ranges are recorded.
    bad_blocks: Arc<BadBlocks>,
}

impl BadBlockMask {
    fn file(&self) -> io::Result<&dyn DiskFile> {
        self.file.as_deref().ok_or_else(|| rustix::io::Errno::IO.into())
    }

    /// Repeats a failed read block by block, and fills the unreadable blocks with `0xff`.
    fn reread_block_by_block(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let length = self.file.as_ref().map_or(Ok(u64::MAX), |file| file.len())?;
        let end = length.clamp(position, position + buffer.len() as u64);
        let mut at = position;
        while at < end {
            let upto = (at + 1).next_multiple_of(BAD_BLOCK_BYTES).min(end);
            let block = &mut buffer[(at - position) as usize..(upto - position) as usize];
            match self.file().and_then(|file| file.read_at(block, at)) {
                Ok(count) if count < block.len() => return Ok((at - position) as usize + count),
                Ok(_) => {}
                Err(error) if !is_bad_block(&error) => return Err(error),
                Err(_) => {
                    block.fill(0xff);
                    self.bad_blocks.add(at..upto);
                }
            }
            at = upto;
        }
        Ok((end - position) as usize)
    }
}

/// Whether a read error points to the device. A missing file or a lack of resources does not.
fn is_bad_block(error: &io::Error) -> bool {
    !is_shortage(error) && error.kind() != io::ErrorKind::NotFound
}

impl View for BadBlockMask {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match self.file().and_then(|file| file.read_at(buffer, position)) {
            Err(error) if is_bad_block(&error) => {
                self.bad_blocks.errors.note(&self.bad_blocks.path, &error);
                self.reread_block_by_block(buffer, position)
            }
            read => read,
        }
    }

    fn len(&self) -> io::Result<u64> {
        self.file()?.len()
    }

    fn stored(&self) -> Option<&dyn DiskFile> {
        self.file.as_deref()
    }
}
