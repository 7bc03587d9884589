//! The group coordinator's timers for one shard (a partition of `__consumer_offsets`). Each timer
//! has one due time, and setting it again moves it.

use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use std::collections::{BTreeMap, BTreeSet};

/// An event that is due at a set time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// A member's session has timed out.
    Session {
        /// Its group.
        group: Str,
        /// The member.
        member: Str,
    },
    /// A member of a consumer group has not given up partitions in time.
    Rebalance {
        /// Its group.
        group: Str,
        /// The member.
        member: Str,
    },
    /// A classic group has waited long enough for members to join.
    Join {
        /// The group.
        group: Str,
    },
    /// A classic group has waited long enough for members to sync.
    Sync {
        /// The group.
        group: Str,
    },
    /// The regular expressions that a consumer group subscribes with are to be matched against the
    /// topic names again.
    Patterns {
        /// The group.
        group: Str,
    },
    /// Offsets may have expired.
    OffsetExpiry,
}

/// The timers of one shard, on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Timers {
    due_ms: BTreeMap<Timer, i64>,
    by_time: BTreeSet<(i64, Timer)>,
}

impl Timers {
    /// Sets a timer, or moves it.
    pub(super) fn set(&mut self, timer: Timer, due_ms: i64) {
        if let Some(before_ms) = self.due_ms.insert(timer.clone(), due_ms) {
            self.by_time.remove(&(before_ms, timer.clone()));
        }
        self.by_time.insert((due_ms, timer));
    }

    /// Cancels a timer.
    pub(super) fn clear(&mut self, timer: &Timer) {
        if let Some(due_ms) = self.due_ms.remove(timer) {
            self.by_time.remove(&(due_ms, timer.clone()));
        }
    }

    /// When a timer is due, if it is set.
    pub(super) fn due_ms(&self, timer: &Timer) -> Option<i64> {
        self.due_ms.get(timer).copied()
    }

    /// Takes out the first timer that is due.
    pub(super) fn take_due(&mut self, now_ms: i64) -> Option<Timer> {
        if self.next_due_ms()? > now_ms {
            return None;
        }
        let (_, timer) = self.by_time.pop_first()?;
        self.due_ms.remove(&timer);
        Some(timer)
    }

    /// When the next timer is due.
    pub(super) fn next_due_ms(&self) -> Option<i64> {
        self.by_time.first().map(|(due_ms, _)| *due_ms)
    }

    /// Delays every timer by `by_ms`.
    pub(super) fn postpone(&mut self, by_ms: i64) {
        for due_ms in self.due_ms.values_mut() {
            *due_ms = due_ms.saturating_add(by_ms);
        }
        self.by_time =
            self.due_ms.iter().map(|(timer, due_ms)| (*due_ms, timer.clone())).collect_tree();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_come_in_order_and_can_be_moved() {
        let mut timers = Timers::default();
        let join = |group: &str| Timer::Join { group: group.into() };
        timers.set(join("a"), 10);
        timers.set(join("b"), 20);
        timers.set(join("a"), 30);
        assert_eq!(timers.next_due_ms(), Some(20));
        assert_eq!(timers.take_due(19), None);
        timers.postpone(5);
        assert_eq!(timers.take_due(24), None);
        assert_eq!(timers.take_due(25), Some(join("b")));
        assert_eq!(timers.due_ms(&join("a")), Some(35));
        timers.clear(&join("a"));
        assert_eq!(timers.take_due(i64::MAX), None);
    }
}
