//! Corrects the times that a log noted while the node's clock was wrong (decision 051).

use crate::env::clock::Clock;
use crate::types::{Offset, TimestampMs};
use std::ops::Range;
use std::sync::{Mutex, OnceLock, PoisonError};

/// What a log has seen by a trusted clock.
#[derive(Debug, Default)]
pub(super) struct Ages {
    started: OnceLock<TimestampMs>,
    /// The high watermark reached this offset before this time.
    reached: Mutex<Option<(Offset, TimestampMs)>>,
}

impl Ages {
    /// When the process started: a lower bound for the times that it has noted.
    pub(super) fn process_start(&self, clock: &dyn Clock) -> TimestampMs {
        let start = || TimestampMs(clock.now().0.saturating_sub(clock.monotonic_ms()));
        if clock.is_trusted() {
            *self.started.get_or_init(start)
        } else {
            self.started.get().copied().unwrap_or_else(start)
        }
    }

    /// An upper bound for the append time of a segment, which the committed offsets `later` follow. A stamp
    /// from the future counts from when it was first seen, or it would hold retention up.
    pub(super) fn appended(
        &self,
        clock: &dyn Clock,
        stamp: TimestampMs,
        later: Range<Offset>,
    ) -> TimestampMs {
        let now = clock.now();
        if stamp <= now || !clock.is_trusted() {
            return stamp;
        }
        let mut reached = self.reached.lock().unwrap_or_else(PoisonError::into_inner);
        reached.take_if(|(offset, _)| *offset < later.start);
        reached.get_or_insert((later.end, now)).1
    }
}
