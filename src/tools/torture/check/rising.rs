//! Helps to decide whether an indeterminate write may have taken effect after a later one.

/// Each attempted value that exceeded all earlier ones, with the index of its entry.
#[derive(Debug, Default)]
pub(super) struct Rising<T>(Vec<(T, u64)>);

impl<T: Ord + Copy> Rising<T> {
    /// Records an attempt to write `value` in the entry `op`. Calls must follow the history's
    /// order.
    pub(super) fn note(&mut self, value: T, op: u64) {
        if self.0.last().is_none_or(|(most, _)| *most < value) {
            self.0.push((value, op));
        }
    }

    /// The greatest attempted value.
    pub(super) fn most(&self) -> Option<T> {
        self.0.last().map(|(most, _)| *most)
    }

    /// Whether the entry `shown` observed `value` before any greater value was attempted. If so,
    /// its write had already taken effect, and cannot explain a later regression.
    pub(super) fn was_before(&self, value: T, shown: Option<u64>) -> bool {
        let above = self.0.partition_point(|(tried, _)| *tried <= value);
        let above = self.0.get(above).map(|(_, op)| *op);
        shown.is_some_and(|shown| above.is_none_or(|above| shown < above))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_seen_before_the_next_was_tried_does_not_come_late() {
        let mut rising = Rising::default();
        for (value, op) in [(2, 10), (5, 20), (3, 30)] {
            rising.note(value, op);
        }
        assert!(rising.was_before(2, Some(15)));
        assert!(!rising.was_before(2, Some(25)), "it may have come after 5");
        assert!(!rising.was_before(2, None));
        assert!(rising.was_before(5, Some(99)), "nothing is greater");
        assert_eq!(rising.most(), Some(5));
    }
}
