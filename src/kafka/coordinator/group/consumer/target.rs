//! Computes a consumer group's target assignment (KIP-848): the partitions that each member should
//! end up with. It is computed again whenever the group epoch is ahead of the target's epoch.
//!
//! A *step* is one operation of the coordinator, whose records are appended together. A group is
//! *stale* if its subscribed topics may have changed since their hash was stored.

use super::ConsumerGroups;
use super::assignor::{AssignmentInput, AssignorMember, range, uniform};
use super::partitions::{Partitions, to_record};
use super::state::ConsumerGroup;
use crate::group::GroupConfig;
use crate::group::record::{
    ConsumerGroupValue, MemberValue, Record, TargetMemberValue, TargetValue,
};
use crate::group::step::Step;
use crate::machine::{Topic, Topics};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use purlin_base::types::hash::fnv1a;
use std::collections::{BTreeMap, BTreeSet};

impl ConsumerGroup {
    /// The existing topics to which members subscribe, by name or by pattern.
    fn subscribed_topics(&self, topics: &dyn Topics) -> BTreeMap<Str, Topic> {
        let of_patterns = self.patterns.values().flat_map(|pattern| &pattern.topics);
        let names: BTreeSet<&Str> = self.named_topics().chain(of_patterns).collect_tree();
        let existing =
            names.into_iter().filter_map(|name| Some((name.clone(), topics.by_name(name)?)));
        existing.collect_tree()
    }

    /// A hash that changes when a subscribed topic is created, deleted or expanded.
    pub(super) fn hash_topics(&self, topics: &dyn Topics) -> i64 {
        // The hash is FNV-1a, because it is stored and must be the same in every release. A change
        // that is missed through a collision is noticed when the topics change again.
        let topics = self.subscribed_topics(topics);
        if topics.is_empty() {
            return 0;
        }
        fnv1a(
            topics.values().flat_map(|topic| {
                topic.id.0.into_iter().chain(topic.partition_count.to_be_bytes())
            }),
        )
        .cast_signed()
    }

    /// The assignor that most members want.
    pub(super) fn assignor<'a>(&self, config: &'a GroupConfig) -> &'a str {
        let votes = |name: &str| {
            let assignors = self.members.values().map(|member| member.metadata.assignor.as_deref());
            assignors.filter(|assignor| *assignor == Some(name)).count()
        };
        // A tie goes to the assignor that is configured first. The list is reversed because
        // `max_by_key` returns the last of equal elements.
        let names = config.consumer_assignors.iter().rev();
        names.max_by_key(|name| votes(name)).map_or("uniform", String::as_str)
    }

    /// Computes the target assignment of each member, in the order of their ids.
    fn compute_target(&self, config: &GroupConfig, topics: &dyn Topics) -> Vec<Partitions> {
        let topics = self.subscribed_topics(topics);
        let mut by_id: Vec<&Topic> = topics.values().collect();
        by_id.sort_unstable_by_key(|topic| topic.id);
        let topic_index = |name: &Str| {
            let id = topics.get(name)?.id;
            by_id.binary_search_by_key(&id, |topic| topic.id).ok()
        };
        let wanted = |metadata: &MemberValue| {
            let pattern = metadata.pattern.as_ref().and_then(|pattern| self.patterns.get(pattern));
            let of_pattern = pattern.into_iter().flat_map(|pattern| &pattern.topics);
            let wanted: BTreeSet<usize> =
                metadata.topics.iter().chain(of_pattern).filter_map(topic_index).collect_tree();
            wanted.into_iter().collect::<Vec<_>>()
        };
        // Most members have identical subscriptions, so each distinct one is resolved once, to a
        // class: a numbered set of topics that all members with those topics share.
        let mut class_by_subscription: BTreeMap<(&[Str], Option<&Str>), usize> = BTreeMap::new();
        let mut classes: BTreeMap<Vec<usize>, usize> = BTreeMap::new();
        let no_partitions = Partitions::new();
        let members = self.members.iter().map(|(id, member)| {
            let metadata = &member.metadata;
            let subscription = (metadata.topics.as_slice(), metadata.pattern.as_ref());
            let class = *class_by_subscription.entry(subscription).or_insert_with(|| {
                let next = classes.len();
                *classes.entry(wanted(metadata)).or_insert(next)
            });
            let held = member.target.as_ref().unwrap_or(&no_partitions);
            AssignorMember { id, instance: metadata.instance.as_ref(), class, held }
        });
        let members = members.collect();
        let mut by_number: Vec<(usize, Vec<usize>)> =
            classes.into_iter().map(|(topics, number)| (number, topics)).collect();
        by_number.sort_unstable();
        let problem = AssignmentInput {
            members,
            classes: by_number.into_iter().map(|(_, topics)| topics).collect(),
            topics: by_id.iter().map(|topic| (topic.id, topic.partition_count)).collect(),
        };
        match self.assignor(config) {
            "range" => range(&problem),
            _ => uniform(&problem),
        }
    }
}

