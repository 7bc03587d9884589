//! How a tiered partition is split between the disks and the object store, for tools.

use serde::{Deserialize, Serialize};

/// One partition's use of both tiers. They overlap, because a record stays on the disks for a while
/// after its upload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierUsage {
    /// The first offset that replicas hold.
    pub local_start_offset: Option<i64>,
    /// The first offset that is not uploaded; `None` before the first upload.
    pub remote_end_offset: Option<i64>,
    /// The bytes of the partition's records in the object store.
    pub remote_bytes: Option<u64>,
    /// Bytes that are not uploaded. Only the leader knows them.
    pub pending_bytes: Option<u64>,
}

impl TierUsage {
    pub fn encode(self) -> Vec<u8> {
        serde_json::to_vec(&self).expect("invariant: numbers serialise")
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    /// Keeps the better of two replicas' reports: the leader's, or else the one with more uploaded.
    pub fn merge(&mut self, other: Self) {
        let rank = |usage: &Self| (usage.pending_bytes.is_some(), usage.remote_end_offset);
        *self = std::cmp::max_by_key(*self, other, rank);
    }
}
