//! Deletes from the start of a log, for retention, DeleteRecords and Raft purges.
//!
//! Segments are removed oldest first, and each removal is durable before the next, so a crash never
//! leaves a gap in the log.

use super::log::Log;
use crate::config::LogConfig;
use crate::error::Error;
use crate::segments::editor::Editor;
use crate::segments::ledger::CorruptionLedger;
use crate::segments::list::{RemovedSegment, Segments, remove_segment};
use crate::segments::segment::Segment;
use crate::state::observed_times::ObservedTimes;
use purlin_base::env::clock::Clock;
use purlin_base::protocol::records::TimestampKind;
use purlin_base::types::pauses::PartitionPauses;
use purlin_base::types::tier::Retention;
use purlin_base::types::{Offset, TimestampMs};
use std::sync::atomic::Ordering;

impl Log {
    /// Moves the log start offset up to `offset`, at most to the log end, and removes the segments
    /// that lie wholly below it. A lower `offset` changes nothing. After a crash the log start is
    /// what the log start checkpoint says, or the first segment that is left.
    ///
    /// # Errors
    /// I/O errors. A failed removal of a segment fails the log, unless descriptors ran out.
    pub fn raise_log_start(&mut self, offset: Offset) -> Result<Vec<RemovedSegment>, Error> {
        self.dir.check_failure()?;
        let offset = offset.min(self.segments.end());
        if offset <= self.segments.start() {
            return Ok(Vec::new());
        }
        self.set_start(offset)?;
        let count = self.segments.segments_below(offset);
        self.editor().remove_front(count)
    }

    /// Returns a planner that computes how far retention may raise the log start.
    pub fn retention(&self, now: TimestampMs, high_watermark: Offset) -> RetentionPlanner<'_> {
        let Self { segments, corruption, observed_times, config, dir, .. } = self;
        let clock = &*dir.clock;
        RetentionPlanner {
            segments,
            corruption,
            observed_times,
            config,
            clock,
            now,
            high_watermark,
            pauses: None,
        }
    }

    /// Removes the segments below the log start, and expires idle producers. Also rebuilds the
    /// indexes that reads found corrupt.
    ///
    /// # Errors
    /// I/O errors; a failed removal fails the log.
    pub fn remove_deleted(
        &mut self,
        now: TimestampMs,
        high_watermark: Offset,
    ) -> Result<Vec<RemovedSegment>, Error> {
        self.dir.check_failure()?;
        let start = self.segments.start();
        if let Some(now) = self.dir.clock.expiry_time(now) {
            let expiration_ms = Some(self.config.producer_expiration_ms).filter(|ms| {
                now.since(self.observed_times.process_start(&*self.dir.clock)).0 >= *ms
            });
            self.producers.expire(now, expiration_ms.unwrap_or(i64::MAX), high_watermark);
        }
        self.segments.repair_indexes(&self.config)?;
        if start == self.segments.end() && self.segments.active().size > 0 {
            // Every segment is removed, so the next append needs a new one.
            let rolled = self.roll(self.segments.end()).map_err(Error::io(&self.dir));
            self.dir.fail_unless_retryable(rolled)?;
        }
        let count = self.segments.segments_below(start);
        if count == 0 {
            return Ok(Vec::new());
        }
        self.set_start(start)?;
        self.editor().remove_front(count)
    }

    fn set_start(&mut self, start: Offset) -> Result<(), Error> {
        let recorded = self.durability().raise_durable_start(start);
        self.dir.fail_unless_retryable(recorded)?;
        self.dir.require_order(self.segments.raise_start(start))?;
        self.producers.note_start(start);
        self.epochs.truncate_from_start(start);
        self.tail.drop_before(start);
        Ok(())
    }
}

/// Computes the log start that a retention limit asks for, and deletes nothing. The result is never
/// below the present start or above the high watermark.
#[derive(Debug)]
pub struct RetentionPlanner<'a> {
    segments: &'a Segments,
    /// The log's known corrupt ranges.
    corruption: &'a CorruptionLedger,
    /// The times at which this process observed the log's offsets, independent of record
    /// timestamps.
    observed_times: &'a ObservedTimes,
    config: &'a LogConfig,
    clock: &'a dyn Clock,
    now: TimestampMs,
    high_watermark: Offset,
    /// The periods that do not count towards the age of records.
    pauses: Option<&'a PartitionPauses>,
}

impl<'a> RetentionPlanner<'a> {
    /// Excludes `pauses` from the age of records. A pause is a period in which the records could
    /// not be served, such as their time in a backup.
    #[must_use]
    pub fn with_pauses(self, pauses: &'a PartitionPauses) -> Self {
        Self { pauses: Some(pauses), ..self }
    }

    /// The log start that `retention.ms` and `retention.bytes` call for.
    pub fn start(&self) -> Result<Offset, Error> {
        let limit = Retention { ms: self.config.retention_ms, bytes: self.config.retention_bytes };
        if self.config.delete { self.start_within(limit) } else { Ok(self.segments.start()) }
    }

    /// The log start that `limit` calls for.
    pub fn start_within(&self, limit: Retention) -> Result<Offset, Error> {
        Ok(self.start_after_dropping(self.count_too_old(limit.ms, false)?, limit))
    }

