//! One open file, read line by line. Its position moves only to the end of a line.

use super::position::{self, FileId, Mark, Position};
use crate::connect::connector::{Batch, PositionChanges};
use crate::connect::record::{Origin, Record};
use crate::limits::connect as limits;
use bytes::Bytes;
use std::fs::{File, Metadata};
use std::io::{self, BufRead as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

/// Size and modification time, which show that a file has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) size: u64,
    pub(super) modified_ns: i128,
}

impl Stamp {
    pub(super) fn of(metadata: &Metadata) -> Self {
        let modified_ns =
            i128::from(metadata.mtime()) * 1_000_000_000 + i128::from(metadata.mtime_nsec());
        Self { size: metadata.len(), modified_ns }
    }
}

/// The result of [`Tail::read`].
pub(super) enum Read {
    Batch(Batch),
    /// Nothing is left, or only the start of a line.
    End,
    /// The content before the position has changed.
    Truncated,
}

pub(super) struct Tail {
    pub(super) id: FileId,
    pub(super) file: Arc<File>,
    pub(super) path: PathBuf,
    pub(super) position: Position,
    /// The first bytes, as seen before the last listing. They reveal a truncation at offset 0.
    pub(super) peeked: Mark,
    pub(super) stamp: Stamp,
    pub(super) changed_at: Instant,
    /// Whether the last scan found it.
    pub(super) is_listed: bool,
    /// Since when it has been rotated, moved away or deleted.
    pub(super) retired_at: Option<Instant>,
    /// Whether it was read up to an unfinished line, and has not changed since.
    pub(super) is_waiting: bool,
    /// Whether its content must be compared with the position again.
    pub(super) is_suspect: bool,
}

impl Tail {
    pub(super) fn new(
        file: Arc<File>,
        metadata: &Metadata,
        path: PathBuf,
        position: Position,
        peeked: Mark,
    ) -> Self {
        Self {
            id: FileId::of(metadata),
            file,
            path,
            position,
            peeked,
            stamp: Stamp::of(metadata),
            changed_at: Instant::now(),
            is_listed: false,
            retired_at: None,
            is_waiting: false,
            is_suspect: true,
        }
    }

    pub(super) fn unread_bytes(&self) -> u64 {
        self.stamp.size.saturating_sub(self.position.mark.offset)
    }

    /// Takes note of growth and other changes.
    pub(super) fn refresh(&mut self) -> io::Result<()> {
        let stamp = Stamp::of(&self.file.metadata()?);
        if stamp != self.stamp {
            (self.stamp, self.changed_at) = (stamp, Instant::now());
            (self.is_waiting, self.is_suspect) = (false, true);
        }
        Ok(())
    }

    /// Whether the content that was read or peeked at is still there.
    pub(super) fn is_intact(&self) -> io::Result<bool> {
        let mark = self.position.mark;
        if mark.offset == 0 { self.peeked } else { mark }.fits(&self.file)
    }

    /// Looks for a truncation, if the file has changed.
    pub(super) fn is_truncated(&mut self) -> io::Result<bool> {
        self.refresh()?;
        if !std::mem::take(&mut self.is_suspect) {
            return Ok(false);
        }
        let is_truncated = !self.is_intact()?;
        if is_truncated || self.peeked.offset == 0 {
            self.peeked = Mark::peek(&self.file)?;
        }
        Ok(is_truncated)
    }

    /// Reads the next lines. In a complete file, the last line needs no newline.
    pub(super) fn read(&mut self, line_bytes_max: usize, is_complete: bool) -> io::Result<Read> {
        let mark = self.position.mark;
        if mark.offset == 0 && self.peeked.offset == 0 {
            // It was empty before the listing, and may have been copied and truncated since.
            self.is_suspect = true;
            return Ok(Read::End);
        }
        let (window, unread) =
            (mark.window(), self.unread_bytes().try_into().unwrap_or(usize::MAX));
        // One read covers the checksummed bytes and the new ones, so no truncation fits in between.
        let fetch = |count: usize| {
            position::read(&self.file, mark.offset - window as u64, window + count.min(unread))
        };
        let mut buffer = fetch(limits::BATCH_BYTES)?;
        let is_cut = unread > limits::BATCH_BYTES && line_bytes_max >= limits::BATCH_BYTES;
        if is_cut && buffer.get(window..).is_some_and(|new| !new.contains(&b'\n')) {
            buffer = fetch(line_bytes_max + 1)?;
        }
        if !mark.is_continued_by(&buffer) || !self.is_intact()? {
            self.is_suspect = true;
            return Ok(Read::Truncated);
        }
        let buffer = Bytes::from(buffer);
        let is_last = is_complete && buffer.len() - window == unread;
        let before = self.position.clone();
        let (records, count) = self.split(&buffer.slice(window..), line_bytes_max, is_last);
        if count == 0 {
            self.is_waiting = true;
            return Ok(Read::End);
        }
        self.position.mark = mark.after(&buffer, count);
        let key = self.id.key();
        let positions = PositionChanges::from([(key.clone(), Some(self.position.to_json()))]);
        let positions_before = move |record: &Record| {
            let Origin::File { byte, .. } = record.origin else { return PositionChanges::new() };
            let mark = mark.after(&buffer, (byte - mark.offset) as usize);
            let position = Position { mark, in_long_line: false, ..before.clone() };
            PositionChanges::from([(key.clone(), Some(position.to_json()))])
        };
        Ok(Read::Batch(Batch {
            records,
            positions,
            positions_before: Some(Box::new(positions_before)),
        }))
    }

    /// Returns the lines of `new`, and how many bytes they take.
    fn split(&mut self, new: &Bytes, line_bytes_max: usize, is_last: bool) -> (Vec<Record>, usize) {
        let path: Arc<str> = Arc::from(self.position.path.as_str());
        let (mut records, mut start) = (Vec::new(), 0);
        while start < new.len() && records.len() < limits::BATCH_RECORDS_MAX {
            let mut rest = &new[start..];
            let length = rest.skip_until(b'\n').expect("invariant: a slice can be read");
            let has_newline = new[start + length - 1] == b'\n';
            let line_bytes = length - usize::from(has_newline);
            if !self.position.in_long_line {
                if !has_newline && !is_last && line_bytes <= line_bytes_max {
                    break;
                }
                // One byte more than the limit makes the runner reject it.
                let line = new.slice(start..start + line_bytes.min(line_bytes_max + 1));
                let byte = self.position.mark.offset + start as u64;
                records.push(Record::new(
                    None,
                    Some(line),
                    Origin::File { path: path.clone(), byte },
                ));
            }
            self.position.in_long_line = !has_newline && !is_last;
            start += length;
        }
        (records, start)
    }
}
