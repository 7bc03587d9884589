//! Verifying and repairing a log that no node has open.
//!
//! Besides the segments, it uses the node's write-ahead log, whose replay may add batches to them,
//! and `durable-offsets`, the file that records how far each log was flushed.

use crate::checkpoint::{self, CLEAN_SHUTDOWN, HIGH_WATERMARK, RECOVERY_POINT};
use crate::config::LogConfig;
use crate::directory::gap_index::GapIndex;
use crate::directory::listing::{Listing, is_renamed_for_removal};
use crate::directory::shared::SharedResources;
use crate::directory::wal::{self, Contents, Overlay, WalBounds};
use crate::directory::walk::{Extent, OffsetGaps};
use crate::durability::offsets::{DurableOffsets, partition_id_of};
use crate::error::Error;
use crate::file::access::{FileKind, copy_range, parse_name, path_of};
use crate::file::read_only::ReadOnly;
use crate::file::unreadable::BadBlocks;
use crate::local::log::Log;
use crate::recovery::hints::{OpenHints, Redundancy};
use crate::recovery::plan::{Action, Evidence, RecoveryScan};
use crate::segments::ledger::{CorruptRange, CorruptionKind, CorruptionLedger};
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The state of a log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    pub start: Offset,
    /// Where the log ends after recovery.
    pub end: Offset,
    /// The size of the batches that passed their checks.
    pub intact_bytes: u64,
    /// The corrupt ranges. An incomplete last write does not count as one.
    pub corruption: Vec<CorruptRange>,
    /// Whether the directory is gone.
    pub is_missing: bool,
    /// The segments that have disk blocks which cannot be read.
    unreadable_segments: Vec<PathBuf>,
}

/// The partition logs of a stopped node.
#[derive(Debug)]
pub struct OfflineLogs {
    disk: Arc<dyn Disk>,
    /// The directory `logs` within `data_dir`.
    dir: PathBuf,
    /// What all logs of the node share, such as `durable-offsets`.
    shared: Arc<SharedResources>,
    /// All partitions, including those in `missing`.
    partitions: Vec<TopicPartition>,
    /// The partitions without a directory, each with its topic id if that is known.
    missing: BTreeMap<TopicPartition, Option<TopicId>>,
    /// The partitions without a directory whose topic name is unknown. `durable-offsets` lists them
    /// by topic id.
    unnamed: Vec<PartitionId>,
    /// For each partition, the offset below which the checkpoint files say that it was flushed.
    flushed: BTreeMap<TopicPartition, Offset>,
    /// Whether the node left the marker file of a clean shutdown.
    clean_shutdown: bool,
    data_dir: PathBuf,
    /// The contents of the write-ahead log. The replay before the first repair empties them.
    wal: Mutex<Contents>,
}

impl OfflineLogs {
    pub fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Result<Self, Error> {
        let dir = data_dir.join("logs");
        let entries = disk.list(&dir).map_err(Error::io(&dir))?;
        let dirs = entries.iter().filter(|entry| entry.is_dir);
        // Neither checkpoint file has a checksum, and a corrupt offset that is too high would make
        // an intact log seem to have lost records. So the lower of the recovery point and the high
        // watermark counts as flushed.
        let mut flushed = checkpoint::read_offsets(&disk, &dir, RECOVERY_POINT)?;
        for (name, committed) in checkpoint::read_offsets(&disk, &dir, HIGH_WATERMARK)? {
            flushed.entry(name).and_modify(|offset| *offset = committed.min(*offset));
        }
        let mut logs = Self {
            missing: BTreeMap::new(),
            unnamed: Vec::new(),
            shared: SharedResources::with_basic_layout(Arc::clone(&disk), data_dir),
            wal: Mutex::new(Contents::read(&*disk, &data_dir.join(wal::DIR))?),
            data_dir: data_dir.to_owned(),
            partitions: dirs.filter_map(|entry| TopicPartition::parse(&entry.name)).collect(),
            clean_shutdown: entries.iter().any(|entry| entry.name == CLEAN_SHUTDOWN),
            disk,
            dir,
            flushed,
        };
        logs.find_missing()?;
        Ok(logs)
    }

