//! The Linux system calls of [`super::disk::RealDisk`]. When `PURLIN_PORTABLE` forces the
//! fallbacks, they are skipped or reported as unsupported.

use super::descriptors::Shares;
use super::platform::is_linux;
use super::sync::Mutex;
use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::Arc;
use std::{fs, io};

/// `f_type` of the file systems on which a write to allocated blocks may need new ones. overlayfs
/// is listed because it hides the type of the file system below it.
const COPY_ON_WRITE_FILE_SYSTEMS: [u32; 4] = [
    0x9123_683e, // btrfs
    0x2fc1_2fc1, // zfs
    0xca45_1a4e, // bcachefs
    0x794c_7630, // overlayfs
];

/// Caches the descriptors for direct writes, oldest first. Each is keyed by its file's ordinary
/// descriptor. Opening one for each write would add a fifth to the write's CPU time. `None` records
/// that the file system has no direct writes.
static DIRECT_FILES: Mutex<VecDeque<(RawFd, Option<Arc<fs::File>>)>> = Mutex::new(VecDeque::new());

/// Allocates disk blocks for `bytes`, without changing the file's length.
pub(super) fn allocate(file: &fs::File, bytes: Range<u64>) -> io::Result<()> {
    if !is_linux() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let length = bytes.end.saturating_sub(bytes.start);
    Ok(fallocate(file, FallocateFlags::KEEP_SIZE, bytes.start, length)?)
}

/// Stops reads from updating the file's access time. Such an update may wait for the file system's
/// journal, even with `RWF_NOWAIT`.
pub(super) fn keep_access_time(file: &fs::File) {
    if is_linux() {
        // The error is ignored, because only the file's owner may set this flag.
        let _ = rustix::fs::fcntl_setfl(file, OFlags::NOATIME);
    }
}

/// Reads from the page cache alone. Returns `None` if a page is not cached, or if the file system
/// cannot promise not to wait.
pub(super) fn read_resident(file: &fs::File, buffer: &mut [u8], position: u64) -> Option<usize> {
    is_linux().then_some(())?;
    let mut filled = 0;
    while filled < buffer.len() {
        let rest = &mut [io::IoSliceMut::new(&mut buffer[filled..])];
        let flags = rustix::io::ReadWriteFlags::NOWAIT;
        match rustix::io::preadv2(file, rest, position + filled as u64, flags).ok()? {
            0 => break,
            count => filled += count,
        }
    }
    Some(filled)
}

/// Allocates blocks so that writes to `bytes` cannot run out of space. Fails with `Unsupported` on
/// a copy-on-write file system, which cannot promise that.
pub(super) fn reserve(file: &fs::File, bytes: Range<u64>) -> io::Result<()> {
    let kind = rustix::fs::fstatfs(file)?.f_type;
    if COPY_ON_WRITE_FILE_SYSTEMS.iter().any(|known| i64::from(*known) == kind) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    allocate(file, bytes)
}

/// Writes the file's dirty pages to the device, and waits for that. They are not yet durable.
#[expect(unsafe_code, reason = "neither std nor rustix has `sync_file_range`")]
pub(super) fn write_back(file: &fs::File) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: the descriptor is open, and the call touches no memory.
    let succeeds = |flags| unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) } == 0;
    if !is_linux() || succeeds(flags) {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    // The call is repeated without flags, which fails only where a sandbox lacks or forbids it. In
    // that case the first error was no disk error and is ignored, and the following sync does all
    // the work.
    if succeeds(0) { Err(error) } else { Ok(()) }
}

pub(super) fn write_parts_at(
    file: &fs::File,
    mut parts: &mut [IoSlice<'_>],
    mut position: u64,
) -> io::Result<()> {
    // This skips empty parts, so that only a failing write returns zero.
    IoSlice::advance_slices(&mut parts, 0);
    while !parts.is_empty() {
        let written = rustix::io::retry_on_intr(|| rustix::io::pwritev(file, parts, position))?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut parts, written);
        position += written as u64;
    }
    Ok(())
}

/// Returns a second descriptor of `file` for direct writes, or `None` if there can be none. Setting
/// `O_DIRECT` on `file` itself would break unaligned reads. The caller must call [`close_direct`]
/// before it closes `file`, whose descriptor number the next file may get.
pub(super) fn direct(file: &fs::File) -> Option<Arc<fs::File>> {
    let owner = file.as_raw_fd();
    if let Some((_, direct)) = DIRECT_FILES.lock().iter().find(|(known, _)| *known == owner) {
        return direct.clone();
    }
    let direct = match is_linux().then(|| open_direct(file))? {
        Ok(direct) => Some(Arc::new(direct)),
        Err(rustix::io::Errno::INVAL) => None,
        Err(_) => return None,
    };
    let count_max = Shares::current().direct_writers();
    let mut direct_files = DIRECT_FILES.lock();
    // Another thread may have opened one meanwhile.
    if direct_files.iter().all(|(known, _)| *known != owner) {
        direct_files.push_back((owner, direct.clone()));
    }
    let surplus = direct_files.len().saturating_sub(count_max);
    let closed: Vec<_> = direct_files.drain(..surplus).collect();
    // The lock is released first, because closing may wait for the disk.
    drop(direct_files);
    drop(closed);
    direct
}

/// Drops the cached descriptor for direct writes to `file`, if there is one.
pub(super) fn close_direct(file: &fs::File) {
    let mut direct_files = DIRECT_FILES.lock();
    let at = direct_files.iter().position(|(known, _)| *known == file.as_raw_fd());
    let closed = at.and_then(|at| direct_files.remove(at));
    drop(direct_files);
    drop(closed);
}

fn open_direct(file: &fs::File) -> rustix::io::Result<fs::File> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let flags = OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).map(fs::File::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::disk::{Disk as _, OpenMode, RealDisk};

    #[test]
    fn a_kept_direct_descriptor_never_serves_another_file() {
        #[repr(align(4096))]
        struct Block([u8; 4096]);
        let dir = tempfile::tempdir().unwrap();
        let path = |number: u8| dir.path().join(number.to_string());
        for number in 0..4 {
            let file = RealDisk.open(&path(number), OpenMode::CreateNew).unwrap();
            let block = Block([number; 4096]);
            [0, 4096].into_iter().for_each(|at| file.write_direct_at(&block.0, at).unwrap());
        }
        (0..4).for_each(|number| assert!(fs::read(path(number)).unwrap() == [number; 8192]));
    }

    #[test]
    fn more_parts_than_one_call_takes_are_written_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let bytes = Vec::from_iter((0..=250).cycle().take(9_000));
        let mut parts =
            Vec::from_iter(bytes.chunks(3).flat_map(|chunk| [chunk, &[]]).map(IoSlice::new));
        RealDisk.open(&path, OpenMode::CreateNew).unwrap().write_parts_at(&mut parts, 5).unwrap();
        assert!(fs::read(path).unwrap()[5..] == bytes);
    }

    #[test]
    fn a_read_writes_no_access_time() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "records").unwrap();
        let long_ago = std::time::SystemTime::UNIX_EPOCH;
        file.as_file().set_times(fs::FileTimes::new().set_accessed(long_ago)).unwrap();
        RealDisk.open(file.path(), OpenMode::Read).unwrap().read_at(&mut [0], 0).unwrap();
        assert!(!is_linux() || file.path().metadata().unwrap().accessed().unwrap() == long_ago);
    }
}
