//! A restore point: the offsets of all groups and saved partitions as of one moment
//! (docs/contributing/FORMAT.md#restore-points).
//!
//! A cluster stores its points in the *catalog*, which describes the cluster and is kept in its
//! bucket. A topic is *saved* if its records go to the bucket, either by tiering or as *snapshots*,
//! which are uploaded for a point. A partition's *cut* is its offsets at the point.

use super::catalog::Catalog;
use super::lag::Lag;
use crate::format::Snapshot;
use crate::report::ReplayingGroups;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::point::{OffsetSnapshot, Saved};
use purlin_base::types::restore::LINEAGE_CONFIG;
use purlin_base::types::tier::TopicFacts;
use purlin_base::types::{ClusterId, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use purlin_client_core::bulk::{Group, ShareGroup};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// One restore point.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Point {
    pub id: u64,
    /// The point covers all that was written before this time.
    pub taken_ms: TimestampMs,
    /// The point covers nothing that was written after this time. Points of earlier releases lack
    /// this field, `transaction_ends` and `lag`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_ms: Option<TimestampMs>,
    /// All topics of that moment, by id.
    pub(super) topics: BTreeMap<String, PointTopic>,
    /// The consumer groups, with only their offsets in saved topics.
    pub(super) groups: Vec<Group>,
    pub(super) share_groups: Vec<ShareGroup>,
    /// The end offset of each partition of `__transaction_state` at the point.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub transaction_ends: BTreeMap<i32, Offset>,
    /// The topics and groups that this point holds back. A topic that cannot be saved for now
    /// *lags*, or is *held back*: it keeps its cut from an earlier point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<Lag>,
}

/// When a point's offsets (its *cut*) were read. They cover all that was written before `taken_ms`,
/// and nothing from after `cut_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CutTime {
    pub(super) taken_ms: TimestampMs,
    pub(super) cut_ms: TimestampMs,
}

/// One topic in a restore point.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct PointTopic {
    pub(super) name: String,
    /// The topic's description, if it is saved in snapshots. A tiered topic has none here, because
    /// its own objects in the bucket describe it.
    pub(super) facts: Option<TopicFacts>,
    /// The saved state of each partition. It is empty if the topic's records are not saved.
    pub(super) partitions: Vec<Saved>,
    /// For a lagging topic, the time of the earlier point whose cut it keeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) as_of: Option<CutTime>,
    /// Set if a deletion raised a partition's start after the cut was read. The deletion happened
    /// no later than this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) raised_ms: Option<TimestampMs>,
    /// When this topic was last uploaded with gaps that compaction had left. The time is the
    /// `cut_ms` of the point that made the upload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) gaps_ms: Option<TimestampMs>,
}

impl PointTopic {
    pub(super) fn snapshots(&self) -> impl Iterator<Item = ClusterId> {
        self.partitions.iter().filter_map(|partition| Some(partition.snapshot?.pointer.cluster))
    }
}

impl Point {
    /// Takes the catalog's topics, groups and time. `cuts` are in the order of their partitions.
    pub fn new(
        id: u64,
        catalog: &Catalog,
        cuts: impl Iterator<Item = (TopicId, OffsetSnapshot)>,
        has_snapshots: impl Fn(TopicId) -> bool,
    ) -> Self {
        let mut saved = BTreeMap::<_, Vec<_>>::new();
        cuts.for_each(|(id, cut)| {
            saved.entry(id).or_default().push(Saved { cut, ..Saved::default() })
        });
        let topics = catalog.topics.iter().filter_map(|(id_text, topic)| {
            let id = TopicId::parse(id_text)?;
            let facts = (saved.contains_key(&id) && has_snapshots(id)).then(|| topic.facts.clone());
            Some((
                id_text.clone(),
                PointTopic {
                    name: topic.facts.name.clone(),
                    facts,
                    partitions: saved.remove(&id).unwrap_or_default(),
                    ..PointTopic::default()
                },
            ))
        });
        let mut point = Self {
            id,
            taken_ms: catalog.taken_ms,
            topics: topics.collect_tree(),
            ..Self::default()
        };
        point.set_groups(catalog.groups.clone(), catalog.share_groups.clone());
        point
    }

