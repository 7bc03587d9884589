//! One open log's part in the write-ahead log: which of its bytes are durable only there.
//!
//! An entry is the write-ahead log's copy of the batches of one flush. Each entry has a generation
//! number, and the log cancels all its earlier entries by beginning a new generation.

use super::Wal;
use super::entry::{Entry, EntryLocation};
use crate::durability::barrier::Participant;
use crate::error::{Error, is_postponed};
use crate::state::tail::Batches;
use purlin_base::env::disk::DiskFile;
use purlin_base::env::sync::Mutex;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{Offset, TopicId};
use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};

/// One log's state in the write-ahead log. It is shared by the log, its flush jobs and the
/// background sync, which never takes the log's lock.
#[derive(Debug)]
pub(crate) struct WalMember {
    wal: Weak<Wal>,
    /// The name of the log's directory.
    pub(super) name: String,
    pub(super) topic_id: TopicId,
    /// This lock is held during a sync, because Linux reports a write error to only one of two
    /// concurrent syncs.
    sync_lock: Mutex<()>,
    /// The kind and text of the first error that has failed a sync for good.
    failure: OnceLock<(io::ErrorKind, String)>,
    state: Mutex<State>,
}

/// The part of a member that is behind its lock.
#[derive(Debug)]
struct State {
    /// The generation of new entries, or `None` once the log is gone.
    generation: Option<u64>,
    /// Whether an entry was made since the last cancellation.
    has_entries: bool,
    /// The records that are durable only in the write-ahead log, if there are any.
    unsynced: Option<UnsyncedRange>,
}

/// Records that have entries, but whose segment is not synced. Rolling a segment syncs it, so a log
/// has at most one such range.
#[derive(Debug, Clone)]
struct UnsyncedRange {
    file: Arc<dyn DiskFile>,
    generation: u64,
    from: Offset,
    upto: Offset,
    /// Their positions in the segment.
    bytes: Range<u64>,
}

impl WalMember {
    pub(crate) fn new(wal: &Arc<Wal>, name: &str, topic_id: TopicId) -> Arc<Self> {
        let generation = Some(wal.new_generation());
        Arc::new(Self {
            wal: Arc::downgrade(wal),
            name: name.to_owned(),
            topic_id,
            sync_lock: Mutex::default(),
            failure: OnceLock::new(),
            state: Mutex::new(State { generation, has_entries: false, unsynced: None }),
        })
    }

    pub(crate) fn wal(&self) -> Option<Arc<Wal>> {
        self.wal.upgrade()
    }

    pub(crate) fn belongs_to(&self, wal: &Arc<Wal>) -> bool {
        std::ptr::eq(self.wal.as_ptr(), Arc::as_ptr(wal))
    }

