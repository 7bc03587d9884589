//! Tells which of a node's replicas know an idempotency key, without asking each log under its
//! lock. Such a key identifies an HTTP write, so that its retry is recognised. It is stored as a
//! producer id that is derived from the key and the topic.
//!
//! The index's answers are only hints: a follower's batch may never be committed, and the index
//! keeps only the low bits of each producer id, so different keys can collide.

use super::Keys;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{PartitionIndex, ProducerId};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// The low bits of a row's key, which hold the number of its group of partitions.
const GROUP_BITS: u32 = 24;
const GROUP_MASK: u64 = (1 << GROUP_BITS) - 1;

/// The number of partitions that share a row, since a request often writes to many.
const GROUP_SIZE: u32 = u32::BITS;

/// The index of one node. A row is an entry of the map. Its key is the low bits of a producer id,
/// followed by the number of a group of `GROUP_SIZE` partitions. Its value has a bit for each
/// partition of that group.
#[derive(Debug, Default)]
pub struct KeyIndex(Mutex<BTreeMap<u64, u32>>);

/// The row of a partition, and its bit there.
fn row(id: ProducerId, partition: PartitionIndex) -> (u64, u32) {
    let partition = partition.0.cast_unsigned();
    let key = (id.0.cast_unsigned() << GROUP_BITS) | u64::from(partition / GROUP_SIZE);
    (key, 1 << (partition % GROUP_SIZE))
}

impl KeyIndex {
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.0.lock().len() * Keys::INDEX_BYTES_EACH
    }

    /// The partitions that probably know the key, in ascending order.
    pub fn partitions(&self, id: ProducerId) -> Vec<i32> {
        let (first, _) = row(id, PartitionIndex(0));
        let mut partitions = Vec::new();
        for (key, bits) in self.0.lock().range(first..=first | GROUP_MASK) {
            let base = (key & GROUP_MASK) as u32 * GROUP_SIZE;
            let set = (0..GROUP_SIZE).filter(|bit| (bits >> bit) & 1 == 1);
            partitions.extend(set.map(|bit| (base + bit).cast_signed()));
        }
        partitions
    }
}

/// The link from one log's `Keys` (the idempotency keys that it knows) to the node's index. An
/// unlinked value ignores all changes.
#[derive(Debug, Default)]
pub(super) struct KeyIndexLink(Option<(Arc<KeyIndex>, PartitionIndex)>);

/// A clone is unlinked, because dropping a copy of the keys, such as compaction's, must not remove
/// the original's rows.
impl Clone for KeyIndexLink {
    fn clone(&self) -> Self {
        Self(None)
    }
}

impl KeyIndexLink {
    pub(super) fn new(index: &Arc<KeyIndex>, partition: PartitionIndex) -> Self {
        Self(Some((Arc::clone(index), partition)))
    }

    pub(super) fn is_linked(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn add(&self, id: ProducerId) {
        if let Some((index, partition)) = &self.0 {
            let (key, bit) = row(id, *partition);
            *index.0.lock().entry(key).or_default() |= bit;
        }
    }

    pub(super) fn remove(&self, id: ProducerId) {
        let Some((index, partition)) = &self.0 else { return };
        let (key, bit) = row(id, *partition);
        if let Entry::Occupied(mut row) = index.0.lock().entry(key) {
            *row.get_mut() &= !bit;
            if *row.get() == 0 {
                row.remove();
            }
        }
    }
}
