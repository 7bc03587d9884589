//! Counts the dead letters that wait for a redrive, for the commands and the web console.
//!
//! No broker keeps this figure: a dead-letter topic may serve several groups, and only the ledger
//! of redrives knows which letters are done. The letters are therefore read. A [`Counter`]
//! remembers how far it has read, so that a repeated count reads only what is new.

use super::ledger::Ledger;
use super::letters::Pending;
use super::log::Log;
use crate::consumer::Isolation;
use crate::{Cluster, Error};
use purlin_admin_api::redrive::Done;
use purlin_base::types::text::printable;
use purlin_base::types::{Offset, TopicId};
use serde::Serialize;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;

/// The most partitions whose tallies a counter remembers. It forgets all of them when it is full.
const TALLIES_MAX: usize = 16_384;

/// The most partitions that a counter reads at once.
const READS_MAX: usize = 4;

/// How many of a group's dead letters wait for a redrive. The default describes a group without a
/// dead-letter topic. The fields have the names under which the commands and the console show them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Waiting {
    #[serde(rename = "dead_letter_topic")]
    pub topic: Option<String>,
    /// The exact count, if it is known.
    #[serde(rename = "dead_letters_to_redrive")]
    pub count: Option<u64>,
    /// The letters that were found before the time ran out.
    #[serde(rename = "dead_letters_at_least")]
    pub at_least: Option<u64>,
    /// Why the count is unknown.
    #[serde(rename = "dead_letters_unknown")]
    pub unknown: Option<String>,
}

impl Waiting {
    /// A count that is unknown for this reason.
    pub fn unknown(topic: Option<String>, reason: impl std::fmt::Display) -> Self {
        Self { topic, unknown: Some(printable(&reason.to_string())), ..Self::default() }
    }

    /// Gives the count in one printable sentence, unless the group has no dead-letter topic.
    pub fn summary(&self) -> Option<String> {
        let topic = printable(self.topic.as_deref().unwrap_or_default());
        let waiting = |count: u64| match count {
            1 => format!("1 dead letter waits for a redrive in {topic}"),
            count => format!("{count} dead letters wait for a redrive in {topic}"),
        };
        match (self.count, self.at_least, &self.unknown) {
            (Some(count), ..) => Some(waiting(count)),
            (None, Some(count), _) => Some(format!("at least {}", waiting(count))),
            (None, None, Some(reason)) => {
                Some(format!("the dead letters are not counted: {reason}"))
            }
            (None, None, None) => None,
        }
    }
}

/// The count so far in one partition of a dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tally {
    /// A hash of the log start and of the done offsets. The tally is void once it changes.
    basis: u64,
    /// The first offset that has not been counted.
    next: Offset,
    letters: u64,
}

impl Tally {
    /// Continues `earlier` if it still holds for a log with these offsets, or else starts afresh.
    fn resume(earlier: Option<Self>, log: std::ops::Range<Offset>, done: &Done) -> Self {
        let start = done.next_not_done(log.start);
        let mut hasher = DefaultHasher::new();
        start.0.hash(&mut hasher);
        for [first, last] in done.later() {
            (first.0, last.0).hash(&mut hasher);
        }
        let basis = hasher.finish();
        let holds = |tally: &Self| tally.basis == basis && tally.next <= log.end;
        earlier.filter(holds).unwrap_or(Self { basis, next: start, letters: 0 })
    }
}

/// A hash of a group's name, which may be long, and a partition of its dead-letter topic.
type TallyKey = (u64, TopicId, i32);

/// Counts dead letters, and remembers its progress. Its results do not depend on who asks, so
/// several users may share one, if the rights of each are checked first.
#[derive(Debug)]
pub struct Counter {
    tallies: Mutex<BTreeMap<TallyKey, Tally>>,
    /// Hashes the names of groups, with a key that clients cannot know.
    names: std::hash::RandomState,
    reads: Semaphore,
}

impl Default for Counter {
    fn default() -> Self {
        Self {
            tallies: Mutex::default(),
            names: std::hash::RandomState::new(),
            reads: Semaphore::new(READS_MAX),
        }
    }
}

impl Counter {
    /// Counts the letters of `group` in `topic` that no redrive has sent or given up. After
    /// `limit`, it returns what it has found, and the next call goes on from there.
    pub async fn count(
        &self,
        cluster: &Arc<Cluster>,
        group: &str,
        topic: String,
        limit: Duration,
    ) -> Waiting {
        let mut found = 0;
        let counting = Box::pin(self.add_up(cluster, group, &topic, &mut found));
        let outcome = tokio::time::timeout(limit, counting).await;
        let topic = Some(topic);
        match outcome {
            // No letter waits in a topic that does not exist.
            Ok(Ok(()) | Err(Error::UnknownTopic { .. })) => {
                Waiting { topic, count: Some(found), ..Waiting::default() }
            }
            Ok(Err(error)) => Waiting::unknown(topic, error),
            Err(_) => Waiting {
                at_least: (found > 0).then_some(found),
                ..Waiting::unknown(topic, format!("that took over {} s", limit.as_secs()))
            },
        }
    }

