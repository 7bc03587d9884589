//! The sizes of stored groups, offsets and transactions, from which the broker estimates how large
//! a response will be before it has a coordinator build it.
//!
//! What this node does not coordinate, or has not loaded yet, has the size zero.

pub use super::group::Size;

use super::group::Groups;
use super::runtime::Runtime;
use super::txn::TxnShard;
use purlin_base::types::PartitionIndex;

/// Measures the state of a node's coordinators. Each call takes the lock of a shard, which holds
/// the state of one partition of a coordinator's internal topic.
#[derive(Debug, Clone, Copy)]
pub struct Sizes<'a> {
    pub(super) groups: &'a Runtime<Groups>,
    pub(super) transactions: &'a Runtime<TxnShard>,
}

impl Sizes<'_> {
    /// The members of a group of any kind, with their assignments.
    pub fn members(self, group: &str) -> Size {
        self.groups.inspect(group, |groups| groups.description_size(group)).unwrap_or_default()
    }

    /// All committed offsets of a group.
    pub fn offsets(self, group: &str) -> Size {
        self.groups.inspect(group, |groups| Some(groups.offsets_size(group))).unwrap_or_default()
    }

    /// The bytes of metadata that a group has committed for these partitions.
    pub fn offset_metadata(self, group: &str, topic: &str, partitions: &[PartitionIndex]) -> usize {
        self.groups
            .inspect(group, |groups| Some(groups.metadata_bytes(group, topic, partitions)))
            .unwrap_or(0)
    }

    /// The list of all groups.
    pub fn group_names(self) -> Size {
        let shards = self.groups.all();
        shards.iter().filter_map(|shard| shard.inspect(Groups::listing_size)).sum()
    }

    /// A transactional id, with the partitions of its transaction.
    pub fn transaction(self, id: &str) -> Size {
        let bytes = self.transactions.inspect(id, |shard| shard.id_bytes(id));
        Size { rows: 0, bytes: bytes.unwrap_or(0) }
    }

    /// All transactional ids.
    pub fn transactions(self) -> Size {
        Size { rows: 0, bytes: self.transactions.memory_bytes() }
    }
}
