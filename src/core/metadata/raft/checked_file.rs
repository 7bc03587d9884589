//! Checksummed files that are replaced atomically. The Raft member keeps its vote, its snapshots
//! and small records such as that of a clean stop in them.
//!
//! ```text
//!  0  magic            8 bytes, one for each kind of file
//!  8  payload length   u64, little-endian
//! 16  checksum         u32, little-endian: CRC-32C of bytes 0 to 15 and of the payload
//! 20  payload          begins with its own version byte
//! ```
//!
//! Invariant: once [`replace`] has returned, a power cut leaves the new content. Before that, it
//! leaves the old content or the new, but never a mixture.

use super::super::state::codec::CodecError;
use crate::limits::METADATA_SNAPSHOT_BYTES_MAX;
use purlin_base::env::disk::{Disk, OpenMode};
use std::io;
use std::path::Path;

/// Bytes in front of the payload.
const HEADER_BYTES: usize = 20;

/// The suffix of a file that is still being written.
pub(super) const TEMPORARY_SUFFIX: &str = ".tmp";

/// The first bytes of a file, which identify its kind.
pub(super) type Magic = [u8; 8];

/// Why a file can't be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    /// An I/O operation failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The content is not what was written.
    #[error("corrupt: {0}")]
    Corrupt(String),
    /// The content is intact, but has a version that this release does not know.
    #[error("{0}")]
    Version(String),
}

impl From<CodecError> for FileError {
    fn from(error: CodecError) -> Self {
        match error {
            CodecError::Version { .. } => Self::Version(error.to_string()),
            CodecError::Malformed(what) => Self::Corrupt(what),
        }
    }
}

/// Writes `dir/name`, or replaces it, durably.
pub(super) fn replace(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    magic: Magic,
    payload: &[u8],
) -> io::Result<()> {
    replace_without_header(disk, dir, name, [&header(magic, payload), payload])
}

/// As [`replace`], but writes `head` and `rest` as they are. It adds no header, so the content must
/// have its own checksums.
pub(super) fn replace_without_header(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    [head, rest]: [&[u8]; 2],
) -> io::Result<()> {
    let temporary = dir.join(format!("{name}{TEMPORARY_SUFFIX}"));
    let file = disk.open(&temporary, OpenMode::CreateOrTruncate)?;
    file.write_all_at(head, 0)?;
    file.write_all_at(rest, head.len() as u64)?;
    file.sync_data()?;
    drop(file);
    disk.rename(&temporary, &dir.join(name))?;
    disk.sync_dir(dir)
}

/// Reads what [`replace`] wrote; nothing if there is no such file.
pub(super) fn read(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    magic: Magic,
) -> Result<Option<Vec<u8>>, FileError> {
    let file = match disk.open(&dir.join(name), OpenMode::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let corrupted = |what: String| Err(FileError::Corrupt(what));
    let length = usize::try_from(file.len()?).unwrap_or(usize::MAX);
    if !(HEADER_BYTES..=HEADER_BYTES + METADATA_SNAPSHOT_BYTES_MAX).contains(&length) {
        return corrupted(format!("it has {length} bytes"));
    }
    let mut bytes = vec![0; length];
    if file.read_at(&mut bytes, 0)? != length {
        return corrupted("it got shorter while it was read".to_owned());
    }
    let payload = bytes.split_off(HEADER_BYTES);
    if bytes != header(magic, &payload) {
        return corrupted("its header does not fit its content".to_owned());
    }
    Ok(Some(payload))
}

fn header(magic: Magic, payload: &[u8]) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(&magic);
    header[8..16].copy_from_slice(&(payload.len() as u64).to_le_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c(&header[..16]), payload);
    header[16..].copy_from_slice(&crc.to_le_bytes());
    header
}

/// The content of a file with this payload.
pub(super) fn frame(magic: Magic, payload: &[u8]) -> Vec<u8> {
    [&header(magic, payload), payload].concat()
}

/// The inverse of `frame`: the payload at the start of `bytes`, if its header and checksum fit.
pub(super) fn unframe(magic: Magic, bytes: &[u8]) -> Option<&[u8]> {
    let (head, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    let length = u64::from_le_bytes(head[8..16].try_into().ok()?);
    let payload = rest.get(..usize::try_from(length).ok()?)?;
    (*head == header(magic, payload)).then_some(payload)
}

/// The sorted names in a directory; none if it is missing.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<String>> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => Ok(listed?.into_iter().map(|entry| entry.name).collect()),
    }
}

/// Removes a file durably, if it exists.
pub(super) fn remove(disk: &dyn Disk, dir: &Path, name: &str) -> io::Result<()> {
    match disk.remove_file(&dir.join(name)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => disk.sync_dir(dir),
    }
}

/// Removes what an interrupted [`replace`] left in a directory.
pub(super) fn remove_leftovers(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    for entry in disk.list(dir)? {
        if !entry.is_dir && entry.name.ends_with(TEMPORARY_SUFFIX) {
            disk.remove_file(&dir.join(entry.name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk::RealDisk;

    const MAGIC: Magic = *b"TESTFILE";

    #[test]
    fn files_come_back_and_any_flipped_bit_or_cut_is_found() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = RealDisk;
        let read_it = || read(&disk, dir.path(), "f", MAGIC);
        assert!(matches!(read_it(), Ok(None)));
        replace(&disk, dir.path(), "f", MAGIC, b"first").expect("written");
        replace(&disk, dir.path(), "f", MAGIC, b"hello").expect("written");
        assert_eq!(read_it().expect("whole").as_deref(), Some(&b"hello"[..]));
        assert!(matches!(read(&disk, dir.path(), "f", *b"OTHERONE"), Err(FileError::Corrupt(_))));
        let whole = std::fs::read(dir.path().join("f")).expect("there");
        assert_eq!(whole, b"TESTFILE\x05\0\0\0\0\0\0\0\xf4\x80T\xc4hello");
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            std::fs::write(dir.path().join("f"), &flipped).expect("written");
            assert!(matches!(read_it(), Err(FileError::Corrupt(_))), "byte {at}");
            std::fs::write(dir.path().join("f"), &whole[..at]).expect("written");
            assert!(matches!(read_it(), Err(FileError::Corrupt(_))), "cut at {at}");
        }
    }
}
