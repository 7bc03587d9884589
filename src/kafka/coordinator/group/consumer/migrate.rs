//! Converts classic groups to consumer groups and back, while they have members (KIP-848,
//! `group.consumer.migration.policy`).
//!
//! A `Step` collects the records and responses that the coordinator produces for one input.
//!
//! Invariants:
//! - A member keeps every partition that it may own: its last assignment, and those that it
//!   reported when it last joined.
//! - A conversion turns the classic generation into the group epoch, or the epoch into the
//!   generation, even in an empty group. Otherwise a late commit of a removed member could pass for
//!   a current member's commit.

use super::ConsumerGroups;
use super::classic::{to_assignment, to_partitions};
use super::heartbeat::Refusal;
use super::member::{CurrentAssignment, Member, State, metadata_bytes};
use super::partitions::Partitions;
use super::state::ConsumerGroup;
use crate::group::Response;
use crate::group::classic::{ClassicGroup, Member as ClassicMember};
use crate::group::record::{
    ClassicGroupValue, ClassicMemberMetadata, ClassicMemberValue, MemberValue, Record, TargetValue,
};
use crate::group::step::Step;
use crate::group::subscription::{Assignment, CONSUMER, Subscription};
use crate::group::table::Group;
use crate::group::timers::Timer;
use crate::limits::{CONSUMER_BYTES_MAX, CONSUMER_GROUP_BYTES_MAX};
use crate::machine::Topics;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::messages::join_group::JoinGroupResponse;
use purlin_base::protocol::messages::sync_group::SyncGroupResponse;
use purlin_base::protocol::{ErrorCode, Str};
use std::collections::BTreeMap;

/// A classic member as it will be in the consumer group.
struct ConvertedMember {
    id: Str,
    /// The member's subscription and client details, as they are stored.
    metadata: MemberValue,
    /// The partitions that the member owns, or still has to revoke.
    current: CurrentAssignment,
}

