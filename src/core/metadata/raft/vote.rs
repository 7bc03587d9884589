//! The small files of a metadata Raft member: its vote, and three marks of its log. The purge mark
//! names the last purged entry, and the flush mark is the index below which entries are durable.
//! The commit mark names the last committed entry, and is only a hint.
//!
//! [`save_vote`] returns only once the vote survives a power loss, and a candidate gets its
//! response only after that. The purge mark is written before any entry is purged. The flush mark
//! never covers an entry that is not flushed, or that is being truncated.

use super::super::state::codec;
use super::checked_file::{self, FileError, Magic};
use super::vote_slots::Slots;
use crate::messages::types::{LogId, Vote};
use purlin_base::env::disk::{Disk, OpenMode};
use std::io;
use std::path::Path;

/// The name of the vote's file.
pub(super) const VOTE: &str = "vote";
pub(super) const VOTE_MAGIC: Magic = *b"PURLVOTE";
/// The name of the purge mark's file.
const PURGED: &str = "purged";
pub(super) const PURGED_MAGIC: Magic = *b"PURLPURG";
/// The name of the flush mark's file.
const FLUSHED: &str = "flushed";
pub(super) const FLUSHED_MAGIC: Magic = *b"PURLFLSH";
/// The name of the commit mark's file.
const COMMITTED: &str = "committed";
pub(super) const COMMITTED_MAGIC: Magic = *b"PURLCOMM";
/// The format version of the value in each of these files.
pub(super) const VERSION: u8 = 1;

/// Writes the vote durably, in the format that every release reads.
pub(super) fn save_vote(disk: &dyn Disk, dir: &Path, vote: &Vote) -> io::Result<()> {
    checked_file::replace(disk, dir, VOTE, VOTE_MAGIC, &codec::encode(VERSION, vote))
}

/// Reads the last vote, or `None` on a new member. A corrupt file must be an error, because a
/// member that forgets its vote could vote twice.
pub(super) fn read_vote(disk: &dyn Disk, dir: &Path) -> Result<Option<Vote>, FileError> {
    read_vote_named(disk, dir, VOTE)
}

/// Reads a vote file, which is either one checksummed value (`checked_file`), or has slots that are
/// overwritten in place (`vote_slots`).
pub(super) fn read_vote_named(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
) -> Result<Option<Vote>, FileError> {
    match Slots::open(disk, &dir.join(name), OpenMode::Read)? {
        Some(slots) => slots.vote().map(Some),
        None => read_as(disk, dir, name, VOTE_MAGIC),
    }
}

/// Notes, durably, that the log begins after this entry.
pub(super) fn save_purged(disk: &dyn Disk, dir: &Path, purged: &LogId) -> io::Result<()> {
    checked_file::replace(disk, dir, PURGED, PURGED_MAGIC, &codec::encode(VERSION, purged))
}

/// What [`save_purged`] noted last; `None` if nothing was purged.
pub(super) fn read_purged(disk: &dyn Disk, dir: &Path) -> Result<Option<LogId>, FileError> {
    read_as(disk, dir, PURGED, PURGED_MAGIC)
}

/// Notes, durably, that the entries below this index are durable.
pub(super) fn save_flushed(disk: &dyn Disk, dir: &Path, end: u64) -> io::Result<()> {
    checked_file::replace(disk, dir, FLUSHED, FLUSHED_MAGIC, &codec::encode(VERSION, &end))
}

/// What [`save_flushed`] noted last.
pub(super) fn read_flushed(disk: &dyn Disk, dir: &Path) -> Result<Option<u64>, FileError> {
    read_as(disk, dir, FLUSHED, FLUSHED_MAGIC)
}

/// Raises the flush mark in place, without a sync. If only the process is killed, the mark is
/// exact, so recovery can tell corrupt durable entries from a torn tail. After a power loss or a
/// failed write, the mark may be lower or torn.
pub(super) fn advance_flushed(disk: &dyn Disk, dir: &Path, end: u64) {
    let bytes = checked_file::frame(FLUSHED_MAGIC, &codec::encode(VERSION, &end));
    let written = match disk.open(&dir.join(FLUSHED), OpenMode::Write) {
        Ok(file) if file.len().ok() == Some(bytes.len() as u64) => file.write_all_at(&bytes, 0),
        _ => save_flushed(disk, dir, end),
    };
    if let Err(error) = written {
        purlin_base::debug!(%error, "cannot advance the metadata flush mark");
    }
}

