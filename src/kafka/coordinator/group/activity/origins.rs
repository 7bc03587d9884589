//! Remembers where groups began in the partitions in which they have no commit.
//!
//! A consumer without a commit starts at the start or at the end of the log, and tells no broker
//! which. Either way it has to read what is written after the assignment. Older records count too
//! once a first commit in another partition of the topic shows that the group reads them:
//!
//! - A commit among the older records shows it for the whole group.
//! - A commit exactly at their end shows it for that member. Some consumers also commit a position
//!   at which they have read nothing, but they do so in all of their partitions.

use super::roster::Owned;
use super::saved::{ENTRIES_MAX, Saved};
use crate::group::record::{OffsetKey, OffsetValue};
use purlin_admin_api::lag::Origin;
use purlin_base::protocol::Str;
use purlin_base::types::{Offset, PartitionId, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// A partition that was assigned without a commit.
#[derive(Debug)]
struct Slot {
    /// The member that owns it, or owned it last.
    owner: Str,
    origin: Option<Origin>,
}

/// The partitions without a commit of one group in one topic.
#[derive(Debug)]
pub(super) struct TopicOrigins {
    pub(super) id: TopicId,
    /// How many partitions the topic had when the group began to read it.
    partition_count: i32,
    slots: BTreeMap<PartitionIndex, Slot>,
    /// Whether the whole group is known to read older records.
    reads_older: bool,
    /// The members that are known to read older records.
    readers_of_older: BTreeSet<Str>,
    /// What the previous coordinator knew.
    inherited: Option<Saved>,
}

impl TopicOrigins {
    fn origin(&self, slot: &Slot) -> Option<Origin> {
        let reads_older = self.reads_older || self.readers_of_older.contains(&slot.owner);
        let origin = slot.origin?;
        Some(if reads_older { Origin { from: origin.start, ..origin } } else { origin })
    }

    /// Each tracked partition with its origin, if that is known. Some may have got a commit since.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (PartitionIndex, Option<Origin>)> {
        self.slots.iter().map(|(index, slot)| (*index, self.origin(slot)))
    }

    /// The origins in the form that a commit carries. It is `None` if there are none, if one is not
    /// known yet, or if too many partitions have older records that do not count.
    fn to_saved(&self) -> Option<Saved> {
        let lists_all = self.slots.len() <= ENTRIES_MAX;
        let mut entries = Vec::new();
        for (index, origin) in self.partitions() {
            let Origin { start, from } = origin?;
            if lists_all || start < from {
                entries.push((index, from));
            }
            if entries.len() > ENTRIES_MAX {
                return None;
            }
        }
        (!self.slots.is_empty()).then_some(Saved { topic_id: self.id, entries })
    }

    /// Drops the partitions that have got a commit. Returns whether any are left.
    pub(super) fn drop_committed(&mut self, has_commit: impl Fn(PartitionIndex) -> bool) -> bool {
        self.slots.retain(|index, _| !has_commit(*index));
        self.settle();
        !self.slots.is_empty()
    }

    /// Applies what is known of members to their partitions, so that it outlasts a reassignment.
    fn settle(&mut self) {
        let readers = std::mem::take(&mut self.readers_of_older);
        if readers.is_empty() {
            return;
        }
        for slot in self.slots.values_mut().filter(|slot| readers.contains(&slot.owner)) {
            slot.origin = slot.origin.map(|origin| Origin { from: origin.start, ..origin });
        }
    }
}

/// The origins of one shard, by group and topic.
#[derive(Debug, Default)]
pub(super) struct Origins {
    topics: BTreeMap<(Str, Str), TopicOrigins>,
    /// The number of topics and slots.
    count: usize,
    /// What commits in the log say of the topics that are not tracked yet. An entry goes at the
    /// latest with the group's offsets in its topic.
    saved: BTreeMap<(Str, Str), Saved>,
}

impl Origins {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn saved_count(&self) -> usize {
        self.saved.len()
    }

    /// Adds the origins of the group in this topic to a commit that is about to be written.
    pub(super) fn save(&self, key: &OffsetKey, value: &mut OffsetValue) {
        let topic = self.topics.get(&(key.group.clone(), key.topic.clone()));
        let topic = topic.filter(|topic| topic.id == value.topic_id);
        if let Some(saved) = topic.and_then(TopicOrigins::to_saved) {
            saved.tag_record(value);
        }
    }

