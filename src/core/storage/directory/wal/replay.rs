//! Replays the write-ahead log at startup: writes the entries that the previous run left there to
//! their segments. Replaying an entry twice changes nothing.
//!
//! `durable-offsets` is the file that records how far each log was flushed. The quarantine keeps
//! copies of bytes that cannot be used, and `discards` records which logs have lost bytes.

use super::entry::EntryLocation;
use super::replay_check::ReplayTarget;
use super::scan::{Contents, LogEntries, StoredEntry};
use super::writer::{File, LiveLog};
use super::{DIR, Wal};
use crate::checkpoint::{is_corrupt_copy_of, read_topic_id, write_topic_id};
use crate::directory::listing::{Listing, is_renamed_for_removal};
use crate::directory::quarantine::Reason;
use crate::directory::shared::SharedResources;
use crate::durability::offsets::{DurableOffsets, partition_id_of};
use crate::error::Error;
use crate::file::access::{FileKind, copy_range, path_of};
use crate::file::unreadable::BadBlocks;
use crate::limits::wal::WAL_THREADS;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::env::spawn;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// What replay does to one log.
#[derive(Debug)]
pub(super) struct Plan<'a> {
    /// The path of the segment file that the entries belong to.
    pub(super) segment: PathBuf,
    /// Whether the segment, and perhaps its directory, has to be created again.
    pub(super) is_missing: bool,
    /// The leading entries that fit the segment, which replay writes.
    pub(super) accepted: &'a [StoredEntry],
    /// The entries after those, which replay quarantines.
    rejected: &'a [StoredEntry],
    /// The entries prove that the log was flushed up to this offset. The epoch is that of the last
    /// such entry.
    flushed: Option<(Offset, LeaderEpoch)>,
}

impl Plan<'_> {
    /// Raises the flushed offset to what the entries prove, so that recovery reports what is
    /// missing below it.
    pub(super) fn raise_flushed(&self, durable: DurableOffsets) -> DurableOffsets {
        match self.flushed {
            // If `durable-offsets` has a newer leader epoch than the entries, and yet a lower
            // offset, the log was truncated after they were written. Raising the offset would make
            // recovery report the truncated records as missing.
            Some((flushed, last_epoch))
                if flushed > durable.flushed && last_epoch >= durable.last_epoch =>
            {
                DurableOffsets { flushed, last_epoch, ..durable }
            }
            _ => durable,
        }
    }
}

impl LogEntries {
    /// Inspects the log in `dir`. `None` if the log or the segment was deleted on purpose.
    pub(super) fn plan(
        &self,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        durable: Option<DurableOffsets>,
    ) -> Result<Option<Plan<'_>>, Error> {
        let Some(first) = self.entries.first() else { return Ok(None) };
        match read_topic_id(disk, dir) {
            Ok(Some(stored_id)) if !is_corrupt_copy_of(stored_id, self.topic_id) => {
                return Ok(None);
            }
            Err(error) if error.is_shortage() => return Err(error),
            _ => {}
        }
        let disk = &**disk;
        let base = first.location.segment;
        let bases = Listing::read(disk, dir)?.bases;
        let next = bases.iter().copied().find(|other| *other > base);
        let segment = path_of(dir, base, FileKind::Log);
        let is_missing = !bases.contains(&base);
        let (proven_count, length) = if is_missing {
            let was_renamed = match dir.parent().zip(partition_id_of(Some(self.topic_id), dir)) {
                Some((logs_dir, partition_id)) if bases.is_empty() => {
                    is_renamed_for_removal(disk, logs_dir, partition_id)?
                }
                _ => false,
            };
            if was_renamed || !self.is_segment_lost(disk, dir, &bases, durable)? {
                return Ok(None);
            }
            (self.entries.len(), 0)
        } else {
            let fit = |target: &ReplayTarget<'_>| {
                Ok((target.replayable_count(&self.entries, next, durable)?, target.length))
            };
            with_segment(disk, dir, base, fit)?
        };
        // Nothing is replayed into a non-empty segment that ends before the first entry begins,
        // because it may be an older, divergent version of the file.
        let replayable_count =
            if (1..first.location.position).contains(&length) { 0 } else { proven_count };
        let (accepted, rejected) = self.entries.split_at(replayable_count);
        let flushed = self.entries[..proven_count]
            .last()
            .map(|last| (last.location.upto, last.location.epoch));
        Ok(Some(Plan { segment, is_missing, accepted, rejected, flushed }))
    }

    /// Whether the entries' segment was lost, and not removed on purpose. `bases` has the base
    /// offsets of the segments that exist, and lacks this one.
    ///
    /// A deliberate removal can be recognised. `durable-offsets` is synced before retention, a
    /// truncation or the replica's deletion removes a file, and compaction leaves a segment that
    /// covers the entries.
    fn is_segment_lost(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        bases: &[Offset],
        durable: Option<DurableOffsets>,
    ) -> Result<bool, Error> {
        let (Some(durable), Some(last)) = (durable, self.entries.last()) else { return Ok(false) };
        let EntryLocation { segment: base, upto, .. } = last.location;
        if upto <= durable.start || bases.iter().any(|other| (base..upto).contains(other)) {
            return Ok(false);
        }
        let Some(before) = bases.iter().copied().rfind(|other| *other < base) else {
            return Ok(true);
        };
        let end = with_segment(disk, dir, before, |target| target.end_offset())?;
        Ok(end == base || (end < base && durable.flushed > base))
    }
}

