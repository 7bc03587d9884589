//! A replica's offsets, and the terms in which a ListOffsets request asks for one.

use super::{Error, Partition};
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use purlin_storage::TimestampedOffset;

/// The offsets of one replica at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offsets {
    /// The first offset that can be read.
    pub log_start: Offset,
    /// Where `read_committed` consumers stop.
    pub last_stable: Offset,
    /// Where `read_uncommitted` consumers stop.
    pub high_watermark: Offset,
    /// Every record below this offset is on this node's disk.
    pub flushed: Offset,
    /// Where the next record goes.
    pub log_end: Offset,
    /// The newest leader epoch that this replica knows.
    pub leader_epoch: LeaderEpoch,
}

/// What a ListOffsets request looks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// -2: the log start offset.
    Earliest,
    /// -1: where the reader would stop.
    Latest,
    /// -3: the record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// -4: the first offset on this node's own disk (KIP-405).
    EarliestLocal,
    /// -5: the last offset that was tiered (KIP-1005).
    LatestTiered,
    /// -6: the first offset that waits to be tiered (KIP-1023).
    EarliestPendingUpload,
    /// The first record with this timestamp or a later one.
    Timestamp(TimestampMs),
}

impl OffsetSpec {
    /// Parses the `timestamp` field of a request. Returns `None` for an unknown negative value.
    #[must_use]
    pub fn from_wire(timestamp: i64) -> Option<Self> {
        match timestamp {
            -1 => Some(Self::Latest),
            -2 => Some(Self::Earliest),
            -3 => Some(Self::MaxTimestamp),
            -4 => Some(Self::EarliestLocal),
            -5 => Some(Self::LatestTiered),
            -6 => Some(Self::EarliestPendingUpload),
            time if time >= 0 => Some(Self::Timestamp(TimestampMs(time))),
            _ => None,
        }
    }
}

/// The result of a look-up. If nothing was found, it is [`Self::NOTHING`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset.
    pub offset: Offset,
    /// The timestamp of the record, where one was looked for.
    pub timestamp: TimestampMs,
    /// The epoch of that offset.
    pub leader_epoch: LeaderEpoch,
}

impl ListedOffset {
    /// The result if there is no such record. All fields are -1, because other negative numbers
    /// make the Java client throw.
    pub const NOTHING: Self = Self {
        offset: Offset::NONE,
        timestamp: TimestampMs::NONE,
        leader_epoch: LeaderEpoch::NONE,
    };
}

impl From<Option<TimestampedOffset>> for ListedOffset {
    fn from(found: Option<TimestampedOffset>) -> Self {
        found.map_or(Self::NOTHING, |found| Self {
            offset: found.offset,
            timestamp: found.timestamp,
            leader_epoch: found.leader_epoch,
        })
    }
}

impl Partition {
    /// The offsets of this replica, leader or not.
    ///
    /// # Errors
    /// [`Error::NotLeader`] once the partition was closed or deleted.
    pub fn offsets(&self) -> Result<Offsets, Error> {
        let inner = self.lock();
        Ok(inner.visible(inner.log.as_ref().ok_or(Error::NotLeader)?).offsets())
    }
}
