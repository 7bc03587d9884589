//! Lets a distant follower join the ISR of a busy partition.
//!
//! A follower joins when it has reached the high watermark. Under constant writes, a follower with
//! a longer round trip than the ISR's members never gets there, because the high watermark has
//! moved on by each of its fetches. So the leader briefly holds the high watermark back for it.
//!
//! Invariant: a wait lasts at most one tick (the interval of the leader's periodic ISR check), and
//! is only for a follower that should catch up within a tenth of that time.

use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;

/// A follower *keeps up* if its distance from the high watermark is at most the high watermark's
/// advance since the last tick, divided by this factor.
const KEEP_UP_FACTOR: i64 = 10;
/// The most ticks between two waits for a follower that keeps up. The interval doubles up to this
/// while the follower does not join, as when the controller refuses to add it.
const TICKS_BETWEEN_WAITS_MAX: u32 = 64;

/// How a follower outside the ISR keeps up with the high watermark.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct CatchUp {
    /// The high watermark at the last tick, if the follower was below it.
    before: Option<Offset>,
    /// The number of ticks at which the follower kept up. The leader waits for the follower when
    /// this count reaches a power of two, or a multiple of `TICKS_BETWEEN_WAITS_MAX`.
    ticks_kept_up: u32,
    /// Whether the high watermark waits for this follower until the next tick.
    is_awaited: bool,
}

impl CatchUp {
    pub(super) fn is_awaited(self) -> bool {
        self.is_awaited
    }

    pub(super) fn end_wait(&mut self) {
        self.is_awaited = false;
    }

    /// Decides whether commits wait for the follower until the next tick. `reached` is its offset
    /// that would count towards a commit.
    pub(super) fn tick(&mut self, reached: Option<Offset>, high_watermark: Offset) {
        let trailing = reached.filter(|reached| *reached < high_watermark);
        let keeps_up = trailing.zip(self.before).is_some_and(|(reached, before)| {
            (high_watermark.0 - reached.0) <= (high_watermark.0 - before.0) / KEEP_UP_FACTOR
        });
        let count = self.ticks_kept_up.wrapping_add(u32::from(keeps_up));
        let is_due = count.is_power_of_two() || count.is_multiple_of(TICKS_BETWEEN_WAITS_MAX);
        *self = Self {
            before: trailing.map(|_| high_watermark),
            ticks_kept_up: count,
            is_awaited: keeps_up && is_due && !Mutant::DistantFollowerIgnored.is_active(),
        };
    }
}
