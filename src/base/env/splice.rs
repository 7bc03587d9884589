//! Sends a file's cached pages to a socket without copying them (docs/decisions/045).
//!
//! The pages wait in pipes. There they cannot be evicted and outlive their file, so sending them
//! never waits for a disk. A write to the file still changes them, and so does a truncation within
//! their folio: [`unshare`] comes first.

use super::descriptors::Shares;
use super::disk::DiskFile;
use std::collections::VecDeque;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::{fs, io};

/// Nothing is spliced on machines with other pages, whose folios may exceed [`FOLIO_BYTES_MAX`].
const PAGE_BYTES: usize = 4096;

/// The most that Linux caches as one unit. A folio is aligned to its size.
pub const FOLIO_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// The default of `fs.pipe-max-size`.
const PIPE_BYTES_MAX: u64 = 1024 * 1024;

static OPEN_PIPES: AtomicUsize = AtomicUsize::new(0);

/// One of the pipes that the process may have.
#[derive(Debug)]
struct Permit;

impl Permit {
    fn take(count: usize) -> Option<Vec<Self>> {
        let most = Shares::current().pipes();
        let add = |open: usize| open.checked_add(count).filter(|sum| *sum <= most);
        OPEN_PIPES.fetch_update(Relaxed, Relaxed, add).ok()?;
        Some((0..count).map(|_| Self).collect())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        OPEN_PIPES.fetch_sub(1, Relaxed);
    }
}

#[derive(Debug)]
struct Pipe {
    reader: OwnedFd,
    /// Bytes to send, never 0. The pipe may hold more.
    left: usize,
    _permit: Permit,
}

/// A range of a file, pinned in the page cache.
#[derive(Debug)]
pub struct Pages(VecDeque<Pipe>);

impl Pages {
    /// May wait for the disk. `None` on any failure, which an ordinary read will report if it matters.
    pub(super) fn pin(file: &fs::File, bytes: Range<u64>) -> Option<Self> {
        if bytes.is_empty() || !system::supports(file) {
            return None;
        }
        // A part of a page takes a whole slot of a pipe.
        let mut page = bytes.start - bytes.start % PAGE_BYTES as u64;
        let count = usize::try_from((bytes.end - page).div_ceil(PIPE_BYTES_MAX)).ok()?;
        let mut pipes = VecDeque::new();
        for permit in Permit::take(count)? {
            let part = page.max(bytes.start)..bytes.end.min(page + PIPE_BYTES_MAX);
            let capacity = usize::try_from(part.end - page).ok()?;
            let left = usize::try_from(part.end - part.start).ok()?;
            let reader = system::fill_pipe(file, part.start, left, capacity)?;
            pipes.push_back(Pipe { reader, left, _permit: permit });
            page = part.end;
        }
        Some(Self(pipes))
    }

    /// The bytes that are not sent yet.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.0.iter().map(|pipe| pipe.left).sum()
    }

    /// Keeps only the first `bytes`.
    pub fn truncate(&mut self, mut bytes: usize) {
        self.0.retain_mut(|pipe| {
            pipe.left = pipe.left.min(bytes);
            bytes -= pipe.left;
            pipe.left > 0
        });
    }

    /// Sends some of the bytes, and returns how many.
    ///
    /// # Errors
    /// Those of a write to the socket, including `WouldBlock`.
    pub fn send(&mut self, socket: &impl AsFd) -> io::Result<usize> {
        let Some(pipe) = self.0.front_mut() else { return Ok(0) };
        let sent = system::send(&pipe.reader, socket.as_fd(), pipe.left)?;
        pipe.left -= sent;
        if pipe.left == 0 {
            self.0.pop_front();
        }
        Ok(sent)
    }
}

/// Leaves the cached folio at `position` to the pipes and sockets that hold it, so that they do not
/// see later changes. Only a direct write drops a folio that is in use, so this rewrites one block as it is.
///
/// # Errors
/// Those of the write.
pub fn unshare(file: &dyn DiskFile, position: u64) -> io::Result<()> {
    let start = position - position % PAGE_BYTES as u64;
    let mut buffer = vec![0; 2 * PAGE_BYTES];
    let skipped = buffer.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
    let block = &mut buffer[skipped..][..PAGE_BYTES];
    // A block that cannot be read is not cached.
    let Ok(read @ 1..) = file.read_at(block, start) else { return Ok(()) };
    file.write_direct_at(block, start)?;
    if read < PAGE_BYTES { file.set_len(start + read as u64) } else { Ok(()) }
}

#[cfg(target_os = "linux")]
mod system {
    use crate::env::{disk_linux, platform};
    use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
    use std::os::fd::{BorrowedFd, OwnedFd};
    use std::{fs, io};

    pub(super) fn supports(file: &fs::File) -> bool {
        platform::is_linux()
            && rustix::param::page_size() == super::PAGE_BYTES
            && disk_linux::has_direct_writes(file)
    }

    pub(super) fn fill_pipe(
        file: &fs::File,
        mut position: u64,
        mut bytes: usize,
        capacity: usize,
    ) -> Option<OwnedFd> {
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC).ok()?;
        fcntl_setpipe_size(&writer, capacity).ok()?;
        while bytes > 0 {
            let moved =
                splice(file, Some(&mut position), &writer, None, bytes, SpliceFlags::NONBLOCK);
            bytes -= moved.ok().filter(|moved| *moved > 0)?;
        }
        Some(reader)
    }

    pub(super) fn send(pipe: &OwnedFd, socket: BorrowedFd<'_>, bytes: usize) -> io::Result<usize> {
        Ok(splice(pipe, None, socket, None, bytes, SpliceFlags::NONBLOCK)?)
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::os::fd::{BorrowedFd, OwnedFd};
    use std::{fs, io};

    pub(super) fn supports(_: &fs::File) -> bool {
        false
    }

    pub(super) fn fill_pipe(_: &fs::File, _: u64, _: usize, _: usize) -> Option<OwnedFd> {
        None
    }

    pub(super) fn send(_: &OwnedFd, _: BorrowedFd<'_>, _: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
