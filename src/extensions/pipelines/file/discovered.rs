//! A file that a pipeline's file source has found in a scan and opened, but has not begun to read.

use super::names::Entry;
use super::position::{FileId, Mark};
use rustix::fs::OFlags;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;

/// An open file, and the name under which it was last listed.
#[derive(Clone)]
pub(super) struct Handle {
    pub(super) file: Arc<File>,
    /// The file's entry in the latest directory listing that had it.
    pub(super) entry: Entry,
    /// Whether a pattern in the setting `paths` has matched the file, under its present name or an
    /// earlier one.
    pub(super) was_match: bool,
}

impl Handle {
    /// Opens a listed file. Returns `None` if it is gone, or is not a regular file.
    pub(super) fn open(entry: &Entry) -> io::Result<Option<(FileId, Self)>> {
        let Some((file, metadata)) = open_regular(entry.location())? else { return Ok(None) };
        let handle = Self { file: Arc::new(file), entry: entry.clone(), was_match: entry.is_match };
        Ok(Some((FileId::of(&metadata), handle)))
    }
}

/// A [`Handle`] with the file's state at the time of a scan.
pub(super) struct DiscoveredFile {
    pub(super) handle: Handle,
    pub(super) metadata: Metadata,
    /// The length and checksum of the file's first bytes, by which a later truncation is noticed.
    pub(super) head_mark: Mark,
    /// If a gzip file (an *archive*) is known to have the same content as this file, this is the
    /// key that identifies that archive.
    pub(super) archive: Option<String>,
    /// Whether this is a temporary file into which that archive was decompressed.
    pub(super) is_unpacked: bool,
}

impl DiscoveredFile {
    pub(super) fn new(handle: Handle) -> io::Result<Self> {
        let metadata = handle.file.metadata()?;
        let head_mark = Mark::peek(&handle.file)?;
        Ok(Self { handle, metadata, head_mark, archive: None, is_unpacked: false })
    }

    /// Opens a listed file, and reads its state. Returns `None` if it is gone, or is not a regular
    /// file.
    pub(super) fn open(entry: &Entry) -> io::Result<Option<Self>> {
        Handle::open(entry)?.map(|(_, handle)| Self::new(handle)).transpose()
    }

    pub(super) fn id(&self) -> FileId {
        FileId::of(&self.metadata)
    }

    pub(super) fn file(&self) -> &File {
        &self.handle.file
    }

    pub(super) fn path(&self) -> &Path {
        &self.handle.entry.path
    }
}

/// Opens `path` for reading. Returns `None` if it is missing, or is not a regular file.
pub(super) fn open_regular(path: &Path) -> io::Result<Option<(File, Metadata)>> {
    // `NONBLOCK` is set, because opening a named pipe would otherwise wait for a writer.
    let opened = File::options().read(true).custom_flags(OFlags::NONBLOCK.bits() as i32).open(path);
    let file = match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let metadata = file.metadata()?;
    Ok(metadata.is_file().then_some((file, metadata)))
}