    /// Sets the groups, with only their positions in saved topics.
    pub(super) fn set_groups(&mut self, mut groups: Vec<Group>, mut share_groups: Vec<ShareGroup>) {
        let names = saved_partitions_by_name(&self.topics);
        groups.retain_mut(|group| {
            group.offsets.retain(|commit| names.contains_key(&*commit.topic));
            !group.offsets.is_empty()
        });
        share_groups.retain_mut(|group| {
            group.partitions.retain(|partition| names.contains_key(&*partition.topic));
            !group.partitions.is_empty()
        });
        (self.groups, self.share_groups) = (groups, share_groups);
    }

    /// When the point's offsets were read.
    pub(super) fn moment(&self) -> CutTime {
        CutTime { taken_ms: self.taken_ms, cut_ms: self.cut_ms.unwrap_or(self.taken_ms) }
    }

    pub(super) fn saved_topics(&self) -> impl Iterator<Item = (&String, &PointTopic)> {
        self.topics.iter().filter(|(_, topic)| !topic.partitions.is_empty())
    }

    /// A copy with only the id, the times and the saved topics, which is all that the option `--at`
    /// reads.
    pub(super) fn only_saved_topics(&self) -> Self {
        let Self { id, taken_ms, cut_ms, .. } = *self;
        let topics =
            self.saved_topics().map(|(id, topic)| (id.clone(), topic.clone())).collect_tree();
        Self { id, taken_ms, cut_ms, topics, ..Self::default() }
    }

    /// The ids of the snapshots that this point refers to. A snapshot is identified by a
    /// `ClusterId`.
    pub fn snapshots(&self) -> impl Iterator<Item = ClusterId> {
        self.topics.values().flat_map(PointTopic::snapshots)
    }

    /// The partition's saved state, or `None` if the topic was not saved.
    /// A partition that was created later counts as empty.
    pub fn saved(&self, topic: TopicId, index: PartitionIndex) -> Option<Saved> {
        let Some(PointTopic { partitions, .. }) = self.topics.get(&topic.to_string()) else {
            return Some(Saved::default());
        };
        (!partitions.is_empty())
            .then(|| partitions.get(index.0 as usize).copied().unwrap_or_default())
    }

    /// Whether a later point can hold the topic back at its state in this point. It can if this
    /// point has the topic's cut.
    ///
    /// It also can if the topic did not exist yet, provided that this point has saved another
    /// topic. Only such a point has `transaction_ends`, from which later commits are read.
    pub fn can_hold_back(&self, topic: TopicId) -> bool {
        match self.topics.get(&topic.to_string()) {
            Some(topic) => !topic.partitions.is_empty(),
            None => self.saved_topics().next().is_some(),
        }
    }

    /// Replaces a partition's saved state with the result of its upload. If the partition's start
    /// has risen since the cut, `now` becomes the topic's `raised_ms`.
    pub fn set_saved(
        &mut self,
        topic: TopicId,
        index: PartitionIndex,
        saved: Saved,
        now: TimestampMs,
    ) {
        if let Some(topic) = self.topics.get_mut(&topic.to_string())
            && let Some(slot) = topic.partitions.get_mut(index.0 as usize)
        {
            if saved.cut.start > slot.cut.start && self.cut_ms.is_some() {
                topic.raised_ms = Some(now);
            }
            *slot = saved;
        }
    }

    /// Records that compaction had left gaps in what this point uploaded of the topic.
    pub fn note_gaps(&mut self, topic: TopicId) {
        self.topics.entry(topic.to_string()).and_modify(|topic| topic.gaps_ms = self.cut_ms);
    }

    /// Copies each topic's `gaps_ms` from the previous point `last`, because that point may later
    /// be dropped from the stored points. A restore with `--at` must still see that an upload had
    /// gaps.
    pub fn inherit_gaps(&mut self, last: &Self) {
        for (id, topic) in &mut self.topics {
            topic.gaps_ms = last.topics.get(id).and_then(|previous| previous.gaps_ms);
        }
    }

    pub fn has_same_topics(&self, other: &Self) -> bool {
        self.topics.keys().eq(other.topics.keys())
    }

