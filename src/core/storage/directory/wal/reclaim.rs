//! Reclaims the space of the write-ahead log. It syncs the segments that have entries there, and
//! then releases the sealed (no longer written) files: each is removed, or kept as a spare for
//! reuse. A *member* is a log that writes its flushes to the write-ahead log.

use super::Wal;
use super::buffer::Buffer;
use super::member::WalMember;
use super::writer::File;
use crate::error::{Error, is_descriptor_shortage};
use crate::file::access::ignore_not_found;
use crate::limits::wal::WAL_THREADS;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::mutant::Mutant;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A background reclaim that starts within this time of the previous one syncs the segments on
/// several threads, which is faster but delays other writes.
const WAL_BUSY_INTERVAL_MS: u64 = 5_000;

/// The outcome of earlier reclaims.
#[derive(Debug, Default)]
pub(super) struct ReclaimHistory {
    /// When the last background reclaim ended, on the monotonic clock.
    ended_ms: Option<i64>,
    /// Why the directory could not be synced. Which of its files are durably gone is then unknown.
    directory_sync_failure: Option<String>,
    /// Whether the last reclaim failed, so that a lasting fault is logged once.
    is_failing: bool,
}

impl Wal {
    /// Reclaims the sealed files in the background.
    pub(super) fn reclaim_soon(self: &Arc<Self>) {
        if self.is_reclaiming.swap(true, Ordering::AcqRel) {
            return;
        }
        let wal = Arc::clone(self);
        let work = move || {
            let mut history = wal.reclaim.lock();
            let since = history.ended_ms.map(|ended| wal.clock.monotonic_ms() - ended);
            let is_busy = since.is_some_and(|since| since.unsigned_abs() < WAL_BUSY_INTERVAL_MS);
            // After a failure `is_reclaiming` stays set, so that no further background reclaim
            // starts. Only `checkpoint` and `clear` try again.
            if wal.release_sealed_and_log(&mut history, is_busy, true).is_ok() {
                history.ended_ms = Some(wal.clock.monotonic_ms());
                wal.is_reclaiming.store(false, Ordering::Release);
                wal.is_full.store(false, Ordering::Relaxed);
            }
        };
        if !self.bounds.is_threaded {
            work();
        } else if spawn::thread("wal-reclaim", work).is_err() {
            self.is_reclaiming.store(false, Ordering::Release);
        }
    }

    /// Syncs the segments, so that no entry is needed any more, and releases all files. They are
    /// kept for reuse, unless the write-ahead log was idle since the last call.
    pub(crate) fn checkpoint(&self) -> Result<(), Error> {
        let was_used = std::mem::take(&mut self.writer.lock().was_used);
        self.release_all(was_used)
    }

    /// As `checkpoint`, but always removes the files.
    pub(crate) fn clear(&self) -> Result<(), Error> {
        self.release_all(false)
    }

