//! Copies and restores the data directory of a stopped node.

use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Makes `target` a copy of `source`, and syncs it, so that a later simulated power cut cannot undo
/// part of the copy.
pub(super) fn replace(target: &Path, source: &Path) -> io::Result<()> {
    if target.exists() {
        fs::remove_dir_all(target)?;
    }
    copy(source, target)?;
    target.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn copy(source: &Path, target: &Path) -> io::Result<()> {
    if source.is_dir() {
        fs::create_dir(target)?;
        for entry in fs::read_dir(source)? {
            let entry = entry?;
            copy(&entry.path(), &target.join(entry.file_name()))?;
        }
    } else {
        fs::copy(source, target)?;
    }
    File::open(target)?.sync_all()
}
