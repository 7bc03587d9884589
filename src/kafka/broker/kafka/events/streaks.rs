//! Keeps programs that commit as a tool does out of the history, by how often they do so.
//!
//! MirrorMaker copies offsets with an admin client every minute, and a batch job may commit over a
//! new connection each time. One such commit looks like a reset, but they keep coming, and they
//! move forward. They would soon discard every real reset from the history.

use purlin_base::env::sync::Mutex;
use std::collections::BTreeMap;

/// How many forward commits in a row count as resets.
const STREAK_LENGTH_MAX: u32 = 5;
/// A streak ends after this many milliseconds without a commit.
const PAUSE_MS_MAX: i64 = 15 * 60_000;
/// The most groups that have a streak. The forward commits to further groups are no resets.
const GROUPS_MAX: usize = 10_000;

/// The recent forward commits from outside each group, over all connections of this node.
#[derive(Debug, Default)]
pub(in crate::kafka) struct Streaks(Mutex<BTreeMap<u32, Streak>>);

#[derive(Debug, Clone, Copy)]
struct Streak {
    length: u32,
    /// The monotonic time of the latest commit.
    latest_ms: i64,
}

impl Streak {
    fn lasts(self, now_ms: i64) -> bool {
        now_ms - self.latest_ms <= PAUSE_MS_MAX
    }
}

/// Whether the history lists a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kafka) enum Listing {
    Listed,
    /// It does, but not the commits that continue the streak.
    Last,
    Omitted,
}

impl Streaks {
    /// Counts a commit that looks like a reset, and that moves no offset back.
    pub(in crate::kafka) fn extend(&self, group: &str, now_ms: i64) -> Listing {
        let key = super::conduct::key(group);
        let mut streaks = self.0.lock();
        if streaks.len() == GROUPS_MAX && !streaks.contains_key(&key) {
            streaks.retain(|_, streak| streak.lasts(now_ms));
            if streaks.len() == GROUPS_MAX {
                return Listing::Omitted;
            }
        }
        let running = streaks.get(&key).filter(|streak| streak.lasts(now_ms));
        let length = running.map_or(1, |streak| streak.length.saturating_add(1));
        streaks.insert(key, Streak { length, latest_ms: now_ms });
        match length {
            0..STREAK_LENGTH_MAX => Listing::Listed,
            STREAK_LENGTH_MAX => Listing::Last,
            _ => Listing::Omitted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Listing::{Last, Listed, Omitted};
    use super::*;

    #[test]
    fn a_commit_every_minute_is_listed_five_times_and_again_after_a_pause() {
        let streaks = Streaks::default();
        let day: Vec<_> = (0..1_440).map(|minute| streaks.extend("g", minute * 60_000)).collect();
        assert_eq!(day[..5], [Listed, Listed, Listed, Listed, Last]);
        assert!(day[5..].iter().all(|listing| *listing == Omitted));
        assert_eq!(streaks.extend("other", 1_440 * 60_000), Listed);
        assert_eq!(streaks.extend("g", 1_440 * 60_000 + PAUSE_MS_MAX), Listed);
    }

    #[test]
    fn only_streaks_that_have_ended_make_room_for_another_group() {
        let streaks = Streaks::default();
        for number in 0..2 * GROUPS_MAX {
            if streaks.extend(&number.to_string(), 0) == Omitted {
                break;
            }
        }
        assert_eq!(streaks.0.lock().len(), GROUPS_MAX);
        assert_eq!(streaks.extend("late", PAUSE_MS_MAX), Omitted);
        assert_eq!(streaks.extend("late", PAUSE_MS_MAX + 1), Listed);
    }
}
