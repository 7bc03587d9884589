//! Read-only files whose bytes differ from those that are stored.
//!
//! They let a scan of a segment read past unreadable disk blocks, and let offline tools see a
//! segment as it would be after the write-ahead log is replayed. No file is changed.

use purlin_base::env::disk::DiskFile;
use std::fmt;
use std::io;
use std::ops::Range;

/// The reading half of [`DiskFile`].
pub(crate) trait View: Send + Sync + fmt::Debug {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    fn len(&self) -> io::Result<u64>;
    /// The underlying file, if it could be opened.
    fn stored(&self) -> Option<&dyn DiskFile>;
}

/// A view as a file that refuses changes.
#[derive(Debug)]
pub(crate) struct ReadOnly<T>(pub(crate) T);

/// The error of every attempt to change or sync a view.
fn refused() -> io::Result<()> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl<T: View> DiskFile for ReadOnly<T> {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.read_at(buffer, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn has_name(&self) -> io::Result<bool> {
        self.0.stored().map_or(Ok(true), DiskFile::has_name)
    }

    fn release_pages(&self, bytes: Range<u64>) {
        if let Some(file) = self.0.stored() {
            file.release_pages(bytes);
        }
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        refused()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        refused()
    }

    fn sync_data(&self) -> io::Result<()> {
        refused()
    }
}
