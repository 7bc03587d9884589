//! Gives retention usable times for segments whose creation time or `LogAppendTime` timestamps were
//! taken while a node's clock was wrong (decision 051).

use purlin_base::env::clock::Clock;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{Offset, TimestampMs};
use std::ops::Range;
use std::sync::OnceLock;

/// The times at which this process observed a log's offsets, independent of record timestamps.
#[derive(Debug, Default)]
pub(crate) struct ObservedTimes {
    /// When the process started. It is fixed once the wall clock is trusted, which means that a
    /// majority of the nodes' clocks agree.
    started: OnceLock<TimestampMs>,
    /// A high watermark, and the clock's `elapsed_ms` by which the log had reached it.
    reached: Mutex<Option<(Offset, i64)>>,
}

impl ObservedTimes {
    /// When the process started. This is a lower bound for the time at which the process created or
    /// loaded any segment.
    pub(crate) fn process_start(&self, clock: &dyn Clock) -> TimestampMs {
        let start = || TimestampMs(clock.now().0.saturating_sub(clock.monotonic_ms()));
        if clock.is_trusted() {
            *self.started.get_or_init(start)
        } else {
            self.started.get().copied().unwrap_or_else(start)
        }
    }

    /// An upper bound for the time at which a segment was last appended to. `stamp` is the
    /// segment's largest timestamp, and `later` spans from the segment's end to the high watermark.
    ///
    /// The result is normally `stamp`. But a `stamp` after `now` would delay retention, so in that
    /// case the segment's age counts from when this method first saw the segment below the high
    /// watermark. That age is measured with `elapsed_ms`, and so does not depend on any node's wall
    /// clock.
    pub(crate) fn appended(
        &self,
        clock: &dyn Clock,
        now: TimestampMs,
        stamp: TimestampMs,
        later: Range<Offset>,
    ) -> TimestampMs {
        if stamp <= now {
            return stamp;
        }
        let elapsed_ms = clock.elapsed_ms();
        let mut reached = self.reached.lock();
        reached.take_if(|(offset, _)| *offset < later.start);
        let (_, seen_ms) = *reached.get_or_insert((later.end, elapsed_ms));
        TimestampMs(now.0.saturating_sub(elapsed_ms - seen_ms))
    }
}
