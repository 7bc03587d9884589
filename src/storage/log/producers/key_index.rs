//! Which of a node's replicas know an idempotency key, without asking each log under its lock.
//!
//! It gives hints: a follower's batch may never be committed, and only a part of each id is kept.

use crate::env::sync::Mutex;
use crate::types::{PartitionIndex, ProducerId};
use std::collections::BTreeSet;
use std::sync::Arc;

const PARTITION_BITS: u32 = 24;
const PARTITION_MASK: u64 = (1 << PARTITION_BITS) - 1;

/// Each row is the low bits of an id, and then a partition. The id depends on the topic.
#[derive(Debug, Default)]
pub struct KeyIndex(Mutex<BTreeSet<u64>>);

fn row(id: ProducerId, partition: PartitionIndex) -> u64 {
    (id.0.cast_unsigned() << PARTITION_BITS) | u64::from(partition.0.cast_unsigned())
}

impl KeyIndex {
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// The partitions that probably know the key, in ascending order.
    pub fn partitions(&self, id: ProducerId) -> Vec<i32> {
        let (rows, first) = (self.0.lock(), row(id, PartitionIndex(0)));
        rows.range(first..=first | PARTITION_MASK)
            .map(|row| (row & PARTITION_MASK) as i32)
            .collect()
    }
}

/// A key table's link to the index, if it has one.
#[derive(Debug, Default)]
pub(super) struct Listing(Option<(Arc<KeyIndex>, PartitionIndex)>);

/// A copy of a table, such as compaction's, must not remove the rows of the original.
impl Clone for Listing {
    fn clone(&self) -> Self {
        Self(None)
    }
}

impl Listing {
    pub(super) fn new(index: &Arc<KeyIndex>, partition: PartitionIndex) -> Self {
        Self(Some((Arc::clone(index), partition)))
    }

    pub(super) fn is_linked(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn add(&self, id: ProducerId) {
        if let Some((index, partition)) = &self.0 {
            index.0.lock().insert(row(id, *partition));
        }
    }

    pub(super) fn remove(&self, id: ProducerId) {
        if let Some((index, partition)) = &self.0 {
            index.0.lock().remove(&row(id, *partition));
        }
    }
}
