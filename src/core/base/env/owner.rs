//! Changes the owner of files that root has created in another user's directory to that user.

use rustix::fs::{self, Dir, FileType, Gid, Mode, OFlags, Stat, Uid};
use rustix::io::{Errno, Result};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

/// The depth to which directories are searched. No file of a node lies deeper.
const DEPTH_MAX: usize = 16;

/// Gives root's files below `dir` to the owner of `dir`. Does nothing unless this process runs as
/// root.
pub fn restore_owner(dir: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let dir = OwnedFd::from(std::fs::File::open(dir)?);
    let top_stat = fs::fstat(&dir)?;
    if top_stat.st_uid != 0 {
        chown_entries(&dir, &top_stat, DEPTH_MAX)?;
    }
    Ok(())
}

/// Gives the entries below `dir` that root owns to the user and group in `top_stat`, which
/// describes the top directory. That user could plant a link to any of root's files in order to
/// become the file's owner. So this works on descriptors, and skips symbolic and hard links.
fn chown_entries(dir: &OwnedFd, top_stat: &Stat, depth: usize) -> Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        if [c".", c"..", c"lost+found"].contains(&entry.file_name()) {
            continue;
        }
        let file = match fs::openat(dir, entry.file_name(), flags, Mode::empty()) {
            // A symbolic link, or a socket.
            Err(Errno::LOOP | Errno::NXIO) => continue,
            opened => opened?,
        };
        let stat = fs::fstat(&file)?;
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory if depth > 0 => chown_entries(&file, top_stat, depth - 1)?,
            FileType::RegularFile if stat.st_nlink == 1 => {}
            _ => continue,
        }
        if stat.st_uid == 0 {
            fs::fchown(
                &file,
                Some(Uid::from_raw(top_stat.st_uid)),
                Some(Gid::from_raw(top_stat.st_gid)),
            )?;
        }
    }
    Ok(())
}