    async fn add_up(
        &self,
        cluster: &Arc<Cluster>,
        group: &str,
        topic: &str,
        found: &mut u64,
    ) -> Result<(), Error> {
        let info = cluster.require_topic(topic).await?;
        let mut entries = Ledger::open(cluster, group, topic, false).await?.read().await?;
        let name = std::hash::BuildHasher::hash_one(&self.names, group);
        for partition in 0..info.partitions.len() as i32 {
            let done = entries.remove(&partition).unwrap_or_default().done;
            let place = (topic.to_owned(), partition);
            let log = Log::open(cluster, &place, Isolation::ReadCommitted).await?;
            let key = (name, info.id, partition);
            let earlier = self.tallies().get(&key).copied();
            let mut tally = Tally::resume(earlier, log.offsets(), &done);
            *found += tally.letters;
            if tally.next >= log.offsets().end {
                continue;
            }
            let _permit = self.reads.acquire().await;
            let mut pending = Pending::new(&log, &done, tally.next).await?;
            while tally.next < log.offsets().end {
                let (letters, next) = pending.count_batch(group, &done).await?;
                *found += letters;
                tally = Tally { next, letters: tally.letters + letters, ..tally };
                self.remember(key, tally);
            }
        }
        Ok(())
    }

    fn tallies(&self) -> MutexGuard<'_, BTreeMap<TallyKey, Tally>> {
        self.tallies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remember(&self, key: TallyKey, tally: Tally) {
        let mut tallies = self.tallies();
        if tallies.len() >= TALLIES_MAX && !tallies.contains_key(&key) {
            tallies.clear();
        }
        tallies.insert(key, tally);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(ranges: &[(i64, i64)]) -> Done {
        let mut done = Done::default();
        for &(start, end) in ranges {
            done.add(Offset(start)..Offset(end));
        }
        done
    }

    #[test]
    fn a_tally_continues_only_while_nothing_but_the_end_of_the_log_has_moved() {
        let fresh = Tally::resume(None, Offset(0)..Offset(50), &done(&[(0, 10)]));
        assert_eq!((fresh.next, fresh.letters), (Offset(10), 0));
        let earlier = Some(Tally { next: Offset(50), letters: 40, ..fresh });
        let kept = |start, end, ranges: &[(i64, i64)]| {
            Tally::resume(earlier, Offset(start)..Offset(end), &done(ranges)).letters
        };
        assert_eq!(kept(0, 60, &[(0, 10)]), 40, "new letters arrived");
        assert_eq!(kept(5, 50, &[(0, 10)]), 40, "only done letters expired");
        assert_eq!(kept(20, 50, &[(0, 10)]), 0, "waiting letters expired");
        assert_eq!(kept(0, 50, &[(0, 50)]), 0, "all were redriven");
        assert_eq!(kept(0, 50, &[(0, 10), (30, 31)]), 0, "one was redriven");
        assert_eq!(kept(0, 50, &[]), 0, "the ledger was deleted");
        assert_eq!(kept(0, 45, &[(0, 10)]), 0, "the log was truncated");
    }

    #[test]
    fn a_counter_forgets_instead_of_growing() {
        let counter = Counter::default();
        let tally = Tally::resume(None, Offset(0)..Offset(1), &Done::default());
        for partition in 0..=TALLIES_MAX as i32 {
            counter.remember((0, TopicId::ZERO, partition), tally);
        }
        assert_eq!(counter.tallies().len(), 1);
    }

    #[test]
    fn an_unknown_count_is_never_worded_as_a_number() {
        let topic = || Some("dlq.jobs".to_owned());
        let exact = Waiting { topic: topic(), count: Some(1), ..Waiting::default() };
        assert_eq!(exact.summary().unwrap(), "1 dead letter waits for a redrive in dlq.jobs");
        let late = Waiting::unknown(topic(), "that took over 3 s");
        assert_eq!(late.summary().unwrap(), "the dead letters are not counted: that took over 3 s");
        let partial = Waiting { at_least: Some(9), ..late };
        assert!(partial.summary().unwrap().starts_with("at least 9 dead letters wait"));
        assert_eq!(Waiting::default().summary(), None);
    }
}
