//! openraft's log storage, built on the same `Log` that stores partitions.
//!
//! An entry is acknowledged only once it is durable, and the log has no gaps. Entries are purged
//! only if a durable snapshot covers them, and only up to the oldest snapshot that is kept. If an
//! entry that was flushed is missing, the store refuses to open.
//!
//! Three small files accompany the log. The purge mark names the last purged entry, the flush mark
//! says up to which index entries are durable, and the commit mark names the last entry known to be
//! committed.

use super::super::publisher::Publisher;
use super::disk_full::DiskFullRetry;
use super::progress::Progress;
use super::rules::Voters;
use super::segments::{self, Found, LOG_DIR};
use super::snapshots::Snapshots;
use super::vote_slots::{self, Slots};
use super::write_timer::WriteTimer;
use super::writer::{SharedLog, Writer};
use super::{Error, checked_file, entry, vote};
use crate::messages::types::{Entry, LogId, LogState, NO_VOTE, TypeConfig, Vote};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt as _, OptionalSend, RaftLogReader};
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use purlin_rpc::limits::METADATA_ENTRY_BYTES_MAX;
use purlin_storage::{AppendError, Log, LogConfig, OpenHints, Origin};
use std::fmt::Debug;
use std::io;
use std::iter::Peekable;
use std::ops::{Bound, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Bytes of Raft entries that are read at once.
const METADATA_READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The longest time for which applying entries waits for the commit mark to be written.
const COMMIT_MARK_WAIT: Duration = Duration::from_millis(10);

/// The log, the vote and the purge mark of one member.
#[derive(Debug, Clone)]
pub(super) struct LogStore {
    inner: Arc<Inner>,
    writer: Writer,
}

#[derive(Debug)]
struct Inner {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    clock: Arc<dyn Clock>,
    log: Arc<SharedLog>,
    snapshots: Arc<Snapshots>,
    /// Repeats a write while the disk is full.
    disk_retry: DiskFullRetry,
    pointers: Mutex<LogPointers>,
    /// Times the writes in progress, to detect a hung disk.
    activity: WriteTimer,
    /// Which entries each member is known to have held, to detect members that lost some.
    progress: Mutex<Progress>,
    /// Whether the vote file has the newer format, which the module `vote_slots` writes.
    has_slot_format: AtomicBool,
    member_context: OnceLock<MemberContext>,
}

/// What `LogStore::attach` provides once the store belongs to a running Raft member.
#[derive(Debug)]
struct MemberContext {
    /// Provides the metadata that the state machine has applied.
    publisher: Arc<Publisher>,
    /// The time after which a write in progress counts as hung.
    overdue: Duration,
}

/// A read-only view of the log, which does not keep its writer thread alive.
#[derive(Debug, Clone)]
pub(crate) struct LogView(Arc<Inner>);

impl LogView {
    /// Whether a write waits for disk space. The member responds to nobody meanwhile.
    pub(crate) fn waits_for_disk_space(&self) -> bool {
        self.0.disk_retry.has_waiting_write()
    }

    /// How long the write in progress has taken, if that exceeds the limit given to `attach`.
    pub(crate) fn overdue(&self) -> Option<Duration> {
        self.0.activity.overdue(self.0.member_context.get()?.overdue)
    }

    /// Whether the disk is full or hung.
    pub(crate) fn is_stalled(&self) -> bool {
        self.waits_for_disk_space() || self.overdue().is_some()
    }

    /// The applied metadata, or `None` before `attach` was called.
    pub(super) fn image(&self) -> Option<Arc<super::super::Image>> {
        Some(self.0.member_context.get()?.publisher.image())
    }

    /// The id of an entry, unless it is purged or unreadable. Waits for the disk.
    pub(super) fn id_at(&self, index: u64) -> Option<LogId> {
        Some(self.0.read(index, index + 1, 1).ok()?.pop()?.log_id)
    }

    pub(super) fn activity(&self) -> &WriteTimer {
        &self.0.activity
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.0.progress.lock()
    }

    /// The last vote that was saved.
    pub(super) fn vote(&self) -> Vote {
        self.0.pointers.lock().vote.unwrap_or(NO_VOTE)
    }

    /// The voters in the newest snapshot.
    pub(super) fn snapshot_voters(&self) -> Option<Voters> {
        let membership = self.0.snapshots.newest_meta()?.last_membership;
        Some(membership.membership().get_joint_config().clone())
    }

    /// The index of the entry that replication failed to read, until that entry is purged.
    pub(super) fn unreadable(&self) -> Option<u64> {
        let pointers = self.0.pointers.lock();
        pointers
            .unreadable
            .filter(|index| pointers.purged.is_none_or(|purged| purged.index < *index))
    }

    /// Durably notes that this member has caught up after losing state, so that it may vote again.
    pub(super) fn end_recovery(&self) -> io::Result<()> {
        super::salvage::end_recovery(&*self.0.disk, &self.0.dir)
    }

    /// The last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.0.pointers.lock().last
    }

    /// Returns the last entry that is known to be committed. It returns `None` unless this member's
    /// vote is still `leader`, because that leader's log may lack an entry that was committed under
    /// a later vote.
    pub(super) fn committed_if_vote_is(&self, leader: Vote) -> Option<LogId> {
        let pointers = self.0.pointers.lock();
        pointers.committed.max(pointers.purged).filter(|_| pointers.vote == Some(leader))
    }
}

