//! Keeps routine offset commits from flooding the cluster's event history.
//!
//! A commit from outside a group is recorded as an event if it looks like an operator's reset of
//! the offsets. But some programs commit in the same way all the time: MirrorMaker copies offsets
//! with an admin client every minute, and a batch job may use a new connection for each commit.
//! The history is bounded, so their events would soon push out the real resets.
//!
//! Such programs differ from an operator in that they commit often, and only move offsets forward.
//! A *streak* is a series of such commits to one group without a long pause. Only the first few
//! commits of a streak are listed in the history.

use purlin_base::env::sync::Mutex;
use std::collections::BTreeMap;

/// How many commits of one streak are listed in the history.
const LISTED_COMMITS_MAX: u32 = 5;
/// A streak ends after this many milliseconds without a commit.
const PAUSE_MS_MAX: i64 = 15 * 60_000;
/// The most groups whose streaks are tracked. While that many streaks are running, the forward
/// commits to other groups are omitted from the history.
const GROUPS_MAX: usize = 10_000;

/// The latest streak of each group, by the checksum of the group's name. All connections of this
/// node share it, because a program may reconnect for each commit.
#[derive(Debug, Default)]
pub(in crate::kafka) struct Streaks(Mutex<BTreeMap<u32, Streak>>);

#[derive(Debug, Clone, Copy)]
struct Streak {
    /// The number of commits so far.
    length: u32,
    /// The monotonic time of the latest commit.
    latest_ms: i64,
}

impl Streak {
    /// Whether a commit at `now_ms` would continue this streak.
    fn is_running(self, now_ms: i64) -> bool {
        now_ms - self.latest_ms <= PAUSE_MS_MAX
    }
}

/// Whether the history lists a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kafka) enum Listing {
    /// The commit is listed.
    Listed,
    /// The commit is listed, with a note that the rest of its streak will be omitted.
    ListedWithNote,
    /// The commit is not listed, because its streak is too long or cannot be tracked.
    Omitted,
}

impl Streaks {
    /// Adds a commit to the group's streak, or starts a new streak, and decides whether the commit
    /// is listed. The caller passes only commits that look like a reset and move no offset back.
    pub(in crate::kafka) fn count_commit(&self, group: &str, now_ms: i64) -> Listing {
        let key = super::conduct::key(group);
        let mut streaks = self.0.lock();
        if streaks.len() == GROUPS_MAX && !streaks.contains_key(&key) {
            streaks.retain(|_, streak| streak.is_running(now_ms));
            if streaks.len() == GROUPS_MAX {
                return Listing::Omitted;
            }
        }
        let running = streaks.get(&key).filter(|streak| streak.is_running(now_ms));
        let length = running.map_or(1, |streak| streak.length.saturating_add(1));
        streaks.insert(key, Streak { length, latest_ms: now_ms });
        match length {
            0..LISTED_COMMITS_MAX => Listing::Listed,
            LISTED_COMMITS_MAX => Listing::ListedWithNote,
            _ => Listing::Omitted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Listing::{Listed, ListedWithNote, Omitted};
    use super::*;

    #[test]
    fn a_commit_every_minute_is_listed_five_times_and_again_after_a_pause() {
        let streaks = Streaks::default();
        let day: Vec<_> =
            (0..1_440).map(|minute| streaks.count_commit("g", minute * 60_000)).collect();
        assert_eq!(day[..5], [Listed, Listed, Listed, Listed, ListedWithNote]);
        assert!(day[5..].iter().all(|listing| *listing == Omitted));
        assert_eq!(streaks.count_commit("other", 1_440 * 60_000), Listed);
        assert_eq!(streaks.count_commit("g", 1_440 * 60_000 + PAUSE_MS_MAX), Listed);
    }

    #[test]
    fn only_streaks_that_have_ended_make_room_for_another_group() {
        let streaks = Streaks::default();
        for number in 0..2 * GROUPS_MAX {
            if streaks.count_commit(&number.to_string(), 0) == Omitted {
                break;
            }
        }
        assert_eq!(streaks.0.lock().len(), GROUPS_MAX);
        assert_eq!(streaks.count_commit("late", PAUSE_MS_MAX), Omitted);
        assert_eq!(streaks.count_commit("late", PAUSE_MS_MAX + 1), Listed);
    }
}