impl ConsumerGroups<'_> {
    /// Converts a classic group so that members of the new protocol can join, or refuses to. Does
    /// nothing if the group is absent or not classic.
    pub(super) fn convert_to_consumer_group(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
    ) -> Result<(), Refusal> {
        let Some(Group::Classic(group)) = self.table.groups.get(name) else { return Ok(()) };
        let refuse = |why| Err(Refusal(ErrorCode::GroupIdNotFound, why));
        let generation = group.generation;
        let mut converted_members = Vec::new();
        let has_members = !group.is_empty();
        if has_members {
            if group.protocol_type.as_deref() != Some(CONSUMER) {
                return refuse("the group is not one of consumers");
            }
            if !self.config.may_upgrade {
                return refuse(
                    "the group is classic, and group.consumer.migration.policy keeps it so",
                );
            }
            if group.members().values().any(has_user_data) {
                return refuse("the group's assignor keeps its own data, which would be lost");
            }
            let Some(members) = convert_members(group, step.topics) else {
                return refuse("the group's members sent metadata that this broker cannot decode");
            };
            let bytes: usize =
                members.iter().map(|converted| metadata_bytes(&converted.metadata)).sum();
            if members.len() >= self.config.consumer_members_max()
                || bytes + CONSUMER_BYTES_MAX > CONSUMER_GROUP_BYTES_MAX
            {
                return Err(ErrorCode::GroupMaxSizeReached.into());
            }
            converted_members = members;
        }
        self.abort_classic_rebalance(step, name);
        self.table.write(step, &Record::ClassicGroup { group: name.clone(), value: None });
        if has_members || generation > 0 {
            self.write_converted_group(step, name, generation, converted_members);
        }
        Ok(())
    }

    /// Ends a classic group's rebalance, and clears its timers. Members that wait for a response
    /// are told to join again.
    fn abort_classic_rebalance(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(Group::Classic(group)) = self.table.groups.get(name) else { return };
        let error_code = ErrorCode::RebalanceInProgress;
        for (id, member) in group.members() {
            // A ticket identifies a request that still waits for its response.
            if let Some(ticket) = member.join {
                let member_id = id.clone();
                let response = JoinGroupResponse { error_code, member_id, ..Default::default() };
                step.respond(ticket, Response::JoinGroup(response));
            }
            if let Some(ticket) = member.sync {
                let response = SyncGroupResponse { error_code, ..Default::default() };
                step.respond(ticket, Response::SyncGroup(response));
            }
            let group = name.clone();
            let member = id.clone();
            self.timers.clear(&Timer::Session { group, member });
        }
        self.timers.clear(&Timer::Join { group: name.clone() });
        self.timers.clear(&Timer::Sync { group: name.clone() });
    }

    /// Writes the records of the consumer group that continues a classic one.
    fn write_converted_group(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        generation: i32,
        converted_members: Vec<ConvertedMember>,
    ) {
        for ConvertedMember { id, metadata, current } in converted_members {
            let session_ms =
                metadata.classic.as_ref().map_or(0, |classic| classic.session_timeout_ms);
            let group = name.clone();
            let member = id.clone();
            self.table.write(step, &Record::Member { group, member, value: Some(metadata) });
            self.write_target(step, name, id.clone(), &current.assigned);
            self.write_current(step, name, &id, &current);
            self.start_session(step, name, &id, session_ms);
        }
        let value = Some(TargetValue { epoch: generation, ..Default::default() });
        self.table.write(step, &Record::Target { group: name.clone(), value });
        // The epoch is not raised here. The member whose join caused the conversion raises it,
        // which leads to a new target assignment for all members.
        self.write_epoch(step, name, generation, 0);
    }

    /// Converts the group to a classic one, if all members other than `leaving` use the classic
    /// protocol. Returns whether it did.
    pub(super) fn try_downgrade_to_classic(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        leaving: Option<&Str>,
    ) -> bool {
        let Some(Group::Consumer(group)) = self.table.groups.get(name) else { return false };
        let are_others_classic = group
            .members
            .iter()
            .all(|(other, member)| (Some(other) == leaving) != member.is_classic());
        let others = group.members.len() - usize::from(leaving.is_some());
        if !are_others_classic
            || others == 0
            || !self.config.may_downgrade
            || others > self.config.size_max
        {
            return false;
        }
        let Some(value) = to_classic(group, leaving, step) else { return false };
        let is_stable = leaving.is_none()
            && group.members.values().all(|member| member.is_reconciled(group.epoch));
        self.delete_consumer_group(step, name);
        self.table.write(step, &Record::ClassicGroup { group: name.clone(), value: Some(value) });
        if let Some(Group::Classic(group)) = self.table.groups.get(name) {
            let members: Vec<Str> = group.members().keys().cloned().collect();
            members.iter().for_each(|id| self.classic().refresh_classic_session(step, name, id));
        }
        if !is_stable {
            self.classic().prepare_rebalance(step, name);
        }
        true
    }

    /// Writes tombstones for all records of a consumer group, and clears its timers.
    pub(in crate::group) fn delete_consumer_group(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = self.table.consumer_group_mut(name) else { return };
        let members: Vec<Str> = group.members.keys().cloned().collect();
        let patterns: Vec<Str> = group.patterns.keys().cloned().collect();
        for id in members {
            self.delete_member(step, name, &id);
        }
        for pattern in patterns {
            self.table.write(step, &Record::Pattern { group: name.clone(), pattern, value: None });
        }
        self.table.write(step, &Record::Target { group: name.clone(), value: None });
        self.table.write(step, &Record::ConsumerGroup { group: name.clone(), value: None });
        self.timers.clear(&Timer::Patterns { group: name.clone() });
    }
}

/// Whether the member's assignment carries user data, which a consumer group cannot store. Only a
/// custom assignor, such as that of Kafka Streams, adds such data.
fn has_user_data(member: &ClassicMember) -> bool {
    let assignment = Assignment::parse(&member.assignment);
    assignment
        .is_some_and(|(_, assignment)| assignment.user_data.is_some_and(|data| !data.is_empty()))
}

