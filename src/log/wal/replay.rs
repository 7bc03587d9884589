//! Writes the previous run's entries to their segments. Repeating that changes nothing.

use super::scan::{Contents, Stored, Stream};
use super::writer::{File, Live};
use super::{DIR, Wal, lock};
use crate::env::disk::{Disk, DiskFile, OpenMode};
use crate::env::spawn;
use crate::limits::storage::STORED_BATCH_BYTES_MAX;
use crate::limits::wal::WAL_THREADS;
use crate::log::checkpoint::{read_topic_id, resembles};
use crate::log::durable::{Durable, key_of};
use crate::log::error::Error;
use crate::log::files::{FileKind, copy_range, path_of};
use crate::log::quarantine::Reason;
use crate::log::shared::Shared;
use crate::protocol::records::BatchHeader;
use crate::types::mutant::Planted;
use crate::types::{LeaderEpoch, Offset};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};

/// What replay does to one log.
#[derive(Debug)]
pub(super) struct Plan<'a> {
    pub(super) segment: PathBuf,
    /// The entries that fit the segment, and those after them, which do not.
    pub(super) accepted: &'a [Stored],
    rejected: &'a [Stored],
    /// How far the entries prove that the log was flushed, and the leader epoch there.
    flushed: Option<(Offset, LeaderEpoch)>,
}

impl Plan<'_> {
    /// Adds the entries' evidence, so that recovery reports what is missing below it.
    pub(super) fn raise(&self, durable: Durable) -> Durable {
        match self.flushed {
            Some((flushed, last_epoch)) if flushed > durable.flushed => {
                Durable { flushed, last_epoch, ..durable }
            }
            _ => durable,
        }
    }
}

impl Stream {
    /// Inspects the log in `dir`. `None` if the log or the segment was deleted.
    pub(super) fn plan(&self, disk: &Arc<dyn Disk>, dir: &Path) -> Result<Option<Plan<'_>>, Error> {
        let Some(first) = self.entries.first() else { return Ok(None) };
        let segment = path_of(dir, first.place.segment, FileKind::Log);
        let file = match disk.open(&segment, OpenMode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(Error::io(&segment))?,
        };
        match read_topic_id(disk, dir) {
            Ok(Some(found)) if !resembles(found, self.topic_id) => return Ok(None),
            Ok(_) | Err(Error::Malformed { .. }) => {}
            Err(error) => return Err(error),
        }
        let length = file.len().map_err(Error::io(&segment))?;
        let mut proven = self.entries.len();
        for (index, entry) in self.entries.iter().enumerate() {
            if contradicts(&*file, length, entry).map_err(Error::io(&segment))? {
                proven = index;
                break;
            }
        }
        // A segment that lacks bytes before the first entry may be an older, divergent version.
        let fitting = if first.place.position > length { 0 } else { proven };
        let (accepted, rejected) = self.entries.split_at(fitting);
        let flushed = self.entries[..proven].last().map(|last| (last.place.upto, last.place.epoch));
        Ok(Some(Plan { segment, accepted, rejected, flushed }))
    }
}

/// Whether another intact batch lies in the entry's place. Its cancellation was then lost.
fn contradicts(segment: &dyn DiskFile, length: u64, entry: &Stored) -> io::Result<bool> {
    let (position, mut head) = (entry.place.position, [0; BatchHeader::SIZE]);
    let count = segment.read_at(&mut head, position)?;
    let (Some((crc, epoch)), Ok(found)) = (entry.first_batch, BatchHeader::parse(&head[..count]))
    else {
        return Ok(false);
    };
    let bytes = found.total_bytes();
    let is_same = found.crc == crc && found.leader_epoch <= epoch;
    if is_same || bytes > STORED_BATCH_BYTES_MAX || position + bytes as u64 > length {
        return Ok(false);
    }
    let mut batch = vec![0; bytes];
    segment.read_at(&mut batch, position)?;
    Ok(BatchHeader::parse_checked(&batch).is_ok())
}

type Streams = BTreeMap<String, Stream>;

impl Wal {
    /// Replays the entries of the log `name`, if that has not succeeded yet.
    pub(super) fn replay_log(&self, name: &str) -> Result<(), Error> {
        let mut unreplayed = self.unreplayed()?;
        let streams = unreplayed.get_or_insert_default();
        if let Some(stream) = streams.get(name) {
            self.replay(name, stream)?;
            self.shared()?.durable.sync_if_dirty()?;
            streams.remove(name);
        }
        Ok(())
    }

