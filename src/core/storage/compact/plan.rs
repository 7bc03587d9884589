//! Plans a round of compaction under the log's lock, so that the round itself can run without the
//! lock. A *round* is one pass of compaction over one log. `stable` is the log's last stable
//! offset.

use super::filter::AbortedTransactions;
use super::{CompactionLimits, Dirtiness};
use crate::config::LogConfig;
use crate::directory::log_dir::LogDir;
use crate::directory::segment_files::SegmentFiles;
use crate::directory::shared::SharedResources;
use crate::error::Error;
use crate::local::log::Log;
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use crate::state::compaction::CompactionProgress;
use crate::state::epochs::Epochs;
use crate::state::producers::Producers;
use crate::state::rewrite_counter::{RewriteCounter, RewriteWatch};
use purlin_base::env::disk::Disk;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use std::path::PathBuf;
use std::sync::Arc;

/// One segment as it was when the round was planned.
#[derive(Debug, Clone)]
pub(super) struct SourceSegment {
    pub(super) files: Arc<SegmentFiles>,
    pub(super) size: u64,
    /// Where the next segment begins.
    pub(super) end: Offset,
    pub(super) created: TimestampMs,
}

/// Everything that a round needs to know of its log.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) dir: PathBuf,
    pub(super) disk: Arc<dyn Disk>,
    /// The resources that all logs of the node share.
    pub(super) shared: Arc<SharedResources>,
    /// The segments to compact, from the log's first on.
    pub(super) sources: Vec<SourceSegment>,
    /// Before this offset the log is compacted.
    pub(super) first_dirty: Offset,
    /// Whether `first_dirty` is only a hint, which may be wrong. It comes from a checkpoint file
    /// until a round has finished in this process.
    pub(super) is_hint: bool,
    /// Whether the round skips the log's first segments. It then removes no tombstone or marker,
    /// and does not advance the compacted offset.
    pub(super) is_partial: bool,
    pub(super) segment_bytes: u64,
    pub(super) index_interval_bytes: u64,
    pub(super) delete_retention_ms: i64,
    /// The time against which expiry is checked. If the node's clock may be ahead, this time is
    /// earlier than the clock's.
    pub(super) now: TimestampMs,
    /// The log's producer state when the round was planned.
    pub(super) producers: Producers,
    /// The log's leader epochs when the round was planned.
    pub(super) epochs: Epochs,
    /// The leader epochs with their start offsets. A batch whose epoch disagrees with this list
    /// counts as corrupt. The list is empty if the partition has no other replicas.
    pub(super) required_epochs: Vec<(LeaderEpoch, Offset)>,
    /// Records before this offset are committed and flushed.
    pub(super) committed_upto: Offset,
    /// The aborted transactions within `sources`.
    pub(super) aborted: AbortedTransactions,
    /// Detects that the log's segments were rewritten after the round was planned.
    pub(super) rewrites: RewriteWatch,
}

impl Plan {
    /// Makes the round skip at least the first `count` segments. `None` if none remains.
    pub(super) fn skip_first_segments(mut self, count: usize) -> Option<Self> {
        if count > 0 {
            // The round must not begin inside an aborted transaction. It would see the abort marker
            // but not the records in the skipped segments, and drop the transaction from the
            // transaction index although those records remain.
            let first = (count..self.sources.len())
                .find(|index| !self.aborted.spans(self.sources[*index].files.base))?;
            self.sources.drain(..first);
            self.is_partial = true;
        }
        Some(self)
    }

    /// Whether the log's segments were changed, or the log was closed, since the round was planned.
    pub(super) fn is_stale(&self) -> bool {
        self.rewrites.has_changed()
    }
}

impl Log {
    /// Returns the view that decides what there is to compact.
    #[must_use]
    pub fn compaction(&self) -> CompactionPlanner<'_> {
        let Self { dir, config, segments, epochs, producers, compacted, rewrites, .. } = self;
        let is_corrupt = self.corrupt_ranges().first_offset().is_some();
        CompactionPlanner {
            dir,
            config,
            segments,
            epochs,
            producers,
            compacted,
            rewrites,
            is_corrupt,
        }
    }

    /// Restores the compacted offset from a checkpoint. It is only a hint: an impossible offset
    /// makes the next round begin at the log start.
    pub fn restore_compacted_offset(&mut self, offset: Offset) {
        self.compacted.restore(offset, self.segments.end());
    }

    /// Rolls the active segment if its first record is too old, so that an idle log is compacted
    /// too. It also rolls a segment that has reached `bytes_max`. Returns whether it rolled, in
    /// which case the log needs a flush.
    ///
    /// # Errors
    /// I/O errors.
    pub fn seal_for_compaction(&mut self, bytes_max: u64) -> Result<bool, Error> {
        self.dir.check_failure()?;
        let now = self.dir.clock.now();
        let roll_ms = self.config.roll_ms();
        let end = self.segments.end();
        let active = self.segments.active();
        let is_due = active.size > 0
            && (active.size >= bytes_max || now.since(first_record_time(active, now)?).0 > roll_ms);
        if is_due {
            self.roll(end).map_err(Error::io(&self.dir))?;
        }
        Ok(is_due)
    }
}

