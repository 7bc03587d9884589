//! ShareGroupHeartbeat: members join, stay and leave, and the group is reassigned.
//!
//! A member "with receipts" is one that a node runs on behalf of its HTTP callers, who acknowledge
//! records by tokens called receipts. A `Step` is one turn of the coordinator: it has the time and
//! the topics, and collects the records that are appended together. A member's "target" is the
//! assignment that the assignor wants it to have.

use super::assignor::{Assignment, TopicSubscribers, assign};
use super::state::{ShareGroup, by_topic, member_bytes, to_stored};
use super::{MemberLimits, Refusal, ShareGroups, ShareResponse};
use crate::group::record::share::{
    ShareCurrentValue, ShareGroupValue, ShareMemberValue, ShareRecord,
};
use crate::group::record::{TargetMemberValue, TargetValue};
use crate::group::step::Step;
use crate::group::timers::Timer;
use crate::group::{Caller, Topics};
use crate::limits::GROUP_SHARD_MEMBERS_BYTES_MAX;
use crate::limits::share::{GROUP_BYTES_MAX, MEMBER_BYTES_MAX, MEMBER_ID_CHARS_MAX};
use purlin_admin_api::receipts::MEMBER_SESSION_MS;
use purlin_admin_api::tags::RECEIPT_TAG;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    AssignedTopicPartitions, MemberAssignment,
};
use purlin_base::protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::hash::fnv1a;
use purlin_base::types::{PartitionId, PartitionIndex, TopicId};
use purlin_metadata::limits::GROUP_NAME_BYTES_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// Interval at which a member is sent its assignment again, and the share state of its topics is
/// initialised if it is missing.
pub(crate) const ASSIGNMENT_REPEAT_MS: i64 = 30_000;
/// The longest heartbeat interval of a member that lacks some partitions of its topics. Such a
/// member can become a helper: it is also given a partition whose assigned members do not keep up.
/// The interval is short so that it learns of this soon.
const HELPER_HEARTBEAT_MS: i32 = 1_000;

/// The member epoch with which a heartbeat asks to join the group.
const EPOCH_JOIN: i32 = 0;
/// The member epoch with which a heartbeat asks to leave the group.
const EPOCH_LEAVE: i32 = -1;

