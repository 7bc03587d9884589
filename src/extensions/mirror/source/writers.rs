//! Infers from a topic's recent writes whether a producer may still be running at a mirror's
//! source. A promotion, the planned switch to this cluster, waits until the topics are quiet.
//!
//! A topic is quiet once it has been silent for longer than its producers used to pause. Probes,
//! which are ListOffsets lookups by timestamp, show those pauses. Producers can choose any
//! timestamp, so the mirror's task on the controller (the director) also records when end offsets
//! move.

use super::{Source, Topics};
use crate::api::items::{Item, ItemState};
use crate::error::Result;
use futures::future::try_join_all;
use purlin_base::ordered::{CollectTree as _, SortDyn as _, Tree as _};
use purlin_base::types::TimestampMs;
use purlin_client_core::bulk::{self, BROKER_TIMEOUT_MS, Bulk, PARTITIONS_PER_REQUEST};
use purlin_client_core::requests;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How far back writes are considered. Older writes say nothing about a running producer.
const WINDOW_MS: i64 = 900_000;
/// A pause up to this long counts as a producer's usual pause even if it was seen only once. Longer
/// pauses count only if they recur.
const SHORT_PAUSE_MS: i64 = 12_000;
/// The step between the probed times in the recent past. A pause can be underestimated by this
/// much.
const PROBE_STEP_MS: i64 = 1_000;
/// A fast producer's writes can hide a slow producer on the same topic. Such a slow producer is
/// assumed to pause for this long.
const HIDDEN_PAUSE_MS: i64 = 4_600;
/// How many of its latest pauses are remembered for a topic.
const PAUSES_MAX: usize = 8;
/// A topic counts as regularly written once this many pauses have been seen.
const REGULAR_PAUSES_MIN: usize = 4;
/// A promotion waits this long for a topic to become quiet. If a topic needs longer, the promotion
/// is refused.
pub(crate) const WAIT_MS_MAX: i64 = 20_000;

/// What is known of one topic's writes. The true pauses and silence may be longer than these
/// estimates.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriteActivity {
    /// The silences between writes, the latest first.
    pauses_ms: VecDeque<i64>,
    /// The time since the last write.
    silence_ms: i64,
}

impl WriteActivity {
    /// Derives the pauses from timestamp lookups, latest first. An age is a number of milliseconds
    /// before now. Each probe is a pair: the age that was looked up, and the age of the first write
    /// since then, if there is one.
    fn from_probes(probes: impl Iterator<Item = (i64, Option<i64>)>) -> Self {
        let mut activity = Self::default();
        let mut later = None;
        for (age, write) in probes {
            let Some(write) = write else {
                activity.silence_ms = if later.is_none() { age } else { activity.silence_ms };
                continue;
            };
            // The silence before `later_write` counts as a pause only once a probe has found an
            // earlier write. Otherwise the producer may just have started.
            if let Some((later_age, later_write)) = later.replace((age, write))
                && later_write != write
            {
                activity.pauses_ms.push_back(later_age - later_write);
            }
        }
        activity.pauses_ms.truncate(PAUSES_MAX);
        activity
    }

    /// The longest pause that the producers usually make, or zero if none was seen.
    fn pause_ms(&self) -> i64 {
        let mut sorted = Vec::from(self.pauses_ms.clone());
        sorted.sort_dyn();
        let usual = (sorted.len() >= REGULAR_PAUSES_MIN).then(|| sorted[(sorted.len() - 1) / 2]);
        // The longest pause is used. A pause is measured from a probed time to the next write, and
        // not from the previous write, so most are too short. Outliers, which exceed both
        // `SHORT_PAUSE_MS` and four times the median, are ignored.
        let longest = usual.map_or(0, |pause_ms| 4 * pause_ms).max(SHORT_PAUSE_MS);
        sorted.into_iter().filter(|pause_ms| *pause_ms <= longest).max().unwrap_or(0)
    }

    /// How much longer the topic has to stay silent.
    pub(crate) fn wait_ms(&self) -> i64 {
        let needed = match self.pause_ms() {
            pause if pause < PROBE_STEP_MS / 4 => 0,
            pause if pause <= SHORT_PAUSE_MS => (pause + PROBE_STEP_MS) * 5 / 4,
            pause => (pause * 3 / 2).min(WINDOW_MS),
        };
        (needed - self.silence_ms).max(0)
    }