    /// Finds the replicas whose directory is lost. A node drops a replica from its checkpoints and
    /// from `durable-offsets` before it removes the directory on purpose, so a replica that is
    /// still listed there should have one.
    fn find_missing(&mut self) -> Result<(), Error> {
        let id_of =
            |name: &TopicPartition| Some((self.dir_and_hints(name).1.topic_id?, name.clone()));
        let identified: Vec<_> = self.partitions.iter().filter_map(id_of).collect();
        let mut topics: BTreeMap<_, _> =
            identified.iter().map(|(id, name)| (*id, name.topic.clone())).collect_tree();
        for (name, log_entries) in &self.wal.lock().entries_by_log {
            topics
                .extend(TopicPartition::parse(name).map(|name| (log_entries.topic_id, name.topic)));
        }
        let present: BTreeSet<_> = self.partitions.iter().cloned().collect_tree();
        let known: BTreeSet<_> = identified
            .iter()
            .map(|(id, name)| PartitionId::new(*id, name.partition))
            .collect_tree();
        let checkpointed = self.flushed.iter().filter(|(name, _)| !present.contains(*name));
        let mut checkpointed: BTreeMap<_, _> = checkpointed.collect_tree();
        let mut unnamed = Vec::new();
        let entries = self.shared.durable.entries(..)?;
        for (partition_id, entry) in entries.iter().copied() {
            if known.contains(&partition_id) {
                continue;
            }
            let name = topics
                .get(&partition_id.topic_id)
                .map(|topic| TopicPartition::new(topic.clone(), partition_id.partition));
            if is_renamed_for_removal(&*self.disk, &self.dir, partition_id)? {
                checkpointed.retain(|listed, _| listed.partition != partition_id.partition);
            } else if let Some(name) = name {
                checkpointed.remove(&name);
                if !present.contains(&name) {
                    self.missing.insert(name, Some(partition_id.topic_id));
                }
            } else {
                unnamed.push((partition_id, entry));
            }
        }
        for (&name, &flushed) in &checkpointed {
            // An entry of `durable-offsets` has a topic id but no topic name. It is matched to a
            // checkpointed partition only if each is the only one with that partition index.
            let fits = |(partition_id, _): &(PartitionId, DurableOffsets)| {
                partition_id.partition == name.partition
            };
            let is_unambiguous = unnamed.iter().filter(|entry| fits(entry)).count() == 1
                && checkpointed.keys().filter(|listed| listed.partition == name.partition).count()
                    == 1;
            let id = unnamed
                .iter()
                .find(|entry| is_unambiguous && fits(entry))
                .map(|(partition_id, _)| partition_id.topic_id);
            if id.is_some() || *flushed > Offset::ZERO {
                self.missing.insert(name.clone(), id);
            }
        }
        // An unmatched entry may belong to a directory whose topic id is unknown because its
        // `partition.metadata` is corrupt. Such an entry is not reported as missing.
        let named: BTreeSet<_> = identified.iter().map(|(_, name)| name).collect_tree();
        let stored: BTreeSet<_> =
            entries.iter().map(|(partition_id, _)| *partition_id).collect_tree();
        let unmatched = identified
            .iter()
            .filter(|(id, name)| !stored.contains(&PartitionId::new(*id, name.partition)));
        let unconfirmed = present.iter().filter(|name| !named.contains(name));
        let explained: BTreeSet<_> = (unconfirmed.chain(unmatched.map(|(_, name)| name)))
            .chain(self.missing.keys())
            .map(|name| name.partition)
            .collect_tree();
        unnamed.retain(|(partition_id, entry)| {
            entry.flushed > entry.start && !explained.contains(&partition_id.partition)
        });
        self.unnamed = unnamed.into_iter().map(|(partition_id, _)| partition_id).collect();
        self.partitions.extend(self.missing.keys().cloned());
        Ok(())
    }

    /// The replicas that have lost their directory, and whose topic no file names.
    pub fn missing_without_topic_name(&self) -> &[PartitionId] {
        &self.unnamed
    }