impl ShareGroups<'_> {
    pub(super) fn share_heartbeat(
        &mut self,
        step: &mut Step<'_>,
        caller: &Caller,
        request: &ShareGroupHeartbeatRequest,
        limits: MemberLimits,
        backlogs: &Assignment,
    ) -> Result<ShareResponse, Refusal> {
        check_request_fields(request).map_err(|why| (ErrorCode::InvalidRequest, why.to_owned()))?;
        let name = request.group_id.detach();
        let id = request.member_id.detach();
        if request.member_epoch == EPOCH_JOIN {
            self.ensure_share_group(step, &name)?;
        } else if !self.table.groups.contains_key(&name)
            && self.table.may_have_source_members(step.topics, &name)
        {
            return Err((ErrorCode::UnknownMemberId, format!("Group {name} has no members here.")));
        }
        let group = self.table.find_share_group(&name)?;
        group.admit(&id, request.member_epoch, step.now.monotonic_ms)?;
        if request.member_epoch == EPOCH_LEAVE {
            self.remove_share_member(step, &name, &id);
            let response = ShareGroupHeartbeatResponse {
                member_id: Some(id),
                member_epoch: EPOCH_LEAVE,
                ..Default::default()
            };
            return Ok(ShareResponse::Heartbeat { response, topics: Vec::new() });
        }

        let old = group.members.get(&id).and_then(|member| member.metadata.as_ref());
        let mut new = updated_member_value(old, caller, request, limits);
        if request.unknown_tagged_fields.get(RECEIPT_TAG).is_some() {
            new = receipt_member_value(old, new, step.topics);
        }
        let session_ms = i64::from(new.session_timeout_ms);
        let is_resubscribed = old.is_none_or(|old| old.topics != new.topics);
        if old != Some(&new) {
            self.check_share_capacity(group, old, &new, limits)?;
            self.table.write_share(step, &name, &ShareRecord::Member(id.clone(), Some(new)));
        }
        let timer = Timer::Session { group: name.clone(), member: id.clone() };
        self.timers.set(timer, step.now.monotonic_ms + session_ms);
        self.raise_share_epoch_if_changed(step, &name, is_resubscribed);
        let due_in_ms = self.reassign_if_due(step, &name, limits);
        let (mut response, topics) =
            self.reconcile_share_member(step, &name, &id, request, backlogs);
        // If the next assignment was deferred, the interval is shortened, so that the member's next
        // heartbeat comes when that assignment is due.
        response.heartbeat_interval_ms =
            limits.heartbeat_interval_ms.min(due_in_ms.unwrap_or(response.heartbeat_interval_ms));
        Ok(ShareResponse::Heartbeat { response, topics })
    }

    /// Refuses to change a member's metadata from `old` to `new` if that would exceed a limit on
    /// the number or the size of members.
    fn check_share_capacity(
        &self,
        group: &ShareGroup,
        old: Option<&ShareMemberValue>,
        new: &ShareMemberValue,
        limits: MemberLimits,
    ) -> Result<(), Refusal> {
        let growth = member_bytes(new).saturating_sub(old.map_or(0, member_bytes));
        let message = if old.is_none() && group.members.len() >= limits.members_max {
            format!(
                "the group has its {} members already (group.share.max.size)",
                limits.members_max
            )
        } else if member_bytes(new) > MEMBER_BYTES_MAX
            || (growth > 0 && group.bytes + growth > GROUP_BYTES_MAX)
            || (growth > 0 && self.table.members_bytes + growth > GROUP_SHARD_MEMBERS_BYTES_MAX)
        {
            "the members' subscriptions are too large; subscribe to fewer topics".to_owned()
        } else {
            return Ok(());
        };
        Err((ErrorCode::GroupMaxSizeReached, message))
    }

    /// Removes a member that left, or whose session ended.
    pub(in crate::group) fn remove_share_member(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: &Str,
    ) {
        self.timers.clear(&Timer::Session { group: name.clone(), member: id.clone() });
        self.table.write_share(step, name, &ShareRecord::CurrentMember(id.clone(), None));
        self.table.write_share(step, name, &ShareRecord::TargetMember(id.clone(), None));
        self.table.write_share(step, name, &ShareRecord::Member(id.clone(), None));
        self.raise_share_epoch_if_changed(step, name, true);
        if let Some(group) =
            self.table.share_group_mut(name).filter(|group| group.members.is_empty())
        {
            group.assigned_at_ms = None;
            let value = TargetValue { epoch: group.epoch, ..Default::default() };
            self.table.write_share(step, name, &ShareRecord::Target(Some(value)));
        }
    }

    /// Raises the group epoch if the members or their topics have changed.
    fn raise_share_epoch_if_changed(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        members_changed: bool,
    ) {
        let Some(group) = self.table.share_group(name) else { return };
        let topics_hash = group.hash_topics(step.topics);
        if members_changed || topics_hash != group.topics_hash {
            let epoch = group.epoch.saturating_add(1);
            let value = ShareGroupValue { epoch, topics_hash, ..Default::default() };
            self.table.write_share(step, name, &ShareRecord::Group(Some(value)));
        }
    }

    /// Computes new targets if they are outdated. Returns the delay, if it is too early for that.
    fn reassign_if_due(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        limits: MemberLimits,
    ) -> Option<i32> {
        let group = self
            .table
            .share_group_mut(name)
            .filter(|group| group.assignment_epoch != group.epoch)?;
        let now_ms = step.now.monotonic_ms;
        let interval_ms = i64::from(limits.assignment_interval_ms);
        let wait_ms = group.assigned_at_ms.map_or(0, |at_ms| at_ms + interval_ms - now_ms);
        if wait_ms > 0 {
            return i32::try_from(wait_ms).ok();
        }
        group.assigned_at_ms = Some(now_ms);
        let mut records = Vec::new();
        for ((id, member), target) in group.members.iter().zip(group.compute_targets(step.topics)) {
            if target != member.target {
                let value =
                    TargetMemberValue { partitions: to_stored(&target), ..Default::default() };
                records.push(ShareRecord::TargetMember(id.clone(), Some(value)));
            }
        }
        let value = TargetValue { epoch: group.epoch, ..Default::default() };
        records.push(ShareRecord::Target(Some(value)));
        for record in &records {
            self.table.write_share(step, name, record);
        }
        None
    }

    /// Moves a member to its target. `backlogs` are the partitions whose assigned members do not
    /// keep up, and which this member may be given too. Returns its response, and the topics whose
    /// share state must be initialised before the response is sent.
    fn reconcile_share_member(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: &Str,
        request: &ShareGroupHeartbeatRequest,
        backlogs: &Assignment,
    ) -> (ShareGroupHeartbeatResponse, Vec<TopicId>) {
        let Some(group) = self.table.share_group_mut(name) else { return Default::default() };
        let epoch = group.assignment_epoch;
        let Some(member) = group.members.get_mut(id) else { return Default::default() };
        // While the assignment is deferred, the target may name topics that the member has dropped.
        let subscription =
            member.metadata.as_ref().map_or(&[][..], |metadata| metadata.topics.as_slice());
        let subscribed: Vec<_> =
            subscription.iter().filter_map(|name| step.topics.by_name(name)).collect();
        let ids: BTreeSet<_> = subscribed.iter().map(|topic| topic.id).collect_tree();
        let mut assigned: Assignment = member
            .target
            .iter()
            .filter(|assigned| ids.contains(&assigned.topic_id))
            .copied()
            .collect_tree();
        if member.has_receipts() {
            for topic in &subscribed {
                assigned.extend(
                    (0..topic.partition_count)
                        .map(|index| PartitionId::new(topic.id, PartitionIndex(index))),
                );
            }
        }
        let may_help = super::helpers::add_shared_partitions(
            &mut assigned,
            &subscribed,
            backlogs,
            step.topics,
        );
        let topics = by_topic(&assigned);
        let is_reassigned = assigned != member.assigned;
        let now_ms = step.now.monotonic_ms;
        // A member that joins, missed a response or sends its subscription gets the whole
        // assignment.
        let sends_assignment = is_reassigned
            || request.member_epoch != member.epoch
            || request.subscribed_topic_names.is_some()
            || member.sent_at_ms.is_none_or(|at_ms| now_ms - at_ms >= ASSIGNMENT_REPEAT_MS);
        let mut to_initialize = Vec::new();
        if sends_assignment {
            // The epoch in a member's next heartbeat normally shows whether it got this response.
            // If the assignment changes while the epoch stays, a lost response would go unnoticed.
            // So `sent_at_ms` is cleared, and the assignment is sent once more.
            let is_unconfirmable = is_reassigned && epoch == request.member_epoch;
            member.sent_at_ms = (!is_unconfirmable).then_some(now_ms);
            to_initialize.extend(topics.keys().copied());
        }
        if is_reassigned || epoch != member.epoch {
            let is_same_epoch = epoch == member.epoch;
            let value = ShareCurrentValue {
                epoch,
                previous_epoch: if is_same_epoch {
                    member.previous_epoch
                } else {
                    request.member_epoch
                },
                assigned: to_stored(&assigned),
                ..Default::default()
            };
            self.table.write_share(
                step,
                name,
                &ShareRecord::CurrentMember(id.clone(), Some(value)),
            );
        }
        let row = |(topic_id, partitions)| AssignedTopicPartitions {
            topic_id,
            partitions,
            ..Default::default()
        };
        let assignment = sends_assignment.then(|| MemberAssignment {
            topic_partitions: topics.into_iter().map(row).collect(),
            ..Default::default()
        });
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(id.clone()),
            member_epoch: epoch,
            heartbeat_interval_ms: if may_help { HELPER_HEARTBEAT_MS } else { i32::MAX },
            assignment,
            ..Default::default()
        };
        (response, to_initialize)
    }
}

