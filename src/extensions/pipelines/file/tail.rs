//! One open file of a pipeline's file source, read record by record. Its position moves only to the
//! end of a record.
//!
//! The source periodically *lists* (scans) its directories for new and rotated files. A `Mark` is
//! an offset with checksums of the content before it, which reveal a truncation.

use super::discovered::DiscoveredFile;
use super::multiline::Multiline;
use super::position::{self, FileId, Mark, Position};
use super::rewrites::RewriteDetector;
use super::rows::{EndState, Remainder, Rows};
use crate::connector::Batch;
use crate::limits::connect as limits;
use crate::origin::Origin;
use crate::positions::PositionChanges;
use crate::record::Record;
use bytes::Bytes;
use purlin_base::encoding::is_wide;
use purlin_base::env::descriptors::has_writer;
use purlin_base::ordered::Tree as _;
use purlin_records::typed::csv;
use std::fs::{File, Metadata};
use std::io::{self, BufRead as _};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Size and modification time, which show that a file has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileStamp {
    pub(super) size: u64,
    pub(super) modified_ns: i128,
}

impl FileStamp {
    pub(super) fn of(metadata: &Metadata) -> Self {
        let modified_ns =
            i128::from(metadata.mtime()) * 1_000_000_000 + i128::from(metadata.mtime_nsec());
        Self { size: metadata.len(), modified_ns }
    }
}

/// How bytes become records.
pub(super) struct Framing {
    /// The largest record (`max_record_bytes`).
    pub(super) bytes_max: usize,
    /// The rule that joins several lines into one record, if any.
    pub(super) multiline: Option<Multiline>,
    pub(super) csv: Option<csv::Options>,
    /// How long a file must stay unchanged before its end counts as final.
    pub(super) rotate_wait: Duration,
}

/// The result of [`Tail::read`].
pub(super) enum Read {
    Batch(Batch),
    /// Nothing is left, or only the start of a record.
    End,
    /// The content before the position has changed.
    Truncated,
}

/// An open file, and how far it has been read.
pub(super) struct Tail {
    pub(super) id: FileId,
    pub(super) file: Arc<File>,
    pub(super) path: PathBuf,
    pub(super) position: Position,
    /// A mark of the file's first bytes, taken before the last listing. It reveals a truncation
    /// while the position is still at offset 0.
    pub(super) head_mark: Mark,
    pub(super) stamp: FileStamp,
    /// When a change was last noticed.
    pub(super) changed_at: Instant,
    /// When the file was last written. Until it changes, this comes from its modification time.
    pub(super) written_at: Instant,
    /// Whether the last listing found the file.
    pub(super) is_listed: bool,
    pub(super) is_deleted: bool,
    /// Since when it has been rotated, moved away or deleted.
    pub(super) rotated_at: Option<Instant>,
    /// Whether it was read up to an unfinished record, and has not changed since.
    pub(super) is_waiting: bool,
    /// Whether its last row waits for a program that has the file open for writing.
    pub(super) awaits_writer: bool,
    /// Whether the file must be checked against the position's checksums again, to detect a
    /// truncation.
    pub(super) needs_verification: bool,
    /// Why the rest of the file is not read. The text continues a sentence that starts with its
    /// path.
    pub(super) unreadable_cause: Option<String>,
    /// The parsing state, if the file is CSV.
    rows: Rows,
    /// Detects changes in the part of a CSV file that was already read.
    rewrites: RewriteDetector,
    /// The key that identifies the gzip file with the same content, if one is known.
    pub(super) archive: Option<String>,
    /// Whether this is a temporary file with the unpacked content of that gzip file.
    pub(super) is_unpacked: bool,
}

impl Tail {
    pub(super) fn new(discovered: DiscoveredFile, position: Position) -> Self {
        let DiscoveredFile { handle, metadata, head_mark, archive, is_unpacked } = discovered;
        let now = Instant::now();
        let age = metadata.modified().ok().and_then(|modified| modified.elapsed().ok());
        let born_ns = position::born_ns(&metadata);
        let mut position = Position { born_ns, is_closed: false, ..position };
        position.set_name(&handle.entry);
        let is_unchanged = position.crc.is_some()
            && position.modified_ns.map(i128::from) == Some(FileStamp::of(&metadata).modified_ns);
        Self {
            id: FileId::of(&metadata),
            file: handle.file,
            path: handle.entry.path,
            position,
            head_mark,
            stamp: FileStamp::of(&metadata),
            changed_at: now,
            written_at: age.and_then(|age| now.checked_sub(age)).unwrap_or(now),
            is_listed: true,
            is_deleted: metadata.nlink() == 0,
            rotated_at: None,
            is_waiting: false,
            awaits_writer: false,
            needs_verification: true,
            unreadable_cause: None,
            rows: Rows::default(),
            rewrites: RewriteDetector::new(!is_unchanged),
            archive,
            is_unpacked,
        }
    }

    pub(super) fn unread_bytes(&self) -> u64 {
        self.stamp.size.saturating_sub(self.position.mark.offset)
    }

