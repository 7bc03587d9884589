//! What the metadata, the brokers and their clients know of a partition's remote tier (design
//! decision 080).
//!
//! The remote tier is the part of the log that was uploaded to an object store (the bucket). A
//! *manifest* is an object that lists the tier's other objects. An upload is committed when the
//! metadata stores a `Pointer` to its new manifest.

use super::{ClusterId, LeaderEpoch, Offset, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// While a topic is being restored from a remote tier, the value of its config `purlin.restore`
/// starts with this prefix. Nothing is uploaded meanwhile.
pub const ATTACH_MARKER: &str = "tier:";

/// Identifies an object of one partition in the bucket. An id is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectId {
    /// The `Tier::generation` for which the object was written. Only the manifest of that
    /// generation can add the object to the log.
    pub generation: u64,
    /// The epoch of the leader that wrote the object.
    pub leader_epoch: LeaderEpoch,
    /// A number that tells apart the objects of one generation and leader epoch.
    pub nonce: u64,
}

/// Where a partition's manifest is, and what it covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pointer {
    /// The id of the cluster that wrote the manifest. After a forced recovery, it can be an earlier
    /// id than the cluster's current one.
    pub cluster: ClusterId,
    pub manifest: ObjectId,
    /// The manifest's size in bytes.
    pub length: u32,
    /// The manifest's checksum.
    pub crc: u32,
    /// The first offset, with its leader epoch.
    pub first: (Offset, LeaderEpoch),
    /// The first offset that is not uploaded.
    pub end: Offset,
    /// The leader epoch of the record before `end`.
    pub last_epoch: LeaderEpoch,
    /// The total size of the record batches.
    pub bytes: u64,
    pub max_timestamp: TimestampMs,
}

impl Pointer {
    /// The leader epoch of an uploaded offset, if the pointer alone tells it.
    pub fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        match self.first {
            (first, epoch) if first == offset || epoch == self.last_epoch => epoch,
            _ if offset.next() == self.end => self.last_epoch,
            _ => LeaderEpoch::NONE,
        }
    }
}

/// A partition's remote tier, as the metadata stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Tier {
    /// A counter that grows with every change of the pointer.
    pub generation: u64,
    /// The first offset that can be read, from the remote tier or from the local log.
    pub start: Offset,
    /// No record that has left the local disks has a later timestamp.
    pub evicted_max_timestamp: TimestampMs,
    /// `None` once tiering was turned off.
    pub pointer: Option<Pointer>,
}

/// A limit by age and one by size. A negative one is no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    pub ms: i64,
    pub bytes: i64,
}

/// The effective configs of a tiered topic. A value that stands for another config, such as -2 in
/// `local.retention.ms`, is already replaced by that config's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierConfig {
    /// `retention.*`, over both tiers.
    pub total: Retention,
    /// `local.retention.*`, at most `total`.
    pub local: Retention,
    /// `remote.copy.lag.*`: a segment is uploaded once either is reached. `None` uploads at once.
    pub copy_lag: Option<Retention>,
    /// `remote.log.copy.disable`.
    pub copy_disabled: bool,
}

/// The broker configs of tiering that are in force on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TierSettings {
    /// `purlin.remote.url`.
    pub url: Option<String>,
    /// `purlin.remote.instance.credentials`.
    pub instance_credentials: bool,
    /// `purlin.remote.cache.bytes`.
    pub cache_bytes: u64,
    /// `purlin.remote.upload.interval.ms`.
    pub upload_interval_ms: u64,
    /// `purlin.remote.sweep.interval.ms`: the time between searches for orphaned objects.
    pub sweep_interval_ms: u64,
    /// `purlin.remote.delete.grace.ms`: how long deleted records stay in the bucket.
    pub grace_ms: u64,
    /// `remote.log.manager.copy.max.bytes.per.second`.
    pub copy_rate_max: u64,
    /// `remote.log.manager.fetch.max.bytes.per.second`.
    pub fetch_rate_max: u64,
}

/// An object in the bucket that repeats a committed pointer and describes its topic, so that the
/// topic can be restored without the cluster's metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub pointer: Pointer,
    /// The log start offset.
    pub start: Offset,
    /// When the head was written.
    pub written: TimestampMs,
    pub topic: TopicFacts,
}

/// A topic as a [`Head`] describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicFacts {
    pub name: String,
    /// When the topic was created.
    pub created: TimestampMs,
    pub partitions: i32,
    pub replication_factor: i16,
    /// The configs that are set on the topic itself, and its effective retention.
    pub configs: BTreeMap<String, String>,
}

/// A request to restore a partition from another cluster's remote tier. The partition's leader
/// takes over the tier of that cluster's partition with the same index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// That cluster's `purlin.remote.url`.
    pub url: String,
    pub cluster: ClusterId,
    pub topic: TopicId,
    /// The offset at which the attached records end. Later uploads are left out.
    pub end: Offset,
    /// The pointer and log start of an older `Head`, to attach in place of the newest one. When a
    /// commit deletes records, the head from before it is kept, and is called retired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retired: Option<(Pointer, Offset)>,
}

/// What a cluster does if the bucket holds later commits than the cluster's metadata knows of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resolution {
    /// The cluster continues the bucket's history.
    Adopt,
    /// The cluster keeps its own history, and writes under a new prefix.
    Leave,
}

/// What a [`Resolution`] does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effects {
    /// A description of the effects, for the operator.
    pub sentences: Vec<String>,
    /// By topic and partition, the offsets at which the bucket's records replace any local ones.
    pub replaced: BTreeMap<String, BTreeMap<i32, Range<Offset>>>,
}
