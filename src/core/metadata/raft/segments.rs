//! Reads the Raft log's segment files without opening the log, which would change them.
//!
//! Each entry is stored as a record batch. A batch's checksum does not cover its offset and leader
//! epoch, so the entry repeats its index and term in the part that is covered. A scan can thus
//! verify an entry on its own, even after a corrupt range.

use super::entry;
use crate::messages::types::{Entry, LogId};
use bytes::Bytes;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::protocol::records::BatchHeader;
use std::io;
use std::path::{Path, PathBuf};

/// Bytes of a corrupt entry in which repair searches for one flipped bit.
const BIT_SEARCH_BYTES_MAX: usize = 16 * 1024;

/// The directory of the log, inside the node's Raft directory.
pub(super) const LOG_DIR: &str = "log";

/// How far a log is intact.
#[derive(Debug, Default)]
pub(super) struct Scan {
    /// The first index after the intact prefix.
    pub(super) end: u64,
    /// The last entry of that prefix.
    pub(super) last: Option<LogId>,
    /// Segment and position of the first bytes that do not continue the prefix.
    pub(super) broken_at: Option<(u64, u64)>,
    /// Whether the first segment begins after the log's start.
    pub(super) lacks_start: bool,
}

/// An item that a scan finds in a segment.
pub(super) enum Found<'a> {
    Entry(Entry),
    /// Bytes that are neither an entry nor preallocated zeros.
    Corrupt(&'a [u8]),
}

pub(super) fn path(dir: &Path, base: u64) -> PathBuf {
    dir.join(LOG_DIR).join(format!("{base:020}.log"))
}

/// The first index of each segment, which is also its file name.
fn bases(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<u64>> {
    let names = super::checked_file::list(disk, &dir.join(LOG_DIR))?;
    Ok(names.iter().filter_map(|name| name.strip_suffix(".log")?.parse().ok()).collect())
}

/// Reads all segments of a log that starts at index `first`.
pub(super) fn scan(
    disk: &dyn Disk,
    dir: &Path,
    first: u64,
    mut visit: impl FnMut(Found<'_>),
) -> io::Result<Scan> {
    let bases = bases(disk, dir)?;
    let lacks_start = bases.first().is_some_and(|base| *base > first);
    let mut scan = Scan { end: first, lacks_start, ..Scan::default() };
    for base in bases {
        let file = disk.open(&path(dir, base), OpenMode::Read)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        let length = file.read_at(&mut bytes, 0)?;
        bytes.truncate(length);
        if base > scan.end {
            scan.broken_at.get_or_insert((base, 0));
        }
        let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let mut at = 0;
        while at < written {
            let Some((entry, size)) = parse(&bytes[at..]) else {
                scan.broken_at.get_or_insert((base, at as u64));
                let next = (at + 1..written).find(|next| parse(&bytes[*next..]).is_some());
                let next = next.unwrap_or(length);
                visit(Found::Corrupt(&bytes[at..next]));
                at = next;
                continue;
            };
            let id = entry.log_id;
            if scan.broken_at.is_none() && id.index == scan.end && Some(id) > scan.last {
                (scan.end, scan.last) = (id.index + 1, Some(id));
            } else if id.index >= first {
                scan.broken_at.get_or_insert((base, at as u64));
            }
            visit(Found::Entry(entry));
            at += size;
        }
    }
    Ok(scan)
}

/// The entry at the start of `bytes`, and its size.
fn parse(bytes: &[u8]) -> Option<(Entry, usize)> {
    let size = BatchHeader::parse_checked(bytes).ok()?.total_bytes();
    let entry = entry::decode_all(&Bytes::copy_from_slice(&bytes[..size])).ok()?.pop()?;
    Some((entry, size))
}

/// The entry at the start of corrupt bytes, if flipping one bit makes it valid.
pub(super) fn correct(corrupt: &[u8]) -> Option<Entry> {
    let mut bytes = corrupt[..corrupt.len().min(BIT_SEARCH_BYTES_MAX)].to_vec();
    (0..bytes.len() * 8).find_map(|bit| {
        bytes[bit / 8] ^= 1 << (bit % 8);
        let parsed = parse(&bytes);
        bytes[bit / 8] ^= 1 << (bit % 8);
        parsed.map(|(entry, _)| entry)
    })
}

/// Durably removes a torn tail: everything from `position` of the segment `base` on.
pub(super) fn truncate(
    disk: &dyn Disk,
    dir: &Path,
    (base, position): (u64, u64),
) -> io::Result<()> {
    for other in bases(disk, dir)?.into_iter().rev() {
        if (other, 0) >= (base, position) {
            disk.remove_file(&path(dir, other))?;
            disk.sync_dir(&dir.join(LOG_DIR))?;
        } else if other == base {
            let file = disk.open(&path(dir, base), OpenMode::Write)?;
            file.set_len(position)?;
            file.sync_data()?;
        }
    }
    Ok(())
}