    /// Updates the position's `has_unread`, and returns the key and the value for the caller to
    /// store.
    pub(super) fn position_to_store(&mut self) -> (String, Option<serde_json::Value>) {
        self.position.has_unread = self.unread_bytes() > 0;
        (self.id.key(), Some(self.position.to_json()))
    }

    /// Takes note of growth and other changes.
    pub(super) fn refresh(&mut self) -> io::Result<()> {
        let metadata = self.file.metadata()?;
        let stamp = FileStamp::of(&metadata);
        self.is_deleted = metadata.nlink() == 0;
        if stamp != self.stamp {
            let now = Instant::now();
            (self.stamp, self.changed_at, self.written_at) = (stamp, now, now);
            (self.is_waiting, self.awaits_writer, self.needs_verification) = (false, false, true);
            self.rewrites.suspect();
        }
        Ok(())
    }

    /// Whether the file still has the content that was read, or its first bytes if nothing was
    /// read.
    pub(super) fn is_intact(&self) -> io::Result<bool> {
        let mark = self.position.mark;
        if mark.offset == 0 { self.head_mark } else { mark }.is_present_in(&self.file)
    }

    /// Looks for a truncation, if the file has changed.
    pub(super) fn is_truncated(&mut self, framing: &Framing) -> io::Result<bool> {
        self.refresh()?;
        let needs_verification = std::mem::take(&mut self.needs_verification);
        let is_truncated = (needs_verification && !self.is_intact()?)
            || (framing.csv.is_some() && self.rewrites.find(&self.file, &mut self.position)?);
        if is_truncated || (needs_verification && self.head_mark.offset == 0) {
            self.head_mark = Mark::peek(&self.file)?;
        }
        Ok(is_truncated)
    }

    /// Whether the file was empty before the last listing. Such a file is not read before the next
    /// listing. A log rotation may since have copied its first records to another file and
    /// truncated it, and an empty file leaves no checksum that would reveal that.
    fn was_empty_at_listing(&self) -> bool {
        self.position.mark.offset == 0 && self.head_mark.offset == 0
    }

    /// Reads the bytes before the position that its mark covers, followed by up to `count` new
    /// bytes. Returns `None` if the file may have been truncated.
    pub(super) fn fetch(&self, count: usize) -> io::Result<Option<Bytes>> {
        let mark = self.position.mark;
        let count = self.unread_bytes().min(count as u64) as usize;
        // One read covers the old and the new bytes, so the file cannot be truncated between the
        // two.
        let start = mark.offset - mark.window() as u64;
        let buffer = position::read(&self.file, start, mark.window() + count)?;
        let is_valid =
            !self.was_empty_at_listing() && mark.is_continued_by(&buffer) && self.is_intact()?;
        Ok(is_valid.then(|| buffer.into()))
    }

    /// Moves the position past `count` new bytes of a fetched buffer.
    pub(super) fn advance(&mut self, buffer: &[u8], count: usize) {
        self.position.advance(buffer, count);
        // While a rewrite is suspected, the stored time stays old, so that the pipeline compares
        // the content again after a restart.
        if self.position.crc.is_none() || !self.rewrites.is_suspected() {
            self.position.modified_ns = self.stamp.modified_ns.try_into().ok();
        }
    }

    /// What a CSV file holds after its last row that was read.
    pub(super) fn remainder(&self) -> &Remainder {
        if self.is_waiting && self.unread_bytes() > 0 {
            self.rows.remainder()
        } else {
            &Remainder::Nothing
        }
    }

    /// How much longer the file must stay unchanged before its end may count as the end of a CSV
    /// row.
    pub(super) fn time_until_stable(&self, framing: &Framing) -> Duration {
        framing.rotate_wait.saturating_sub(self.written_at.elapsed())
    }

    /// Whether the file's end can be taken for the end of a CSV row. Without a newline, time alone
    /// is not enough, because a buffered writer can pause anywhere, for any time.
    fn is_end_stable(&mut self, framing: &Framing, rest: &[u8]) -> io::Result<bool> {
        if !self.time_until_stable(framing).is_zero() {
            return Ok(false);
        }
        let is_open_row = !rest.ends_with(b"\n");
        self.awaits_writer = is_open_row && has_writer(&self.file);
        if self.awaits_writer {
            self.written_at = Instant::now();
        }
        // The file must also be unchanged, because the writer may have finished the row and closed
        // the file since `rest` was read.
        Ok(!self.awaits_writer
            && (!is_open_row || FileStamp::of(&self.file.metadata()?) == self.stamp))
    }

    /// Whether the file has changed since the part that was read was last compared with its
    /// checksum.
    pub(super) fn may_be_rewritten(&self) -> bool {
        self.rewrites.is_suspected()
    }

    /// Where the next record starts.
    pub(super) fn origin(&self) -> Origin {
        let path = Arc::from(self.position.path.as_str());
        Origin::File { path, byte: self.position.mark.offset }
    }

