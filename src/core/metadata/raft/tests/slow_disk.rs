//! An in-memory disk whose syncs take time.

use purlin_base::env::disk::{DirEntry, Disk, DiskFile, DiskSpace, OpenMode};
use purlin_base::env::disk_memory::MemoryDisk;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Longer than any test waits, but a failed test still ends.
pub(super) const HUNG: Duration = Duration::from_secs(150);

/// How long syncs take. A change also applies to those in flight.
#[derive(Debug, Default)]
pub(super) struct Delay {
    rule: Mutex<(&'static str, Duration)>,
    pub(super) waiting: AtomicUsize,
}

impl Delay {
    /// Delays the syncs of paths that contain `part`.
    pub(super) fn set(&self, part: &'static str, delay: Duration) {
        *self.rule.lock().expect("not poisoned") = (part, delay);
    }

    fn wait(&self, path: &Path) {
        let began = Instant::now();
        let delayed = || {
            let (part, delay) = *self.rule.lock().expect("not poisoned");
            began.elapsed() < delay && path.to_string_lossy().contains(part)
        };
        while delayed() {
            self.waiting.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(10));
            self.waiting.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[derive(Debug)]
pub(super) struct SlowDisk(pub(super) MemoryDisk, pub(super) Arc<Delay>);

#[derive(Debug)]
struct SlowFile(Arc<dyn DiskFile>, Arc<Delay>, PathBuf);

macro_rules! forward {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $kind),*) -> io::Result<$result> {
            self.0.$name($($argument),*)
        }
    )*};
}

impl Disk for SlowDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(SlowFile(self.0.open(path, mode)?, Arc::clone(&self.1), path.to_owned())))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.1.wait(path);
        self.0.sync_dir(path)
    }

    forward! {
        create_dir_all(path: &Path) -> ();
        list(path: &Path) -> Vec<DirEntry>;
        exists(path: &Path) -> bool;
        rename(from: &Path, to: &Path) -> ();
        remove_file(path: &Path) -> ();
        remove_dir_all(path: &Path) -> ();
        space(path: &Path) -> DiskSpace;
    }
}

impl DiskFile for SlowFile {
    fn sync_data(&self) -> io::Result<()> {
        self.1.wait(&self.2);
        self.0.sync_data()
    }

    forward! {
        read_at(buffer: &mut [u8], position: u64) -> usize;
        write_all_at(bytes: &[u8], position: u64) -> ();
        len() -> u64;
        has_name() -> bool;
        set_len(length: u64) -> ();
    }
}
