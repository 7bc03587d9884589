//! What a coordinator sees of its groups besides their records. It explains a group's lag, and lets
//! a partition without a commit count towards it.
//!
//! Invariants:
//! - No rule of a group protocol depends on it.
//! - Apart from origins, it begins anew after a failover. What it lacks is reported as unknown.
//! - It is bounded: origins and waits by a count for the whole node, and histories for each shard.
//!
//! | where | what |
//! |---|---|
//! | `origins` | where a group began in a partition in which it has no commit |
//! | `saved` | how origins reach the next coordinator |
//! | `waits` | how long a record has waited for a group |
//! | `histories` | recent departures and rebalances |
//! | `members` | who leaves and why, and the report on a group's members |
//! | `roster` | members and assignments, whatever the protocol |

mod histories;
mod members;
mod origins;
pub(super) mod roster;
mod saved;
#[cfg(test)]
mod tests;
mod waits;

pub(super) use saved::SAVED_BYTES_MAX;

use super::record::{OffsetKey, OffsetValue, Record};
use super::table::{Group, GroupTable};
use super::{Groups, Now, Topics};
use histories::Histories;
use origins::Origins;
use purlin_admin_api::lag::{Origin, Wait};
use purlin_base::protocol::Str;
use purlin_base::types::{Offset, PartitionId, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use waits::{Place, Waits};

/// The estimated memory of an origin or a wait.
const ENTRY_BYTES: usize = 192;

/// Partitions of one topic, each with its origin if that is known.
type PartitionOrigins = BTreeMap<PartitionIndex, Option<Origin>>;

/// The observations of one shard.
#[derive(Debug, Default)]
pub(super) struct ActivityLog {
    /// The groups whose assignments have changed since they were last examined.
    reassigned: BTreeSet<Str>,
    origins: Origins,
    waits: Waits,
    histories: Histories,
}

/// The partitions of one topic that a group reads without a commit.
#[derive(Debug)]
pub(super) struct UncommittedTopic<'a> {
    pub(super) group: &'a Str,
    pub(super) name: &'a Str,
    pub(super) id: TopicId,
    pub(super) partitions: PartitionOrigins,
}

impl ActivityLog {
    /// The estimated memory.
    pub(super) fn bytes(&self) -> usize {
        (self.origins.count() + self.waits.count()) * ENTRY_BYTES
            + self.origins.saved_count() * (ENTRY_BYTES + SAVED_BYTES_MAX)
            + self.histories.bytes()
    }

    /// See [`Origins::save`].
    pub(super) fn save_origins(&self, key: &OffsetKey, value: &mut OffsetValue) {
        self.origins.save(key, value);
    }

    /// See [`Origins::replay`].
    pub(super) fn replay_offset(&mut self, key: &OffsetKey, value: Option<&OffsetValue>) {
        self.origins.replay(key, value);
    }

    /// Notes a record that has just been written.
    pub(super) fn note_record(&mut self, now: Now, record: &Record) {
        match record {
            Record::ClassicGroup { group, value: Some(value) } if !value.members.is_empty() => {
                self.histories.add_rebalance(now.monotonic_ms, group);
                self.note_reassignment(group);
            }
            Record::CurrentMember { group, value: Some(_), .. } => self.note_reassignment(group),
            _ => {}
        }
    }

    pub(super) fn note_reassignment(&mut self, group: &Str) {
        if !self.reassigned.contains(group) {
            self.reassigned.insert(group.detach());
        }
    }

    /// See [`Origins::note_first_commit`].
    pub(super) fn note_first_commit(
        &mut self,
        key: &OffsetKey,
        topic_id: TopicId,
        offset: Option<Offset>,
    ) -> Option<Offset> {
        let names = (key.group.clone(), key.topic.clone());
        self.origins.note_first_commit(&names, PartitionId::new(topic_id, key.partition), offset)
    }

    /// How long a record has waited for the group, which stands at `offset`.
    pub(super) fn wait(
        &self,
        now: Now,
        key: &OffsetKey,
        topic_id: TopicId,
        offset: Offset,
    ) -> Option<Wait> {
        let key = (key.group.clone(), PartitionId::new(topic_id, key.partition));
        self.waits.get(now.monotonic_ms, &key, offset)
    }

    /// About how many partitions the group reads without a commit.
    pub(super) fn uncommitted_count(&self, group: &str) -> usize {
        let topics = self.origins.topics(Some(group));
        topics.iter().map(|(.., origins)| origins.partitions().count()).sum()
    }
}