/// The vote and the positions of the log, as Raft sees them.
#[derive(Debug, Clone, Copy, Default)]
struct LogPointers {
    vote: Option<Vote>,
    /// The last entry that openraft considers purged. Some entries up to it may still be on disk.
    purged: Option<LogId>,
    last: Option<LogId>,
    committed: Option<LogId>,
    /// The index at which a read for replication last failed.
    unreadable: Option<u64>,
}

/// Where the log began and ended when it was opened.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogBounds {
    /// The entry before the first one in the log.
    pub(super) purged: Option<LogId>,
    /// The last entry.
    pub(super) last: Option<LogId>,
}

/// Creates a directory and its ancestors, and syncs their names so that they survive a power cut.
pub(super) fn make_dir(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    disk.create_dir_all(dir).map_err(Error::io(dir))?;
    // An earlier start may have been killed between making a directory and syncing its name, so
    // existing directories are synced too.
    for ancestor in dir.ancestors().skip(1) {
        let ancestor = if ancestor.as_os_str().is_empty() { Path::new(".") } else { ancestor };
        match disk.sync_dir(ancestor) {
            // This process may not open the ancestor, so it did not create it, and the names in it
            // and above it need no sync.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => break,
            result => result.map_err(Error::io(ancestor))?,
        }
    }
    Ok(())
}

fn log_config() -> LogConfig {
    let bytes = u32::try_from(METADATA_ENTRY_BYTES_MAX).expect("invariant: far below 4 GiB");
    LogConfig {
        segment_bytes: 2 * bytes,
        message_bytes_max: 2 * bytes,
        retention_ms: -1,
        retention_bytes: -1,
        delete: false,
        ..LogConfig::default()
    }
}

