//! A real file system whose power can be cut: a FUSE mount that keeps synced data and drops the
//! rest on request. The machine's kernel and the binary under test see an ordinary directory.
//!
//! It guarantees what `env/disk.rs` asks of a disk, and no more:
//! - A file's bytes and length are durable after fsync or fdatasync of that file. A name that was
//!   made, moved or removed is durable after fsync of its directory; syncing a new file does not
//!   keep its name. A directory that is not durable is lost with all its contents.
//! - A rename is one step, also from one directory to another: the cut leaves both names or neither
//!   changed.
//! - [`PowerDisk::power_cycle`] decides by seed what becomes of the rest. Of each file's unsynced
//!   writes it keeps none, all, a prefix, or a random subset. Of each kept write it keeps the
//!   whole, the beginning or random 512-byte sectors. Of each directory's unsynced names it keeps
//!   none, all, a prefix, or a random subset.
//! - A sync that was made to fail loses what it should have kept, for good; later syncs of the file
//!   keep only what was written after it.
//!
//! What it does not do: `syncfs` and `sync` never reach a FUSE file system, so they keep nothing;
//! hard links, symbolic links and extended attributes are refused; nothing survives the process
//! that serves the mount. It needs root and /dev/fuse, and no helper program: it mounts by itself.
//!
//! `volume` is what is on the disk (plain code, no FUSE); `content` is one file of it;
//! `mount` serves the FUSE requests; `loop_file_system` puts a real file system on the disk.

mod content;
mod loop_file_system;
mod mount;
mod volume;

use mount::FuseAdapter;
use purlin_base::env::sync::{Mutex, MutexGuard};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use volume::Volume;

pub use loop_file_system::FileSystem;
pub use volume::{Fault, Losses, RequestKind};

/// How much unsynced data a power cut loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PowerCut {
    /// All that was not synced.
    Everything,
    /// A random part, which the seed selects.
    Seeded(u64),
}

/// A mounted disk. Dropping it unmounts it; its backing files stay in the store directory.
pub struct PowerDisk {
    volume: SharedVolume,
    /// The mount point.
    at: PathBuf,
    /// Serves the FUSE requests while the disk is mounted.
    session: Option<fuser::BackgroundSession>,
    /// The real file system that `format` has put on the disk, if any.
    above: Option<loop_file_system::LoopFileSystem>,
}

/// The volume, shared by the FUSE session and the test.
type SharedVolume = Arc<Mutex<Volume>>;

fn lock(volume: &SharedVolume) -> MutexGuard<'_, Volume> {
    // The lock is usable even after another thread panicked, because the volume is never left half
    // changed.
    volume.lock()
}

/// The unit of atomic writes when the disk carries a real file system.
const BLOCK_BYTES: u64 = 4096;

/// How long a disk may still be in use after the cut.
const BUSY_MAX: Duration = Duration::from_secs(20);

impl std::fmt::Debug for PowerDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PowerDisk").field("at", &self.at).finish_non_exhaustive()
    }
}

impl PowerDisk {
    /// An empty disk, mounted at `at`, with its bytes in files below `store`; both directories have
    /// to be there and empty.
    ///
    /// # Errors
    /// When it cannot be mounted; the text says what is needed.
    pub fn mount(store: &Path, at: &Path) -> io::Result<Self> {
        let volume = Arc::new(Mutex::new(Volume::new(store)?));
        let mut disk = Self { volume, at: at.to_owned(), session: None, above: None };
        disk.session = Some(disk.serve()?);
        Ok(disk)
    }

    /// Puts a real file system on the disk, which has to be empty, and mounts it at `at`. It loses
    /// power with the disk, and recovers by itself.
    ///
    /// # Errors
    /// When the programs for that are missing, or mounting fails.
    pub fn format(&mut self, kind: FileSystem, at: &Path) -> io::Result<()> {
        // Writes are torn only between whole blocks from now on, as on current disks. With 512-byte
        // sectors, a power cut could tear the file system's superblock.
        lock(&self.volume).sector_bytes = BLOCK_BYTES;
        self.above = Some(loop_file_system::LoopFileSystem::make(kind, &self.at, at)?);
        Ok(())
    }

