//! The catalog, which a cluster writes to the bucket of its tiered storage. It has all that a
//! restore needs besides records (docs/contributing/FORMAT.md#the-catalog).
//!
//! A *head* is an object that says what one tiered partition has uploaded. A *snapshot* is a copy
//! of an untiered topic's records. A *restore point* has the offsets of all groups and saved
//! partitions as of one moment. The *grace period* is how long deleted data stays in the bucket.
//!
//! Invariant: each version of the catalog is an immutable object, and the one whose name sorts last
//! is current. A name begins with the writer's position in the metadata log, so a deposed
//! controller can neither hide nor remove its successor's versions.

use super::history::History;
use super::parts;
use super::point::{Point, PointTopic, positions};
use crate::Error;
use crate::access::{Access, MEMBERSHIPS};
use crate::key_bytes::KeyBytes;
use crate::limits::LIVE_READ_ATTEMPTS;
use futures::TryStreamExt as _;
use purlin_admin_api::positions::Positions;
use purlin_base::ordered::{CollectTree as _, SortDyn as _, Tree as _};
use purlin_base::types::tier::TopicFacts;
use purlin_base::types::{ClusterId, NodeId, PartitionIndex, TimestampMs, TopicId};
use purlin_bucket::Bucket;
use purlin_client_core::bulk::{
    Configs, Group, GroupOffset, Resource, ResourceConfigs, ShareGroup, SharePartition,
};
use purlin_security::access::Rules;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The most restore commands that `last_copies` suggests in one health finding.
const SUGGESTED_COMMANDS_MAX: usize = 5;

/// A cluster without its records. Topic ids are spelled as in the bucket's names.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Catalog {
    /// When this state of the cluster was read.
    pub taken_ms: TimestampMs,
    /// Since when some group offsets or the schemas could not be read, so that the catalog has
    /// their last known values.
    pub partial_since_ms: Option<TimestampMs>,
    /// The topics, by id.
    pub topics: BTreeMap<String, CatalogTopic>,
    /// Deleted topics whose heads may still exist.
    pub deleted: BTreeSet<String>,
    /// The contents of the schema registry.
    pub schemas: Vec<serde_json::Value>,
    pub(super) configs: Vec<ResourceConfigs>,
    /// The value of `purlin.kept.settings`: the cluster configs that an upgrade has set, and not
    /// the operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<String>,
    /// Whether the cluster had `purlin.http.confluent.bytes.enable` on.
    #[serde(default)]
    pub(super) key_bytes: KeyBytes,
    pub(super) groups: Vec<Group>,
    pub(super) share_groups: Vec<ShareGroup>,
    /// The users, their memberships in access groups, the ACLs and the quotas.
    pub(super) access: Access,
    /// The latest restore point. Old catalogs have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<Point>,
    /// Why later restore points have failed, if they have done so for a long time or while a node
    /// was stopping.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point_failure: Option<String>,
    /// Snapshots from earlier restore points, oldest first. Later points do not build on them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) former: Vec<FormerSnapshot>,
    /// The replaced restore points. Old catalogs lack this field and the next.
    #[serde(default, skip_serializing_if = "History::is_unused")]
    pub history: History,
    /// By id, the deleted topics that are within their grace period.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub receipts: BTreeMap<String, CatalogReceipt>,
}

/// The record of a topic's deletion.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CatalogReceipt {
    pub name: String,
    pub created_ms: TimestampMs,
    pub deleted_ms: TimestampMs,
    /// Whether the bucket has the topic up to the end of each partition, through its heads or
    /// restore points.
    pub is_saved: bool,
    /// Why the topic is not saved, if an upload was tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// How a version differs from the stored one, from the least to the most urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    None,
    /// Only group offsets differ. A restore would ignore the change, because it sets groups back to
    /// the restore point, or to the start of an empty topic.
    Offsets,
    /// Groups have begun or ceased to read topics whose records are not saved.
    Groups,
    /// A restore would give something else.
    Contents,
}