impl ConsumerGroups<'_> {
    /// Raises the group epoch, and stores the current hash of its topics.
    pub(super) fn bump_epoch(&mut self, step: &mut Step<'_>, name: &Str) {
        let topics = step.topics;
        let Some(group) = self.table.consumer_group_mut(name) else { return };
        group.is_stale = false;
        let epoch = group.epoch.saturating_add(1);
        let metadata_hash = group.hash_topics(topics);
        self.write_epoch(step, name, epoch, metadata_hash);
    }

    /// Writes the record with the group's epoch and the hash of its topics.
    pub(super) fn write_epoch(&mut self, step: &mut Step<'_>, name: &Str, epoch: i32, hash: i64) {
        let value = ConsumerGroupValue { epoch, metadata_hash: hash, ..Default::default() };
        self.table.write(step, &Record::ConsumerGroup { group: name.clone(), value: Some(value) });
    }

    /// Stores a new hash if the subscribed topics have changed, and makes sure that a new target
    /// follows.
    pub(super) fn refresh_topics(&mut self, step: &mut Step<'_>, name: &Str) {
        let topics = step.topics;
        let Some(group) = self.table.consumer_group_mut(name) else { return };
        if !std::mem::take(&mut group.is_stale) {
            return;
        }
        let hash = group.hash_topics(topics);
        if hash != group.metadata_hash {
            // The epoch need not rise if its target assignment has yet to be computed.
            let epoch = group.epoch + i32::from(group.epoch == group.target_epoch);
            self.write_epoch(step, name, epoch, hash);
        }
    }

    /// Makes a new target, if there is none for the group's epoch.
    pub(super) fn refresh_target(&mut self, step: &mut Step<'_>, name: &Str) {
        let config = self.config;
        let Some(group) = self.table.consumer_group_mut(name) else { return };
        if group.epoch <= group.target_epoch {
            return;
        }
        let epoch = group.epoch;
        let assigned = group.compute_target(config, step.topics);
        let changed: Vec<(Str, Partitions)> = group
            .members
            .iter()
            .zip(assigned)
            .filter(|((_, member), assigned)| member.target.as_ref() != Some(assigned))
            .map(|((id, _), assigned)| (id.clone(), assigned))
            .collect();
        for (member, target) in changed {
            self.write_target(step, name, member, &target);
        }
        self.write_target_epoch(step, name, epoch);
    }

    /// Writes the record that says for which group epoch the target was computed.
    pub(super) fn write_target_epoch(&mut self, step: &mut Step<'_>, name: &Str, epoch: i32) {
        let value = TargetValue { epoch, time: step.now.time, ..Default::default() };
        self.table.write(step, &Record::Target { group: name.clone(), value: Some(value) });
    }

    /// Writes the record with one member's target assignment.
    pub(super) fn write_target(
        &mut self,
        step: &mut Step<'_>,
        group: &Str,
        member: Str,
        target: &Partitions,
    ) {
        let value = TargetMemberValue { partitions: to_record(target), ..Default::default() };
        self.table.write(
            step,
            &Record::TargetMember { group: group.clone(), member, value: Some(value) },
        );
    }
}
