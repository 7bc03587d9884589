//! Tells a copy that has replaced a file, as `rsync` makes one, from a new file that only begins
//! with the same lines. A pipeline's file source continues in a copy at the original's position,
//! but reads a new file from its start.
//!
//! A copy is made beside its original, and then moved over it. A new file is created after the old
//! one has gone, and written in place. The two files' timestamps show which happened, unless all of
//! it fell within one tick of the file system's clock. The original's timestamps can be read only
//! if the source still has it open.

use super::position;
use crate::limits::connect::FINGERPRINT_BYTES;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;

/// A file's timestamps, and whether it was deleted.
#[derive(Debug, Clone, Copy)]
pub(super) struct FileTimes {
    /// When the file was created, if the file system records that.
    born_ns: Option<i128>,
    modified_ns: i128,
    /// The ctime. Writing sets it, and so do renaming, deleting, and setting the mode, the owner or
    /// the other times.
    changed_ns: i128,
    is_deleted: bool,
}

impl FileTimes {
    pub(super) fn of(metadata: &Metadata) -> Self {
        let ns = |seconds, rest| i128::from(seconds) * 1_000_000_000 + i128::from(rest);
        Self {
            born_ns: position::born_ns(metadata).map(i128::from),
            modified_ns: ns(metadata.mtime(), metadata.mtime_nsec()),
            changed_ns: ns(metadata.ctime(), metadata.ctime_nsec()),
            is_deleted: metadata.nlink() == 0,
        }
    }

    /// Whether the file's last change was a write, and not a rename, deletion or the like.
    fn was_written_last(self) -> bool {
        self.changed_ns == self.modified_ns
    }

    /// Whether a program has set the file's mtime, as copying tools do. That is certain if the
    /// mtime is before the file's birth or after its ctime, which no write can cause. A ctime after
    /// the mtime proves nothing, since a new mode or owner causes that too.
    fn has_explicit_mtime(self) -> bool {
        let is_older = self.born_ns.is_some_and(|born_ns| self.modified_ns < born_ns);
        // Some file systems round a write's times down, but not the time of birth.
        (is_older && !self.was_written_last()) || self.modified_ns > self.changed_ns
    }

    /// Whether this file is a copy of `original`, the file that had its name before. Both begin
    /// with the same `shared_bytes` bytes. `original` is `None` unless that file is still open.
    pub(super) fn is_copy(self, original: Option<Self>, shared_bytes: u64) -> bool {
        let birth_and_deleted_original = self.born_ns.zip(original.filter(|old| old.is_deleted));
        // A file that was created and written after the original was deleted is new.
        if birth_and_deleted_original.is_some_and(|(born_ns, old)| {
            born_ns >= old.changed_ns && self.modified_ns > old.changed_ns
        }) {
            return false;
        }
        if self.has_explicit_mtime() {
            return true;
        }
        // A file that was created before the original was deleted is a copy. The original's ctime
        // is the time of its deletion, unless it was written afterwards.
        if birth_and_deleted_original
            .is_some_and(|(born_ns, old)| born_ns < old.changed_ns && !old.was_written_last())
        {
            return true;
        }
        // The timestamps do not decide it. So the file counts as a copy only if it shares a long
        // prefix with the original, because a new file shares just a short banner or header. If a
        // short file was copied after all, its lines are merely sent twice.
        shared_bytes >= FINGERPRINT_BYTES as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(born_ns: i128, modified_ns: i128, changed_ns: i128) -> FileTimes {
        FileTimes { born_ns: Some(born_ns), modified_ns, changed_ns, is_deleted: false }
    }

    #[test]
    fn times_decide_and_otherwise_the_length_of_what_is_shared() {
        let deleted = Some(FileTimes { is_deleted: true, ..file(1, 2, 10) });
        let written_late = Some(FileTimes { is_deleted: true, ..file(1, 12, 12) });
        for (story, new, original, expected) in [
            ("rsync -t", file(10, 5, 10), deleted, Some(true)),
            ("rsync -t while nothing ran", file(10, 5, 10), None, Some(true)),
            ("rsync -t from a clock that is ahead", file(10, 15, 10), None, Some(true)),
            ("renamed", file(8, 9, 10), deleted, Some(true)),
            ("renamed, and then appended to", file(8, 11, 11), deleted, Some(true)),
            ("created later", file(11, 11, 11), deleted, Some(false)),
            ("created later, and given a mode", file(11, 11, 12), deleted, Some(false)),
            ("created at once, and written later", file(10, 11, 11), deleted, Some(false)),
            ("all within one tick", file(10, 10, 10), deleted, None),
            ("the time of deletion is hidden", file(11, 11, 11), written_late, None),
            ("the original was moved away", file(11, 11, 11), Some(file(1, 2, 10)), None),
            ("written while nothing ran", file(10, 11, 11), None, None),
            ("renamed, or given a mode, while nothing ran", file(8, 9, 10), None, None),
            ("the times of writes are rounded", file(11, 10, 10), None, None),
            ("no time of birth", FileTimes { born_ns: None, ..file(0, 11, 12) }, deleted, None),
        ] {
            assert_eq!(new.is_copy(original, 20), expected.unwrap_or(false), "{story}");
            assert_eq!(new.is_copy(original, 20_000), expected.unwrap_or(true), "{story}");
        }
    }
}
