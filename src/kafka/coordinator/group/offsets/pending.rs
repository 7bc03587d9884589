//! Offsets that TxnOffsetCommit has written, which are pending until their transaction's marker
//! commits or aborts them.
//!
//! Invariant: if several committed records have the same key, the one that is last in the log wins,
//! whatever the order of the transactions' markers. Log compaction also keeps that last record.

use super::store::OFFSET_BYTES;
use crate::group::record::{OffsetKey, OffsetValue};
use purlin_base::protocol::Str;
use purlin_base::types::{PartitionIndex, ProducerId};
use std::collections::{BTreeMap, BTreeSet};

/// The pending offsets of one shard, which is a partition of `__consumer_offsets`.
#[derive(Debug, Default)]
pub(super) struct PendingOffsets {
    /// Each key's writes in log order, at most one per producer.
    by_key: BTreeMap<OffsetKey, Vec<Write>>,
    /// The keys that each producer's open transaction has written.
    by_producer: BTreeMap<ProducerId, BTreeSet<OffsetKey>>,
    /// The estimated memory of all pending writes.
    bytes: usize,
}

/// An offset that a producer's open transaction has written.
#[derive(Debug)]
struct Write {
    producer_id: ProducerId,
    value: OffsetValue,
    /// Whether a later record for the same key has taken effect, so that this one never will.
    is_superseded: bool,
}

fn bytes_of(key: &OffsetKey, value: &OffsetValue) -> usize {
    4 * OFFSET_BYTES + key.group.len() + key.topic.len() + value.metadata.len()
}

impl PendingOffsets {
    /// Estimated memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether an open transaction has written this offset.
    pub(super) fn has(&self, group: &Str, topic: &Str, partition: PartitionIndex) -> bool {
        let key = || OffsetKey { group: group.clone(), topic: topic.clone(), partition };
        !self.by_key.is_empty() && self.by_key.contains_key(&key())
    }

    /// The producer of the oldest open transaction that has written this offset.
    pub(super) fn producer(&self, key: &OffsetKey) -> Option<ProducerId> {
        Some(self.by_key.get(key)?.first()?.producer_id)
    }

    /// What open transactions have written for this offset.
    pub(super) fn values(&self, key: &OffsetKey) -> impl Iterator<Item = &OffsetValue> + use<'_> {
        self.by_key.get(key).into_iter().flatten().map(|write| &write.value)
    }

    /// The group's first partition with a pending offset.
    pub(super) fn first_of(&self, group: &Str) -> Option<(Str, PartitionIndex)> {
        let partition = PartitionIndex(i32::MIN);
        let from = OffsetKey { group: group.clone(), topic: Str::EMPTY, partition };
        let (key, _) = self.by_key.range(from..).next()?;
        (key.group == *group).then(|| (key.topic.clone(), key.partition))
    }

    /// Adds a pending write, which replaces the producer's earlier one for the same key.
    pub(super) fn add(&mut self, producer_id: ProducerId, key: OffsetKey, mut value: OffsetValue) {
        self.take(producer_id, &key, false);
        value.metadata = value.metadata.detach();
        self.bytes += bytes_of(&key, &value);
        self.by_producer.entry(producer_id).or_default().insert(key.clone());
        let write = Write { producer_id, value, is_superseded: false };
        self.by_key.entry(key).or_default().push(write);
    }

    /// Records that a non-transactional commit followed the pending writes.
    pub(super) fn supersede(&mut self, key: &OffsetKey) {
        for write in self.by_key.get_mut(key).into_iter().flatten() {
            write.is_superseded = true;
        }
    }

    /// Drops the pending writes of a deleted offset.
    pub(super) fn remove(&mut self, key: &OffsetKey) {
        for write in self.by_key.remove(key).into_iter().flatten() {
            self.bytes -= bytes_of(key, &write.value);
            if let Some(keys) = self.by_producer.get_mut(&write.producer_id) {
                keys.remove(key);
            }
        }
    }

    /// Ends a transaction, and returns the offsets that take effect.
    pub(super) fn complete(
        &mut self,
        producer_id: ProducerId,
        commit: bool,
    ) -> Vec<(OffsetKey, OffsetValue)> {
        let keys = self.by_producer.remove(&producer_id).into_iter().flatten();
        let effective = |key: OffsetKey| {
            let write = self.take(producer_id, &key, commit)?;
            (commit && !write.is_superseded).then_some((key, write.value))
        };
        keys.filter_map(effective).collect()
    }

    /// Removes a producer's write. If it commits, it supersedes the writes before it.
    fn take(&mut self, producer_id: ProducerId, key: &OffsetKey, commit: bool) -> Option<Write> {
        let writes = self.by_key.get_mut(key)?;
        let index = writes.iter().position(|write| write.producer_id == producer_id)?;
        let write = writes.remove(index);
        writes[..index].iter_mut().for_each(|earlier| earlier.is_superseded |= commit);
        if writes.is_empty() {
            self.by_key.remove(key);
        }
        self.bytes -= bytes_of(key, &write.value);
        Some(write)
    }
}