impl LogStore {
    /// Opens or creates the log in `dir`. Returns the handle of the writer thread, which ends when
    /// the store is dropped.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        clock: Arc<dyn Clock>,
        snapshots: Arc<Snapshots>,
        disk_retry: DiskFullRetry,
    ) -> Result<(Self, LogBounds, std::thread::JoinHandle<()>), Error> {
        checked_file::remove_leftovers(&*disk, &dir).map_err(Error::io(&dir))?;
        let vote = vote::read_vote(&*disk, &dir).map_err(|error| Error::file("vote", error))?;
        let purged =
            vote::read_purged(&*disk, &dir).map_err(|error| Error::file("purge mark", error))?;
        let flushed = vote::flushed_hint(&*disk, &dir)?;
        let first = purged.map_or(0, |log_id| log_id.index + 1);
        let mut progress = Progress::default();
        let scan = segments::scan(&*disk, &dir, first, |item| {
            if let Found::Entry(entry) = item {
                progress.note_entry(&entry);
            }
        });
        let scan = scan.map_err(Error::io(&dir))?;
        if scan.lacks_start || Some(scan.end) < flushed {
            return Err(Error::Corrupt(format!("entry {} was durable and is corrupt", scan.end)));
        }
        if let Some(torn) = scan.broken_at {
            purlin_base::warn!(entry = scan.end, "truncating the torn tail of the metadata log");
            segments::truncate(&*disk, &dir, torn).map_err(Error::io(&dir))?;
        }
        let hints = OpenHints {
            flushed_checkpoint: flushed.map(entry::offset),
            log_start_checkpoint: Some(entry::offset(first)),
            ..OpenHints::default()
        };
        let path = dir.join(LOG_DIR);
        make_dir(&*disk, &path)?;
        let opened = Log::open(Arc::clone(&disk), &path, log_config(), Arc::clone(&clock), hints);
        let (mut log, _) = opened.map_err(|error| Error::Corrupt(error.to_string()))?;
        if log.log_end_offset() < entry::offset(first) {
            // The purge mark is written before the purge, so after a crash between the two, the
            // purge is completed here.
            log.reset_to(entry::offset(first)).map_err(|e| Error::Corrupt(e.to_string()))?;
        }
        let opened = entry::index(log.log_start_offset())..entry::index(log.log_end_offset());
        if opened != (first..scan.end) {
            return Err(Error::Corrupt(format!(
                "{} opens with entries {opened:?}, but holds {:?}",
                path.display(),
                first..scan.end
            )));
        }
        let slots = Slots::open(&*disk, &dir.join(vote::VOTE), OpenMode::Write);
        let slots = slots.map_err(Error::io(&dir))?;
        slots.iter().try_for_each(Slots::confirm).map_err(Error::io(&dir))?;
        let last = scan.last.or(purged);
        let inner = Arc::new(Inner {
            disk,
            dir,
            clock,
            log: SharedLog::new(log),
            snapshots,
            disk_retry,
            pointers: Mutex::new(LogPointers {
                vote,
                purged,
                last,
                committed: None,
                unreadable: None,
            }),
            activity: WriteTimer::default(),
            progress: Mutex::new(progress),
            has_slot_format: AtomicBool::new(slots.is_some()),
            member_context: OnceLock::new(),
        });
        // From now on, this member may acknowledge to a leader the entries that the scan found. The
        // flush mark must cover them, so that a later start notices if they are lost.
        inner.advance_flushed();
        let (writer, thread) = Writer::start().map_err(Error::io(&path))?;
        Ok((Self { inner, writer }, LogBounds { purged, last }, thread))
    }

    /// Makes the store part of a running member. A write counts as hung once it has taken longer
    /// than `overdue`.
    pub(super) fn attach(&self, publisher: Arc<Publisher>, overdue: Duration) {
        self.inner.member_context.get_or_init(|| MemberContext { publisher, overdue });
    }

    pub(super) fn note_committed(&self, committed: Option<LogId>) {
        let mut pointers = self.inner.pointers.lock();
        pointers.committed = pointers.committed.max(committed);
    }

    /// Clears the committed flag of the vote in memory, so that a starting member knows no leader
    /// and does not resume its own leadership.
    pub(super) fn forget_leader(&self) {
        if let Some(vote) = &mut self.inner.pointers.lock().vote {
            *vote = super::rules::vote_at_start(*vote);
        }
    }

    /// Runs a write on the writer thread, and repeats it while the disk is full.
    async fn write(
        &self,
        what: &str,
        work: impl Fn(&Inner) -> io::Result<()> + Copy + Send + Sync + 'static,
    ) -> io::Result<()> {
        let _write = self.inner.activity.begin();
        let attempt = || {
            let inner = Arc::clone(&self.inner);
            self.writer.run(move || work(&inner))
        };
        self.inner.disk_retry.wait_for(what, attempt).await
    }

    /// The entry with this index, if it is in the log.
    pub(super) fn entry(&self, index: u64) -> Result<Option<Entry>, io::Error> {
        Ok(self.inner.read(index, index + 1, 1)?.pop())
    }

    /// Records how far the log is flushed, so that the next start can skip recovery and detect lost
    /// entries. It runs after all writes that are queued.
    pub(super) async fn checkpoint(&self) -> io::Result<()> {
        let inner = Arc::clone(&self.inner);
        self.writer
            .run(move || {
                inner.log.flush()?;
                inner.log.lock().checkpointer().checkpoint().map_err(io::Error::other)?;
                let vote = inner.pointers.lock().vote;
                vote.iter().try_for_each(|vote| inner.save_vote(vote))?;
                inner.save_flushed(inner.log.lock().flushed_offset())
            })
            .await
    }

    /// A read-only view of this log.
    pub(super) fn view(&self) -> LogView {
        LogView(Arc::clone(&self.inner))
    }
}

impl Inner {
    /// Writes the flush mark, which may lower it.
    fn save_flushed(&self, flushed: Offset) -> io::Result<()> {
        vote::save_flushed(&*self.disk, &self.dir, entry::index(flushed))
    }

    /// Raises the flush mark to the log's flushed offset.
    fn advance_flushed(&self) {
        let flushed = entry::index(self.log.lock().flushed_offset());
        vote::advance_flushed(&*self.disk, &self.dir, flushed);
    }

