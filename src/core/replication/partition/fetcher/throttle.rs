//! Limits the rate at which lagging followers catch up, so that they do not starve other traffic.

use purlin_base::env::rate::Limiter;
use purlin_base::types::{PartitionId, PartitionIndex, TopicId};
use std::collections::BTreeSet;
use std::time::Duration;

/// A list of replicas that share a catch-up rate of their own, which is separate from the node's
/// general rate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedReplicas {
    pub bytes_per_second: u64,
    /// The partitions of the listed replicas. An index of `None` stands for every partition of its
    /// topic.
    pub partitions: BTreeSet<(TopicId, Option<PartitionIndex>)>,
}

impl ListedReplicas {
    pub fn contains(&self, id: PartitionId) -> bool {
        [None, Some(id.partition)]
            .into_iter()
            .any(|index| self.partitions.contains(&(id.topic_id, index)))
    }
}

/// A token bucket for all fetchers of a node, with a burst of one second. Bytes are charged after
/// they arrive, so the balance may go negative, and fetches then wait.
#[derive(Debug, Clone)]
pub struct Throttle {
    limiter: Limiter<i64>,
    /// These replicas draw from a bucket of their own instead.
    listed: Option<Box<(ListedReplicas, Self)>>,
    /// The new replicas of throttled reassignments draw from one of these buckets as well.
    moves: Vec<(ListedReplicas, Self)>,
}

impl Throttle {
    /// A full bucket at `now_ms`.
    #[must_use]
    pub fn new(bytes_per_second: u64, now_ms: i64) -> Self {
        let limiter = Limiter::new(bytes_per_second.max(1) as f64, now_ms);
        Self {
            limiter: limiter.saving(Duration::from_secs(1)).full(),
            listed: None,
            moves: Vec::new(),
        }
    }

    /// Changes the rate (`follower.replication.throttled.rate`).
    pub fn set_rate(&mut self, bytes_per_second: u64, now_ms: i64) {
        self.limiter.set_rate(bytes_per_second.max(1) as f64, now_ms);
    }

    /// Replaces the replicas that have their own rate. Their bucket keeps its balance, even a
    /// negative one.
    pub(super) fn set_listed(&mut self, listed: Option<ListedReplicas>, now_ms: i64) {
        let before = self.listed.take().map(|before| before.1);
        self.listed = listed.map(|listed| {
            let mut bucket = before.unwrap_or_else(|| Self::new(listed.bytes_per_second, now_ms));
            bucket.set_rate(listed.bytes_per_second, now_ms);
            Box::new((listed, bucket))
        });
    }

    /// Replaces the throttled reassignments. If a rate is still in use, its bucket keeps its
    /// balance.
    pub(super) fn set_moves(&mut self, moves: Vec<ListedReplicas>, now_ms: i64) {
        let before = std::mem::take(&mut self.moves);
        for replicas in moves {
            let rate = replicas.bytes_per_second;
            let kept = before.iter().find(|(old, _)| old.bytes_per_second == rate);
            let bucket = kept.map_or_else(|| Self::new(rate, now_ms), |(_, bucket)| bucket.clone());
            self.moves.push((replicas, bucket));
        }
    }

    /// The time until which a partition is throttled, or `None` if it may fetch now.
    pub(super) fn throttled_until_ms(&mut self, key: PartitionId, now_ms: i64) -> Option<i64> {
        let closed = |bucket: &Self| (!bucket.is_open(now_ms)).then(|| bucket.opens_at_ms());
        let shared = closed(self.bucket_of(key));
        let moves = self.moves.iter().filter(|(replicas, _)| replicas.contains(key));
        moves.filter_map(|(_, bucket)| closed(bucket)).chain(shared).max()
    }

    /// Takes what has arrived for a partition off each of its buckets.
    pub(super) fn charge(&mut self, key: PartitionId, bytes: usize, now_ms: i64) {
        self.bucket_of(key).spend(bytes, now_ms);
        for (_, bucket) in self.moves.iter_mut().filter(|(replicas, _)| replicas.contains(key)) {
            bucket.spend(bytes, now_ms);
        }
    }

    /// The bucket that a partition draws from, not counting the bucket of its reassignment.
    pub(super) fn bucket_of(&mut self, key: PartitionId) -> &mut Self {
        if !self.listed.as_ref().is_some_and(|listed| listed.0.contains(key)) {
            return self;
        }
        &mut self.listed.as_mut().expect("invariant: it lists the partition").1
    }

    /// Whether the bucket is open, which means that it allows another fetch at `now_ms`.
    pub fn is_open(&self, now_ms: i64) -> bool {
        self.limiter.balance(now_ms) >= 1.0 || self.opens_at_ms() <= now_ms
    }

    /// Charges the bytes that have arrived.
    pub fn spend(&mut self, bytes: usize, now_ms: i64) {
        self.limiter.spend(bytes as f64, now_ms);
    }

    /// When the bucket allows a fetch again, on the clock of `now_ms`.
    #[must_use]
    pub fn opens_at_ms(&self) -> i64 {
        self.limiter.free_at(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_holds_over_time_and_a_debt_is_waited_for() {
        let mut throttle = Throttle::new(1_000, 0);
        assert!(throttle.is_open(0));
        throttle.spend(3_000, 0);
        assert!(!throttle.is_open(0));
        assert_eq!(throttle.opens_at_ms(), 2_001);
        assert!(!throttle.is_open(2_000));
        assert!(throttle.is_open(2_001));
        // A long rest saves up one second's worth.
        throttle.spend(0, 60_000);
        throttle.spend(1_000, 60_000);
        assert!(!throttle.is_open(60_000));
        throttle.set_rate(1_000_000, 60_000);
        assert!(throttle.is_open(60_001));
    }

    #[test]
    fn the_throttle_of_a_move_adds_to_the_general_one_and_lifts_nothing() {
        let topic = TopicId([1; 16]);
        let moving = PartitionId::new(topic, PartitionIndex(0));
        let other = PartitionId::new(topic, PartitionIndex(1));
        let moves = |bytes_per_second| {
            let partitions = BTreeSet::from([(topic, Some(moving.partition))]);
            vec![ListedReplicas { bytes_per_second, partitions }]
        };

        let mut slow = Throttle::new(1_000_000, 0);
        slow.set_moves(moves(1_000), 0);
        slow.charge(moving, 3_000, 0);
        slow.set_moves(moves(1_000), 0);
        assert_eq!(slow.throttled_until_ms(moving, 0), Some(2_001), "the debt stays");
        assert_eq!(slow.throttled_until_ms(other, 0), None);
        slow.set_moves(Vec::new(), 0);
        assert_eq!(slow.throttled_until_ms(moving, 0), None);

        let mut fast = Throttle::new(1_000, 0);
        fast.set_moves(moves(1_000_000), 0);
        fast.charge(moving, 3_000, 0);
        assert_eq!(fast.throttled_until_ms(moving, 0), Some(2_001));
        assert_eq!(fast.throttled_until_ms(other, 0), Some(2_001));
    }
}
