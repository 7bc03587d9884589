//! The manifests of a backup, and their checksummed encoding (docs/contributing/FORMAT.md#backups).
//!
//! A backup is a directory or bucket of snapshots. A snapshot's manifest describes the cluster, and
//! lists the chunk files that hold its records. A restore from tiered storage (a tier) uses the
//! same types, and reads the source's topics and groups from a catalog in the same encoding.
//!
//! Readers ignore unknown fields. Content that a restore must not skip is named in `requires`.

use super::access::{self, Access};
use super::key_bytes::KeyBytes;
use super::{Error, schemas};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs, TopicId, TopicName};
use purlin_client_core::bulk::{
    Configs, Group, GroupOffset, ResourceConfigs, ShareGroup, SharePartition,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The largest offset in a backup. A restore fills gaps in the offsets with empty batches. One
/// batch of 61 bytes covers up to 2^31 offsets, so 2^50 offsets need 32 MB of them.
const OFFSET_MAX: i64 = 1 << 50;

const MAGIC: &str = "purlin-backup";
const VERSION: u32 = 1;
/// The name in `requires` for a snapshot that has share groups.
const SHARE_GROUPS: &str = "share_groups";
/// The names in `requires` that this release can restore.
const KNOWN_EXTENSIONS: [&str; 4] =
    [access::EXTENSION, SHARE_GROUPS, schemas::EXTENSION, access::MEMBERSHIPS];
/// A tier's catalog may store its large fields as separate objects, called parts. It then has this
/// name in `requires`, and a field of this name lists the parts.
pub(super) const PARTS: &str = "parts";

/// The names of a backup's files.
pub(super) mod layout {
    /// The file that lists the complete snapshots.
    pub(crate) const INDEX: &str = "index";
    /// The manifest of a snapshot that is not complete yet.
    pub(crate) const PENDING: &str = "pending";
    pub(crate) const LOCK: &str = "lock";
    /// The name under which a manifest is written before it is renamed.
    pub(crate) const TEMPORARY: &str = "manifest.tmp";
    /// The directory of the manifests, which are named by their snapshots' numbers.
    pub(crate) const SNAPSHOTS: &str = "snapshots";
    /// The directory of the chunk files.
    pub(crate) const RECORDS: &str = "records";

    pub(crate) fn is_manifest(name: &str) -> bool {
        name.parse::<u32>().is_ok()
    }

    pub(crate) fn is_chunk(name: &str) -> bool {
        name.ends_with(".log")
    }
}

/// The list of a backup's complete snapshots. A snapshot is committed by replacing this file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Index {
    /// The id of the cluster that was backed up.
    pub(super) cluster: String,
    /// Oldest first.
    pub(super) snapshots: Vec<IndexEntry>,
}

/// One complete snapshot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct IndexEntry {
    pub(super) number: u32,
    pub(super) id: String,
}

/// The cluster as one backup run saw it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) number: u32,
    /// Random, to tell apart snapshots of different directories.
    pub(super) id: String,
    pub(super) cluster: String,
    pub(super) taken_ms: TimestampMs,
    /// Whether the snapshot reuses no file of an earlier one.
    pub(super) full: bool,
    /// Whether no transaction committed while the end offsets were read.
    pub(super) atomic: bool,
    /// Whether the backup read past its planned end offsets where compaction required it. While a
    /// backup runs, the source's compaction can remove a record in favour of a newer one beyond the
    /// end offset. The snapshot lacks that key unless it saves the newer record too. It is false in
    /// snapshots of the early release at commit 1691147.
    #[serde(default)]
    pub(super) caught_up: bool,
    /// The run's `--topic` patterns. Empty if it saved every topic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) selected: Vec<String>,
    /// Extensions that a reader must know.
    pub(super) requires: Vec<String>,
    pub(super) configs: Vec<ResourceConfigs>,
    /// The names of the cluster configs that no user had set, but that an upgrade had stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) kept: Vec<String>,
    /// How the source's Confluent-compatible HTTP routes turned keys into bytes.
    #[serde(default)]
    pub(super) key_bytes: KeyBytes,
    pub(super) topics: Vec<Topic>,
    pub(super) groups: Vec<Group>,
    /// The users, their memberships of user groups, the ACLs and the quotas.
    #[serde(default, skip_serializing_if = "Access::is_empty")]
    pub(super) access: Access,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) share_groups: Vec<ShareGroup>,
    /// The schema registry's entries, in its export format.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) schemas: Vec<serde_json::Value>,
}

/// One topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Topic {
    pub(super) name: String,
    #[serde(with = "topic_id")]
    pub(super) id: TopicId,
    pub(super) replication_factor: i16,
    pub(super) configs: Configs,
    /// The effective `retention.ms`; -1 if records never expire.
    pub(super) retention_ms: i64,
    /// The effective `delete.retention.ms`.
    pub(super) delete_retention_ms: i64,
    /// For a restore that copies from a tier: a hash that identifies the selected records. An
    /// interrupted copy is resumed only if the hash is the same.
    #[serde(skip)]
    pub(super) content_hash: Option<u32>,
    pub(super) partitions: Vec<Partition>,
}

