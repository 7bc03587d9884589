//! Frees the disk space of removed segments, piece by piece.
//!
//! A file system frees a removed file as a whole when it is closed for the last time, and blocks
//! every sync meanwhile: freeing 1 GB delays every produce acknowledgement of the node by a tenth
//! of a second (docs/contributing/FORMAT.md). So a large segment's file is kept open after its
//! removal, and is truncated step by step in the background.
//!
//! Invariant: a file that is truncated here has no readers left.

use purlin_base::env::background_queue::BackgroundQueue;
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Bytes by which a removed file is truncated in one step. Syncs wait for as long as that takes.
pub(crate) const REMOVED_PIECE_BYTES: u64 = 16 * 1024 * 1024;
/// Milliseconds between two such steps, in which syncs can proceed.
const REMOVED_PIECE_PAUSE_MS: u64 = 1;
/// The most removed files that wait to be truncated. They are open, so their space is not free yet.
const REMOVED_FILES_WAITING_MAX: usize = 64;

/// The removed files of a data directory that are still open.
#[derive(Debug)]
pub(crate) struct RemovedFiles(Arc<BackgroundQueue<Arc<dyn DiskFile>>>);

impl RemovedFiles {
    pub(crate) fn new() -> Self {
        Self(BackgroundQueue::new("free removed files", |file: Arc<dyn DiskFile>| {
            truncate_in_steps(&*file)
        }))
    }

    /// Frees the space of a removed file that nobody uses any more, in the background if it is
    /// large.
    pub(crate) fn free(&self, file: Arc<dyn DiskFile>) {
        // A small file, or one beyond the queue's limit, is freed at once by closing it.
        let is_large = file.len().is_ok_and(|length| length > REMOVED_PIECE_BYTES);
        if is_large && self.0.count() < REMOVED_FILES_WAITING_MAX {
            self.0.add([file]);
        }
    }
}

/// Truncates a file in steps until little is left. If that fails, closing it frees the rest. A file
/// with another hard link, such as in a backup, stays as it is.
fn truncate_in_steps(file: &dyn DiskFile) {
    if !file.has_name().is_ok_and(|has_name| !has_name) {
        return;
    }
    let mut left = file.len().unwrap_or(0);
    while left > REMOVED_PIECE_BYTES {
        left -= REMOVED_PIECE_BYTES;
        if file.set_len(left).is_err() {
            return;
        }
        std::thread::sleep(Duration::from_millis(REMOVED_PIECE_PAUSE_MS));
    }
}

/// Removes the directory of a partition that is gone, with all its files. It blocks while large
/// files are truncated in steps.
///
/// # Errors
/// I/O errors; part of it may be left.
pub fn remove_dir(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    for entry in disk.list(dir)?.iter().filter(|entry| !entry.is_dir) {
        let path = dir.join(&entry.name);
        let file = disk.open(&path, OpenMode::Write);
        disk.remove_file(&path)?;
        if let Ok(file) = file {
            truncate_in_steps(&*file);
        }
    }
    disk.remove_dir_all(dir)
}