/// The flush mark, unless it is missing or torn.
pub(super) fn flushed_hint(disk: &dyn Disk, dir: &Path) -> Result<Option<u64>, super::Error> {
    match read_flushed(disk, dir) {
        Err(FileError::Corrupt(_)) => Ok(None),
        read => read.map_err(|error| super::Error::file("flush mark", error)),
    }
}

/// Notes the last committed entry in place, without a sync. If only the process is killed, the mark
/// is exact, whereas the stored state machine may lag or be lost.
pub(super) fn save_committed(disk: &dyn Disk, dir: &Path, committed: LogId) -> io::Result<()> {
    let bytes = checked_file::frame(COMMITTED_MAGIC, &codec::encode(VERSION, &committed));
    let file = disk.open(&dir.join(COMMITTED), OpenMode::CreateOrWrite)?;
    if file.len()? > bytes.len() as u64 {
        file.set_len(0)?;
    }
    file.write_all_at(&bytes, 0)
}

/// The commit mark, unless it is missing or torn.
pub(super) fn committed_hint(disk: &dyn Disk, dir: &Path) -> Option<LogId> {
    read_as(disk, dir, COMMITTED, COMMITTED_MAGIC).ok().flatten()
}

/// Sets the marks for an empty log that starts after `purged`.
pub(super) fn reset_marks(disk: &dyn Disk, dir: &Path, purged: Option<LogId>) -> io::Result<()> {
    match purged {
        Some(purged) => save_purged(disk, dir, &purged)?,
        None => checked_file::remove(disk, dir, PURGED)?,
    }
    checked_file::remove(disk, dir, FLUSHED)
}

/// Reads the value in one of the small files.
pub(super) fn read_as<T: serde::de::DeserializeOwned>(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    magic: Magic,
) -> Result<Option<T>, FileError> {
    let Some(payload) = checked_file::read(disk, dir, name, magic)? else { return Ok(None) };
    Ok(Some(codec::decode(VERSION, &payload)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::types::log_id;
    use purlin_base::env::disk::RealDisk;

    /// The formats of version 1. If this fails, old data directories can no longer be read.
    #[test]
    fn golden_bytes_of_vote_and_purge_mark() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path();
        assert!(matches!(read_vote(&RealDisk, path), Ok(None)));
        let vote = Vote::new_committed(5, 3);
        save_vote(&RealDisk, path, &vote).expect("written");
        assert_eq!(read_vote(&RealDisk, path).expect("whole"), Some(vote));
        let purged = log_id(4, 1, 300);
        save_purged(&RealDisk, path, &purged).expect("written");
        assert_eq!(read_purged(&RealDisk, path).expect("whole"), Some(purged));
        let shown = |name: &str| {
            let bytes = std::fs::read(path.join(name)).expect("there");
            bytes.escape_ascii().to_string()
        };
        let vote_bytes = shown("vote");
        assert!(
            vote_bytes.starts_with(r"PURLVOTE\x04\x00\x00\x00\x00\x00\x00\x00"),
            "{vote_bytes}"
        );
        assert!(vote_bytes.ends_with(r"\x01\x05\x03\x01"), "{vote_bytes}");
        save_flushed(&RealDisk, path, 301).expect("written");
        assert_eq!(read_flushed(&RealDisk, path).expect("whole"), Some(301));
        let flushed_bytes = shown("flushed");
        assert!(flushed_bytes.ends_with(r"\x01\xfb-\x01"), "{flushed_bytes}");
        save_committed(&RealDisk, path, purged).expect("written");
        assert_eq!(committed_hint(&RealDisk, path), Some(purged));
        assert!(shown("committed").ends_with(r"\x01\x04\x01\xfb,\x01"));
        let purged_bytes = shown("purged");
        assert!(purged_bytes.ends_with(r"\x01\x04\x01\xfb,\x01"), "{purged_bytes}");
    }
}