/// Decides which segments a round may compact. It changes nothing.
#[derive(Debug)]
pub struct CompactionPlanner<'a> {
    dir: &'a LogDir,
    config: &'a LogConfig,
    segments: &'a Segments,
    epochs: &'a Epochs,
    producers: &'a Producers,
    /// How far earlier rounds have compacted the log.
    compacted: &'a CompactionProgress,
    /// Counts the rewrites of the log's segments, which make a plan stale.
    rewrites: &'a RewriteCounter,
    is_corrupt: bool,
}

impl CompactionPlanner<'_> {
    /// The offset after the last tombstone or marker whose delete horizon has passed, so that a
    /// round could remove it.
    pub fn expired_upto(&self, now: TimestampMs) -> Option<Offset> {
        self.compacted.expired_upto(self.dir.clock.expiry_time(now)?)
    }

    /// How much there is to compact. `None` if the topic is not compacted, or if the log has failed
    /// or has corruption that must be repaired first.
    ///
    /// # Errors
    /// I/O errors, and [`Error::Corrupt`].
    pub fn dirtiness(&self, stable: Offset) -> Result<Option<Dirtiness>, Error> {
        if !self.config.compact || self.dir.failure().is_some() || self.is_corrupt {
            return Ok(None);
        }
        let count = self.compactable_count(stable)?;
        let first_dirty = self.compacted.first_dirty(self.segments.start());
        let mut dirtiness = Dirtiness { clean_bytes: 0, dirty_bytes: 0, is_overdue: false };
        let now = self.dir.clock.now();
        let overdue_before_ms = now.0.saturating_sub(self.config.compaction_lag_ms_max);
        for (segment_index, segment) in self.segments.iter().enumerate().take(count) {
            if self.segments.end_of(segment_index) <= first_dirty {
                dirtiness.clean_bytes += segment.size;
                continue;
            }
            dirtiness.dirty_bytes += segment.size;
            // This check costs a read, so it is skipped if the topic sets no maximum lag.
            if self.config.compaction_lag_ms_max < i64::MAX {
                dirtiness.is_overdue |= first_record_time(segment, now)?.0 < overdue_before_ms;
            }
        }
        Ok(Some(dirtiness))
    }

    /// How many segments, from the first on, may be compacted.
    fn compactable_count(&self, stable: Offset) -> Result<usize, Error> {
        // Nothing is compacted while the clock is not trusted. A slow clock would give tombstones
        // too early a delete horizon, and a fast one would shorten `min.compaction.lag.ms`.
        let Some(now) = self.dir.clock.expiry_time(self.dir.clock.now()) else { return Ok(0) };
        let limit = stable.min(self.segments.flushed());
        let lag_ms = self.config.compaction_lag_ms_min;
        let newest_allowed_ms = now.0.saturating_sub(lag_ms);
        let mut count = 0;
        for (segment_index, segment) in self.segments.iter().enumerate() {
            let is_active = segment_index + 1 == self.segments.len();
            if is_active || segment.dirty || self.segments.end_of(segment_index) > limit {
                break;
            }
            let was_compacted = self.segments.end_of(segment_index) <= self.compacted.upto();
            if lag_ms > 0 && !was_compacted && segment.max()?.timestamp.0 > newest_allowed_ms {
                break;
            }
            count += 1;
        }
        Ok(count)
    }

    /// Plans a round; `None` when nothing is dirty.
    pub(super) fn plan(&self, limits: &CompactionLimits) -> Result<Option<Plan>, Error> {
        self.dir.check_failure()?;
        let count = self.compactable_count(limits.stable)?;
        let source = |(segment_index, segment): (usize, &Segment)| SourceSegment {
            files: Arc::clone(&segment.files),
            size: segment.size,
            end: self.segments.end_of(segment_index),
            created: segment.created,
        };
        let sources: Vec<SourceSegment> =
            self.segments.iter().enumerate().take(count).map(source).collect();
        let (Some(first), Some(last)) = (sources.first(), sources.last()) else {
            return Ok(None);
        };
        let first_dirty = self.compacted.first_dirty(self.segments.start());
        if last.end <= first_dirty {
            return Ok(None);
        }
        let aborted = self.segments.aborted_transactions(first.files.base, last.end)?;
        let latest = self.dir.clock.now();
        let Some(now) = self.dir.clock.expiry_time(latest) else { return Ok(None) };
        Ok(Some(Plan {
            dir: self.dir.to_path_buf(),
            disk: Arc::clone(&self.dir.disk),
            shared: Arc::clone(&self.dir.shared),
            sources,
            first_dirty,
            is_hint: self.compacted.is_hint(),
            is_partial: false,
            epochs: self.epochs.clone(),
            required_epochs: self.segments.required_epochs(self.epochs, self.dir.has_peers),
            segment_bytes: u64::from(self.config.segment_bytes),
            index_interval_bytes: u64::from(self.config.index_interval_bytes),
            delete_retention_ms: self
                .config
                .delete_retention_ms
                .saturating_add(latest.since(now).0),
            now,
            producers: self.producers.clone(),
            committed_upto: limits.stable.min(self.segments.flushed()),
            aborted: AbortedTransactions::new(aborted),
            rewrites: self.rewrites.watch(),
        }))
    }
}

/// The time of a segment's first record. If that is missing or in the future, the segment's
/// creation time is used, so that compaction is not delayed.
fn first_record_time(segment: &Segment, now: TimestampMs) -> Result<TimestampMs, Error> {
    let first = segment.first_timestamp()?;
    Ok(first.filter(|time| TimestampMs::NONE < *time && *time <= now).unwrap_or(segment.created))
}
