//! Rebuilds the directory of a metadata Raft member from the parts that are intact, after
//! corruption or loss.
//!
//! Every step may be interrupted and repeated. The old log goes to `quarantine/`.

use super::inspect::{Inspection, RECOVERING};
use super::segments::{self, Found, LOG_DIR};
use super::snapshots::{self, SNAPSHOT_DIR, Snapshots};
use super::store::{AppliedState, Owner};
use super::{checked_file, entry, vote};
use crate::messages::types::{Entry, NO_VOTE, Vote};
use openraft::LogIdOptionExt as _;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::types::TimestampMs;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The most corrupt metadata logs that are kept for inspection.
const QUARANTINED_LOGS_MAX: usize = 3;

/// The directory of corrupt logs, inside the member's directory.
pub(super) const QUARANTINE_DIR: &str = "quarantine";

/// The newest intact state, and the readable entries after it, which may have gaps.
#[derive(Debug)]
pub(super) struct Salvage {
    /// The newest intact state, from a snapshot or from the state store.
    pub(super) base: AppliedState,
    /// The readable entries after `base`, by index.
    pub(super) entries: BTreeMap<u64, Entry>,
    /// The stored vote, raised to the highest leader id among `entries`. It is marked as
    /// uncommitted.
    pub(super) vote: Vote,
}

impl Salvage {
    /// Reads what is intact in `dir`. `found` has the snapshot and the vote that an inspection
    /// found there, and `stored` is the state store's state, if it has one.
    pub(super) fn collect(
        disk: &dyn Disk,
        dir: &Path,
        found: &Inspection,
        stored: Option<&AppliedState>,
    ) -> io::Result<Self> {
        let newer = stored.filter(|stored| stored.last > found.snapshot.last);
        let base = newer.unwrap_or(&found.snapshot).clone();
        let mut vote = Vote { committed: false, ..found.vote.unwrap_or(NO_VOTE) };
        let mut entries = BTreeMap::new();
        let mut last = base.last;
        segments::scan(disk, dir, 0, |found| {
            let entry = match found {
                Found::Entry(entry) => entry,
                // `correct` recovers an entry in which a single bit has flipped.
                Found::Corrupt(bytes) => match segments::correct(bytes) {
                    Some(entry) => entry,
                    None => return,
                },
            };
            if Some(entry.log_id) > last && entry.log_id.index >= last.next_index() {
                last = Some(entry.log_id);
                vote.leader_id = vote.leader_id.max(entry.log_id.leader_id);
                entries.insert(entry.log_id.index, entry);
            }
        })?;
        Ok(Self { base, entries, vote })
    }

    /// Writes the base as a snapshot.
    pub(super) fn save_base(
        &self,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        owner: Owner,
    ) -> io::Result<()> {
        disk.create_dir_all(&dir.join(SNAPSHOT_DIR))?;
        disk.sync_dir(dir)?;
        let (snapshots, _) = Snapshots::open(Arc::clone(disk), dir.join(SNAPSHOT_DIR))?;
        if snapshots.newest_log_id() >= self.base.last {
            return Ok(());
        }
        let payload = snapshots::encode(owner.cluster_id, &self.base.state);
        snapshots.save(&self.base.snapshot_meta(), &payload)
    }

    /// Makes the directory hold the base, and the entries that follow it without a gap.
    pub(super) fn install(&self, disk: &Arc<dyn Disk>, dir: &Path, owner: Owner) -> io::Result<()> {
        self.save_base(disk, dir, owner)?;
        let disk = &**disk;
        quarantine_log(disk, dir)?;
        vote::reset_marks(disk, dir, self.base.last)?;
        vote::save_vote(disk, dir, &self.vote)?;
        let first = self.base.last.next_index();
        disk.create_dir_all(&dir.join(LOG_DIR))?;
        let file = disk.open(&segments::path(dir, first), OpenMode::CreateOrTruncate)?;
        let mut position = 0;
        for entry in (first..).map_while(|index| self.entries.get(&index)) {
            let batch = entry::encode(entry, TimestampMs(0)).map_err(io::Error::other)?;
            file.write_all_at(&batch, position)?;
            position += batch.len() as u64;
        }
        file.sync_data()?;
        disk.sync_dir(&dir.join(LOG_DIR))?;
        disk.sync_dir(dir)
    }
}

/// Moves the log directory into the quarantine, and deletes the oldest logs there.
fn quarantine_log(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    if !disk.exists(&dir.join(LOG_DIR))? {
        return Ok(());
    }
    let quarantine = dir.join(QUARANTINE_DIR);
    let path = |number: u64| quarantine.join(format!("log-{number:06}"));
    disk.create_dir_all(&quarantine)?;
    disk.sync_dir(dir)?;
    let names = checked_file::list(disk, &quarantine)?;
    let numbers: Vec<u64> =
        names.iter().filter_map(|name| name.strip_prefix("log-")?.parse().ok()).collect();
    for old in numbers.iter().rev().skip(QUARANTINED_LOGS_MAX - 1) {
        disk.remove_dir_all(&path(*old))?;
    }
    disk.rename(&dir.join(LOG_DIR), &path(numbers.last().map_or(1, |last| last + 1)))?;
    disk.sync_dir(&quarantine)?;
    disk.sync_dir(dir)
}

/// Durably records that this member lost state, so that it does not vote. This must come before any
/// corrupt file is removed, because after a crash nothing else would show the loss.
pub(super) fn begin_recovery(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    disk.open(&dir.join(RECOVERING), OpenMode::CreateOrWrite)?.sync_data()?;
    disk.sync_dir(dir)
}

/// Durably lets this member vote again.
pub(super) fn end_recovery(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    checked_file::remove(disk, dir, RECOVERING)
}
