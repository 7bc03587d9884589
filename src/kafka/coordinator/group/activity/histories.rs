//! The recent past of groups: who left and why, how often they rebalanced, and whether a consumer
//! that is no member commits. All times are on the monotonic clock.

use purlin_admin_api::lag::{Activity, Departure, REBALANCES_WINDOW_MS};
use purlin_base::protocol::Str;
use std::collections::{BTreeMap, VecDeque};

/// The most groups of one shard that have a history. The one that changed longest ago makes room.
const GROUPS_MAX: usize = 256;
/// The most departures that are kept of one group.
pub(super) const DEPARTURES_MAX: usize = 3;
/// The most rebalances that are counted of one group.
const REBALANCES_MAX: usize = 20;
/// How long a history is kept after its last change.
const KEPT_MS: i64 = 24 * 3_600_000;
/// A consumer that is no member counts as running for this long after a commit.
pub(super) const STANDALONE_MS: i64 = 15 * 60_000;
/// The estimated memory of one history.
const HISTORY_BYTES: usize = 1_024;

#[derive(Debug, Default)]
struct History {
    changed_ms: i64,
    /// The last departures with their times, the latest first.
    departures: VecDeque<(i64, Departure)>,
    /// The times of the last rebalances, the latest first.
    rebalances: VecDeque<i64>,
    standalone_commit_ms: Option<i64>,
}

/// The histories of one shard, by group.
#[derive(Debug, Default)]
pub(super) struct Histories(BTreeMap<Str, History>);

impl Histories {
    pub(super) fn bytes(&self) -> usize {
        self.0.len() * HISTORY_BYTES
    }

    fn edit(&mut self, now_ms: i64, group: &Str) -> &mut History {
        if !self.0.contains_key(group) {
            if self.0.len() >= GROUPS_MAX {
                let oldest = self.0.iter().min_by_key(|(_, history)| history.changed_ms);
                let oldest = oldest.map(|(name, _)| name.clone()).unwrap_or_default();
                self.0.remove(&oldest);
            }
            self.0.insert(group.detach(), History::default());
        }
        let history = self.0.get_mut(group).expect("invariant: inserted above");
        history.changed_ms = now_ms;
        history
    }

    pub(super) fn add_departure(&mut self, now_ms: i64, group: &Str, departure: Departure) {
        let history = self.edit(now_ms, group);
        history.departures.truncate(DEPARTURES_MAX - 1);
        history.departures.push_front((now_ms, departure));
        history.standalone_commit_ms = None;
    }

    pub(super) fn add_rebalance(&mut self, now_ms: i64, group: &Str) {
        let history = self.edit(now_ms, group);
        history.rebalances.truncate(REBALANCES_MAX - 1);
        history.rebalances.push_front(now_ms);
    }

    pub(super) fn add_standalone_commit(&mut self, now_ms: i64, group: &Str) {
        self.edit(now_ms, group).standalone_commit_ms = Some(now_ms);
    }

    /// The part of a group's activity that its history has.
    pub(super) fn activity(&self, now_ms: i64, group: &str) -> Activity {
        let Some(history) = self.0.get(group) else { return Activity::default() };
        let departures = history
            .departures
            .iter()
            .map(|(at_ms, departure)| Departure { ago_ms: now_ms - at_ms, ..departure.clone() });
        let is_recent = |at_ms: &&i64| now_ms - **at_ms < REBALANCES_WINDOW_MS;
        Activity {
            departures: departures.collect(),
            rebalances: history.rebalances.iter().filter(is_recent).count(),
            has_standalone_consumer: self.has_standalone_consumer(now_ms, group),
            ..Activity::default()
        }
    }

    /// Drops the old histories, and those of groups that are gone.
    pub(super) fn prune(&mut self, now_ms: i64, exists: impl Fn(&Str) -> bool) {
        self.0.retain(|group, history| now_ms - history.changed_ms < KEPT_MS && exists(group));
    }

    pub(super) fn has_standalone_consumer(&self, now_ms: i64, group: &str) -> bool {
        let at_ms = self.0.get(group).and_then(|history| history.standalone_commit_ms);
        at_ms.is_some_and(|at_ms| now_ms - at_ms < STANDALONE_MS)
    }
}