    /// Reads the next records. In a complete file, the last line needs no newline. The last
    /// multiline record, which further lines may continue, is left for [`Multiline::join`].
    pub(super) fn read(&mut self, framing: &Framing, is_complete: bool) -> io::Result<Read> {
        if self.was_empty_at_listing() {
            self.needs_verification = true;
            return Ok(Read::End);
        }
        if self.position.mark.offset == 0 {
            (self.position.crc, self.position.open_bytes) = (framing.csv.as_ref().map(|_| 0), 0);
        }
        let before = self.position.clone();
        let unread = self.unread_bytes();
        let mark = before.mark;
        let window = before.mark.window();
        // A second, larger read is tried if the first has no whole record. Its size allows for a
        // record of `bytes_max` and a line of `bytes_max`, because only the next line shows that a
        // multiline record has ended.
        for size in [limits::BATCH_BYTES, 2 * (framing.bytes_max + 1)] {
            let Some(buffer) = self.fetch(size)? else {
                self.needs_verification = true;
                return Ok(Read::Truncated);
            };
            let new = buffer.slice(window..);
            let has_all = (buffer.len() - window) as u64 == unread;
            let split = match &framing.csv {
                // In UTF-16 and UTF-32, a newline is not a single byte.
                None if mark.offset == 0 && is_wide(&buffer) => {
                    Err("is UTF-16 or UTF-32, and is not read; save it as UTF-8".to_owned())
                }
                None => Ok(self.split_lines(&new, framing, is_complete && has_all)),
                Some(options) => {
                    let end_state = match has_all {
                        false => EndState::Unknown,
                        true if self.is_unpacked => EndState::Final,
                        true if !self.is_end_stable(framing, &new)? => EndState::RecentlyChanged,
                        true if is_complete => EndState::Final,
                        true => EndState::Stable,
                    };
                    let resumed = self.rows.resume(&self.file, &before, options)?;
                    match resumed
                        .and_then(|()| self.rows.split(&buffer, &before, options, end_state))
                    {
                        // No row ends within twice `max_record_bytes`. The rest of the file cannot
                        // be read, because it is unknown where the next row begins.
                        Ok((_, 0)) if new.len() > 2 * framing.bytes_max && !has_all => {
                            Err("a row exceeds max_record_bytes, or a quote is never closed"
                                .to_owned())
                        }
                        result => result,
                    }
                    .map_err(|cause| format!("is not read after byte {}: {cause}", mark.offset))
                }
            };
            self.unreadable_cause = split.as_ref().err().cloned();
            let Ok((records, count)) = split else { break };
            if count == 0 && has_all {
                break;
            }
            if count == 0 {
                continue;
            }
            self.advance(&buffer, count);
            self.position.open_bytes = self.rows.open_bytes();
            self.is_waiting = false;
            let key = self.id.key();
            let positions_before = move |record: &Record| {
                let Origin::File { byte, .. } = record.origin else {
                    return PositionChanges::new();
                };
                let mut position =
                    Position { in_long_line: false, has_unread: true, ..before.clone() };
                position.advance(&buffer, (byte - mark.offset) as usize);
                PositionChanges::of([(key.clone(), Some(position.to_json()))])
            };
            return Ok(Read::Batch(Batch {
                records,
                positions: PositionChanges::of([self.position_to_store()]),
                positions_before: Some(Box::new(positions_before)),
                ..Batch::default()
            }));
        }
        self.is_waiting = true;
        Ok(Read::End)
    }

    /// Returns the records of `new`, and how many bytes they take.
    fn split_lines(
        &mut self,
        new: &Bytes,
        framing: &Framing,
        is_last: bool,
    ) -> (Vec<Record>, usize) {
        let Framing { bytes_max, multiline, .. } = framing;
        let path = Arc::<str>::from(&*self.position.path);
        let offset = self.position.mark.offset;
        let record = |bytes: Range<usize>| {
            let origin = Origin::File { path: path.clone(), byte: offset + bytes.start as u64 };
            Record::new(None, Some(new.slice(bytes)), origin)
        };
        let mut records = Vec::new();
        let mut start = 0;
        // The lines of a record that the next line may continue.
        let mut open: Option<Range<usize>> = None;
        while start < new.len() && records.len() < limits::BATCH_RECORDS_MAX {
            let mut rest = &new[start..];
            let length = rest.skip_until(b'\n').expect("invariant: a slice can be read");
            let has_newline = new[start + length - 1] == b'\n';
            let end = start + length - usize::from(has_newline);
            if !self.position.in_long_line {
                let is_too_long = end - start > *bytes_max;
                if !has_newline && !is_last && !is_too_long {
                    break;
                }
                match (multiline, &mut open) {
                    (Some(rule), Some(lines))
                        if end - lines.start <= *bytes_max && rule.continues(&new[start..end]) =>
                    {
                        lines.end = end;
                    }
                    (Some(_), _) if !is_too_long => {
                        records.extend(open.replace(start..end).map(record));
                    }
                    _ => {
                        if let Some(lines) = open.take() {
                            records.push(record(lines));
                        }
                        // A line that is too long is cut to one byte over the limit, so that the
                        // pipeline rejects it as a bad record.
                        records.push(record(start..end.min(start + bytes_max + 1)));
                    }
                }
            }
            self.position.in_long_line = !has_newline && !is_last;
            start += length;
        }
        (records, open.map_or(start, |lines| lines.start))
    }
}
