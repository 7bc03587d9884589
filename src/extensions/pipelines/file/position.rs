//! The identity of a file, and how far a pipeline's file source has read it.
//!
//! Device and inode are not enough: inodes are reused, and a truncated file keeps its inode. A
//! position therefore also has the file's birth time, and checksums of the first and the last bytes
//! that were read.

use super::names::Entry;
use crate::limits::connect::FINGERPRINT_BYTES;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// Device and inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FileId {
    pub(super) device: u64,
    pub(super) inode: u64,
}

impl FileId {
    pub(super) fn of(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }

    /// The key of the file's stored position.
    pub(super) fn key(self) -> String {
        format!("file:{}:{}", self.device, self.inode)
    }

    pub(super) fn from_key(key: &str) -> Option<Self> {
        let (device, inode) = key.strip_prefix("file:")?.split_once(':')?;
        Some(Self { device: device.parse().ok()?, inode: inode.parse().ok()? })
    }
}

/// When a file was created, if its file system records that.
pub(super) fn born_ns(metadata: &Metadata) -> Option<u64> {
    u64::try_from(metadata.created().ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok()
}

/// An offset in a file, with checksums of the content before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub(super) offset: u64,
    /// The checksum of the first [`Self::window`] bytes.
    head_crc: u32,
    /// The checksum of the last [`Self::window`] bytes before the offset.
    tail_crc: u32,
}

impl Mark {
    /// The mark at `offset`; `None` if the file is shorter.
    pub(super) fn at(file: &File, offset: u64) -> io::Result<Option<Self>> {
        let window = Self { offset, ..Self::default() }.window();
        let head = read(file, 0, window)?;
        let tail = read(file, offset - window as u64, window)?;
        let head_crc = crc32c::crc32c(&head);
        let tail_crc = crc32c::crc32c(&tail);
        Ok((tail.len() == window).then_some(Self { offset, head_crc, tail_crc }))
    }

    /// The mark after the file's first `FINGERPRINT_BYTES`, or at its end if it is shorter.
    pub(super) fn peek(file: &File) -> io::Result<Self> {
        let head = read(file, 0, FINGERPRINT_BYTES)?;
        Ok(Self::default().after(&head, head.len()))
    }

    /// How many bytes each checksum covers: `FINGERPRINT_BYTES`, or all bytes before the offset if
    /// there are fewer.
    pub(super) fn window(self) -> usize {
        self.offset.min(FINGERPRINT_BYTES as u64) as usize
    }

    /// Whether `file` still has the content that this mark was taken of.
    pub(super) fn is_present_in(self, file: &File) -> io::Result<bool> {
        Ok(Self::at(file, self.offset)? == Some(self))
    }

    /// Whether `file` starts with the marked content, or is too short to tell.
    pub(super) fn may_start_as(self, file: &File) -> bool {
        read(file, 0, self.window())
            .is_ok_and(|head| head.len() < self.window() || crc32c::crc32c(&head) == self.head_crc)
    }

    /// Whether the bytes just before the offset are unchanged, according to `tail_crc`. `buffer`
    /// must start [`Self::window`] bytes before the offset.
    pub(super) fn is_continued_by(self, buffer: &[u8]) -> bool {
        buffer.get(..self.window()).is_some_and(|tail| crc32c::crc32c(tail) == self.tail_crc)
    }

    /// Returns the mark `count` bytes later. `buffer` starts [`Self::window`] bytes before the
    /// offset.
    pub(super) fn after(self, buffer: &[u8], count: usize) -> Self {
        let mut next = Self { offset: self.offset + count as u64, ..self };
        let end = self.window() + count;
        next.tail_crc = crc32c::crc32c(&buffer[end - next.window()..end]);
        if self.window() < FINGERPRINT_BYTES {
            next.head_crc = crc32c::crc32c(&buffer[..next.window()]);
        }
        next
    }
}