    /// Why a sync of the log's files failed. Such a failure is never cleared.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.get().map(|(_, why)| why.as_str())
    }

    /// The first offset that is not durable in a segment, although it may count as flushed.
    pub(crate) fn unsynced_from(&self) -> Option<Offset> {
        self.state.lock().unsynced.as_ref().map(|unsynced| unsynced.from)
    }

    /// The byte position in the unsynced segment at which the latest entry ends. It is 0 if no
    /// segment is unsynced.
    pub(crate) fn last_entry_end_position(&self) -> u64 {
        self.state.lock().unsynced.as_ref().map_or(0, |unsynced| unsynced.bytes.end)
    }

    /// Makes an entry of `batches`, which were appended to `file` at `location`, and adds them to
    /// the unsynced range. Returns `None` once the log is closed.
    pub(crate) fn entry(
        self: &Arc<Self>,
        file: Arc<dyn DiskFile>,
        location: EntryLocation,
        batches: Batches,
    ) -> Option<Entry> {
        let mut state = self.state.lock();
        let generation = state.generation?;
        let earlier = state.unsynced.as_ref().map(|unsynced| (unsynced.from, unsynced.bytes.start));
        let (from, start) = earlier.unwrap_or((location.from, location.position));
        let end = location.position + batches.iter().map(|batch| batch.len() as u64).sum::<u64>();
        state.unsynced =
            Some(UnsyncedRange { file, generation, from, upto: location.upto, bytes: start..end });
        state.has_entries = true;
        Some(Entry {
            wal_member: Arc::clone(self),
            generation,
            location,
            batches,
            unsynced_bytes: end.saturating_sub(start),
        })
    }

    /// The generation whose entries may still be written.
    pub(super) fn generation(&self) -> Option<u64> {
        self.state.lock().generation
    }

    /// Notes that the log is gone. Its entries stay, and its segment is still synced in the
    /// background.
    pub(crate) fn mark_closed(&self) {
        self.state.lock().generation = None;
    }

    /// Syncs the segment and cancels the entries, including that of a flush in flight.
    pub(crate) fn cancel_entries(&self) -> Result<(), Error> {
        let Some(wal) = self.wal().filter(|_| self.state.lock().has_entries) else { return Ok(()) };
        self.sync_segment().map_err(Error::io(&wal.logs_dir.join(&self.name)))?;
        // A `Mutant` is a deliberate bug that tests turn on, to prove that they would detect it.
        if !Mutant::WalOutlivesTruncation.is_active() {
            self.state.lock().generation = Some(wal.new_generation());
            wal.cancel(&self.name)?;
        }
        self.state.lock().has_entries = false;
        Ok(())
    }

    pub(super) fn sync_segment(&self) -> io::Result<()> {
        self.sync_with(&[], None)
    }

    /// Syncs `files` of the log, and the segment that has entries. `participant` is this log's
    /// place at a barrier that several flushing logs share. With it, the sync begins only once all
    /// of them have written their bytes, so that one commit of the file system's journal serves
    /// all.
    pub(crate) fn sync_with(
        &self,
        files: &[Arc<dyn DiskFile>],
        participant: Option<Participant>,
    ) -> io::Result<()> {
        let _guard = self.sync_lock.lock();
        let unsynced = self.state.lock().unsynced.clone();
        let segment = unsynced.as_ref().map(|unsynced| &unsynced.file);
        let segment = segment
            .filter(|segment_file| !files.iter().any(|file| Arc::ptr_eq(file, segment_file)));
        self.check_no_failed_sync()?;
        let mut files = segment.into_iter().chain(files);
        if participant.is_some() && Mutant::StreamNotSynced.is_active() {
            return self.note_sync(unsynced.clone(), files.try_for_each(|file| file.write_back()));
        }
        let written = match participant.filter(|participant| !participant.is_alone()) {
            Some(participant) => {
                files.clone().try_for_each(|file| file.write_back()).map(|()| participant.wait())
            }
            None => Ok(()),
        };
        let result = written.and_then(|()| files.try_for_each(|file| file.sync_data()));
        self.note_sync(unsynced, result)
    }

    /// Fails if an earlier sync failed while records are durable only in the write-ahead log. After
    /// a failed sync Linux marks the pages clean, so a later sync could succeed without storing
    /// those records in the segment.
    fn check_no_failed_sync(&self) -> io::Result<()> {
        match self.failure.get() {
            Some((kind, why)) if self.unsynced_from().is_some() => {
                Err(io::Error::new(*kind, why.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Records a sync's result. On success, the range `synced` no longer counts as unsynced.
    fn note_sync(&self, synced: Option<UnsyncedRange>, result: io::Result<()>) -> io::Result<()> {
        if let Err(error) = result {
            if !is_postponed(&error) && !Mutant::SyncErrorIgnored.is_active() {
                self.failure.get_or_init(|| (error.kind(), error.to_string()));
            }
            return Err(error);
        }
        let mut state = self.state.lock();
        if let (Some(synced), Some(current)) = (synced, &mut state.unsynced)
            && synced.generation == current.generation
        {
            (current.from, current.bytes.start) = (synced.upto, synced.bytes.end);
            state.unsynced.take_if(|current| current.from >= current.upto);
        }
        Ok(())
    }
}
