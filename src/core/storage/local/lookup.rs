//! Looks up offsets by timestamp, as `ListOffsets` does.
//!
//! The time index only chooses where a search begins. The result comes from verified batches.

use super::log::Log;
use crate::batch::records;
use crate::config::TimestampedOffset;
use crate::directory::walk::{Item, Walker};
use crate::error::Error;
use crate::segments::ledger::CorruptionLedger;
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{Offset, TimestampMs};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::Ordering;

/// Searches a log's records by their timestamps.
#[derive(Debug)]
pub struct TimeLookup<'a> {
    segments: &'a Segments,
    /// The log's known corrupt ranges.
    corruption: &'a CorruptionLedger,
}

impl Log {
    /// Returns the view for look-ups by timestamp.
    #[must_use]
    pub fn by_time(&self) -> TimeLookup<'_> {
        TimeLookup { segments: &self.segments, corruption: &self.corruption }
    }
}

impl TimeLookup<'_> {
    /// The first record before `upto` whose timestamp is `target` or later.
    ///
    /// # Errors
    /// [`Error::Corrupt`], and I/O errors.
    pub fn offset_for_timestamp(
        &self,
        target: TimestampMs,
        upto: Offset,
    ) -> Result<Option<TimestampedOffset>, Error> {
        for segment in self.segments.iter().skip(self.segments.index_of(self.segments.start())) {
            if segment.base() >= upto {
                break;
            }
            if segment.size == 0 || segment.max()?.timestamp < target {
                continue;
            }
            // Before this batch every record is older than the target. An entry with exactly the
            // target timestamp is not used, because a flipped bit in the index could make it point
            // to a later batch with that timestamp, and the search would miss the first.
            let entry = segment.time_entry(|entry| entry.timestamp < target)?;
            let start = entry.map_or(0, |(_, position)| position);
            let predicate = |batch: &BatchHeader, time| !batch.is_control() && time >= target;
            let record = self.first_record(segment, start, upto, predicate)?;
            if record.is_some() {
                return Ok(record);
            }
        }
        Ok(None)
    }

    /// Finds the record with the largest timestamp before `upto`, and the first of them in a tie.
    /// As in Kafka, that can be a transaction's marker.
    ///
    /// # Errors
    /// [`Error::Corrupt`], and I/O errors.
    pub fn max_timestamp(&self, upto: Offset) -> Result<Option<TimestampedOffset>, Error> {
        let mut bounds = BinaryHeap::new();
        for (segment_index, segment) in
            self.segments.iter().enumerate().skip(self.segments.index_of(self.segments.start()))
        {
            if segment.base() >= upto || segment.size == 0 {
                continue;
            }
            let mut max = segment.max()?.timestamp;
            if segment.base() < self.segments.start() {
                // The largest timestamp may lie below the log start, so the remaining records are
                // read.
                max = self.scan_max_timestamp(segment, upto)?;
            } else if segment.max()?.offset >= upto {
                max = segment.max_before(upto)?.timestamp;
            }
            bounds.push((max, Reverse(segment_index)));
        }
        while let Some((max, Reverse(segment_index))) =
            bounds.pop().filter(|bound| bound.0 > TimestampMs::NONE)
        {
            let segment = &self.segments[segment_index];
            let entry = segment.time_entry(|entry| entry.timestamp < max)?;
            let start = entry.map_or(0, |(_, position)| position);
            if let Some(record) = self.first_record(segment, start, upto, |_, time| time >= max)? {
                return Ok(Some(record));
            }
            // No record has that timestamp. It came from the header of a batch whose records
            // compaction has removed. The segment is queued again with the true maximum of its
            // records.
            let lower = self.scan_max_timestamp(segment, upto)?;
            bounds.extend((lower < max).then_some((lower, Reverse(segment_index))));
        }
        Ok(None)
    }

    /// The largest timestamp of the segment's records from the log start up to `upto`. It reads
    /// them all.
    fn scan_max_timestamp(&self, segment: &Segment, upto: Offset) -> Result<TimestampMs, Error> {
        let mut max = TimestampMs::NONE;
        self.find_in_batches(segment, 0, upto, |header, batch| {
            records::for_each_record(header, batch, self.segments.start()..upto, |_, time| {
                max = max.max(time)
            })
            .map_err(|error| segment.corrupt(header.base_offset, error.to_string()))?;
            Ok(None::<()>)
        })?;
        Ok(max)
    }

    /// Finds the first record whose batch header and timestamp satisfy `predicate`. The search runs
    /// from the byte position `start` to the offset `upto`.
    fn first_record(
        &self,
        segment: &Segment,
        start: u64,
        upto: Offset,
        predicate: impl Fn(&BatchHeader, TimestampMs) -> bool,
    ) -> Result<Option<TimestampedOffset>, Error> {
        self.find_in_batches(segment, start, upto, |header, batch| {
            let record = records::find(header, batch, self.segments.start(), upto, |time| {
                predicate(header, time)
            })
            .map_err(|error| segment.corrupt(header.base_offset, error.to_string()))?;
            Ok(record.map(|(offset, timestamp)| TimestampedOffset {
                offset,
                timestamp,
                leader_epoch: header.leader_epoch,
            }))
        })
    }

    /// Goes through the batches that reach beyond the log start and begin before `upto`, until
    /// `visit` finds something. Each batch is verified.
    fn find_in_batches<T>(
        &self,
        segment: &Segment,
        start: u64,
        upto: Offset,
        mut visit: impl FnMut(&BatchHeader, &[u8]) -> Result<Option<T>, Error>,
    ) -> Result<Option<T>, Error> {
        let file = segment.files.log().map_err(segment.io())?;
        let extent = self.segments.extent(self.segments.index_of(segment.base()));
        let mut walker = Walker::at(&*file, extent, start)
            .map_err(segment.io())?
            .with_gap_index(segment.files.gap_index());
        loop {
            match walker.seek(self.segments.start()).map_err(segment.io())? {
                Some(Item::Batch { position, header }) if header.base_offset < upto => {
                    let batch =
                        walker.bytes(position, header.total_bytes()).map_err(segment.io())?;
                    if let Some(record) = visit(&header, batch)? {
                        return Ok(Some(record));
                    }
                }
                Some(Item::Hole(hole)) if hole.offsets.start < upto.min(hole.offsets.end) => {
                    let is_new =
                        !self.corruption.knows(hole.offsets.start.max(self.segments.start()));
                    segment.files.needs_scrub.fetch_or(is_new, Ordering::Relaxed);
                    return Err(segment.corrupt(hole.offsets.start, hole.describe()));
                }
                _ => return Ok(None),
            }
        }
    }
}