/// A topic's snapshots from an earlier restore point, which later points do not build on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct FormerSnapshot {
    /// The time of the restore point that replaced these snapshots. Their grace period starts then.
    pub(super) since_ms: TimestampMs,
    /// The topic's id.
    pub(super) id: String,
    /// The topic's entry in the replaced restore point.
    pub(super) topic: PointTopic,
    /// Whether the snapshot has records that the logs have lost.
    pub(super) is_last_copy: bool,
}

impl FormerSnapshot {
    /// The command that loads this snapshot, as advice. `url` ends with the cluster's id.
    pub(super) fn advice(&self, url: &str) -> String {
        let name = &self.topic.name;
        let at = self.since_ms.0 - 1;
        format!(
            "an earlier snapshot of '{name}' has more records; to load it: purlin cluster restore \
             {url} --at {at} --topic {name} --as NAME"
        )
    }
}

/// A topic in the catalog. It has no offsets, so that an upload does not change the catalog.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CatalogTopic {
    /// The topic's definition, such as its name and configs.
    pub facts: TopicFacts,
    /// The partitions that should have a head.
    pub uploaded: Vec<i32>,
    /// The partitions whose tiering was turned off, each with a generation (version number). A
    /// partition's heads up to that generation are obsolete.
    pub retired: BTreeMap<i32, u64>,
    /// For a mirrored topic whose source is gone: when it last had all of the source's records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synced_ms: Option<TimestampMs>,
}

impl Catalog {
    /// Sets the users, their memberships in access groups, ACLs and quotas.
    pub fn set_access(&mut self, rules: &Rules) {
        self.access = Access::from_rules(rules);
    }

    /// Sets `purlin.http.confluent.bytes.enable`, as it is in force.
    pub fn set_confluent_bytes(&mut self, is_enabled: bool) {
        self.key_bytes = KeyBytes::of(is_enabled);
    }

    pub fn add_configs(&mut self, resource: Resource, name: &str, values: Configs) {
        if !values.is_empty() {
            self.configs.push(ResourceConfigs { resource, name: name.to_owned(), values });
        }
    }

    /// Sets the offsets of consumer groups and share groups from `read`. Groups for which
    /// `is_unread` holds keep their offsets from `previous`.
    pub fn set_groups(
        &mut self,
        read: &Positions,
        previous: &Self,
        is_unread: impl Fn(&str) -> bool,
    ) {
        let ids = self.topic_ids();
        let ids_before = previous.topic_ids();
        let names: BTreeMap<TopicId, &str> =
            ids.iter().map(|(name, id)| (*id, *name)).collect_tree();
        // An offset in a deleted topic must not apply to a new topic of the same name.
        let survives = |topic: &str| ids.get(topic) == ids_before.get(topic);

        let mut groups: Vec<Group> =
            previous.groups.iter().filter(|group| is_unread(&group.name)).cloned().collect();
        groups.iter_mut().for_each(|group| group.offsets.retain(|commit| survives(&commit.topic)));
        for (name, rows) in &read.offsets {
            let current = rows.iter().filter(|row| {
                ids.get(&*row.topic).is_some_and(|id| *id == row.topic_id || row.topic_id.is_zero())
            });
            let offsets = current.map(|row| GroupOffset {
                topic: row.topic.clone(),
                partition: row.partition.0,
                offset: row.offset,
                metadata: row.metadata.clone(),
            });
            groups.push(Group { name: name.clone(), offsets: offsets.collect() });
        }
        groups.retain(|group| !group.offsets.is_empty());
        groups.sort_dyn_by(|a, b| a.name.cmp(&b.name));

        let mut shares: Vec<ShareGroup> =
            previous.share_groups.iter().filter(|group| is_unread(&group.name)).cloned().collect();
        shares
            .iter_mut()
            .for_each(|group| group.partitions.retain(|partition| survives(&partition.topic)));
        for (name, rows) in &read.shares {
            let partitions = rows.iter().filter_map(|row| {
                Some(SharePartition {
                    topic: (*names.get(&row.topic_id)?).to_owned(),
                    partition: row.partition.0,
                    start: row.start,
                    finished: row.finished.iter().map(|&range| range.into()).collect(),
                })
            });
            shares.push(ShareGroup { name: name.clone(), partitions: partitions.collect() });
        }
        shares.retain(|group| !group.partitions.is_empty());
        shares.sort_dyn_by(|a, b| a.name.cmp(&b.name));
        (self.groups, self.share_groups) = (groups, shares);
    }