    fn flush(&self) -> io::Result<()> {
        if !Mutant::MetadataAnsweredUnsynced.is_active() {
            self.log.flush()?;
            self.advance_flushed();
        }
        Ok(())
    }

    /// Whether the vote file is due to be converted to `vote_slots`.
    fn vote_needs_upgrade(&self) -> bool {
        !self.has_slot_format.load(Ordering::Relaxed) && self.is_migrated()
    }

    /// Whether the cluster's metadata version is new enough to need no migration. Until it is, the
    /// directory gets no file that the previous release may not know.
    fn is_migrated(&self) -> bool {
        let image =
            self.member_context.get().map(|member_context| member_context.publisher.image());
        image.is_some_and(|image| !image.state().metadata_version().needs_migration())
    }

    fn save_vote(&self, vote: &Vote) -> io::Result<()> {
        if self.has_slot_format.load(Ordering::Relaxed) || self.vote_needs_upgrade() {
            vote_slots::save(&*self.disk, &self.dir, vote)?;
            self.has_slot_format.store(true, Ordering::Relaxed);
        } else {
            vote::save_vote(&*self.disk, &self.dir, vote)?;
        }
        // The writer thread updates the vote, so that a checkpoint queued behind this write cannot
        // save an older one.
        let mut pointers = self.pointers.lock();
        if Some(*vote) > pointers.vote {
            pointers.vote = Some(*vote);
        }
        Ok(())
    }

    /// The first entries of `from..upto`: at least one, if there are any, and no more than about
    /// `bytes_max` bytes.
    fn read(&self, from: u64, upto: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let plan = {
            let log = self.log.lock();
            let from = entry::offset(from).max(log.log_start_offset());
            let upto = entry::offset(upto).min(log.log_end_offset());
            if from >= upto {
                return Ok(Vec::new());
            }
            log.read(from, upto, bytes_max, true).map_err(io::Error::other)?
        };
        let bytes = plan.execute().map_err(io::Error::other)?;
        entry::decode_all(&bytes).map_err(io::Error::other)
    }

    /// Appends the entries that are left, and consumes each from `entries` once it is in the log,
    /// so that a retry can resume.
    fn append<I: Iterator<Item = Entry>>(&self, entries: &mut Peekable<I>) -> io::Result<()> {
        while let Some(entry) = entries.peek() {
            // What the purge mark covers is in a snapshot already.
            if Some(entry.log_id) > self.pointers.lock().purged {
                self.append_one(entry)?;
            }
            entries.next();
        }
        Ok(())
    }

    fn append_one(&self, entry: &Entry) -> io::Result<()> {
        let batch = entry::encode(entry, self.clock.now()).map_err(io::Error::other)?;
        let mut log = self.log.lock();
        let start = log.log_start_offset();
        let end = log.log_end_offset();
        let at = entry::offset(entry.log_id.index);
        // An entry may leave a gap only in an empty log, where it follows an installed snapshot.
        if start == end && at > end {
            log.reset_to(at).map_err(io::Error::other)?;
        }
        log.append_as_follower(batch, Origin::Raft).map_err(|error| match error {
            AppendError::DiskFull(_) => io::Error::new(io::ErrorKind::StorageFull, error),
            _ => io::Error::other(error),
        })?;
        drop(log);
        self.progress.lock().note_entry(entry);
        self.pointers.lock().last = Some(entry.log_id);
        Ok(())
    }

    fn truncate(&self, first_removed: u64) -> io::Result<()> {
        let target = entry::offset(first_removed);
        if target >= self.log.lock().log_end_offset() {
            return Ok(());
        }
        self.log.flush()?;
        // Lower the flush mark first, or the next start would take the truncation for lost entries.
        self.save_flushed(target.min(self.log.lock().flushed_offset()))?;
        self.log.lock().truncate_to(target).map_err(io::Error::other)?;
        let last = match first_removed.checked_sub(1) {
            Some(before) => self.read(before, first_removed, 1)?.pop().map(|e| e.log_id),
            None => None,
        };
        let mut pointers = self.pointers.lock();
        pointers.last = last.or(pointers.purged);
        Ok(())
    }

