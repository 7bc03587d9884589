//! Writes back other programs' cached pages, or evicts them so that the next read uses the disk.
//!
//! Nothing here may change a file's content, or follow a link out of the named directory.

use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::path::Path;

/// Waits until all that any program has written is on the disk. The written pages stay cached.
pub fn write_back() {
    rustix::fs::sync();
}

/// Evicts the cached pages of every regular file below a directory. This needs only the permission
/// to read the files.
///
/// # Errors
/// When a file or directory cannot be read, or the system is not Linux. A file that is removed
/// meanwhile is no error.
pub fn evict(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        match entry.and_then(|entry| evict_entry(&entry)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn evict_entry(entry: &fs::DirEntry) -> io::Result<()> {
    let kind = entry.file_type()?;
    if kind.is_dir() {
        evict(&entry.path())?;
    } else if kind.is_file() {
        let file = File::open(entry.path())?;
        // The file is synced first, because the kernel does not evict dirty pages.
        file.sync_data()?;
        release(&file, 0, None)?;
    }
    Ok(())
}

/// Drops the clean pages of a part of a file from the page cache. Without a `length`, the part
/// reaches to the end of the file.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux can"))]
pub(super) fn release(file: &File, start: u64, length: Option<NonZeroU64>) -> io::Result<()> {
    match super::platform::is_linux() {
        #[cfg(target_os = "linux")]
        true => Ok(rustix::fs::fadvise(file, start, length, rustix::fs::Advice::DontNeed)?),
        _ => Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux can evict pages")),
    }
}
