//! The offsets below which a partition's replicas may discard records (decision 050).

use super::Offset;
use serde::{Deserialize, Serialize};

/// The tagged field of ListOffsets that requests a [`Horizon`], and carries one per partition.
pub(crate) const HORIZON_TAG: u32 = 10_002;

/// Decided once for all replicas, and stored in the metadata. Neither offset ever decreases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct LogBounds {
    /// Records below this are deleted.
    pub(crate) log_start: Offset,
    /// The compaction horizon: a replica may have dropped tombstones and markers below this.
    pub(crate) horizon: Offset,
}

impl LogBounds {
    /// The higher of each offset.
    pub(crate) fn merged(self, other: Self) -> Self {
        Self {
            log_start: self.log_start.max(other.log_start),
            horizon: self.horizon.max(other.horizon),
        }
    }

    /// An offset that the partition has certainly committed up to.
    pub(crate) fn committed(self) -> Offset {
        self.log_start.max(self.horizon)
    }
}

/// Tells a reader whether compaction may have removed a tombstone or marker ahead of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Horizon {
    /// As [`LogBounds::horizon`].
    pub(crate) offset: Offset,
    /// Changes whenever the leader drops one. Comparable only within a leader epoch.
    pub(crate) expiries: i64,
}

impl Horizon {
    pub(crate) fn encode(self) -> Vec<u8> {
        [self.offset.0.to_be_bytes(), self.expiries.to_be_bytes()].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (offset, rest) = bytes.split_first_chunk()?;
        let expiries = i64::from_be_bytes(*rest.first_chunk()?);
        Some(Self { offset: Offset(i64::from_be_bytes(*offset)), expiries })
    }
}