impl ShareGroup {
    /// Checks that a heartbeat from this member, with this member epoch, may be handled now.
    fn admit(&self, id: &Str, epoch: i32, now_ms: i64) -> Result<(), Refusal> {
        match self.members.get(id) {
            None if epoch != EPOCH_JOIN => {
                Err((ErrorCode::UnknownMemberId, format!("{id} is not a member of the group")))
            }
            // `holds` is set while admin requests change the group's offsets.
            None if self.holds.is_some_and(|(_, until_ms)| now_ms < until_ms) => {
                let message = "the group's offsets are being changed; try again";
                Err((ErrorCode::CoordinatorLoadInProgress, message.to_owned()))
            }
            // A member with receipts serves many callers, which send heartbeats without tracking
            // the epoch.
            Some(member) if member.has_receipts() => Ok(()),
            // The previous epoch is accepted too, because a member still sends it if the response
            // with its new epoch was lost (KAFKA-19233).
            Some(member)
                if epoch > 0 && epoch != member.epoch && epoch != member.previous_epoch =>
            {
                let message =
                    format!("the member's epoch is {}, not {epoch}; rejoin", member.epoch);
                Err((ErrorCode::FencedMemberEpoch, message))
            }
            _ => Ok(()),
        }
    }

    /// Hashes the subscribed topics. It uses FNV-1a, because the hash is stored and must be the
    /// same in every build.
    fn hash_topics(&self, topics: &dyn Topics) -> i64 {
        let known = self.subscribers.keys().filter_map(|name| topics.by_name(name));
        let bytes = known
            .flat_map(|topic| topic.id.0.into_iter().chain(topic.partition_count.to_be_bytes()));
        fnv1a(bytes).cast_signed()
    }