    /// Replaces the offsets of all consumer groups.
    pub fn set_consumer_groups(&mut self, read: &Positions) {
        let shares = std::mem::take(&mut self.share_groups);
        self.set_groups(read, &Self::default(), |_| false);
        self.share_groups = shares;
    }

    /// Compares this catalog with `stored`. It swaps fields to do so, but is unchanged afterwards.
    pub fn difference(&mut self, stored: &Self) -> Difference {
        if self == stored {
            return Difference::None;
        }
        let groups = std::mem::replace(&mut self.groups, stored.groups.clone());
        let shares = std::mem::replace(&mut self.share_groups, stored.share_groups.clone());
        let is_rest_same = self == stored;
        (self.groups, self.share_groups) = (groups, shares);
        let Some(point) = stored.point.as_ref().filter(|_| is_rest_same) else {
            return Difference::Contents;
        };
        let [now, before] = [&*self, stored].map(|catalog| {
            BTreeSet::of(
                positions(&catalog.groups, &catalog.share_groups)
                    .map(|(group_partition, _)| group_partition),
            )
        });
        let ids = stored.topic_ids();
        let is_saved = |&(_, topic, index): &(&str, &str, i32)| {
            ids.get(topic).is_some_and(|id| point.saved(*id, PartitionIndex(index)).is_some())
        };
        if now.symmetric_difference(&before).any(is_saved)
            || point.unprocessed(self) != point.unprocessed(stored)
        {
            Difference::Contents
        } else if now != before {
            Difference::Groups
        } else {
            Difference::Offsets
        }
    }

    /// Copies the restore points from `previous`, and those of its former snapshots that are within
    /// their grace period. Nothing expires if `now` is `None`.
    pub fn inherit_restore_points(
        &mut self,
        previous: &Self,
        grace_ms: u64,
        now: Option<TimestampMs>,
    ) {
        (self.point, self.former) = (previous.point.clone(), previous.former.clone());
        self.history.clone_from(&previous.history);
        self.former.retain(|former| {
            now.is_none_or(|now| now.0 < former.since_ms.0.saturating_add_unsigned(grace_ms))
        });
    }

    /// Replaces the restore point. A topic's last snapshots move to `former`, where they outlive
    /// the old point, if the topic has lost records. They also move if its configs have changed,
    /// because an operator may have set too short a retention by mistake. If `continues` is false,
    /// the new point does not continue the old one's history, and the snapshots of all topics move.
    pub fn set_point(&mut self, point: Point, continues: bool) {
        let before = self.point.take().into_iter().flat_map(|point| point.topics);
        for (id, topic) in before.filter(|entry| entry.1.facts.is_some()) {
            let next = point.topics.get(&id);
            let is_last_copy = next.is_some_and(|topic| {
                topic.partitions.iter().any(|partition| partition.follows_loss)
            });
            if !continues
                || is_last_copy
                || next.is_none_or(|successor| successor.facts != topic.facts)
            {
                self.former.push(FormerSnapshot {
                    since_ms: point.taken_ms,
                    id,
                    topic,
                    is_last_copy,
                });
            }
        }
        self.point = Some(point);
    }