    /// Whether taking this point after `other` would change nothing.
    pub fn repeats(&self, other: &Self) -> bool {
        let is_same = |(topic, other): (&PointTopic, &PointTopic)| {
            topic.facts == other.facts
                && topic
                    .partitions
                    .iter()
                    .map(|partition| partition.cut)
                    .eq(other.partitions.iter().map(|partition| partition.cut))
        };
        (&self.groups, &self.share_groups) == (&other.groups, &other.share_groups)
            && self.lag == other.lag
            && self.has_same_topics(other)
            && self.topics.values().zip(other.topics.values()).all(is_same)
    }

    /// Whether this point should be stored without waiting for the interval. It should if it is the
    /// first to save a restored topic, or if it saves a topic that the previous point `last` left
    /// out or held back. It also should if the configs of a topic with snapshots have changed.
    pub fn is_urgent(&self, last: &Self, catalog: &Catalog) -> bool {
        let is_restored = |id| {
            catalog
                .topics
                .get(id)
                .is_some_and(|topic| topic.facts.configs.contains_key(LINEAGE_CONFIG))
        };
        let lagging = |point: &Self| point.lag.as_ref().map(Lag::topic_names).unwrap_or_default();
        !lagging(last).is_subset(&lagging(self))
            || self.saved_topics().any(|(id, topic)| match last.topics.get(id) {
                Some(before) => before.partitions.is_empty() || before.facts != topic.facts,
                None => {
                    is_restored(id)
                        || topic
                            .partitions
                            .iter()
                            .any(|partition| partition.cut.start > Offset::ZERO)
                }
            })
    }

    /// The number of group positions that lie below their partition's saved start, so that their
    /// next record is not saved.
    pub fn count_positions_below_start(&self) -> usize {
        let topics = saved_partitions_by_name(&self.topics);
        let start = |topic, index| {
            topics
                .get(topic)?
                .get(index as usize)
                .map(|partition| partition.cut.start.min(partition.cut.end))
        };
        positions(&self.groups, &self.share_groups)
            .filter(|((_, topic, index), offset)| Some(*offset) < start(*topic, *index))
            .count()
    }

    /// Returns, for each partition, the first offset that some group of `catalog` would have to
    /// read after a restore. That is the lowest position that [`Self::rewind`] would set.
    pub(super) fn unprocessed(&self, catalog: &Catalog) -> BTreeMap<PartitionId, Offset> {
        let at_point: BTreeMap<_, _> = positions(&self.groups, &self.share_groups).collect_tree();
        let ids = catalog.topic_ids();
        let mut lowest_offsets = BTreeMap::new();
        for (group_partition @ (group, topic, index), latest) in
            positions(&catalog.groups, &catalog.share_groups)
        {
            let Some(partition_id) =
                ids.get(topic).map(|id| PartitionId::new(*id, PartitionIndex(index)))
            else {
                continue;
            };
            let Some(Saved { cut, .. }) = self.saved(partition_id.topic_id, partition_id.partition)
            else {
                continue;
            };
            let offset = at_point
                .get(&group_partition)
                .filter(|_| self.topics.contains_key(&partition_id.topic_id.to_string()))
                .map_or(cut.start, |offset| *offset);
            // A position is ignored if it is below the log start and has not moved since the point,
            // because the group has abandoned the partition.
            if offset >= cut.start || latest != offset {
                let lags = self.lag.as_ref().is_some_and(|lag| lag.has_group(group));
                let offset = if lags { offset } else { offset.max(cut.start) };
                lowest_offsets
                    .entry(partition_id)
                    .and_modify(|lowest: &mut Offset| *lowest = offset.min(*lowest))
                    .or_insert(offset);
            }
        }
        lowest_offsets
    }