    /// Replays all entries that have not been yet. A log that fails does not stop the others.
    pub(super) fn replay_all(&self) -> Result<(), Error> {
        let mut unreplayed = self.unreplayed()?;
        let streams = unreplayed.get_or_insert_default();
        if streams.is_empty() {
            return Ok(());
        }
        let (done, failure) = (Mutex::new(Vec::new()), Mutex::new(None));
        let threads = if self.bounds.is_threaded { WAL_THREADS } else { 1 };
        spawn::in_parallel(
            "replay",
            threads,
            streams.iter().collect(),
            |(name, stream)| match self.replay(name, stream) {
                Ok(()) => lock(&done).push(name.clone()),
                Err(error) => *lock(&failure) = Some(error),
            },
        );
        self.shared()?.durable.sync_if_dirty()?;
        let done = std::mem::take(&mut *lock(&done));
        tracing::info!(partitions = done.len(), "replayed the write-ahead log");
        for name in done {
            streams.remove(&name);
        }
        if streams.is_empty() {
            return Ok(());
        }
        let failure = lock(&failure).take();
        Err(failure.unwrap_or_else(|| Error::Failed("its replay panicked".to_owned())))
    }

    fn shared(&self) -> Result<Arc<Shared>, Error> {
        self.shared.upgrade().ok_or(Error::CalledOff)
    }

    /// Reads the files at the first call.
    fn unreplayed(&self) -> Result<MutexGuard<'_, Option<Streams>>, Error> {
        let mut unreplayed = lock(&self.unreplayed);
        if unreplayed.is_some() {
            return Ok(unreplayed);
        }
        let Contents { files, mut streams, corruptions } = Contents::read(&*self.disk, &self.dir)?;
        if self.disk.exists(&self.dir).map_err(Error::io(&self.dir))? {
            // A killed process may have released a file without making that durable.
            self.disk.sync_dir(&self.dir).map_err(Error::io(&self.dir))?;
        }
        for found in corruptions {
            let (path, bytes) = (found.path.display(), found.bytes);
            tracing::error!(%path, ?bytes, "the write-ahead log is corrupt; check the disk");
            let (offsets, cause) =
                (Offset::ZERO..Offset::ZERO, (self.clock.now(), Reason::Corrupt));
            self.shared()?.quarantine.keep(DIR, offsets, cause, &[(&found.file, bytes)])?;
        }
        let generation = streams.values().map(|stream| stream.generation).max().unwrap_or(0);
        self.next_generation.fetch_max(generation + 1, Ordering::Relaxed);
        streams.retain(|_, stream| !stream.entries.is_empty());
        let mut writer = lock(&self.writer);
        let last_file = files.last().map_or(0, |(id, _)| id.sequence);
        (writer.last_named, writer.last_used) = (last_file, last_file);
        let files = files.into_iter().map(|(id, length)| File { id, length, is_reusable: false });
        writer.sealed.extend(files);
        let live = |name: &String| (name.clone(), Live { member: None, last_file });
        writer.live.extend(streams.keys().map(live));
        *unreplayed = Some(streams);
        Ok(unreplayed)
    }

    fn replay(&self, name: &str, stream: &Stream) -> Result<(), Error> {
        let (shared, dir) = (self.shared()?, self.logs_dir.join(name));
        let Some(plan) = stream.plan(&self.disk, &dir)? else { return Ok(()) };
        if let Some((first, last)) = plan.rejected.first().zip(plan.rejected.last()) {
            let offsets = first.place.from..last.place.upto;
            tracing::error!(
                log = name,
                from = %offsets.start,
                upto = %offsets.end,
                "entries of the write-ahead log do not fit their segment; check the disk"
            );
            let pieces: Vec<_> =
                plan.rejected.iter().map(|entry| (&entry.file, entry.bytes.clone())).collect();
            shared.quarantine.keep(name, offsets, (self.clock.now(), Reason::Suspect), &pieces)?;
        }
        // Also what the segment seems to hold: after a failed sync, that may be in memory only.
        let write = || {
            let segment = self.disk.open(&plan.segment, OpenMode::Write)?;
            for entry in plan.accepted.iter().filter(|entry| entry.first_batch.is_some()) {
                copy_range(&*entry.file, entry.bytes.clone(), &*segment, entry.place.position)?;
            }
            if Planted::WalReplayNotSynced.is_active() { Ok(()) } else { segment.sync_data() }
        };
        write().map_err(Error::io(&plan.segment))?;
        if let Some(key) = key_of(Some(stream.topic_id), &dir) {
            shared.durable.update(key, |old| old.map(|old| plan.raise(old)))?;
        }
        Ok(())
    }
}
