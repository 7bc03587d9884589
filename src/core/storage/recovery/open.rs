//! Opening a log: its identity, its list of segments and its start. [`super::run`] finds its end.
//!
//! A corrupt index, snapshot or checkpoint never keeps a log from opening.
//!
//! `durable-offsets` is the checksummed file that records each log's start and flushed offset.

use super::epoch_reader::ContradictedEpochs;
use super::hints::{OpenHints, RecoveryReport, Redundancy};
use super::old_logs;
use super::plan::Evidence;
use crate::checkpoint;
use crate::compact::finish_interrupted_replacements;
use crate::config::LogConfig;
use crate::directory::listing::Listing;
use crate::directory::log_dir::LogDir;
use crate::directory::quarantine::Reason;
use crate::directory::shared::SharedResources;
use crate::directory::wal::WalMember;
use crate::directory::walk::{Hole, OffsetGaps};
use crate::durability::offsets::{DurableOffsets, partition_id_of};
use crate::error::{Error, ignore_disk_full};
use crate::file::access::{FileKind, parse_name};
use crate::local::log::Log;
use crate::segments::ledger::{CorruptionKind, CorruptionLedger};
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use crate::state::divergence::Divergence;
use crate::state::epochs::Epochs;
use crate::state::producers::Producers;
use crate::state::tail::Tail;
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{Offset, TopicId};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

/// The suffixes of temporary files that an earlier process may have left.
const LEFTOVER_SUFFIXES: [&str; 3] = [".tmp", ".deleted", ".cleaned"];

impl Listing {
    /// Detects a lost first segment, and returns its base offset. If it is unclear whether
    /// retention removed the segment, it counts as lost only if the partition has other replicas
    /// (`has_peers`). If a real loss were taken for retention, this replica could become leader
    /// with too high a log start, and the intact replicas would delete their records below it.
    pub(crate) fn lost_first_segment(
        &self,
        hints: &OpenHints,
        durable: Option<DurableOffsets>,
        has_peers: bool,
    ) -> Option<Offset> {
        let first = *self.bases.first()?;
        let start =
            recorded_start(hints, durable).max(hints.log_start_checkpoint.unwrap_or_default());
        let base = match durable {
            _ if first <= start => None,
            Some(durable) => (has_peers || durable.flushed > start).then_some(durable.first_base),
            // The log has no entry in `durable-offsets`, but a power loss may have undone a
            // recently written entry. So the recorded start or a leftover index file counts as
            // evidence of a lost segment.
            None if has_peers => Some(self.offsets_of(FileKind::Index).fold(start, Ord::min)),
            // A leftover index file shows a loss only after a clean stop. After a crash, retention
            // may have deleted the segment since the log start checkpoint was last written.
            None => self.offsets_of(FileKind::Index).next().filter(|_| hints.clean_shutdown),
        };
        base.filter(|base| *base < first).map(|base| base.max(first.plus(-i64::from(i32::MAX))))
    }
}

/// The stored log start offset. It comes from `durable-offsets`, which has a checksum, or else from
/// the log start checkpoint.
pub(crate) fn recorded_start(hints: &OpenHints, durable: Option<DurableOffsets>) -> Offset {
    let start = durable.map(|durable| durable.start).or(hints.log_start_checkpoint);
    start.unwrap_or_default().max(Offset::ZERO)
}

impl Log {
    /// Opens the log in `dir`, which is made if it is missing, and recovers what a crash left.
    ///
    /// # Errors
    /// When the disk refuses, or `dir` belongs to another topic id.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        config: LogConfig,
        clock: Arc<dyn Clock>,
        hints: OpenHints,
    ) -> Result<(Self, RecoveryReport), Error> {
        let parent = dir.parent().unwrap_or(Path::new("."));
        let private = || SharedResources::with_basic_layout(Arc::clone(&disk), parent);
        let shared = hints.shared.clone().unwrap_or_else(private);
        let partition_id = partition_id_of(hints.topic_id, dir);
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let mut wal_member = None;
        if let (Some(wal), Some(id)) = (shared.wal.get(), partition_id) {
            wal.prepare_open(&name)?;
            wal_member = Some(WalMember::new(wal, &name, id.topic_id));
        }
        let is_new = !disk.exists(dir).map_err(Error::io(dir))?;
        if is_new {
            disk.create_dir_all(dir).map_err(Error::io(dir))?;
        }
        let durable = shared.durable.get(partition_id)?;
        let offset_gaps = match hints.redundancy {
            Redundancy::Sole | Redundancy::Replicated if !config.compact => OffsetGaps::Impossible,
            // The full layout adds Purlin's own files, such as gap indexes, to Kafka's.
            Redundancy::Replicated if partition_id.is_some() && shared.has_full_layout() => {
                OffsetGaps::InGapIndex
            }
            _ => OffsetGaps::Possible,
        };
        let evidence = Evidence::new(&hints, durable, offset_gaps);
        let corruption = CorruptionLedger::read(&shared, &*disk, dir)?;
        let path = dir.to_owned();
        let has_peers = hints.redundancy == Redundancy::Replicated;
        let log = Self {
            dir: LogDir {
                disk,
                path,
                clock,
                shared,
                partition_id,
                has_peers,
                failure: Default::default(),
            },
            config,
            segments: Segments::new(recorded_start(&hints, durable)),
            epochs: Epochs::default(),
            producers: Producers::default(),
            tail: Arc::new(Tail::default()),
            readers: Arc::default(),
            rewrites: Default::default(),
            unsynced: Default::default(),
            divergence: Divergence::default(),
            checkpoints: Default::default(),
            corruption,
            txn_provenance: Default::default(),
            compacted: Default::default(),
            replacement: Default::default(),
            wal_member,
            observed_times: Default::default(),
        };
        let contradicted = ContradictedEpochs::default();
        Recovery { log, hints, durable, evidence, contradicted, report: RecoveryReport::default() }
            .run(is_new, parent)
    }
}