/// The offsets `start..end` of one partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Partition {
    pub(super) start: Offset,
    pub(super) end: Offset,
    /// The chunks hold every record below this offset. It equals `end` in a complete snapshot.
    pub(super) copied: Offset,
    /// When the saved batches were last known to be consistent with the source. After this time,
    /// the source's compaction may have removed a tombstone or transaction marker that applies to a
    /// saved record, before the backup has read it.
    pub(super) read_ms: TimestampMs,
    /// The epoch of the leader that served the first saved batch. It is cleared once the partition
    /// has been copied to its end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) read_epoch: Option<LeaderEpoch>,
    pub(super) chunks: Vec<Chunk>,
}

/// An immutable file of record batches, as the source served them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Chunk {
    /// Random, so that copying a range again never overwrites an earlier snapshot's file.
    pub(super) id: u32,
    /// The base offset of the first batch.
    pub(super) first: Offset,
    /// The offset after the last batch.
    pub(super) next: Offset,
    pub(super) bytes: u64,
    pub(super) crc32c: u32,
    pub(super) records: u64,
    /// The leader epoch of the last batch.
    pub(super) last_epoch: LeaderEpoch,
    pub(super) max_timestamp: TimestampMs,
}

/// The size of a snapshot.
#[derive(Debug, Clone, Serialize)]
pub struct Summary {
    /// The snapshot's number.
    pub snapshot: u32,
    pub source_cluster: String,
    pub taken_ms: TimestampMs,
    /// Whether every transaction is committed in all of its partitions or in none.
    pub(crate) atomic: bool,
    pub topics: usize,
    pub partitions: usize,
    pub groups: usize,
    pub share_groups: usize,
    /// The number of schema versions, over all subjects of the schema registry.
    pub schemas: usize,
    pub users: usize,
    /// The number of memberships of users in user groups.
    pub memberships: usize,
    pub acls: usize,
    pub quotas: usize,
    pub records: u64,
    pub bytes: u64,
}

impl Partition {
    /// A partition of which nothing is copied yet.
    pub(super) fn new(start: Offset, end: Offset, now: TimestampMs) -> Self {
        Self { start, end, copied: start, read_ms: now, read_epoch: None, chunks: Vec::new() }
    }

    fn is_consistent(&self) -> bool {
        let offsets = [Offset::ZERO, self.start, self.copied, self.end, Offset(OFFSET_MAX)];
        let bounds = self.chunks.iter().flat_map(|chunk| [chunk.first, chunk.next]);
        offsets.is_sorted()
            && [Offset::ZERO].into_iter().chain(bounds).chain([self.copied]).is_sorted()
    }
}

