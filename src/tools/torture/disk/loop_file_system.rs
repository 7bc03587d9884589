//! A real file system on the torture tests' simulated disk, whose power can be cut. The file
//! system's blocks are in one image file on that disk, behind a loop device. A flush of the device
//! arrives as a sync of that file, and after a power cut the file system recovers as it would on a
//! real machine.

use super::BUSY_MAX;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The size of the device. Its image is a sparse file.
const DEVICE_BYTES: u64 = 4 << 30;

/// A file system of the machine's kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum FileSystem {
    /// ext4, with its journal
    Ext4,
    /// XFS
    Xfs,
}

impl FileSystem {
    fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }

    /// Describes what a fault needs if it cannot be injected while this file system is in use.
    pub(crate) fn requirement_text(self) -> String {
        format!("a disk without {}", self.name())
    }

    /// The `mkfs` command and its arguments, chosen to be fast and to leave no background work.
    fn mkfs_command(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::Ext4 => (
                "mkfs.ext4",
                &["-q", "-F", "-N", "16384", "-E", "lazy_itable_init=0,lazy_journal_init=0"],
            ),
            Self::Xfs => ("mkfs.xfs", &["-q", "-f"]),
        }
    }

    /// The Debian package that has the `mkfs` program.
    fn package(self) -> &'static str {
        match self {
            Self::Ext4 => "e2fsprogs",
            Self::Xfs => "xfsprogs",
        }
    }
}

/// A real file system in an image file, mounted through a loop device.
#[derive(Debug)]
pub(super) struct LoopFileSystem {
    kind: FileSystem,
    image: PathBuf,
    mount_point: PathBuf,
}

/// Runs a program. If it fails, the error has its standard error output.
fn run(command: &mut Command) -> io::Result<()> {
    // Callers match the error text, so the locale is fixed.
    let output = command.env("LC_ALL", "C").stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    let program = command.get_program().to_string_lossy().into_owned();
    Err(io::Error::other(format!("{program}: {stderr}")))
}

impl LoopFileSystem {
    /// Creates the file system's image in `image_dir`, and mounts it at `mount_point`.
    pub(super) fn make(kind: FileSystem, image_dir: &Path, mount_point: &Path) -> io::Result<Self> {
        let above =
            Self { kind, image: image_dir.join("image"), mount_point: mount_point.to_owned() };
        File::create_new(&above.image)?.set_len(DEVICE_BYTES)?;
        let (program, args) = kind.mkfs_command();
        run(Command::new(program).args(args).arg(&above.image)).map_err(|error| {
            let package = kind.package();
            let hint = format!("{program} makes the file system (apt-get install {package})");
            io::Error::new(error.kind(), format!("{error}; {hint}"))
        })?;
        // The image and its name must survive the first power cut.
        File::open(&above.image)?.sync_all()?;
        File::open(image_dir)?.sync_all()?;
        above.mount()?;
        Ok(above)
    }

    /// Mounts the file system. After a power cut, the kernel recovers it.
    pub(super) fn mount(&self) -> io::Result<()> {
        let mut mount = Command::new("mount");
        mount.args(["-t", self.kind.name(), "-o", "loop,noatime"]);
        run(mount.arg(&self.image).arg(&self.mount_point))
    }

    /// Unmounts the file system, and retries for up to `BUSY_MAX` while it is in use. The simulated
    /// disk may already be without power.
    pub(super) fn unmount(&self) -> io::Result<()> {
        let deadline = Instant::now() + BUSY_MAX;
        loop {
            match run(Command::new("umount").arg(&self.mount_point)) {
                Err(error) if error.to_string().contains("busy") && Instant::now() < deadline => {
                    std::thread::sleep(Duration::from_millis(20));
                }
                Err(error) if error.to_string().contains("not mounted") => return Ok(()),
                result => return result,
            }
        }
    }
}