    /// Applies the record of an offset. After a deletion, the group may begin anywhere again.
    pub(super) fn replay(&mut self, key: &OffsetKey, value: Option<&OffsetValue>) {
        let names = || (key.group.clone(), key.topic.clone());
        let Some(value) = value else {
            self.saved.remove(&names());
            return;
        };
        if let Some(saved) = Saved::of(value)
            && !self.topics.contains_key(&names())
        {
            self.saved.insert((key.group.detach(), key.topic.detach()), saved);
        }
    }

    /// The topics of one group or of all, each with the group's name and its own, in that order.
    pub(super) fn topics(&self, only: Option<&str>) -> Vec<(&Str, &Str, &TopicOrigins)> {
        let from = (Str::from(only.unwrap_or_default()), Str::EMPTY);
        let topics = self.topics.range(from..).map(|((group, topic), all)| (group, topic, all));
        topics.take_while(|(group, ..)| only.is_none_or(|only| group.as_str() == only)).collect()
    }

    /// Tracks those of a member's partitions that have no commit, while there is `room`. Adds the
    /// ones whose origin is not known yet to `wanted`.
    pub(super) fn track(
        &mut self,
        group: &Str,
        owned: &Owned<'_>,
        has_commit: impl Fn(PartitionIndex) -> bool,
        room: &mut usize,
        wanted: &mut BTreeSet<PartitionId>,
    ) {
        let mut take_room = || {
            let has_room = *room > 0;
            *room -= usize::from(has_room);
            self.count += usize::from(has_room);
            has_room
        };
        let key = (group.clone(), owned.topic.name.clone());
        if self.topics.get(&key).is_none_or(|known| known.id != owned.topic.id) {
            if !take_room() {
                return;
            }
            let topic = TopicOrigins {
                id: owned.topic.id,
                partition_count: owned.topic.partition_count,
                slots: BTreeMap::new(),
                reads_older: false,
                readers_of_older: BTreeSet::new(),
                inherited: self.saved.remove(&key).filter(|saved| saved.topic_id == owned.topic.id),
            };
            self.topics.insert(key.clone(), topic);
        }
        let topic = self.topics.get_mut(&key).expect("invariant: inserted above");
        topic.settle();
        for &index in owned.partitions.iter().filter(|index| !has_commit(**index)) {
            if !topic.slots.contains_key(&index) && !take_room() {
                continue;
            }
            // All records of a partition that was added later are newer than the group.
            let is_added = index.0 >= topic.partition_count;
            let origin = is_added.then_some(Origin { start: Offset::ZERO, from: Offset::ZERO });
            let slot = topic.slots.entry(index).or_insert(Slot { owner: Str::EMPTY, origin });
            slot.owner = owned.member.clone();
            if slot.origin.is_none() {
                wanted.insert(PartitionId::new(topic.id, index));
            }
        }
    }

    /// Gives an origin to each partition that lacks one, from the current start and end of its log.
    pub(super) fn fill(&mut self, range_of: &dyn Fn(PartitionId) -> Option<(Offset, Offset)>) {
        for topic in self.topics.values_mut() {
            for (index, slot) in topic.slots.iter_mut().filter(|(_, slot)| slot.origin.is_none()) {
                let range = range_of(PartitionId::new(topic.id, *index));
                slot.origin = range.map(|(start, end)| match &topic.inherited {
                    Some(saved) => saved.origin(*index, start),
                    None => Origin { start, from: end },
                });
            }
        }
    }

    /// Notes a partition's first commit, and returns the offset from which it has counted so far.
    /// `offset` is `None` unless a member commits, because a reset shows nothing about consumers.
    pub(super) fn note_first_commit(
        &mut self,
        key: &(Str, Str),
        partition_id: PartitionId,
        offset: Option<Offset>,
    ) -> Option<Offset> {
        let topic = self.topics.get_mut(key).filter(|topic| topic.id == partition_id.topic_id)?;
        let slot = topic.slots.get(&partition_id.partition)?;
        let counted_from = topic.origin(slot)?.from;
        let Origin { start, from } = slot.origin?;
        match offset.filter(|offset| *offset >= Offset::ZERO && start < from) {
            Some(offset) if offset < from => topic.reads_older = true,
            Some(offset) if offset == from => _ = topic.readers_of_older.insert(slot.owner.clone()),
            _ => {}
        }
        Some(counted_from)
    }

    /// Keeps the topics for which `is_kept`, given the group's name and the topic's, returns true.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&Str, &Str, &mut TopicOrigins) -> bool) {
        self.topics.retain(|(group, topic), origins| is_kept(group, topic, origins));
        self.count = self.topics.values().map(|topic| 1 + topic.slots.len()).sum();
    }
}
