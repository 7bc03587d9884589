//! Stores a data directory's [`AddressRecord`] in two files. `address` holds the RPC address at
//! which the node last registered, and `barred` bans the directory from starting.
//!
//! A barred directory may be a copy of another node's, and must not start. Older releases ignore
//! both files. The ban depends only on the existence of `barred`, not on its contents, so
//! corruption cannot lift the ban, and a full disk can still store it.

use super::reserve;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_metadata::ownership::AddressRecord;
use purlin_storage::{read_small, replace_small};
use std::io;
use std::path::Path;

const ADDRESS: &str = "address";
const BARRED: &str = "barred";
/// What precedes the address in the file `address`.
const ADDRESS_PREFIX: &str = "version=1\nrpc=";

/// The stored address. `None` if the file is missing or corrupt; the metadata then has the address.
pub(crate) fn read(disk: &dyn Disk, root: &Path) -> Option<String> {
    let text = read_text(disk, &root.join(ADDRESS))?;
    if text.is_empty() && disk.exists(&root.join(BARRED)).ok()? {
        return Some(text);
    }
    Some(text.strip_prefix(ADDRESS_PREFIX)?.strip_suffix('\n')?.to_owned())
}

/// Why the directory is barred, if it is.
pub(crate) fn read_start_ban(disk: &dyn Disk, root: &Path) -> io::Result<Option<String>> {
    let path = root.join(BARRED);
    let evidence = || {
        let text = read_text(disk, &path).filter(|text| !text.is_empty());
        text.map_or("the details could not be stored".to_owned(), |text| text.trim().to_owned())
    };
    Ok(disk.exists(&path)?.then(evidence))
}

/// Stores `record` in the two files. `evidence` is the reason for a start ban.
pub(crate) fn save(
    disk: &dyn Disk,
    root: &Path,
    record: &AddressRecord<String>,
    evidence: &str,
) -> io::Result<()> {
    // The ban comes first, because it matters more if only one write succeeds.
    if record.is_barred() {
        let path = root.join(BARRED);
        replace_small(disk, &path, format!("{evidence}\n").as_bytes())
            .or_else(|_| write_empty(disk, root, BARRED))
            // Some file systems need space even for an empty file, but not to rename one. So the
            // reserve, a file that holds spare disk space, is emptied and renamed.
            .or_else(|_| reserve::give_up(disk, root, &path))?;
    } else {
        remove_start_ban(disk, root)?;
    }
    match record.stored().filter(|stored| read(disk, root).as_ref() != Some(*stored)) {
        Some(stored) => {
            let text = format!("{ADDRESS_PREFIX}{stored}\n");
            let written = replace_small(disk, &root.join(ADDRESS), text.as_bytes());
            written.or_else(|error| {
                if stored.is_empty() { write_empty(disk, root, ADDRESS) } else { Err(error) }
            })
        }
        None => Ok(()),
    }
}

fn write_empty(disk: &dyn Disk, root: &Path, name: &str) -> io::Result<()> {
    disk.open(&root.join(name), OpenMode::CreateOrTruncate)?.sync_data()?;
    disk.sync_dir(root)
}

/// Removes the start ban, and returns whether there was one.
pub(crate) fn remove_start_ban(disk: &dyn Disk, root: &Path) -> io::Result<bool> {
    remove(disk, root, BARRED)
}

/// Removes both files.
pub(super) fn forget(disk: &dyn Disk, root: &Path) -> io::Result<()> {
    remove(disk, root, ADDRESS)?;
    remove_start_ban(disk, root).map(drop)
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

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk_memory::MemoryDisk;
    use purlin_metadata::ownership::Start;

    #[test]
    fn a_bar_on_a_full_disk_outlasts_a_power_loss() {
        let root = Path::new("/data");
        let home = "home:9192".to_owned();
        for (stored, can_create, at_home) in [
            (home.as_str(), true, Start::Proceed),
            (home.as_str(), false, Start::Proceed),
            ("", true, Start::Refuse),
        ] {
            let disk = MemoryDisk::new();
            disk.create_dir_all(root).expect("made");
            disk.sync_dir(Path::new("/")).expect("synced");
            replace_small(&disk, &root.join("reserve"), b"").expect("written");
            save(&disk, root, &AddressRecord::new(Some(home.clone()), false), "").expect("saved");
            disk.set_capacity(0);
            for _ in (0..2).filter(|_| !can_create) {
                disk.fail(
                    purlin_base::env::disk_memory::OpKind::CreateFile,
                    BARRED,
                    0,
                    io::ErrorKind::StorageFull,
                );
            }
            save(&disk, root, &AddressRecord::new(Some(stored.to_owned()), true), "why")
                .expect("barred");
            disk.crash(0);
            let is_barred = read_start_ban(&disk, root).expect("read").is_some();
            let mut record = AddressRecord::new(read(&disk, root), is_barred);
            assert_eq!(record.start_at(&"staging:9192".to_owned()), Start::Refuse);
            assert_eq!(record.start_at(&home), at_home);
        }
    }
}
