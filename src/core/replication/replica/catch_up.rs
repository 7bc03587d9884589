//! Lets a distant follower join the ISR of a busy partition.
//!
//! A follower joins when it has reached the high watermark. One that is further away than the ISR's
//! members is always a round trip behind that, so the high watermark waits for it.
//!
//! Invariant: a wait lasts one tick at most, and is only for a follower that should need a tenth of
//! that time.

use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;

/// A follower keeps up if a tick committed this many times the records that it lacks.
const KEEP_UP_FACTOR: i64 = 10;
/// Waits that lead to no join, as when the controller refuses a demoted node, back off to this.
const TICKS_BETWEEN_WAITS_MAX: u32 = 64;

/// How a follower outside the ISR keeps up with the high watermark.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct CatchUp {
    /// The high watermark at the last tick, if the follower was below it.
    before: Option<Offset>,
    ticks_kept_up: u32,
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