    fn purge(&self, upto: LogId) -> io::Result<()> {
        let end = self.log.lock().log_end_offset();
        {
            let mut pointers = self.pointers.lock();
            pointers.purged = pointers.purged.max(Some(upto));
            pointers.last = pointers.last.max(Some(upto));
        }
        if entry::offset(upto.index) >= end {
            // The leader's snapshot reaches beyond this log, so no entry is needed any more.
            vote::save_purged(&*self.disk, &self.dir, &upto)?;
            let start = entry::offset(upto.index + 1);
            return self.log.lock().reset_to(start).map_err(io::Error::other);
        }
        // Keep the entries after the oldest snapshot, in case the newer ones become corrupt.
        let Some(oldest) = self.snapshots.oldest_log_id() else { return Ok(()) };
        let upto = upto.min(oldest);
        let start = entry::offset(upto.index + 1);
        if start <= self.log.lock().log_start_offset() {
            return Ok(());
        }
        vote::save_purged(&*self.disk, &self.dir, &upto)?;
        self.log.lock().raise_log_start(start).map_err(io::Error::other)?;
        let flushed = self.log.lock().flushed_offset();
        self.save_flushed(flushed)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => *index + 1,
            Bound::Unbounded => 0,
        };
        let upto = match range.end_bound() {
            Bound::Included(index) => *index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX >> 1,
        };
        let purged = self.inner.pointers.lock().purged.map_or(0, |log_id| log_id.index + 1);
        let mut next = from.max(purged);
        let mut entries = Vec::new();
        while next < upto {
            let more = self.inner.read(next, upto, METADATA_READ_BYTES_MAX)?;
            let Some(last) = more.last() else { break };
            next = last.log_id.index + 1;
            entries.extend(more);
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.inner.pointers.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.inner.read(start, end, METADATA_READ_BYTES_MAX);
        // A failed read returns no entries, because an error would stop openraft. Only replication
        // reads here, and `upkeep` replaces the unreadable entries with a snapshot.
        Ok(entries.unwrap_or_else(|error| {
            if self.inner.pointers.lock().unreadable.replace(start) != Some(start) {
                purlin_base::error!(%error, start, "cannot read the metadata log; taking a snapshot");
            }
            Vec::new()
        }))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState> {
        let pointers = *self.inner.pointers.lock();
        Ok(LogState { last_purged_log_id: pointers.purged, last_log_id: pointers.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        // A vote that only becomes committed names the same candidate, so it needs no sync.
        let is_new =
            self.inner.pointers.lock().vote.is_none_or(|saved| saved.leader_id != vote.leader_id);
        if is_new {
            self.write("the vote", move |inner| inner.save_vote(&vote)).await?;
        }
        self.inner.pointers.lock().vote = Some(vote);
        Ok(())
    }

    /// Saves the commit mark before entries are applied, so that even after a kill, the member can
    /// notice that a leader's log contradicts what it had applied.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.note_committed(committed);
        let inner = Arc::clone(&self.inner);
        if let Some(id) = committed.filter(|_| inner.is_migrated()) {
            let saved = self.writer.run(move || vote::save_committed(&*inner.disk, &inner.dir, id));
            // A failure or timeout is ignored, because the mark is only a hint, and the next append
            // reports a full or hung disk.
            let _ = tokio::time::timeout(COMMIT_MARK_WAIT, saved).await;
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let marked = vote::committed_hint(&*self.inner.disk, &self.inner.dir);
        let committed = marked.filter(|id| self.view().id_at(id.index) == Some(*id));
        self.note_committed(committed);
        Ok(committed)
    }

    /// Returns only after the sync, although openraft allows an earlier return. After an early
    /// return, openraft would replicate and apply entries that a power loss can take from this log,
    /// and the next start would mistake that loss for a disk that was restored from an older copy.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let vote = self.inner.pointers.lock().vote;
        if let Some(vote) = vote.filter(|_| self.inner.vote_needs_upgrade()) {
            // Convert the vote file now, so that no election has to wait for it.
            self.write("the vote", move |inner| inner.save_vote(&vote)).await?;
        }
        let write = self.inner.activity.begin();
        let mut entries = entries.into_iter().peekable();
        let append = || std::future::ready(self.inner.append(&mut entries));
        self.inner.disk_retry.wait_for("an entry of the log", append).await?;
        let inner = Arc::clone(&self.inner);
        self.writer.run(move || inner.flush()).await?;
        drop(write);
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        self.write("the end of the log", move |inner| inner.truncate(last_kept.next_index())).await
    }

    /// openraft calls this only once the snapshot is built or installed, and so durable.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.write("the beginning of the log", move |inner| inner.purge(log_id)).await
    }
}