    /// The local log start that `limit` calls for, when the records below it stay in remote
    /// storage. Neither future timestamps nor pauses hold that start back.
    pub fn local_start_within(&self, limit: Retention) -> Result<Offset, Error> {
        Ok(self.start_after_dropping(self.count_too_old(limit.ms, true)?, limit))
    }

    /// The log start after dropping the first `too_old` segments, or more if the size limit asks
    /// for that.
    fn start_after_dropping(&self, too_old: usize, limit: Retention) -> Offset {
        let first_kept = self.segments.get(too_old.max(self.count_over_size_limit(limit.bytes)));
        first_kept.map_or(self.segments.end(), Segment::base).max(self.segments.start())
    }

    /// The number of segments at the front that are older than `ms`. `is_tiering` says that their
    /// records only move to remote storage, so that future timestamps and pauses are ignored.
    fn count_too_old(&self, ms: i64, is_tiering: bool) -> Result<usize, Error> {
        let mut count = 0;
        let Some(now) = self.clock.expiry_time(self.now).filter(|_| ms >= 0) else {
            return Ok(count);
        };
        for (segment_index, segment) in self.segments.iter().enumerate() {
            if segment.size == 0 && segment_index + 1 == self.segments.len() {
                break;
            }
            let mut newest = segment.max()?.timestamp;
            if self
                .corruption
                .holes()
                .values()
                .any(|upto| *upto == self.segments.end_of(segment_index))
            {
                // The segment ends in a corrupt range, so its newest timestamp is unknown. The
                // first timestamp of the next segment stands in for it.
                let next = self.segments.get(segment_index + 1).map(Segment::first_timestamp);
                newest =
                    next.transpose()?.flatten().map_or(TimestampMs::NONE, |next| next.max(newest));
            }
            if self.config.timestamp_kind == TimestampKind::LogAppendTime {
                let later = self.segments.end_of(segment_index)..self.high_watermark;
                newest = self.observed_times.appended(self.clock, now, newest, later);
            }
            // Without a usable timestamp, the age counts from when the segment was created or
            // loaded.
            let is_usable = newest > TimestampMs::NONE && !(is_tiering && newest > now);
            let newest = if is_usable {
                newest
            } else {
                segment.created.max(self.observed_times.process_start(self.clock))
            };
            let pauses = self.pauses.filter(|_| !is_tiering);
            let first = segment.base().max(self.segments.start());
            let aged_from = pauses.map_or(newest, |pauses| pauses.aged_from(first, newest));
            let is_too_old = now.since(aged_from).0 > ms;
            if !is_too_old || self.segments.end_of(segment_index) > self.high_watermark {
                break;
            }
            count += 1;
        }
        Ok(count)
    }

    fn count_over_size_limit(&self, bytes: i64) -> usize {
        let Ok(bytes_max) = u64::try_from(bytes) else {
            return 0;
        };
        let mut excess_bytes = self.segments.size_bytes().saturating_sub(bytes_max);
        let mut count = 0;
        for (segment_index, segment) in self.segments.iter().enumerate() {
            let is_removable = segment.size > 0 && excess_bytes >= segment.size;
            if !is_removable || self.segments.end_of(segment_index) > self.high_watermark {
                break;
            }
            excess_bytes -= segment.size;
            count += 1;
        }
        count
    }
}

impl Editor<'_> {
    /// Removes `count` segments at the front, and their producer snapshots. If file descriptors run
    /// out, the remaining segments are left to the next retention run.
    fn remove_front(&mut self, count: usize) -> Result<Vec<RemovedSegment>, Error> {
        let mut removed = Vec::new();
        match self.remove_front_into(count, &mut removed) {
            Err(error) if !error.is_descriptor_shortage() => Err(error),
            _ => Ok(removed),
        }
    }

    fn remove_front_into(
        &mut self,
        count: usize,
        removed: &mut Vec<RemovedSegment>,
    ) -> Result<(), Error> {
        if count > 0 {
            self.finish_replacement()?;
        }
        if count > 0 && self.unsynced.has_dir_change() {
            // Without this sync, a power cut could also lose the remaining segments, whose names
            // may never have been synced.
            let synced = self.dir.sync();
            self.dir.fail_unless_retryable(synced)?;
        }
        for _ in 0..count {
            let segment = self.dir.require_order(self.segments.take_first())?;
            let removal = remove_segment(&segment);
            self.unsynced.note_dir_change();
            removed.push(self.dir.fail_unless_retryable(removal)?);
        }
        if let Some(first) = self.segments.front().map(Segment::base)
            && !removed.is_empty()
        {
            self.dir.remove_snapshots(|offset| offset < first)?;
        }
        self.prune_corruption_ledger()
    }
}

impl Segments {
    /// The number of segments at the front that end at or before `start`, never counting the last.
    fn segments_below(&self, start: Offset) -> usize {
        let last = self.len().saturating_sub(1);
        (0..last).take_while(|segment_index| self.end_of(*segment_index) <= start).count()
    }

    /// Rebuilds the indexes that were found corrupt.
    pub(crate) fn repair_indexes(&mut self, config: &LogConfig) -> Result<(), Error> {
        let interval = u64::from(config.index_interval_bytes);
        for segment in self.iter_mut() {
            if segment.files.has_suspect_indexes.load(Ordering::Relaxed) {
                segment.rebuild_indexes(interval)?;
            }
        }
        Ok(())
    }
}