    /// Mounts the volume, and serves its FUSE requests in the background.
    fn serve(&self) -> io::Result<fuser::BackgroundSession> {
        let mut config = fuser::Config::default();
        config.mount_options = vec![
            fuser::MountOption::FSName("purlin-power".to_owned()),
            fuser::MountOption::NoAtime,
        ];
        let adapter = FuseAdapter::new(Arc::clone(&self.volume));
        fuser::spawn_mount(adapter, &self.at, &config).map_err(|error| {
            let hint = "mounting a FUSE file system needs root and /dev/fuse (`modprobe fuse`)";
            io::Error::new(error.kind(), format!("{}: {error}; {hint}", self.at.display()))
        })
    }

    /// Where it is mounted.
    pub fn path(&self) -> &Path {
        &self.at
    }

    /// Cuts the power, so that every request fails from now on. A real cut also ends the processes,
    /// so the caller should kill them first.
    pub fn power_off(&self) {
        lock(&self.volume).power_off();
    }

    /// Cuts the power, drops unsynced data as `cut` says, and mounts what is left. No process may
    /// have a file open.
    ///
    /// # Errors
    /// When it is still in use, or cannot be mounted.
    pub fn power_cycle(&mut self, cut: PowerCut) -> io::Result<Losses> {
        self.power_off();
        self.unmount()?;
        let losses = lock(&self.volume).boot(cut)?;
        self.session = Some(self.serve()?);
        if let Some(above) = &self.above {
            above.mount()?;
        }
        Ok(losses)
    }

    /// Unmounts the disk, and moves its files to the mount point as plain files, for inspection.
    ///
    /// # Errors
    /// When it is still in use, or I/O in the store directory fails.
    pub fn export_files(mut self) -> io::Result<()> {
        self.unmount()?;
        lock(&self.volume).export_files(&self.at)
    }

    fn unmount(&mut self) -> io::Result<()> {
        self.hang_syncs(false);
        if let Some(above) = &self.above {
            above.unmount()?;
        }
        let Some(session) = self.session.take() else { return Ok(()) };
        let is_unmounted = self.umount_when_idle()?;
        match if is_unmounted { session.join() } else { session.umount_and_join() } {
            // The kernel reports this if the unmount came while the session waited for a request.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => Ok(()),
            result => result,
        }
    }

    /// Unmounts the disk, and returns whether that worked. It retries while the disk is busy: a
    /// process that was just killed may still be closing its files, and a child that another test
    /// has just forked holds copies of this process's descriptors until it calls exec.
    fn umount_when_idle(&self) -> io::Result<bool> {
        let deadline = Instant::now() + BUSY_MAX;
        loop {
            let output = Command::new("umount").arg(&self.at).env("LC_ALL", "C").output()?;
            let is_busy = String::from_utf8_lossy(&output.stderr).contains("busy");
            if !is_busy || Instant::now() >= deadline {
                return Ok(output.status.success());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// With `true`, syncs report success but make nothing durable.
    pub fn ignore_syncs(&self, ignore: bool) {
        lock(&self.volume).ignore_syncs = ignore;
    }

    /// From now on each sync takes `delay`, while other requests are served.
    pub fn slow_syncs(&self, delay: Duration) {
        lock(&self.volume).sync_delay = delay;
    }

    /// With `true`, syncs block until this is called with `false` or the power is cut. As on a real
    /// device, a killed process does not exit while one of its syncs is blocked.
    pub fn hang_syncs(&self, hang: bool) {
        lock(&self.volume).syncs_hang = hang;
    }

    /// Makes the requests that match `fault` fail, until the faults are lifted.
    pub fn inject(&self, fault: Fault) {
        lock(&self.volume).faults.push(fault);
    }

    /// Lifts all faults.
    pub fn lift_faults(&self) {
        lock(&self.volume).faults.clear();
    }

    /// Limits the bytes of all files together; writes that need more get ENOSPC. `None` removes the
    /// limit.
    pub fn set_capacity(&self, bytes_max: Option<u64>) {
        lock(&self.volume).bytes_max = bytes_max;
    }

    /// Syncs of files and directories that succeeded so far.
    pub fn syncs(&self) -> u64 {
        lock(&self.volume).syncs
    }
}

impl Drop for PowerDisk {
    fn drop(&mut self) {
        // Nothing more can be done about a mount that is in use; it ends with this process.
        let _ = self.unmount();
    }
}
