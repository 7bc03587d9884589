//! Tracks which partitions of a fetch need reading, so that idle ones cost nothing.
//!
//! Invariant: between reads, each partition of a session is either *watched* (subscribed to its
//! next change) or *marked* as changed, and so due for the next read. Whatever else can alter a
//! response is part of the [`FetchInputs`]. If those change, all partitions are read.

use purlin_base::env::sync::Mutex;
use std::sync::Arc;
use std::time::Duration;

use ahash::{HashMap, HashSet};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::fetch_session::PartitionKey;
use crate::limits;
use purlin_base::env::wakeups;
use purlin_base::types::TopicName;
use purlin_replication::partition::{ChangeCount, ChangeGuard, Isolation, Partition, Watcher};

/// Milliseconds after which a fetch session reads its idle partitions again. That picks up what no
/// watch reports, such as a better replica in the client's rack.
const FULL_READ_INTERVAL_MS: u64 = 5_000;

/// The inputs of a fetch that apply to all its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FetchInputs {
    /// The version of the metadata, which covers topics, leaders, racks and ACLs.
    pub(super) applied_count: u64,
    /// The version of the Fetch request.
    pub(super) version: i16,
    pub(super) isolation: Isolation,
    /// The client's rack.
    pub(super) rack: Box<str>,
}

/// The partitions to read next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DuePartitions {
    All,
    Only(Vec<PartitionKey>),
}

/// The watches of one fetch session, or of one fetch without a session.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// The partitions that are marked for the next read.
    changes: Arc<Changes>,
    /// The subscriptions to the watched partitions. Dropping one ends it.
    guards: Mutex<HashMap<PartitionKey, ChangeGuard>>,
    /// The names that topic ids had when the client added them. They are kept after the topic is
    /// deleted.
    topic_names: Mutex<HashMap<PartitionKey, TopicName>>,
    /// The inputs and time of the last read of all partitions.
    last_full_read: Mutex<Option<(FetchInputs, Instant)>>,
}

/// The partitions that are marked as changed, and the signal that wakes the waiting fetch.
#[derive(Debug, Default)]
struct Changes {
    keys: Mutex<HashSet<PartitionKey>>,
    wake: Notify,
}

impl Changes {
    fn take(&self) -> Vec<PartitionKey> {
        let mut keys = self.keys.lock();
        let changed_keys = keys.drain().collect();
        // Draining takes time in proportion to the capacity, so keep that small.
        keys.shrink_to(limits::CONNECTION_ROWS_KEPT);
        changed_keys
    }
}

/// Marks one partition, and wakes the fetch, when that partition changes.
#[derive(Debug)]
struct PartitionWatcher {
    key: PartitionKey,
    changes: Arc<Changes>,
}

impl Watcher for PartitionWatcher {
    fn changed(&self) {
        self.changes.keys.lock().insert(self.key.clone());
        wakeups::wake(Arc::clone(&self.changes).into());
    }
}

impl std::task::Wake for Changes {
    fn wake(self: Arc<Self>) {
        self.wake.notify_one();
    }
}

impl Watch {
    /// Takes the changed partitions. Every partition is due if `inputs` are `None` or have changed,
    /// or if all were last read `FULL_READ_INTERVAL_MS` ago.
    pub(super) fn take_due(&self, inputs: Option<FetchInputs>) -> DuePartitions {
        let changed = self.changes.take();
        let age_max = Duration::from_millis(FULL_READ_INTERVAL_MS);
        let mut last_full_read = self.last_full_read.lock();
        match (&*last_full_read, &inputs) {
            (Some((known, at)), Some(inputs)) if known == inputs && at.elapsed() < age_max => {
                DuePartitions::Only(changed)
            }
            _ => {
                *last_full_read = inputs.map(|inputs| (inputs, Instant::now()));
                DuePartitions::All
            }
        }
    }

    /// Marks a partition for the next read.
    pub(super) fn mark(&self, key: &PartitionKey) {
        self.changes.keys.lock().insert(key.clone());
    }

    /// Marks the partition at its first change after `seen_changes`. If the partition has too many
    /// watchers, this marks it at once and returns false: the caller must poll.
    pub(super) fn watch(
        &self,
        key: &PartitionKey,
        partition: &Partition,
        seen_changes: ChangeCount,
    ) -> bool {
        let entry = PartitionWatcher { key: key.clone(), changes: Arc::clone(&self.changes) };
        let Some(guard) = partition.changes.watch_once(seen_changes, Box::new(entry)) else {
            self.mark(key);
            return false;
        };
        self.guards.lock().insert(key.clone(), guard);
        true
    }

    pub(super) fn record_topic_name(&self, key: PartitionKey, name: &TopicName) {
        self.topic_names.lock().entry(key).or_insert_with(|| name.clone());
    }

    pub(super) fn name_of(&self, key: &PartitionKey) -> Option<TopicName> {
        self.topic_names.lock().get(key).cloned()
    }

    /// Stops watching a partition that left the session.
    pub(super) fn forget(&self, key: &PartitionKey) {
        self.guards.lock().remove(key);
        self.topic_names.lock().remove(key);
        self.changes.keys.lock().remove(key);
    }

    /// Waits for a watched partition to change. May return early.
    pub(super) async fn changed(&self) {
        self.changes.wake.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::fetch_session::TopicRef;
    use purlin_base::types::PartitionIndex;

    fn inputs(applied_count: u64) -> Option<FetchInputs> {
        let isolation = Isolation::ReadUncommitted;
        Some(FetchInputs { applied_count, version: 12, isolation, rack: "".into() })
    }

    #[tokio::test(start_paused = true)]
    async fn only_marked_partitions_are_due_while_the_basis_holds() {
        let key = (TopicRef::Name(Arc::from("t")), PartitionIndex(3));
        let watch = Watch::default();
        let nothing = DuePartitions::Only(Vec::new());
        assert_eq!(watch.take_due(inputs(1)), DuePartitions::All);
        watch.mark(&key);
        assert_eq!(watch.take_due(inputs(1)), DuePartitions::Only(vec![key.clone()]));
        watch.mark(&key);
        watch.forget(&key);
        assert_eq!(watch.take_due(inputs(1)), nothing);

        assert_eq!(watch.take_due(inputs(2)), DuePartitions::All, "the metadata changed");
        assert_eq!(watch.take_due(None), DuePartitions::All, "read-only mode began");
        assert_eq!(watch.take_due(inputs(2)), DuePartitions::All, "read-only mode ended");
        assert_eq!(watch.take_due(inputs(2)), nothing);
        tokio::time::advance(Duration::from_millis(
            crate::kafka::fetch_watch::FULL_READ_INTERVAL_MS,
        ))
        .await;
        assert_eq!(watch.take_due(inputs(2)), DuePartitions::All, "the last full read is too old");
    }
}
