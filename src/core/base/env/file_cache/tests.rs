//! The cache on the real disk and on the one in memory.

use super::*;
use crate::env::disk::{OpenMode, RealDisk};
use crate::env::disk_memory::{MemoryDisk, OpKind};
use std::path::PathBuf;

const BUDGET: usize = 4;

struct Fixture {
    cache: Arc<FileCache>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Fixture {
    fn on(inner: Arc<dyn Disk>, dir: &Path) -> Self {
        let cache = FileCache::new(Some(BUDGET));
        Self { disk: cache.wrap(inner), cache, dir: dir.to_owned() }
    }

    fn in_memory() -> (Self, MemoryDisk) {
        let memory = MemoryDisk::new();
        (Self::on(Arc::new(memory.clone()), Path::new("/")), memory)
    }

    fn real() -> (Self, tempfile::TempDir) {
        let dir = tempfile::tempdir().unwrap();
        (Self::on(Arc::new(RealDisk), dir.path()), dir)
    }

    /// A new file that contains its name.
    fn create(&self, name: &str) -> Arc<dyn DiskFile> {
        let file = self.disk.open(&self.dir.join(name), OpenMode::CreateOrTruncate).unwrap();
        file.write_all_at(name.as_bytes(), 0).unwrap();
        file
    }

    /// Puts the cache under pressure with files that are all in use.
    fn churn(&self) {
        let _held: Vec<_> = (0..3 * BUDGET).map(|n| self.create(&format!("churn-{n}"))).collect();
    }
}

fn text(file: &Arc<dyn DiskFile>) -> Result<String, io::ErrorKind> {
    let mut bytes = [0; 64];
    let count = file.read_at(&mut bytes, 0).map_err(|error| error.kind())?;
    Ok(String::from_utf8_lossy(&bytes[..count]).into_owned())
}

#[test]
fn files_outnumber_descriptors_and_leave_nothing_behind() {
    let (it, dir) = Fixture::real();
    let files: Vec<_> = (0..50).map(|n| it.create(&n.to_string())).collect();
    for (n, file) in files.iter().enumerate() {
        assert_eq!(text(file), Ok(n.to_string()), "reopening does not truncate");
    }
    let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let targets = links.filter_map(|link| std::fs::read_link(link.path()).ok());
    assert_eq!(targets.filter(|target| target.starts_with(dir.path())).count(), BUDGET);
    drop(files);
    let registry = it.cache.registry();
    assert_eq!((registry.by_name.len(), registry.open.len(), registry.closing), (0, 0, 0));
}

#[test]
fn nothing_is_synced_or_reopened_within_the_budget() {
    let (it, memory) = Fixture::in_memory();
    memory.fail(OpKind::SyncData, "", 0, io::ErrorKind::Other);
    let files: Vec<_> = (0..BUDGET).map(|n| it.create(&n.to_string())).collect();
    memory.limit_opens(Some(0));
    files.iter().for_each(|file| file.write_all_at(b"again", 0).unwrap());
    assert_eq!(it.cache.reopens(), 0);
    assert!(files[BUDGET - 1].sync_data().is_err(), "no sync has consumed the fault");
}

#[test]
fn an_error_of_the_sync_before_closing_fails_every_later_sync() {
    let (it, memory) = Fixture::in_memory();
    let bad = it.create("bad");
    let good = it.create("good");
    memory.fail(OpKind::SyncData, "bad", 0, io::ErrorKind::StorageFull);
    it.churn();
    for _ in 0..2 {
        assert_eq!(bad.sync_data().unwrap_err().kind(), io::ErrorKind::StorageFull);
    }
    good.sync_data().unwrap();
}

#[test]
fn a_sync_through_a_closed_handle_covers_the_writes_of_other_handles() {
    for seed in 0..20 {
        let (it, memory) = Fixture::in_memory();
        let file = it.create("f");
        it.disk.sync_dir(&it.dir).unwrap();
        it.churn();
        it.disk.open(Path::new("/f"), OpenMode::Write).unwrap().write_all_at(b"new", 0).unwrap();
        file.sync_data().unwrap();
        memory.crash(seed);
        assert_eq!(text(&memory.open(Path::new("/f"), OpenMode::Read).unwrap()), Ok("new".into()));
    }
}

#[test]
fn handles_follow_renames_of_files_and_directories() {
    let (it, _) = Fixture::in_memory();
    for dir in ["/t-1", "/t-10"] {
        it.disk.create_dir_all(Path::new(dir)).unwrap();
    }
    let files = ["t-1/a", "t-1/b", "t-10/a"].map(|name| (name, it.create(name)));
    it.churn();
    it.disk.rename(Path::new("/t-1/a"), Path::new("/t-1/c")).unwrap();
    it.disk.rename(Path::new("/t-1"), Path::new("/t-1.deleted")).unwrap();
    it.disk.create_dir_all(Path::new("/t-1")).unwrap();
    for name in ["t-1/a", "t-1/b", "t-1/c"] {
        it.create(name).write_all_at(b"other", 0).unwrap();
    }
    for (name, file) in &files {
        assert_eq!(text(file).as_deref(), Ok(*name));
    }
}

#[test]
fn a_reader_keeps_a_file_that_is_removed_or_replaced_while_it_is_closed() {
    for replaces in [false, true] {
        let (it, _) = Fixture::in_memory();
        let old = it.create("old");
        it.churn();
        if replaces {
            it.create("replacement");
            it.disk.rename(Path::new("/replacement"), Path::new("/old")).unwrap();
        } else {
            it.disk.remove_file(Path::new("/old")).unwrap();
            it.create("old").write_all_at(b"new", 0).unwrap();
        }
        it.churn();
        assert_eq!((text(&old), old.has_name().unwrap()), (Ok("old".into()), false));
    }
}

#[test]
fn removed_files_cannot_take_all_descriptors() {
    let (it, _) = Fixture::in_memory();
    let files: Vec<_> = (0..50).map(|n| it.create(&n.to_string())).collect();
    (0..50).for_each(|n| it.disk.remove_file(&it.dir.join(n.to_string())).unwrap());
    assert!(it.cache.open_count() <= BUDGET);
    let _successor = it.create("0");
    assert_eq!(text(&files[0]), Err(io::ErrorKind::NotFound));
    files[0].sync_data().unwrap();
}

#[test]
fn a_file_that_another_program_replaces_is_not_taken_for_the_old_one() {
    let (it, _dir) = Fixture::real();
    let closed = it.create("closed");
    let path = it.dir.join("closed");
    it.churn();
    std::fs::write(it.dir.join("new"), "other").unwrap();
    std::fs::rename(it.dir.join("new"), &path).unwrap();
    assert_eq!(closed.write_all_at(b"x", 0).unwrap_err().kind(), io::ErrorKind::NotFound);
    assert_eq!(std::fs::read(path).unwrap(), b"other");

    let open = it.create("open");
    std::fs::remove_file(it.dir.join("open")).unwrap();
    it.churn();
    assert_eq!(text(&open), Ok("open".into()), "its only copy is not closed");
}

#[tokio::test]
async fn connections_take_descriptors_from_files_and_return_them() {
    let (it, _) = Fixture::in_memory();
    let files: Vec<_> = (0..BUDGET).map(|n| it.create(&n.to_string())).collect();
    let leases = [it.cache.lease().await, it.cache.lease().await];
    assert!(it.cache.open_count() <= BUDGET - 2);
    let read_all = || files.iter().for_each(|file| drop(text(file).unwrap()));
    read_all();
    assert_eq!(it.cache.open_count(), BUDGET - 2);
    drop(leases);
    read_all();
    assert_eq!(it.cache.open_count(), BUDGET);
}

#[test]
fn concurrent_writers_renames_and_closes_never_mix_up_files() {
    let (it, _) = Fixture::in_memory();
    let files: Vec<_> = (0..16).map(|n| it.create(&format!("{n}.0"))).collect();
    std::thread::scope(|scope| {
        for (n, file) in files.iter().enumerate() {
            scope.spawn(move || {
                for round in 100..300 {
                    let value = format!("{n}:{round}");
                    file.write_all_at(value.as_bytes(), 0).unwrap();
                    assert_eq!(text(file), Ok(value));
                }
            });
        }
        for (round, n) in (0..100).flat_map(|round| (0..16).map(move |n| (round, n))) {
            let [from, to] = [round, round + 1].map(|at| it.dir.join(format!("{n}.{at}")));
            it.disk.rename(&from, &to).unwrap();
            it.disk.open(&from, OpenMode::CreateNew).unwrap();
        }
    });
    drop(files);
    let registry = it.cache.registry();
    assert_eq!((registry.by_name.len(), registry.open.len(), registry.closing), (0, 0, 0));
}

#[test]
fn a_sort_key_begins_only_those_of_the_paths_below_it() {
    let paths = ["/d/t-1", "/d//t-1/", "/d/t-1/a", "/d/t-10/a", "/d/t-1.gone", "d/t-1", "/"];
    for dir in paths.map(Path::new) {
        for path in paths.map(Path::new) {
            let is_below = super::sort_key(path).starts_with(&super::sort_key(dir));
            assert_eq!(is_below, path.starts_with(dir), "{path:?} in {dir:?}");
        }
    }
}