    /// If the topic was written frequently, adds the pause of an assumed slower producer, whose
    /// writes would not have stood out among the others.
    pub(crate) fn assume_hidden_producer(&mut self) {
        if self.pauses_ms.iter().filter(|pause_ms| **pause_ms < HIDDEN_PAUSE_MS).count()
            >= REGULAR_PAUSES_MIN
        {
            self.pauses_ms.push_front(HIDDEN_PAUSE_MS);
        }
    }

    /// Builds an entry for the promotion's report, which warns that `topic` still seems to have a
    /// producer.
    pub(crate) fn item(&self, topic: &str) -> Item {
        let [pause, silence, wait] =
            [self.pause_ms(), self.silence_ms, self.wait_ms()].map(|ms| (ms + 999) / 1000);
        let cause = format!(
            "a producer looks alive: '{topic}' was written about every {pause} s, and last about {silence} s ago; stop it, and wait {wait} s"
        );
        Item::of_topic(ItemState::LeftOut, "producer", topic, cause)
    }
}

/// What the director has seen of one topic's end offsets.
#[derive(Debug)]
struct TopicEndHistory {
    /// The highest sum of the topic's end offsets so far.
    ends: i128,
    /// When that sum last grew, or `None` if it has not grown since the first observation.
    last_growth_ms: Option<i64>,
    activity: WriteActivity,
}

/// When the director saw each topic's end offsets move, on its monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct EndOffsetHistory(BTreeMap<String, TopicEndHistory>);

impl EndOffsetHistory {
    /// Records one observation. `ends` has the sum of each topic's end offsets.
    pub(crate) fn note(&mut self, now_ms: i64, ends: BTreeMap<String, i128>) {
        self.0.retain(|topic, _| ends.contains_key(topic));
        for (topic, ends) in ends {
            let history = self.0.entry(topic).or_insert(TopicEndHistory {
                ends,
                last_growth_ms: None,
                activity: WriteActivity::default(),
            });
            if history.ends < ends && history.last_growth_ms.replace(now_ms).is_some() {
                history.activity.pauses_ms.push_front(history.activity.silence_ms);
                history.activity.pauses_ms.truncate(PAUSES_MAX);
                // As with timestamps, writes outside the window do not count.
                if history.activity.silence_ms > WINDOW_MS {
                    history.activity.pauses_ms.clear();
                }
            }
            history.ends = history.ends.max(ends);
            history.activity.silence_ms =
                history.last_growth_ms.map_or(0, |last_growth_ms| now_ms - last_growth_ms);
        }
    }

    pub(crate) fn write_activity(&self, topic: &str) -> Option<WriteActivity> {
        self.0.get(topic).map(|history| history.activity.clone())
    }
}

/// The times to probe, as ages: each second at first, and then ever more coarsely.
fn probe_ages() -> impl Iterator<Item = i64> {
    let next = |age: &i64| {
        (*age < WINDOW_MS).then(|| {
            if *age < 2 * SHORT_PAUSE_MS {
                age + PROBE_STEP_MS
            } else {
                (age * 6 / 5).min(WINDOW_MS)
            }
        })
    };
    std::iter::successors(Some(PROBE_STEP_MS), next)
}

/// For each partition with a record at or after `time`, that record's timestamp.
async fn first_timestamps_since(
    session: &Bulk,
    partitions: &[(&str, i32)],
    time: i64,
) -> Result<Vec<(String, i32, i64)>, purlin_client_core::Error> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for (topic, index) in partitions {
        let (node, epoch) = session.leader(topic, *index)?;
        by_leader.entry(node).or_default().push((*topic, *index, epoch));
    }
    let parts = by_leader
        .iter()
        .flat_map(|(node, rows)| rows.chunks(PARTITIONS_PER_REQUEST).map(|chunk| (*node, chunk)));
    let query = async |(node, rows)| {
        session.call(node, &requests::list_offsets(rows, time, BROKER_TIMEOUT_MS)).await
    };
    let mut writes = Vec::new();
    for topic in
        try_join_all(parts.map(query)).await?.into_iter().flat_map(|response| response.topics)
    {
        for row in topic.partitions {
            bulk::check(row.error_code, None, || format!("the recent writes of '{}'", topic.name))?;
            if row.timestamp >= time {
                writes.push((topic.name.to_string(), row.partition_index.0, row.timestamp));
            }
        }
    }
    Ok(writes)
}