    pub fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    /// The directory of a partition's log, and the hints with which to open it.
    fn dir_and_hints(&self, name: &TopicPartition) -> (PathBuf, OpenHints) {
        let dir = self.dir.join(name.to_string());
        let hints = OpenHints {
            topic_id: match self.missing.get(name) {
                Some(id) => *id,
                None => checkpoint::read_topic_id(&self.disk, &dir).ok().flatten(),
            },
            flushed_checkpoint: self.flushed.get(name).copied(),
            // The log start checkpoint is left out, because it has no checksum, and a wrong value
            // would delete records.
            log_start_checkpoint: None,
            clean_shutdown: self.clean_shutdown,
            shared: Some(Arc::clone(&self.shared)),
            redundancy: Redundancy::Sole,
        };
        (dir, hints)
    }

    /// Reads every batch of a log, as it will be after replay. Changes no file.
    pub fn inspect(&self, name: &TopicPartition) -> Result<Inspection, Error> {
        let (dir, hints) = self.dir_and_hints(name);
        let mut durable = self.shared.durable.get(partition_id_of(hints.topic_id, &dir))?;
        let overlay = match self.wal.lock().entries_by_log.get(&name.to_string()) {
            Some(log_entries) => wal::overlaid(&self.disk, &dir, log_entries, &mut durable)?,
            None => None,
        };
        let inspection = inspect(&self.shared, &*self.disk, &dir, &hints, durable, overlay)?;
        Ok(Inspection { is_missing: self.missing.contains_key(name), ..inspection })
    }

    /// The corrupt byte ranges of the write-ahead log, each with its file.
    pub fn wal_corruptions(&self) -> Vec<(PathBuf, Range<u64>)> {
        self.wal
            .lock()
            .corruptions
            .iter()
            .map(|corruption| (corruption.path.clone(), corruption.bytes.clone()))
            .collect()
    }

    /// Replays the write-ahead log and empties it, as a start does.
    pub fn replay_wal(&self, clock: Arc<dyn Clock>) -> Result<(), Error> {
        let env = (Arc::clone(&self.disk), clock);
        let dirs = (&*self.data_dir, &*self.dir);
        Arc::clone(&self.shared).with_wal(env, dirs, WalBounds::NODE).clear_wal()?;
        *self.wal.lock() = Contents::default();
        Ok(())
    }

    /// Records the corrupt ranges of a log as lost, so that readers skip them.
    pub fn repair(&self, name: &TopicPartition, clock: Arc<dyn Clock>) -> Result<(), Error> {
        self.replay_wal(Arc::clone(&clock))?;
        for path in self.inspect(name)?.unreadable_segments {
            self.replace_with_readable_copy(&path).map_err(Error::io(&path))?;
        }
        let (dir, hints) = self.dir_and_hints(name);
        // The topic's settings are unknown, so the log is opened as compacted. That allows gaps in
        // its offsets, as `inspect` does.
        let config = LogConfig { compact: true, ..LogConfig::default() };
        let (mut log, _) = Log::open(Arc::clone(&self.disk), &dir, config, clock, hints)?;
        log.accept_losses()?;
        log.close().map(drop)
    }

    /// Replaces a segment that has unreadable disk blocks with a readable copy. Those blocks hold
    /// `0xff` in the copy, and so count as ordinary corruption.
    fn replace_with_readable_copy(&self, path: &Path) -> io::Result<()> {
        let source = self.disk.open(path, OpenMode::Read)?;
        let source = BadBlocks::new(path.to_owned(), Arc::default()).mask(source);
        let temporary = path.with_extension("tmp");
        let copy = self.disk.open(&temporary, OpenMode::CreateOrTruncate)?;
        copy_range(&*source, 0..source.len()?, &*copy, 0)?;
        copy.sync_data()?;
        self.disk.rename(&temporary, path)?;
        self.disk.sync_dir(path.parent().unwrap_or(&self.dir))
    }
}

