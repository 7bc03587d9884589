//! Finds where a partition ended at the time that a restore with `--at` requests. A partition's end
//! offset is recorded only at restore points, which are periodically saved states of the cluster.
//! This module therefore scans the timestamps of the batches that were written between the points
//! before and after that time. It does no I/O.

use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{Offset, TimestampMs};
use std::ops::{Range, RangeInclusive};

/// How far a batch's timestamp may lie outside the time between the two restore points. A
/// producer's clock may be wrong, and retries delay a batch.
const SKEW_MS_MAX: i64 = 30_000;

/// Scans batches in order, for the first one that was written after `at`.
#[derive(Debug)]
pub(super) struct TimestampScan {
    /// The time that the restore requests.
    at: TimestampMs,
    /// The timestamps, in milliseconds, that can be the time at which a batch was written.
    plausible: RangeInclusive<i64>,
    /// The first offset that has not been scanned.
    next: Offset,
    /// The range from the first to the last scanned offset that compaction has removed.
    compacted: Option<Range<Offset>>,
    /// Whether the scan has relied on a timestamp that a producer chose.
    trusts_producers: bool,
}

/// The offset of the first batch that the restore leaves out, and the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanStop {
    /// The batch was written after the requested time.
    Later(Offset),
    /// The batch's timestamp cannot be the time at which it was written.
    Undated(Offset),
}

impl TimestampScan {
    /// Starts a scan of the batches from `start` on, which were all written within `written`.
    pub(super) fn new(at: TimestampMs, start: Offset, written: Range<TimestampMs>) -> Self {
        let plausible = written.start.0 - SKEW_MS_MAX..=written.end.0 + SKEW_MS_MAX;
        Self { at, plausible, next: start, compacted: None, trusts_producers: false }
    }

    /// Starts a scan that accepts every batch from `start` on, to find the offsets that were
    /// compacted.
    pub(super) fn without_time_limit(start: Offset) -> Self {
        let at = TimestampMs(i64::MAX);
        let plausible = i64::MIN..=i64::MAX;
        Self { at, plausible, next: start, compacted: None, trusts_producers: false }
    }

    /// Passes over offsets that are missing for another reason than compaction.
    pub(super) fn skip_to(&mut self, offset: Offset) {
        self.next = self.next.max(offset);
    }

    /// Scans the next batch. Returns where to stop if the batch is left out.
    pub(super) fn push(&mut self, batch: &BatchHeader) -> Option<ScanStop> {
        let base = batch.base_offset;
        let end = batch.next_offset();
        if end <= self.next {
            return None;
        }
        if base > self.next {
            self.note_compacted(base);
        }
        if batch.record_count > 0 && !self.plausible.contains(&batch.max_timestamp.0) {
            return Some(ScanStop::Undated(base.max(self.next)));
        }
        // Transactional batches do not rely on the producer's clock, because they take effect only
        // with their marker, whose timestamp a broker sets.
        self.trusts_producers |=
            !batch.is_transactional() && batch.attributes & BatchHeader::LOG_APPEND_TIME_BIT == 0;
        if batch.max_timestamp > self.at {
            return Some(ScanStop::Later(base.max(self.next)));
        }
        if i64::from(batch.record_count) < end.since(base) {
            self.note_compacted(end);
        }
        self.next = end;
        None
    }

    /// Whether a batch was taken or left out by a time that its producer had chosen.
    pub(super) fn trusts_producers(&self) -> bool {
        self.trusts_producers
    }

    fn note_compacted(&mut self, end: Offset) {
        self.compacted.get_or_insert(self.next..end).end = end;
    }

    /// Returns the range that spans the scanned offsets which compaction had removed before the log
    /// was uploaded.
    pub(super) fn compacted(&self) -> Option<Range<Offset>> {
        self.compacted.clone()
    }
}
