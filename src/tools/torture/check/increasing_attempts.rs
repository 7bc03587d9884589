//! Helps to decide whether a write of unknown outcome, such as an offset commit that timed out, may
//! have taken effect after a later write. An entry is one event in a torture run's history.

/// Each attempted value that exceeded all earlier ones, with the index of its entry.
#[derive(Debug, Default)]
pub(super) struct IncreasingAttempts<T>(Vec<(T, u64)>);

impl<T: Ord + Copy> IncreasingAttempts<T> {
    /// Records an attempt to write `value` in the entry `op`. Calls must follow the history's
    /// order.
    pub(super) fn record_attempt(&mut self, value: T, op: u64) {
        if self.0.last().is_none_or(|(highest, _)| *highest < value) {
            self.0.push((value, op));
        }
    }

    /// The greatest attempted value.
    pub(super) fn highest(&self) -> Option<T> {
        self.0.last().map(|(highest, _)| *highest)
    }

    /// Whether entry `observed_in` showed `value` before any greater value was attempted. If so,
    /// the write of `value` had already taken effect by then. It cannot have been delayed, and so
    /// cannot explain why a later read went back to `value`.
    pub(super) fn was_observed_before_greater(&self, value: T, observed_in: Option<u64>) -> bool {
        let next_greater = self.0.partition_point(|(attempted, _)| *attempted <= value);
        let next_greater = self.0.get(next_greater).map(|(_, op)| *op);
        observed_in.is_some_and(|observed_in| {
            next_greater.is_none_or(|next_greater| observed_in < next_greater)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_seen_before_the_next_was_tried_does_not_come_late() {
        let mut rising = IncreasingAttempts::default();
        for (value, op) in [(2, 10), (5, 20), (3, 30)] {
            rising.record_attempt(value, op);
        }
        assert!(rising.was_observed_before_greater(2, Some(15)));
        assert!(!rising.was_observed_before_greater(2, Some(25)), "it may have come after 5");
        assert!(!rising.was_observed_before_greater(2, None));
        assert!(rising.was_observed_before_greater(5, Some(99)), "nothing is greater");
        assert_eq!(rising.highest(), Some(5));
    }
}
