//! Verifying and repairing a log that no node has open.

use super::checkpoint::{self, CLEAN_SHUTDOWN, HIGH_WATERMARK, RECOVERY_POINT};
use super::config::LogConfig;
use super::core::{Log, OpenHints};
use super::damage::{Damage, DamageKind, Ledger};
use super::durable::{Durable, key_of};
use super::error::Error;
use super::files::{FileKind, path_of};
use super::open::Listing;
use super::shared::Shared;
use super::survey::{Action, Evidence, Redundancy, Survey};
use super::wal::{self, Contents, Overlay, WalBounds};
use super::walk::Extent;
use crate::env::clock::Clock;
use crate::env::disk::{Disk, DiskFile, OpenMode};
use crate::types::{LeaderEpoch, Offset, TopicPartition};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The state of a log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Inspection {
    pub(crate) start: Offset,
    /// Where the log ends after recovery.
    pub(crate) end: Offset,
    pub(crate) intact_bytes: u64,
    /// An incomplete last write is no damage.
    pub(crate) damage: Vec<Damage>,
}

/// The partition logs of a stopped node.
#[derive(Debug)]
pub(crate) struct OfflineLogs {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    shared: Arc<Shared>,
    partitions: Vec<TopicPartition>,
    flushed: BTreeMap<TopicPartition, Offset>,
    clean_shutdown: bool,
    data_dir: PathBuf,
    /// Emptied by the replay that precedes the first repair.
    wal: Mutex<Contents>,
}

impl OfflineLogs {
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Result<Self, Error> {
        let dir = data_dir.join("logs");
        let entries = disk.list(&dir).map_err(Error::io(&dir))?;
        let dirs = entries.iter().filter(|entry| entry.is_dir);
        // Neither file has a checksum, so the lower offset counts.
        let mut flushed = checkpoint::read_offsets(&disk, &dir, RECOVERY_POINT)?;
        for (name, committed) in checkpoint::read_offsets(&disk, &dir, HIGH_WATERMARK)? {
            flushed.entry(name).and_modify(|offset| *offset = committed.min(*offset));
        }
        Ok(Self {
            shared: Shared::new(Arc::clone(&disk), data_dir),
            wal: Mutex::new(Contents::read(&*disk, &data_dir.join(wal::DIR))?),
            data_dir: data_dir.to_owned(),
            partitions: dirs.filter_map(|entry| TopicPartition::parse(&entry.name)).collect(),
            clean_shutdown: entries.iter().any(|entry| entry.name == CLEAN_SHUTDOWN),
            disk,
            dir,
            flushed,
        })
    }

    pub(crate) fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    fn locate(&self, name: &TopicPartition) -> (PathBuf, OpenHints) {
        let dir = self.dir.join(name.to_string());
        let hints = OpenHints {
            topic_id: checkpoint::read_topic_id(&self.disk, &dir).ok().flatten(),
            flushed_checkpoint: self.flushed.get(name).copied(),
            // Unchecked, it must not delete anything.
            log_start_checkpoint: None,
            clean_shutdown: self.clean_shutdown,
            shared: Some(Arc::clone(&self.shared)),
        };
        (dir, hints)
    }

    /// Reads every batch of a log, as it will be after replay. Changes no file.
    pub(crate) fn inspect(&self, name: &TopicPartition) -> Result<Inspection, Error> {
        let (dir, hints) = self.locate(name);
        let mut durable = self.shared.durable.get(key_of(hints.topic_id, &dir))?;
        let overlay = match self.wal().streams.get(&name.to_string()) {
            Some(stream) => wal::overlaid(&self.disk, &dir, stream, &mut durable)?,
            None => None,
        };
        inspect(&*self.disk, &dir, &hints, durable, overlay.as_ref())
    }

    fn wal(&self) -> MutexGuard<'_, Contents> {
        self.wal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The corrupt byte ranges of the write-ahead log, each with its file.
    pub(crate) fn wal_corruptions(&self) -> Vec<(PathBuf, Range<u64>)> {
        self.wal().corruptions.iter().map(|one| (one.path.clone(), one.bytes.clone())).collect()
    }

