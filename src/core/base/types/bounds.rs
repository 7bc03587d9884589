//! The offsets below which a partition's replicas may discard records (decision 050).
//!
//! A *marker* is a transaction's commit or abort record. A *mirror* copies topics from a source
//! (upstream) cluster into this one.

use super::tier::{Pointer, Tier};
use super::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// A partition's bounds. They are stored in the metadata, so that all replicas discard the same
/// records. Only a [`Rewind`] lowers them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LogBounds {
    /// Replicas hold no records below this. Unless the remote tier has them, they are deleted.
    pub log_start: Offset,
    /// The compaction horizon: a replica may have dropped tombstones and markers below this.
    pub horizon: Offset,
    /// The part of the log that is in the object store. Serde skips this field and those below,
    /// since each is stored as its own metadata record.
    #[serde(skip)]
    pub tier: Option<Tier>,
    /// The latest `Commit`, by which a leader committed records of an older leader epoch.
    #[serde(skip)]
    pub commit: Option<Commit>,
    /// The latest truncation that a mirror decided.
    #[serde(skip)]
    pub rewind: Option<Rewind>,
    /// The stored value behind [`Self::tombstone_horizon`], if there is one.
    #[serde(skip)]
    pub tombstones: Option<Offset>,
}

/// A mirror's decision to truncate its copy of a partition: the records from before `leader_epoch`
/// end at `end` (decision 090).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rewind {
    pub leader_epoch: LeaderEpoch,
    pub end: Offset,
}

/// How far a mirror puts its leader epochs above those of its source.
pub const EPOCH_GAP: i32 = 100_000;

/// Who may append to a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Writers {
    #[default]
    All,
    /// The topic has moved to another cluster. Only coordinators may append, so that open
    /// transactions can still end.
    Coordinators,
    /// The partition is a copy of an upstream partition, so only the mirror task that copies it may
    /// append.
    Upstream,
}

/// Says that the leader of `leader_epoch` committed records of an older epoch, up to `end`. In
/// later elections, its log must then beat logs that end in the epochs in between. A Raft leader
/// would append a no-op entry for that. Here, this entry in the metadata has the same effect
/// (decision 010).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Commit {
    pub leader_epoch: LeaderEpoch,
    pub end: Offset,
    /// The epoch of the record before `end`.
    pub last_epoch: LeaderEpoch,
}

impl LogBounds {
    /// Takes the higher of each offset, and the later tier and commit. If one side has a later
    /// `rewind`, the offsets and the commit come from that side, even if they are lower.
    pub fn merged(self, other: Self) -> Self {
        let recency = |tier: &Tier| (tier.generation, tier.start, tier.evicted_max_timestamp);
        Self {
            log_start: (self.rewind, self.log_start).max((other.rewind, other.log_start)).1,
            horizon: (self.rewind, self.horizon).max((other.rewind, other.horizon)).1,
            tier: self.tier.into_iter().chain(other.tier).max_by_key(recency),
            commit: (self.rewind, self.commit).max((other.rewind, other.commit)).1,
            rewind: self.rewind.max(other.rewind),
            tombstones: (self.rewind, self.tombstones).max((other.rewind, other.tombstones)).1,
        }
    }

    /// The offset below which a replica may have dropped tombstones. It can be lower than
    /// `horizon`, which also covers dropped markers.
    pub fn tombstone_horizon(&self) -> Offset {
        self.tombstones.map_or(self.horizon, |offset| offset.min(self.horizon))
    }

    /// The location and extent of the remote tier's manifest, if the partition has one.
    pub fn pointer(&self) -> Option<Pointer> {
        self.tier?.pointer
    }

    /// How often the remote tier's pointer has changed, or 0 without a remote tier.
    pub fn generation(&self) -> u64 {
        self.tier.map_or(0, |tier| tier.generation)
    }

    /// The first offset that can be read, from the remote tier or from the local log.
    pub fn start(&self) -> Offset {
        self.tier.filter(|tier| tier.pointer.is_some()).map_or(self.log_start, |tier| tier.start)
    }

    /// An offset that the partition has certainly committed up to.
    pub fn committed(self) -> Offset {
        self.log_start
            .max(self.horizon)
            .max(self.pointer().map_or(Offset::ZERO, |pointer| pointer.end))
    }
}

/// Tells a reader whether compaction may have removed a tombstone or marker ahead of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Horizon {
    /// As [`LogBounds::horizon`].
    pub offset: Offset,
    /// A count that changes whenever the leader drops a tombstone or marker. It is comparable only
    /// within a leader epoch.
    pub expiries: i64,
}

impl Horizon {
    pub fn encode(self) -> Vec<u8> {
        [self.offset.0.to_be_bytes(), self.expiries.to_be_bytes()].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (offset, rest) = bytes.split_first_chunk()?;
        let expiries = i64::from_be_bytes(*rest.first_chunk()?);
        Some(Self { offset: Offset(i64::from_be_bytes(*offset)), expiries })
    }
}

/// How far compaction has got with tombstones on the leader. A reader that maintains its own copy
/// of the partition uses this to tell whether it may have missed deletions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tombstones {
    /// The leader's log has every tombstone from here on, unless a later record has replaced it.
    pub removed_below: Offset,
    /// Every tombstone below this offset has taken effect: the leader's log no longer has the
    /// earlier records of its key.
    pub applied_below: Offset,
}

impl Tombstones {
    pub fn encode(self) -> Vec<u8> {
        [self.removed_below.0.to_be_bytes(), self.applied_below.0.to_be_bytes()].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (removed, rest) = bytes.split_first_chunk()?;
        let applied_below = Offset(i64::from_be_bytes(*rest.first_chunk()?));
        Some(Self { removed_below: Offset(i64::from_be_bytes(*removed)), applied_below })
    }
}
