//! Decides whether a sync of the write-ahead log should wait for a producer's next batches.
//!
//! A producer of one partition has several full batches in flight. On a fast device each would get
//! a sync of its own, which costs more CPU than the batch. So a sync waits for some of them, but
//! only while further ones keep arriving during the syncs: such arrivals show that the producer is
//! not blocked waiting for an acknowledgement.
//!
//! This module reads no clock: callers pass the time as a `T`.

use crate::limits::wal::{PIPELINED_WAIT, STREAM_FLUSH_BYTES};
use std::ops::Add;
use std::time::Duration;

/// The most batches of one producer that share a delayed sync. The Java producer has at most this
/// many in flight.
const PIPELINED_BATCHES_MAX: u32 = 5;

/// Counts the batches that arrive between syncs, and adapts how many the next sync waits for.
#[derive(Debug)]
pub(crate) struct Pipelining<T> {
    /// How many more batches a sync waits for after the first has arrived.
    wanted: u32,
    /// The number of batches that have arrived since the last sync began.
    arrived: u32,
    /// When the first of those batches arrived.
    since: Option<T>,
    /// Whether any flush request since the start of the last sync was for several logs, or had a
    /// size outside `STREAM_FLUSH_BYTES`. Such a request does not look like one producer's full
    /// batch, so the next sync does not wait.
    is_mixed: bool,
}

impl<T> Default for Pipelining<T> {
    fn default() -> Self {
        Self { wanted: 0, arrived: 0, since: None, is_mixed: false }
    }
}

impl<T: Copy + Add<Duration, Output = T>> Pipelining<T> {
    /// Notes a request to flush `logs` logs, with `bytes` in all.
    pub(crate) fn note_request(&mut self, logs: usize, bytes: u64, now: T) {
        self.is_mixed |= logs > 1 || !STREAM_FLUSH_BYTES.contains(&bytes);
        self.arrived = self.arrived.saturating_add(1);
        self.since.get_or_insert(now);
    }

    /// Until when the next sync waits. `None` if it starts at once.
    pub(crate) fn due(&self) -> Option<T> {
        let waits = !self.is_mixed && self.arrived <= self.wanted;
        self.since.filter(|_| waits).map(|since| since + PIPELINED_WAIT)
    }

    /// Starts counting again, and lowers `wanted` if fewer batches have arrived.
    pub(crate) fn start_sync(&mut self) {
        let wanted = self.wanted.min(self.arrived.saturating_sub(1));
        *self = Self { wanted, ..Self::default() };
    }

    /// Raises `wanted` by one if only full batches arrived during the sync, and otherwise lowers
    /// it.
    pub(crate) fn end_sync(&mut self) {
        self.wanted = match self.arrived > 0 && !self.is_mixed {
            true => (self.wanted + 1).min(PIPELINED_BATCHES_MAX - 1),
            false => self.wanted.saturating_sub(1),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: u64 = 16_000;
    const NOW: Duration = Duration::ZERO;

    /// The mean number of requests in a sync, and the number of syncs that waited in vain, if the
    /// producer sends its next request during each sync that leaves it time for one.
    fn syncs(in_flight: u32, logs: usize, bytes: u64) -> (f64, u32) {
        let mut pipelining = Pipelining::default();
        let mut queued = 0;
        let mut total = 0;
        let mut in_vain = 0;
        for _ in 0..100 {
            while queued == 0 || (queued < in_flight && pipelining.due().is_some()) {
                pipelining.note_request(logs, bytes, NOW);
                queued += 1;
            }
            in_vain += u32::from(pipelining.due().is_some());
            pipelining.start_sync();
            total += queued;
            queued = u32::from(queued < in_flight);
            if queued > 0 {
                pipelining.note_request(logs, bytes, NOW);
            }
            pipelining.end_sync();
        }
        (f64::from(total) / 100.0, in_vain)
    }

    #[test]
    fn a_sync_waits_only_for_full_batches_that_are_on_their_way() {
        assert!(matches!(syncs(5, 1, BATCH), (4.0..=5.0, 0)));
        assert!(matches!(syncs(2, 1, BATCH), (1.0..=2.0, 0)));
        assert_eq!(syncs(1, 1, BATCH), (1.0, 0));
        assert_eq!(syncs(5, 1, 1_000), (1.0, 0));
        assert_eq!(syncs(5, 6, 6 * BATCH), (1.0, 0));
    }

    #[test]
    fn another_flush_ends_the_wait_and_a_pause_costs_one() {
        let mut pipelining = Pipelining { wanted: 4, ..Pipelining::default() };
        pipelining.note_request(1, BATCH, NOW);
        assert_eq!(pipelining.due(), Some(PIPELINED_WAIT));
        pipelining.note_request(1, 100, NOW);
        assert_eq!(pipelining.due(), None);

        pipelining = Pipelining { wanted: 4, ..Pipelining::default() };
        pipelining.note_request(1, BATCH, NOW);
        pipelining.start_sync();
        pipelining.end_sync();
        pipelining.note_request(1, BATCH, NOW);
        assert_eq!(pipelining.due(), None);
    }
}