    /// Returns advice for the operator if former snapshots hold the last copy of lost records. The
    /// advice names the commands that load those snapshots.
    pub fn last_copies(&self, url: &str) -> Option<String> {
        let last_copies = self
            .former
            .iter()
            .filter(|former| former.is_last_copy && self.topics.contains_key(&former.id));
        last_copies
            .take(SUGGESTED_COMMANDS_MAX)
            .map(|former| former.advice(url))
            .reduce(|joined, next| format!("{joined}; {next}"))
    }

    /// The ids of the snapshots in the latest restore point and in `former`, but not of those that
    /// only `history` names. A snapshot's id has the form of a cluster id.
    pub fn snapshots(&self) -> BTreeSet<ClusterId> {
        let former = self.former.iter().flat_map(|former| former.topic.snapshots());
        self.point.iter().flat_map(Point::snapshots).chain(former).collect_tree()
    }

    pub(super) fn topic_ids(&self) -> BTreeMap<&str, TopicId> {
        let topics = self.topics.iter();
        topics
            .filter_map(|(id, topic)| Some((topic.facts.name.as_str(), TopicId::parse(id)?)))
            .collect_tree()
    }

    /// Encodes the whole catalog as one object. Fails if no reader would accept the size.
    pub fn encode(&self) -> io::Result<bytes::Bytes> {
        #[derive(Serialize)]
        struct Stored<'a> {
            #[serde(flatten)]
            catalog: &'a Catalog,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            requires: Vec<&'static str>,
        }
        parts::encode(&Stored { catalog: self, requires: self.requires().collect() })
    }

    /// The names of the features in this catalog that a Purlin release must know in order to
    /// restore it.
    pub(super) fn requires(&self) -> impl Iterator<Item = &'static str> {
        (!self.access.memberships.is_empty()).then_some(MEMBERSHIPS).into_iter()
    }

    /// The newest intact version. `skipped` is called for each newer one that is corrupt.
    pub async fn newest(
        bucket: &Bucket,
        cluster: ClusterId,
        skipped: impl Fn(&str),
    ) -> Result<Option<Self>, Error> {
        let directory = directory(cluster);
        let mut listed_before = BTreeSet::new();
        'listing: for _ in 0..LIVE_READ_ATTEMPTS {
            let names = versions(bucket, cluster).await.map_err(Error::io(directory.as_ref()))?;
            for name in names.iter().rev() {
                match parts::read_version(bucket, cluster, name).await {
                    // The version is gone, perhaps because a live cluster has replaced it, so the
                    // versions are listed again.
                    Ok(None) if names != listed_before => {
                        listed_before.clone_from(&names);
                        continue 'listing;
                    }
                    Ok(None) | Err(Error::Corrupt { .. }) => skipped(name),
                    read => return read,
                }
            }
            return Ok(None);
        }
        Err(Error::Interrupted(format!("{directory} keeps changing")))
    }
}

fn directory(cluster: ClusterId) -> String {
    format!("{cluster}/catalog")
}

/// The object name of a catalog version that the node `writer` stores after it has applied
/// `applied` metadata entries. `sequence` orders versions with the same count.
pub fn version(cluster: ClusterId, applied: u64, sequence: u64, writer: NodeId) -> String {
    format!("{}/{applied:020}-{sequence:020}-{writer}", directory(cluster))
}

/// The count of metadata entries in a version's name.
pub fn position(version: &str) -> u64 {
    version.rsplit('/').next().and_then(|name| name.split('-').next()?.parse().ok()).unwrap_or(0)
}

/// The names of the stored versions, oldest first.
pub async fn versions(bucket: &Bucket, cluster: ClusterId) -> io::Result<BTreeSet<String>> {
    let listed = bucket.list(&directory(cluster))?;
    let mut names: BTreeSet<String> = listed.map_ok(|object| object.name).try_collect().await?;
    names.retain(|name| {
        let parts = name.rsplit('/').next().unwrap_or_default().split('-');
        parts.map(|part| part.parse::<u64>().is_ok()).eq([true; 3])
    });
    Ok(names)
}
