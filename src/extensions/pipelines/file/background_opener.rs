//! Opens new files of a pipeline's file source in the background. Normally the *follower* scans for
//! files and reads them, but it cannot run during an outage or under back pressure.
//!
//! An open file can be read after it is deleted, so no lines are lost if log rotation deletes a
//! file before the follower runs again.

use super::archive::{self, Archive};
use super::discovered::Handle;
use super::names::{self, Glob};
use super::position::FileId;
use crate::error::Error;
use crate::limits::connect as limits;
use purlin_base::env::sync::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The open files. They outlive a follower, which ends with every outage.
#[derive(Default)]
pub(super) struct OpenFiles {
    /// The files that the follower is reading.
    pub(super) followed: BTreeMap<FileId, Handle>,
    /// The files that the background task has opened for the follower's next scan.
    pub(super) waiting: BTreeMap<FileId, Handle>,
    /// The open gzip files (*archives*), by key. An archive stays open until the source has
    /// committed its key, which marks the archive as read.
    pub(super) archives: BTreeMap<String, Archive>,
    /// The keys of the archives in the background task's last listing, which need not be opened
    /// again.
    seen_archives: BTreeSet<String>,
    /// When the follower is to scan again.
    pub(super) scan_due: Option<Instant>,
}

/// When a scan that began at `started` is to be repeated. With many files, scans take at most a
/// tenth of the time.
pub(super) fn next_scan(started: Instant) -> Instant {
    Instant::now() + Duration::from_millis(limits::POLL_MS).max(10 * started.elapsed())
}

/// Opens new files whenever the follower's scan is overdue. It runs until it is dropped.
pub(super) async fn keep_files_open(globs: Arc<[Glob]>, open_files: Arc<Mutex<OpenFiles>>) {
    let grace = Duration::from_millis(limits::POLL_MS);
    loop {
        let started = Instant::now();
        let late_at = open_files.lock().scan_due.map(|due| due + grace);
        if let Some(late_at) = late_at.filter(|late_at| *late_at > started) {
            tokio::time::sleep_until(late_at.into()).await;
            continue;
        }
        let globs = globs.clone();
        let open_files = open_files.clone();
        // The error is ignored, because the follower gets the same errors and reports them.
        let _ = super::blocking(move || open_new(&globs, &open_files)).await;
        tokio::time::sleep_until(next_scan(started).into()).await;
    }
}

/// Opens the files and archives that match `globs` and are not open yet, up to the limit.
fn open_new(globs: &[Glob], open_files: &Mutex<OpenFiles>) -> Result<(), Error> {
    let listing = names::list(globs)?;
    for entry in listing.files {
        let is_wanted = |id: FileId| {
            let open = open_files.lock();
            !open.followed.contains_key(&id)
                && !open.waiting.contains_key(&id)
                && open.waiting.len() < limits::FILES_MAX
        };
        if entry.location().metadata().is_ok_and(|at| at.is_file() && is_wanted(FileId::of(&at)))
            && let Ok(Some((id, handle))) = Handle::open(&entry)
        {
            open_files.lock().waiting.entry(id).or_insert(handle);
        }
    }
    let mut seen = BTreeSet::new();
    for entry in listing.archives {
        let Ok(metadata) = entry.location().metadata() else { continue };
        let mut key = archive::key(&metadata);
        if !open_files.lock().seen_archives.contains(&key) {
            let Ok(Some(archive)) = Archive::open(&entry) else { continue };
            key = archive.key();
            let mut open = open_files.lock();
            if open.archives.len() < limits::FILES_MAX {
                open.archives.entry(key.clone()).or_insert(archive);
            }
        }
        seen.insert(key);
    }
    open_files.lock().seen_archives = seen;
    Ok(())
}