impl GroupTable {
    /// The tracked partitions without a commit, of one group or of all, ordered by group and topic.
    /// Once the members have left, a topic counts only if the group has commits in it, so that a
    /// consumer that never commits leaves no lag behind.
    pub(super) fn uncommitted_topics(&self, only: Option<&str>) -> Vec<UncommittedTopic<'_>> {
        let mut all = Vec::new();
        for (group, name, origins) in self.activity.origins.topics(only) {
            let is_read = match self.groups.get(group) {
                Some(state) if !state.is_empty_and_convertible() => state.is_subscribed(name),
                _ => self.offsets.has_any_in(group, name),
            };
            let id = origins.id;
            let mut partitions = PartitionOrigins::new();
            partitions.extend(origins.partitions().filter(|(index, _)| {
                is_read && self.offsets.committed(group, (name.as_str(), id), *index).is_none()
            }));
            if !partitions.is_empty() {
                all.push(UncommittedTopic { group, name, id, partitions });
            }
        }
        all
    }

    /// Every partition that a group reads without a commit, tracked or not, by its topic's name.
    pub(super) fn uncommitted_partitions(
        &self,
        topics: &dyn Topics,
        group: &str,
    ) -> BTreeMap<Str, (TopicId, PartitionOrigins)> {
        let mut all = BTreeMap::new();
        for UncommittedTopic { name, id, partitions, .. } in self.uncommitted_topics(Some(group)) {
            if topics.by_id(id).is_some() {
                all.insert(name.clone(), (id, partitions));
            }
        }
        for owned in self.groups.get(group).into_iter().flat_map(|state| state.owned(topics)) {
            let topic = (owned.topic.name.as_str(), owned.topic.id);
            for &index in &owned.partitions {
                if self.offsets.committed(group, topic, index).is_none() {
                    let (_, partitions) = all
                        .entry(owned.topic.name.clone())
                        .or_insert_with(|| (owned.topic.id, PartitionOrigins::new()));
                    partitions.entry(index).or_insert(None);
                }
            }
        }
        all
    }

    /// Each partition in which a group has a known place, with that offset and its owner.
    fn places(
        &self,
        topics: &dyn Topics,
        name: &Str,
        group: &Group,
    ) -> BTreeMap<PartitionId, (Offset, Option<Str>)> {
        let mut places = BTreeMap::new();
        for (topic, index, offset) in self.offsets.of_group(name) {
            if let Some(topic) = topics.by_name(topic) {
                places.insert(PartitionId::new(topic.id, index), (offset, None));
            }
        }
        for topic in self.uncommitted_topics(Some(name.as_str())) {
            for (index, origin) in topic.partitions {
                if let Some(origin) = origin {
                    places.insert(PartitionId::new(topic.id, index), (origin.from, None));
                }
            }
        }
        for owned in group.owned(topics) {
            // A member that waits for a rebalance cannot read, so that time is not its own.
            let views = group.member_views(Some(owned.member.as_str()));
            if views.iter().any(|member| member.is_waiting) {
                continue;
            }
            for &index in &owned.partitions {
                if let Some((_, owner)) = places.get_mut(&PartitionId::new(owned.topic.id, index)) {
                    *owner = Some(owned.member.clone());
                }
            }
        }
        places
    }

    /// Drops what was noted of groups, topics and subscriptions that are gone, and the origins of
    /// partitions that have got a commit.
    fn prune_activity(&mut self, now: Now, topics: &dyn Topics) {
        let Self { groups, offsets, activity, .. } = self;
        activity.histories.prune(now.monotonic_ms, |name| groups.contains_key(name));
        activity.origins.retain(|name, topic, origins| {
            let id = origins.id;
            let has_uncommitted = origins.drop_committed(|index| {
                offsets.committed(name, (topic.as_str(), id), index).is_some()
            });
            let is_needed = |group: &Group| match group.is_empty_and_convertible() {
                true => has_uncommitted,
                false => group.is_subscribed(topic),
            };
            topics.by_id(id).is_some() && groups.get(name).is_some_and(is_needed)
        });
    }
}

/// [`crate::observer::Observer`] describes these methods.
impl Groups {
    pub(crate) fn tracked_count(&self) -> usize {
        self.table.activity.origins.count()
    }

    pub(crate) fn track_assignments(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        is_for_all: bool,
        room: &mut usize,
        wanted: &mut BTreeSet<PartitionId>,
    ) {
        let reassigned = std::mem::take(&mut self.table.activity.reassigned);
        if is_for_all {
            self.table.prune_activity(now, topics);
        }
        let GroupTable { groups, offsets, activity, .. } = &mut self.table;
        let chosen: Vec<(&Str, &Group)> = match is_for_all {
            true => groups.iter().filter(|(_, group)| !group.is_empty_and_convertible()).collect(),
            false => reassigned.iter().filter_map(|name| groups.get_key_value(name)).collect(),
        };
        for (name, group) in chosen {
            for owned in group.owned(topics) {
                let topic = (owned.topic.name.as_str(), owned.topic.id);
                let has_commit = |index| offsets.committed(name, topic, index).is_some();
                activity.origins.track(name, &owned, has_commit, room, wanted);
            }
        }
    }

    pub(crate) fn set_origins(
        &mut self,
        range_of: &dyn Fn(PartitionId) -> Option<(Offset, Offset)>,
    ) {
        self.table.activity.origins.fill(range_of);
    }

    /// Only groups with a consumer are timed, because abandoned ones may be many.
    pub(crate) fn set_waiting(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        waiting: &BTreeMap<(PartitionId, Offset), bool>,
        room: &mut usize,
    ) {
        let now_ms = now.monotonic_ms;
        let ActivityLog { waits: earlier, histories, .. } = &self.table.activity;
        let mut waits = Waits::default();
        for (name, group) in &self.table.groups {
            if group.is_empty_and_convertible() && !histories.has_standalone_consumer(now_ms, name)
            {
                continue;
            }
            for (partition_id, (offset, owner)) in self.table.places(topics, name, group) {
                let is_held = waiting.get(&(partition_id, offset)).copied();
                let place = Place { offset, owner, is_held };
                if *room > 0 && waits.observe(earlier, now_ms, (name.clone(), partition_id), place)
                {
                    *room -= 1;
                }
            }
        }
        self.table.activity.waits = waits;
    }
}
