//! The files of a directory's [`AddressRecord`]: `address`, and `barred`.
//!
//! Older releases ignore both. `barred` counts by its existence, so no corruption lifts a bar.

use crate::env::disk::Disk;
use crate::log::{read_small, replace_small};
use crate::metadata::ownership::AddressRecord;
use std::io;
use std::path::Path;

const ADDRESS: &str = "address";
const BARRED: &str = "barred";
const ADDRESS_PREFIX: &str = "version=1\nrpc=";

/// The stored address. `None` if the file is missing or corrupt; the metadata then has the address.
pub(in crate::node) fn read(disk: &dyn Disk, root: &Path) -> Option<String> {
    let text = read_text(disk, &root.join(ADDRESS))?;
    Some(text.strip_prefix(ADDRESS_PREFIX)?.strip_suffix('\n')?.to_owned())
}

/// Why the directory is barred, if it is.
pub(in crate::node) fn read_bar(disk: &dyn Disk, root: &Path) -> io::Result<Option<String>> {
    let path = root.join(BARRED);
    let evidence = || read_text(disk, &path).unwrap_or_default().trim().to_owned();
    Ok(disk.exists(&path)?.then(evidence))
}

/// Makes the files say what `record` does. `evidence` is the reason for a bar.
pub(in crate::node) fn save(
    disk: &dyn Disk,
    root: &Path,
    record: &AddressRecord<String>,
    evidence: &str,
) -> io::Result<()> {
    // The bar comes first, because it matters more if only one write succeeds.
    if record.is_barred() {
        replace_small(disk, &root.join(BARRED), format!("{evidence}\n").as_bytes())?;
    } else {
        lift_bar(disk, root)?;
    }
    match record.stored().filter(|stored| read(disk, root).as_ref() != Some(*stored)) {
        Some(stored) => {
            let text = format!("{ADDRESS_PREFIX}{stored}\n");
            replace_small(disk, &root.join(ADDRESS), text.as_bytes())
        }
        None => Ok(()),
    }
}

/// Removes the bar, and returns whether there was one.
pub(in crate::node) fn lift_bar(disk: &dyn Disk, root: &Path) -> io::Result<bool> {
    remove(disk, root, BARRED)
}

/// Removes both files.
pub(super) fn forget(disk: &dyn Disk, root: &Path) -> io::Result<()> {
    remove(disk, root, ADDRESS)?;
    lift_bar(disk, root).map(drop)
}

fn remove(disk: &dyn Disk, root: &Path, name: &str) -> io::Result<bool> {
    let path = root.join(name);
    let exists = disk.exists(&path)?;
    if exists {
        disk.remove_file(&path)?;
        disk.sync_dir(root)?;
    }
    Ok(exists)
}

fn read_text(disk: &dyn Disk, path: &Path) -> Option<String> {
    String::from_utf8(read_small(disk, path).ok()??).ok()
}
