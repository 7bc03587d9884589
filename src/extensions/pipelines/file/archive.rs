//! *Archives*, which are rotated files that gzip has compressed, as a pipeline's file source reads
//! them.
//!
//! An archive usually has the content of a file that the source still has open, and is then not
//! read. Any other archive is unpacked to a temporary file, which is read like an ordinary one.
//! Once that content is committed, the archive's key is stored among the source's *positions* (its
//! stored record of how far it has read), so that it is not read again.

use super::discovered::{DiscoveredFile, Handle, open_regular};
use super::names::Entry;
use super::position;
use super::tail::FileStamp;
use crate::limits::connect as limits;
use flate2::read::MultiGzDecoder;
use rustix::fs::{Mode, OFlags};
use std::fs::{File, Metadata};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

/// The most bytes that one archive may unpack to.
const ARCHIVE_BYTES_MAX: u64 = 16 * 1024 * 1024 * 1024;

/// The start of an archive's key among the stored positions.
pub(super) const KEY_PREFIX: &str = "gzip:";

/// Identifies an archive through renames. It has no device number, which can change with a reboot.
pub(super) fn key(metadata: &Metadata) -> String {
    let FileStamp { size, modified_ns } = FileStamp::of(metadata);
    format!("{KEY_PREFIX}{}:{size}:{modified_ns}", metadata.ino())
}

/// An open archive.
#[derive(Clone)]
pub(super) struct Archive {
    /// The archive as the directory listing found it.
    pub(super) entry: Entry,
    pub(super) metadata: Metadata,
    file: Arc<File>,
    /// The first bytes of its content.
    head: Vec<u8>,
    /// The content's size, modulo 2^32.
    size: u32,
}

impl Archive {
    /// Opens an archive. Returns `None` if it is gone, or if the uncompressed file still exists,
    /// because gzip may then still be writing the archive.
    pub(super) fn open(entry: &Entry) -> io::Result<Option<Self>> {
        if entry.location().with_extension("").exists() {
            return Ok(None);
        }
        let Some((file, metadata)) = open_regular(entry.location())? else { return Ok(None) };
        let mut head = Vec::new();
        MultiGzDecoder::new(&file).take(limits::FINGERPRINT_BYTES as u64).read_to_end(&mut head)?;
        let trailer = position::read(&file, metadata.len().saturating_sub(4), 4)?;
        let size = trailer.try_into().map_or(0, u32::from_le_bytes);
        Ok(Some(Self { entry: entry.clone(), metadata, file: Arc::new(file), head, size }))
    }

    pub(super) fn key(&self) -> String {
        key(&self.metadata)
    }

    /// Whether `file` has the same size and first bytes as the archive's unpacked content.
    pub(super) fn resembles(&self, file: &File) -> bool {
        file.metadata().is_ok_and(|metadata| metadata.len() as u32 == self.size)
            && position::read(file, 0, self.head.len()).is_ok_and(|head| head == self.head)
    }

    /// Writes the content to a temporary file without a name.
    pub(super) fn unpack(&self) -> io::Result<DiscoveredFile> {
        let directory = std::env::temp_dir();
        let name =
            format!("purlin-{}", purlin_base::types::TopicId(purlin_base::env::rng::id_bytes()));
        let path = directory.join(name);
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let created = rustix::fs::open(&path, flags, Mode::RUSR | Mode::WUSR).map_err(|error| {
            io::Error::other(format!("cannot unpack it in {}: {error}", directory.display()))
        });
        let mut file = File::from(created?);
        std::fs::remove_file(&path)?;
        (&*self.file).rewind()?;
        let mut content = MultiGzDecoder::new(&*self.file).take(ARCHIVE_BYTES_MAX + 1);
        if io::copy(&mut content, &mut file)? > ARCHIVE_BYTES_MAX {
            let cause = format!("it unpacks to more than {} bytes", ARCHIVE_BYTES_MAX);
            return Err(io::Error::other(cause));
        }
        file.set_modified(self.metadata.modified()?)?;
        let handle = Handle { file: Arc::new(file), entry: self.entry.clone(), was_match: false };
        Ok(DiscoveredFile {
            archive: Some(self.key()),
            is_unpacked: true,
            ..DiscoveredFile::new(handle)?
        })
    }
}
