//! Keeps topics with slow uploads from delaying restore points. It does no I/O.
//!
//! A *restore point* (or *point*) is complete once the leaders have uploaded the records up to its
//! offsets. A topic that takes too long is *deferred*: points leave it out while its uploads (one
//! *job* per leader) go on.
//!
//! Invariant: no upload is wasted. A topic that is deferred finishes its uploads, and the next
//! point that has the topic continues from them.
//!
//! A *snapshot* is the uploaded records of a partition in the *bucket*, the cluster's object store.
//! A topic is *saved* if restore points include it.

use purlin_base::types::{NodeId, PartitionId, TopicId};
use purlin_tiering::{LedPartition, Outcome, UploadOrder, UploadResult};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// How long a point waits for a topic, beyond the upload interval.
const EXTRA_WAIT: Duration = Duration::from_secs(20);

/// A point normally waits twice as long as the topic's last deferred uploads took, and at least
/// `min_wait`. If those uploads took more than this many times `min_wait`, it waits only
/// `min_wait`. A topic that is always a little slow thus gets into points, while a long backlog
/// does not lengthen the wait.
const WAIT_FACTOR_MAX: u32 = 4;

/// The uploads that a point asks of each leader.
pub(super) type Orders = BTreeMap<NodeId, Vec<UploadOrder>>;

/// A job: one leader's uploads of a topic, which go on after the point that ordered them was given
/// up.
struct DeferredUpload {
    /// The number of the point that ordered the uploads.
    point: u64,
    begun: Instant,
    /// The topic's partitions that this leader uploads.
    partitions: Vec<LedPartition>,
}

/// The state of the deferred topics.
#[derive(Default)]
pub(super) struct SlowTopics {
    /// The uploads that were deferred and are still running.
    jobs: BTreeMap<(NodeId, TopicId), DeferredUpload>,
    /// The uploads that have finished, but are in no point yet.
    uploaded: BTreeMap<PartitionId, UploadResult>,
    /// How long each topic's last job took. The entry is removed once a point includes the topic.
    durations: BTreeMap<TopicId, Duration>,
}

impl SlowTopics {
    /// The least time that a point waits for a topic.
    pub(super) fn min_wait(interval: Duration) -> Duration {
        interval.saturating_add(EXTRA_WAIT)
    }

    /// Defers the topics that are still `running` for a point, and returns whether it did. Nothing
    /// is deferred until all running topics are overdue, or if deferring them would leave the point
    /// without a topic.
    pub(super) fn defer(
        &mut self,
        point: u64,
        orders: &Orders,
        running: &BTreeSet<TopicId>,
        waited: Range<Instant>,
        interval: Duration,
    ) -> bool {
        let min_wait = Self::min_wait(interval);
        let is_overdue = |topic| {
            let last =
                self.durations.get(topic).filter(|last| **last / WAIT_FACTOR_MAX <= min_wait);
            waited.end - waited.start >= last.map_or(min_wait, |last| min_wait.max(*last * 2))
        };
        let is_slow = |order: &UploadOrder| running.contains(&order.led.topic);
        if running.is_empty()
            || !running.iter().all(is_overdue)
            || orders.values().flatten().all(is_slow)
        {
            return false;
        }
        for (node, orders) in orders {
            for UploadOrder { led, .. } in orders.iter().filter(|order| is_slow(order)) {
                let new = DeferredUpload { point, begun: waited.start, partitions: Vec::new() };
                self.jobs.entry((*node, led.topic)).or_insert(new).partitions.push(*led);
            }
        }
        true
    }

    /// The jobs that still run, by leader, each as its point and topic.
    pub(super) fn jobs(&self) -> BTreeMap<NodeId, Vec<(u64, TopicId)>> {
        let mut jobs = BTreeMap::<_, Vec<_>>::new();
        for ((node, topic), job) in &self.jobs {
            jobs.entry(*node).or_default().push((job.point, *topic));
        }
        jobs
    }

