//! Remembers the denials that were audited lately, so that a page which keeps asking does not fill
//! the audit log.

use purlin_base::env::sync::Mutex;
use std::collections::VecDeque;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::time::{Duration, Instant};

/// How long the same denial is not audited again.
const QUIET_TIME: Duration = Duration::from_secs(600);
/// The most denials that are remembered. One that is forgotten early is only audited again.
const DENIALS_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct RecentDenials {
    /// The key is random, so that nobody can hide one denial behind another.
    hasher: RandomState,
    /// The hash of each denial and when it was audited, oldest first.
    audited: Mutex<VecDeque<(u64, Instant)>>,
}

impl RecentDenials {
    /// Whether the denial is to be audited now. If so, it is remembered.
    pub(super) fn is_new(&self, denial: impl Hash, now: Instant) -> bool {
        let hash = self.hasher.hash_one(denial);
        let mut audited = self.audited.lock();
        audited.retain(|(_, at)| now.duration_since(*at) < QUIET_TIME);
        if audited.iter().any(|(known, _)| *known == hash) {
            return false;
        }
        if audited.len() >= DENIALS_MAX {
            audited.pop_front();
        }
        audited.push_back((hash, now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeat_within_the_quiet_time_is_left_out() {
        let denials = RecentDenials::default();
        let start = Instant::now();
        assert!(denials.is_new("a", start));
        assert!(!denials.is_new("a", start + QUIET_TIME / 2));
        assert!(denials.is_new("b", start + QUIET_TIME / 2));
        assert!(denials.is_new("a", start + QUIET_TIME));
        assert!((0..2 * DENIALS_MAX).all(|number| denials.is_new(number, start + QUIET_TIME)));
        assert_eq!(denials.audited.lock().len(), DENIALS_MAX);
    }
}
