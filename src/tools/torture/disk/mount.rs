//! The FUSE adapter of the torture tests' simulated disk. It passes the kernel's requests to the
//! `Volume`, which holds the disk's files and directories.

use super::volume::{Attributes, ROOT};
use super::{SharedVolume, lock};
use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr,
    Request, SecurityContext, SetAttr, WriteFlags,
};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// How long the kernel may cache entries and attributes. It can be long, because all changes go
/// through the kernel.
const CACHE_TTL: Duration = Duration::from_secs(3600);

/// A test can make syncs hang. A hanging sync checks this often whether it may continue.
const HANG_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The block size in bytes that `statfs` reports.
const BLOCK_BYTES: u64 = 4096;

/// The capacity that a disk without a limit says it has.
const UNLIMITED_DISK_BYTES: u64 = 1 << 40;

/// Serves the kernel's FUSE requests from a volume.
pub(super) struct FuseAdapter {
    volume: SharedVolume,
    /// Each open directory's entries as of its opening, so that removals during a read do not shift
    /// the others.
    listings: Mutex<DirectoryListings>,
}

#[derive(Default)]
struct DirectoryListings {
    /// The file handle that was last given to an opened directory.
    last_handle: u64,
    /// The entries of each open directory, by file handle: name, inode number, and whether the
    /// entry is a directory.
    open: HashMap<u64, Vec<(OsString, u64, bool)>>,
}

impl FuseAdapter {
    /// Creates the adapter for this volume.
    pub(super) fn new(volume: SharedVolume) -> Self {
        Self { volume, listings: Mutex::default() }
    }

    /// Runs `sync` after any injected delay or hang. Other requests are served meanwhile.
    fn after_delay(&self, sync: impl FnOnce() + Send + 'static) {
        let delay = lock(&self.volume).sync_delay;
        if delay.is_zero() && !lock(&self.volume).syncs_hang {
            return sync();
        }
        let volume = Arc::clone(&self.volume);
        let delayed_sync = move || {
            std::thread::sleep(delay);
            while lock(&volume).syncs_hang {
                std::thread::sleep(HANG_POLL_INTERVAL);
            }
            sync();
        };
        // If the thread cannot be started, the sync's reply is dropped, which sends the kernel an
        // error.
        let _ = spawn::thread("slow-sync", delayed_sync);
    }
}

