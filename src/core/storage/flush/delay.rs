//! How long a leader's flush waits for another one to share its sync (decision 044).
//!
//! A record is committed only once the followers have flushed it too, which takes a network round
//! trip longer than the leader's flush. A short delay at the leader therefore adds no latency. The
//! delay is adjusted after each sync. It shrinks if no other flush came to share the sync and the
//! leader finished after its followers. Otherwise it grows.

use crate::limits::wal::FLUSH_DELAY_MICROS;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The steps by which the delay grows and shrinks. One decrease undoes four increases, so in the
/// long run at most one sync in five delays a commit without being shared.
const FLUSH_DELAY_GROWTH_MICROS: u64 = 30;
const FLUSH_DELAY_DECREASE_MICROS: u64 = 120;

/// The current delay, and the observations by which it is adjusted next.
#[derive(Debug, Default)]
pub(crate) struct FlushDelay {
    micros: AtomicU64,
    /// Whether the delay ran out before a flush that cannot wait started the sync. This flag and
    /// the next two describe the flushes of the current sync.
    has_timed_out: AtomicBool,
    /// Whether one of the flushes was a leader's.
    has_leader: AtomicBool,
    /// Whether a leader's flush ended after those of its followers.
    was_last: AtomicBool,
}

impl FlushDelay {
    /// Records whether the delay ran out, or was cut short by a flush that cannot wait.
    pub(crate) fn note_wait(&self, has_timed_out: bool) {
        self.has_timed_out.store(has_timed_out, Relaxed);
    }

    /// Records a leader's flush, and whether it ended after those of its followers.
    pub(crate) fn note_leader(&self, was_last: bool) {
        self.has_leader.store(true, Relaxed);
        self.was_last.fetch_or(was_last, Relaxed);
    }

    /// Adjusts the delay once for all flushes that shared a sync.
    pub(crate) fn end_group(&self) {
        let micros = self.micros.load(Relaxed);
        let notes = [&self.has_leader, &self.has_timed_out, &self.was_last];
        let micros = match notes.map(|flag| flag.swap(false, Relaxed)) {
            [false, ..] => micros,
            [_, true, true] => micros.saturating_sub(FLUSH_DELAY_DECREASE_MICROS),
            _ => (micros + FLUSH_DELAY_GROWTH_MICROS).min(*FLUSH_DELAY_MICROS.end()),
        };
        self.micros.store(micros, Relaxed);
    }

    /// The current delay, or `None` if it is too short to be worth a wait.
    pub(crate) fn get(&self) -> Option<Duration> {
        let micros = self.micros.load(Relaxed);
        FLUSH_DELAY_MICROS.contains(&micros).then(|| Duration::from_micros(micros))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_the_round_trip_unless_syncs_are_shared() {
        let delay = FlushDelay::default();
        for (round_trip, is_shared, expected) in [
            (0, false, 0..=130),
            (900, false, 780..=930),
            (50_000, false, 2_000..=2_000),
            (0, false, 0..=130),
            (0, true, 2_000..=2_000),
        ] {
            for group in 0..200 {
                let micros = delay.get().unwrap_or_default().as_micros();
                assert!(group < 100 || expected.contains(&micros), "{micros} for {round_trip}");
                delay.note_wait(micros > 0 && !is_shared);
                delay.note_leader(micros > round_trip);
                delay.end_group();
            }
        }
    }
}