    /// Sets the groups in `snapshot`, a backup's description of the whole cluster, back to their
    /// positions at this point. A group that had no position in a partition begins at the log
    /// start. It must process those records again, because what its application produced from them
    /// after the point is not restored. Returns the groups and partitions that begin at the log
    /// start for this reason.
    pub(super) fn rewind(&self, snapshot: &mut Snapshot) -> ReplayingGroups {
        let mut rewind = Rewind::new(self, snapshot);
        let offsets: BTreeMap<_, _> = self
            .groups
            .iter()
            .flat_map(|group| {
                group
                    .offsets
                    .iter()
                    .map(|commit| ((&*group.name, &*commit.topic, commit.partition), commit))
            })
            .collect_tree();
        for group in &mut snapshot.groups {
            for row in &mut group.offsets {
                let Some((start, at_point)) =
                    rewind.find_or_note_missing(&offsets, (&group.name, &row.topic, row.partition))
                else {
                    continue;
                };
                let (offset, metadata) = at_point.map_or((start, String::new()), |commit| {
                    (commit.offset, commit.metadata.clone())
                });
                (row.offset, row.metadata) = (offset.max(start), metadata);
            }
        }
        let shares: BTreeMap<_, _> = self
            .share_groups
            .iter()
            .flat_map(|group| {
                group.partitions.iter().map(|partition| {
                    ((&*group.name, &*partition.topic, partition.partition), partition)
                })
            })
            .collect_tree();
        for group in &mut snapshot.share_groups {
            for row in &mut group.partitions {
                let Some((start, at_point)) =
                    rewind.find_or_note_missing(&shares, (&group.name, &row.topic, row.partition))
                else {
                    continue;
                };
                (row.start, row.finished) = at_point.map_or((start, Vec::new()), |partition| {
                    (partition.start, partition.finished.clone())
                });
            }
        }
        rewind.replaying
    }
}

/// A group, a topic and a partition.
type GroupPartition<'a> = (&'a str, &'a str, i32);

/// Looks up the positions of a point, and notes those that it lacks.
struct Rewind {
    /// The saved topics, by name. Each has the restored offsets of its partitions, and a flag that
    /// says whether the topic already existed at the point.
    topics: BTreeMap<String, (Vec<Range<Offset>>, bool)>,
    /// By group and topic, the partitions in which the point has no position for the group.
    replaying: ReplayingGroups,
}

impl Rewind {
    fn new(point: &Point, snapshot: &Snapshot) -> Self {
        let saved = snapshot
            .topics
            .iter()
            .filter(|topic| point.saved(topic.id, PartitionIndex(0)).is_some());
        let topics = saved.map(|topic| {
            let offsets =
                topic.partitions.iter().map(|partition| partition.start..partition.end).collect();
            (topic.name.clone(), (offsets, point.topics.contains_key(&topic.id.to_string())))
        });
        Self { topics: topics.collect_tree(), replaying: ReplayingGroups::new() }
    }

    /// Returns the log start, and the group's position at the point if it had one.
    /// Returns `None` if the topic is not saved.
    fn find_or_note_missing<'a, Row: Copy>(
        &mut self,
        rows: &BTreeMap<GroupPartition<'a>, Row>,
        group_partition: GroupPartition<'a>,
    ) -> Option<(Offset, Option<Row>)> {
        let (group, topic, index) = group_partition;
        let (partitions, is_known) = self.topics.get(topic)?;
        let offsets = partitions.get(index as usize)?;
        let at_point = rows.get(&group_partition).copied().filter(|_| *is_known);
        if at_point.is_none() && !offsets.is_empty() {
            let topics = self.replaying.entry(group.to_owned()).or_default();
            topics.entry(topic.to_owned()).or_default().push(index);
        }
        Some((offsets.start, at_point))
    }
}

/// The partitions of the saved topics, by topic name.
fn saved_partitions_by_name(topics: &BTreeMap<String, PointTopic>) -> BTreeMap<&str, &[Saved]> {
    topics
        .values()
        .filter(|topic| !topic.partitions.is_empty())
        .map(|topic| (&*topic.name, &*topic.partitions))
        .collect_tree()
}

/// The next offset, by group, topic and partition.
pub(super) fn positions<'a>(
    groups: &'a [Group],
    shares: &'a [ShareGroup],
) -> impl Iterator<Item = (GroupPartition<'a>, Offset)> {
    let offsets = groups.iter().flat_map(|group| {
        group
            .offsets
            .iter()
            .map(|commit| ((&*group.name, &*commit.topic, commit.partition), commit.offset))
    });
    offsets.chain(shares.iter().flat_map(|group| {
        group.partitions.iter().map(|partition| {
            ((&*group.name, &*partition.topic, partition.partition), partition.start)
        })
    }))
}