    /// Replays the write-ahead log and empties it, as a start does.
    pub(crate) fn replay_wal(&self, clock: Arc<dyn Clock>) -> Result<(), Error> {
        let (env, dirs) = ((Arc::clone(&self.disk), clock), (&*self.data_dir, &*self.dir));
        Arc::clone(&self.shared).with_wal(env, dirs, WalBounds::NODE).clear_wal()?;
        *self.wal() = Contents::default();
        Ok(())
    }

    /// Gives up the damaged ranges of a log.
    pub(crate) fn repair(&self, name: &TopicPartition, clock: Arc<dyn Clock>) -> Result<(), Error> {
        self.replay_wal(Arc::clone(&clock))?;
        let (dir, hints) = self.locate(name);
        // As in the inspection, gaps are allowed.
        let config = LogConfig { compact: true, ..LogConfig::default() };
        let (mut log, _) =
            Log::open_with(Arc::clone(&self.disk), &dir, config, clock, hints, Redundancy::Sole)?;
        log.accept_losses()?;
        log.close().map(drop)
    }
}

/// Reads every batch of the log in `dir`, as its only replica would. Changes no file.
fn inspect(
    disk: &dyn Disk,
    dir: &Path,
    hints: &OpenHints,
    durable: Option<Durable>,
    overlay: Option<&Overlay>,
) -> Result<Inspection, Error> {
    // The topic's settings are not known here, so gaps are allowed.
    let evidence = Evidence::new(hints, durable, Redundancy::Sole, true);
    let listing = Listing::read(disk, dir)?;
    let recorded_start = super::open::recorded_start(hints, durable);
    let first = listing.bases.first().copied().unwrap_or(recorded_start);
    let start = recorded_start.max(listing.missing_first(hints, durable, false).unwrap_or(first));
    let mut survey = Survey::starting_at(first);
    for (place, base) in listing.bases.iter().copied().enumerate() {
        if !survey.covers(base) {
            let path = path_of(dir, base, FileKind::Log);
            let end = evidence.end(listing.bases.get(place + 1).copied());
            let mut read = |file: &dyn DiskFile| {
                survey.read(file, Extent { base, size: file.len()?, end }, None, |_| {})
            };
            match overlay.filter(|overlay| overlay.path == path) {
                Some(overlay) => read(overlay),
                None => disk.open(&path, OpenMode::Read).and_then(|file| read(&*file)),
            }
            .map_err(Error::io(&path))?;
        }
    }
    let intact_bytes = survey.intact_bytes;
    let plan = survey.decide(&evidence);
    let mut damage = vec![Damage { from: start, upto: first, kind: DamageKind::Corrupt }];
    for (finding, action) in plan.actions {
        let kind = match action {
            Action::Isolate => DamageKind::Corrupt,
            Action::Skip(kind) => kind,
            Action::Trim | Action::Truncate => continue,
        };
        let offsets = finding.hole.offsets;
        damage.push(Damage { from: offsets.start.max(start), upto: offsets.end, kind });
    }
    let mut ledger = Ledger::read(disk, dir)?;
    if let Some(missing) = plan.missing {
        ledger.add_missing(missing);
    }
    let end = plan.end.max(start);
    damage.extend(ledger.missing.map(|missing| Damage { from: end, ..missing }));
    damage.retain(|damage| damage.from < damage.upto);
    Ok(Inspection { start, end, intact_bytes, damage })
}

impl Log {
    pub(super) fn scrub_all(&mut self) -> Result<(), Error> {
        let mut next = Some(self.start);
        while let Some(offset) = next {
            let mut job = self.start_scrub(offset);
            job.run(&mut |_| true)?;
            self.finish_scrub(&job)?;
            next = job.next();
        }
        Ok(())
    }

    /// Verifies every segment, and gives up all damaged ranges: readers skip them from now on.
    pub(super) fn accept_losses(&mut self) -> Result<(), Error> {
        self.scrub_all()?;
        for hole in self.holes().collect::<Vec<_>>() {
            self.skip_hole(hole.from, true)?;
        }
        self.skip_missing_tail(self.latest_epoch().unwrap_or(LeaderEpoch::NONE))?;
        self.flush_now()?;
        self.settle_damage()
    }
}
