//! One index of one segment: its file, and the entries that wait to be written to it.
//!
//! Entries are buffered, so that an append rarely costs a write to an index. An index is only a
//! hint, so an I/O error in a look-up counts as a missing entry.

use crate::directory::segment_files::SegmentFiles;
use crate::file::access::FileKind;
use crate::file::index::{Entry, last_where};
use purlin_base::env::disk::DiskFile;
use purlin_base::env::spawn;
use std::io;
use std::sync::Arc;

/// The most entries that one index buffers before it writes them.
const BUFFERED_ENTRIES_MAX: usize = 64;

/// The entries of one index: those in its file, followed by the buffered ones.
#[derive(Debug)]
pub(crate) struct SegmentIndex<E> {
    kind: FileKind,
    /// The number of entries in the file. It is maintained only for the active segment.
    written: u64,
    buffered: Vec<E>,
    /// The newest entry, whether written or buffered.
    last: Option<E>,
}

impl<E: Entry> SegmentIndex<E> {
    pub(crate) fn new(kind: FileKind) -> Self {
        Self { kind, written: 0, buffered: Vec::new(), last: None }
    }

    pub(crate) fn last(&self) -> Option<E> {
        self.last
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.count() * E::SIZE as u64
    }

    pub(crate) fn count(&self) -> u64 {
        self.written + self.buffered.len() as u64
    }

    /// The last of the file's first `count` entries, or `None` after an I/O error.
    pub(crate) fn last_of(&self, files: &SegmentFiles, count: u64) -> Option<E> {
        let position = count.checked_sub(1)? * E::SIZE as u64;
        let mut bytes = vec![0; E::SIZE];
        let read = files.index(self.kind).and_then(|file| file.read_at(&mut bytes, position));
        (read.ok()? == E::SIZE).then(|| E::decode(&bytes, files.base))
    }

    /// Truncates the file to its first `count` entries, so that appends continue after them.
    pub(crate) fn keep(&mut self, files: &SegmentFiles, count: u64) -> io::Result<()> {
        files.index_for_writing(self.kind)?.set_len(count * E::SIZE as u64)?;
        self.load(files)
    }

    /// Reads the number of entries and the last entry from the file, and drops the buffered ones.
    pub(crate) fn load(&mut self, files: &SegmentFiles) -> io::Result<()> {
        let file = files.index_for_writing(self.kind)?;
        self.buffered.clear();
        self.written = file.len()? / E::SIZE as u64;
        self.last = last_where(&*file, files.base, self.written, |_| true)?;
        Ok(())
    }

    /// Buffers an entry, and writes the buffer when it is full.
    pub(crate) fn append(&mut self, files: &SegmentFiles, entry: E) {
        self.last = Some(entry);
        self.buffered.push(entry);
        if self.buffered.len() >= BUFFERED_ENTRIES_MAX {
            spawn::in_place(|| self.write_buffered(files));
        }
    }

    /// Writes the buffered entries, and returns the index's file, or `None` if that failed. An
    /// index is a hint, so an I/O error only drops the entries, and the index is rebuilt later.
    pub(crate) fn write_buffered(&mut self, files: &SegmentFiles) -> Option<Arc<dyn DiskFile>> {
        let mut bytes = Vec::with_capacity(self.buffered.len() * E::SIZE);
        for entry in self.buffered.drain(..) {
            entry.encode(files.base, &mut bytes);
        }
        let written = files.index_for_writing(self.kind).and_then(|file| {
            if !bytes.is_empty() {
                file.write_all_at(&bytes, self.written * E::SIZE as u64)?;
            }
            Ok(file)
        });
        match written {
            Ok(file) => {
                self.written += (bytes.len() / E::SIZE) as u64;
                Some(file)
            }
            Err(error) => {
                files.mark_indexes_suspect(&error.to_string());
                None
            }
        }
    }

    pub(crate) fn has_buffered(&self) -> bool {
        !self.buffered.is_empty()
    }

    /// The last buffered entry that satisfies `predicate`.
    pub(crate) fn last_buffered(&self, predicate: impl Fn(E) -> bool) -> Option<E> {
        self.buffered.iter().copied().rfind(|entry| predicate(*entry))
    }

    /// The last entry that satisfies `predicate`, which must hold for a prefix of the entries. An
    /// I/O error gives `None`.
    pub(crate) fn find(&self, files: &SegmentFiles, predicate: impl Fn(E) -> bool) -> Option<E> {
        self.last_buffered(&predicate).or_else(|| find_written(files, self.kind, predicate))
    }

    /// Replaces all entries, written and buffered, by `entries`.
    pub(crate) fn replace(&mut self, files: &SegmentFiles, entries: &[E]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(entries.len() * E::SIZE);
        for entry in entries {
            entry.encode(files.base, &mut bytes);
        }
        let file = files.index_for_writing(self.kind)?;
        file.set_len(0)?;
        if !bytes.is_empty() {
            file.write_all_at(&bytes, 0)?;
        }
        self.buffered.clear();
        self.written = entries.len() as u64;
        self.last = entries.last().copied();
        Ok(())
    }

    /// Keeps the leading entries that satisfy `predicate`, and drops the rest.
    pub(crate) fn truncate(
        &mut self,
        files: &SegmentFiles,
        predicate: impl Fn(E) -> bool,
    ) -> io::Result<()> {
        let file = files.index_for_writing(self.kind)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).unwrap_or(0)];
        let read = file.read_at(&mut bytes, 0)?;
        let mut kept = crate::file::index::decode_all::<E>(&bytes[..read], files.base);
        kept.append(&mut self.buffered);
        kept.truncate(kept.iter().take_while(|entry| predicate(**entry)).count());
        self.replace(files, &kept)
    }
}

/// The last entry in an index's file that satisfies `predicate`, which must hold for a prefix of
/// the entries. An I/O error gives `None`, because an index is only a hint.
pub(crate) fn find_written<E: Entry>(
    files: &SegmentFiles,
    kind: FileKind,
    predicate: impl Fn(E) -> bool,
) -> Option<E> {
    let result = files.index(kind).and_then(|file| {
        let count = file.len()? / E::SIZE as u64;
        last_where(&*file, files.base, count, predicate)
    });
    match result {
        Ok(entry) => entry,
        Err(error) => {
            files.mark_indexes_suspect(&error.to_string());
            None
        }
    }
}