fn log_name(base: Offset) -> String {
    segment_file_name(base, FileKind::Log)
}

fn segment_file_name(base: Offset, kind: FileKind) -> String {
    format!("{:020}{}", base.0, kind.suffix())
}

/// A log that is being opened, with what only its recovery needs.
pub(crate) struct Recovery {
    pub(crate) log: Log,
    pub(crate) hints: OpenHints,
    /// The log's entry in `durable-offsets` before the recovery.
    pub(crate) durable: Option<DurableOffsets>,
    /// What is known about the log apart from its files, against which recovery checks its batches.
    pub(crate) evidence: Evidence,
    /// The leader epochs of a checkpoint that recovery discarded, because the batches contradict
    /// it.
    pub(crate) contradicted: ContradictedEpochs,
    pub(crate) report: RecoveryReport,
}

impl Recovery {
    fn run(mut self, is_new: bool, parent: &Path) -> Result<(Log, RecoveryReport), Error> {
        let unwritten_id = self.check_identity()?;
        let swap_markers = finish_interrupted_replacements(&*self.log.dir.disk, &self.log.dir)?;
        let listing = Listing::read(&*self.log.dir.disk, &self.log.dir)?;
        let predates_durable_offsets = listing.names.contains(old_logs::MARK);
        self.load_segments(listing, predates_durable_offsets)?;
        let has_txn_checksums = self.has_txn_checksums()?;
        let partition_id = self.log.dir.partition_id;
        let starts = self.log.dir.shared.epoch_starts.of(partition_id)?;
        self.recover()?;
        let diverges_at = self.durable.and_then(|durable| self.divergence_offset(durable, &starts));
        self.log.divergence = Divergence::new(diverges_at);
        self.log.dir.shared.epoch_starts.remove_from(partition_id, self.log.segments.end())?;
        if partition_id.is_some() && self.log.dir.has_full_layout() {
            ignore_disk_full(self.log.dir.shared.epoch_starts.prepare())?;
        }
        if !has_txn_checksums {
            self.rebuild_unverified_txn_indexes()?;
        }
        self.apply_log_start()?;
        self.prove_epochs(&starts);
        self.log.segments.active().load_for_writing()?;
        self.remove_stray_snapshots()?;
        let Self { mut log, hints, mut report, .. } = self;
        // A new log's files are all created before the first sync. File systems commit earlier
        // changes along with a sync, so the later syncs have nothing to wait for.
        if let Some(id) = unwritten_id {
            checkpoint::write_topic_id(&*log.dir.disk, &log.dir, id)?;
        }
        log.flushing().flush_now()?;
        // The parent directory is synced for an existing empty log too, because an earlier attempt
        // to create it may have ended before that sync.
        if is_new || (log.segments.end() == Offset::ZERO && !hints.clean_shutdown) {
            log.dir.disk.sync_dir(parent).map_err(Error::io(parent))?;
        }
        log.dir.require_order(log.segments.finish_recovery())?;
        for swap_marker in swap_markers {
            log.dir.disk.remove_file(&swap_marker).map_err(Error::io(&swap_marker))?;
        }
        // A checkpoint is written now. Otherwise the recovery point would move back, and records
        // above it could be lost unnoticed.
        ignore_disk_full(log.checkpointer().checkpoint())?;
        log.editor().prune_corruption_ledger()?;
        log.durability().record_flushed();
        if predates_durable_offsets && log.dir.has_full_layout() {
            ignore_disk_full(old_logs::remove_mark(&log.dir))?;
        }
        report.corrupt_from = log.corrupt_ranges().first_offset();
        report.lost_flushed |= log
            .corrupt_ranges()
            .missing_tail()
            .is_some_and(|tail| tail.kind == CorruptionKind::Corrupt);
        if report.truncated_bytes > 0 || report.removed_segments > 0 || report.corrupt_batches > 0 {
            purlin_base::warn!(
                dir = %log.dir.display(),
                truncated_bytes = report.truncated_bytes,
                removed_segments = report.removed_segments,
                corrupt_batches = report.corrupt_batches,
                "recovered a log"
            );
        }
        Ok((log, report))
    }