/// Converts the members of a classic group, or returns `None` if one's metadata cannot be parsed.
/// Members that were in no generation yet are left out, and join anew.
fn convert_members(group: &ClassicGroup, topics: &dyn Topics) -> Option<Vec<ConvertedMember>> {
    let members = group.members().iter().filter(|(_, member)| !member.is_new);
    let converted_members = members.map(|(id, member)| {
        let chosen = member
            .protocols
            .iter()
            .find(|candidate| Some(&candidate.name) == group.protocol.as_ref());
        let (_, subscription) =
            Subscription::parse(&chosen.or(member.protocols.first())?.metadata)?;
        let assigned = match member.assignment.is_empty() {
            true => Partitions::new(),
            false => to_partitions(&Assignment::parse(&member.assignment)?.1.assigned, topics),
        };
        // The member joined with these partitions, and may not have been told to revoke them yet.
        let owned = to_partitions(&subscription.owned, topics);
        let revoking: Partitions = owned.difference(&assigned).copied().collect_tree();
        let current = CurrentAssignment {
            epoch: group.generation,
            previous_epoch: group.generation,
            state: if revoking.is_empty() { State::Stable } else { State::Revoking },
            held_since: assigned
                .union(&revoking)
                .map(|partition| (*partition, group.generation))
                .collect_tree(),
            assigned,
            revoking,
        };
        Some(ConvertedMember {
            id: id.clone(),
            metadata: to_metadata(member, subscription),
            current,
        })
    });
    converted_members.collect()
}

fn to_metadata(member: &ClassicMember, subscription: Subscription) -> MemberValue {
    let Subscription { mut topics, rack, .. } = subscription;
    topics.sort_dyn();
    topics.dedup();
    MemberValue {
        instance: member.instance.clone(),
        rack,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        classic: Some(ClassicMemberMetadata {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Builds the record of the group as a classic group, leaving out the member `without`. Returns
/// `None` if the remaining members share no protocol.
fn to_classic(
    group: &ConsumerGroup,
    without: Option<&Str>,
    step: &Step<'_>,
) -> Option<ClassicGroupValue> {
    let others = || group.members.iter().filter(|(id, _)| Some(*id) != without);
    let protocols =
        |member: &Member| member.metadata.classic.as_ref().map(|classic| classic.protocols.clone());
    let mut member_count_by_protocol: BTreeMap<Str, usize> = BTreeMap::new();
    for protocol in others().filter_map(|(_, member)| protocols(member)).flatten() {
        *member_count_by_protocol.entry(protocol.name).or_default() += 1;
    }
    let count = others().count();
    let (leader, first) = others().next()?;
    let protocol = protocols(first)?
        .into_iter()
        .find(|candidate| member_count_by_protocol[&candidate.name] == count)?
        .name;
    let name = &protocol;
    let members = others().map(|(id, member)| {
        let metadata = &member.metadata;
        let candidate = protocols(member)?.into_iter().find(|candidate| candidate.name == *name)?;
        let held = member.current.iter().flat_map(CurrentAssignment::held).copied().collect_tree();
        let version = Subscription::parse(&candidate.metadata).map_or(0, |(version, _)| version);
        Some(ClassicMemberValue {
            member: id.clone(),
            instance: metadata.instance.clone(),
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            rebalance_timeout_ms: metadata.rebalance_timeout_ms,
            session_timeout_ms: metadata.classic.as_ref()?.session_timeout_ms,
            subscription: candidate.metadata,
            assignment: to_assignment(&held, version, step.topics),
            ..Default::default()
        })
    });
    let members = members.collect::<Option<Vec<_>>>()?;
    Some(ClassicGroupValue {
        protocol_type: Str::from_static(CONSUMER),
        generation: group.epoch,
        protocol: Some(protocol),
        leader: Some(leader.clone()),
        state_time: step.now.time,
        members,
        ..Default::default()
    })
}
