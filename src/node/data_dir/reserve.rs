//! The *reserve*: a file of zeros that shrinks when the disk is full, so that the metadata can
//! still be written.
//!
//! Produce requests stop well before the disk is full, but other programs may fill it. A node must
//! write a few Raft entries to register, to learn that it lost leadership, and to delete topics.

use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_storage::limits::DISK_RESERVE_BYTES;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Disk space that a node holds back, to free it for the metadata when the disk is full.
const RESERVE_FILE_BYTES: u64 = 4 * 1024 * 1024;

/// Free space below which part of that reserve is released.
const RESERVE_RELEASE_BYTES: u64 = 256 * 1024;

/// Pause between two checks of the reserve.
const RESERVE_CHECK_MS: u64 = 1_000;

const FILE: &str = "reserve";
/// The reserve is written in pieces of this size, because each write is timed, and a single large
/// one could make a busy disk look hung.
const PIECE_BYTES: usize = 256 * 1024;

/// Halves the reserve if the disk is full, but keeps `kept` bytes.
pub(super) fn release(disk: &dyn Disk, root: &Path, kept: u64) -> io::Result<()> {
    if disk.space(root)?.available_bytes >= RESERVE_RELEASE_BYTES {
        return Ok(());
    }
    let file = disk.open(&root.join(FILE), OpenMode::Write)?;
    let length = file.len()?;
    if length > kept {
        purlin_base::warn!("the disk is full; releasing reserved space for the metadata");
        file.set_len((length / 2).max(kept))?;
    }
    Ok(())
}

/// Empties the reserve and renames it to `path`. This creates a marker file on a full disk, where
/// some file systems need space for a new empty file but not for a rename.
pub(super) fn give_up(disk: &dyn Disk, root: &Path, path: &Path) -> io::Result<()> {
    disk.open(&root.join(FILE), OpenMode::Write)?.set_len(0)?;
    disk.rename(&root.join(FILE), path)?;
    disk.sync_dir(root)
}

/// Grows the reserve to its full size, if that leaves `DISK_RESERVE_BYTES` free, the level at which
/// produce requests stop.
fn refill(disk: &dyn Disk, root: &Path) -> io::Result<()> {
    if disk.space(root)?.available_bytes < DISK_RESERVE_BYTES + RESERVE_FILE_BYTES {
        return Ok(());
    }
    let file = disk.open(&root.join(FILE), OpenMode::CreateOrWrite)?;
    for at in (file.len()?..RESERVE_FILE_BYTES).step_by(PIECE_BYTES) {
        file.write_all_at(&vec![0; PIECE_BYTES.min((RESERVE_FILE_BYTES - at) as usize)], at)?;
    }
    Ok(())
}

/// Refills and releases the reserve until the shutdown. It releases at most half, so that the next
/// start of the node has space too.
pub(crate) async fn maintain(disk: Arc<dyn Disk>, root: PathBuf, mut stop: Shutdown) {
    loop {
        let disk = Arc::clone(&disk);
        let root = root.clone();
        let adjust =
            move || refill(&*disk, &root).and(release(&*disk, &root, RESERVE_FILE_BYTES / 2));
        if let Some(Err(error)) = spawn::blocking("disk reserve", adjust).await {
            purlin_base::debug!(%error, "cannot adjust the disk reserve");
        }
        if tokio::time::timeout(Duration::from_millis(RESERVE_CHECK_MS), stop.wait()).await.is_ok()
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk_memory::MemoryDisk;

    #[test]
    fn a_disk_that_fills_again_still_has_space_for_a_start() {
        let disk = MemoryDisk::new();
        let root = Path::new("/data");
        let half = RESERVE_FILE_BYTES / 2;
        disk.create_dir_all(root).expect("made");
        refill(&disk, root).expect("filled");
        let free_after = |capacity, kept| {
            disk.set_capacity(capacity);
            release(&disk, root, kept).and(refill(&disk, root)).expect("adjusted");
            disk.space(root).expect("known").available_bytes
        };
        assert_eq!(free_after(2 * half, half), half);
        assert_eq!(free_after(half, half), 0);
        assert_eq!(free_after(half, 0), half / 2);
        assert_eq!(free_after(100 * half, 0), 98 * half);
    }
}