    /// The topics that a point has to leave out.
    pub(super) fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.jobs.keys().map(|(_, topic)| *topic)
    }

    /// Records the end of a job. A failure is dropped: the next point orders the uploads again, and
    /// reports the failure if it recurs.
    pub(super) fn record_outcome(
        &mut self,
        node: NodeId,
        topic: TopicId,
        outcome: Outcome,
        now: Instant,
    ) {
        let Some(job) = self.jobs.remove(&(node, topic)) else { return };
        self.durations.insert(topic, now - job.begun);
        for (led, mut copied) in job.partitions.iter().zip(outcome.unwrap_or_default()) {
            self.carry_over(*led, &mut copied);
            self.uploaded.insert(PartitionId::new(topic, led.index), copied);
        }
    }

    /// Forgets each job whose node has lost the leadership of one of the job's partitions, and all
    /// state of the topics that are no longer saved.
    pub(super) fn retain(
        &mut self,
        is_led: impl Fn(LedPartition) -> bool,
        is_saved: impl Fn(TopicId) -> bool,
    ) {
        self.jobs.retain(|(_, topic), job| {
            is_saved(*topic) && job.partitions.iter().all(|led| is_led(*led))
        });
        self.uploaded.retain(|id, _| is_saved(id.topic_id));
        self.durations.retain(|topic, _| is_saved(*topic));
    }

    /// What has been uploaded of a partition since a point last had it.
    pub(super) fn uploaded(&self, led: LedPartition) -> Option<&UploadResult> {
        self.uploaded.get(&PartitionId::new(led.topic, led.index))
    }

    /// Adds two flags of the partition's deferred uploads to `copied`, the result of its next
    /// upload: whether compaction had left gaps, and whether the log had lost records.
    pub(super) fn carry_over(&self, led: LedPartition, copied: &mut UploadResult) {
        if let Some(earlier) = self.uploaded(led) {
            copied.has_gaps |= earlier.has_gaps;
            copied.saved.follows_loss |= earlier.saved.follows_loss;
        }
    }

    /// Forgets the earlier uploads that a completed point with these orders now includes.
    pub(super) fn record_point(&mut self, orders: &Orders) {
        for UploadOrder { led, .. } in orders.values().flatten() {
            self.uploaded.remove(&PartitionId::new(led.topic, led.index));
            self.durations.remove(&led.topic);
        }
    }

    /// Whether the bucket may have snapshots that no point references yet.
    pub(super) fn has_uploads(&self) -> bool {
        !(self.jobs.is_empty() && self.uploaded.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::point::{OffsetSnapshot, Saved};
    use purlin_base::types::{LeaderEpoch, PartitionIndex};

    const NODE: NodeId = NodeId(1);
    const LARGE: TopicId = TopicId([1; 16]);
    const SMALL: TopicId = TopicId([2; 16]);

    fn led(topic: TopicId) -> LedPartition {
        LedPartition { topic, index: PartitionIndex(0), epoch: LeaderEpoch::ZERO }
    }

    fn orders() -> Orders {
        let order =
            |topic| UploadOrder { led: led(topic), cut: OffsetSnapshot::default(), previous: None };
        Orders::from([(NODE, vec![order(LARGE), order(SMALL)])])
    }

    fn defer(slow: &mut SlowTopics, running: &[TopicId], seconds: u64) -> bool {
        let running = running.iter().copied().collect();
        let interval = Duration::from_secs(60);
        slow.defer(7, &orders(), &running, at(0)..at(seconds), interval)
    }

    fn at(seconds: u64) -> Instant {
        static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(Instant::now);
        *START + Duration::from_secs(seconds)
    }

    #[test]
    fn a_point_waits_for_usual_uploads_and_for_a_link_that_is_slow_for_all() {
        let mut slow = SlowTopics::default();
        assert!(!defer(&mut slow, &[LARGE], 79));
        assert!(!defer(&mut slow, &[], 1_000));
        assert!(!defer(&mut slow, &[LARGE, SMALL], 1_000));
        assert!(!slow.has_uploads());
    }

    #[test]
    fn a_topic_gets_more_time_only_once_its_uploads_are_nearly_quick_enough() {
        let mut slow = SlowTopics::default();
        for (seconds, took) in [(80, 28_000), (80, 321), (80, 100), (200, 320), (640, 700)] {
            assert!(!defer(&mut slow, &[LARGE], seconds - 1));
            assert!(defer(&mut slow, &[LARGE], seconds));
            assert_eq!(Vec::from_iter(slow.topics()), [LARGE]);
            slow.record_outcome(NODE, LARGE, Ok(vec![Saved::default().into()]), at(took));
            assert_eq!(slow.topics().count(), 0);
        }
        slow.record_point(&orders());
        assert!(!slow.has_uploads());
        assert!(defer(&mut slow, &[LARGE], 80));
    }

    #[test]
    fn gaps_and_losses_reach_the_point_that_has_the_topic() {
        let mut slow = SlowTopics::default();
        assert!(defer(&mut slow, &[LARGE], 80));
        let saved = Saved { follows_loss: true, ..Saved::default() };
        slow.record_outcome(NODE, LARGE, Ok(vec![UploadResult { saved, has_gaps: true }]), at(90));
        let mut next = UploadResult::from(Saved::default());
        slow.carry_over(led(LARGE), &mut next);
        assert!(next.has_gaps && next.saved.follows_loss && slow.has_uploads());
    }

    #[test]
    fn a_topic_returns_when_its_leader_changes() {
        let mut slow = SlowTopics::default();
        assert!(defer(&mut slow, &[LARGE], 80));
        slow.retain(|_| true, |_| true);
        assert_eq!(slow.jobs(), BTreeMap::from([(NODE, vec![(7, LARGE)])]));
        slow.retain(|_| false, |_| true);
        assert!(slow.jobs().is_empty());
    }
}