    /// The new target of each member, in the order of their ids.
    fn compute_targets(&self, topics: &dyn Topics) -> Vec<Assignment> {
        let mut subscribers: BTreeMap<&Str, Vec<usize>> = BTreeMap::new();
        for (position, member) in self.members.values().enumerate() {
            // The assignor skips a member with receipts, because its HTTP callers may fetch rarely,
            // and no partition may depend on them.
            if member.has_receipts() {
                continue;
            }
            for topic in member.metadata.iter().flat_map(|metadata| &metadata.topics) {
                subscribers.entry(topic).or_default().push(position);
            }
        }
        let subscribed = |(name, members): (&Str, Vec<usize>)| {
            let topic = topics.by_name(name)?;
            Some(TopicSubscribers {
                topic: topic.id,
                partition_count: topic.partition_count,
                members,
            })
        };
        let subscribed: Vec<TopicSubscribers> =
            subscribers.into_iter().filter_map(subscribed).collect();
        let current: Vec<&Assignment> =
            self.members.values().map(|member| &member.target).collect();
        assign(&subscribed, &current)
    }
}

/// The member's metadata after this heartbeat. Null fields keep their values.
fn updated_member_value(
    old: Option<&ShareMemberValue>,
    caller: &Caller,
    request: &ShareGroupHeartbeatRequest,
    limits: MemberLimits,
) -> ShareMemberValue {
    let topics = request.subscribed_topic_names.as_ref().or(old.map(|old| &old.topics));
    let mut topics = topics.cloned().unwrap_or_default();
    topics.sort_dyn();
    topics.dedup();
    ShareMemberValue {
        rack: request.rack_id.clone().or_else(|| old?.rack.clone()),
        client_id: caller.client_id.clone(),
        client_host: caller.client_host.clone(),
        topics,
        session_timeout_ms: limits.session_timeout_ms,
        ..Default::default()
    }
}

/// The metadata of the member through which a node hands out receipts. Each heartbeat is sent for
/// one HTTP caller and names only that caller's topic, since the caller may have no right to the
/// others. The topic is therefore added to the old subscription. If the result would exceed
/// `MEMBER_BYTES_MAX`, the old subscription is dropped.
fn receipt_member_value(
    old: Option<&ShareMemberValue>,
    new: ShareMemberValue,
    topics: &dyn Topics,
) -> ShareMemberValue {
    let session_timeout_ms = MEMBER_SESSION_MS.into();
    let new = ShareMemberValue { has_receipts: true, session_timeout_ms, ..new };
    let Some(mut merged) = old.filter(|old| old.has_receipts).cloned() else { return new };
    merged.topics.retain(|name| topics.by_name(name).is_some());
    merged.topics.extend(new.topics.iter().cloned());
    merged.topics.sort_dyn();
    merged.topics.dedup();
    if member_bytes(&merged) <= MEMBER_BYTES_MAX { merged } else { new }
}

/// Makes the checks of a heartbeat that need no group.
fn check_request_fields(request: &ShareGroupHeartbeatRequest) -> Result<(), &'static str> {
    let topics = request.subscribed_topic_names.as_deref().unwrap_or_default();
    let id = &request.member_id;
    let rack = request.rack_id.as_ref();
    if id.trim().is_empty() || id.chars().count() > MEMBER_ID_CHARS_MAX {
        Err("a member id has 1 to 36 characters")
    } else if rack.is_some_and(|rack| rack.trim().is_empty() || rack.len() > GROUP_NAME_BYTES_MAX) {
        Err("a rack id has 1 to 1024 bytes")
    } else if request.member_epoch < EPOCH_LEAVE {
        Err("the member epoch must be at least -1")
    } else if request.member_epoch == EPOCH_JOIN && topics.is_empty() {
        Err("the first heartbeat must subscribe to a topic")
    } else {
        Ok(())
    }
}
