//! Limits how often one connection is offered a follower to read from (KIP-392).

use super::fetch_session::PartitionKey;
use ahash::HashMap;
use purlin_base::env::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time between two offers of a follower, for one partition on one connection.
const OFFER_INTERVAL: Duration = Duration::from_secs(30);

/// When one connection was last sent to another replica of each partition. Bounded by the cluster's
/// partitions.
#[derive(Debug, Default)]
pub(super) struct FollowerOffers(Mutex<HashMap<PartitionKey, Instant>>);

impl FollowerOffers {
    /// Whether the connection may be offered a follower of this partition again.
    pub(super) fn is_due(&self, key: &PartitionKey, now: Instant) -> bool {
        self.0.lock().get(key).is_none_or(|offered_at| now >= *offered_at + OFFER_INTERVAL)
    }

    /// Records that a follower of this partition was offered at `now`.
    pub(super) fn note(&self, key: &PartitionKey, now: Instant) {
        let mut offers = self.0.lock();
        // Expired offers are removed only before the table grows, which costs constant time on
        // average.
        if offers.len() == offers.capacity() {
            offers.retain(|_, offered_at| now < *offered_at + OFFER_INTERVAL);
        }
        offers.insert(key.clone(), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::fetch_session::TopicRef;
    use purlin_base::types::PartitionIndex;

    #[test]
    fn an_offer_is_repeated_only_after_a_while_and_then_forgotten() {
        let key = |index| (TopicRef::Name("t".into()), PartitionIndex(index));
        let offers = FollowerOffers::default();
        let began = Instant::now();
        offers.note(&key(0), began);
        assert!(!offers.is_due(&key(0), began + OFFER_INTERVAL / 2));
        assert!(offers.is_due(&key(1), began));
        assert!(offers.is_due(&key(0), began + OFFER_INTERVAL));
        (1..100).for_each(|index| offers.note(&key(index), began + OFFER_INTERVAL));
        assert_eq!(offers.0.lock().len(), 99);
    }
}
