//! What the metadata, the brokers and their clients know of a partition's remote tier
//! (decision 080).

use super::{ClusterId, LeaderEpoch, Offset, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Begins the value of `purlin.restore` while a topic is restored from a tier. Nothing is uploaded
/// meanwhile.
pub(crate) const ATTACH_MARKER: &str = "tier:";

/// Names an object of one partition. It is never used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct ObjectId {
    /// Of the only manifest that can add the object to the log.
    pub(crate) generation: u64,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) nonce: u64,
}

/// Where a partition's manifest is, and what it covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Pointer {
    /// The cluster that wrote it: an earlier one after a forced recovery.
    pub(crate) cluster: ClusterId,
    pub(crate) manifest: ObjectId,
    pub(crate) length: u32,
    pub(crate) crc: u32,
    /// The first offset, with its leader epoch.
    pub(crate) first: (Offset, LeaderEpoch),
    /// The first offset that is not uploaded.
    pub(crate) end: Offset,
    /// Of the record before `end`.
    pub(crate) last_epoch: LeaderEpoch,
    /// Of the record batches.
    pub(crate) bytes: u64,
    pub(crate) max_timestamp: TimestampMs,
}

impl Pointer {
    /// The leader epoch of an uploaded offset, if the pointer alone tells it.
    pub(crate) fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        match self.first {
            (first, epoch) if first == offset || epoch == self.last_epoch => epoch,
            _ if offset.next() == self.end => self.last_epoch,
            _ => LeaderEpoch::NONE,
        }
    }
}

/// A partition's remote tier, as the metadata stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Tier {
    /// Grows with every change of the pointer.
    pub(crate) generation: u64,
    /// The log start offset over both tiers.
    pub(crate) start: Offset,
    /// No record that has left the local disks has a later timestamp.
    pub(crate) evicted_max_timestamp: TimestampMs,
    /// `None` once tiering was turned off.
    pub(crate) pointer: Option<Pointer>,
}

/// A limit by age and one by size. A negative one is no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Retention {
    pub(crate) ms: i64,
    pub(crate) bytes: i64,
}

/// The configs of a tiered topic, with Kafka's references between them resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TierConfig {
    /// `retention.*`, over both tiers.
    pub(crate) total: Retention,
    /// `local.retention.*`, at most `total`.
    pub(crate) local: Retention,
    /// `remote.copy.lag.*`: a segment is uploaded once either is reached. `None` uploads at once.
    pub(crate) copy_lag: Option<Retention>,
    /// `remote.log.copy.disable`.
    pub(crate) copy_disabled: bool,
    /// `purlin.remote.delete.attached`: whether expiry deletes another cluster's objects too.
    pub(crate) deletes_attached: bool,
}

/// The broker configs of tiering that are in force on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TierSettings {
    /// `purlin.remote.url`.
    pub(crate) url: Option<String>,
    /// `purlin.remote.instance.credentials`.
    pub(crate) instance_credentials: bool,
    /// `purlin.remote.cache.bytes`.
    pub(crate) cache_bytes: u64,
    /// `purlin.remote.upload.interval.ms`.
    pub(crate) upload_interval_ms: u64,
    /// `purlin.remote.sweep.interval.ms`.
    pub(crate) sweep_interval_ms: u64,
    /// `remote.log.manager.copy.max.bytes.per.second`.
    pub(crate) copy_rate_max: u64,
    /// `remote.log.manager.fetch.max.bytes.per.second`.
    pub(crate) fetch_rate_max: u64,
}

/// A committed pointer in the bucket, with enough to create its topic again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) pointer: Pointer,
    /// The log start offset.
    pub(crate) start: Offset,
    pub(crate) written: TimestampMs,
    pub(crate) topic: TopicFacts,
}

/// A topic as a [`Head`] describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicFacts {
    pub(crate) name: String,
    pub(crate) created: TimestampMs,
    pub(crate) partitions: i32,
    pub(crate) replication_factor: i16,
    /// Its own configs, and the retention in force.
    pub(crate) configs: BTreeMap<String, String>,
}

/// Asks a leader to continue the tier of another cluster's partition of the same index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attachment {
    /// That cluster's `purlin.remote.url`.
    pub(crate) url: String,
    pub(crate) cluster: ClusterId,
    pub(crate) topic: TopicId,
    /// The `end` of one of its pointers. Later uploads are left out.
    pub(crate) end: Offset,
}