fn attributes(inode_attributes: &Attributes) -> FileAttr {
    let changed = UNIX_EPOCH
        + Duration::from_millis(u64::try_from(inode_attributes.changed_ms).unwrap_or_default());
    FileAttr {
        ino: INodeNo(inode_attributes.ino),
        size: inode_attributes.length,
        blocks: inode_attributes.length.div_ceil(512),
        atime: changed,
        mtime: changed,
        ctime: changed,
        crtime: changed,
        kind: kind(inode_attributes.is_dir),
        perm: inode_attributes.mode,
        nlink: if inode_attributes.is_dir { 2 } else { 1 },
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

fn kind(is_dir: bool) -> FileType {
    if is_dir { FileType::Directory } else { FileType::RegularFile }
}

/// Converts an error to an `errno`, by its kind if it has no OS code.
fn to_errno(error: io::Error) -> Errno {
    Errno::from(error)
}

fn reply_empty(result: io::Result<()>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(to_errno(error)),
    }
}

fn reply_entry(result: io::Result<Attributes>, reply: ReplyEntry) {
    match result {
        Ok(inode_attributes) => {
            reply.entry(&CACHE_TTL, &attributes(&inode_attributes), Generation(0))
        }
        Err(error) => reply.error(to_errno(error)),
    }
}

impl Filesystem for FuseAdapter {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        reply_entry(lock(&self.volume).lookup(parent.0, name), reply);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match lock(&self.volume).attributes(ino.0) {
            Ok(inode_attributes) => reply.attr(&CACHE_TTL, &attributes(&inode_attributes)),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let mut volume = lock(&self.volume);
        let mut result = Ok(());
        if let Some(length) = changes.size {
            result = volume.set_len(ino.0, length);
        }
        if let Some(mode) = changes.mode {
            result = result.and_then(|()| volume.set_mode(ino.0, mode.bits()));
        }
        match result.and_then(|()| volume.attributes(ino.0)) {
            Ok(inode_attributes) => reply.attr(&CACHE_TTL, &attributes(&inode_attributes)),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let created = lock(&self.volume).make(parent.0, name, (mode - umask).bits(), true);
        reply_entry(created, reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(lock(&self.volume).remove(parent.0, name, false), reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(lock(&self.volume).remove(parent.0, name, true), reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if !flags.is_empty() {
            return reply.error(Errno::EINVAL);
        }
        let renamed = lock(&self.volume).rename((parent.0, name), (newparent.0, newname));
        reply_empty(renamed, reply);
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let mut volume = lock(&self.volume);
        let created = volume.make(parent.0, name, (mode - umask).bits(), false);
        let opened = created.and_then(|inode_attributes| {
            volume.open(inode_attributes.ino).map(|()| inode_attributes)
        });
        match opened {
            Ok(inode_attributes) => reply.created(
                &CACHE_TTL,
                &attributes(&inode_attributes),
                Generation(0),
                FileHandle(0),
                FopenFlags::empty(),
            ),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn open(&self, _: &Request, ino: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        match lock(&self.volume).open(ino.0) {
            Ok(()) => reply.opened(FileHandle(0), FopenFlags::empty()),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn release(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        lock(&self.volume).close(ino.0);
        reply.ok();
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let count = usize::try_from(size).unwrap_or(usize::MAX);
        match lock(&self.volume).read(ino.0, offset, count) {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match lock(&self.volume).write(ino.0, offset, data) {
            Ok(()) => reply.written(u32::try_from(data.len()).unwrap_or(u32::MAX)),
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn fallocate(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        const FALLOC_FL_KEEP_SIZE: i32 = 1;
        if mode.bits() != FALLOC_FL_KEEP_SIZE {
            return reply.error(Errno::EOPNOTSUPP);
        }
        reply_empty(lock(&self.volume).reserve(ino.0, offset.saturating_add(length)), reply);
    }

    fn getxattr(&self, _: &Request, _: INodeNo, _: &OsStr, _: u32, reply: ReplyXattr) {
        // Extended attributes are not supported. After `ENOSYS` the kernel stops asking.
        reply.error(Errno::ENOSYS);
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        // Closing a file makes nothing durable.
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let volume = Arc::clone(&self.volume);
        self.after_delay(move || reply_empty(lock(&volume).sync(ino.0), reply));
    }

    fn opendir(&self, _: &Request, ino: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        match lock(&self.volume).list(ino.0) {
            Ok(names) => {
                let mut listings = self.listings.lock();
                listings.last_handle += 1;
                let handle = listings.last_handle;
                listings.open.insert(handle, names);
                reply.opened(FileHandle(handle), FopenFlags::empty());
            }
            Err(error) => reply.error(to_errno(error)),
        }
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let listings = self.listings.lock();
        let Some(names) = listings.open.get(&fh.0) else { return reply.error(Errno::EBADF) };
        // No caller uses the parent's inode number, so the root stands in for it.
        let dots = [(OsString::from("."), ino.0, true), (OsString::from(".."), ROOT, true)];
        let all = dots.iter().chain(names).zip(1..);
        for ((name, ino, is_dir), next) in all.skip(usize::try_from(offset).unwrap_or(usize::MAX)) {
            if reply.add(INodeNo(*ino), next, kind(*is_dir), name) {
                break;
            }
        }
        reply.ok();
    }

    fn releasedir(&self, _: &Request, _: INodeNo, fh: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.listings.lock().open.remove(&fh.0);
        reply.ok();
    }

    fn fsyncdir(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let volume = Arc::clone(&self.volume);
        self.after_delay(move || reply_empty(lock(&volume).sync_dir(ino.0), reply));
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let volume = lock(&self.volume);
        let total = volume.bytes_max.unwrap_or(UNLIMITED_DISK_BYTES);
        let free = total.saturating_sub(volume.bytes_used());
        let block = u32::try_from(BLOCK_BYTES).unwrap_or(u32::MAX);
        reply.statfs(
            total / BLOCK_BYTES,
            free / BLOCK_BYTES,
            free / BLOCK_BYTES,
            1 << 20,
            1 << 20,
            block,
            255,
            block,
        );
    }
}
