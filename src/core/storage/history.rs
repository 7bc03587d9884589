//! A log's part in keeping one history on all replicas (decision 050).

use super::core::Log;
use super::corruption::{CorruptRange, CorruptionKind};
use super::dir::LogDir;
use super::error::Error;
use super::files;
use purlin_base::types::Offset;

/// An empty file: the log's contents are wrong, although their checksums may be right.
const COPY_AFRESH: &str = "copy-afresh";

impl Log {
    /// Whether nothing is left of any earlier contents, other than producers' sequences.
    pub fn is_pristine(&self) -> bool {
        self.segments.start() == self.segments.end()
            && self.size_bytes() == 0
            && self.producers.last_stable_offset(self.segments.end()) == self.segments.end()
            && !self.producers.shows_markers()
    }

    /// Records that the offsets up to `upto` were committed, and that this log lacks them.
    pub fn note_missing(&mut self, upto: Offset) {
        if self.segments.end() < upto {
            self.corruption.add_missing(CorruptRange {
                from: self.segments.end(),
                upto,
                kind: CorruptionKind::Corrupt,
            });
        }
    }

    /// Marks the whole log as damaged, so that no scrub or restart takes it for intact again.
    pub fn owe_fresh_copy(&mut self) -> Result<(), Error> {
        let marked = self.mark_corrupt(self.segments.start());
        let path = self.dir.join(COPY_AFRESH);
        files::replace_small(&*self.dir.disk, &path, &[]).map_err(Error::io(&path))?;
        marked
    }

    /// Whether [`Self::owe_fresh_copy`] was called on the present contents.
    pub fn owes_fresh_copy(&self) -> bool {
        self.corruption.reported().is_some()
            && self.dir.disk.exists(&self.dir.join(COPY_AFRESH)).unwrap_or(false)
    }
}

impl LogDir {
    /// Removes the mark once the contents are gone. One that stays only makes a later repair copy
    /// more than it needs to.
    pub fn forget_fresh_copy(&self) {
        if let Err(error) = files::unless_missing(self.disk.remove_file(&self.join(COPY_AFRESH))) {
            purlin_base::warn!(dir = %self.display(), %error, "cannot remove {COPY_AFRESH}");
        }
    }
}