    /// Checks that the directory belongs to the expected topic. Returns the topic's id if it has to
    /// be written.
    fn check_identity(&self) -> Result<Option<TopicId>, Error> {
        let Some(wanted) = self.hints.topic_id else {
            return Ok(None);
        };
        match checkpoint::read_topic_id(&self.log.dir.disk, &self.log.dir) {
            Ok(Some(found)) if found == wanted => Ok(None),
            Ok(Some(found)) => Err(Error::Malformed {
                path: self.log.dir.join(checkpoint::PARTITION_METADATA),
                what: format!("topic id {found} is there, {wanted} was expected"),
            }),
            // The file is missing, or was torn by a crash while it was new, so the id from the
            // cluster's metadata is written.
            Ok(None) | Err(Error::Malformed { .. }) => Ok(Some(wanted)),
            Err(error) => Err(error),
        }
    }

    /// Removes leftover files, opens the listed segments and rebuilds missing indexes.
    /// `predates_durable_offsets` says that the log is marked as older than that file.
    fn load_segments(
        &mut self,
        listing: Listing,
        predates_durable_offsets: bool,
    ) -> Result<(), Error> {
        // Only a log that records its start before each deletion can tell retention from a loss.
        let records_start = self.log.dir.has_full_layout() && !predates_durable_offsets;
        let has_peers = self.evidence.redundancy == Redundancy::Replicated && records_start;
        let lost_first_segment = listing.lost_first_segment(&self.hints, self.durable, has_peers);
        let Listing { names, bases } = listing;
        for name in &names {
            match parse_name(name) {
                Some((_, FileKind::Log | FileKind::Snapshot)) => {}
                Some((base, _)) if Some(base) == lost_first_segment => {}
                Some((base, _)) if !names.contains(&log_name(base)) => {
                    self.remove_file_named(name)?
                }
                Some(_) => {}
                None if LEFTOVER_SUFFIXES.iter().any(|end| name.ends_with(end)) => {
                    self.remove_file_named(name)?
                }
                None => {}
            }
        }
        let now = self.log.dir.clock.now();
        let interval = u64::from(self.log.config.index_interval_bytes);
        for (segment_index, base) in bases.into_iter().enumerate() {
            let segment = Segment::load_existing(&self.log.dir, base, now)?;
            self.log.dir.require_order(self.log.segments.insert(segment_index, segment))?;
        }
        for segment in self.log.segments.iter_mut() {
            let has = |kind| names.contains(&segment_file_name(segment.base(), kind));
            segment.files.set_has_gap_index(has(FileKind::GapIndex));
            if !has(FileKind::Index) || !has(FileKind::TimeIndex) {
                self.report.rebuilt_files += 2;
                self.log.unsynced.note_dir_change();
                if let Err(error) = segment.rebuild_indexes(interval) {
                    segment.files.mark_indexes_suspect(&error.to_string());
                }
            }
        }
        if self.log.segments.is_empty() {
            let start = self.log.segments.start();
            self.log.editor().insert_segment(0, start)?;
        }
        if let Some(base) = lost_first_segment {
            let offsets = base..self.log.segments[0].base();
            self.log.editor().insert_segment(0, base)?;
            let hole = Hole { bytes: 0..0, offsets, has_placeholder: false };
            ignore_disk_full(self.log.editor().isolate(base, &hole, Reason::Corrupt))?;
        }
        self.log.segments.clamp_start();
        if let Some(from) = self.log.corruption.reported() {
            self.log.corruption.report(from.max(self.log.segments.start()));
        }
        Ok(())
    }

    fn remove_file_named(&mut self, name: &str) -> Result<(), Error> {
        let path = self.log.dir.join(name);
        self.log.unsynced.note_dir_change();
        self.log.dir.disk.remove_file(&path).map_err(Error::io(&path))
    }

    /// Removes the producer snapshots that earlier stops wrote in the middle of segments. The
    /// newest snapshot and those at segment starts stay.
    fn remove_stray_snapshots(&self) -> Result<(), Error> {
        let newest = self.log.dir.snapshot_offsets()?.last().copied();
        let bases: BTreeSet<Offset> = self.log.segments.iter().map(Segment::base).collect_tree();
        self.log.dir.remove_snapshots(|offset| Some(offset) != newest && !bases.contains(&offset))
    }

    fn apply_log_start(&mut self) -> Result<(), Error> {
        if self.log.segments.start() > self.log.segments.end() {
            let start = self.log.segments.start();
            self.log.reset_to(start)?;
        }
        self.log.epochs.truncate_from_start(self.log.segments.start());
        self.log.durability().raise_durable_start(self.log.segments.start())
    }
}
