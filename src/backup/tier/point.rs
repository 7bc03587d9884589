//! A restore point: the offsets of all groups and saved partitions as of one moment
//! (docs/contributing/FORMAT.md#restore-points).

use super::catalog::Catalog;
use crate::backup::format::Snapshot;
use crate::client::bulk::{Group, ShareGroup};
use crate::types::point::{Cut, Saved};
use crate::types::restore::LINEAGE_CONFIG;
use crate::types::tier::TopicFacts;
use crate::types::{Offset, PartitionIndex, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Point {
    pub id: u64,
    pub taken_ms: TimestampMs,
    /// All topics of that moment, by id.
    pub(super) topics: BTreeMap<String, PointTopic>,
    /// Only their positions in saved topics.
    groups: Vec<Group>,
    share_groups: Vec<ShareGroup>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct PointTopic {
    pub(super) name: String,
    /// For a topic that has snapshots, and so no heads to describe it.
    pub(super) facts: Option<TopicFacts>,
    /// Empty if its records are not saved.
    pub(super) partitions: Vec<Saved>,
}

impl Point {
    /// Takes the catalog's topics, groups and time. `cuts` are in the order of their partitions.
    pub fn new(
        id: u64,
        catalog: &Catalog,
        cuts: impl Iterator<Item = (TopicId, Cut)>,
        has_snapshots: impl Fn(TopicId) -> bool,
    ) -> Self {
        let mut saved = BTreeMap::<_, Vec<_>>::new();
        cuts.for_each(|(id, cut)| {
            saved.entry(id).or_default().push(Saved { cut, ..Saved::default() })
        });
        let topics = catalog.topics.iter().filter_map(|(key, it)| {
            let id = TopicId::parse(key)?;
            let facts = (saved.contains_key(&id) && has_snapshots(id)).then(|| it.facts.clone());
            Some((
                key.clone(),
                PointTopic {
                    name: it.facts.name.clone(),
                    facts,
                    partitions: saved.remove(&id).unwrap_or_default(),
                },
            ))
        });
        let topics: BTreeMap<_, _> = topics.collect();
        let (mut groups, mut share_groups, names) =
            (catalog.groups.clone(), catalog.share_groups.clone(), by_name(&topics));
        groups.retain_mut(|group| {
            group.offsets.retain(|it| names.contains_key(&*it.topic));
            !group.offsets.is_empty()
        });
        share_groups.retain_mut(|group| {
            group.partitions.retain(|it| names.contains_key(&*it.topic));
            !group.partitions.is_empty()
        });
        Self { id, taken_ms: catalog.taken_ms, topics, groups, share_groups }
    }

    /// `None` if the topic was not saved. A partition that was created later counts as empty.
    pub fn saved(&self, topic: TopicId, index: PartitionIndex) -> Option<Saved> {
        let Some(PointTopic { partitions, .. }) = self.topics.get(&topic.to_string()) else {
            return Some(Saved::default());
        };
        (!partitions.is_empty())
            .then(|| partitions.get(index.0 as usize).copied().unwrap_or_default())
    }

    pub fn set_saved(&mut self, topic: TopicId, index: PartitionIndex, saved: Saved) {
        if let Some(slot) = self
            .topics
            .get_mut(&topic.to_string())
            .and_then(|it| it.partitions.get_mut(index.0 as usize))
        {
            *slot = saved;
        }
    }

    pub fn has_same_offsets(&self, other: &Self) -> bool {
        let cuts = |topic: &PointTopic| {
            (topic.facts.is_some(), Vec::from_iter(topic.partitions.iter().map(|it| it.cut)))
        };
        (&self.groups, &self.share_groups) == (&other.groups, &other.share_groups)
            && self.topics.keys().eq(other.topics.keys())
            && self.topics.values().map(cuts).eq(other.topics.values().map(cuts))
    }

    /// Whether it is the first to save a topic that was restored, or that `last` has left out.
    pub fn covers_old_records(&self, last: &Self, catalog: &Catalog) -> bool {
        let is_restored = |id| {
            catalog.topics.get(id).is_some_and(|it| it.facts.configs.contains_key(LINEAGE_CONFIG))
        };
        let mut saved = self.topics.iter().filter(|it| !it.1.partitions.is_empty());
        saved.any(|(id, _)| {
            last.topics.get(id).map_or_else(|| is_restored(id), |it| it.partitions.is_empty())
        })
    }

    /// The positions whose next record is not saved.
    pub fn overtaken_groups(&self) -> usize {
        let topics = by_name(&self.topics);
        let start = |topic, index| {
            topics.get(topic)?.get(index as usize).map(|it| it.cut.start.min(it.cut.end))
        };
        positions(&self.groups, &self.share_groups)
            .filter(|((_, topic, index), offset)| Some(*offset) < start(*topic, *index))
            .count()
    }

    /// For each partition, the lowest offset at which [`Self::rewind`] puts a group of `catalog`.
    pub(super) fn unprocessed(
        &self,
        catalog: &Catalog,
    ) -> BTreeMap<(TopicId, PartitionIndex), Offset> {
        let then: BTreeMap<_, _> = positions(&self.groups, &self.share_groups).collect();
        let (ids, mut all) = (catalog.topic_ids(), BTreeMap::new());
        for (place @ (_, topic, index), latest) in positions(&catalog.groups, &catalog.share_groups)
        {
            let Some(key) = ids.get(topic).map(|id| (*id, PartitionIndex(index))) else { continue };
            let Some(Saved { cut, .. }) = self.saved(key.0, key.1) else { continue };
            let offset = then
                .get(&place)
                .filter(|_| self.topics.contains_key(&key.0.to_string()))
                .map_or(cut.start, |it| *it);
            // One that stays behind the log start is abandoned.
            if offset >= cut.start || latest != offset {
                let offset = offset.max(cut.start);
                all.entry(key)
                    .and_modify(|it: &mut Offset| *it = offset.min(*it))
                    .or_insert(offset);
            }
        }
        all
    }

    /// Sets the groups back to this point. One that had no position then begins at the log start,
    /// because its output is not restored.
    pub(super) fn rewind(&self, snapshot: &mut Snapshot) {
        // The log start of each partition, and whether the point knows this very topic.
        let mut places = BTreeMap::new();
        for topic in
            snapshot.topics.iter().filter(|it| self.saved(it.id, PartitionIndex(0)).is_some())
        {
            let is_known = self.topics.contains_key(&topic.id.to_string());
            places.extend(
                (0..)
                    .zip(&topic.partitions)
                    .map(|(index, it)| ((topic.name.clone(), index), (it.start, is_known))),
            );
        }
        let offsets: BTreeMap<_, _> = self
            .groups
            .iter()
            .flat_map(|group| {
                group.offsets.iter().map(|it| ((&group.name, &it.topic, it.partition), it))
            })
            .collect();
        for group in &mut snapshot.groups {
            for row in &mut group.offsets {
                let Some(&(start, is_known)) = places.get(&(row.topic.clone(), row.partition))
                else {
                    continue;
                };
                let then =
                    offsets.get(&(&group.name, &row.topic, row.partition)).filter(|_| is_known);
                let (offset, metadata) =
                    then.map_or((start, String::new()), |it| (it.offset, it.metadata.clone()));
                (row.offset, row.metadata) = (offset.max(start), metadata);
            }
        }
        let shares: BTreeMap<_, _> = self
            .share_groups
            .iter()
            .flat_map(|group| {
                group.partitions.iter().map(|it| ((&group.name, &it.topic, it.partition), it))
            })
            .collect();
        for group in &mut snapshot.share_groups {
            for row in &mut group.partitions {
                let Some(&(start, is_known)) = places.get(&(row.topic.clone(), row.partition))
                else {
                    continue;
                };
                let then =
                    shares.get(&(&group.name, &row.topic, row.partition)).filter(|_| is_known);
                (row.start, row.finished) =
                    then.map_or((start, Vec::new()), |it| (it.start, it.finished.clone()));
            }
        }
    }
}

/// The saved topics.
fn by_name(topics: &BTreeMap<String, PointTopic>) -> BTreeMap<&str, &[Saved]> {
    topics
        .values()
        .filter(|it| !it.partitions.is_empty())
        .map(|it| (&*it.name, &*it.partitions))
        .collect()
}

/// The next offset, by group, topic and partition.
fn positions<'a>(
    groups: &'a [Group],
    shares: &'a [ShareGroup],
) -> impl Iterator<Item = ((&'a str, &'a str, i32), Offset)> {
    let offsets = groups.iter().flat_map(|group| {
        group.offsets.iter().map(|it| ((&*group.name, &*it.topic, it.partition), it.offset))
    });
    offsets.chain(shares.iter().flat_map(|group| {
        group.partitions.iter().map(|it| ((&*group.name, &*it.topic, it.partition), it.start))
    }))
}
