//! Applies the records of consumer groups (KIP-848) in `__consumer_offsets` to the in-memory table
//! of groups, and looks such groups up in it.

use super::member::{CurrentAssignment, Member};
use super::partitions::from_record;
use super::state::ConsumerGroup;
use crate::group::record::{
    ConsumerGroupValue, CurrentMemberValue, MemberValue, PatternValue, TargetMemberValue,
    TargetValue,
};
use crate::group::table::{Group, GroupTable};
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::Str;

impl GroupTable {
    /// The group of that name, if it is a consumer group.
    pub(super) fn consumer_group_mut(&mut self, name: &str) -> Option<&mut ConsumerGroup> {
        match self.groups.get_mut(name) {
            Some(Group::Consumer(group)) => Some(group),
            _ => None,
        }
    }

    /// Looks up a member, if its group is a consumer group.
    pub(super) fn consumer_member(&self, group: &str, member: &str) -> Option<&Member> {
        match self.groups.get(group) {
            Some(Group::Consumer(group)) => group.members.get(member),
            _ => None,
        }
    }

    /// Finds the consumer group of a record. A record with a value creates the group, and a
    /// tombstone does not. The new group replaces any group of another kind with that name, which
    /// can only be one that was removed earlier or that held nothing but offsets.
    fn replayed_group(&mut self, group: &Str, has_value: bool) -> Option<&mut ConsumerGroup> {
        if has_value && !matches!(self.groups.get(group), Some(Group::Consumer(_))) {
            self.replay_classic_group(group.clone(), None);
            self.groups.insert(group.clone(), Group::Consumer(ConsumerGroup::default()));
        }
        match self.groups.get_mut(group) {
            Some(Group::Consumer(group)) => Some(group),
            _ => None,
        }
    }

    /// Applies a record of a group's epoch.
    pub(in crate::group) fn replay_consumer_group(
        &mut self,
        name: Str,
        value: Option<ConsumerGroupValue>,
    ) {
        let Some(group) = self.replayed_group(&name, value.is_some()) else { return };
        match value {
            Some(value) => {
                group.epoch = value.epoch;
                group.metadata_hash = value.metadata_hash;
            }
            None => {
                self.members_bytes -= group.bytes;
                self.drop_group(&name);
            }
        }
    }

    /// Applies a record of a member.
    pub(in crate::group) fn replay_consumer_member(
        &mut self,
        group: Str,
        member: Str,
        value: Option<MemberValue>,
    ) {
        if let Some(group) = self.replayed_group(&group, value.is_some()) {
            let before = group.bytes;
            group.set_metadata(&member, value);
            let after = group.bytes;
            self.members_bytes = self.members_bytes + after - before;
        }
    }

    /// Applies the record that says for which group epoch the target assignment was computed.
    pub(in crate::group) fn replay_target(&mut self, group: Str, value: Option<TargetValue>) {
        if let Some(group) = self.replayed_group(&group, value.is_some()) {
            let value = value.unwrap_or_default();
            group.target_epoch = value.epoch;
            group.target_time = value.time;
        }
    }

    /// Applies a record of a member's target assignment.
    pub(in crate::group) fn replay_target_member(
        &mut self,
        group: Str,
        member: Str,
        value: Option<TargetMemberValue>,
    ) {
        if let Some(group) = self.replayed_group(&group, value.is_some()) {
            group.set_target(&member, value.map(|value| from_record(&value.partitions)));
        }
    }

    /// Applies a record of a member's current assignment.
    pub(in crate::group) fn replay_current_member(
        &mut self,
        group: Str,
        member: Str,
        value: Option<CurrentMemberValue>,
    ) {
        if let Some(group) = self.replayed_group(&group, value.is_some()) {
            group.set_current(&member, value.map(|value| CurrentAssignment::from_record(&value)));
        }
    }

    /// Applies the record that lists the topics which a subscribed regular expression matches.
    pub(in crate::group) fn replay_pattern(
        &mut self,
        group: Str,
        pattern: Str,
        value: Option<PatternValue>,
    ) {
        let Some(group) = self.replayed_group(&group, value.is_some()) else { return };
        match value {
            Some(mut value) => {
                value.topics.sort_dyn();
                group.patterns.insert(pattern, value)
            }
            None => group.patterns.remove(&pattern),
        };
    }
}
