//! Whether something that nobody knows of may have taken effect after what came later.

/// When something greater than all before was first tried.
#[derive(Debug, Default)]
pub(super) struct Rising<T>(Vec<(T, u64)>);

impl<T: Ord + Copy> Rising<T> {
    /// Takes down an attempt, with its entry. Entries come in their order.
    pub(super) fn note(&mut self, value: T, op: u64) {
        if self.0.last().is_none_or(|(most, _)| *most < value) {
            self.0.push((value, op));
        }
    }

    /// The greatest that was tried.
    pub(super) fn most(&self) -> Option<T> {
        self.0.last().map(|(most, _)| *most)
    }

    /// Whether `value`, first shown by entry `shown`, was there before anything greater was tried: it cannot
    /// take effect after that once more.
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
