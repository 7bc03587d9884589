//! The table of the partitions that have a replica on this node.
//!
//! A partition is *active* if it has changed lately or has work left. Periodic work visits all
//! active partitions, and a *sweep* adds a slice of the inactive ones each time.

use super::Partition;
use super::activity::ActivePartitions;
use super::rejected::RejectedBatches;
use super::remote::ReaderSlot;
use purlin_base::env::sync::RwLock;
use purlin_base::remote_tier::RemoteReader;
use purlin_base::types::{PartitionId, PartitionIndex, TopicId, TopicPartition};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

/// The least number of partitions that one sweep visits besides the active ones.
const SWEEP_PARTITIONS_MIN: usize = 1_000;

/// All partitions of this node, by name and by topic id. A name and an id always lead to the same
/// partition: a topic that is created anew replaces the old one under both.
#[derive(Debug)]
pub struct Table {
    inner: RwLock<Inner>,
    /// Counts the insertions, so that `wait_for` can wait for one.
    version: watch::Sender<u64>,
    /// The reader of object storage that all partitions share, once it has been set.
    remote: Arc<ReaderSlot>,
    /// The batches of idempotent producers that this node has rejected, and that it expects them to
    /// send again.
    rejected: Box<RejectedBatches>,
    /// The ids of the active partitions.
    active: Arc<ActivePartitions>,
}

/// Where a pass over the inactive partitions continues.
#[derive(Debug, Default, Clone, Copy)]
pub struct Sweep(Option<PartitionId>);

#[derive(Debug, Default)]
struct Inner {
    by_name: BTreeMap<TopicPartition, Arc<Partition>>,
    by_id: FxHashMap<PartitionId, Arc<Partition>>,
    /// The keys of `by_id`, in order.
    ids: BTreeSet<PartitionId>,
}

impl Default for Table {
    fn default() -> Self {
        Self::new()
    }
}

impl Table {
    /// An empty table.
    #[must_use]
    pub fn new() -> Self {
        Self {
            inner: RwLock::default(),
            version: watch::Sender::new(0),
            remote: Arc::default(),
            rejected: Box::default(),
            active: Arc::default(),
        }
    }

    /// The batches of idempotent producers that this node has rejected, and that it expects them to
    /// send again. They include batches for partitions that this node does not host.
    pub fn rejected(&self) -> &RejectedBatches {
        &self.rejected
    }

    /// Lets all partitions, present and future, read their records in object storage. Only the
    /// first call counts.
    pub fn set_remote_reader(&self, reader: Box<dyn RemoteReader>) {
        self.remote.get_or_init(|| reader);
    }

    /// The partition of that name.
    #[must_use]
    pub fn get(&self, name: &TopicPartition) -> Option<Arc<Partition>> {
        self.inner.read().by_name.get(name).cloned()
    }

    /// The partition of that topic id.
    #[must_use]
    pub fn by_id(&self, topic_id: TopicId, partition: PartitionIndex) -> Option<Arc<Partition>> {
        self.inner.read().by_id.get(&PartitionId::new(topic_id, partition)).cloned()
    }

    /// All partitions, by name.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Partition>> {
        self.inner.read().by_name.values().cloned().collect()
    }

    /// The partitions that have changed lately, or have work left.
    pub fn active(&self) -> Vec<Arc<Partition>> {
        let inner = self.inner.read();
        let mut partitions = Vec::new();
        // A partition that was removed from the table may have marked itself active since.
        self.active.keys().retain(|key| {
            let partition = inner.by_id.get(key);
            partitions.extend(partition.cloned());
            partition.is_some()
        });
        partitions
    }

    /// Whether any partition may be active. It can be true although [`Self::active`] is empty.
    pub fn has_active(&self) -> bool {
        !self.active.keys().is_empty()
    }

    /// [`Self::active`], and the next slice of the inactive partitions. Inactive partitions need a
    /// visit too, because a read that finds a fault, such as corruption, only flags it and does not
    /// make the partition active.
    pub fn sweep(&self, sweep: &mut Sweep) -> Vec<Arc<Partition>> {
        let mut partitions = self.active();
        let inner = self.inner.read();
        let after = sweep.0.map_or(Bound::Unbounded, Bound::Excluded);
        let next = inner.ids.range((after, Bound::Unbounded));
        // With many active partitions, the caller's work takes longer, and it sweeps less often.
        // The slice grows to make up for that.
        let count = SWEEP_PARTITIONS_MIN.max(partitions.len());
        let keys = Vec::from_iter(next.take(count));
        sweep.0 = keys.get(count - 1).map(|last| **last);
        let active = self.active.keys();
        let inactive = keys.into_iter().filter(|key| !active.contains(key));
        partitions.extend(inactive.filter_map(|key| inner.by_id.get(key).cloned()));
        partitions
    }

    /// Calls [`Partition::tick`] on the active partitions, and deactivates the idle ones.
    pub fn tick(&self) {
        for partition in self.active() {
            partition.tick();
            partition.deactivate_if_quiet(&self.active);
        }
    }

    /// The partitions of one topic that are here.
    pub fn indexes_of(&self, topic_id: TopicId) -> Vec<PartitionIndex> {
        let first = PartitionId::new(topic_id, PartitionIndex(0));
        let last = PartitionId::new(topic_id, PartitionIndex(i32::MAX));
        self.inner.read().ids.range(first..=last).map(|id| id.partition).collect()
    }

    /// The number of partitions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.inner.read().by_name.len()
    }

    /// Whether the table has no partitions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a partition; returns the one of an older topic id that had the name.
    pub fn insert(&self, partition: Arc<Partition>) -> Option<Arc<Partition>> {
        partition.tiers.attach(&self.remote);
        let name = partition.topic_partition().clone();
        let id = PartitionId::new(partition.topic_id(), name.partition);
        let replaced = {
            let mut inner = self.inner.write();
            let replaced = inner.by_name.insert(name.clone(), Arc::clone(&partition));
            if let Some(old) = &replaced {
                inner.by_id.remove(&PartitionId::new(old.topic_id(), name.partition));
                inner.ids.remove(&PartitionId::new(old.topic_id(), name.partition));
            }
            inner.ids.insert(id);
            self.active.keys().insert(id);
            inner.by_id.insert(id, partition);
            replaced
        };
        self.version.send_modify(|version| *version += 1);
        replaced
    }

    /// Removes the partition of that topic id; a newer one under the same name stays.
    pub fn remove(&self, topic_id: TopicId, partition: PartitionIndex) -> Option<Arc<Partition>> {
        let mut inner = self.inner.write();
        let removed = inner.by_id.remove(&PartitionId::new(topic_id, partition))?;
        inner.ids.remove(&PartitionId::new(topic_id, partition));
        inner.by_name.remove(removed.topic_partition());
        Some(removed)
    }

    /// Waits until the partition is here, at most until `deadline`.
    pub async fn wait_for(
        &self,
        topic_id: TopicId,
        partition: PartitionIndex,
        deadline: Instant,
    ) -> Option<Arc<Partition>> {
        let mut version = self.version.subscribe();
        loop {
            version.borrow_and_update();
            if let Some(added) = self.by_id(topic_id, partition) {
                return Some(added);
            }
            match tokio::time::timeout_at(deadline, version.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) | Err(_) => return None,
            }
        }
    }
}