/// Reads every batch of the log in `dir`, as its only replica would. Changes no file.
fn inspect(
    shared: &SharedResources,
    disk: &dyn Disk,
    dir: &Path,
    hints: &OpenHints,
    durable: Option<DurableOffsets>,
    overlay: Option<Overlay>,
) -> Result<Inspection, Error> {
    // The topic's settings are not known here, so gaps are allowed.
    let evidence = Evidence::new(hints, durable, OffsetGaps::Possible);
    // The overlay is one segment as it will be after the write-ahead log is replayed. It is read in
    // place of the stored file, which may not exist yet.
    let mut listing = Listing::read(disk, dir)?;
    let overlaid =
        overlay.as_ref().and_then(|overlay| parse_name(overlay.path.file_name()?.to_str()?));
    if let Some((base, _)) = overlaid
        && let Err(segment_index) = listing.bases.binary_search(&base)
    {
        listing.bases.insert(segment_index, base);
    }
    let overlay = overlay
        .map(|overlay| (overlay.path.clone(), Arc::new(ReadOnly(overlay)) as Arc<dyn DiskFile>));
    let mut unreadable_segments = Vec::new();
    let recorded_start = crate::recovery::open::recorded_start(hints, durable);
    let first = listing.bases.first().copied().unwrap_or(recorded_start);
    let start =
        recorded_start.max(listing.lost_first_segment(hints, durable, false).unwrap_or(first));
    let mut scan = RecoveryScan::starting_at(first);
    for (segment_index, base) in listing.bases.iter().copied().enumerate() {
        if !scan.covers(base) {
            let path = path_of(dir, base, FileKind::Log);
            let end = evidence.end(listing.bases.get(segment_index + 1).copied());
            let file = match &overlay {
                Some((overlaid, file)) if *overlaid == path => Arc::clone(file),
                _ => disk.open(&path, OpenMode::Read).map_err(Error::io(&path))?,
            };
            let bad_blocks = BadBlocks::new(path.clone(), Arc::default());
            let extent = Extent { base, size: file.len().map_err(Error::io(&path))?, end };
            let gaps = disk.open(&path_of(dir, base, FileKind::GapIndex), OpenMode::Read);
            scan.read(&*bad_blocks.mask(file), GapIndex::new(gaps.ok()), extent, None, |_| {})
                .map_err(Error::io(&path))?;
            unreadable_segments.extend((!bad_blocks.is_empty()).then_some(path));
        }
    }
    let intact_bytes = scan.intact_bytes;
    let plan = scan.decide(&evidence);
    let mut corruption =
        vec![CorruptRange { from: start, upto: first, kind: CorruptionKind::Corrupt }];
    for (segment_hole, action) in plan.actions {
        let kind = match action {
            Action::Isolate => CorruptionKind::Corrupt,
            Action::Skip(kind) => kind,
            Action::Trim | Action::Truncate => continue,
        };
        let offsets = segment_hole.hole.offsets;
        corruption.push(CorruptRange { from: offsets.start.max(start), upto: offsets.end, kind });
    }
    // The ledger is the log's stored record of its known corruption.
    let mut ledger = CorruptionLedger::read(shared, disk, dir)?;
    if let Some(missing) = plan.missing {
        ledger.add_missing(missing);
    }
    let end = plan.end.max(start);
    corruption.extend(ledger.missing().map(|missing| CorruptRange { from: end, ..missing }));
    corruption.retain(|corruption| corruption.from < corruption.upto);
    Ok(Inspection { start, end, intact_bytes, corruption, is_missing: false, unreadable_segments })
}

impl Inspection {
    /// Whether a repair would change nothing.
    pub fn is_intact(&self) -> bool {
        self.corruption.is_empty() && !self.is_missing && self.unreadable_segments.is_empty()
    }
}

impl Log {
    /// Verifies every segment, and records all corrupt ranges as lost: readers skip them from now
    /// on.
    pub(crate) fn accept_losses(&mut self) -> Result<(), Error> {
        self.repairer().scrub_all()?;
        for hole in self.corrupt_ranges().holes().collect::<Vec<_>>() {
            self.repairer().skip_hole(hole.from, true)?;
        }
        self.skip_missing_tail(self.epochs.latest().unwrap_or(LeaderEpoch::NONE))?;
        self.flushing().flush_now()?;
        self.editor().prune_corruption_ledger()
    }
}