/// The stored position of a followed file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// Where the file was last seen.
    pub(super) path: String,
    /// Where the file really is, if not at `path`: the target of a link, or the gzip file. See
    /// [`Entry::target`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) target: Option<String>,
    #[serde(flatten)]
    pub(super) mark: Mark,
    /// When the file was created, if its file system records that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) born_ns: Option<u64>,
    /// The CRC-32C of all bytes before the offset, for a CSV file. The mark alone is not enough,
    /// because a program may rewrite such a file with the same start and end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) crc: Option<u32>,
    /// The length of the CSV row before the offset, if it was sent without a line end.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) open_bytes: usize,
    /// Whether the offset is inside a line that was rejected for its length.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) in_long_line: bool,
    /// The file's modification time when it was last read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) modified_ns: Option<i64>,
    /// Whether the file was longer than the offset when it was last seen.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_unread: bool,
    /// Whether the file was moved away and has been read to its end.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_closed: bool,
    /// Whether a program such as `rsync` or an editor has replaced this file by a copy, which has
    /// taken over its position. The copy has the lines before the offset, so this file's
    /// disappearance is no loss unless it has unread bytes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_replaced: bool,
}

impl Position {
    /// Moves the position `count` bytes forward. `buffer` starts `Mark::window` bytes before the
    /// present offset.
    pub(super) fn advance(&mut self, buffer: &[u8], count: usize) {
        let new = &buffer[self.mark.window()..][..count];
        self.crc = self.crc.map(|crc| crc32c::crc32c_append(crc, new));
        self.mark = self.mark.after(buffer, count);
        if count > 0 {
            self.open_bytes = 0;
        }
    }

    /// Whether `file` begins with what was read, as far as the checksums tell.
    pub(super) fn is_continued_in(&self, file: &File) -> io::Result<bool> {
        if !self.mark.is_present_in(file)? {
            return Ok(false);
        }
        self.crc.map_or(Ok(true), |crc| Ok(checksum(file, self.mark.offset)? == crc))
    }

    /// Takes the path and the target from `entry`. Returns whether either has changed.
    pub(super) fn set_name(&mut self, entry: &Entry) -> bool {
        let path = entry.path.to_string_lossy();
        let target = entry.target.as_deref().map(Path::to_string_lossy);
        let is_changed = self.path != path || self.target.as_deref() != target.as_deref();
        if is_changed {
            (self.path, self.target) = (path.into_owned(), target.map(Into::into));
        }
        is_changed
    }

    /// The name under which the file was last listed.
    pub(super) fn entry(&self) -> Entry {
        let target = self.target.as_ref().map(PathBuf::from);
        Entry { path: PathBuf::from(&self.path), target, is_match: true }
    }

    /// Whether the file is one of `paths`, or in a directory among them.
    pub(super) fn is_below(&self, paths: &BTreeSet<PathBuf>) -> bool {
        let names = [Some(&self.path), self.target.as_ref()].into_iter().flatten();
        names.flat_map(|name| Path::new(name).ancestors()).any(|path| paths.contains(path))
    }

    pub(super) fn to_json(&self) -> serde_json::Value {
        serde_json::to_value(self).expect("invariant: a position is plain data")
    }

    /// False if the file is known to be a later one with the same inode.
    pub(super) fn has_birth_time_of(&self, metadata: &Metadata) -> bool {
        self.born_ns.zip(born_ns(metadata)).is_none_or(|(stored, actual)| stored == actual)
    }
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// The CRC-32C of the bytes before `end`.
pub(super) fn checksum(file: &File, end: u64) -> io::Result<u32> {
    const READ_BYTES: u64 = 1024 * 1024;
    let mut crc = 0;
    for offset in (0..end).step_by(READ_BYTES as usize) {
        let bytes = read(file, offset, READ_BYTES.min(end - offset) as usize)?;
        crc = crc32c::crc32c_append(crc, &bytes);
    }
    Ok(crc)
}

/// Reads up to `count` bytes: fewer only at the end of the file.
pub(super) fn read(file: &File, offset: u64, count: usize) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; count];
    let mut filled = 0;
    while filled < count {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(bytes) => filled += bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.truncate(filled);
    Ok(buffer)
}