impl Snapshot {
    /// Every partition with its topic and number.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (&Topic, i32, &Partition)> {
        self.topics.iter().flat_map(|topic| {
            (0..).zip(&topic.partitions).map(move |(index, partition)| (topic, index, partition))
        })
    }

    pub(super) fn is_complete(&self) -> bool {
        self.partitions().all(|(_, _, partition)| partition.copied == partition.end)
    }

    pub(super) fn summary(&self) -> Summary {
        let chunks = || self.partitions().flat_map(|(_, _, partition)| &partition.chunks);
        Summary {
            snapshot: self.number,
            source_cluster: self.cluster.clone(),
            taken_ms: self.taken_ms,
            atomic: self.atomic,
            topics: self.topics.len(),
            partitions: self.partitions().count(),
            groups: self.groups.len(),
            share_groups: self.share_groups.len(),
            schemas: schemas::version_count(&self.schemas),
            users: self.access.user_count(),
            memberships: self.access.memberships.len(),
            acls: self.access.acls.len(),
            quotas: self.access.quota_count(),
            records: chunks().map(|chunk| chunk.records).fold(0, u64::saturating_add),
            bytes: chunks().map(|chunk| chunk.bytes).fold(0, u64::saturating_add),
        }
    }

    /// Drops offsets of partitions that the snapshot lacks, and lowers offsets beyond a
    /// partition's end, which would skip the first records written after a restore.
    pub(super) fn clamp_group_offsets(&mut self) {
        let ends = end_offsets(&self.topics);
        for group in &mut self.groups {
            group.offsets.retain_mut(|entry| {
                let Some(end) = ends.get(&(&entry.topic, entry.partition)).copied() else {
                    return false;
                };
                entry.offset = entry.offset.min(end);
                true
            });
        }
        self.groups.retain(|group| !group.offsets.is_empty());
        for group in &mut self.share_groups {
            group.partitions.retain_mut(|entry| {
                let end = ends.get(&(&entry.topic, entry.partition)).copied();
                end.map(|end| entry.fit(end)).is_some()
            });
        }
        self.share_groups.retain(|group| !group.partitions.is_empty());
    }

    /// Sets `requires` to the optional kinds of content that this snapshot holds, so that a release
    /// that does not know one of them refuses to restore it.
    pub(super) fn record_required_extensions(&mut self) {
        let is_unused = [
            self.access.is_empty(),
            self.share_groups.is_empty(),
            self.schemas.is_empty(),
            self.access.memberships.is_empty(),
        ];
        let used = KNOWN_EXTENSIONS.iter().zip(is_unused).filter(|(_, is_unused)| !is_unused);
        self.requires = used.map(|(name, _)| (*name).to_owned()).collect();
    }

    /// Checks what a checksum cannot: that the content is consistent.
    pub(super) fn check(&self, path: &Path) -> Result<(), Error> {
        self.access.parse().map_err(|cause| Error::corrupt(path, cause))?;
        let mut names = BTreeSet::new();
        for topic in &self.topics {
            let is_valid = TopicName::new(&topic.name).is_ok()
                && names.insert(&topic.name)
                && topic.replication_factor > 0
                && !topic.partitions.is_empty()
                && topic.partitions.iter().all(Partition::is_consistent);
            if !is_valid {
                return Err(Error::corrupt(path, format!("topic {:?} is invalid", topic.name)));
            }
        }
        let ends = end_offsets(&self.topics);
        for group in &self.groups {
            let fits = |entry: &GroupOffset| {
                let end = ends.get(&(&entry.topic, entry.partition)).copied();
                end.is_some_and(|end| (Offset::ZERO..=end).contains(&entry.offset))
            };
            if !group.offsets.iter().all(fits) {
                return Err(Error::corrupt(path, format!("group {:?} is invalid", group.name)));
            }
        }
        for group in &self.share_groups {
            let fits = |entry: &SharePartition| {
                ends.get(&(&entry.topic, entry.partition)).is_some_and(|end| entry.fits(*end))
            };
            if !group.partitions.iter().all(fits) {
                return Err(Error::corrupt(path, format!("group {:?} is invalid", group.name)));
            }
        }
        Ok(())
    }
}

/// The end offset of each partition, by topic name and partition number.
fn end_offsets(topics: &[Topic]) -> BTreeMap<(&String, i32), Offset> {
    let all = topics.iter().flat_map(|topic| {
        (0..).zip(&topic.partitions).map(|(index, partition)| ((&topic.name, index), partition.end))
    });
    all.collect_tree()
}

fn header(body: &[u8]) -> String {
    format!("{MAGIC} {VERSION} {:08x}\n", crc32c::crc32c(body))
}

/// A header line with the format version and a checksum, then JSON.
pub(super) fn encode(manifest: &impl Serialize) -> Vec<u8> {
    let mut body = serde_json::to_vec(manifest).expect("invariant: map keys are strings");
    body.push(b'\n');
    [header(&body).as_bytes(), &body].concat()
}

/// Reverses [`encode`]. `path` is for errors.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8], path: &Path) -> Result<T, Error> {
    #[derive(Deserialize)]
    struct Extensions {
        #[serde(default)]
        requires: Vec<String>,
    }

    let too_new = |cause| Error::TooNew { path: path.to_owned(), cause };
    let newline = bytes.iter().position(|byte| *byte == b'\n');
    let (line, body) = bytes.split_at(newline.map_or(0, |at| at + 1));
    let version = str::from_utf8(line)
        .ok()
        .and_then(|line| line.strip_prefix(MAGIC)?.split_whitespace().next()?.parse::<u32>().ok())
        .ok_or_else(|| Error::corrupt(path, "the header is invalid"))?;
    if version > VERSION {
        return Err(too_new(format!("it has format {version}, and this release reads {VERSION}")));
    }
    if line != header(body).as_bytes() {
        return Err(Error::corrupt(path, "the checksum does not match"));
    }
    let invalid = |error: serde_json::Error| Error::corrupt(path, error.to_string());
    let Extensions { mut requires } = serde_json::from_slice(body).map_err(invalid)?;
    requires.retain(|name| name != PARTS && !KNOWN_EXTENSIONS.contains(&name.as_str()));
    if !requires.is_empty() {
        return Err(too_new(format!("it holds {requires:?}, which this release cannot restore")));
    }
    serde_json::from_slice(body).map_err(invalid)
}

/// Topic ids as Kafka prints them.
mod topic_id {
    use purlin_base::types::TopicId;
    use serde::{Deserialize as _, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(id: &TopicId, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(id)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<TopicId, D::Error> {
        let text = String::deserialize(input)?;
        TopicId::parse(&text).ok_or_else(|| de::Error::custom("invalid topic id"))
    }
}