    /// Seals the current file and releases all files. With `keeps_spares`, they are kept as spares.
    fn release_all(&self, keeps_spares: bool) -> Result<(), Error> {
        let mut history = self.reclaim.lock();
        self.writer.lock().seal();
        let was_failing = history.is_failing;
        self.release_sealed_and_log(&mut history, false, keeps_spares)?;
        if was_failing {
            self.is_reclaiming.store(false, Ordering::Release);
        }
        self.is_full.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Calls `release_sealed`, and logs a failure unless the previous reclaim failed too.
    fn release_sealed_and_log(
        &self,
        history: &mut ReclaimHistory,
        is_busy: bool,
        keeps_spares: bool,
    ) -> Result<(), Error> {
        let result = self.release_sealed(history, is_busy, keeps_spares);
        if let (Err(error), false) = (&result, history.is_failing) {
            purlin_base::error!(
                %error,
                "the write-ahead log cannot be emptied; once it is full, every flush syncs its \
                 segment. Check the disk, and restart the node"
            );
        }
        history.is_failing = result.is_err();
        self.bytes.store(self.writer.lock().bytes(), Ordering::Relaxed);
        result
    }

    /// Syncs the members' segments, and then releases the sealed files. With `is_busy`, the syncs
    /// run in parallel. With `keeps_spares`, the files are kept as spares if the disk has space.
    fn release_sealed(
        &self,
        history: &mut ReclaimHistory,
        is_busy: bool,
        keeps_spares: bool,
    ) -> Result<(), Error> {
        if let Some(why) = &history.directory_sync_failure {
            return Err(Error::io(&self.dir)(io::Error::other(why.clone())));
        }
        self.replay_all()?;
        let (count, bytes, mut members) = {
            let writer = self.writer.lock();
            let members = writer.live.values().filter_map(|live| live.wal_member.clone());
            (writer.sealed.len(), writer.bytes(), members.collect::<Vec<_>>())
        };
        // A `Mutant` is a bug that only a test can switch on.
        if count > 0 && !Mutant::WalReleasedEarly.is_active() {
            // The logs are sorted, so that a simulation syncs them in a repeatable order.
            members.sort_dyn_by(|left, right| left.name.cmp(&right.name));
            self.sync_segments(&members, is_busy)?;
        }
        let keeps_spares = keeps_spares && self.has_space_for(bytes);
        for _ in 0..count {
            self.release_oldest(history, keeps_spares).map_err(Error::io(&self.dir))?;
        }
        while !keeps_spares && let Some(spare) = self.take_spare() {
            self.remove(spare).map_err(Error::io(&self.dir))?;
        }
        Ok(())
    }

    fn take_spare(&self) -> Option<File> {
        let mut writer = self.writer.lock();
        writer.buffer = Buffer::default();
        writer.spare.pop_back()
    }

    /// Syncs the members' segments. It normally syncs one at a time, which leaves the device free
    /// for the flushes that producers wait for. If that is too slow for the load, it syncs many at
    /// once. `syncfs` is not used, because it would also wait for other programs' writes.
    fn sync_segments(&self, members: &[Arc<WalMember>], is_busy: bool) -> Result<(), Error> {
        let synced = AtomicUsize::new(0);
        let failure = Mutex::new(None);
        let sync = |wal_member: &Arc<WalMember>| match wal_member.sync_segment() {
            Ok(()) => _ = synced.fetch_add(1, Ordering::Relaxed),
            Err(error) => {
                *failure.lock() = Some(Error::io(&self.logs_dir.join(&wal_member.name))(error))
            }
        };
        let sealed_before = self.sealed_count();
        let is_urgent = || is_busy || self.is_full() || self.sealed_count() > sealed_before + 1;
        let mut rest = members.iter();
        while !(self.bounds.is_threaded && is_urgent())
            && let Some(wal_member) = rest.next()
        {
            sync(wal_member);
        }
        spawn::in_parallel("wal-reclaim", WAL_THREADS, rest.collect(), sync);
        if synced.into_inner() == members.len() {
            return Ok(());
        }
        let failure = failure.lock().take();
        Err(failure.unwrap_or_else(|| Error::Failed("a background sync panicked".to_owned())))
    }

    fn sealed_count(&self) -> usize {
        self.sealed_files.load(Ordering::Relaxed)
    }

    /// Releases the oldest sealed file, durably. Files must go in order, because a later file may
    /// hold the entry with which a truncated log cancelled its entries in an earlier file. If only
    /// the earlier file survived a crash, replay could bring back the truncated records.
    fn release_oldest(&self, history: &mut ReclaimHistory, keeps_spares: bool) -> io::Result<()> {
        let (old, id) = {
            let mut writer = self.writer.lock();
            let Some(old) = writer.sealed.front().copied() else { return Ok(()) };
            (old, writer.next_id())
        };
        let from = self.dir.join(old.id.name());
        let to = self.dir.join(id.name());
        // Every entry carries the salt from its file's name. The new name has another salt, which
        // invalidates the file's old entries.
        let is_renamed = keeps_spares && old.is_reusable && self.disk.rename(&from, &to).is_ok();
        let spare = File { id, ..old };
        if !is_renamed {
            self.remove(old)?;
        }
        if let Err(error) = self.disk.sync_dir(&self.dir) {
            if !is_descriptor_shortage(&error) {
                history.directory_sync_failure = Some(error.to_string());
            }
            return self.remove(spare).and(Err(error));
        }
        let mut writer = self.writer.lock();
        writer.sealed.pop_front();
        self.sealed_files.store(writer.sealed.len(), Ordering::Relaxed);
        writer.live.retain(|_, live| live.last_file > old.id.sequence);
        // The spare is kept only if no file with a higher sequence number was opened meanwhile,
        // because files must be written in the order of their names.
        if is_renamed && id.sequence > writer.last_opened_sequence {
            writer.spare.push_back(spare);
        } else if is_renamed {
            drop(writer);
            self.remove(spare)?;
        }
        Ok(())
    }

    fn remove(&self, file: File) -> io::Result<()> {
        ignore_not_found(self.disk.remove_file(&self.dir.join(file.id.name())))
    }
}
