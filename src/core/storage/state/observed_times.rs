//! Corrects the times that a log noted while the node's clock was wrong (decision 051).

use purlin_base::env::clock::Clock;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{Offset, TimestampMs};
use std::ops::Range;
use std::sync::OnceLock;

/// The times at which this process observed a log's offsets, independent of record timestamps.
#[derive(Debug, Default)]
pub(crate) struct ObservedTimes {
    started: OnceLock<TimestampMs>,
    /// The high watermark reached this offset before this elapsed time.
    reached: Mutex<Option<(Offset, i64)>>,
}

impl ObservedTimes {
    /// When the process started: a lower bound for the times that it has noted.
    pub(crate) fn process_start(&self, clock: &dyn Clock) -> TimestampMs {
        let start = || TimestampMs(clock.now().0.saturating_sub(clock.monotonic_ms()));
        if clock.is_trusted() {
            *self.started.get_or_init(start)
        } else {
            self.started.get().copied().unwrap_or_else(start)
        }
    }

    /// An upper bound for the append time of a segment, which the committed offsets `later` follow.
    /// A timestamp after `now` would delay retention, so the segment's age then counts from when it
    /// was first seen. That age is elapsed time, which is right whichever clock is wrong.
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
