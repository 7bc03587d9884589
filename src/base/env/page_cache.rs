//! Other programs' files in the page cache: has them written, or takes them out so that they are read from the disk.
//!
//! Must never: change what a file holds, or follow a link out of the directory that was named.

use rustix::fs::{Advice, fadvise};
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Waits until all that any program has written is on the disk. It stays in the page cache.
pub fn write_back() {
    rustix::fs::sync();
}

/// Evicts every regular file below a directory. It takes no more rights than reading them does.
///
/// # Errors
/// When a file or directory cannot be read. One that its owner removes meanwhile is no error.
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
        // The kernel keeps pages that are not written yet.
        file.sync_data()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}
