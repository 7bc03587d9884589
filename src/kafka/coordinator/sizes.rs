//! The sizes of stored things, from which a broker estimates a response before it asks for it.
//!
//! What this node does not coordinate, or has not loaded yet, has the size zero.

use super::Coordinators;
use super::group::Groups;
use purlin_base::types::PartitionIndex;

/// About how much a description of something holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    /// Entries of arrays.
    pub rows: usize,
    /// Names, and what clients have stored.
    pub bytes: usize,
}

impl std::iter::Sum for Size {
    fn sum<I: Iterator<Item = Self>>(sizes: I) -> Self {
        sizes.fold(Self::default(), |sum, size| Self {
            rows: sum.rows + size.rows,
            bytes: sum.bytes + size.bytes,
        })
    }
}

/// Measures the state of a node's coordinators. Each call takes the lock of a shard.
#[derive(Debug, Clone, Copy)]
pub struct Sizes<'a>(pub(super) &'a Coordinators);

impl Sizes<'_> {
    /// The members of a group of any kind, with their assignments.
    pub fn members(self, group: &str) -> Size {
        self.0.groups.inspect(group, |groups| groups.members_size(group)).unwrap_or_default()
    }

    /// All committed offsets of a group.
    pub fn offsets(self, group: &str) -> Size {
        self.0.groups.inspect(group, |groups| Some(groups.offsets_size(group))).unwrap_or_default()
    }

    /// The bytes of metadata that a group has committed for these partitions.
    pub fn offset_metadata(self, group: &str, topic: &str, partitions: &[PartitionIndex]) -> usize {
        let groups = &self.0.groups;
        groups
            .inspect(group, |groups| Some(groups.metadata_bytes(group, topic, partitions)))
            .unwrap_or(0)
    }

    /// The list of all groups.
    pub fn group_names(self) -> Size {
        let shards = self.0.groups.all();
        shards.iter().filter_map(|shard| shard.inspect(Groups::names_size)).sum()
    }

    /// A transactional id, with the partitions of its transaction.
    pub fn transaction(self, id: &str) -> Size {
        let bytes = self.0.transactions.runtime.inspect(id, |shard| shard.id_bytes(id));
        Size { rows: 0, bytes: bytes.unwrap_or(0) }
    }

    /// All transactional ids.
    pub fn transactions(self) -> Size {
        Size { rows: 0, bytes: self.0.transactions.runtime.memory_bytes() }
    }
}
