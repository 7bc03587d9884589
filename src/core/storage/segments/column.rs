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

/// Index entries of one segment held back, to be written together.
const INDEX_PENDING_ENTRIES_MAX: usize = 64;

/// The entries of one index: those in its file, followed by the buffered ones.
#[derive(Debug)]
pub(crate) struct Column<E> {
    kind: FileKind,
    /// The number of entries in the file. It is maintained only for the active segment.
    written: u64,
    waiting: Vec<E>,
    last: Option<E>,
}

impl<E: Entry> Column<E> {
    pub(crate) fn new(kind: FileKind) -> Self {
        Self { kind, written: 0, waiting: Vec::new(), last: None }
    }

    pub(crate) fn last(&self) -> Option<E> {
        self.last
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.count() * E::SIZE as u64
    }

    pub(crate) fn count(&self) -> u64 {
        self.written + self.waiting.len() as u64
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
        self.waiting.clear();
        self.written = file.len()? / E::SIZE as u64;
        self.last = last_where(&*file, files.base, self.written, |_| true)?;
        Ok(())
    }

    /// Buffers an entry, and writes the buffer when it is full.
    pub(crate) fn append(&mut self, files: &SegmentFiles, entry: E) {
        self.last = Some(entry);
        self.waiting.push(entry);
        if self.waiting.len() >= INDEX_PENDING_ENTRIES_MAX {
            spawn::in_place(|| self.write_waiting(files));
        }
    }

    /// Writes the buffered entries. An index is a hint, so an I/O error only drops the entries, and
    /// the index is rebuilt later.
    pub(crate) fn write_waiting(&mut self, files: &SegmentFiles) -> Option<Arc<dyn DiskFile>> {
        let mut bytes = Vec::with_capacity(self.waiting.len() * E::SIZE);
        for entry in self.waiting.drain(..) {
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

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The last waiting entry that fits.
    pub(crate) fn last_waiting(&self, fits: impl Fn(E) -> bool) -> Option<E> {
        self.waiting.iter().copied().rfind(|entry| fits(*entry))
    }

    /// The last entry that fits, where those that fit are a prefix. An I/O error gives `None`.
    pub(crate) fn find(&self, files: &SegmentFiles, fits: impl Fn(E) -> bool) -> Option<E> {
        self.last_waiting(&fits).or_else(|| find_written(files, self.kind, fits))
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
        self.waiting.clear();
        self.written = entries.len() as u64;
        self.last = entries.last().copied();
        Ok(())
    }

    /// Drops the entries that do not fit, where those that fit are a prefix.
    pub(crate) fn truncate(
        &mut self,
        files: &SegmentFiles,
        fits: impl Fn(E) -> bool,
    ) -> io::Result<()> {
        let file = files.index_for_writing(self.kind)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).unwrap_or(0)];
        let read = file.read_at(&mut bytes, 0)?;
        let mut kept = crate::file::index::decode_all::<E>(&bytes[..read], files.base);
        kept.append(&mut self.waiting);
        kept.truncate(kept.iter().take_while(|entry| fits(**entry)).count());
        self.replace(files, &kept)
    }
}

/// The last entry in an index's file that fits, where those that fit are a prefix. An I/O error
/// gives `None`, because an index is only a hint.
pub(crate) fn find_written<E: Entry>(
    files: &SegmentFiles,
    kind: FileKind,
    fits: impl Fn(E) -> bool,
) -> Option<E> {
    let found = files.index(kind).and_then(|file| {
        let count = file.len()? / E::SIZE as u64;
        last_where(&*file, files.base, count, fits)
    });
    match found {
        Ok(entry) => entry,
        Err(error) => {
            files.mark_indexes_suspect(&error.to_string());
            None
        }
    }
}