/// Finds the write activity of each topic with recent timestamps. It reads no records, so no quota
/// on bytes delays it.
pub(crate) async fn probe(
    source: &Source,
    topics: &Topics,
    now: TimestampMs,
) -> Result<BTreeMap<String, WriteActivity>> {
    let all = topics.values().flat_map(|topic| {
        (0..).take(topic.partitions.len()).map(|index| (topic.name.as_str(), index))
    });
    let session = source.session();
    let all = Vec::from_iter(all);
    let read = async || {
        let active = first_timestamps_since(&session, &all, now.0 - WINDOW_MS).await?;
        let active =
            Vec::from_iter(active.iter().map(|(topic, index, _)| (topic.as_str(), *index)));
        try_join_all(probe_ages().map(|age| first_timestamps_since(&session, &active, now.0 - age)))
            .await
    };
    let mut earliest = BTreeMap::new();
    for (age, writes) in probe_ages().zip(Box::pin(session.retrying(None, read)).await?) {
        // A timestamp in the future does not tell when its record was written.
        for (topic, _, time) in
            writes.into_iter().filter(|(.., time)| *time <= now.0 + PROBE_STEP_MS)
        {
            let earliest_time = earliest.entry((topic, age)).or_insert(time);
            *earliest_time = time.min(*earliest_time);
        }
    }
    let activity = |topic: &String| {
        let probes = probe_ages()
            .map(|age| (age, earliest.get(&(topic.clone(), age)).map(|time| now.0 - time)));
        (topic.clone(), WriteActivity::from_probes(probes))
    };
    Ok(BTreeSet::of(earliest.keys().map(|(topic, _)| topic))
        .into_iter()
        .map(activity)
        .collect_tree())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::QUIET_PERIOD;

    /// For writes of these ages.
    fn wait_ms(writes: impl IntoIterator<Item = i64>) -> i64 {
        let writes = BTreeSet::from_iter(writes);
        WriteActivity::from_probes(
            probe_ages().map(|age| (age, writes.range(..=age).last().copied())),
        )
        .wait_ms()
    }

    #[test]
    fn a_steady_producer_writes_again_within_the_wait() {
        for period in (1_500..=120_000).step_by(500) {
            for last in (0..20).map(|step| step * period / 20) {
                let wait = wait_ms((0..100).map(|step| last + step * period))
                    .max(QUIET_PERIOD.as_millis() as i64);
                assert!(last + wait >= period, "every {period} ms, last {last} ms ago: {wait}");
            }
            assert_eq!(wait_ms((3..100).map(|step| step * period)), 0, "it has stopped: {period}");
        }
        assert!(wait_ms([100, 5_100]) >= 4_900, "two writes are enough");
    }

    #[test]
    fn stopped_loads_and_rare_writes_hold_nothing_up() {
        let busy = |from: i64, to| (from..to).step_by(20);
        assert_eq!(wait_ms(busy(100, 200_000).chain(busy(400_000, 800_000))), 0);
        assert_eq!(wait_ms([100]), 0);
        assert_eq!(wait_ms([100, 70_000, 300_000]), 0);
    }

    #[test]
    fn a_busy_producer_may_hide_a_slow_one() {
        let mut busy = WriteActivity::from_probes(probe_ages().map(|age| (age, Some(age))));
        let mut once = WriteActivity::from_probes(probe_ages().map(|age| (age, Some(100))));
        busy.assume_hidden_producer();
        once.assume_hidden_producer();
        assert_eq!([busy.wait_ms(), once.wait_ms()], [7_000, 0]);
    }

    #[test]
    fn moving_ends_show_a_producer_whatever_its_timestamps() {
        let mut seen = EndOffsetHistory::default();
        for second in 0..40 {
            seen.note(second * 1_000, [("t".to_owned(), i128::from(second.min(20) / 5))].into());
            let waits = seen.write_activity("t").is_some_and(|activity| activity.wait_ms() > 0);
            assert_eq!(waits, (10..27).contains(&second), "{second}");
        }
    }
}