/// Opens the segment at `base` for `visit`.
fn with_segment<T>(
    disk: &dyn Disk,
    dir: &Path,
    base: Offset,
    visit: impl FnOnce(&ReplayTarget<'_>) -> io::Result<T>,
) -> Result<T, Error> {
    let path = path_of(dir, base, FileKind::Log);
    let result = disk.open(&path, OpenMode::Read).and_then(|file| {
        let file = BadBlocks::new(path.clone(), Arc::default()).mask(file);
        visit(&ReplayTarget { disk, dir, base, file: &*file, length: file.len()? })
    });
    result.map_err(Error::io(&path))
}

/// The entries to replay, by the name of their log's directory.
type EntriesByLog = BTreeMap<String, LogEntries>;

impl Wal {
    /// Replays the entries of the log `name`, if that has not succeeded yet.
    pub(super) fn replay_log(&self, name: &str) -> Result<(), Error> {
        let mut unreplayed = self.load_unreplayed()?;
        let entries_by_log = unreplayed.get_or_insert_default();
        if let Some(log_entries) = entries_by_log.get(name) {
            self.replay(name, log_entries)?;
            self.shared()?.durable.sync()?;
            entries_by_log.remove(name);
        }
        Ok(())
    }

    /// Replays the entries of every log that still needs it. A log that fails does not stop the
    /// others.
    pub(super) fn replay_all(&self) -> Result<(), Error> {
        let mut unreplayed = self.load_unreplayed()?;
        let entries_by_log = unreplayed.get_or_insert_default();
        if entries_by_log.is_empty() {
            return Ok(());
        }
        let done = Mutex::new(Vec::new());
        let failure = Mutex::new(None);
        let threads = if self.bounds.is_threaded { WAL_THREADS } else { 1 };
        spawn::in_parallel(
            "replay",
            threads,
            entries_by_log.iter().collect(),
            |(name, log_entries)| match self.replay(name, log_entries) {
                Ok(()) => done.lock().push(name.clone()),
                Err(error) => *failure.lock() = Some(error),
            },
        );
        self.shared()?.durable.sync()?;
        let done = std::mem::take(&mut *done.lock());
        purlin_base::info!(partitions = done.len(), "replayed the write-ahead log");
        for name in done {
            entries_by_log.remove(&name);
        }
        if entries_by_log.is_empty() {
            return Ok(());
        }
        let failure = failure.lock().take();
        Err(failure.unwrap_or_else(|| Error::Failed("its replay panicked".to_owned())))
    }

    /// The resources that the data directory's logs share. This fails once they have been dropped.
    fn shared(&self) -> Result<Arc<SharedResources>, Error> {
        self.shared.upgrade().ok_or(Error::Cancelled)
    }

    /// Locks and returns the entries that still need replay. The first call reads them from the
    /// files.
    fn load_unreplayed(&self) -> Result<MutexGuard<'_, Option<EntriesByLog>>, Error> {
        let mut unreplayed = self.unreplayed.lock();
        if unreplayed.is_some() {
            return Ok(unreplayed);
        }
        let Contents { files, mut entries_by_log, corruptions, has_invalid_bytes } =
            Contents::read(&*self.disk, &self.dir)?;
        if self.disk.exists(&self.dir).map_err(Error::io(&self.dir))? {
            // The previous process may have been killed after it removed or renamed a file of the
            // write-ahead log, and before it synced the directory. A power cut could otherwise
            // bring that file's old entries back.
            self.disk.sync_dir(&self.dir).map_err(Error::io(&self.dir))?;
        }
        if let Some(discards) = self.shared()?.discards().filter(|_| has_invalid_bytes) {
            // The discard is recorded for all logs, because the invalid bytes may have held entries
            // of any of them.
            discards.record(None)?;
        }
        for corruption in corruptions {
            let path = corruption.path.display();
            let bytes = corruption.bytes;
            purlin_base::error!(%path, ?bytes, "the write-ahead log is corrupt; check the disk");
            let offsets = Offset::ZERO..Offset::ZERO;
            let cause = (self.clock.now(), Reason::Corrupt);
            self.shared()?.quarantine.store(DIR, offsets, cause, &[(&corruption.file, bytes)])?;
        }
        let generation =
            entries_by_log.values().map(|log_entries| log_entries.generation).max().unwrap_or(0);
        self.next_generation.fetch_max(generation + 1, Ordering::Relaxed);
        entries_by_log.retain(|_, log_entries| !log_entries.entries.is_empty());
        let mut writer = self.writer.lock();
        let last_file = files.last().map_or(0, |(id, _)| id.sequence);
        (writer.last_sequence, writer.last_opened_sequence) = (last_file, last_file);
        let files = files.into_iter().map(|(id, length)| File { id, length, is_reusable: false });
        writer.sealed.extend(files);
        let live = |name: &String| (name.clone(), LiveLog { wal_member: None, last_file });
        writer.live.extend(entries_by_log.keys().map(live));
        *unreplayed = Some(entries_by_log);
        self.is_unread.store(false, Ordering::Relaxed);
        Ok(unreplayed)
    }

    /// Writes one log's entries to their segment and syncs it. Entries that do not fit are
    /// quarantined.
    fn replay(&self, name: &str, log_entries: &LogEntries) -> Result<(), Error> {
        let shared = self.shared()?;
        let dir = self.logs_dir.join(name);
        let partition_id = partition_id_of(Some(log_entries.topic_id), &dir);
        let Some(plan) = log_entries.plan(&self.disk, &dir, shared.durable.get(partition_id)?)?
        else {
            return Ok(());
        };
        if plan.is_missing {
            self.recreate(&dir, log_entries, &plan.segment)?;
        }
        if let Some((first, last)) = plan.rejected.first().zip(plan.rejected.last()) {
            let offsets = first.location.from..last.location.upto;
            purlin_base::error!(
                log = name,
                from = %offsets.start,
                upto = %offsets.end,
                "entries of the write-ahead log do not fit their segment; check the disk"
            );
            shared.discards().map_or(Ok(()), |discards| discards.record(Some(name)))?;
            let pieces: Vec<_> =
                plan.rejected.iter().map(|entry| (&entry.file, entry.bytes.clone())).collect();
            shared.quarantine.store(name, offsets, (self.clock.now(), Reason::Suspect), &pieces)?;
        }
        // Bytes that the segment seems to hold are written too: after a failed sync, they may be in
        // memory only.
        let write = || {
            let segment = self.disk.open(&plan.segment, OpenMode::Write)?;
            for entry in plan.accepted.iter().filter(|entry| entry.first_batch.is_some()) {
                copy_range(&*entry.file, entry.bytes.clone(), &*segment, entry.location.position)?;
            }
            if Mutant::WalReplayNotSynced.is_active() { Ok(()) } else { segment.sync_data() }
        };
        write().map_err(Error::io(&plan.segment))?;
        if let Some(partition_id) = partition_id {
            shared.durable.update(partition_id, |old| old.map(|old| plan.raise_flushed(old)))?;
        }
        Ok(())
    }

    /// Creates an empty segment for the entries. Recovery later reports the ranges that they do not
    /// cover as missing.
    fn recreate(&self, dir: &Path, log_entries: &LogEntries, segment: &Path) -> Result<(), Error> {
        purlin_base::error!(path = %segment.display(), "a segment is missing; restoring what the write-ahead log has of it");
        self.disk.create_dir_all(dir).map_err(Error::io(dir))?;
        if matches!(read_topic_id(&self.disk, dir), Ok(None)) {
            write_topic_id(&*self.disk, dir, log_entries.topic_id)?;
        }
        self.disk.open(segment, OpenMode::CreateOrWrite).map_err(Error::io(segment))?;
        for dir in [dir, &self.logs_dir, &self.data_dir] {
            self.disk.sync_dir(dir).map_err(Error::io(dir))?;
        }
        Ok(())
    }
}
