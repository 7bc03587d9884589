//! Keeps the other users of a machine out of the directories that hold records and secrets.
//!
//! To *close* a file here means to remove the permissions of "others". The group's permissions are
//! left to the umask, because containers and backup agents rely on group access.

use rustix::fs::{self, Dir, FileType, Mode, OFlags};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

/// The mode of a new file, before the umask applies.
pub(super) const FILE_MODE: u32 = 0o660;
const DIRECTORY_MODE: u32 = 0o770;

/// The flags with which a file is opened only to change its mode.
const FLAGS: OFlags = OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

/// Creates a closed directory, unless it exists. Missing parents follow the umask, because they may
/// come to hold the files of other programs.
pub fn create_dir(dir: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    let created = match builder.mode(DIRECTORY_MODE).create(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            dir.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            builder.recursive(true).create(dir)
        }
        created => created,
    };
    created.or_else(|error| if dir.is_dir() { Ok(()) } else { Err(error) })
}

/// Closes a file or directory if this user owns it. Failures are ignored, because some shared file
/// systems have no modes, and their mount options then decide who has access.
pub fn close(path: &Path) {
    if let Some(file) = fs::open(path, FLAGS, Mode::empty()).ok().filter(is_owned_by_user) {
        deny_others(&file);
    }
}

/// Closes a directory that holds only Purlin's files, and its entries except those that are
/// `public`.
///
/// If another user owns the directory, as with a mount, the directory keeps its mode, because
/// others may depend on that mode. The data is then protected only by closing the entries.
pub fn close_with_entries(dir: &Path, public: &[&str]) {
    let Ok(dir) = fs::open(dir, FLAGS, Mode::empty()) else { return };
    // Links are followed only in this user's own directory, because another owner could link to any
    // of this user's files.
    let follows_links = is_owned_by_user(&dir);
    if follows_links {
        deny_others(&dir);
    }
    let link_flags =
        if follows_links { FLAGS | OFlags::DIRECTORY } else { FLAGS | OFlags::NOFOLLOW };
    for entry in Dir::read_from(&dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_named = |other: &&str| name.to_bytes() == other.as_bytes();
        if [".", ".."].iter().chain(public).any(is_named) {
            continue;
        }
        let open = |flags| fs::openat(&dir, name, flags, Mode::empty());
        if let Ok(file) = open(FLAGS | OFlags::NOFOLLOW).or_else(|_| open(link_flags)) {
            deny_others(&file);
        }
    }
}

fn is_owned_by_user(file: &OwnedFd) -> bool {
    fs::fstat(file).is_ok_and(|stat| stat.st_uid == rustix::process::geteuid().as_raw())
}

fn deny_others(file: &OwnedFd) {
    let Ok(stat) = fs::fstat(file) else { return };
    let mode = Mode::from_raw_mode(stat.st_mode);
    let is_data = match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => true,
        // A file with a second hard link is skipped, because it may not be Purlin's.
        FileType::RegularFile => stat.st_nlink == 1,
        _ => false,
    };
    if is_data && mode.intersects(Mode::RWXO) {
        let _ = fs::fchmod(file, mode - Mode::RWXO);
    }
}
