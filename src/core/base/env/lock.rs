//! Lock files, each of which at most one process holds.

use rustix::fs::{Mode, OFlags};
use std::fs;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

/// The result of an attempt to hold a lock file.
#[derive(Debug)]
pub enum LockOutcome {
    /// This process holds the lock until the value is dropped or the process ends, however it ends.
    Held(FileLock),
    /// Another process holds it; the text is what it wrote into the file.
    HeldByOther(String),
}

/// A held lock file.
#[derive(Debug)]
pub struct FileLock {
    _file: fs::File,
}

/// Bytes of a lock file that are read to name its holder.
const HOLDER_BYTES_MAX: u64 = 256;

/// The wait between two attempts of [`hold_within`].
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Tries to hold the lock file at `path`, which is made if it is missing. The file names its
/// holder for people; the lock itself is the kernel's, so a killed process leaves none behind.
///
/// # Errors
/// Errors of the file system.
pub fn hold(path: &Path) -> io::Result<LockOutcome> {
    let mut file =
        fs::OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
    match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {
            file.set_len(0)?;
            file.rewind()?;
            // The error is ignored, because the holder's name is only for messages, and a full disk
            // must not prevent a start.
            let _ = writeln!(file, "process {}", std::process::id());
            Ok(LockOutcome::Held(FileLock { _file: file }))
        }
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut holder = String::new();
            // A holder that has not written its name yet, or not in UTF-8, stays unnamed.
            let _ = file.take(HOLDER_BYTES_MAX).read_to_string(&mut holder);
            let holder = holder.trim();
            let name = if holder.is_empty() { "another process" } else { holder };
            Ok(LockOutcome::HeldByOther(name.to_owned()))
        }
        Err(error) => Err(error.into()),
    }
}

/// As [`hold`], but retries for up to `timeout` while another process holds the file.
///
/// # Errors
/// Errors of the file system.
pub fn hold_within(path: &Path, timeout: Duration) -> io::Result<LockOutcome> {
    let start = Instant::now();
    loop {
        match hold(path)? {
            LockOutcome::HeldByOther(_) if start.elapsed() < timeout => {
                thread::sleep(RETRY_INTERVAL)
            }
            outcome => return Ok(outcome),
        }
    }
}

/// Takes a machine-wide lock of this name, until the descriptor is closed. Returns `None` if the
/// lock is held already.
///
/// # Errors
/// Errors of the operating system.
pub fn hold_name(name: &str) -> io::Result<Option<OwnedFd>> {
    let held = match super::platform::is_linux() {
        // An abstract socket needs no writable directory.
        #[cfg(target_os = "linux")]
        true => {
            use std::os::linux::net::SocketAddrExt as _;
            use std::os::unix::net::{SocketAddr, UnixDatagram};
            UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?).map(OwnedFd::from)
        }
        // The lock file is in `/tmp` and not in `TMPDIR`, because all users must find the same
        // file.
        _ => lock_shared_file(&Path::new("/tmp").join(name)),
    };
    match held.as_ref().map_err(io::Error::kind) {
        Err(io::ErrorKind::AddrInUse | io::ErrorKind::WouldBlock) => Ok(None),
        _ => held.map(Some),
    }
}

/// Locks a file in a shared directory. Another user may have put anything there, so this follows no
/// link, and neither writes nor waits.
fn lock_shared_file(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::CREATE | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match rustix::fs::open(path, flags, Mode::RUSR | Mode::RGRP | Mode::ROTH) {
        // The file belongs to another user, who may hold the lock, so the lock counts as held.
        Err(rustix::io::Errno::ACCESS) => return Err(io::ErrorKind::WouldBlock.into()),
        opened => opened?,
    };
    rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_file_is_locked_once_and_never_through_a_link() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("lock");
        let link = dir.path().join("link");
        let first = lock_shared_file(&path).expect("free");
        assert_eq!(lock_shared_file(&path).expect_err("held").kind(), io::ErrorKind::WouldBlock);
        drop(first);
        std::os::unix::fs::symlink(&path, &link).expect("linked");
        lock_shared_file(&link).expect_err("a link");
        lock_shared_file(&path).expect("free again");
    }

    #[test]
    fn a_lock_is_held_once_and_released_with_its_value() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("lock");
        let LockOutcome::Held(first) = hold(&path).expect("works") else { panic!("not held") };
        let LockOutcome::HeldByOther(holder) = hold(&path).expect("works") else {
            panic!("held twice")
        };
        assert_eq!(holder, format!("process {}", std::process::id()));
        drop(first);
        assert!(matches!(hold(&path).expect("works"), LockOutcome::Held(_)));
    }
}
